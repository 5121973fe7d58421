//! Builds the status document that the leader publishes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use apelora_fencing::bmc_map::{MapEntry, MapState};
use apelora_fencing::cluster_view::{ClusterView, NewConnection, SecondView};
use apelora_fencing::condition::{Condition, PowerLock, Situation};
use apelora_fencing::dry_run::{SETTING, SWITCH_SOURCE};
use apelora_fencing::proof::PowerState;
use apelora_fencing::status::{
    CheckStatus, InProgress, MapCondition, MapStatus, MappedStatus, MemberStatus, PassStatus, PowerStatus,
    SettingStatus, StatusDocument, ValueSource,
};
use apelora_fencing::stored_rows::{RecordStatus, StoredState};
use apelora_fencing::{BootTime, MemberName, OpenEnum, ReasonCode, Recovery, Supervisor, World};

use crate::config::WorkerConfig;
use crate::leadership::PassReading;

/// Result of the latest check of a BMC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastCheck {
    pub(crate) at: BootTime,
    /// Why the BMC check failed; `None` if it succeeded.
    pub(crate) reason: Option<ReasonCode>,
    /// A description of the BMC reading, or of the error.
    pub(crate) detail: String,
}

/// Collects the facts that the status document needs but the supervisor does not track.
#[derive(Debug, Default)]
pub(crate) struct StatusBuilder {
    /// The latest member list; absent when it could not be read.
    view: Option<ClusterView>,
    /// The member that supplied a second member list, to cross-check `view`.
    second: Option<MemberName>,
    /// Why the member list could not be read.
    problem: Option<String>,
    map: MapState,
    map_problem: Option<String>,
    map_warnings: Vec<String>,
    checks: BTreeMap<MemberName, LastCheck>,
    /// The latest known power state of each member, and when it was read.
    powers: BTreeMap<MemberName, (BootTime, PowerState)>,
    power_locks: BTreeMap<MemberName, PowerLock>,
    /// Why the latest power-off failed, for members that are down.
    failures: BTreeMap<MemberName, ReasonCode>,
}

/// The current state of the leader, from which one status document is built.
pub(crate) struct StatusInput<'a> {
    pub(crate) now: BootTime,
    /// The current time, as a duration since the Unix epoch.
    pub(crate) wall_clock: Duration,
    pub(crate) config: &'a WorkerConfig,
    pub(crate) supervisor: &'a Supervisor,
    /// The fencing rows from the most recent successful database read.
    pub(crate) stored: &'a StoredState,
    /// Whether the power-off in progress was sent.
    pub(crate) power_off_sent: bool,
    pub(crate) recovery: &'a Recovery,
}

impl StatusBuilder {
    /// Records the results of a pass.
    pub(crate) fn record_pass(&mut self, reading: &PassReading) {
        let pass = &reading.pass;
        self.problem = pass.view.as_ref().err().map(ToString::to_string);
        self.view = pass.view.as_ref().ok().cloned();
        self.second = match &pass.second {
            SecondView::Available(second) => Some(second.responder().clone()),
            SecondView::Missing => None,
        };
        self.map = pass.map.clone();
        self.map_problem = reading.map_problem.clone();
        self.map_warnings = reading.map_warnings.clone();
        self.power_locks.clone_from(&reading.power_locks);
        if let Some(view) = &self.view {
            self.failures.retain(|member, _| view.status(member).is_some_and(|status| !status.is_alive()));
        }
        if let MapState::Valid(map) = &self.map {
            self.checks.retain(|member, _| map.get(member).is_some());
        }
    }

    /// Records the result of a BMC check. Returns `true` for the first check, or if the failure reason
    /// changed.
    pub(crate) fn record_bmc_check(&mut self, member: &MemberName, check: LastCheck) -> bool {
        let reason = check.reason;
        let previous = self.checks.insert(member.clone(), check);
        previous.is_none_or(|previous| previous.reason != reason)
    }

    /// Records the power state of a member; `None` if it could not be read.
    pub(crate) fn record_power(&mut self, at: BootTime, member: &MemberName, power: Option<PowerState>) {
        match power {
            Some(power) => drop(self.powers.insert(member.clone(), (at, power))),
            None => drop(self.powers.remove(member)),
        }
    }

    /// Records the end of a power-off; `failure` is `None` if the member is proven off.
    pub(crate) fn record_power_off(&mut self, member: &MemberName, failure: Option<ReasonCode>) {
        match failure {
            Some(reason) => drop(self.failures.insert(member.clone(), reason)),
            None => drop(self.failures.remove(member)),
        }
    }

    /// Builds the status document.
    pub(crate) fn build(&self, input: &StatusInput<'_>) -> StatusDocument {
        let StatusInput { now, config, supervisor, .. } = *input;
        let mut members = supervisor.decision().map(MemberStatus::from_decision).unwrap_or_default();
        let mut forecasts = input.recovery.forecasts(now, supervisor);
        for status in &mut members {
            status.forecast = forecasts.remove(&status.member);
            status.check = self.checks.get(&status.member).map(|check| check.status(now));
            status.power = self.powers.get(&status.member).map(|(at, power)| PowerStatus {
                age_ms: millis(now.since(*at)),
                state: OpenEnum::Known(*power),
            });
            status.answers = supervisor.member(&status.member).answers();
            status.may_be_returning = supervisor.member(&status.member).may_be_returning(now);
            status.instances = input.recovery.instances(now, supervisor, &status.member);
            status.condition = self.condition(input, status);
        }
        let in_progress = supervisor.in_progress();
        StatusDocument {
            worker: config.host.clone(),
            dry_run: supervisor.is_dry_run(),
            pass: supervisor
                .world()
                .zip(supervisor.decided_at())
                .map(|(world, at)| self.pass_status(now, (at, supervisor.listed_at()), world)),
            in_progress: in_progress.map(|(member, record)| InProgress { member: member.clone(), record }),
            map: self.map_status(),
            members,
            settings: settings(config, input.stored.enabled),
            lease_problems: supervisor.lease_problems(),
        }
    }

    /// Returns a member's condition: the state and explanation that operators see.
    fn condition(&self, input: &StatusInput<'_>, status: &MemberStatus) -> Option<Condition> {
        let StatusInput { now, supervisor, .. } = *input;
        let member = &status.member;
        let world = supervisor.world()?;
        let power_off = supervisor.in_progress().filter(|(target, _)| *target == member).map(|_| {
            let open = input.stored.open.as_ref().filter(|open| open.member == *member);
            let is_sent = input.power_off_sent || open.is_some_and(|open| open.status == RecordStatus::Sent);
            if is_sent { RecordStatus::Sent } else { RecordStatus::Intent }
        });
        let obstacle = input.recovery.obstacle(now, supervisor, member);
        let situation = Situation {
            world,
            facts: world.members.iter().find(|facts| facts.name == *member)?,
            verdict: supervisor.decision()?.verdict(member)?,
            row: input.stored.members.get(member),
            age: supervisor.decided_at().map(|at| now.since(at)).unwrap_or_default(),
            heartbeat: self.view.as_ref().and_then(|view| Some(view.listed(member)?.heartbeat?.age)),
            power_off,
            last_failure: self
                .failures
                .get(member)
                .copied()
                .filter(|it| *it != ReasonCode::DryRun || supervisor.is_dry_run()),
            retries: supervisor.member(member).retries(),
            obstacle: obstacle.as_ref(),
            instances: &status.instances,
            check: status.check.as_ref(),
            lock: self.power_locks.get(member),
            dry_run: supervisor.is_dry_run(),
            now: input.wall_clock,
        };
        Some(situation.condition())
    }

    fn pass_status(
        &self,
        now: BootTime,
        (judged_at, listed_at): (BootTime, BootTime),
        world: &World,
    ) -> PassStatus {
        PassStatus {
            age_ms: millis(now.since(judged_at)),
            responder: self.view.as_ref().map(|view| view.responder().clone()),
            second: self.second.clone(),
            problem: self.problem.clone(),
            refuses_certificate: world.connection == NewConnection::Certificate,
            list_age_ms: millis(now.since(listed_at)),
            world: world.clone(),
        }
    }

    fn map_status(&self) -> MapStatus {
        let (condition, map) = match &self.map {
            MapState::Absent => (MapCondition::None, None),
            MapState::Invalid => (MapCondition::Invalid, None),
            MapState::Valid(map) => (MapCondition::Valid, Some(map)),
        };
        let entries = map.into_iter().flat_map(|map| map.iter());
        let mut warnings = self.map_warnings.clone();
        if let (Some(map), Some(view)) = (map, &self.view) {
            for (member, _) in map.iter().filter(|(member, _)| view.status(member).is_none()) {
                warnings.push(format!(
                    "The map names {member}, which is not a member of the cluster: correct or remove the entry."
                ));
            }
            for listed in view.members().iter().filter(|listed| map.get(&listed.name).is_none()) {
                warnings.push(format!("The map does not name {}: it cannot be switched off.", listed.name));
            }
        }
        MapStatus {
            condition,
            sha256: map.map(|map| map.sha().to_string()),
            problem: self.map_problem.clone(),
            warnings,
            members: entries.map(|(member, entry)| mapped_status(member, entry)).collect(),
        }
    }
}

impl LastCheck {
    fn status(&self, now: BootTime) -> CheckStatus {
        CheckStatus {
            age_ms: millis(now.since(self.at)),
            reason: self.reason.map(OpenEnum::Known),
            detail: self.detail.clone(),
        }
    }
}

fn mapped_status(member: &MemberName, entry: &MapEntry) -> MappedStatus {
    MappedStatus {
        member: member.clone(),
        provider: OpenEnum::Known(entry.provider()),
        target: entry.target(),
        uuid: entry.identity.uuid().map(|uuid| uuid.to_string()),
        secrets: entry.secrets().map(|name| name.as_str().to_owned()).collect(),
    }
}

/// Converts a duration to whole milliseconds.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the worker's settings, with the value of `dry_run` that is in force while the switch is `enabled`.
fn settings(config: &WorkerConfig, enabled: Option<bool>) -> Vec<SettingStatus> {
    let (mut settings, mode) = (config.effective_settings.clone(), config.own_mode());
    if let Some(setting) = settings.iter_mut().find(|setting| setting.name == SETTING) {
        setting.value = u8::from(mode.is_dry_run(enabled)).to_string();
        if config.dry_run {
            setting.source = OpenEnum::Known(ValueSource::Flag);
        } else if mode.is_overridden(enabled) {
            setting.source = SWITCH_SOURCE.into();
        }
    }
    settings
}

/// Returns a string that changes whenever `status` changes in a way that operators should see at once.
///
/// Fields that only measure elapsed time are left out.
pub(crate) fn change_key(status: &StatusDocument) -> String {
    let mut change_key = String::new();
    if let Some(pass) = &status.pass {
        let _ = write!(change_key, "{:?} {:?};", pass.problem, pass.world.open);
        for member in &pass.world.members {
            let _ = write!(change_key, "{} {:?} {:?};", member.name, member.status, member.proof);
        }
    }
    let _ = write!(
        change_key,
        "{};{:?};{:?};{:?};",
        status.dry_run, status.settings, status.in_progress, status.map
    );
    for member in &status.members {
        let reasons: Vec<_> = member.guards.iter().map(|guard| &guard.reason).collect();
        let check = member.check.as_ref().map(|check| (&check.reason, &check.detail));
        let power = member.power.as_ref().map(|power| &power.state);
        let _ = write!(change_key, "{:?} ", member.forecast);
        // During a failure, the condition's sentence counts seconds, so the key changes with every pass.
        let condition = member.condition.as_ref().map(|condition| &condition.sentence);
        let _ = write!(
            change_key,
            "{} {} {reasons:?} {check:?} {power:?} {condition:?} {:?} {:?};",
            member.member, member.action, member.health, member.instances
        );
    }
    change_key
}
