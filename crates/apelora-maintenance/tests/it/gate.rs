//! Tests which requests to Ironic the entries forbid, and the audit rows for a node that Ironic deletes.

use apelora_maintenance::gate::{self, Action, Relation};
use apelora_maintenance::{
    AuditEvent, Authority, HoldChange, MaintenanceAction, NewEntry, Operation, Scope, deletion, plan,
    shutdown_lock,
};

use crate::support::{Node, add, authority, lessee, operator, set};

const RELATIONS: [Relation; 3] = [Relation::Itself, Relation::Below, Relation::SamePower];
const ACTIONS: [Action; 2] = [Action::Power, Action::Provision];

fn colleague() -> Authority {
    authority(Some(Scope::System), "op-2", "")
}

fn with_reference(entry_type: &str) -> Node {
    let mut node = Node::new();
    let new = NewEntry {
        entry_type: entry_type.into(),
        reason: Some("secret".into()),
        reference: Some("CASE-7".into()),
        ..NewEntry::default()
    };
    node.change(&Operation::Add(new), &operator()).unwrap();
    node
}

fn refusal(action: Action, actor: &Authority, relation: Relation, node: &Node) -> Option<String> {
    let family = [(relation, node.locked.clone())];
    gate::check(action, actor, &family).err().map(|refusal| refusal.to_string())
}

#[test]
fn only_the_holder_of_all_locks_may_switch() {
    let mut node = with_reference("power_lock");
    for (action, relation) in ACTIONS.into_iter().flat_map(|a| RELATIONS.map(|r| (a, r))) {
        assert_eq!(refusal(action, &operator(), relation, &node), None);
        let text = refusal(action, &colleague(), relation, &node).unwrap();
        for part in [&node.locked.entries[0].uuid.to_string(), "n1", "CASE-7", "Ask op-1", "--note"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
    node.change(&add("power_lock"), &colleague()).unwrap();
    let text = refusal(Action::Power, &operator(), Relation::Itself, &node).unwrap();
    assert!(text.contains("op-2") && !text.contains("op-1"), "{text}");
}

#[test]
fn a_legal_hold_forbids_provisioning_to_its_author_too() {
    let node = with_reference("legal_hold");
    let refused = |action| RELATIONS.map(|relation| refusal(action, &operator(), relation, &node).is_some());
    assert_eq!(refused(Action::Provision), [true, true, false]);
    assert_eq!(refused(Action::Power), [false; 3]);
}

#[test]
fn tenants_learn_no_author_no_text_and_no_other_node() {
    for entry_type in ["power_lock", "legal_hold"] {
        let node = with_reference(entry_type);
        let text = refusal(Action::Provision, &lessee(), Relation::Below, &node).unwrap();
        assert!(text.contains(entry_type) && text.contains("an operator"), "{text}");
        for hidden in ["op-1", "CASE-7", "secret", "n1", &node.locked.node.uuid] {
            assert!(!text.contains(hidden), "{hidden}: {text}");
        }
    }
}

#[test]
fn other_entries_and_shutdown_locks_forbid_nothing() {
    let mut node = with_reference("operator_hold");
    node.change(&set("disk"), &operator()).unwrap();
    node.change(&shutdown_lock::assertion(node.clock), &shutdown_lock::author("s1")).unwrap();
    assert_eq!(node.locked.entries.len(), 3);
    for action in ACTIONS {
        assert_eq!(refusal(action, &colleague(), Relation::Itself, &node), None);
    }
}

/// Returns a held node and the row of a request to delete it.
fn requested_deletion() -> (Node, AuditEvent) {
    let mut node = Node::new();
    node.change(&add("hardware_failure"), &operator()).unwrap();
    let stamp = node.stamp();
    let plan = plan(&Operation::DeleteNode, &node.locked, &colleague(), &mut |_| true, &stamp).unwrap();
    (node, deletion::requested(&plan).unwrap())
}

#[test]
fn a_deletion_is_recorded_once_with_all_entries_that_ended() {
    let (mut node, request) = requested_deletion();
    assert_eq!((request.action, request.hold_events()), (MaintenanceAction::DeletionRequested, Vec::new()));
    let late = node.change(&add("operator_hold"), &operator()).unwrap().audit()[0].clone();
    let deleted = deletion::completed(&[late, request.clone()], false).unwrap();
    assert_eq!(deleted.action, MaintenanceAction::NodeDeleted);
    assert_ne!(deleted.uuid, request.uuid);
    let ended: Vec<_> = deleted.hold_events().into_iter().map(|e| (e.change, e.entry_type, e.user)).collect();
    let by_colleague =
        |entry_type: &str| (HoldChange::Entry { released: true }, entry_type.to_owned(), "op-2".to_owned());
    assert_eq!(ended, [by_colleague("hardware_failure"), by_colleague("operator_hold")]);
    assert_eq!(deletion::completed(&[deleted, request], true), None);
}

#[test]
fn a_request_that_ironic_refused_is_not_blamed_for_a_later_deletion() {
    let (mut node, request) = requested_deletion();
    let released = node.change(&Operation::ReleaseAll, &operator()).unwrap().audit()[0].clone();
    let trail = [released, request];
    assert_eq!(deletion::completed(&trail, false), None);
    // A deletion that the door has reported is recorded all the same, without the entry that ended before.
    assert_eq!(deletion::completed(&trail, true).unwrap().evidence["entries"], serde_json::json!([]));
}
