//! Finds out what a member waits for, and asks for a person when that [`Wait`] is over.

use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::decide::Action;
use apelora_fencing::stored_rows::Boot;
use apelora_fencing::wait::{FLAPPING_FAILURES, FLAPPING_TIME, Wait};
use apelora_status::document::{InstanceStatus, PlanKind};
use apelora_status::foreign_text::shell_quote;
use apelora_status::time::format_duration;

use super::{Condition, MemberState, Situation};

/// How long after a proof a person has been called for the instances that cannot move.
const TIME_TO_CALL: Duration = Duration::from_secs(30);

impl Situation<'_> {
    /// For how long the member has been silent.
    pub(super) fn silent_for(&self) -> Duration {
        let since_pass = self.heartbeat.max(self.facts.offline_for).map(|ago| ago + self.age);
        since_pass.unwrap_or_default().max(self.absence.watched_for)
    }

    /// Whether the member keeps failing and coming back, and nobody works on it.
    pub fn is_flapping(&self) -> bool {
        self.absence.recent_failures >= FLAPPING_FAILURES
            && !self.facts.power_locked
            && self.facts.proof.is_none()
            && self.facts.status.is_some()
            && !self.is_evacuated()
    }

    /// Asks for a person if the member has waited too long, or too often.
    pub(super) fn with_end_of_wait(&self, condition: Condition) -> Condition {
        let name = &self.facts.name;
        if self.is_flapping() {
            let (failures, time) = (self.absence.recent_failures, format_duration(FLAPPING_TIME));
            let condition = match condition.state {
                MemberState::Healthy => Condition::new(MemberState::Healthy, "online".to_owned()),
                _ => condition,
            };
            let clause = format!(
                "it has failed {failures} times in {time}. Check its network and its power. To take it out of service \
                 once it is Online: `apelora member work start {} --evacuate --reason flapping`",
                shell_quote(name)
            );
            return condition.with_clause(&clause).with_needs_person(true);
        }
        let wait = self.wait(condition.state).filter(|_| !condition.needs_person);
        match wait.filter(|(wait, time)| wait.is_over(*time)) {
            None => condition,
            Some((Wait::Proof, _)) => {
                let clause = match condition.state {
                    _ if self.is_evacuated() => "that takes too long. Check the server",
                    MemberState::Silent if self.facts.late_left().is_some() => {
                        "it gets more time: a grace period after a new boot, or two minutes if the whole network may \
                         have failed. Check the server, its cable and its switch"
                    }
                    MemberState::Silent
                        if condition.reason.is_none()
                            && self.facts.offline_for < Some(self.world.fence_after) =>
                    {
                        "the grace period has begun again, as it does whenever the member list fails or a leader \
                         changes. Check the other servers and the worker's log"
                    }
                    MemberState::Silent
                        if condition.reason.is_none() && !self.absence.booting_for.is_zero() =>
                    {
                        "the wait for its boot has ended. Check the server"
                    }
                    _ => "that takes too long. Check the server and the worker's log",
                };
                condition.with_clause(clause).with_needs_person(true)
            }
            Some((Wait::Restart, _)) => {
                condition.with_clause("that takes too long. Check the worker's log").with_needs_person(true)
            }
            // These sentences have their remedy already.
            Some(_) => condition.with_needs_person(true),
        }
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
            && self.check.is_none_or(|check| check.reason.is_none())
    }

    /// Returns what a member in `state` waits for, and for how long it has.
    fn wait(&self, state: MemberState) -> Option<(Wait, Duration)> {
        let (silent_for, has_waiting) = (self.silent_for(), self.has_waiting_instances());
        let unplanned_for = silent_for.min(self.absence.unlocked_for.unwrap_or(Duration::MAX));
        match state {
            // An evacuated server may be off on purpose.
            MemberState::Silent if self.is_evacuated() => {
                self.facts.silent_for.filter(|_| has_waiting).map(|time| (Wait::Proof, time))
            }
            MemberState::Silent => Some((Wait::Proof, unplanned_for.saturating_sub(self.world.fence_after))),
            // A power-off has time limits of its own, so only this leader's attempts count.
            MemberState::BeingSwitchedOff if self.absence.booting_for.is_zero() => Some((
                Wait::Proof,
                unplanned_for.min(self.absence.watched_for).saturating_sub(self.world.fence_after),
            )),
            // The readings that fence it began only with this leader, for example after a site outage.
            MemberState::Booting if has_waiting && !self.is_repaired() && self.may_stay_off() => {
                Some((Wait::Boot, unplanned_for.min(self.absence.watched_for)))
            }
            MemberState::Booting | MemberState::BeingSwitchedOff if has_waiting && !self.is_repaired() => {
                Some((Wait::Boot, unplanned_for))
            }
            MemberState::Booting => {
                let age = match self.row.map(|row| row.boot) {
                    Some(Boot::Since(age) | Boot::Paused(age)) => age,
                    _ => Duration::ZERO,
                };
                Some((Wait::PlannedBoot, age.max(self.absence.booting_for)))
            }
            MemberState::Locked => (has_waiting && self.facts.status == Some(ListedStatus::Offline))
                .then(|| (Wait::PlannedBoot, self.shutdown_age().unwrap_or(silent_for))),
            MemberState::ProvenOff => {
                self.blocked_for.filter(|_| self.has_open_restarts()).map(|time| (Wait::Restart, time))
            }
            // These need a person at once, wait for nothing, or leave the wait to each restart.
            MemberState::BeingSwitchedOff
            | MemberState::RestartingElsewhere
            | MemberState::NotProvenOff
            | MemberState::Unprotected
            | MemberState::Evacuated
            | MemberState::Unknown
            | MemberState::NotAMember
            | MemberState::Healthy => None,
        }
    }
}
