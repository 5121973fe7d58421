//! Asks the kernel about devices, addresses, routes, IPsec and tc, and deletes tables without `nft`.
//!
//! The numbers are those of `linux/netlink.h`, `rtnetlink.h`, `if_link.h`, `if_addr.h`, `pkt_cls.h`, `xfrm.h` and
//! `netfilter/nf_tables.h`.
//!
//! The crate `netlink-packet-route` is not used, because it rejects a whole message if it cannot decode one attribute.
//! A kernel update could then close a valve. This module reads only the attributes that it needs.

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use apelora_lease::roster::is_in_network;
use rustix::io::{Errno, retry_on_intr};
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink, XFRM};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType};

const HEADER_LEN: usize = 16;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
const NLM_F_DUMP_INTR: u16 = 0x10;
const NLM_F_DUMP: u16 = 0x300;
const NLA_TYPE_MASK: u16 = 0x3fff;

const RTM_GETLINK: u16 = 18;
const RTM_GETADDR: u16 = 22;
const RTM_GETROUTE: u16 = 26;
const RTMGRP_LINK_AND_ADDRESSES: u32 = 0x1 | 0x10 | 0x100;
const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_LINK: u16 = 5;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_PHYS_SWITCH_ID: u16 = 36;
const IFLA_LINK_NETNSID: u16 = 37;
const IFLA_XDP: u16 = 43;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_BOND_MODE: u16 = 1;
const IFLA_XDP_ATTACHED: u16 = 2;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_F_SECONDARY: u8 = 0x01;
const IFA_F_NODAD: u8 = 0x02;
const IFA_F_PERMANENT: u8 = 0x80;
const RTA_DST: u16 = 1;
const RTA_SRC: u16 = 2;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_VIA: u16 = 18;

const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IFF_LOWER_UP: u32 = 1 << 16;

const RTM_GETQDISC: u16 = 38;
const RTM_GETTFILTER: u16 = 46;
const RTM_GETACTION: u16 = 50;
const TCA_KIND: u16 = 1;
const TCA_OPTIONS: u16 = 2;
const TCA_ACT_TAB: u16 = 1;
const TCA_ACT_KIND: u16 = 1;
const TCA_FLOWER_FLAGS: u16 = 22;
const TCA_CLS_FLAGS_IN_HW: u32 = 1 << 2;
/// The parent of the qdiscs `ingress` and `clsact`.
const TC_H_INGRESS: u32 = 0xffff_fff1;
/// The parents of their filters, for ingress and for egress.
const TC_H_SIDES: [u32; 2] = [0xffff_fff2, 0xffff_fff3];

const XFRM_MSG_GETPOLICY: u16 = 21;
const XFRMA_TMPL: u16 = 5;
const XFRM_POLICY_OUT: u8 = 1;

/// By their numbers in `linux/if_bonding.h`.
const BOND_MODES: [&str; 7] =
    ["balance-rr", "active-backup", "balance-xor", "broadcast", "802.3ad", "balance-tlb", "balance-alb"];

const NFNL_MSG_BATCH_BEGIN: u16 = 16;
const NFNL_MSG_BATCH_END: u16 = 17;
const NFNL_SUBSYS_NFTABLES: u8 = 10;
const NFT_MSG_DELTABLE: u8 = 2;
const NFTA_TABLE_NAME: u16 = 1;

/// A network device.
#[derive(Clone, Debug, Default)]
pub struct Link {
    pub index: u32,
    pub name: String,
    /// What `ip link add` calls its type; empty for hardware.
    pub kind: String,
    /// Its `ARPHRD_` number.
    pub medium: u16,
    pub is_up: bool,
    pub has_carrier: bool,
    pub mac: Option<[u8; 6]>,
    /// The bridge or bond that it is a port of.
    pub master: Option<u32>,
    /// The device that it sends through, if that is in this namespace.
    pub lower: Option<u32>,
    pub is_switch_port: bool,
    pub has_xdp: bool,
    /// What `ip link` calls its mode, if it is a bond.
    pub bond_mode: &'static str,
}

pub fn links() -> io::Result<Vec<Link>> {
    dump(None, RTM_GETLINK, &[0; 16], |body| {
        let (head, rest) = body.split_at_checked(16)?;
        let nested = |outer, inner| attribute(attribute(rest, outer)?, inner);
        let index = |kind| number(attribute(rest, kind)?);
        let kind = nested(IFLA_LINKINFO, IFLA_INFO_KIND).map(text).unwrap_or_default();
        let bond = nested(IFLA_LINKINFO, IFLA_INFO_DATA).filter(|_| kind == "bond");
        let mode =
            bond.and_then(|data| BOND_MODES.get(usize::from(*attribute(data, IFLA_BOND_MODE)?.first()?)));
        Some(Link {
            index: number(&head[4..])?,
            name: text(attribute(rest, IFLA_IFNAME)?),
            kind,
            medium: short(&head[2..])?,
            is_up: number(&head[8..])? & 1 != 0,
            has_carrier: number(&head[8..])? & IFF_LOWER_UP != 0,
            mac: attribute(rest, IFLA_ADDRESS).and_then(|mac| mac.try_into().ok()),
            master: index(IFLA_MASTER),
            lower: index(IFLA_LINK).filter(|_| index(IFLA_LINK_NETNSID).is_none()),
            is_switch_port: attribute(rest, IFLA_PHYS_SWITCH_ID).is_some(),
            has_xdp: nested(IFLA_XDP, IFLA_XDP_ATTACHED).is_some_and(|mode| mode != [0]),
            bond_mode: mode.copied().unwrap_or("unknown"),
        })
    })
}

/// One of the host's addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address {
    /// The index of its device.
    pub device: u32,
    /// The address itself.
    pub ip: IpAddr,
    /// The length of its subnet's prefix.
    pub prefix: u8,
    /// Whether it has a lifetime, as from DHCP or a router's advertisement.
    pub is_dynamic: bool,
    /// Whether it came after another one of its subnet. In IPv6, whether it is temporary.
    pub is_secondary: bool,
    /// Whether nobody has checked that it is unique (`nodad`).
    pub is_unchecked: bool,
    /// Whether it is one end of a point-to-point link.
    pub has_peer: bool,
}

impl Address {
    /// Whether `other` is in its subnet.
    pub fn has_neighbour(&self, other: IpAddr) -> bool {
        is_in_network(other, self.ip, self.prefix)
    }
}

pub fn addresses() -> io::Result<Vec<Address>> {
    dump(None, RTM_GETADDR, &[0; 8], |body| {
        let (head, rest) = body.split_at_checked(8)?;
        let (local, other) = (attribute(rest, IFA_LOCAL), attribute(rest, IFA_ADDRESS));
        Some(Address {
            device: number(&head[4..])?,
            ip: ip(local.or(other)?)?,
            prefix: head[1],
            is_dynamic: head[2] & IFA_F_PERMANENT == 0,
            is_secondary: head[2] & IFA_F_SECONDARY != 0,
            is_unchecked: head[2] & IFA_F_NODAD != 0,
            has_peer: local.is_some() && local != other,
        })
    })
}

/// How a packet leaves the host.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The index of its device.
    pub device: u32,
    pub has_gateway: bool,
}

/// The route between two addresses of one family; `None` if there is none.
pub fn route(from: IpAddr, to: IpAddr) -> io::Result<Option<Route>> {
    let octets = |address| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let (family, bits) = if to.is_ipv4() { (AF_INET, 32) } else { (AF_INET6, 128) };
    let body = with_attribute(&[family, bits, bits, 0, 0, 0, 0, 0, 0, 0, 0, 0], RTA_DST, &octets(to));
    let request = message(RTM_GETROUTE, NLM_F_ACK, &with_attribute(&body, RTA_SRC, &octets(from)));
    let routes = exchange(None, &request, |body| {
        let rest = body.get(12..)?;
        let has_gateway = attribute(rest, RTA_GATEWAY).or_else(|| attribute(rest, RTA_VIA)).is_some();
        Some(Route { device: number(attribute(rest, RTA_OIF)?)?, has_gateway })
    });
    match routes.as_ref().err().and_then(Errno::from_io_error) {
        // The last two are a route of the type `blackhole` or `prohibit`.
        Some(Errno::NETUNREACH | Errno::HOSTUNREACH | Errno::INVAL | Errno::ACCESS) => Ok(None),
        _ => Ok(routes?.pop()),
    }
}

/// The networks to which IPsec carries UDP, each with the length of its prefix.
pub fn ipsec_destinations() -> io::Result<Vec<(IpAddr, u8)>> {
    let policies = dump(Some(XFRM), XFRM_MSG_GETPOLICY, &[], |body| {
        // This is a `struct xfrm_userpolicy_info`.
        let (policy, rest) = body.split_at_checked(168)?;
        let length = if short(&policy[40..])? == u16::from(AF_INET) { 4 } else { 16 };
        let (prefix, protocol, direction) = (policy[42], policy[44], policy[160]);
        attribute(rest, XFRMA_TMPL).filter(|_| direction == XFRM_POLICY_OUT && matches!(protocol, 0 | 17))?;
        Some((ip(&policy[..length])?, prefix))
    });
    match policies.as_ref().err().and_then(Errno::from_io_error) {
        // The kernel has no IPsec.
        Some(Errno::PROTONOSUPPORT) => Ok(Vec::new()),
        _ => policies,
    }
}

/// Whether tc has an action that sends frames to another device. The kernel skips the valve's hook for those.
pub fn has_tc_redirect() -> io::Result<bool> {
    let kind = with_attribute(&[], TCA_ACT_KIND, b"mirred\0");
    // The table's entries are numbered: from 1 in the request, and from 0 in the answer.
    let request = with_attribute(&[0; 4], TCA_ACT_TAB, &with_attribute(&[], 1, &kind));
    let first_entry = |body: &[u8]| attribute(attribute(body.get(4..)?, TCA_ACT_TAB)?, 0).map(drop);
    Ok(!dump(None, RTM_GETACTION, &request, first_entry)?.is_empty())
}

/// The devices whose tc filters run a BPF program, or ask the card to apply them. Either can redirect unseen.
pub fn opaque_tc_filters() -> io::Result<Vec<u32>> {
    let mut devices = dump(None, RTM_GETQDISC, &[0; 20], |body| {
        let is_ingress = number(body.get(12..)?)? == TC_H_INGRESS;
        number(&body[4..]).filter(|_| is_ingress)
    })?;
    devices.dedup();
    let mut found = Vec::new();
    for (device, parent) in devices.into_iter().flat_map(|device| TC_H_SIDES.map(|parent| (device, parent))) {
        let request = [0, device, 0, parent, 0].map(u32::to_ne_bytes).concat();
        found.extend(dump(None, RTM_GETTFILTER, &request, |body| {
            let rest = body.get(20..)?;
            let (kind, options) = (text(attribute(rest, TCA_KIND)?), attribute(rest, TCA_OPTIONS)?);
            let flags = attribute(options, TCA_FLOWER_FLAGS).and_then(number).filter(|_| kind == "flower");
            (kind == "bpf" || flags.is_some_and(|flags| flags & TCA_CLS_FLAGS_IN_HW != 0)).then_some(device)
        })?);
    }
    Ok(found)
}

/// Deletes a table of the `NFPROTO_` family, unless it is missing. The kernel refuses if a process owns it.
pub fn delete_table(family: u8, name: &str) -> io::Result<()> {
    let batch = [0, 0, 0, NFNL_SUBSYS_NFTABLES];
    let body = with_attribute(&[family, 0, 0, 0], NFTA_TABLE_NAME, format!("{name}\0").as_bytes());
    let request = [
        message(NFNL_MSG_BATCH_BEGIN, 0, &batch),
        message(u16::from_be_bytes([NFNL_SUBSYS_NFTABLES, NFT_MSG_DELTABLE]), NLM_F_ACK, &body),
        message(NFNL_MSG_BATCH_END, 0, &batch),
    ];
    let Err(error) = exchange(Some(NETFILTER), &request.concat(), |_| None::<()>) else { return Ok(()) };
    match Errno::from_io_error(&error) {
        // The last three are a kernel without nftables.
        Some(Errno::NOENT | Errno::OPNOTSUPP | Errno::PROTONOSUPPORT | Errno::AFNOSUPPORT) => Ok(()),
        _ => Err(error),
    }
}

/// Becomes readable when a device or an address changes.
pub struct Monitor(OwnedFd);

impl Monitor {
    pub fn new() -> io::Result<Self> {
        let socket = open(None)?;
        rustix::net::bind(&socket, &SocketAddrNetlink::new(0, RTMGRP_LINK_AND_ADDRESSES))?;
        Ok(Self(socket))
    }

    /// Whether there was a change since the last call.
    pub fn has_news(&self) -> bool {
        let next = || rustix::net::recv(&self.0, &mut [0; 1], RecvFlags::DONTWAIT);
        // An overflow is news too.
        (0..4096).take_while(|_| matches!(next(), Ok(_) | Err(Errno::NOBUFS))).count() > 0
    }
}

impl AsFd for Monitor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn open(protocol: Option<Protocol>) -> io::Result<OwnedFd> {
    Ok(rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?)
}

/// Reads a whole list. One that changes meanwhile may lack entries, so it is read again.
fn dump<T>(
    protocol: Option<Protocol>,
    kind: u16,
    body: &[u8],
    parse: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<Vec<T>> {
    let read = || exchange(protocol, &message(kind, NLM_F_DUMP, body), &parse);
    (0..20).map(|_| read()).find(Result::is_ok).unwrap_or_else(read)
}

fn exchange<T>(
    protocol: Option<Protocol>,
    request: &[u8],
    parse: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<Vec<T>> {
    let socket = open(protocol)?;
    set_socket_timeout(&socket, Timeout::Recv, Some(Duration::from_secs(1)))?;
    retry_on_intr(|| rustix::net::send(&socket, request, SendFlags::empty()))?;
    let (mut buffer, mut found) = (vec![0; 64 << 10], Vec::new());
    loop {
        let (length, _) = retry_on_intr(|| rustix::net::recv(&socket, &mut buffer[..], RecvFlags::empty()))?;
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let length = number(rest).map_or(0, |length| length as usize);
            let body = rest.get(HEADER_LEN..length).ok_or(io::ErrorKind::InvalidData)?;
            if short(&rest[6..]).is_some_and(|flags| flags & NLM_F_DUMP_INTR != 0) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            if matches!(short(&rest[4..]), Some(NLMSG_ERROR | NLMSG_DONE)) {
                let code = number(body).unwrap_or(0).cast_signed();
                return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(found) };
            }
            found.extend(parse(body));
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn message(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let length = (HEADER_LEN + body.len()) as u32;
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &(flags | NLM_F_REQUEST).to_ne_bytes(), &[0; 8], body]
        .concat()
}

fn with_attribute(head: &[u8], kind: u16, value: &[u8]) -> Vec<u8> {
    let mut body = [head, &(4 + value.len() as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    body.resize(body.len().next_multiple_of(4), 0);
    body
}

fn attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(short(attributes)?);
        let value = attributes.get(4..length)?;
        if short(&attributes[2..])? & NLA_TYPE_MASK == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn short(bytes: &[u8]) -> Option<u16> {
    bytes.first_chunk().copied().map(u16::from_ne_bytes)
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk().copied().map(u32::from_ne_bytes)
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned()
}
