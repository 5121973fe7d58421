use apelora_fencing::{Epoch, HolderId, Incarnation, Limits};
use apelora_status::text::Describe as _;
use uuid::Uuid;

use super::*;
use crate::supervisor::{Leadership, Supervisor, SupervisorSettings};

/// One restart from `s1` to `s2`, with the time at which it may act next.
struct Rig {
    supervisor: Supervisor,
    restart: Restart,
}

impl Rig {
    fn new(step: RestartStep) -> Self {
        let row = RecoveryRow::new("s1".into(), Incarnation(3), "default", "db");
        let tried = (step != RestartStep::Planned).then(|| "s2".into()).into_iter().collect();
        let row = RecoveryRow { target: Some("s2".into()), start: true, step, tried, ..row };
        let stored = StoredRestart { row, age: Duration::ZERO, moved_age: None };
        let now = BootTime::new(Duration::ZERO);
        let leadership = Leadership { epoch: Epoch(1), holder: HolderId(Uuid::nil()), deadline: now };
        let supervisor =
            Supervisor::elected(now, leadership, Limits::PRODUCTION, SupervisorSettings::default());
        Self { supervisor, restart: Restart { operation_from: now, ..Restart::resumed(now, stored) } }
    }

    fn act(&mut self, action: impl FnOnce(&mut Restart, &mut RecoveryContext<'_>)) {
        let (now, supervisor) = (self.restart.operation_from, &self.supervisor);
        action(
            &mut self.restart,
            &mut RecoveryContext {
                now,
                supervisor,
                effects: Vec::new(),
                wake_at: None,
                last_ticket: Ticket(0),
            },
        );
    }

    /// Ends the operation of the current step with `result`. Returns the pause in seconds.
    fn answer(&mut self, result: OperationResult) -> u64 {
        let before = self.restart.operation_from;
        let operation =
            if self.restart.row.step < RestartStep::Moved { Pending::Move } else { Pending::Start };
        self.restart.pending = Some((operation, before));
        self.act(|restart, cx| restart.on_operation_ended(cx, result));
        self.restart.operation_from.since(before).as_secs()
    }

    fn see(&mut self, member: &str, state: InstanceState) -> (RestartStep, String) {
        let sighting = Sighting {
            member: member.into(),
            state,
            may_be_cleanup: false,
            problem: None,
            ticket: Ticket(1),
            requested_at: BootTime::default(),
            valid_until: BootTime::default(),
        };
        self.act(|restart, cx| restart.observe(cx, &sighting));
        (self.restart.row.step, self.restart.row.detail.describe())
    }

    fn avoids_target(&self) -> bool {
        self.restart.avoids(self.restart.operation_from, &"s2".into())
    }
}

#[test]
fn a_locked_start_is_repeated_every_five_seconds_for_half_an_hour() {
    let mut rig = Rig::new(RestartStep::Starting);
    for attempt in 1..=360 {
        assert_eq!(rig.restart.row.step, RestartStep::Starting);
        assert_eq!(rig.answer(OperationResult::Locked("locked".into())), 5);
        assert_eq!(rig.avoids_target(), attempt > 48, "no lock lasts for more than four minutes");
    }
    let RecoveryRow { step, detail, .. } = &rig.restart.row;
    assert_eq!(
        (*step, detail.describe().as_str()),
        (RestartStep::GaveUp, "its starts failed for 30 min: locked")
    );
}

#[test]
fn the_third_failed_start_asks_for_another_target() {
    let mut rig = Rig::new(RestartStep::Starting);
    for (pause, avoids) in [(5, false), (10, false), (15, true)] {
        assert_eq!(
            (rig.answer(OperationResult::Failed("no KVM".into())), rig.avoids_target()),
            (pause, avoids)
        );
    }
}

#[test]
fn a_member_that_refuses_a_move_is_passed_over_for_longer_each_time() {
    let mut rig = Rig::new(RestartStep::Moving);
    for expected in [30, 60, 120, 240, 480, 480] {
        let now = rig.restart.operation_from;
        rig.answer(OperationResult::Refused("no".into()));
        assert_eq!(rig.restart.refusals[&"s2".into()].until, Some(now + Duration::from_secs(expected)));
    }
}

#[test]
fn a_request_that_was_not_sent_uses_up_no_attempt() {
    let mut rig = Rig::new(RestartStep::Starting);
    (0..500).for_each(|_| assert_eq!(rig.answer(OperationResult::NotSent("503".into())), 5));
    assert_eq!(
        (rig.restart.row.step, rig.restart.row.attempts, rig.avoids_target()),
        (RestartStep::Starting, 0, false)
    );
}

#[test]
fn the_last_failure_of_a_start_stays_visible_at_its_end() {
    let mut rig = Rig::new(RestartStep::Starting);
    (0..2).for_each(|_| assert_eq!(rig.answer(OperationResult::Locked("locked".into())), 5));
    let detail = "runs on s2; starts that failed before: 2, the last one with: locked";
    assert_eq!(rig.see("s2", InstanceState::Running), (RestartStep::Done, detail.to_owned()));
}

#[test]
fn a_move_without_effect_counts_as_a_failure() {
    let mut rig = Rig::new(RestartStep::Moving);
    for _ in 0..ATTEMPTS_PER_TARGET {
        assert!(!rig.avoids_target());
        rig.answer(OperationResult::Succeeded);
        assert!(rig.see("s1", InstanceState::Unknown).1.contains("its location did not change"));
    }
    assert!(rig.avoids_target());
}

#[test]
fn an_instance_that_ends_by_itself_is_started_three_times() {
    let mut rig = Rig::new(RestartStep::Starting);
    for expected in [RestartStep::Starting, RestartStep::Starting, RestartStep::GaveUp] {
        rig.answer(OperationResult::Succeeded);
        assert_eq!(rig.see("s2", InstanceState::Stopped).0, expected);
    }
    assert!(rig.restart.row.detail.describe().contains("did not run afterwards"));
}

#[test]
fn an_instance_that_somebody_else_moved_is_left_to_them() {
    for (step, member, detail) in [
        (RestartStep::Planned, "s3", "it was moved to s3 manually; Apelora leaves it there"),
        (RestartStep::Starting, "s3", "it was moved to s3 manually; Apelora leaves it there"),
        (RestartStep::Starting, "s1", "it was moved back to s1 manually; Apelora leaves it there"),
    ] {
        assert_eq!(
            Rig::new(step).see(member, InstanceState::Stopped),
            (RestartStep::GaveUp, detail.to_owned())
        );
    }
}

#[test]
fn a_restart_that_has_ended_awaits_no_confirmation() {
    let mut rig = Rig::new(RestartStep::Moving);
    rig.answer(OperationResult::Succeeded);
    assert!(rig.restart.is_reported_done);
    rig.act(|restart, cx| restart.end(cx.now, RestartStep::GaveUp, RestartDetail::Deleted));
    assert!(!rig.restart.is_reported_done);
}

#[test]
fn only_a_target_that_was_tried_can_receive_a_late_move() {
    for (step, expected) in
        [(RestartStep::Moving, RestartStep::Planned), (RestartStep::Planned, RestartStep::GaveUp)]
    {
        let mut rig = Rig::new(step);
        rig.restart.retarget(Some("s3".into()));
        assert_eq!(rig.see("s2", InstanceState::Stopped).0, expected);
    }
}

#[test]
fn a_lost_proof_leaves_a_doubt_only_if_a_move_may_have_happened() {
    for (step, is_doubtful) in
        [(RestartStep::Planned, false), (RestartStep::Moving, true), (RestartStep::Starting, true)]
    {
        let mut rig = Rig::new(step);
        rig.act(|restart, cx| restart.end_without_proof(cx.now, cx.now, None));
        let row = &rig.restart.row;
        assert_eq!((row.step, row.may_run_on_old_server()), (RestartStep::ProofLost, is_doubtful));
        assert_eq!(row.detail.describe().contains("may still run on s1"), is_doubtful, "{:?}", row.detail);
    }
}

#[test]
fn each_step_is_parsed_from_its_name() {
    for &step in RestartStep::ALL {
        assert_eq!(step.as_str().parse::<RestartStep>().ok(), Some(step));
    }
    assert_eq!("else".parse::<RestartStep>().ok(), None);
}
