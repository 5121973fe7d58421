//! Tests `fault` entries: how the service creates and releases them, and how other changes affect them.

use apelora_maintenance::{Authority, CONDUCTOR, FaultKind, Operation, Outcome, Scope};
use serde_json::{Map, Value, json};

use crate::support::{Node, add, lessee, operator, owner, set};

fn fault(kind: FaultKind, record: &str) -> Operation {
    let extra: Map<String, Value> = [("fence_record".to_owned(), Value::from(record))].into_iter().collect();
    Operation::AssertFault { kind, reason: Some("no answer".into()), extra }
}

fn conductor() -> Authority {
    Authority::service(CONDUCTOR)
}

#[test]
fn a_fault_is_one_entry_at_system_scope_and_keeps_the_column_in_step() {
    let mut node = Node::new();
    node.change(&fault(FaultKind::PowerFailure, "r1"), &conductor()).unwrap();
    let first = node.locked.entries[0].clone();
    assert_eq!(
        (
            first.entry_type.as_str(),
            first.scope,
            first.asserted_by.as_str(),
            first.asserted_by_project.as_str()
        ),
        ("fault", Scope::System, "conductor", "")
    );
    assert_eq!(first.extra.as_deref(), Some(r#"{"fault": "power failure", "fence_record": "r1"}"#));
    assert_eq!(node.locked.node.fault.as_deref(), Some("power failure"));
    let plan = node.change(&fault(FaultKind::CleanFailure, "r2"), &conductor()).unwrap();
    assert!(matches!(plan.outcome(), Outcome::Amended(_)));
    let [again] = node.locked.entries.as_slice() else { panic!() };
    assert_eq!((again.uuid, again.asserted_at), (first.uuid, first.asserted_at));
    assert_eq!(node.locked.node.fault.as_deref(), Some("clean failure"));
}

/// A hold survives a fault that is asserted and then released.
#[test]
fn a_fault_comes_and_goes_without_touching_a_hold() {
    let mut node = Node::new();
    node.change(&add("operator_hold"), &owner()).unwrap();
    let hold = node.locked.entries[0].clone();
    node.change(&fault(FaultKind::PowerFailure, "r1"), &conductor()).unwrap();
    node.change(&Operation::ReleaseFault { fence_record: None }, &conductor()).unwrap();
    assert_eq!(node.locked.entries, [hold]);
    assert_eq!((node.reason(), node.locked.node.fault.as_deref()), (Some("operator_hold: why"), None));
}

/// Releasing a `fault` entry keeps a maintenance reason that an operator set during the fault.
#[test]
fn recovery_leaves_the_reason_that_a_client_set_meanwhile() {
    let mut node = Node::new();
    node.change(&fault(FaultKind::PowerFailure, "r1"), &conductor()).unwrap();
    node.change(&set("looking at it"), &operator()).unwrap();
    assert_eq!(node.locked.node.fault.as_deref(), Some("power failure"), "PUT keeps the fault");
    node.change(&Operation::ReleaseFault { fence_record: None }, &conductor()).unwrap();
    assert_eq!((node.types(), node.reason()), (vec!["legacy"], Some("looking at it")));
    assert!(node.locked.node.maintenance);
}

#[test]
fn only_the_fault_of_the_named_record_is_released() {
    let mut node = Node::new();
    node.change(&fault(FaultKind::PowerFailure, "r2"), &conductor()).unwrap();
    let release = |record: &str| Operation::ReleaseFault { fence_record: Some(record.to_owned()) };
    assert_eq!(node.change(&release("r1"), &conductor()).unwrap().outcome(), &Outcome::Unchanged);
    node.change(&release("r2"), &conductor()).unwrap();
    assert!(node.locked.entries.is_empty());
}

#[test]
fn whoever_passes_policy_releases_a_fault() {
    let mut node = Node::new();
    node.change(&fault(FaultKind::PowerFailure, "r1"), &conductor()).unwrap();
    node.change(&Operation::ReleaseAll, &lessee()).unwrap();
    assert_eq!((node.locked.node.maintenance, node.locked.node.fault.as_deref()), (false, None));
    node.change(&fault(FaultKind::PowerFailure, "r1"), &conductor()).unwrap();
    let uuid = node.locked.entries[0].uuid;
    node.change(&Operation::release(uuid), &lessee()).unwrap();
    assert_eq!(node.locked.node.fault, None);
}

#[test]
fn clearing_the_flag_asks_the_policy_about_a_fault_but_not_about_the_legacy_entry() {
    let mut node = Node::new();
    node.change(&Operation::SetFlag, &operator()).unwrap();
    node.change_with_policy(&Operation::ReleaseAll, &operator(), &mut |_| false).unwrap();
    node.change(&fault(FaultKind::PowerFailure, "r1"), &conductor()).unwrap();
    node.change_with_policy(&Operation::ReleaseAll, &operator(), &mut |_| false).unwrap_err();
    assert!(node.locked.node.maintenance);
}

#[test]
fn a_fault_that_an_older_service_cleared_or_changed_is_taken_over() {
    let mut node = Node::new();
    node.change(&fault(FaultKind::PowerFailure, "r1"), &conductor()).unwrap();
    node.locked.node.fault = Some("clean failure".into());
    node.change(&Operation::Reconcile, &operator()).unwrap();
    let extra: Value = serde_json::from_str(node.locked.entries[0].extra.as_deref().unwrap()).unwrap();
    assert_eq!(extra, json!({"fault": "clean failure", "fence_record": "r1"}));
    // Another service cleared maintenance and set it again: a legacy entry replaces the fault entry.
    node.locked.node.fault = None;
    node.locked.node.maintenance_reason = Some("set again".into());
    node.change(&Operation::Reconcile, &operator()).unwrap();
    assert_eq!((node.types(), node.reason()), (vec!["legacy"], Some("set again")));
}

#[test]
fn a_fault_that_another_service_cleared_leaves_the_boolean_s_own_reason() {
    let mut node = Node::new();
    node.change(&set("boolean"), &operator()).unwrap();
    node.change(&fault(FaultKind::PowerFailure, "r1"), &conductor()).unwrap();
    assert_eq!(node.reason(), Some("legacy: boolean; fault: no answer"));
    node.locked.node.fault = None;
    node.change(&Operation::Reconcile, &operator()).unwrap();
    assert_eq!((node.types(), node.reason()), (vec!["legacy"], Some("boolean")));
}

#[test]
fn a_fault_of_ironic_s_conductor_is_a_fault_entry_and_heals() {
    let mut node = Node::new();
    node.conductor_fault("power failure", Some("no answer from the BMC"));
    node.change(&Operation::Reconcile, &operator()).unwrap();
    let [entry] = node.locked.entries.as_slice() else { panic!() };
    assert_eq!((entry.entry_type.as_str(), entry.scope), ("fault", Scope::System));
    assert_eq!(entry.extra.as_deref(), Some(r#"{"fault": "power failure"}"#));
    assert_eq!(node.reason(), Some("fault: no answer from the BMC"));
    // An operator adds a hold during the fault. Ironic's conductor then clears flag, reason and fault.
    node.change(&add("operator_hold"), &operator()).unwrap();
    node.clear_by_ironic();
    let plan = node.change(&Operation::Reconcile, &operator()).unwrap();
    assert_eq!((node.types(), node.locked.node.maintenance), (vec!["operator_hold"], true), "the hold stays");
    assert_eq!(plan.fault(), None);
    let repair = plan.repair_summary().unwrap();
    assert!(repair.ends_with(": fault entry ended, flag set again for operator_hold"), "{repair}");
    assert_eq!(plan.audit()[0].summary, repair);
    let later = plan.clone().with_unrecorded_count(7);
    assert_eq!(
        later.repair_summary().unwrap(),
        format!("{repair}; 7 earlier repairs like this one were not recorded")
    );
    assert_eq!(later.audit()[0].evidence["repairs_without_row"], 7);
    let quiet = plan.clone().without_records();
    assert!(quiet.audit().is_empty() && quiet.history().is_empty());
    assert_eq!((quiet.deletions(), quiet.flag()), (plan.deletions(), true), "it repairs the same");
}

#[test]
fn a_failed_clean_on_top_of_a_hold_outlives_the_hold_and_leaves_no_fault_behind() {
    let mut node = Node::new();
    node.change(&add("operator_hold"), &operator()).unwrap();
    let hold = node.locked.entries[0].uuid;
    node.locked.node.fault = Some("clean failure".into());
    node.change(&Operation::release(hold), &operator()).unwrap();
    assert_eq!((node.types(), node.reason()), (vec!["fault"], Some("fault")));
    assert_eq!(node.locked.node.fault.as_deref(), Some("clean failure"));
    node.change(&Operation::ReleaseAll, &operator()).unwrap();
    assert_eq!((node.locked.node.maintenance, node.locked.node.fault.as_deref()), (false, None));
}

#[test]
fn a_fault_without_the_flag_does_not_come_back_with_a_hold() {
    let mut node = Node::new();
    node.locked.node.fault = Some("power failure".into());
    node.change(&add("operator_hold"), &operator()).unwrap();
    assert_eq!((node.types(), node.locked.node.fault.as_deref()), (vec!["operator_hold"], None));
}

#[test]
fn tenants_learn_the_kind_of_a_fault_and_nothing_of_the_cluster() {
    let mut node = Node::new();
    node.change(&fault(FaultKind::PowerFailure, "r1"), &conductor()).unwrap();
    node.change(&add("operator_hold"), &owner()).unwrap();
    let [fault, hold] = node.locked.entries.as_slice() else { panic!() };
    for reader in [None, Some(Scope::Lessee), Some(Scope::Owner)] {
        assert_eq!(
            fault.clone().redacted_for(reader).extra.as_deref(),
            Some(r#"{"fault": "power failure"}"#)
        );
        assert_eq!(hold.clone().redacted_for(reader).extra, hold.extra);
    }
    assert_eq!(fault.clone().redacted_for(Some(Scope::System)).extra, fault.extra);
}
