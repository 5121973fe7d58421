//! Reports the leader's activity through notices, metrics and the status document.

use std::collections::BTreeMap;

use apelora_explain::status_builder::{JudgedReading, StatusBuilder};
use apelora_fencing::bmc_map::{MapState, Provider};
use apelora_fencing::cluster_view::{ClusterView, ListedStatus};
use apelora_fencing::decision_input::HardwareMatch;
use apelora_fencing::proof::{PowerState, Reported, SendReport};
use apelora_fencing::restart_plan::Health;
use apelora_fencing::stored_rows::StoredState;
use apelora_fencing::write::{
    AuditAction, AuditRow, AuditedRefusal, CommitError, Committed, Means, RecordOutcome, Write,
};
use apelora_fencing::{BootTime, Incarnation, MemberName, ReasonCode, Way};
use apelora_leader::event::{BmcError, Target};
use apelora_leader::{Recovery, Supervisor};
use apelora_status::condition::{Cause, Failover, ServerState};
use apelora_status::document::MemberStatus;
use apelora_status::text::{Describe as _, ReasonText as _, with_bar_refusal};
use tokio::time::Instant;

use super::context::WorkerContext;
use super::pass::PassReading;
use super::status_snapshot::{BuiltStatus, StatusSnapshot};
use crate::metrics::PassResult;
use crate::notice::Notice;

/// Remembers the last reported state, so that only changes are reported.
///
/// The worker keeps its reporter when it stops leading, so it does not repeat notices after re-election.
#[derive(Debug, Default)]
pub(super) struct Reporter {
    status: StatusBuilder,
    /// Each member's status as the cluster reports it.
    member_statuses: BTreeMap<MemberName, ListedStatus>,
    /// Whether the cluster was readable in the latest pass; `None` before the first pass.
    cluster_readable: Option<bool>,
    /// Whether the database was readable in the latest pass; `None` before the first pass.
    database_readable: Option<bool>,
    /// The status of the BMC map, or the reason why the map is invalid.
    map: Option<Result<MapState, Option<String>>>,
    /// Why the roster of the network lease cannot be used.
    roster_problem: Option<String>,
    /// Whether the latest round with the agents could not be sent.
    is_round_unsent: bool,
    /// The latest BMC reading of the power-off in progress.
    power_off_reading: Option<(MemberName, Result<PowerState, ReasonCode>)>,
    /// When the latest power-off was sent.
    power_off_sent_at: Option<BootTime>,
    /// Members that a person confirmed off, and in which incarnation.
    confirmed_off: BTreeMap<MemberName, Incarnation>,
    /// The code and the reason of each member's last logged condition, and whether it required action.
    conditions: BTreeMap<MemberName, (&'static str, Option<&'static str>, bool)>,
}

impl Reporter {
    /// Copies all that the status document is built from.
    pub(super) fn snapshot(
        &self,
        context: &WorkerContext,
        supervisor: &Supervisor,
        recovery: &Recovery,
    ) -> StatusSnapshot {
        StatusSnapshot {
            now: context.clock.boot(),
            taken_at: Instant::now(),
            builder: self.status.clone(),
            supervisor: supervisor.clone(),
            recovery: recovery.clone(),
        }
    }

    /// Adds the worker's own facts to the status document. Sends a notice for each member whose condition has changed.
    pub(super) fn complete(&mut self, context: &WorkerContext, built: &mut BuiltStatus) {
        let status = &mut built.document;
        (status.worker, status.settings) =
            (context.config.host.clone(), context.config.effective_settings.clone());
        status.roster_problem.clone_from(&self.roster_problem);
        status.layout = context.cluster.layout();
        context.metrics.set_valves(&status.members);
        for member in &mut status.members {
            member.health = context.hardware_health.current(member);
            // Until the restarts are loaded, a member that is off seems to have none.
            if built.is_complete
                || member.condition.fenced().is_none_or(|it| it.failover == Failover::Running)
            {
                self.report_condition(context, member);
            }
        }
    }

    /// Sends a notice if the `state`, `reason` or `needs_person` of a member's condition changed.
    fn report_condition(&mut self, context: &WorkerContext, status: &MemberStatus) {
        let MemberStatus { member, condition, .. } = status;
        // A read failure has its own notice, so it is not repeated for each member.
        if condition.cause == Cause::Unreadable {
            return;
        }
        let key = (condition.code(), condition.reason(), condition.needs_person);
        let is_healthy = condition.state() == ServerState::Online && condition.reason().is_none();
        if self.conditions.insert(member.clone(), key).map_or(!is_healthy, |previous| previous != key) {
            let (member, needs_person) = (member.clone(), condition.needs_person);
            context.notices.send(Notice::ConditionChanged {
                member,
                sentence: status.sentence(),
                needs_person,
            });
        }
    }

    /// Reports what has changed since the previous pass.
    pub(super) fn on_pass_read(&mut self, context: &WorkerContext, reading: &PassReading) {
        let pass = &reading.pass;
        context.metrics.record_pass(match (&pass.view, &pass.stored) {
            (Err(_), _) => PassResult::ClusterUnreadable,
            (Ok(_), None) => PassResult::StoreUnreadable,
            (Ok(_), Some(_)) => PassResult::Complete,
        });
        if let Some(stored) = &pass.stored {
            self.report_confirmations(context, stored);
            context.metrics.set_open_records(usize::from(stored.open.is_some()));
        }
        context.metrics.set_map(&pass.map);
        context.metrics.set_leases(&pass.storage_leases);
        match &pass.view {
            Ok(view) => self.report_members(context, view),
            Err(problem) => {
                if self.cluster_readable.replace(false) != Some(false) {
                    context.notices.send(Notice::ClusterUnreadable { problem: problem.describe() });
                }
            }
        }
        let readable = pass.stored.is_some();
        let previous = self.database_readable.replace(readable);
        if let (true, Some(false)) = (readable, previous) {
            context.notices.send(Notice::StoreReadable);
        }
        if let (Some(problem), true) = (&reading.database_problem, previous != Some(false)) {
            context.notices.send(Notice::StoreUnreadable { problem: problem.clone() });
        }
        self.report_map(context, reading);
        self.report_roster(context, reading.roster.as_ref().err());
        self.status.record_pass(pass, reading.notes.clone());
    }

    /// Reports members that a person has newly confirmed to be off.
    ///
    /// The worker learns of these confirmations only from the database.
    fn report_confirmations(&mut self, context: &WorkerContext, stored: &StoredState) {
        for (member, row) in &stored.members {
            let kind = row.valid_proof().map(|proof| proof.kind).filter(|kind| kind.rules().is_persons_word);
            if kind.is_some()
                && self.confirmed_off.insert(member.clone(), row.incarnation) != Some(row.incarnation)
            {
                context.notices.send(Notice::Fenced { member: member.clone(), kind });
            }
        }
    }

    fn report_members(&mut self, context: &WorkerContext, view: &ClusterView) {
        let is_first = self.member_statuses.is_empty();
        if self.cluster_readable.replace(true) != Some(true) {
            context.notices.send(Notice::ClusterReadable { members: view.members().len() });
        }
        for listed in view.members() {
            let previous = self.member_statuses.insert(listed.name.clone(), listed.status.clone());
            if previous.as_ref() == Some(&listed.status) || (is_first && listed.status.is_alive()) {
                continue;
            }
            let member = listed.name.clone();
            context.notices.send(match &listed.status {
                ListedStatus::Offline => {
                    Notice::GraceStarted { member, grace_period: context.config.limits.fence_after }
                }
                other => Notice::StatusChanged { member, status: Some(other.clone()) },
            });
        }
        self.member_statuses.retain(|member, _| {
            let is_listed = view.status(member).is_some();
            if !is_listed {
                context.notices.send(Notice::StatusChanged { member: member.clone(), status: None });
            }
            is_listed
        });
    }

    fn report_roster(&mut self, context: &WorkerContext, problem: Option<&String>) {
        if self.roster_problem.as_ref() != problem {
            self.roster_problem = problem.cloned();
            let notice = |problem| Notice::RosterUnusable { problem };
            context.notices.send(problem.cloned().map_or(Notice::RosterUsable, notice));
        }
    }

    /// Reports the first of the rounds with the agents that could not be sent.
    pub(super) fn on_round(&mut self, context: &WorkerContext, problem: Option<&String>) {
        let was_unsent = std::mem::replace(&mut self.is_round_unsent, problem.is_some());
        if let Some(problem) = problem.filter(|_| !was_unsent) {
            context.notices.send(Notice::AgentsUnreachable { problem: problem.clone() });
        }
    }

    fn report_map(&mut self, context: &WorkerContext, reading: &PassReading) {
        let map = match &reading.pass.map {
            MapState::Invalid => Err(reading.notes.map_problem.clone()),
            map => Ok(map.clone()),
        };
        if self.map.as_ref() == Some(&map) {
            return;
        }
        match &map {
            Ok(MapState::Valid(map)) => {
                context.hardware_health.retain_mapped(map);
                context.notices.send(Notice::MapValid { members: map.len() });
            }
            Err(problem) => {
                let problem = problem.clone().unwrap_or_else(|| "it cannot be read".into());
                context.notices.send(Notice::MapInvalid { problem });
            }
            Ok(_) => {}
        }
        self.map = Some(map);
    }

    /// Reports the result of a write.
    pub(super) fn on_write_ended(
        &mut self,
        context: &WorkerContext,
        supervisor: &Supervisor,
        write: &Write,
        result: &Result<Committed, CommitError>,
        audit: &[AuditRow],
    ) {
        match (write, result) {
            (Write::Intent(intent), Ok(_)) => {
                self.power_off_reading = None;
                self.power_off_sent_at = None;
                let (member, record) = (intent.member.clone(), intent.record);
                context.notices.send(match intent.means {
                    Means::Bmc(..) => Notice::IntentStored { member, record },
                    Means::Bar { boot, .. } => Notice::BarIntentStored { member, boot, record },
                });
            }
            (Write::Adopt(record), Ok(Committed::Record(Some(status)))) if status.is_open() => {
                self.power_off_reading = None;
                self.power_off_sent_at = None;
                if let Some(((member, _), way)) = supervisor.in_progress().zip(supervisor.way()) {
                    let (member, record) = (member.clone(), *record);
                    context.notices.send(match way {
                        Way::Bar => Notice::BarAdopted { member, record },
                        Way::PowerOff => Notice::PowerOffAdopted { member, record },
                    });
                }
            }
            (Write::Refused(refusals), Ok(_)) => {
                for refusal in refusals {
                    report_refusal(context, supervisor, refusal);
                }
            }
            _ => {}
        }
        self.report_audit(context, audit);
    }

    /// Reports the result of committing a power-off permit.
    pub(super) fn on_permit_ended(
        &mut self,
        context: &WorkerContext,
        supervisor: &Supervisor,
        audit: &[AuditRow],
        is_permitted: bool,
    ) {
        self.report_audit(context, audit);
        if let Some(((member, _), way)) =
            supervisor.in_progress().zip(supervisor.way()).filter(|_| is_permitted)
        {
            let member = member.clone();
            context.notices.send(match way {
                Way::Bar => Notice::BarPermitted { member },
                Way::PowerOff => Notice::PermitStored { member },
            });
        }
    }

    fn report_audit(&mut self, context: &WorkerContext, audit: &[AuditRow]) {
        for row in audit {
            self.status.record_audit_row(context.clock.boot(), row);
            context.metrics.record_audit_row(row);
            self.report_audit_row(context, row);
        }
    }

    fn report_audit_row(&mut self, context: &WorkerContext, row: &AuditRow) {
        let member = row.member.clone();
        let notice = match row.action {
            AuditAction::PowerOff => {
                let (Some(outcome), Some(reason), Some(_)) = (row.outcome, row.reason, row.record) else {
                    return;
                };
                let is_proven = row.sent && outcome == RecordOutcome::Success;
                if let Some(sent_at) = self.power_off_sent_at.take().filter(|_| is_proven) {
                    context.metrics.observe_power_off_duration(context.clock.boot().since(sent_at));
                }

                Notice::PowerOffEnded { member, outcome, reason }
            }
            AuditAction::Bar => {
                let Some((outcome, reason)) = row.outcome.zip(row.reason) else { return };
                Notice::BarEnded { member, outcome, reason }
            }
            AuditAction::Fenced => Notice::Fenced { member, kind: row.proof },
            AuditAction::BarPermitted => Notice::BarPermitted { member },
            AuditAction::Returned => Notice::Returned { member },
            AuditAction::ProofLapsed => Notice::ProofLapsed { member },
            AuditAction::ProofWithdrawn => Notice::ProofWithdrawn { member, reason: row.reason },
            AuditAction::BmcDistrusted => {
                // Correct the gauge: the reading that led to the distrust was first recorded as good.
                context.metrics.record_bmc_check(&member, false, (context.wall_clock)());

                Notice::Distrusted { member }
            }
            AuditAction::ConfirmedOff
            | AuditAction::BmcChecked
            | AuditAction::TakeoverPermitted
            | AuditAction::LocksTakenOver
            | AuditAction::MayRunTwice
            | AuditAction::DoubleRunEnded => return,
        };
        context.notices.send(notice);
    }

    /// Reports the BMC's answer to a power-off request, or why nothing was sent.
    pub(super) fn on_power_off_sent(
        &mut self,
        context: &WorkerContext,
        supervisor: &Supervisor,
        member: &MemberName,
        report: &SendReport,
    ) {
        self.status.record_send(supervisor, report);
        if report.may_have_been_sent() && self.power_off_sent_at.is_none() {
            self.power_off_sent_at = Some(report.began);
        }
        context.notices.send(Notice::PowerOffSent { member: member.clone(), answer: report.answer });
    }

    /// Reports a BMC reading, or why the BMC could not be opened or read.
    pub(super) fn on_bmc_read(
        &mut self,
        context: &WorkerContext,
        supervisor: &Supervisor,
        target: &Target,
        result: Result<&Reported, &BmcError>,
    ) {
        let member = target.member.clone();

        // Without a power-off in progress, the reading is a regular check.
        let is_check = !supervisor.is_switching_off(&member);
        let unverified = context.bmcs.unverified(target).into_iter();
        let notes: Vec<_> = unverified.map(|(subject, cause)| format!("; {subject}: {cause}")).collect();
        let (JudgedReading { power, reason, detail }, has_changed) =
            self.status.record_reading((context.clock.boot(), supervisor), target, result, &notes.concat());
        let should_notify = if is_check {
            context.metrics.record_bmc_check(&member, reason.is_none(), (context.wall_clock)());
            has_changed && reason.is_some()
        } else {
            let reading = (member.clone(), power);
            self.power_off_reading.replace(reading.clone()) != Some(reading)
        };
        if !should_notify {
            return;
        }
        context.notices.send(match (power, reason.filter(|_| is_check)) {
            (Ok(power), None) => Notice::PowerRead { member, power },
            (Err(reason), _) | (Ok(_), Some(reason)) => {
                Notice::BmcFailed { member, provider: target.entry.provider(), reason, detail }
            }
        });
    }
}

/// Records the health in a BMC reading, unless the reading is of another server. Reports a change.
pub(super) fn report_health(
    context: &WorkerContext,
    supervisor: &Supervisor,
    target: &Target,
    reported: &Reported,
    health: Option<Health>,
) {
    let member = &target.member;
    let facts = supervisor.world().and_then(|w| w.members.iter().find(|m| m.name == *member));
    let is_other_server = target.entry.identity.check(&reported.identity).is_err()
        || facts.is_some_and(|facts| facts.hardware == HardwareMatch::Different);
    // Only Redfish reports a health. A reading through the entry's other provider must not erase it.
    let has_redfish = target.entry.with_fallback().any(|entry| entry.provider() == Provider::Redfish);
    let may_be_other_provider = health.is_none() && has_redfish && target.entry.second.is_some();
    if !is_other_server && !may_be_other_provider && context.hardware_health.record(member, health) {
        context.notices.send(Notice::HealthChanged { member: member.clone(), health });
    }
}

fn report_refusal(context: &WorkerContext, supervisor: &Supervisor, refusal: &AuditedRefusal) {
    let verdict = supervisor.decision().and_then(|d| d.verdict(&refusal.member));
    let sentence = match (verdict, refusal.reasons.first()) {
        (Some(verdict), _) => verdict.describe(),
        (None, Some(reason)) => reason.sentence().to_owned(),
        (None, None) => return,
    };
    let (member, reasons) = (refusal.member.clone(), refusal.reasons.iter().copied().collect());
    context.notices.send(Notice::PowerOffRefused {
        member,
        reasons,
        sentence: with_bar_refusal(sentence, refusal),
    });
}
