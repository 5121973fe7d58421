//! Summarizes a member's state for people, in one sentence.
//!
//! The summary also says whether a person must act. It is for display only and affects no decision. The
//! leader creates the summary after each pass, and it appears in the member list, on the member page, in
//! `apelora fence explain` and in the worker's log.

mod bar;
mod decision;
mod restarts;
mod waiting;

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::cluster_view::{EvacuationStatus, Healing, ListedStatus, SignOfLife};
use apelora_fencing::decide::{Action, Verdict};
use apelora_fencing::decision_input::{HardwareMatch, LastSignOfLife, MemberFacts, World};
use apelora_fencing::guard::MeasuredValue;
use apelora_fencing::obstacle::Obstacle;
use apelora_fencing::stored_rows::{Boot, MemberRow, ProofRow, RecordStatus};
use apelora_leader::supervisor::{Absence, Retries};
use apelora_status::Product;
use apelora_status::condition::{
    Condition, MemberState, inspection_hint, persistent_reason_text, transient_reason_text,
};
use apelora_status::document::{Activity, CheckStatus, InstanceStatus, PlanKind};
use apelora_status::foreign_text::shell_quote;
use apelora_status::text::{Describe as _, ObstacleText as _, ProofText};
use apelora_status::time::format_duration;
use restarts::{RestartSummary, describe_instances_in_need};

/// How long a member must leave probes unanswered before people are told. A busy member can miss one.
const PROBE_TOLERANCE: Duration = Duration::from_secs(10);

/// A maintenance entry that prevents Apelora from switching a server off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PowerLock {
    /// Who set it.
    pub set_by: String,
    /// Why the power lock was set.
    pub reason: Option<String>,
    /// When the power lock was set, as Unix time.
    pub since: Duration,
}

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
    /// The power lock, if its details are known.
    pub lock: Option<&'a PowerLock>,
    /// Whether the settings let the end of its storage lease prove the member off.
    pub has_storage_lease: bool,
    /// Whether the worker is in a dry run.
    pub dry_run: bool,
    /// The program that runs the cluster.
    pub product: Product,
    /// The current time, as Unix time.
    pub now: Duration,
}

impl Situation<'_> {
    /// Summarizes the member's state.
    pub fn condition(&self) -> Condition {
        let condition = self.describe("offline");
        if condition.state != MemberState::NotProvenOff {
            return condition;
        }
        let sentence = self.describe("offline and not fenced").sentence;
        Condition { sentence, unlabelled: Some(condition.sentence), ..condition }
    }

    /// `offline` is the term for a member that is silent.
    fn describe(&self, offline: &str) -> Condition {
        let mut condition = self.with_end_of_wait(self.describe_server(offline));
        if self.row.is_some_and(|row| row.double_run.is_some()) {
            if condition.state == MemberState::Healthy {
                condition = Condition::new(MemberState::Healthy, "online".to_owned());
            }
            condition = condition
                .with_clause("DANGER: it may still run instances that were moved away")
                .with_needs_person(true);
        }
        condition.may_be_booting = self.may_be_booting(condition.state);
        let is_proven_off =
            matches!(condition.state, MemberState::ProvenOff | MemberState::RestartingElsewhere);
        if let Some(clause) = describe_instances_in_need(self.instances).filter(|_| !is_proven_off) {
            condition = condition.with_clause(&clause).with_needs_person(true);
        }
        condition
    }

    fn may_be_booting(&self, state: MemberState) -> bool {
        let is_alive = self.facts.status.as_ref().is_some_and(ListedStatus::is_alive);
        let has_boot_time = |row: &MemberRow| {
            row.shutdown_lock.is_some() || (self.facts.boot_left.is_some() && !row.boot.was_off())
        };
        match state {
            MemberState::Booting => true,
            MemberState::Locked | MemberState::Silent => !is_alive && self.row.is_some_and(has_boot_time),
            _ => false,
        }
    }

    fn describe_server(&self, offline: &str) -> Condition {
        let proof = self.row.and_then(|row| row.proof.as_ref()).filter(|_| self.facts.proof.is_some());
        match (&self.facts.status, proof) {
            _ if self.power_off == Some(RecordStatus::Sent) => Condition::new(
                MemberState::BeingSwitchedOff,
                "being fenced (BMC power-off): the power-off was sent, and its BMC does not read Off yet"
                    .to_owned(),
            ),
            (Some(status), _) if status.is_alive() => self.describe_running(status),
            (status, Some(proof)) if status.is_some() || !self.world.view.readable => {
                self.describe_proven_off(proof)
            }
            (None, _) if !self.world.view.readable => {
                let sentence = "unknown: the cluster's member list cannot be read".to_owned();
                let unknown = Condition::new(MemberState::Unknown, sentence).with_needs_person(true);
                unknown.with_reason(ReasonCode::ViewUnreadable.as_str())
            }
            (None, _) => Condition::new(
                MemberState::NotAMember,
                "not a member of the cluster, although the BMC map names it".to_owned(),
            ),
            (Some(ListedStatus::Moved(moved)), _) => self.describe_evacuated(*moved),
            (Some(ListedStatus::Offline), _) => self.describe_silent(offline),
            (Some(other), _) => {
                let name = other.as_str().escape_debug();
                let sentence = format!(
                    "the cluster reports it as \"{name}\", which this version does not know; it is not powered off"
                );
                Condition::new(MemberState::Unknown, sentence).with_needs_person(true)
            }
        }
    }

    fn describe_running(&self, status: &ListedStatus) -> Condition {
        let name = &self.facts.name;
        if self.facts.power_locked {
            return self.with_lock(Condition::new(MemberState::Locked, "online".to_owned()));
        }
        let unprotected = |reason: ReasonCode, cause: String| {
            let unprotected = Condition::new(MemberState::Unprotected, format!("online, but {cause}"));
            unprotected.with_needs_person(true).with_reason(reason.as_str())
        };
        let without_bmc = |reason: ReasonCode, cause: String| match self.is_protected_by_network_lease() {
            true => unprotected(reason, cause).with_clause("only its network lease protects it"),
            false => unprotected(reason, cause),
        };
        if self.facts.mapped && self.facts.hardware == HardwareMatch::Different {
            let own_uuid = self.row.and_then(|row| row.hardware);
            let uuid_note =
                own_uuid.map(|uuid| format!(" (its own hardware UUID is {uuid})")).unwrap_or_default();
            let cause =
                format!("its BMC belongs to another server{uuid_note}: correct its entry in the BMC map");
            return without_bmc(ReasonCode::HardwareMismatch, cause);
        }
        if self.facts.distrusted {
            let cause = format!(
                "its BMC may belong to another server and is not trusted: correct cables, address or UUID, then \
                 `apelora bmc trust {}`",
                shell_quote(name)
            );
            return without_bmc(ReasonCode::Distrusted, cause);
        }
        let state = self.world.view.healing;
        if (self.facts.mapped || self.facts.network_lease.is_some()) && state != Healing::Off {
            let cause = format!("if it fails, nothing restarts: {}", Obstacle::Healing(state).describe());
            return unprotected(ReasonCode::IncusHealingOn, cause);
        }
        let check_error = self.check.and_then(|check| check.reason);
        if let Some((reason, cause)) =
            check_error.and_then(|reason| Some((reason, persistent_reason_text(reason)?)))
        {
            let cause = format!(
                "if it fails, it cannot be powered off: {cause}. On the worker's host, `apelora bmc check {}` says more",
                shell_quote(name)
            );
            return without_bmc(reason, cause);
        }
        if self.facts.disable_power_off {
            let cause = "if it fails, it is not powered off: its node has `disable_power_off` set".to_owned();
            return unprotected(ReasonCode::PowerOffDisabled, cause).with_needs_person(false);
        }
        let sentence = match status {
            ListedStatus::Blocked => {
                format!("healthy; another member has a newer version of {}", self.product.name())
            }
            _ => "healthy".to_owned(),
        };
        Condition::new(MemberState::Healthy, sentence)
    }

    fn describe_evacuated(&self, moved: EvacuationStatus) -> Condition {
        if let Some(silent_for) = self.facts.silent_for.filter(|time| *time >= PROBE_TOLERANCE) {
            let is_booting =
                self.facts.boot_left.is_some() && self.row.is_some_and(|row| !row.boot.was_off());
            let (time, status) = (format_duration(silent_for + self.age), ListedStatus::Moved(moved));
            let silent = format!("unreachable for {time} while the cluster lists it as {}", status.as_str());
            let silent =
                Condition::new(MemberState::Silent, silent).with_reason(ReasonCode::NotOffline.as_str());
            let has_power = self.absence.reads_on_for.is_some_and(|age| age < silent_for + self.age);
            return self.with_lock(match self.verdict.action {
                _ if is_booting => silent.with_clause("its power has come back, so it may be booting"),
                _ if has_power && self.has_waiting_instances() => silent
                    .with_clause(
                        "its BMC reads On, and Apelora never powers such a member off. If it hangs, power it off \
                         manually: its instances can then fail over",
                    )
                    .with_needs_person(true),
                Action::Watch => {
                    silent.with_clause("it is fenced once its BMC has read Off for a minute")
                }
                _ => self.with_confirmation(silent),
            });
        }
        if self.needs_restore {
            let cause = match moved {
                EvacuationStatus::Evacuated => "still evacuated, although it has neither a lock nor a hold",
                EvacuationStatus::Evacuating => "its evacuation was interrupted",
                EvacuationStatus::Restoring => "its restore was interrupted",
            };
            let sentence =
                format!("{cause}: `apelora member work stop {}` restores it", shell_quote(&self.facts.name));
            return Condition::new(MemberState::Evacuated, sentence).with_needs_person(true);
        }
        let sentence = match moved {
            EvacuationStatus::Evacuated => "evacuated: its instances were moved away or stopped on purpose",
            EvacuationStatus::Evacuating => {
                "being evacuated: its instances are moved away or stopped on purpose"
            }
            EvacuationStatus::Restoring => "coming back: its instances are moved back to it",
        };
        self.with_lock(Condition::new(MemberState::Evacuated, sentence.to_owned()))
    }

    fn describe_silent(&self, offline: &str) -> Condition {
        let offline_for = self.facts.offline_for.unwrap_or_default() + self.age;
        let late_left = self.facts.late_left().unwrap_or_default().saturating_sub(self.age);
        let left = self.world.fence_after.saturating_sub(offline_for).max(late_left);
        let silent_for = self.silent_for();
        let silent = format!("{offline} for {}", format_duration(silent_for));
        if self.facts.power_locked {
            let mut locked = self.with_lock(Condition::new(MemberState::Locked, silent));
            if self.has_waiting_instances() && self.instances.iter().any(|it| it.plan == PlanKind::Restart) {
                locked = match self.facts.under_work {
                    true => self.with_confirmation(locked),
                    false => locked.with_aside("the lock does not prevent a failover once it is fenced"),
                };
            }
            return locked.with_reason(ReasonCode::PowerLocked.as_str());
        }
        // A reading of On ends a proof at once, and the decision follows only in the next pass.
        let boot_left =
            if self.facts.proof.is_some() { self.absence.boot_left } else { self.facts.boot_wait() };
        if let Some(boot_left) = boot_left.filter(|left| !left.is_zero()) {
            return self.describe_booting(boot_left, silent_for);
        }
        if let Some(condition) = self.describe_bar(&silent, left) {
            return condition;
        }
        let refusals = || {
            // A BMC that belongs to another server is the most important reason.
            let mismatch = (self.facts.mapped && self.facts.hardware == HardwareMatch::Different)
                .then_some(ReasonCode::HardwareMismatch);
            let distrusted = self.facts.distrusted.then_some(ReasonCode::Distrusted);
            let dry_run = self.dry_run.then_some(ReasonCode::DryRun);
            let first = mismatch.into_iter().chain(distrusted).chain(dry_run);
            first.chain(self.verdict.findings.iter().filter_map(|finding| finding.refusal))
        };
        let failed_check = self.check.and_then(|check| check.reason);
        // Only a pass begins a power-off, and the latest may have come too early, or have chosen another member.
        let is_undecided = self.is_untouched
            && self.last_failure.and_then(persistent_reason_text).is_none()
            && refusals().all(|reason| reason == ReasonCode::OfflineTooShort);
        let blocker = refusals()
            // Prefer the reason why the last power-off failed: it is more informative than
            // `PoweredOffRecently`.
            .filter(|reason| *reason != ReasonCode::PoweredOffRecently || self.last_failure.is_none())
            .chain(self.last_failure)
            .chain(failed_check.filter(|_| !left.is_zero() || is_undecided))
            .filter(|reason| self.retries != Retries::Hopeful || !reason.is_refused_request())
            .find_map(|reason| match (reason, self.retries) {
                (ReasonCode::PermitExpired, Retries::Failing) => Some((
                    reason,
                    "the power-off keeps missing its time limit, because something answers too slowly",
                )),
                _ => Some((reason, persistent_reason_text(reason)?)),
            });
        let still_runs =
            self.verdict.findings.iter().find(|finding| finding.refusal == Some(ReasonCode::StillRuns));
        if let Some((life, &MeasuredValue::Time { limit, .. })) =
            self.facts.life.zip(still_runs.map(|f| &f.measured))
        {
            return self.describe_still_running(life, (offline_for, limit), blocker.is_some());
        }
        if let Some((ReasonCode::NothingToRestart, cause)) = blocker {
            return Self::describe_stranded(&silent, cause, left);
        }
        // The pass at the end of the grace period has no probes, which would show a member that has just come back.
        let may_agree_soon = matches!(blocker, Some((ReasonCode::ViewDisagrees, _)))
            && offline_for < self.world.fence_after + PROBE_TOLERANCE;
        if !left.is_zero() || may_agree_soon || is_undecided {
            return match blocker {
                None => {
                    let left =
                        if left.as_secs() == 0 { "a moment".to_owned() } else { format_duration(left) };
                    let sentence =
                        format!("{silent}; it will be fenced by its BMC in {left} unless it comes back");
                    Condition { will_be_switched_off: true, ..Condition::new(MemberState::Silent, sentence) }
                }
                Some((reason, cause)) => {
                    let sentence = format!("{silent}, and it cannot be fenced: {cause}");
                    Condition::new(MemberState::Silent, sentence)
                        .with_reason(reason.as_str())
                        .with_cause(cause)
                }
            };
        }
        if let Some((reason, cause)) = blocker {
            let sentence = format!("{silent}: {cause}. {}", inspection_hint(reason));
            let condition = Condition::new(MemberState::NotProvenOff, sentence).with_needs_person(true);
            let condition = self.with_confirmation(condition).with_reason(reason.as_str()).with_cause(cause);
            return match self.has_storage_lease {
                true => condition.with_aside("the expiry of its storage lease also fences it"),
                false => condition,
            };
        }
        match refusals().find_map(|reason| Some((reason, transient_reason_text(reason)?))) {
            Some((reason, cause)) if self.power_off.is_none() => {
                let condition = Condition::new(MemberState::Silent, format!("{silent}; {cause}"));
                let will_be_switched_off = failed_check.and_then(persistent_reason_text).is_none();
                Condition { will_be_switched_off, ..condition.with_reason(reason.as_str()) }
            }
            _ => Condition::new(
                MemberState::BeingSwitchedOff,
                format!("{silent}; it is being fenced (BMC power-off) now"),
            ),
        }
    }

    /// Describes a member that is left on because nothing would restart. `left` is the rest of its grace period.
    fn describe_stranded(silent: &str, cause: &str, left: Duration) -> Condition {
        let condition = if left.is_zero() {
            let sentence = format!(
                "{silent}, and left powered on: {cause}. Check the server and its network, and reboot it if it hangs. \
                 If its instances only lack a target, make room on another server"
            );
            Condition::new(MemberState::NotProvenOff, sentence).with_needs_person(true)
        } else {
            Condition::new(MemberState::Silent, format!("{silent}, and left powered on: {cause}"))
        };
        condition.with_reason(ReasonCode::NothingToRestart.as_str())
    }

    /// `is_blocked` says that something else would forbid the power-off after the `limit`.
    fn describe_still_running(
        &self,
        life: LastSignOfLife,
        (offline_for, limit): (Duration, Duration),
        is_blocked: bool,
    ) -> Condition {
        let product = self.product.name();
        let sign = match life.sign {
            SignOfLife::ReachesDatabase => {
                format!("it still reaches the cluster's database, as {product} does while it stops")
            }
            SignOfLife::DaemonAway => format!("its kernel answers and only its {product} daemon is away"),
        };
        let outlook = if self.facts.stranded {
            let past = if life.age < PROBE_TOLERANCE {
                format!("but {sign}")
            } else {
                "and it has stopped answering".to_owned()
            };
            format!(
                "{past}; it is left powered on, since no instance would fail over. Check {product} on {}",
                self.facts.name
            )
        } else if life.age < PROBE_TOLERANCE {
            let (name, left) = (&self.facts.name, format_duration(limit.saturating_sub(offline_for)));
            let then = if is_blocked { "" } else { ", and then powered off" };
            format!(
                "but {sign}; it is left powered on for {left} more{then}. Check {product} on {name}; for longer work: \
                 `apelora member work start {} --reason TEXT`",
                shell_quote(name)
            )
        } else {
            let (ago, left) =
                (life.age + self.age, self.world.fence_after.saturating_sub(life.age + self.age));
            format!(
                "and it stopped answering {} ago; it is left powered on for {} more",
                format_duration(ago),
                format_duration(left)
            )
        };
        let sentence = format!("offline for {}, {outlook}", format_duration(offline_for));
        Condition::new(MemberState::Silent, sentence)
            .with_needs_person(true)
            .with_reason(ReasonCode::StillRuns.as_str())
    }

    fn describe_booting(&self, boot_left: Duration, silent_for: Duration) -> Condition {
        let left = boot_left.saturating_sub(self.age);
        let left_text = format_duration(left);
        let until = time_of_day(self.now + left);
        let summary = match self.row.map(|row| row.boot) {
            Some(Boot::Awaited) if self.facts.network_lease.is_some_and(|bar| bar.boot_left.is_some()) => {
                format!(
                    "possibly booting, or still off: the whole cluster was down; it is not fenced for {left_text} more (until {until})"
                )
            }
            Some(Boot::Awaited) => format!(
                "possibly booting, or still off: the whole cluster was down; it is not powered off until {left_text} after its \
                 power is back"
            ),
            Some(Boot::Since(ago)) => format!(
                "possibly booting: it was powered on or restarted {} ago; it is not powered off for {left_text} more (until \
                 {until})",
                format_duration(ago + self.age),
            ),
            // The event that started the boot is not stored yet.
            _ => format!("possibly booting; it is not powered off for {left_text} more (until {until})"),
        };
        let waiting = if self.has_waiting_instances() {
            format!(". Its instances have been down for {}", format_duration(silent_for))
        } else {
            String::new()
        };
        let is_awaited = self.row.is_some_and(|row| row.boot == Boot::Awaited);
        let dark = if is_awaited && self.facts.network_lease.is_some() { " or stays off" } else { "" };
        let sentence = format!(
            "{summary}{waiting}. If it hangs{dark}: `apelora member end-boot {}`",
            shell_quote(self.facts.name.as_str())
        );
        Condition::new(MemberState::Booting, sentence).with_reason(ReasonCode::Booting.as_str())
    }

    /// Whether instances are down for as long as the member is.
    fn has_waiting_instances(&self) -> bool {
        let is_stopped = |instance: &InstanceStatus| instance.activity == Some(Activity::Stopped);
        self.instances.iter().any(|instance| instance.plan != PlanKind::Move && !is_stopped(instance))
    }

    fn has_open_restarts(&self) -> bool {
        !RestartSummary::from_instances(self.instances).is_finished()
    }

    /// The age of the member's shutdown lock, if that is its only power lock.
    fn shutdown_age(&self) -> Option<Duration> {
        self.row?.sole_shutdown_lock()
    }

    fn with_confirmation(&self, condition: Condition) -> Condition {
        condition.with_aside(&format!(
            "if it is off: `apelora member confirm-off {}`",
            shell_quote(self.facts.name.as_str())
        ))
    }

    /// Adds who set the member's power lock, why and when, if it has one.
    fn with_lock(&self, condition: Condition) -> Condition {
        if !self.facts.power_locked {
            return condition;
        }
        if let Some(age) = self.shutdown_age() {
            let ago = format_duration(age + self.age);
            return condition.with_clause(&format!(
                "it began a clean shutdown {ago} ago, and is not powered off until it has had time to boot"
            ));
        }
        let Some(PowerLock { set_by: by, reason, since }) = self.lock else {
            return condition.with_clause("Apelora does not power it off: its node has a power lock");
        };
        let purpose = reason.as_ref().map(|reason| format!(" for \"{reason}\"")).unwrap_or_default();
        let age = self.now.saturating_sub(*since);
        let since = if age < Duration::from_secs(20 * 3_600) {
            format!("since {}", time_of_day(*since))
        } else {
            format!("for {}", format_duration(age))
        };
        condition.with_aside(&format!("Apelora does not power it off: locked by {by}{purpose} {since}"))
    }

    fn describe_proven_off(&self, proof: &ProofRow) -> Condition {
        let ago = format_duration(proof.age + self.age);
        let off = format!("fenced ({}) {ago} ago", ProofText::method(proof.kind, self.was_sent));
        let restarts = RestartSummary::from_instances(self.instances);
        let progress = |state| {
            let sentence = format!("{off}, {}", restarts.describe(&self.facts.name, proof.kind.is_cut_off()));
            Condition::new(state, sentence).with_needs_person(restarts.needs_person())
        };
        let blocked = |cause: &str| {
            Condition::new(MemberState::ProvenOff, format!("{off}, {}: {cause}", restarts.describe_waiting()))
        };
        if restarts.is_finished() {
            progress(MemberState::ProvenOff)
        } else if self.dry_run {
            let condition = blocked("the worker is in a dry run and restarts nothing");
            condition.with_needs_person(true).with_reason(ReasonCode::DryRun.as_str())
        } else if let Some(obstacle) = self.obstacle {
            let condition = blocked(&obstacle.clause(&self.facts.name));
            condition
                .with_needs_person(obstacle.needs_person() || restarts.needs_person())
                .with_reason(obstacle.as_str())
        } else {
            progress(MemberState::RestartingElsewhere)
        }
    }
}

/// Formats a Unix time as hours and minutes.
fn time_of_day(at: Duration) -> String {
    let minutes = at.as_secs() / 60 % 1_440;
    format!("{:02}:{:02} UTC", minutes / 60, minutes % 60)
}

#[cfg(test)]
mod tests;
