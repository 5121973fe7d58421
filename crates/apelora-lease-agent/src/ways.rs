//! Checks that the way to each peer survives a closed valve. Otherwise the valve would never open again.
//!
//! The valve lets the agents' datagrams pass, but not the packets of a tunnel around them, nor those of a routing protocol.

use std::io;
use std::net::IpAddr;

use apelora_lease::roster::{is_in_network, source_for};
use apelora_lease::{Roster, Seat};

use crate::devices::{self, Role};
use crate::netlink::{self, Address, Link, Route};
use crate::open_vswitch::{self, Switch};
use crate::{Result, sockets};

/// What the kernel says about the host's network.
pub struct Layout {
    pub links: Vec<Link>,
    addresses: Vec<Address>,
    ipsec: Vec<(IpAddr, u8)>,
    /// The route to each address of a peer that has one.
    routes: Vec<(IpAddr, Route)>,
}

/// What is known about the way to one address of a peer.
enum Way {
    Sound,
    /// Addresses and routes vanish while a link is down.
    Down,
    /// A closed valve would cut it. The text is a hindrance.
    Unsound(String),
}

impl Layout {
    pub fn read(roster: &Roster, seat: Seat) -> io::Result<Self> {
        let mut routes = Vec::new();
        for to in roster.seats().filter(|(peer, _)| *peer != seat).flat_map(|(_, peer)| &peer.addresses) {
            let Some(from) = source_for(sockets::addresses(roster, seat), *to) else { continue };
            routes.extend(netlink::route(from, *to)?.map(|route| (*to, route)));
        }
        // The devices come last, so that a link which has gone down meanwhile explains its route.
        let (ipsec, addresses) = (netlink::ipsec_destinations()?, netlink::addresses()?);
        Ok(Self { links: netlink::links()?, addresses, ipsec, routes })
    }

    /// Returns `roster` with only those addresses of the peers to which the way is sound. The error is a hindrance.
    ///
    /// A link that is down releases no member that `is_armed`.
    pub fn sound_ways(&self, switch: &Switch, roster: &Roster, seat: Seat, is_armed: bool) -> Result<Roster> {
        let mut sound = roster.clone();
        for (_, peer) in (0..).zip(&mut sound.members).filter(|(other, _)| *other != seat) {
            let (mut is_down, mut fault) = (false, None);
            peer.addresses.retain(|to| {
                let Some(from) = source_for(sockets::addresses(roster, seat), *to) else { return false };
                match self.way(switch, from, *to, &peer.name) {
                    Way::Sound => return true,
                    Way::Down => is_down = true,
                    Way::Unsound(why) => drop(fault.get_or_insert(why)),
                }
                false
            });
            if peer.addresses.is_empty() && !(is_down && is_armed) {
                return Err(
                    fault.unwrap_or_else(|| format!("it has no route to {}; check its links", peer.name))
                );
            }
        }
        Ok(sound)
    }

    fn way(&self, switch: &Switch, from: IpAddr, to: IpAddr, peer: &str) -> Way {
        let link = |index| self.links.iter().find(|link| link.index == index);
        let through = |what: &str| {
            Way::Unsound(format!(
                "it reaches {peer} through {what}, which a closed valve would stop for good; add a direct network with \
                 `apelora network-lease enable`"
            ))
        };
        let Some(own) = self.addresses.iter().find(|it| it.ip == from).and_then(|it| link(it.device)) else {
            return Way::Down;
        };
        if devices::role(own) == Role::Inward {
            return Way::Unsound(format!(
                "its address {from} is on {}, where a closed valve would hide it for good; move it to the device that \
                 leads to {peer}",
                own.name
            ));
        }
        let route = self.routes.iter().find(|(other, _)| *other == to).map(|(_, route)| *route);
        let used = [Some(own), route.filter(|_| own.has_carrier).and_then(|route| link(route.device))];
        if let Some(part) =
            used.into_iter().flatten().find_map(|link| weak_part(link, &self.links, switch, 0))
        {
            return through(&part);
        }
        if self.ipsec.iter().any(|(network, prefix)| is_in_network(to, *network, *prefix)) {
            return through("IPsec");
        }
        match route {
            Some(Route { has_gateway: false, .. }) if own.has_carrier => Way::Sound,
            Some(_) if own.has_carrier => {
                Way::Unsound(format!("{peer} is not on the same link; connect the members without a router"))
            }
            _ => Way::Down,
        }
    }
}

/// This host's lasting addresses that the lease could use; none if they cannot be read.
pub fn usable_addresses() -> Vec<Address> {
    let (links, addresses) = (netlink::links().unwrap_or_default(), netlink::addresses().unwrap_or_default());
    let switch = Switch::read().unwrap_or_default();
    let is_usable = |address: &&Address| {
        let is_local = matches!(address.ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        links.iter().find(|link| link.index == address.device).is_some_and(|link| {
            devices::role(link) != Role::Inward
                && weak_part(link, &links, &switch, 0).is_none()
                && !(is_local || address.is_secondary || devices::may_float(address, link, &addresses, &[]))
        })
    };
    addresses.iter().filter(is_usable).copied().collect()
}

/// Names something that `link` may send through, and that is no card, bond, bridge or VLAN.
fn weak_part(link: &Link, links: &[Link], switch: &Switch, depth: usize) -> Option<String> {
    match (link.kind.as_str(), devices::role(link)) {
        // The kernel allows no loop of devices, but does not know the bridges of Open vSwitch.
        _ if depth > links.len() => Some(format!("a loop at {}", link.name)),
        (kind, Role::Stacked) => {
            let ports = match (kind == open_vswitch::KIND).then(|| switch.devices_under(&link.name)) {
                Some(Err(part)) => return Some(part),
                Some(Ok(ports)) => ports,
                None => Vec::new(),
            };
            let is_below = |other: &&Link| {
                other.master == Some(link.index)
                    || link.lower == Some(other.index)
                    || ports.contains(&other.name.as_str())
            };
            let below =
                links.iter().filter(|other| other.index != link.index && other.is_up).filter(is_below);
            below
                .filter(|other| devices::role(other) != Role::Inward)
                .find_map(|other| weak_part(other, links, switch, depth + 1))
        }
        ("" | "veth" | "vlan" | "macvlan", _) => None,
        _ => Some(format!("the tunnel {}", link.name)),
    }
}

#[cfg(test)]
mod tests {
    use apelora_lease::Phase;

    use super::*;
    use crate::devices::tests::link;
    use crate::open_vswitch::tests::recorded;
    use crate::state::tests::roster;

    /// s1 has its address on the device 1, which also leads to the peers.
    fn layout(links: &[Link]) -> Layout {
        let route = |n: u8| ([192, 0, 2, n].into(), Route { device: 1, has_gateway: false });
        let addresses = vec![Address::parse(1, "192.0.2.1/24")];
        Layout { links: links.to_vec(), addresses, ipsec: Vec::new(), routes: vec![route(2), route(3)] }
    }

    fn hindrance(layout: &Layout, is_armed: bool) -> String {
        layout.sound_ways(&recorded(), &roster(Phase::On), 0, is_armed).err().unwrap_or_default()
    }

    fn port(master: u32, port: Link) -> Link {
        Link { master: Some(master), ..port }
    }

    #[test]
    fn a_tunnel_is_found_below_bridges_and_vlans() {
        let stack = [
            Link { lower: Some(2), ..link(1, "br0.7", "vlan") },
            link(2, "br0", "bridge"),
            port(2, link(3, "bond0", "bond")),
            port(3, link(4, "eno1", "")),
            port(2, link(5, "tap0a1b2c3d", "tun")),
            port(2, link(7, "br0-mtu", "dummy")),
        ];
        assert_eq!(hindrance(&layout(&stack), false), "");
        for kind in ["vxlan", "tun"] {
            for links in
                [vec![link(1, "mesh0", kind)], [&stack[..], &[port(2, link(6, "mesh0", kind))]].concat()]
            {
                assert!(hindrance(&layout(&links), true).contains("reaches s2 through the tunnel mesh0"));
            }
        }
    }

    #[test]
    fn the_way_leads_on_below_a_bridge_of_open_vswitch() {
        let over = |card| hindrance(&layout(&[link(1, "lan", "openvswitch"), card]), true);
        assert_eq!(over(link(2, "eth0", "")), "");
        assert!(over(link(2, "eth0", "vxlan")).contains("through the tunnel eth0"));
        assert!(over(Link { lower: Some(1), ..link(2, "eth0", "vlan") }).contains("through a loop"));
        assert!(hindrance(&layout(&[link(1, "br-int", "openvswitch")]), true).contains("the geneve port"));
    }

    #[test]
    fn ipsec_and_an_address_on_the_loopback_are_named() {
        let mut plain = layout(&[link(1, "eno1", ""), Link { medium: 772, ..link(2, "lo", "") }]);
        plain.ipsec.push(([192, 0, 2, 3].into(), 32));
        assert!(hindrance(&plain, true).contains("reaches s3 through IPsec"));
        plain.addresses[0].device = 2;
        assert!(hindrance(&plain, true).contains("192.0.2.1 is on lo"));
    }

    #[test]
    fn a_link_that_is_down_releases_nobody_although_a_router_offers_itself() {
        let mut routed = layout(&[link(1, "eno1", ""), link(2, "eno2", "")]);
        routed.routes.iter_mut().for_each(|(_, route)| *route = Route { device: 2, has_gateway: true });
        assert!(hindrance(&routed, true).contains("not on the same link"));
        let downs: [fn(&mut Layout); 2] = [|it| it.links[0].has_carrier = false, |it| it.addresses.clear()];
        for down in downs {
            down(&mut routed);
            assert_eq!(hindrance(&routed, true), "");
            assert!(hindrance(&routed, false).contains("no route to s2"));
        }
    }

    #[test]
    fn one_direct_network_beside_a_tunnel_is_enough_and_only_that_is_probed() {
        let (mut both, mut two) =
            (layout(&[link(1, "mesh0", "tun"), link(2, "eno1", "")]), roster(Phase::On));
        both.addresses.push(Address::parse(2, "198.51.100.1/24"));
        for (n, member) in (1..).zip(&mut two.members) {
            member.addresses.push([198, 51, 100, n].into());
            both.routes.push((member.addresses[1], Route { device: 2, has_gateway: false }));
        }
        assert_eq!(
            both.sound_ways(&recorded(), &two, 0, false).unwrap().members[1].addresses,
            two.members[1].addresses[1..]
        );
    }
}
