//! The demo's nodes and their maintenance entries.
//!
//! A dozen nodes are spread over three projects. In addition, each cluster member has a node.

use apelora_maintenance::entry_types::{HARDWARE_FAILURE, LEGAL_HOLD, OPERATOR_HOLD, SCHEDULED_WINDOW};
use apelora_maintenance::{Authority, CONDUCTOR, FaultKind, NewEntry, Operation, Scope};
use time::{Duration, PrimitiveDateTime};

/// A node of the demo.
pub(crate) struct DemoNode {
    pub(crate) name: &'static str,
    pub(crate) resource_class: &'static str,
    pub(crate) owner: Option<&'static str>,
    pub(crate) lessee: Option<&'static str>,
    pub(crate) description: &'static str,
}

const fn node(
    name: &'static str,
    resource_class: &'static str,
    owner: &'static str,
    lessee: Option<&'static str>,
    description: &'static str,
) -> DemoNode {
    DemoNode { name, resource_class, owner: Some(owner), lessee, description }
}

const fn spare(name: &'static str, resource_class: &'static str, description: &'static str) -> DemoNode {
    DemoNode { name, resource_class, owner: None, lessee: None, description }
}

/// All nodes of the demo.
pub(crate) static NODES: &[DemoNode] = &[
    node("rack1-n1", "compute", "finance", Some("payments"), "payments, primary"),
    node("rack1-n2", "compute", "finance", Some("payments"), "payments, standby"),
    node("rack1-n3", "compute", "finance", None, "month-end batch"),
    node("rack1-n4", "compute", "finance", None, "month-end batch"),
    node("rack2-n1", "gpu", "research", Some("vision"), "training"),
    node("rack2-n2", "gpu", "research", Some("vision"), "training"),
    node("rack2-n3", "gpu", "research", Some("speech"), "training"),
    node("rack2-n4", "gpu", "research", None, "free for booking"),
    node("rack3-n1", "storage", "platform", None, "object store"),
    node("rack3-n2", "storage", "platform", None, "object store"),
    spare("rack3-n3", "storage", "spare"),
    spare("rack3-n4", "compute", "spare"),
    // The servers of the cluster. They have no owner, because only such nodes are bound to members by hardware UUID.
    spare("s1", "cluster", "server of the cluster"),
    spare("s2", "cluster", "server of the cluster"),
    spare("s3", "cluster", "server of the cluster"),
    spare("s4", "cluster", "server of the cluster"),
];

/// The names of the cluster's servers.
pub(crate) const MEMBERS: [&str; 4] = ["s1", "s2", "s3", "s4"];

/// Builds the [`Authority`] for the author of a demo entry.
fn authority(scope: Scope, user: &str, project: &str) -> Authority {
    Authority { scope: Some(scope), user: user.to_owned(), name: None, project: project.to_owned() }
}

fn new_entry(entry_type: &str, reason: &str) -> NewEntry {
    NewEntry { entry_type: entry_type.to_owned(), reason: Some(reason.to_owned()), ..NewEntry::default() }
}

fn hold(entry_type: &str, reason: &str) -> Operation {
    Operation::Add(new_entry(entry_type, reason))
}

fn with_reference(reference: &str, entry: NewEntry) -> Operation {
    Operation::Add(NewEntry { reference: Some(reference.to_owned()), ..entry })
}

/// Returns the demo's entries as `(node, age in hours, operation, author)`, oldest first per node.
pub(crate) fn entries(now: PrimitiveDateTime) -> Vec<(&'static str, i64, Operation, Authority)> {
    let operator = || authority(Scope::System, "dc-operator", "operations");
    let finance = || authority(Scope::Owner, "finance-admin", "finance");
    let platform = || authority(Scope::System, "platform-team", "operations");
    let licensing = || authority(Scope::System, "licence-team", "operations");
    let vision = || authority(Scope::Lessee, "vision-member", "vision");
    let network = || authority(Scope::System, "network-team", "operations");
    let change =
        || with_reference("CHG-2304", new_entry(OPERATOR_HOLD, "new uplinks for the storage network"));
    let midnight = now.date().midnight() + Duration::days(3);
    let (from, until) = (Some(midnight - Duration::hours(2)), Some(midnight + Duration::hours(2)));
    let window =
        || with_reference("CHG-2350", NewEntry { from, until, ..new_entry(SCHEDULED_WINDOW, "BIOS update") });
    vec![
        // A script that only uses the boolean flag.
        (
            "rack1-n1",
            2,
            Operation::Set { reason: Some("rebalancing rack".to_owned()) },
            authority(Scope::System, "fleet-script", "operations"),
        ),
        // Two people with different reasons. Each of them releases their own entry.
        (
            "rack1-n2",
            75,
            hold(HARDWARE_FAILURE, "Disk 3 has bad sectors, scheduled for replacement, see HW-3743"),
            finance(),
        ),
        ("rack1-n2", 3, hold(OPERATOR_HOLD, "Row C power work, change window CHG-2211"), operator()),
        // A fault that the service detected.
        (
            "rack1-n4",
            1,
            Operation::AssertFault {
                kind: FaultKind::PowerFailure,
                reason: Some("the management controller has not answered for 10 minutes".to_owned()),
                extra: serde_json::Map::new(),
            },
            Authority::service(CONDUCTOR),
        ),
        // A hold by a lessee.
        ("rack2-n1", 26, hold(OPERATOR_HOLD, "benchmark until Friday, do not reboot"), vision()),
        // Three teams hold one node. Their references keep a plain `maintenance unset` from releasing it.
        ("rack2-n2", 50, with_reference("CHG-2188", new_entry(OPERATOR_HOLD, "driver rollout")), platform()),
        (
            "rack2-n2",
            30,
            with_reference("INC-512", new_entry(OPERATOR_HOLD, "waiting for the licence server")),
            licensing(),
        ),
        (
            "rack2-n2",
            4,
            with_reference("HW-3801", new_entry(HARDWARE_FAILURE, "GPU 5 falls off the bus under load")),
            operator(),
        ),
        ("rack3-n2", 12, hold(HARDWARE_FAILURE, "fan 2 at 40 % speed"), operator()),
        // One change on several nodes, two of which are also held for other reasons.
        ("rack2-n1", 6, change(), network()),
        ("rack3-n1", 6, change(), network()),
        ("rack3-n2", 6, change(), network()),
        // A window in the night after tomorrow's. Its nodes are still in service.
        ("rack3-n3", 8, window(), operator()),
        ("rack3-n4", 8, window(), operator()),
        // The node's owner and lessee do not see this text.
        (
            "rack2-n3",
            40,
            with_reference("LEGAL-17", new_entry(LEGAL_HOLD, "keep the disks as evidence")),
            authority(Scope::System, "counsel", "legal"),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_has_its_node_and_nobody_acts_without_standing() {
        assert_eq!(NODES.len(), 12 + MEMBERS.len());
        assert!(MEMBERS.iter().all(|member| NODES.iter().any(|n| n.name == *member)));
        for (name, _, _, authority) in entries(time::macros::datetime!(2026-07-01 00:00)) {
            let node = NODES.iter().find(|n| n.name == name).expect(name);
            match authority.scope.expect(name) {
                Scope::System => {}
                Scope::Owner => assert_eq!(node.owner, Some(authority.project.as_str()), "{name}"),
                Scope::Lessee => assert_eq!(node.lessee, Some(authority.project.as_str()), "{name}"),
            }
        }
    }
}
