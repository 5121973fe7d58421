//! Works out the hosts file from the members of the cluster and the names in the leases.

use std::collections::BTreeMap;

use apelora_fencing::identity::SystemUuid;
use apelora_fencing::ids::MemberName;
use apelora_fencing::storage_lease::OwnerName;
use apelora_fencing::storage_lease::{HostRow, HostState, LeaseConfig, LeaseHost, LeaseReading};

/// The certain part of a hosts file. It attests no watchdog, because only a person can.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostsProposal {
    /// The lockspaces, and the host ids that are certain.
    pub config: LeaseConfig,
    /// A sentence for each host id that was left out.
    pub doubts: Vec<String>,
}

impl HostsProposal {
    /// Assigns a lease to a member if it is renewed, and neither of the two fits another partner.
    ///
    /// `members` has the hardware UUID of each member that reports one.
    pub fn new(members: &BTreeMap<MemberName, Option<SystemUuid>>, readings: &[LeaseReading]) -> Self {
        let mut proposal = Self::default();
        for reading in readings {
            let lockspace = &reading.lockspace;
            proposal.config.lockspaces.push(lockspace.clone());
            let is_renewed = |row: &&HostRow| {
                row.state == Some(HostState::Live) && reading.distrust_reasons(row.host_id).is_empty()
            };
            let renewed = reading.hosts.iter().filter(is_renewed);
            let owners: Vec<_> = renewed.map(|row| (row.host_id, possible_owners(members, row))).collect();
            for member in members.keys() {
                let leases: Vec<_> = owners.iter().filter(|(_, owners)| owners.contains(&member)).collect();
                let cause = match leases[..] {
                    [(id, owners)] if owners.len() == 1 => {
                        let empty = LeaseHost { host_ids: BTreeMap::new(), watchdog: false };
                        let host = proposal.config.members.entry(member.clone()).or_insert(empty);
                        host.host_ids.insert(lockspace.clone(), *id);
                        continue;
                    }
                    [] => "no lease that is being renewed has its name",
                    _ => "the names in the leases do not tell it from another server",
                };
                proposal.doubts.push(format!(
                    "The host id of {member} in {lockspace} is left out: {cause}. It is host_id in that server's \
                     /etc/lvm/lvmlocal.conf."
                ));
            }
        }
        proposal
    }
}

/// Returns the members that the name in a lease can stand for.
fn possible_owners<'a>(
    members: &'a BTreeMap<MemberName, Option<SystemUuid>>,
    row: &HostRow,
) -> Vec<&'a MemberName> {
    let name = OwnerName::parse(&row.owner_name);
    let by_name: Vec<_> = members.iter().filter(|(member, _)| name.fits(member)).collect();
    // Newer daemons begin their name with the hardware UUID, which tells truncated host names apart.
    let has_uuid = |uuid: &Option<SystemUuid>| uuid.is_some_and(|uuid| name.begins_with(uuid));
    let is_told_by_uuid = by_name.iter().any(|(_, uuid)| has_uuid(uuid));
    let owners = by_name.into_iter().filter(|(_, uuid)| !is_told_by_uuid || has_uuid(uuid));
    owners.map(|(member, _)| member).collect()
}

#[cfg(test)]
mod tests;
