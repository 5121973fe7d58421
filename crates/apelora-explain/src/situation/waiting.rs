//! Finds out what a member waits for, and asks for a person when that [`Wait`] is over.

use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::decide::Action;
use apelora_fencing::stored_rows::Boot;
use apelora_fencing::wait::{FLAPPING_FAILURES, Wait};
use apelora_status::condition::{Condition, Failover, Remark, ServerState};
use apelora_status::instance::{InstanceStatus, PlanKind};

use super::Situation;

/// How long after a proof a person has been called for the instances that cannot move.
const TIME_TO_CALL: Duration = Duration::from_secs(30);

impl Situation<'_> {
    /// For how long the member has been silent.
    pub(super) fn silent_for(&self) -> Duration {
        let since_pass = self.heartbeat.max(self.facts.offline_for).map(|ago| ago + self.age);
        since_pass.unwrap_or_default().max(self.absence.watched_for)
    }

    /// Whether the member keeps failing and coming back, and nobody works on it.
    fn is_flapping(&self) -> bool {
        self.absence.recent_failures >= FLAPPING_FAILURES
            && !self.facts.power_locked
            && self.facts.proof.is_none()
            && self.facts.status.is_some()
            && !self.is_evacuated()
    }

    /// Asks for a person if the member has waited too long, or too often.
    pub(super) fn with_end_of_wait(&self, condition: Condition) -> Condition {
        if self.is_flapping() {
            return condition.with(Remark::Flapping(self.absence.recent_failures)).with_needs_person(true);
        }
        let wait =
            self.wait(&condition).filter(|(wait, time)| !condition.needs_person && wait.is_over(*time));
        let Some((wait, _)) = wait else { return condition };
        let is_offline = condition.state() == ServerState::Offline;
        let is_unexplained = is_offline && condition.reason().is_none();
        let remark = match wait {
            Wait::Proof if is_offline && self.facts.late_left().is_some() => Remark::MoreTime,
            Wait::Proof if is_unexplained && self.facts.offline_for < Some(self.world.fence_after) => {
                Remark::GraceRestarted
            }
            Wait::Proof if is_unexplained && !self.absence.booting_for.is_zero() => Remark::BootTimeEnded,
            Wait::Proof | Wait::Restart => Remark::Overdue,
            // These causes have their remedy already.
            _ => return condition.with_needs_person(true),
        };
        condition.with(remark).with_needs_person(true)
    }

    const fn is_evacuated(&self) -> bool {
        matches!(self.facts.status, Some(ListedStatus::Moved(_)))
    }

    /// Whether the member boots after a time off in which a person was called for all that still waits for it.
    fn is_repaired(&self) -> bool {
        let could_move = |instance: &InstanceStatus| {
            instance.plan == PlanKind::Restart && instance.location.as_ref() == Some(&self.facts.name)
        };
        self.absence.off_for >= TIME_TO_CALL && !self.instances.iter().any(could_move)
    }

    /// Whether its BMC is being read for a proof, and has neither failed nor read On.
    fn may_stay_off(&self) -> bool {
        self.verdict.action == Action::Watch
            && !self.dry_run
            && self.row.is_some_and(|row| row.boot == Boot::Awaited)
            && self.absence.reads_on_for.is_none()
            && self.failed_check().is_none()
    }

    /// Returns what a member in `condition` waits for, and for how long it has.
    fn wait(&self, condition: &Condition) -> Option<(Wait, Duration)> {
        let (silent_for, has_waiting) = (self.silent_for(), self.has_waiting_instances());
        let unplanned_for = silent_for.min(self.absence.unlocked_for.unwrap_or(Duration::MAX));
        match condition.state() {
            // An evacuated server may be off on purpose.
            ServerState::Unreachable => {
                self.facts.silent_for.filter(|_| has_waiting).map(|time| (Wait::Proof, time))
            }
            ServerState::Offline => Some((Wait::Proof, unplanned_for.saturating_sub(self.world.fence_after))),
            // A power-off has time limits of its own, so only this leader's attempts count.
            ServerState::BeingFenced if self.absence.booting_for.is_zero() => Some((
                Wait::Proof,
                unplanned_for.min(self.absence.watched_for).saturating_sub(self.world.fence_after),
            )),
            // The readings that fence it began only with this leader, for example after a site outage.
            ServerState::Booting if has_waiting && !self.is_repaired() && self.may_stay_off() => {
                Some((Wait::Boot, unplanned_for.min(self.absence.watched_for)))
            }
            ServerState::Booting | ServerState::BeingFenced if has_waiting && !self.is_repaired() => {
                Some((Wait::Boot, unplanned_for))
            }
            ServerState::Booting => {
                let age = match self.row.map(|row| row.boot) {
                    Some(Boot::Since(age) | Boot::Paused(age)) => age,
                    _ => Duration::ZERO,
                };
                Some((Wait::PlannedBoot, age.max(self.absence.booting_for)))
            }
            ServerState::OfflineLocked => {
                has_waiting.then(|| (Wait::PlannedBoot, self.shutdown_age().unwrap_or(silent_for)))
            }
            ServerState::Fenced if matches!(condition.fenced()?.failover, Failover::Blocked(_)) => {
                self.blocked_for.map(|time| (Wait::Restart, time))
            }
            // The others need a person at once, wait for nothing, or leave the wait to each restart.
            _ => None,
        }
    }
}
