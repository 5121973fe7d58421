//! Builds the status document from the two machines, and from the facts that they do not keep.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apelora_fencing::bmc_map::{MapEntry, MapState};
use apelora_fencing::cluster_view::{ClusterView, NewConnection, SecondView};
use apelora_fencing::decision_input::HardwareMatch;
use apelora_fencing::proof::{PowerState, Reported, SendReport};
use apelora_fencing::stored_rows::{RecordStatus, StoredState};
use apelora_fencing::time::millis;
use apelora_fencing::write::{AuditAction, AuditRow, RecordOutcome};
use apelora_fencing::{BootTime, Incarnation, MemberName, ReasonCode, RecordId};
use apelora_leader::event::{BmcError, Pass, Target};
use apelora_leader::supervisor::MemberView;
use apelora_leader::{Recovery, Supervisor};
use apelora_status::document::{
    CheckStatus, InProgress, MapCondition, MapStatus, MappedStatus, MemberStatus, PassStatus, PowerStatus,
    StatusDocument,
};
use apelora_status::text::{Describe, ReasonText as _};
use apelora_status::{Product, storage_lease};

use crate::forecast::forecasts;
use crate::instances::away::away_instances;
use crate::instances::{instances, stopped_by_evacuation};
use crate::network_lease::network_lease_status;
use crate::situation::Situation;

/// How long after a member its worker and its database server may need to be back.
const SETTLING_TIME: Duration = Duration::from_secs(120);

/// What a pass has read only for people. It affects no decision.
#[derive(Clone, Debug, Default)]
pub struct PassNotes {
    /// Why the BMC map is invalid.
    pub map_problem: Option<String>,
    /// Warnings about a valid BMC map.
    pub map_warnings: Vec<String>,
    /// The program that has answered; `None` if none has.
    pub product: Option<Product>,
}

/// What a reading of a BMC shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JudgedReading {
    /// The power state of the member's server, or why the reading does not show it.
    pub power: Result<PowerState, ReasonCode>,
    /// Why a power-off would fail.
    pub reason: Option<ReasonCode>,
    /// A description of the reading, or of the error.
    pub detail: String,
}

/// Keeps what the status document needs and the machines do not track.
#[derive(Clone, Debug, Default)]
pub struct StatusBuilder {
    /// The latest member list; absent when it could not be read.
    view: Option<ClusterView>,
    /// The member that supplied a second member list, to cross-check `view`.
    second: Option<MemberName>,
    /// Why the member list could not be read.
    problem: Option<String>,
    /// The rows of the latest pass that could read them.
    stored: StoredState,
    map: MapState,
    notes: PassNotes,
    /// The latest reading of each BMC, and when it ended.
    checks: BTreeMap<MemberName, (BootTime, JudgedReading)>,
    /// The latest known power state of each member, and when it was read.
    powers: BTreeMap<MemberName, (BootTime, PowerState)>,
    /// Why the latest power-off failed, for members that are down.
    failures: BTreeMap<MemberName, ReasonCode>,
    /// The latest power-off that may have been sent.
    sent: Option<RecordId>,
    /// The members that may have been sent a power-off since they were last listed as alive.
    switched: BTreeSet<MemberName>,
}

impl StatusBuilder {
    /// Records the results of a pass.
    pub fn record_pass(&mut self, pass: &Pass, notes: PassNotes) {
        self.problem = pass.view.as_ref().err().map(Describe::describe);
        self.view = pass.view.as_ref().ok().cloned();
        self.second = match &pass.second {
            SecondView::Available(second) => Some(second.responder().clone()),
            SecondView::Missing => None,
        };
        let product = notes.product.or(self.notes.product);
        (self.map, self.notes) = (pass.map.clone(), PassNotes { product, ..notes });
        if let Some(stored) = &pass.stored {
            self.stored.clone_from(stored);
        }
        if let Some(view) = &self.view {
            let is_away = |member: &MemberName| view.status(member).is_some_and(|status| !status.is_alive());
            self.failures.retain(|member, _| is_away(member));
            self.switched.retain(is_away);
        }
        if let MapState::Valid(map) = &self.map {
            self.checks.retain(|member, _| map.get(member).is_some());
        }
    }

    /// Judges and records a reading, or the error of a BMC. `note` is added to the description of a good one.
    ///
    /// Also returns whether this is the BMC's first reading, or its reason has changed.
    pub fn record_reading(
        &mut self,
        (now, supervisor): (BootTime, &Supervisor),
        target: &Target,
        result: Result<&Reported, &BmcError>,
        note: &str,
    ) -> (JudgedReading, bool) {
        let reading = judge(supervisor, target, result, note);
        match reading.power {
            Ok(power) => drop(self.powers.insert(target.member.clone(), (now, power))),
            Err(_) => drop(self.powers.remove(&target.member)),
        }
        let before = self.checks.insert(target.member.clone(), (now, reading.clone()));
        let has_changed = before.is_none_or(|(_, before)| before.reason != reading.reason);
        (reading, has_changed)
    }

    /// Records the answer to a request of the power-off in progress.
    pub fn record_send(&mut self, supervisor: &Supervisor, report: &SendReport) {
        if report.may_have_been_sent() {
            self.sent = supervisor.in_progress().map(|(_, record)| record);
            self.switched.extend(supervisor.in_progress().map(|(member, _)| member.clone()));
        }
    }

    /// Records an audit row that this worker has written.
    pub fn record_audit_row(&mut self, now: BootTime, row: &AuditRow) {
        match (row.action, row.reason) {
            (_, Some(reason)) if row.record.is_some() && row.outcome.is_some() => match row.outcome {
                Some(RecordOutcome::Success) => drop(self.failures.remove(&row.member)),
                _ => drop(self.failures.insert(row.member.clone(), reason)),
            },
            // The reading that led to the distrust was first recorded as good.
            (AuditAction::BmcDistrusted, reason) => {
                let detail =
                    reason.map_or_else(|| power_detail(PowerState::Off), |it| it.sentence().to_owned());
                let reading = JudgedReading::failed(reason.unwrap_or(ReasonCode::Distrusted), detail);
                self.checks.insert(row.member.clone(), (now, reading));
            }
            _ => {}
        }
    }

    /// Builds the document, without the worker's name and settings and the members' health.
    pub fn build(&self, now: BootTime, supervisor: &Supervisor, recovery: &Recovery) -> StatusDocument {
        let mut forecasts = forecasts(recovery.view(now, supervisor));
        let names = supervisor.world().into_iter().flat_map(|world| &world.members).map(|facts| &facts.name);
        let members = names.filter_map(|name| self.member(now, supervisor, recovery, name));
        let pass = supervisor.world().zip(supervisor.decided_at()).map(|(world, decided_at)| PassStatus {
            age_ms: millis(now.since(decided_at)),
            responder: self.view.as_ref().map(|view| view.responder().clone()),
            second: self.second.clone(),
            // The supervisor may have skipped the first pass that had a list again.
            problem: self.problem.clone().or_else(|| {
                (!world.view.readable).then(|| "its latest decision had no member list".to_owned())
            }),
            refuses_certificate: world.connection == NewConnection::Certificate,
            list_age_ms: millis(now.since(supervisor.listed_at())),
            world: world.clone(),
        });
        StatusDocument {
            version: apelora_status::VERSION.to_owned(),
            worker: String::new(),
            dry_run: supervisor.is_dry_run(),
            pass,
            in_progress: supervisor
                .in_progress()
                .map(|(member, record)| InProgress { member: member.clone(), record }),
            map: self.map_status(),
            members: members
                .map(|it| MemberStatus { forecast: forecasts.remove(&it.member), ..it })
                .collect(),
            settings: Vec::new(),
            lease_problems: storage_lease_problems(supervisor),
            roster_problem: None,
            layout: Default::default(),
            capacity: recovery.view(now, supervisor).capacity().cloned(),
            product: self.notes.product.unwrap_or_default(),
        }
    }

    /// Describes one member of the latest pass, without its forecast.
    pub fn member(
        &self,
        now: BootTime,
        supervisor: &Supervisor,
        recovery: &Recovery,
        name: &MemberName,
    ) -> Option<MemberStatus> {
        let (world, verdict, member) =
            (supervisor.world()?, supervisor.decision()?.verdict(name)?, supervisor.member(name));
        let check = self.checks.get(name).map(|(at, reading)| CheckStatus {
            age_ms: millis(now.since(*at)),
            reason: reading.reason,
            detail: reading.detail.clone(),
        });
        let power_off = supervisor.in_progress().filter(|(target, _)| *target == name).map(|(_, record)| {
            let open = self.stored.open.as_ref().filter(|open| open.member == *name);
            let is_sent =
                self.sent == Some(record) || open.is_some_and(|open| open.status == RecordStatus::Sent);
            if is_sent { RecordStatus::Sent } else { RecordStatus::Intent }
        });
        let obstacle = recovery.obstacle(now, supervisor, name);
        let recovery = recovery.view(now, supervisor);
        let (instances, dry_run) = (instances(recovery, name), supervisor.is_dry_run());
        let was_sent = self.switched.contains(name);
        let network_lease = network_lease_status(supervisor, now, name);
        let situation = Situation {
            world,
            facts: world.members.iter().find(|facts| facts.name == *name)?,
            verdict,
            row: self.stored.members.get(name),
            age: now.since(supervisor.decided_at()?),
            heartbeat: self.view.as_ref().and_then(|view| Some(view.listed(name)?.heartbeat?.age)),
            power_off: power_off.filter(|_| supervisor.is_switching_off(name)),
            was_sent,
            is_untouched: power_off.is_none() && !was_sent,
            last_failure: self.failures.get(name).copied().filter(|it| *it != ReasonCode::DryRun || dry_run),
            retries: member.retries(),
            obstacle: obstacle.as_ref(),
            absence: member.absence(now),
            needs_restore: member.needs_restore(now),
            blocked_for: recovery
                .proof(name)
                .and_then(|proof| proof.blocked_since)
                .map(|since| now.since(since)),
            instances: &instances,
            check: check.as_ref().filter(|_| !member.is_check_outdated()),
            reboot: network_lease.as_ref().and_then(|lease| lease.reboot),
            has_storage_lease: supervisor
                .settings()
                .storage_leases
                .members
                .get(name)
                .is_some_and(|host| host.watchdog),
            dry_run,
            product: self.notes.product.unwrap_or_default(),
        };
        let (condition, failure) = (situation.condition(), situation.failure());
        // A power-off may take effect after its member was listed as Online once more.
        let is_known_unsent = member.alive_at().is_some() && situation.facts.last_send.is_none();
        let power = |(at, power): &(BootTime, PowerState)| PowerStatus {
            age_ms: millis(now.since(*at)),
            state: *power,
        };
        Some(MemberStatus {
            member: name.clone(),
            condition,
            action: verdict.action,
            failure,
            guards: verdict.findings.to_vec(),
            check,
            power: self.powers.get(name).map(power),
            health: None,
            answers: member.answers(),
            has_stopped_answering: member.has_stopped_answering(),
            may_be_returning: member.may_be_returning(now),
            has_just_returned: has_just_returned(member, now),
            was_sent_power_off: (was_sent || is_known_unsent).then_some(was_sent),
            instances,
            forecast: None,
            network_lease,
            away: away_instances(recovery, name),
            stopped_by_evacuation: stopped_by_evacuation(recovery, name),
        })
    }

    fn map_status(&self) -> MapStatus {
        let (condition, map) = match &self.map {
            MapState::Absent => (MapCondition::None, None),
            MapState::Invalid => (MapCondition::Invalid, None),
            MapState::Valid(map) => (MapCondition::Valid, Some(map)),
        };
        let entries = map.into_iter().flat_map(|map| map.iter());
        MapStatus {
            condition,
            sha256: map.map(|map| map.sha().to_string()),
            problem: self.notes.map_problem.clone(),
            warnings: self.notes.map_warnings.clone(),
            members: entries.map(|(member, entry)| mapped_status(member, entry)).collect(),
        }
    }
}

/// Whether the member has come back so recently that its other services may still be starting.
fn has_just_returned(member: MemberView<'_>, now: BootTime) -> bool {
    let was_away = member.row().is_some_and(|row| row.incarnation > Incarnation(1));
    let back_at = member.returned_at().filter(|_| was_away).max(member.booted_at());
    member.is_up() && back_at.is_some_and(|at| now.since(at) < SETTLING_TIME)
}

/// Returns the lockspaces whose leases are unusable, or whose locks cannot be taken over.
pub fn storage_lease_problems(supervisor: &Supervisor) -> Vec<storage_lease::LockspaceProblem> {
    // Leases are observed only together with the member list.
    let Some(view) = supervisor.view() else { return Vec::new() };
    let names = view.members().iter().map(|listed| &listed.name);
    let running: Vec<_> = names.filter(|name| supervisor.member(name).is_up()).collect();
    let settings = supervisor.settings();
    storage_lease::problems(
        supervisor.storage_leases(),
        &settings.storage_leases,
        &running,
        settings.take_over_locks,
    )
}

fn mapped_status(member: &MemberName, entry: &MapEntry) -> MappedStatus {
    MappedStatus {
        member: member.clone(),
        provider: entry.provider(),
        target: entry.target(),
        uuid: entry.identity.uuid().map(|uuid| uuid.to_string()),
        secrets: entry.secrets().map(|name| name.as_str().to_owned()).collect(),
    }
}

impl JudgedReading {
    const fn failed(reason: ReasonCode, detail: String) -> Self {
        Self { power: Err(reason), reason: Some(reason), detail }
    }
}

fn judge(
    supervisor: &Supervisor,
    target: &Target,
    result: Result<&Reported, &BmcError>,
    note: &str,
) -> JudgedReading {
    let reported = match result {
        Ok(reported) => reported,
        Err(error) => return JudgedReading::failed(error.reason, error.detail.clone()),
    };
    if let Err(mismatch) = target.entry.identity.check(&reported.identity) {
        return JudgedReading::failed(mismatch.reason(), mismatch.describe());
    }
    let facts = supervisor.world().and_then(|world| world.members.iter().find(|it| it.name == target.member));
    // Without a power-off in progress, the reading is a regular check.
    let is_check = !supervisor.is_switching_off(&target.member);
    let reads = power_detail(reported.power);
    match reported.power {
        _ if is_check && facts.is_some_and(|facts| facts.hardware == HardwareMatch::Different) => {
            let detail = "the member's own hardware UUID is not the mapped one".to_owned();
            JudgedReading::failed(ReasonCode::HardwareMismatch, detail)
        }
        PowerState::Off if is_check && facts.is_some_and(|facts| facts.distrusted) => {
            JudgedReading::failed(ReasonCode::Distrusted, reads)
        }
        PowerState::Unknown if is_check => {
            JudgedReading::failed(ReasonCode::PowerStateUnknown, reported.detail.clone())
        }
        power => {
            // Every reading repeats the obstacle that the latest check found.
            let detail = match reported.obstacle {
                Some(_) => format!("{reads}, but a power-off would fail: {}", reported.detail),
                None => reads + note,
            };
            JudgedReading { power: Ok(power), reason: reported.obstacle, detail }
        }
    }
}

fn power_detail(power: PowerState) -> String {
    format!("the mapped server reads {}", power.as_str())
}
