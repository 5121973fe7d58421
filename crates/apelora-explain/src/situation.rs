//! Determines a member's [`Condition`] from all that the leader knows about it.
//!
//! The condition also says whether an operator must act. It is for display only and affects no decision.

mod bar;
mod decision;
mod waiting;

use std::time::Duration;

use apelora_fencing::cluster_view::{EvacuationStatus, Healing, ListedStatus};
use apelora_fencing::decide::{Action, Verdict};
use apelora_fencing::decision_input::{HardwareMatch, LastSignOfLife, MemberFacts, World};
use apelora_fencing::guard::MeasuredValue;
use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::stored_rows::{Boot, MemberRow, ProofRow, RecordStatus};
use apelora_fencing::{ReasonCode, Way};
use apelora_leader::supervisor::{Absence, Retries};
use apelora_status::Product;
use apelora_status::condition::{
    Blocker, BootStart, Cause, Condition, Failover, Fenced, Lock, Remark, RestartSummary, ServerState,
    Unreachable, persistent_reason_text, transient_reason_text,
};
use apelora_status::document::CheckStatus;
use apelora_status::instance::{Activity, InstanceStatus, PlanKind};
use apelora_status::network_lease::BarredReboot;
use apelora_status::text::ObstacleText as _;

/// How long a member must leave probes unanswered before people are told. A busy member can miss one.
const PROBE_TOLERANCE: Duration = Duration::from_secs(10);

/// Everything that the leader knows about one member.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// The input of the latest decision.
    pub world: &'a World,
    /// The part of `world` that describes this member.
    pub facts: &'a MemberFacts,
    /// The decision about this member.
    pub verdict: &'a Verdict,
    /// The member's stored row.
    pub row: Option<&'a MemberRow>,
    /// How long ago the decision was made. Ages in the other fields are relative to that time.
    pub age: Duration,
    /// How long ago the member's last heartbeat was, if known.
    pub heartbeat: Option<Duration>,
    /// What the leader has seen of the member's failures.
    pub absence: Absence,
    /// Whether it runs, and its evacuation was forgotten or interrupted.
    pub needs_restore: bool,
    /// For how long something has stood in the way of its restarts without a break.
    pub blocked_for: Option<Duration>,
    /// The record status of the member's power-off, if one is in progress.
    pub power_off: Option<RecordStatus>,
    /// Whether this leader may have sent it a power-off in this failure.
    pub was_sent: bool,
    /// Whether no power-off or bar of the member is in progress, and no power-off was sent in this failure.
    pub is_untouched: bool,
    /// Why the member's latest power-off ended without a proof.
    pub last_failure: Option<ReasonCode>,
    /// Whether that power-off is repeated, and with what prospects.
    pub retries: Retries,
    /// Why the member's instances may not be restarted elsewhere now.
    pub obstacle: Option<&'a Obstacle>,
    /// The member's instances.
    pub instances: &'a [InstanceStatus],
    /// The latest reading of the member's BMC.
    pub check: Option<&'a CheckStatus>,
    /// When it reboots, if it is barred.
    pub reboot: Option<BarredReboot>,
    /// Whether the settings let the end of its storage lease prove the member off.
    pub has_storage_lease: bool,
    /// Whether the worker is in a dry run.
    pub dry_run: bool,
    /// The program that runs the cluster.
    pub product: Product,
}

impl Situation<'_> {
    /// Returns the member's condition.
    pub fn condition(&self) -> Condition {
        let lock = self.shutdown_age().map_or(Lock::Work, |age| Lock::Shutdown(age + self.age));
        let condition = Condition { lock: self.facts.power_locked.then_some(lock), ..self.of_server() };
        let mut condition = self.with_end_of_wait(condition);
        if self.row.is_some_and(|row| row.double_run.is_some()) {
            condition = condition.with(Remark::DoubleRun).with_needs_person(true);
        }
        condition.may_be_booting = self.may_be_booting(condition.state());
        condition.needs_person |= self.instances.iter().any(|instance| instance.needs_person);
        condition
    }

    fn may_be_booting(&self, state: ServerState) -> bool {
        let has_boot_time = |row: &MemberRow| row.shutdown_lock.is_some() || self.has_power_returned();
        let is_away = state.is_silent() || state == ServerState::OfflineLocked;
        state == ServerState::Booting || (is_away && self.row.is_some_and(has_boot_time))
    }

    fn has_power_returned(&self) -> bool {
        self.facts.boot_left.is_some() && self.row.is_some_and(|row| !row.boot.was_off())
    }

    fn of_server(&self) -> Condition {
        let proof = self.row.and_then(|row| row.proof.as_ref()).filter(|_| self.facts.proof.is_some());
        match (&self.facts.status, proof) {
            _ if self.power_off == Some(RecordStatus::Sent) => {
                Cause::Fencing { way: Way::PowerOff, is_sent: true }.into()
            }
            (Some(status), _) if status.is_alive() => self.of_running(status),
            (status, Some(proof)) if status.is_some() || !self.world.view.readable => self.of_fenced(proof),
            (None, _) if !self.world.view.readable => {
                Condition::from(Cause::Unreadable).with_needs_person(true)
            }
            (None, _) => Cause::OnlyMapped.into(),
            (Some(ListedStatus::Moved(moved)), _) => self.of_evacuated(*moved),
            (Some(ListedStatus::Offline), _) => self.of_offline(),
            (Some(other), _) => Condition::from(Cause::StrangeStatus(other.clone())).with_needs_person(true),
        }
    }

    /// The reason why the member's BMC must not be used, which is the most important one.
    fn wrong_bmc(&self) -> Option<ReasonCode> {
        let is_mismatch = self.facts.mapped && self.facts.hardware == HardwareMatch::Different;
        let distrusted = self.facts.distrusted.then_some(ReasonCode::Distrusted);
        is_mismatch.then_some(ReasonCode::HardwareMismatch).or(distrusted)
    }

    fn failed_check(&self) -> Option<ReasonCode> {
        self.check?.reason
    }

    fn of_running(&self, status: &ListedStatus) -> Condition {
        if self.facts.power_locked {
            return Cause::Healthy.into();
        }
        let has_means = self.facts.mapped || self.facts.network_lease.is_some();
        let healing =
            (has_means && self.world.view.healing != Healing::Off).then_some(ReasonCode::IncusHealingOn);
        match self.wrong_bmc().or(healing).or(self.failed_check().filter(is_persistent)) {
            Some(reason) => {
                let mut condition = Condition::from(Cause::Unprotected(reason)).with_needs_person(true);
                if reason == ReasonCode::HardwareMismatch {
                    let own = self.row.and_then(|row| row.hardware);
                    condition.remarks.extend(own.map(|uuid| Remark::OwnUuid(uuid.to_string())));
                }
                condition
                    .remarks
                    .extend(self.is_protected_by_network_lease().then_some(Remark::HasNetworkLease));
                condition
            }
            None if self.facts.disable_power_off => Cause::Unprotected(ReasonCode::PowerOffDisabled).into(),
            None if *status == ListedStatus::Blocked => Cause::NewerPeer(self.product).into(),
            None => Cause::Healthy.into(),
        }
    }

    fn of_evacuated(&self, moved: EvacuationStatus) -> Condition {
        let Some(silent_for) = self.facts.silent_for.filter(|time| *time >= PROBE_TOLERANCE) else {
            let cause = if self.needs_restore { Cause::NotRestored(moved) } else { Cause::Evacuated(moved) };
            return Condition::from(cause).with_needs_person(self.needs_restore);
        };
        let silent_for = silent_for + self.age;
        let unreachable = |known| Condition { since: Some(silent_for), ..Cause::Unreachable(known).into() };
        let has_power = self.absence.reads_on_for.is_some_and(|age| age < silent_for);
        match self.verdict.action {
            _ if self.has_power_returned() => unreachable(Unreachable::Unwatched),
            _ if has_power && self.has_waiting_instances() => {
                unreachable(Unreachable::ReadsOn).with_needs_person(true)
            }
            Action::Watch => unreachable(Unreachable::Watched),
            _ => unreachable(Unreachable::Unwatched).with(Remark::MayConfirm),
        }
    }

    /// The condition of a member that is offline for `cause`.
    fn offline(&self, cause: Cause) -> Condition {
        Condition { since: Some(self.silent_for()), ..cause.into() }
    }

    /// The condition of an offline member that `reason` keeps from being fenced in this `way`.
    fn blocked(&self, reason: ReasonCode, way: Way, is_overdue: bool) -> Condition {
        let lacks_bmc = match way {
            Way::Bar => is_overdue && !self.is_armed(),
            Way::PowerOff => false,
        };
        let blocker = Blocker { reason, way, lacks_bmc, is_overdue, was_sent: self.was_sent };
        let mut condition = self.offline(Cause::Blocked(blocker)).with_needs_person(is_overdue);
        if is_overdue && reason != ReasonCode::NothingToRestart {
            condition.remarks.push(Remark::MayConfirm);
            condition.remarks.extend(self.has_storage_lease.then_some(Remark::HasStorageLease));
        }
        condition
    }

    fn of_offline(&self) -> Condition {
        let offline_for = self.facts.offline_for.unwrap_or_default() + self.age;
        let late_left = self.facts.late_left().unwrap_or_default().saturating_sub(self.age);
        let left = self.world.fence_after.saturating_sub(offline_for).max(late_left);
        if self.facts.power_locked {
            let mut locked = self.offline(Cause::Locked);
            if self.has_waiting_instances() && self.instances.iter().any(|it| it.plan == PlanKind::Restart) {
                locked.remarks.push(if self.facts.under_work {
                    Remark::MayConfirm
                } else {
                    Remark::LockAllowsFailover
                });
            }
            return locked;
        }
        // A reading of On ends a proof at once, and the decision follows only in the next pass.
        let boot_left =
            if self.facts.proof.is_some() { self.absence.boot_left } else { self.facts.boot_wait() };
        if let Some(boot_left) = boot_left.filter(|left| !left.is_zero()) {
            return self.booting(boot_left).into();
        }
        if let Some(condition) = self.of_bar(left) {
            return condition;
        }
        let refusals = || {
            let first = self.wrong_bmc().into_iter().chain(self.dry_run.then_some(ReasonCode::DryRun));
            first.chain(self.verdict.findings.iter().filter_map(|finding| finding.refusal))
        };
        // Only a pass begins a power-off, and the latest may have come too early, or have chosen another member.
        let is_undecided = self.is_untouched
            && self.last_failure.filter(is_persistent).is_none()
            && refusals().all(|reason| reason == ReasonCode::OfflineTooShort);
        let blocker = refusals()
            // Prefer the reason why the last power-off failed: it is more informative than
            // `PoweredOffRecently`.
            .filter(|reason| *reason != ReasonCode::PoweredOffRecently || self.last_failure.is_none())
            .chain(self.last_failure)
            .chain(self.failed_check().filter(|_| !left.is_zero() || is_undecided))
            .filter(|reason| self.retries != Retries::Hopeful || !reason.is_refused_request())
            .find(|reason| {
                is_persistent(reason)
                    || (*reason == ReasonCode::PermitExpired && self.retries == Retries::Failing)
            });
        let still_runs =
            self.verdict.findings.iter().find(|finding| finding.refusal == Some(ReasonCode::StillRuns));
        if let Some((life, &MeasuredValue::Time { limit, .. })) =
            self.facts.life.zip(still_runs.map(|f| &f.measured))
        {
            let cause = self.still_running(life, limit.saturating_sub(offline_for), blocker.is_none());
            return Condition { since: Some(offline_for), needs_person: true, ..cause.into() };
        }
        // The pass at the end of the grace period has no probes, which would show a member that has just come back.
        let may_agree_soon = blocker == Some(ReasonCode::ViewDisagrees)
            && offline_for < self.world.fence_after + PROBE_TOLERANCE;
        let is_early = !left.is_zero() || may_agree_soon || is_undecided;
        match (blocker, refusals().find(is_transient)) {
            (Some(reason), _) => self.blocked(reason, Way::PowerOff, !is_early),
            (None, _) if is_early => {
                self.offline(Cause::Countdown { left, way: (!self.is_armed()).then_some(Way::PowerOff) })
            }
            (None, Some(reason)) if self.power_off.is_none() => {
                let will_be_fenced = self.failed_check().filter(is_persistent).is_none();
                self.offline(Cause::Delayed { reason, will_be_fenced })
            }
            (None, _) => Cause::Fencing { way: Way::PowerOff, is_sent: false }.into(),
        }
    }

    /// `left` is the time after which a lasting sign of life no longer counts. `is_allowed` says that nothing else
    /// would forbid the power-off then.
    fn still_running(&self, life: LastSignOfLife, left: Duration, is_allowed: bool) -> Cause {
        let lasts = life.age < PROBE_TOLERANCE;
        let left = if lasts { left } else { self.world.fence_after.saturating_sub(life.age + self.age) };
        Cause::StillRuns {
            sign: lasts.then_some(life.sign),
            product: self.product,
            left: (!self.facts.stranded).then_some(left),
            will_be_fenced: lasts && is_allowed,
        }
    }

    fn booting(&self, boot_left: Duration) -> Cause {
        let start = match self.row.map(|row| row.boot) {
            Some(Boot::Awaited) if self.facts.network_lease.is_some_and(|bar| bar.boot_left.is_some()) => {
                BootStart::AwaitsLease
            }
            Some(Boot::Awaited) => BootStart::AwaitsPower,
            Some(Boot::Since(ago)) => BootStart::PoweredOn(Some(ago + self.age)),
            _ => BootStart::PoweredOn(None),
        };
        let down_for = self.has_waiting_instances().then(|| self.silent_for());
        Cause::Booting { start, left: boot_left.saturating_sub(self.age), down_for }
    }

    /// Whether instances are down for as long as the member is.
    fn has_waiting_instances(&self) -> bool {
        self.instances
            .iter()
            .any(|instance| instance.plan != PlanKind::Move && !instance.is(Activity::Stopped))
    }

    /// The age of the member's shutdown lock, if that is its only power lock.
    fn shutdown_age(&self) -> Option<Duration> {
        self.row?.sole_shutdown_lock()
    }

    fn of_fenced(&self, proof: &ProofRow) -> Condition {
        let (failover, needs_person) = match self.obstacle {
            _ if RestartSummary::of(self.instances).is_finished() => (Failover::Ended, false),
            _ if self.dry_run => (Failover::DryRun, true),
            Some(obstacle) => (Failover::Blocked(obstacle.clone()), obstacle.needs_person()),
            None => (Failover::Running, false),
        };
        let fenced = Fenced {
            proof: proof.kind,
            was_sent: self.was_sent,
            confirmed_by: None,
            reboot: self.reboot,
            failover,
        };
        Condition { since: Some(proof.age + self.age), needs_person, ..Cause::Fenced(fenced).into() }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "it is a predicate for `filter` and `find`")]
const fn is_persistent(reason: &ReasonCode) -> bool {
    persistent_reason_text(*reason).is_some()
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "it is a predicate for `find`")]
const fn is_transient(reason: &ReasonCode) -> bool {
    transient_reason_text(*reason).is_some()
}

#[cfg(test)]
mod tests;
