use std::collections::VecDeque;

use super::*;

fn row(start: bool) -> RecoveryRow {
    RecoveryRow {
        member: "s1".into(),
        incarnation: Incarnation(3),
        project: "default".into(),
        instance: "db".into(),
        target: Some("s2".into()),
        start,
        step: RestartStep::Planned,
        attempts: 0,
        detail: String::new(),
    }
}

/// A simulated cluster with one instance, and a leader that may crash.
struct OneInstanceCluster {
    at: &'static str,
    running: bool,
    gone: bool,
    /// Scripted results of the next moves and starts. Once the queue is empty, every move and start succeeds.
    answers: VecDeque<bool>,
    stored: Option<RecoveryRow>,
    actions: Vec<RestartAction>,
}

impl OneInstanceCluster {
    fn new(answers: &[bool]) -> Self {
        let answers = answers.iter().copied().collect();
        Self { at: "s1", running: false, gone: false, answers, stored: None, actions: Vec::new() }
    }

    /// Simulates `action`, asserts that it obeys the safety rules for restarts, and returns its result.
    fn execute(&mut self, action: RestartAction, permission: Permission) -> Option<ActionResult> {
        let last_look = self.actions.last() == Some(&RestartAction::Locate);
        let stored = self.stored.as_ref().map(|r| r.step);
        if matches!(action, RestartAction::Move(_) | RestartAction::Start) {
            assert!(last_look, "acted on a memory: {:?}", self.actions);
            assert_eq!(permission, Permission::Granted);
        }
        let result = match &action {
            RestartAction::Save(row) => {
                self.stored = Some(row.clone());
                ActionResult::Saved
            }
            RestartAction::Locate if self.gone => ActionResult::Located(InstanceLocation::Gone),
            RestartAction::Locate => ActionResult::Located(InstanceLocation::At {
                member: self.at.into(),
                running: self.running && self.at == "s2",
            }),
            RestartAction::Move(target) => {
                assert_eq!((stored, target.as_str(), self.at), (Some(RestartStep::Moving), "s2", "s1"));
                if self.answers.pop_front().unwrap_or(true) {
                    self.at = "s2";
                    ActionResult::Accepted
                } else {
                    ActionResult::Failed("no".to_owned())
                }
            }
            RestartAction::Start => {
                assert_eq!((stored, self.at, self.running), (Some(RestartStep::Starting), "s2", false));
                if self.answers.pop_front().unwrap_or(true) {
                    self.running = true;
                    ActionResult::Accepted
                } else {
                    ActionResult::Failed("locked".to_owned())
                }
            }
            RestartAction::Wait(_) => ActionResult::Waited,
            RestartAction::End => return None,
        };
        self.actions.push(action);
        Some(result)
    }

    /// Runs the restart to its end. Before each action, `permission` is called with the action's index.
    fn run(&mut self, restart: &mut Restart, mut permission: impl FnMut(usize) -> Permission) {
        for i in 0..2000 {
            let may = permission(i);
            let action = restart.next(may);
            let Some(result) = self.execute(action, may) else { return };
            restart.on_result(result);
        }
        panic!("no end: {:?}", restart.row());
    }

    fn run_granted(&mut self, restart: &mut Restart) {
        self.run(restart, |_| Permission::Granted);
    }

    fn count(&self, wanted: impl Fn(&RestartAction) -> bool) -> usize {
        self.actions.iter().filter(|a| wanted(a)).count()
    }
}

#[test]
fn moved_started_and_stored_as_done() {
    let mut cluster = OneInstanceCluster::new(&[]);
    let mut restart = Restart::planned(row(true));
    cluster.run_granted(&mut restart);
    assert_eq!((restart.row().step, cluster.at, cluster.running), (RestartStep::Done, "s2", true));
    assert_eq!(cluster.stored.as_ref(), Some(restart.row()));
    assert_eq!(cluster.count(|a| matches!(a, RestartAction::Move(_))), 1);
    assert_eq!(cluster.count(|a| *a == RestartAction::Start), 1);
}

#[test]
fn only_moved_when_it_is_not_to_run() {
    let mut cluster = OneInstanceCluster::new(&[]);
    let mut restart = Restart::planned(row(false));
    cluster.run_granted(&mut restart);
    assert_eq!((restart.row().step, cluster.at, cluster.running), (RestartStep::Done, "s2", false));
}

#[test]
fn a_start_is_tried_again_while_the_storage_holds_the_lease_and_not_for_ever() {
    let mut cluster = OneInstanceCluster::new(&[true, false, false, false]);
    let mut restart = Restart::planned(row(true));
    cluster.run_granted(&mut restart);
    assert_eq!((restart.row().step, restart.row().attempts), (RestartStep::Done, 3));
    let rests: Vec<_> = cluster.actions.iter().filter(|a| matches!(a, RestartAction::Wait(_))).collect();
    assert_eq!(
        rests,
        [5, 10, 15].map(|s| RestartAction::Wait(Duration::from_secs(s))).iter().collect::<Vec<_>>()
    );

    let mut cluster = OneInstanceCluster::new(&[[true].as_slice(), &[false; 100]].concat());
    let mut restart = Restart::planned(row(true));
    cluster.run_granted(&mut restart);
    assert_eq!(restart.row().step, RestartStep::GaveUp);
    assert_eq!(cluster.count(|a| *a == RestartAction::Start), MAX_ATTEMPTS as usize);
    assert!(restart.row().detail.contains("locked"), "{}", restart.row().detail);
}

#[test]
fn a_leader_that_dies_anywhere_is_followed_by_one_that_finishes() {
    let whole = {
        let mut cluster = OneInstanceCluster::new(&[false, true, false]);
        cluster.run_granted(&mut Restart::planned(row(true)));
        cluster.actions.len()
    };
    for (died_after, answered) in (0..whole).flat_map(|n| [(n, true), (n, false)]) {
        let mut cluster = OneInstanceCluster::new(&[false, true, false]);
        let mut restart = Restart::planned(row(true));
        for i in 0..=died_after {
            let action = restart.next(Permission::Granted);
            // The leader crashes before or after its last action, depending on `answered`.
            if i < died_after || answered {
                let Some(result) = cluster.execute(action, Permission::Granted) else { break };
                restart.on_result(result);
            }
        }
        let next = cluster.stored.clone();
        let mut restart = next.map_or_else(|| Restart::planned(row(true)), Restart::resumed);
        cluster.actions.clear();
        cluster.run_granted(&mut restart);
        assert_eq!(
            (restart.row().step, cluster.at, cluster.running),
            (RestartStep::Done, "s2", true),
            "died after {died_after}"
        );
    }
}

#[test]
fn nothing_moves_without_permission() {
    for refused in [Permission::NotNow, Permission::Revoked] {
        let mut cluster = OneInstanceCluster::new(&[]);
        let mut restart = Restart::planned(row(true));
        let until = 40;
        cluster.run(&mut restart, |i| if i < until { refused } else { Permission::Granted });
        if refused == Permission::NotNow {
            assert_eq!(restart.row().step, RestartStep::Done);
            assert!(cluster.count(|a| matches!(a, RestartAction::Wait(_))) > 5);
        } else {
            assert_eq!((restart.row().step, cluster.at), (RestartStep::ProofLost, "s1"));
            assert!(!restart.may_run_twice(), "it was never moved");
        }
    }
}

#[test]
fn a_server_that_is_back_ends_it_and_whoever_was_moved_is_doubtful() {
    let mut cluster = OneInstanceCluster::new(&[true, false, false, false, false]);
    let mut restart = Restart::planned(row(true));
    let mut moved = false;
    let mut starts = 0;
    for i in 0..200 {
        let may = if starts < 2 { Permission::Granted } else { Permission::Revoked };
        let action = restart.next(may);
        moved |= matches!(action, RestartAction::Move(_));
        starts += usize::from(action == RestartAction::Start);
        let Some(result) = cluster.execute(action, may) else { break };
        restart.on_result(result);
        assert!(i < 199);
    }
    assert!(moved && restart.may_run_twice() && !cluster.running);
    assert_eq!(restart.row().step, RestartStep::ProofLost);
    assert!(restart.row().detail.contains("may still run on s1"), "{}", restart.row().detail);
}

#[test]
fn an_instance_that_somebody_else_touched_is_left_to_them() {
    let mut cluster = OneInstanceCluster { at: "s3", ..OneInstanceCluster::new(&[]) };
    let mut restart = Restart::planned(row(true));
    cluster.run_granted(&mut restart);
    assert_eq!((restart.row().step, cluster.at), (RestartStep::GaveUp, "s3"));

    let mut back = OneInstanceCluster::new(&[]);
    let mut restart = Restart::resumed(RecoveryRow { step: RestartStep::Starting, ..row(true) });
    back.run_granted(&mut restart);
    assert_eq!((restart.row().step, back.count(|a| *a == RestartAction::Start)), (RestartStep::GaveUp, 0));

    let mut gone = OneInstanceCluster { gone: true, ..OneInstanceCluster::new(&[]) };
    let mut restart = Restart::planned(row(true));
    gone.run_granted(&mut restart);
    assert_eq!((restart.row().step, restart.row().detail.as_str()), (RestartStep::GaveUp, "it was deleted"));
}

#[test]
fn a_cluster_that_cannot_be_read_uses_up_no_attempt() {
    let mut restart = Restart::planned(row(true));
    for _ in 0..500 {
        match restart.next(Permission::Granted) {
            RestartAction::Locate => restart.on_result(ActionResult::Unreadable("503".to_owned())),
            RestartAction::Save(_) => restart.on_result(ActionResult::Saved),
            RestartAction::Wait(_) => restart.on_result(ActionResult::Waited),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((restart.row().step, restart.row().attempts), (RestartStep::Planned, 0));
    let mut cluster = OneInstanceCluster::new(&[]);
    cluster.run_granted(&mut restart);
    assert_eq!(restart.row().step, RestartStep::Done);
}

#[test]
fn another_target_is_taken_only_before_it_was_seen_at_one() {
    for (step, taken) in [
        (RestartStep::Planned, "s3"),
        (RestartStep::Moving, "s3"),
        (RestartStep::Moved, "s2"),
        (RestartStep::Starting, "s2"),
    ] {
        let mut restart = Restart::resumed(RecoveryRow { step, ..row(true) });
        restart.retarget(Some("s3".into()));
        assert_eq!(restart.row().target, Some(taken.into()));
    }
    // The move to the old target takes effect after all.
    let mut cluster = OneInstanceCluster { at: "s2", ..OneInstanceCluster::new(&[]) };
    let mut restart = Restart::resumed(RecoveryRow { step: RestartStep::Moving, ..row(true) });
    restart.retarget(Some("s3".into()));
    cluster.run_granted(&mut restart);
    assert_eq!((restart.row().step, restart.row().target.clone()), (RestartStep::Done, Some("s2".into())));
    assert_eq!(cluster.count(|a| *a == RestartAction::Start), 1);
    // Apelora requested no move to that member, so somebody else moved the instance.
    let mut cluster = OneInstanceCluster { at: "s2", ..OneInstanceCluster::new(&[]) };
    let mut restart = Restart::planned(row(true));
    restart.retarget(Some("s3".into()));
    cluster.run_granted(&mut restart);
    assert_eq!((restart.row().step, cluster.count(|a| *a == RestartAction::Start)), (RestartStep::GaveUp, 0));
}

#[test]
fn the_last_trouble_of_a_start_stays_visible_at_its_end() {
    let mut cluster = OneInstanceCluster::new(&[true, false, false, true]);
    let mut restart = Restart::planned(row(true));
    cluster.run_granted(&mut restart);
    assert_eq!(restart.row().step, RestartStep::Done);
    let detail = &restart.row().detail;
    assert_eq!(detail, "runs on s2; starts that failed before: 2, the last one with: locked");
}

/// Runs `restart` against a cluster that reports success for every request but does nothing.
fn run_without_effect(restart: &mut Restart, location: &InstanceLocation) -> Vec<RestartAction> {
    let mut actions = Vec::new();
    for _ in 0..2_000 {
        let action = restart.next(Permission::Granted);
        actions.push(action.clone());
        restart.on_result(match action {
            RestartAction::Save(_) => ActionResult::Saved,
            RestartAction::Locate => ActionResult::Located(location.clone()),
            RestartAction::Move(_) | RestartAction::Start => ActionResult::Accepted,
            RestartAction::Wait(_) => ActionResult::Waited,
            RestartAction::End => return actions,
        });
    }
    panic!("no end: {:?}", restart.row());
}

#[test]
fn a_move_that_succeeded_and_did_not_happen_is_trouble_and_not_tried_for_ever() {
    let mut restart = Restart::planned(row(true));
    let actions =
        run_without_effect(&mut restart, &InstanceLocation::At { member: "s1".into(), running: false });
    let count = |is: fn(&RestartAction) -> bool| actions.iter().filter(|a| is(a)).count();
    assert_eq!(restart.row().step, RestartStep::GaveUp);
    assert!(restart.row().detail.contains("its location did not change"), "{}", restart.row().detail);
    assert_eq!(count(|a| matches!(a, RestartAction::Move(_))), MAX_ATTEMPTS as usize);
    assert_eq!(count(|a| matches!(a, RestartAction::Wait(_))), MAX_ATTEMPTS as usize - 1);
}

#[test]
fn an_instance_that_ends_by_itself_is_started_a_few_times_only() {
    let mut restart = Restart::planned(row(true));
    let actions =
        run_without_effect(&mut restart, &InstanceLocation::At { member: "s2".into(), running: false });
    assert_eq!(restart.row().step, RestartStep::GaveUp);
    assert!(restart.row().detail.contains("did not run afterwards"), "{}", restart.row().detail);
    assert_eq!(actions.iter().filter(|a| **a == RestartAction::Start).count(), 3);
}

#[test]
fn what_runs_at_home_is_not_moved() {
    let mut restart = Restart::planned(row(true));
    let home = ActionResult::Located(InstanceLocation::At { member: "s1".into(), running: true });
    for _ in 0..200 {
        match restart.next(Permission::Granted) {
            RestartAction::Locate => restart.on_result(home.clone()),
            RestartAction::Save(_) => restart.on_result(ActionResult::Saved),
            RestartAction::Wait(_) => restart.on_result(ActionResult::Waited),
            other => panic!("{other:?}"),
        }
    }
    assert!(restart.row().detail.contains("may be back"), "{:?}", restart.row());
    assert_eq!(restart.row().attempts, 0);
    // The old server fails again, so the instance no longer runs there.
    let mut cluster = OneInstanceCluster::new(&[]);
    cluster.run_granted(&mut restart);
    assert_eq!(restart.row().step, RestartStep::Done);
}

#[test]
fn words_of_steps_are_their_own() {
    for &step in RestartStep::ALL {
        assert_eq!(step.as_str().parse::<RestartStep>().ok(), Some(step));
    }
    assert_eq!("else".parse::<RestartStep>().ok(), None);
}
