use super::*;
use crate::storage_lease::fixtures::{reading, row};

const UUIDS: [&str; 3] = [
    "0b3c6a52-7f0e-4b0e-9e0a-3f8f7d1c2a11",
    "0b3c6a52-7f0e-4b0e-9e0a-3f8f7d1c2a12",
    "0b3c6a52-7f0e-4b0e-9e0a-3f8f7d1c2a13",
];

/// Returns the host id of each of `members`, which have the UUIDs above, if the hosts 1 to 3 have `names`.
fn ids(members: [&str; 3], names: [String; 3], second: HostState) -> [Option<u64>; 3] {
    let mut reading = reading(0, row(2, second, 1_000));
    reading.hosts.iter_mut().zip(names).for_each(|(row, name)| row.owner_name = name);
    let hardware = members.into_iter().zip(UUIDS).map(|(member, uuid)| (member.into(), uuid.parse().ok()));
    let proposal = HostsProposal::new(&hardware.collect(), &[reading]);
    assert_eq!(proposal.config.lockspaces, ["vg"]);
    assert!(proposal.config.members.values().all(|host| !host.watchdog));
    assert_eq!(proposal.doubts.len(), 3 - proposal.config.members.len());
    members.map(|member| Some(proposal.config.members.get(&member.into())?.host_ids["vg"]))
}

fn random(host: &str) -> String {
    format!("9f1d7c0e-1111-4222-8333-444455556666.{host}")
}

#[test]
fn names_assign_the_ids_in_any_order() {
    let names = [random("c.example"), "a".to_owned(), random("B")];
    assert_eq!(ids(["a", "b", "c"], names, HostState::Live), [Some(2), Some(3), Some(1)]);
}

#[test]
fn a_stale_lease_a_strange_name_and_a_name_in_two_leases_are_left_out() {
    let members = ["a", "b", "c"];
    assert_eq!(ids(members, members.map(random), HostState::Dead), [Some(1), None, Some(3)]);
    assert_eq!(
        ids(members, ["a", "rack 3", "c"].map(String::from), HostState::Live),
        [Some(1), None, Some(3)]
    );
    assert_eq!(ids(members, ["a", "a", "c"].map(random), HostState::Live), [None, None, Some(3)]);
}

#[test]
fn truncated_names_need_the_hardware_uuid() {
    let members = ["compute-node-1", "compute-node-2", "storage-node-1"];
    let names = ["compute-nod", "compute-nod", "storage-nod"].map(random);
    assert_eq!(ids(members, names, HostState::Live), [None, None, Some(3)]);
    let names = [(1, "compute-nod"), (0, "compute-nod"), (2, "storage-nod")]
        .map(|(n, host)| format!("{}.{host}", UUIDS[n]));
    assert_eq!(ids(members, names, HostState::Live), [Some(2), Some(1), Some(3)]);
}
