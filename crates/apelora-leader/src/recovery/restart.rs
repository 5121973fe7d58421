//! The steps of one instance's restart, and how it reacts to the cluster's answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::limits::UNKNOWN_RESULT_TIME;
use apelora_fencing::recovery::{
    InstanceId, Problem, RecoveryRow, RestartDetail, RestartStep, StoredRestart,
};
use apelora_fencing::restart_plan::StayReason;
use apelora_fencing::{BootTime, MemberName, Ticket};

use super::context::{RETRY_PAUSE, RecoveryContext};
use super::event::{InstanceState, OperationResult, RecoveryReport};
use super::inventory::{CLEANUP_TIME, Sighting};

/// Longer than a dead host's storage lock lasts, which is about 140 s.
pub(super) const LOCK_TIME: Duration = Duration::from_secs(240);
/// How often a move or start may fail on one target before the next target is tried.
///
/// Incus makes as many attempts when a server boots. Failures because of a storage lock do not count.
pub(super) const ATTEMPTS_PER_TARGET: u32 = 3;
/// How long starts are repeated before a person must step in. Only the pauses after failures count.
const START_TIME: Duration = Duration::from_secs(1_800);
/// The longest pause between two attempts.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// How long a member that refused a move is passed over. The time doubles with each refusal.
const REFUSAL_TIME: Duration = Duration::from_secs(30);
/// How often [`REFUSAL_TIME`] is doubled at most.
const MAX_DOUBLINGS: u32 = 4;
/// How many times an instance may stop again after a successful start before Apelora gives up.
const MAX_STARTS_WITHOUT_EFFECT: u32 = 3;
/// How long requests about the instance may fail before that is reported.
const UNREADABLE_WARNING_DELAY: Duration = Duration::from_secs(60);

/// A request of a restart that has not been answered yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pending {
    Save(Box<RecoveryRow>),
    Locate(Ticket),
    Move,
    WriteGroup,
    Start,
}

/// Why a member gets no further attempt for now.
#[derive(Clone, Debug)]
pub(super) struct Refusal {
    pub(super) problem: Problem,
    /// When the member may be asked again; `None` if never, because it failed to start the instance.
    pub(super) until: Option<BootTime>,
    count: u32,
}

/// The restart of one instance.
#[derive(Clone, Debug)]
pub(super) struct Restart {
    pub(super) row: RecoveryRow,
    /// The last version of `row` that is known to be stored.
    pub(super) stored: Option<RecoveryRow>,
    /// Whether a write may have replaced `stored` without saying so.
    pub(super) is_save_unconfirmed: bool,
    /// The request in flight, and when it was sent. There is never more than one.
    pub(super) pending: Option<(Pending, BootTime)>,
    /// When the cluster first showed the instance on another member.
    pub(super) moved_at: Option<BootTime>,
    /// When the restart ended.
    pub(super) ended_at: BootTime,
    /// Answers with this or an earlier ticket may not show the effect of the latest move or start.
    pub(super) outdated: Ticket,
    /// Whether the cluster reported success for the latest move or start, and no answer has confirmed it.
    pub(super) is_reported_done: bool,
    /// Until when a move whose answer was lost may still take effect.
    pub(super) move_pending_until: BootTime,
    /// Until when a start whose answer was lost may still take effect.
    pub(super) start_pending_until: BootTime,
    /// The earliest times for the next move or start, lookup and write.
    pub(super) operation_from: BootTime,
    pub(super) locate_from: BootTime,
    pub(super) save_from: BootTime,
    pub(super) refusals: BTreeMap<MemberName, Refusal>,
    /// Whether its starts have failed on its target, and no other member can take it.
    pub(super) has_no_target_left: bool,
    /// Since when the restart has had problems of its own.
    pub(super) trouble_since: Option<BootTime>,
    /// Whether the latest attempt failed because of a storage lock.
    pub(super) is_locked: bool,
    /// Whether its cluster group was seen or written back since its latest move.
    pub(super) is_group_settled: bool,
    /// The failures on the current target that were not caused by a lock.
    failure_count: u32,
    /// The sum of the pauses after failures on the current target.
    time_on_target: Duration,
    /// The sum of the pauses after failed starts.
    failed_for: Duration,
    starts_without_effect: u32,
    /// Since when requests have failed without an attempt, and whether that was reported.
    unreadable: Option<(BootTime, bool)>,
    /// The problems that were already reported.
    reported: BTreeSet<Problem>,
}

impl Restart {
    /// Creates a restart that is not stored yet.
    pub(super) fn new(row: RecoveryRow) -> Self {
        let never = BootTime::default();
        Self {
            row,
            stored: None,
            is_save_unconfirmed: false,
            pending: None,
            moved_at: None,
            ended_at: never,
            outdated: Ticket(0),
            is_reported_done: false,
            move_pending_until: never,
            start_pending_until: never,
            operation_from: never,
            locate_from: never,
            save_from: never,
            refusals: BTreeMap::new(),
            has_no_target_left: false,
            trouble_since: None,
            is_locked: false,
            is_group_settled: false,
            failure_count: 0,
            time_on_target: Duration::ZERO,
            failed_for: Duration::ZERO,
            starts_without_effect: 0,
            unreadable: None,
            reported: BTreeSet::new(),
        }
    }

    /// Continues a restart that an earlier leader stored. That leader's last request may still take effect.
    pub(super) fn resumed(now: BootTime, StoredRestart { row, age, moved_age }: StoredRestart) -> Self {
        let mut restart = Self::new(row);
        restart.stored = Some(restart.row.clone());
        restart.moved_at = moved_age.filter(|_| restart.row.moved).map(|age| now.earlier(age));
        if matches!(restart.row.step, RestartStep::Moved | RestartStep::Starting) {
            restart.confirm_move(now);
        }
        restart.ended_at = now.earlier(age);
        if restart.row.may_run_on_old_server() {
            restart.move_pending_until = now + UNKNOWN_RESULT_TIME;
            restart.start_pending_until = now + UNKNOWN_RESULT_TIME;
        }
        restart
    }

    /// Whether the restart has not ended, or its end is not stored yet.
    pub(super) fn is_active(&self) -> bool {
        !self.row.step.is_final() || !self.is_stored()
    }

    pub(super) fn is_stored(&self) -> bool {
        !self.is_save_unconfirmed && self.stored.as_ref() == Some(&self.row)
    }

    /// Whether a move or a start is in flight.
    pub(super) const fn is_operating(&self) -> bool {
        matches!(self.pending, Some((Pending::Move | Pending::Start, _)))
    }

    /// Whether `member` has refused the instance and is still passed over.
    pub(super) fn avoids(&self, now: BootTime, member: &MemberName) -> bool {
        self.refusals.get(member).is_some_and(|refusal| refusal.until.is_none_or(|until| now < until))
    }

    /// Whether the instance has failed often enough to stop holding up the instances after it.
    pub(super) fn has_failed_often(&self) -> bool {
        self.failure_count >= ATTEMPTS_PER_TARGET
            || self.refusals.values().any(|refusal| refusal.until.is_none())
    }

    /// Changes the target. The instance must then be moved there, even if it has left its old server.
    pub(super) fn retarget(&mut self, target: Option<MemberName>) {
        if self.row.target != target {
            (self.row.target, self.has_no_target_left) = (target, false);
            self.enter(RestartStep::Planned);
            self.forget_failures();
        }
    }

    fn forget_failures(&mut self) {
        (self.failure_count, self.time_on_target) = (0, Duration::ZERO);
        self.operation_from = BootTime::default();
    }

    pub(super) fn enter(&mut self, step: RestartStep) {
        if std::mem::replace(&mut self.row.step, step) != step {
            self.row.attempts = 0;
            self.row.detail = RestartDetail::None;
        }
    }

    pub(super) fn end(&mut self, now: BootTime, step: RestartStep, detail: RestartDetail) {
        (self.row.step, self.row.detail, self.ended_at) = (step, detail, now);
        // No answer will confirm it any more, so nothing may wait for one.
        self.is_reported_done = false;
    }

    /// Takes up a restart that ended because its proof was lost.
    pub(super) fn resume_at(&mut self, step: RestartStep, target: Option<MemberName>) {
        self.enter(step);
        (self.row.target, self.row.settled, self.trouble_since) = (target, false, None);
    }

    /// Records that the cluster shows the instance on another member than its old server.
    pub(super) fn confirm_move(&mut self, now: BootTime) {
        self.row.moved = true;
        self.moved_at.get_or_insert(now);
    }

    /// Records that the cluster could not be asked. This does not count as a failed move or start.
    ///
    /// The problem is reported if it lasts. Each outage is reported once, even if its text changes.
    pub(super) fn on_unreadable(&mut self, cx: &mut RecoveryContext<'_>, problem: &Problem) {
        self.note_trouble(cx.now, problem);
        let (since, is_reported) = self.unreadable.get_or_insert((cx.now, false));
        if cx.now.since(*since) >= UNREADABLE_WARNING_DELAY && !std::mem::replace(is_reported, true) {
            self.report_problem(cx, problem);
        }
    }

    /// Records a problem in the row.
    pub(super) fn note_trouble(&mut self, now: BootTime, problem: &Problem) {
        self.trouble_since.get_or_insert(now);
        self.row.detail = RestartDetail::Problem(problem.clone());
    }

    /// Forgets the problems of a restart that is ready to start, unless starts have failed before.
    pub(super) fn clear_trouble(&mut self) {
        if self.failed_for.is_zero() {
            self.trouble_since = None;
            self.row.detail = RestartDetail::None;
        }
    }

    /// Tells operators of a problem, unless they know it already.
    pub(super) fn report_problem(&mut self, cx: &mut RecoveryContext<'_>, problem: &Problem) {
        if self.reported.insert(problem.clone()) {
            let id = InstanceId::new(&self.row.project, &self.row.instance);
            cx.report(RecoveryReport::Problem(id, problem.clone()));
        }
    }

    /// Advances the restart according to where the cluster shows the instance.
    pub(super) fn observe(
        &mut self,
        cx: &mut RecoveryContext<'_>,
        Sighting { member, state, ticket, may_be_cleanup, .. }: &Sighting,
    ) {
        let is_at_old_server = *member == self.row.member;
        if is_at_old_server && self.row.moved {
            self.row.settled = true;
            return self.end(cx.now, RestartStep::GaveUp, RestartDetail::MovedBack(member.clone()));
        }
        let is_at_target = self.row.target.as_ref() == Some(member);
        if !is_at_old_server {
            self.confirm_move(cx.now);
            if !is_at_target && !self.row.tried.contains(member) {
                return self.end(cx.now, RestartStep::GaveUp, RestartDetail::MovedByOperator(member.clone()));
            }
        }
        let is_running = *state == InstanceState::Running;
        if is_running && !is_at_old_server {
            let has_started = self.is_reported_done && self.row.step == RestartStep::Starting;
            if *may_be_cleanup && !has_started {
                (self.outdated, self.locate_from) = (*ticket, cx.now + CLEANUP_TIME);
                return;
            }
            (self.row.target, self.row.start) = (Some(member.clone()), true);
            return self.end(cx.now, RestartStep::Done, self.success_detail(member));
        }
        if !is_at_target {
            if self.row.step >= RestartStep::Moved {
                // A move to an earlier target has taken effect late.
                self.enter(RestartStep::Planned);
                self.is_reported_done = false;
            } else if std::mem::take(&mut self.is_reported_done) {
                self.on_failure(cx, &Problem::NotMoved, false);
            }
            return;
        }
        if self.row.step < RestartStep::Moved {
            self.enter(RestartStep::Moved);
            self.is_reported_done = false;
            self.forget_failures();
            self.clear_trouble();
        }
        if *state == InstanceState::Stopped && std::mem::take(&mut self.is_reported_done) {
            self.on_start_without_effect(cx);
        }
    }

    fn on_start_without_effect(&mut self, cx: &mut RecoveryContext<'_>) {
        self.starts_without_effect += 1;
        self.on_failure(cx, &Problem::NotRunning, false);
        if self.starts_without_effect >= MAX_STARTS_WITHOUT_EFFECT {
            let detail = RestartDetail::StartsWithoutEffect(MAX_STARTS_WITHOUT_EFFECT);
            self.end(cx.now, RestartStep::GaveUp, detail);
        }
    }

    /// Describes a successful restart for the audit trail. If earlier attempts failed, mentions the last
    /// failure.
    fn success_detail(&self, target: &MemberName) -> RestartDetail {
        let RecoveryRow { step, attempts, detail, .. } = &self.row;
        if *step != RestartStep::Starting || *attempts == 0 {
            return RestartDetail::Runs(target.clone(), None);
        }
        RestartDetail::Runs(target.clone(), Some((*attempts, Box::new(detail.clone()))))
    }

    /// Handles the result of a move or a start.
    pub(super) fn on_operation_ended(&mut self, cx: &mut RecoveryContext<'_>, result: OperationResult) {
        let Some((operation, requested_at)) = self.pending.take() else { return };
        let is_move = operation == Pending::Move;
        if result != OperationResult::Succeeded {
            self.trouble_since.get_or_insert(requested_at);
        }
        self.outdated = cx.last_ticket;
        self.unreadable.take_if(|_| !matches!(result, OperationResult::NotSent(_)));
        match result {
            OperationResult::Succeeded => self.is_reported_done = true,
            OperationResult::NotSent(problem) => {
                self.on_unreadable(cx, &Problem::Reported(problem));
                self.operation_from = cx.now + RETRY_PAUSE;
            }
            OperationResult::HasBackups if !self.row.moved => {
                self.row.target = None;
                self.end(cx.now, RestartStep::Stays, RestartDetail::NoTarget(StayReason::Backups, None));
            }
            OperationResult::HasBackups => self.on_refusal(cx, &Problem::Stays(StayReason::Backups)),
            OperationResult::Refused(problem) if is_move => self.on_refusal(cx, &Problem::Reported(problem)),
            OperationResult::Locked(problem) => self.on_failure(cx, &Problem::Reported(problem), true),
            OperationResult::Refused(problem) | OperationResult::Failed(problem) => {
                self.on_failure(cx, &Problem::Reported(problem), false);
            }
            OperationResult::Unknown(problem) => {
                let until =
                    if is_move { &mut self.move_pending_until } else { &mut self.start_pending_until };
                *until = cx.now + UNKNOWN_RESULT_TIME;
                self.on_failure(cx, &Problem::Reported(problem), false);
            }
        }
    }

    fn on_refusal(&mut self, cx: &mut RecoveryContext<'_>, problem: &Problem) {
        self.failure_count = ATTEMPTS_PER_TARGET;
        self.on_failure(cx, problem, false);
    }

    /// Counts a failed attempt. Marks the target for replacement once it has failed often or long enough.
    fn on_failure(&mut self, cx: &mut RecoveryContext<'_>, problem: &Problem, is_locked: bool) {
        self.row.attempts += 1;
        self.note_trouble(cx.now, problem);
        self.report_problem(cx, problem);
        self.is_locked = is_locked;
        self.failure_count += u32::from(!is_locked);
        let pause = if is_locked { RETRY_PAUSE } else { (RETRY_PAUSE * self.failure_count).min(MAX_PAUSE) };
        self.time_on_target += pause;
        self.operation_from = cx.now + pause;
        let is_start = self.row.step >= RestartStep::Moved;
        if let Some(target) = self.row.target.clone()
            && (self.failure_count >= ATTEMPTS_PER_TARGET || self.time_on_target > LOCK_TIME)
        {
            let count = self.refusals.get(&target).map_or(0, |earlier| earlier.count + 1);
            let until = (!is_start).then(|| cx.now + REFUSAL_TIME * 2_u32.pow(count.min(MAX_DOUBLINGS)));
            self.refusals.insert(target, Refusal { problem: problem.clone(), until, count });
        }
        if is_start {
            self.failed_for += pause;
            if self.failed_for >= START_TIME {
                let detail = RestartDetail::StartsFailed(START_TIME, problem.clone());
                self.end(cx.now, RestartStep::GaveUp, detail);
            }
        }
    }

    /// Ends the restart because the old server is back or its proof was withdrawn.
    ///
    /// `seen_at` is when the cluster was last asked where the instance is. A lost move may take effect after that.
    pub(super) fn end_without_proof(
        &mut self,
        now: BootTime,
        seen_at: BootTime,
        missing_group: Option<String>,
    ) {
        let RecoveryRow { member, moved, tried, .. } = &self.row;
        let target = tried.last().filter(|_| *moved || seen_at < self.move_pending_until);
        let missing_group = if *moved { missing_group } else { None };
        let detail =
            RestartDetail::ProofLost { member: member.clone(), target: target.cloned(), missing_group };
        self.row.settled = target.is_none();
        self.end(now, RestartStep::ProofLost, detail);
    }
}

#[cfg(test)]
mod tests;
