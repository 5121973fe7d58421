//! Tests power locks: only operators may assert them, and releasing another user's lock requires a note.

use apelora_maintenance::{
    Authority, Denial, MaintenanceAction, NOTE_MAX_BYTES, NewEntry, Operation, Outcome, Scope, TextProblem,
};
use time::macros::datetime;
use uuid::Uuid;

use crate::support::{Node, add, authority, lessee, operator, owner};

fn colleague() -> Authority {
    authority(Some(Scope::System), "op-2", "")
}

fn lock(reason: &str, until: &str) -> Operation {
    Operation::Add(NewEntry {
        entry_type: "power_lock".into(),
        reason: Some(reason.into()),
        extra: Some(format!(r#"{{"until": "{until}"}}"#)),
        ..NewEntry::default()
    })
}

fn release_with_note(entry: Uuid, note: &str) -> Operation {
    Operation::Release { entry, note: Some(note.into()) }
}

/// A node with a power lock asserted by the user `op-1`.
fn power_locked_node() -> (Node, Uuid) {
    let mut node = Node::new();
    node.change(&lock("new disk", "2026-06-10T14:00:00Z"), &operator()).unwrap();
    let entry = node.locked.entries[0].uuid;
    (node, entry)
}

#[test]
fn only_operators_lock_power() {
    let mut node = Node::new();
    for actor in [owner(), lessee(), authority(None, "zoe", "elsewhere")] {
        let denial = node.change(&add("power_lock"), &actor).unwrap_err();
        assert_eq!(denial, Denial::SystemOnly("power_lock".to_owned()));
        assert!(denial.to_string().contains("with system scope only"), "{denial}");
    }
    node.change(&add("power_lock"), &operator()).unwrap();
    assert!(node.locked.entries[0].locks_power());
    // A power lock that another service stored with less than system scope has no effect.
    node.locked.entries[0].scope = Scope::Owner;
    assert!(!node.locked.entries[0].locks_power());
}

#[test]
fn its_asserter_releases_it_by_its_id_alone() {
    let (mut node, entry) = power_locked_node();
    for release in [Operation::ReleaseAll, Operation::DeleteNode] {
        let denial = node.change(&release, &operator()).unwrap_err();
        assert!(denial.to_string().contains("op-1 keeps the server on"), "{denial}");
    }
    node.change(&Operation::release(entry), &operator()).unwrap();
    assert!(!node.locked.node.maintenance);
}

#[test]
fn another_operator_needs_a_note_and_is_told_whose_it_is() {
    let (mut node, entry) = power_locked_node();
    let before = node.locked.clone();
    for refused in [
        Operation::release(entry),
        release_with_note(entry, "  "),
        release_with_note(entry, "-- !"),
        Operation::ReleaseAll,
        Operation::DeleteNode,
    ] {
        let denial = node.change(&refused, &colleague()).unwrap_err().to_string();
        for part in
            [&entry.to_string(), "op-1 keeps the server on", "2026-06-10T00:00:01+00:00", "--note TEXT"]
        {
            assert!(denial.contains(part), "{part} in {denial}");
        }
        assert_eq!(node.locked, before);
    }
    // The denial does not reveal the operator's identity to a tenant.
    let denial = node.change(&release_with_note(entry, "I know better"), &owner()).unwrap_err().to_string();
    assert!(denial.ends_with("not permitted at owner scope"), "{denial}");

    let plan =
        node.change(&release_with_note(entry, " op-1 called: the cover is closed "), &colleague()).unwrap();
    let ([event], [audit]) = (plan.history(), plan.audit()) else { panic!("{plan:?}") };
    let expected = "with the note \"op-1 called: the cover is closed\"";
    assert!(
        event.event.starts_with(&format!("Maintenance released {expected}: power_lock")),
        "{}",
        event.event
    );
    assert!(audit.summary.ends_with(expected), "{}", audit.summary);
    assert_eq!(audit.evidence["note"], "op-1 called: the cover is closed");
    assert_eq!((audit.action, audit.actor.user.as_str()), (MaintenanceAction::Released, "op-2"));
}

#[test]
fn a_note_is_kept_with_every_release_and_has_a_limit() {
    let (mut node, entry) = power_locked_node();
    let long =
        node.change(&release_with_note(entry, &"x".repeat(NOTE_MAX_BYTES + 1)), &operator()).unwrap_err();
    assert_eq!(long, Denial::BadText { field: "note", problem: TextProblem::LongerThan(NOTE_MAX_BYTES) });
    let nul = node.change(&release_with_note(entry, "a\0"), &operator()).unwrap_err();
    assert_eq!(nul, Denial::BadText { field: "note", problem: TextProblem::Nul });
    node.change(&add("operator_hold"), &owner()).unwrap();
    let hold = node.locked.entries[1].uuid;
    let plan = node.change(&release_with_note(hold, "done"), &owner()).unwrap();
    assert_eq!(plan.audit()[0].evidence["note"], "done");
}

#[test]
fn whoever_has_it_changes_its_end_without_a_gap() {
    let (mut node, entry) = power_locked_node();
    let first = node.locked.entries[0].clone();
    let plan = node.change(&lock("new disk, and a fan", "2026-06-10T16:00:00+02:00"), &operator()).unwrap();
    let Outcome::Amended(now) = plan.outcome() else { panic!("{plan:?}") };
    assert_eq!((now.uuid, now.asserted_at), (entry, first.asserted_at));
    assert_eq!(now.planned_end(), Some(datetime!(2026-06-10 14:00:00)));
    assert_eq!(plan.audit()[0].evidence["before"]["reason"], "new disk");
    // Omitted values are kept, and null removes a key.
    let evacuated = Operation::Add(NewEntry {
        entry_type: "power_lock".into(),
        extra: Some(r#"{"evacuated": true}"#.into()),
        ..NewEntry::default()
    });
    node.change(&evacuated, &operator()).unwrap();
    let both = r#"{"until": "2026-06-10T16:00:00+02:00", "evacuated": true}"#;
    let now = &node.locked.entries[0];
    assert_eq!((now.reason.as_deref(), now.extra.as_deref()), (Some("new disk, and a fan"), Some(both)));
    let open_end = Operation::Add(NewEntry {
        entry_type: "power_lock".into(),
        extra: Some(r#"{"until": null, "evacuated": null}"#.into()),
        ..NewEntry::default()
    });
    node.change(&open_end, &operator()).unwrap();
    assert_eq!(node.locked.entries[0].extra.as_deref(), Some("{}"));
    node.change(&lock("new disk, and a fan", "2026-06-10T16:00:00+02:00"), &operator()).unwrap();
    // Repeating the request changes nothing, but the outcome still identifies the entry.
    let plan = node.change(&lock("new disk, and a fan", "2026-06-10T16:00:00+02:00"), &operator()).unwrap();
    assert!(matches!(plan.outcome(), Outcome::Amended(same) if same.uuid == entry), "{plan:?}");
    assert!(plan.audit().is_empty() && plan.history().is_empty());
}

#[test]
fn each_person_has_their_own_lock() {
    let (mut node, first) = power_locked_node();
    let plan = node.change(&lock("new disk", "2026-06-10T14:00:00Z"), &colleague()).unwrap();
    let Outcome::Asserted(second) = plan.outcome() else { panic!("{plan:?}") };
    node.change(&Operation::release(first), &operator()).unwrap();
    assert_eq!(node.locked.entries, std::slice::from_ref(second));
    assert!(second.locks_power() && second.asserted_by == "op-2");
}

#[test]
fn an_end_that_is_no_time_is_refused() {
    let mut node = Node::new();
    for extra in [r#"{"until": "tomorrow"}"#, r#"{"until": 17}"#, r#"{"until": ""}"#] {
        let add = |entry_type: &str| {
            Operation::Add(NewEntry {
                entry_type: entry_type.into(),
                extra: Some(extra.into()),
                ..NewEntry::default()
            })
        };
        let refused = node.change(&add("power_lock"), &operator()).unwrap_err();
        assert_eq!(refused, Denial::BadText { field: "extra.until", problem: TextProblem::InvalidTime });
        // For other entry types, `extra` is not interpreted.
        node.change(&add("operator_hold"), &operator()).unwrap();
        node.change(&Operation::ReleaseAll, &operator()).unwrap();
    }
    node.change(&add("power_lock"), &operator()).unwrap();
    assert_eq!(node.locked.entries[0].planned_end(), None);
}
