//! Finds entries of the BMC map that could lead to the same server.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Access, Address, MapEntry, Provider};
use crate::identity::ByteOrder;
use crate::ids::MemberName;

/// Two members whose entries cannot both be right.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The members, in the order of their names.
    pub members: [MemberName; 2],
    /// What their entries share.
    pub kind: ConflictKind,
}

/// What the entries of two members must not share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictKind {
    /// A hardware UUID, in any byte order.
    Uuid,
    /// A BMC.
    Bmc,
    /// A pinned certificate.
    Certificate,
}

/// Returns an error if the entries of two members use the same BMC or could refer to the same server.
pub(super) fn check_no_conflicts(members: &BTreeMap<MemberName, Arc<MapEntry>>) -> Result<(), Conflict> {
    let conflict =
        |a: &MemberName, b: &MemberName, kind| Err(Conflict { members: [a.clone(), b.clone()], kind });
    // Each member's UUID in every byte order. Two members that share a key may be the same server.
    let mut by_guid: BTreeMap<[u8; 16], &MemberName> = BTreeMap::new();
    let mut by_host: BTreeMap<String, Vec<(&MemberName, &MapEntry)>> = BTreeMap::new();
    let mut pinned: BTreeMap<[u8; 32], (&MemberName, &Address)> = BTreeMap::new();
    for (name, entry) in members {
        if let Some(uuid) = entry.identity.uuid() {
            for order in ByteOrder::ALL {
                match by_guid.insert(uuid.encoded(order), name) {
                    Some(other) if other != name => {
                        return conflict(other, name, ConflictKind::Uuid);
                    }
                    _ => {}
                }
            }
        }
        for provider in entry.with_fallback() {
            let host = match &provider.access {
                Access::Redfish { address, .. }
                | Access::Ipmi { address, .. }
                | Access::Maas { address, .. } => address.host(),
                Access::Lima { vm } => vm.clone(),
            };
            let others = by_host.entry(host).or_default();
            for (other, earlier) in &*others {
                if *other != name && is_same_bmc(earlier, provider) {
                    return conflict(other, name, ConflictKind::Bmc);
                }
            }
            others.push((name, provider));
            if let Access::Redfish { address, certificate_sha256, .. } = &provider.access {
                for pin in certificate_sha256 {
                    match pinned.insert(*pin, (name, address)) {
                        Some((other, earlier)) if other != name && earlier != address => {
                            return conflict(other, name, ConflictKind::Certificate);
                        }
                        _ => {}
                    }
                }
            }
        }
    }
    Ok(())
}

/// Whether two BMC map entries lead to the same server.
///
/// A Redfish service may manage several servers, each with its own `system` path.
fn is_same_bmc(a: &MapEntry, b: &MapEntry) -> bool {
    match (&a.access, &b.access) {
        (
            Access::Redfish { address: address_a, system: a, .. },
            Access::Redfish { address: address_b, system: b, .. },
        ) => address_a == address_b && (a.is_none() || b.is_none() || a == b),
        (Access::Ipmi { address: a, .. }, Access::Ipmi { address: b, .. }) => a == b,
        // One BMC may offer both protocols, each on its default port.
        (Access::Redfish { address: redfish, .. }, Access::Ipmi { address: ipmi, .. })
        | (Access::Ipmi { address: ipmi, .. }, Access::Redfish { address: redfish, .. }) => {
            redfish.same_host(ipmi)
                && redfish.port() == Provider::Redfish.usual_port()
                && ipmi.port() == Provider::Ipmi.usual_port()
        }
        (
            Access::Maas { address: address_a, system: a, .. },
            Access::Maas { address: address_b, system: b, .. },
        ) => address_a == address_b && a == b,
        (Access::Lima { vm: a }, Access::Lima { vm: b }) => a == b,
        _ => false,
    }
}
