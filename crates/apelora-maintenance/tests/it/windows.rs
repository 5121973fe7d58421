//! Tests scheduled windows. Times are hours after the test node's first midnight.

use apelora_maintenance::{
    Authority, CONDUCTOR, Denial, FieldProblem, HoldChange, MaintenanceAction, NewEntry, Operation, Outcome,
    PLANNED_MAX, Plan, Scope, WindowChange,
};
use time::macros::datetime;
use time::{Duration, PrimitiveDateTime};

use crate::support::{Node, add, authority, lessee, operator, owner};

fn hour(hours: i64) -> PrimitiveDateTime {
    datetime!(2026-06-10 0:00) + Duration::hours(hours)
}

fn request(from: Option<i64>, until: Option<i64>) -> NewEntry {
    NewEntry {
        entry_type: "scheduled_window".into(),
        from: from.map(hour),
        until: until.map(hour),
        ..NewEntry::default()
    }
}

fn window(from: i64, until: i64) -> Operation {
    Operation::Add(NewEntry { reason: Some("rack 12".into()), ..request(Some(from), Some(until)) })
}

/// Advances the windows at exactly the time `at`.
fn advance(node: &mut Node, at: PrimitiveDateTime) -> Plan {
    node.clock = at - Duration::SECOND;
    node.change(&Operation::AdvanceWindows, &Authority::service(CONDUCTOR)).unwrap()
}

fn actions(plan: &Plan) -> Vec<MaintenanceAction> {
    plan.audit().iter().map(|row| row.action).collect()
}

#[test]
fn a_window_has_no_entry_before_its_start_and_ends_only_its_own() {
    let mut node = Node::new();
    let plan = node.change(&window(22, 26), &operator()).unwrap();
    let Outcome::Planned(planned) = plan.outcome() else { panic!("{plan:?}") };
    assert_eq!(actions(&plan), [MaintenanceAction::Planned]);
    let before = node.locked.clone();
    assert!(!advance(&mut node, hour(22) - Duration::SECOND).modifies(&before));
    node.change(&Operation::ReleaseAll, &operator()).unwrap();
    assert!(!node.locked.node.maintenance && node.locked.entries.is_empty());

    let started = advance(&mut node, hour(22));
    let entry = &node.locked.entries[0];
    assert_eq!((entry.uuid, entry.asserted_by.as_str(), entry.asserted_at), (planned.uuid, "op-1", hour(22)));
    assert_eq!((node.reason(), node.locked.planned.len()), (Some("scheduled_window: rack 12"), 0));
    assert_eq!(actions(&started), [MaintenanceAction::Asserted]);
    assert!(started.audit()[0].evidence.get("late_seconds").is_none());
    assert_eq!(started.hold_events()[0].user, "op-1");

    node.change(&add("operator_hold"), &operator()).unwrap();
    assert!(advance(&mut node, hour(26) - Duration::SECOND).audit().is_empty());
    assert_eq!(actions(&advance(&mut node, hour(26))), [MaintenanceAction::Released]);
    assert_eq!(node.types(), ["operator_hold"]);
}

#[test]
fn late_and_missed_windows_are_audited() {
    let mut node = Node::new();
    node.change(&window(1, 2), &operator()).unwrap();
    node.change(&window(3, 5), &operator()).unwrap();
    let plan = advance(&mut node, hour(4));
    let [missed, late] = plan.audit() else { panic!("{plan:?}") };
    assert_eq!(missed.action, MaintenanceAction::Missed);
    assert!(missed.summary.ends_with("could start it before its end"), "{}", missed.summary);
    assert!(late.summary.ends_with("asserted on node n1, 3600 s late"), "{}", late.summary);
    assert_eq!(advance(&mut node, hour(7)).audit()[0].evidence["late_seconds"], 7200);
    assert!(!node.locked.node.maintenance);
}

#[test]
fn a_former_lessees_window_does_not_start() {
    let mut node = Node::new();
    node.change(&window(1, 2), &lessee()).unwrap();
    node.locked.node.lessee = Some("lessee-b".into());
    assert_eq!(actions(&advance(&mut node, hour(1))), [MaintenanceAction::Missed]);
    assert!(!node.locked.node.maintenance && node.locked.planned.is_empty());
}

#[test]
fn a_node_stays_out_between_adjoining_windows() {
    let mut node = Node::new();
    node.change(&window(2, 3), &operator()).unwrap();
    node.change(&window(1, 2), &operator()).unwrap();
    advance(&mut node, hour(1));
    let plan = advance(&mut node, hour(2));
    assert_eq!(actions(&plan), [MaintenanceAction::Released, MaintenanceAction::Asserted]);
    assert_eq!(node.locked.entries[0].automatic_end(), Some(hour(3)));
}

#[test]
fn an_overlapping_request_amends_the_authors_window_and_is_refused_for_others() {
    let mut node = Node::new();
    node.change(&window(2, 4), &operator()).unwrap();
    let uuid = node.locked.planned[0].uuid;
    assert!(node.change(&window(2, 4), &operator()).unwrap().audit().is_empty());
    let colleague = authority(Some(Scope::System), "op-2", "");
    let denial = node.change(&window(3, 5), &colleague).unwrap_err().to_string();
    assert!(
        denial.ends_with("by op-1, from 2026-06-10T02:00:00+00:00 until 2026-06-10T04:00:00+00:00"),
        "{denial}"
    );
    let with_reference = NewEntry { reference: Some("NET-7".into()), ..request(Some(3), Some(5)) };
    node.change(&Operation::Add(with_reference), &colleague).unwrap();
    node.change(&window(8, 9), &operator()).unwrap();

    // An end alone could mean this window, or a new one that starts now.
    for until in [1, 6] {
        let denial = node.change(&Operation::Add(request(None, Some(until))), &operator()).unwrap_err();
        assert_eq!(denial, FieldProblem::UnclearStart(hour(2)).into());
    }
    let plan = node.change(&Operation::Add(request(Some(2), Some(6))), &operator()).unwrap();
    assert!(plan.history()[0].event.starts_with("Maintenance times changed: scheduled_window"), "{plan:?}");
    assert!(plan.audit()[0].summary.contains("until 2026-06-10T06:00:00+00:00) amended"), "{plan:?}");
    let own = &node.locked.planned[0];
    assert_eq!((own.uuid, own.planned_start(), own.planned_end()), (uuid, Some(hour(2)), Some(hour(6))));
    assert_eq!(own.reason.as_deref(), Some("rack 12"));
    // It cannot grow into the next one.
    assert!(matches!(node.change(&window(2, 9), &operator()), Err(Denial::Duplicate { .. })));

    advance(&mut node, hour(2));
    assert_eq!(
        node.change(&window(3, 6), &operator()).unwrap_err(),
        FieldProblem::WindowHasStarted(uuid).into()
    );
    let plan = node.change(&window(2, 7), &operator()).unwrap();
    assert_eq!(plan.amendments()[0].automatic_end, Some(hour(7)));
}

#[test]
fn other_work_does_not_cut_a_window_short() {
    let mut node = Node::new();
    node.change(&window(2, 8), &operator()).unwrap();
    let firmware =
        |from, until| Operation::Add(NewEntry { reason: Some("firmware".into()), ..request(from, until) });
    let refusal: Denial = FieldProblem::OverlapsOtherWork(node.locked.planned[0].uuid).into();
    assert_eq!(node.change(&firmware(Some(3), Some(4)), &operator()).unwrap_err(), refusal);
    advance(&mut node, hour(2));
    assert_eq!(node.change(&firmware(None, Some(3)), &operator()).unwrap_err(), refusal);
    node.change(&firmware(None, None), &operator()).unwrap();
    assert_eq!(
        (node.reason(), node.locked.entries[0].planned_end()),
        (Some("scheduled_window: firmware"), Some(hour(8)))
    );
}

#[test]
fn a_window_without_a_start_or_with_a_past_one_starts_at_once() {
    for from in [None, Some(-1)] {
        let mut node = Node::new();
        let operation = Operation::Add(request(from, Some(1)));
        assert!(matches!(node.change(&operation, &operator()).unwrap().outcome(), Outcome::Asserted(_)));
        assert!(
            node.change(&operation, &operator()).unwrap().audit().is_empty(),
            "repeating changes nothing"
        );
    }
}

#[test]
fn a_planned_window_is_cancelled_by_those_who_could_release_it() {
    let mut node = Node::new();
    node.change(&window(1, 2), &operator()).unwrap();
    let cancel = Operation::release(node.locked.planned[0].uuid);
    assert!(matches!(node.change(&cancel, &lessee()), Err(Denial::Blocked(_))));
    assert_eq!(actions(&node.change(&cancel, &operator()).unwrap()), [MaintenanceAction::Cancelled]);
    assert!(advance(&mut node, hour(1)).audit().is_empty());
}

#[test]
fn times_that_make_no_window_are_refused() {
    let mut node = Node::new();
    let in_extra = NewEntry { extra: Some(r#"{"until": "2030-01-01"}"#.into()), ..request(None, Some(2)) };
    for (request, part) in [
        (request(Some(2), Some(1)), "until (2026-06-10T01:00:00+00:00) is not after its from"),
        (request(Some(2), Some(2)), "is not after its from"),
        (request(Some(-2), Some(-1)), "has passed"),
        (request(Some(2), None), "needs an until"),
        (in_extra, "must not contain from or until"),
    ] {
        let denial = node.change(&Operation::Add(request), &operator()).unwrap_err();
        assert!(matches!(denial, Denial::BadField(_)) && denial.to_string().contains(part), "{denial}");
    }
    assert_eq!(node.locked, Node::new().locked);
}

#[test]
fn a_tenant_cannot_use_up_the_operators_windows() {
    let mut node = Node::new();
    let limit = i64::try_from(PLANNED_MAX).unwrap();
    for start in 1..=limit {
        node.change(&window(start, start + 1), &lessee()).unwrap();
    }
    let next = window(limit + 1, limit + 2);
    assert_eq!(node.change(&next, &lessee()).unwrap_err(), FieldProblem::TooManyWindows.into());
    node.change(&next, &operator()).unwrap();
}

fn moved(node: &Node, from: Option<i64>, until: Option<i64>) -> Operation {
    let window = node.locked.planned.first().or(node.locked.entries.first()).unwrap();
    Operation::Add(NewEntry { moves: Some(window.uuid), ..request(from, until) })
}

#[test]
fn a_moved_window_keeps_its_id_its_reason_and_its_length() {
    let mut node = Node::new();
    let planned = node.change(&window(22, 26), &operator()).unwrap();
    let before = node.locked.planned[0].clone();
    let plan = node.change(&moved(&node, Some(190), None), &operator()).unwrap();
    let [window] = &node.locked.planned[..] else { panic!("{:?}", node.locked) };
    assert_eq!((window.uuid, &window.reason), (before.uuid, &before.reason));
    assert_eq!((window.planned_start(), window.planned_end()), (Some(hour(190)), Some(hour(194))));
    let told = [planned, plan]
        .map(|plan| plan.hold_events().remove(0))
        .map(|event| (event.change, event.times.unwrap()));
    let event = |window, times: &str| (HoldChange::Window { window }, times.to_owned());
    assert_eq!(
        told,
        [
            event(WindowChange::Planned, "from 2026-06-10 22:00 UTC until 2026-06-11 02:00 UTC"),
            event(WindowChange::Moved, "from 2026-06-17 22:00 UTC until 2026-06-18 02:00 UTC")
        ]
    );
    assert!(advance(&mut node, hour(23)).audit().is_empty());
    advance(&mut node, hour(190));
    assert_eq!(node.types(), ["scheduled_window"]);
}

#[test]
fn a_move_is_refused_for_another_person_a_started_window_and_an_overlap() {
    let mut node = Node::new();
    node.change(&window(1, 3), &operator()).unwrap();
    node.change(&window(10, 12), &operator()).unwrap();
    let uuid = node.locked.planned[0].uuid;
    let colleague = authority(Some(Scope::System), "op-2", "");
    let mut refusal = |from, until, actor| node.change(&moved(&node, from, until), &actor).unwrap_err();
    assert_eq!(refusal(Some(5), None, colleague), Denial::WindowOfAnother(uuid));
    let is_over = |denial: Denial| {
        denial.to_string()
            == Denial::from(FieldProblem::WindowIsOver {
                until: hour(-22),
                now: hour(0) + Duration::seconds(4),
            })
            .to_string()
    };
    assert!(is_over(refusal(Some(-24), None, operator())));
    assert!(matches!(refusal(Some(9), None, operator()), Denial::Duplicate { .. }));
    advance(&mut node, hour(1));
    let start = |from, until| Operation::Add(NewEntry { moves: Some(uuid), ..request(from, until) });
    assert_eq!(
        node.change(&start(Some(5), None), &operator()).unwrap_err(),
        FieldProblem::WindowHasStarted(uuid).into()
    );
    assert!(node.change(&start(Some(0), None), &operator()).is_err());
    node.change(&start(None, Some(6)), &operator()).unwrap();
    assert_eq!(node.locked.entries[0].planned_end(), Some(hour(6)));
}

#[test]
fn only_who_may_cancel_a_planned_window_may_delete_its_node() {
    let mut node = Node::new();
    let with_reference = NewEntry { reference: Some("CHG-1".into()), ..request(Some(22), Some(26)) };
    node.change(&Operation::Add(with_reference), &operator()).unwrap();
    let Err(Denial::Blocked(blockers)) = node.change(&Operation::DeleteNode, &owner()) else {
        panic!("deleted")
    };
    assert_eq!(blockers[0].uuid, node.locked.planned[0].uuid);
    assert!(node.change_with_policy(&Operation::DeleteNode, &operator(), &mut |_| false).is_err());
    node.change(&Operation::DeleteNode, &operator()).unwrap();
}
