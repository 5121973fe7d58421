//! Finds the network devices that the valve must cover, and the untested ones that keep a member from arming.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::netlink::{self, Address, Link};
use crate::{Result, open_vswitch};

const ARPHRD_ETHER: u16 = 1;
const ARPHRD_INFINIBAND: u16 = 32;
const ARPHRD_LOOPBACK: u16 = 772;

/// The kinds of devices that the valve was tested with. Hardware has no kind.
const TESTED: [&str; 10] =
    ["", "veth", "tun", "bridge", "bond", "vlan", "macvlan", "macvtap", "vxlan", open_vswitch::KIND];
/// The same for the modes of a bond.
const TESTED_BONDS: [&str; 2] = ["active-backup", "802.3ad"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Frames may leave the host through it. Whatever is not known to be something else is an uplink.
    Uplink,
    /// It sends only through other devices of this host.
    Stacked,
    /// It leads to an instance, back to the host, or nowhere.
    Inward,
}

pub fn role(link: &Link) -> Role {
    let has_random_name = |prefix, digits| {
        let rest = link.name.strip_prefix(prefix).unwrap_or_default();
        rest.len() == digits && rest.bytes().all(|digit| digit.is_ascii_hexdigit())
    };
    let is_named_by_incus = |prefix| has_random_name(prefix, 8);
    match link.kind.as_str() {
        _ if link.medium == ARPHRD_LOOPBACK => Role::Inward,
        // The shorter names are Docker's. A rewrite of the tables can fail if such a device leaves meanwhile.
        "veth" if is_named_by_incus("veth") || has_random_name("veth", 7) => Role::Inward,
        "tun" if is_named_by_incus("tap") => Role::Inward,
        "dummy" => Role::Inward,
        "macvlan" | "macvtap" if link.lower.is_some() && is_named_by_incus("mac") => Role::Inward,
        "bridge" | "bond" | open_vswitch::KIND => Role::Stacked,
        "vlan" | "macvlan" | "macvtap" if link.lower.is_some() => Role::Stacked,
        _ => Role::Uplink,
    }
}

/// Whether a rule of `nft` can have the name.
fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"\\*".contains(&byte))
}

/// What the valve's rules need to know about the host's network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    /// The devices to cover. One that is made again under its old name has a new index.
    pub uplinks: BTreeSet<(u32, String)>,
    pub macs: BTreeSet<[u8; 6]>,
    /// The addresses that the host still claims behind a closed valve.
    pub addresses: BTreeSet<IpAddr>,
    pub has_open_vswitch: bool,
}

impl Network {
    /// `own` are the member's addresses in the roster. If there are none, all addresses are claimed.
    pub fn read(own: &[IpAddr]) -> Result<Self> {
        let unreadable = |error| format!("the network devices cannot be listed: {error}");
        Self::of(&netlink::links().map_err(unreadable)?, &netlink::addresses().map_err(unreadable)?, own)
    }

    fn of(links: &[Link], addresses: &[Address], own: &[IpAddr]) -> Result<Self> {
        let mut network = Self { has_open_vswitch: open_vswitch::is_in_use(links), ..Self::default() };
        for link in links.iter().filter(|link| role(link) != Role::Inward) {
            network.macs.extend(link.mac);
            let is_claimed = |it: &&Address| {
                own.is_empty() || own.contains(&it.ip) || !may_float(it, link, addresses, own)
            };
            let on_link = addresses.iter().filter(|it| it.device == link.index);
            network.addresses.extend(on_link.filter(is_claimed).map(|it| it.ip));
            if role(link) == Role::Uplink {
                if is_plain(&link.name) {
                    network.uplinks.insert((link.index, link.name.clone()));
                } else if link.is_up {
                    return Err(format!("nft cannot name the device {:?}; rename it", link.name));
                }
            }
        }
        Ok(network)
    }
}

/// Whether an address of `link` looks like one that keepalived or Pacemaker moves between hosts.
///
/// They add it with the longest prefix, beside the host's own address of that subnet, or on a device with a MAC of VRRP.
pub fn may_float(address: &Address, link: &Link, all: &[Address], own: &[IpAddr]) -> bool {
    let is_single = address.prefix == (if address.ip.is_ipv4() { 32 } else { 128 }) && !address.has_peer;
    // IPv6 does not mark a second address.
    let has_rival = address.ip.is_ipv6()
        && all.iter().filter(|other| other.ip != address.ip && other.has_neighbour(address.ip)).any(
            |other| {
                other.device == address.device
                    && (own.contains(&other.ip) || (address.is_unchecked && !other.is_unchecked))
            },
        );
    let has_virtual_mac = matches!(link.mac, Some([0x00, 0x00, 0x5e, 0x00, 0x01 | 0x02, _]));
    has_virtual_mac || (!address.is_dynamic && (is_single || address.is_secondary || has_rival))
}

/// The first device that is in use and was not tested with the valve, as a hindrance.
pub fn untested(links: &[Link]) -> Option<String> {
    let find = |index: Option<u32>| links.iter().find(|link| Some(link.index) == index);
    let is = |link: Option<&Link>, kind| link.is_some_and(|link| link.kind == kind);
    links.iter().find_map(|link| {
        let master = find(link.master);
        let is_bridged = is(master, "bridge") || is(master.and_then(|bond| find(bond.master)), "bridge");
        let what = match link.kind.as_str() {
            _ if !link.is_up || role(link) == Role::Inward => return None,
            _ if link.medium == ARPHRD_INFINIBAND => "is InfiniBand".to_owned(),
            "" if link.medium != ARPHRD_ETHER => "is not Ethernet".to_owned(),
            "geneve" if is(master, open_vswitch::KIND) && !link.has_xdp => return None,
            kind if !TESTED.contains(&kind) => format!("is of the type {kind}"),
            "bond" if !TESTED_BONDS.contains(&link.bond_mode) => {
                format!("is a bond in the mode {}", link.bond_mode)
            }
            "vlan" if is(find(link.lower), "vlan") => "is a VLAN within a VLAN".to_owned(),
            _ if link.is_switch_port && is_bridged => "can bridge in hardware (switchdev)".to_owned(),
            _ if link.has_xdp => "has an XDP program".to_owned(),
            _ => return None,
        };
        let name = &link.name;
        Some(format!(
            "its device {name} {what}, which the valve was not tested with; do without it, or use a BMC"
        ))
    })
}

#[cfg(test)]
pub mod tests {
    use super::*;

    impl Address {
        pub(crate) fn parse(device: u32, text: &str) -> Self {
            let (ip, prefix) = text.split_once('/').unwrap();
            let (ip, prefix) = (ip.parse().unwrap(), prefix.parse().unwrap());
            Self {
                device,
                ip,
                prefix,
                is_dynamic: false,
                is_secondary: false,
                is_unchecked: false,
                has_peer: false,
            }
        }
    }

    pub fn link(index: u32, name: &str, kind: &str) -> Link {
        Link {
            index,
            name: name.into(),
            kind: kind.into(),
            medium: ARPHRD_ETHER,
            is_up: true,
            has_carrier: true,
            ..Link::default()
        }
    }

    #[test]
    fn every_device_is_covered_unless_it_is_known_to_stay_on_the_host() {
        let links = [
            Link { medium: ARPHRD_LOOPBACK, ..link(1, "lo", "") },
            Link { is_up: false, ..link(2, "eno1", "") },
            link(3, "eth0", "veth"),
            link(4, "veth0a1b2c3d", "veth"),
            link(5, "veth-uplink1", "veth"),
            link(6, "tap0a1b2c3d", "tun"),
            link(7, "tailscale0", "tun"),
            link(8, "br0", "bridge"),
            Link { lower: Some(2), ..link(9, "eno1.7", "vlan") },
            link(10, "from-outside", "macvlan"),
            link(11, "novel0", "novel"),
            link(12, "veth0a1b2c3", "veth"),
            link(13, "br-int", "openvswitch"),
            // Its source ports are random, so some of its packets would look like the agent's.
            link(14, "genev_sys_6081", "geneve"),
        ];
        let uplinks = Network::of(&links, &[], &[]).unwrap().uplinks;
        assert_eq!(uplinks.iter().map(|it| it.0).collect::<Vec<_>>(), [2, 3, 5, 7, 10, 11, 14]);
    }

    #[test]
    fn a_closed_valve_claims_the_rosters_addresses_and_none_that_may_float() {
        let links = [
            link(1, "eno1", ""),
            Link { mac: Some([0, 0, 0x5e, 0, 1, 7]), lower: Some(1), ..link(2, "vrrp.7", "macvlan") },
        ];
        let at = |text| Address::parse(1, text);
        let claimed = [
            at("192.0.2.1/32"),
            at("198.51.100.1/24"),
            Address { is_dynamic: true, ..at("203.0.113.1/32") },
            Address { has_peer: true, ..at("203.0.113.2/32") },
            at("2001:db8::1/64"),
            at("2001:db8:1::1/64"),
            Address { is_unchecked: true, ..at("2001:db8:2::1/64") },
            at("fe80::1/64"),
        ];
        let floating = [
            at("192.0.2.100/32"),
            Address { is_secondary: true, ..at("198.51.100.100/24") },
            Address::parse(2, "10.0.0.100/24"),
            at("2001:db8::100/64"),
            Address { is_unchecked: true, ..at("2001:db8:1::100/64") },
            at("2001:db8:3::100/128"),
        ];
        let all = [&claimed[..], &floating].concat();
        let found = |own: &[IpAddr]| Network::of(&links, &all, own).unwrap().addresses;
        assert_eq!(found(&[claimed[0].ip, claimed[4].ip]), claimed.iter().map(|it| it.ip).collect());
        assert_eq!(found(&[]).len(), all.len());
    }

    #[test]
    fn a_name_that_would_break_out_of_a_rule_is_refused() {
        let odd = link(2, "a\";b", "");
        assert!(Network::of(std::slice::from_ref(&odd), &[], &[]).unwrap_err().contains("rename it"));
        assert_eq!(Network::of(&[Link { is_up: false, ..odd }], &[], &[]), Ok(Network::default()));
    }

    #[test]
    fn what_was_not_tested_is_named() {
        let port = |master| Link { master: Some(master), ..link(1, "eno1", "") };
        let switch_port = |master| Link { is_switch_port: true, ..port(master) };
        let around = [
            link(3, "br0", "bridge"),
            Link { master: Some(3), bond_mode: "802.3ad", ..link(4, "bond0", "bond") },
            Link { lower: Some(5), ..link(6, "bond1.7", "vlan") },
            Link { bond_mode: "active-backup", ..link(5, "bond1", "bond") },
            Link { is_up: false, ..link(7, "sit0", "sit") },
            Link { is_up: false, ..link(8, "ovs-system", "openvswitch") },
            Link { master: Some(8), ..link(9, "genev_sys_6081", "geneve") },
            link(10, "lan", "openvswitch"),
            // Incus adds this to a managed bridge whose MTU is not 1500.
            Link { master: Some(3), ..link(11, "br0-mtu", "dummy") },
        ];
        let with = |link| untested(&[&around[..], &[link]].concat());
        assert_eq!((with(port(4)), with(switch_port(5))), (None, None));
        // Many ordinary cards name a switch. Open vSwitch programs it only with `hw-offload`.
        assert_eq!(with(switch_port(8)), None);
        for (link, words) in [
            (link(2, "overlay", "geneve"), "of the type geneve"),
            (switch_port(3), "switchdev"),
            (switch_port(4), "switchdev"),
            (Link { medium: ARPHRD_INFINIBAND, ..link(1, "ib0", "ipoib") }, "InfiniBand"),
            (Link { has_xdp: true, ..port(3) }, "XDP"),
            (Link { lower: Some(6), ..link(1, "inner", "vlan") }, "within a VLAN"),
            (Link { bond_mode: "balance-alb", ..link(1, "bond2", "bond") }, "in the mode balance-alb"),
            (link(1, "team0", "team"), "of the type team"),
        ] {
            assert!(with(link).unwrap().contains(words), "{words}");
        }
    }
}
