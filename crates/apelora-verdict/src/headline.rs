//! Sums the verdict up in a few sentences. They contain no running times, so they change only with the facts.

use std::collections::BTreeSet;

use apelora_api::{
    Activity, Finding, FindingCode as Code, Level, NetworkLease, OpenEnum, ServerStatus, Status, Unarmed,
};
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::{ProofKind, ReasonCode};
use apelora_status::condition::MemberState;
use apelora_status::document::PlanKind;

use crate::facts::{Facts, Server};
use crate::instances::{Placed, has_activity, is_restarting, label, step};
use crate::protection::Causes;
use crate::text::{Names, group};

pub(crate) const CANNOT_TELL: &str = "This host cannot tell whether the servers are protected.";

/// Composes the sentences of the headline of `status`, which is complete otherwise.
pub(crate) fn compose(
    facts: &Facts<'_>,
    placed: &[Placed<'_>],
    status: &Status,
    outlook: Option<String>,
) -> Vec<String> {
    let has_code = |code: Code| status.findings.iter().any(|finding| finding.code == code);
    let is_planned = |server: &Server<'_>| is_planned(status, server);
    let failed = failed_servers(facts, status);
    let off: Names = failed.iter().filter(|server| server.is_off()).map(|server| server.name).collect();
    let outcome = Outcome::of(facts, &failed, placed);
    let mut sentences = describe_servers(facts, &failed);
    let flapping: Names =
        facts.members().filter(|server| server.is_flapping()).map(|server| server.name).collect();
    sentences.extend(
        (!flapping.is_empty()).then(|| format!("{flapping} {} failing.", flapping.pick("keeps", "keep"))),
    );
    // Nothing was switched off there, so it may come back without being switched on.
    let has_cut_off = failed.iter().any(|server| server.is_cut_off());
    sentences.extend(outcome.describe(has_cut_off));
    for finding in &status.findings {
        let names = Names::from_iter(&finding.members);
        match finding.code.parse() {
            Ok(Code::ValveClosed) => {
                sentences.push(format!("{names} {} no network lease.", names.pick("has", "have")));
            }
            Ok(Code::IncusWaits) => sentences.push(format!("Incus waits on {names}.")),
            _ => {}
        }
    }
    let mut urgent = status.findings.iter().filter(|finding| finding.is_urgent());
    // "Until you switch it on" asks for a person already.
    let is_said =
        !has_cut_off && !outcome.waiting.is_empty() && outcome.stuck.is_empty() && outcome.left_on.is_empty();
    let calls =
        urgent.any(|finding| !is_said || finding.members.iter().any(|member| !off.0.contains(member)));
    let is_settled =
        off.0.len() == failed.len() && !has_code(Code::OtherFailure) && outcome.restarting.is_empty();
    match (off.is_empty(), status.protected) {
        _ if !is_settled && !sentences.is_empty() => {}
        (false, 0) if calls => sentences.push("No other server is protected.".to_owned()),
        (false, 0) if outcome.awaited.len() < off.0.len() => {
            sentences.push(format!("Until {}, a second failure needs you.", comeback(&off, has_cut_off)));
        }
        (false, 0) => sentences.push("Until then, a second failure needs you.".to_owned()),
        (true, _) if status.level() == Level::Unknown => sentences.push(CANNOT_TELL.to_owned()),
        _ => {
            sentences.push(count_protected(status));
            sentences.extend(outlook);
            let names: Names = status.servers.iter().filter(|it| needs_bmc(it)).map(|it| &it.name).collect();
            let depend = names.pick("depends on its BMC", "depend on their BMCs");
            sentences.extend((!names.is_empty()).then(|| format!("{names} {depend}.")));
        }
    }
    let planned: Names =
        facts.members().filter(|server| is_planned(server)).map(|server| server.name).collect();
    if !planned.is_empty() {
        sentences.push(format!("{planned} {} in planned work.", planned.is()));
        let on_planned =
            placed.iter().filter(|instance| planned.0.iter().any(|name| name == instance.member.as_str()));
        let waits = |instance: &&Placed<'_>| {
            instance.is_down() && !instance.status.needs_person && !is_restarting(instance.status)
        };
        let down: Names = on_planned.filter(waits).map(Placed::label).collect();
        sentences.extend((!down.is_empty()).then(|| format!("{down} {} down meanwhile.", down.is())));
        let stopped: Names = facts.members().flat_map(Server::stopped_by_evacuation).collect();
        sentences.extend((!stopped.is_empty()).then(|| format!("The evacuation has stopped {stopped}.")));
    }
    if has_code(Code::InstancesStarting) {
        sentences.push("Not all instances run yet.".to_owned());
    }
    let unusable = status.findings.iter().filter(|finding| finding.code == Code::BmcUnusable);
    let unusable = Names::from_iter(unusable.flat_map(|finding| &finding.members).collect::<BTreeSet<_>>());
    if !unusable.is_empty() {
        sentences.push(format!("The {} of {unusable} cannot be used.", unusable.pick("BMC", "BMCs")));
    }
    for (codes, sentence) in [
        (&[Code::BmcMapsDiffer][..], "The workers' BMC maps differ."),
        (&[Code::NotJoined], "Not every server has joined."),
        (
            &[Code::LeaseAgentSilent, Code::OutlivedBar, Code::PeersUnheard, Code::RosterUnusable],
            "The network lease has a fault.",
        ),
        (&[Code::RosterChanging], "The roster is being changed."),
        (&[Code::RosterOutdated], "The network lease has to be enabled again."),
        (&[Code::NoShutdownLock], "A clean reboot would be switched off."),
        (&[Code::BackupFailing], "The daily backup fails."),
        (&[Code::UnreplicatedBackup], "A backup may hold lost commits."),
        (&[Code::CertificateEnds], "A certificate has to be renewed."),
        (
            &[Code::ConfigurationUnavailable, Code::HostBehind, Code::HostEdited, Code::AgentSilent],
            "The hosts' configurations may differ.",
        ),
        (&[Code::TargetFailing], "Messages do not reach a target."),
    ] {
        let is_meant = |finding: &Finding| finding.needs_person && codes.iter().any(|it| finding.code == *it);
        sentences.extend(status.findings.iter().any(is_meant).then(|| sentence.to_owned()));
    }
    if calls {
        sentences.push("You are needed.".to_owned());
    } else if status.level() == Level::Protected {
        sentences.push(all_clear(status).to_owned());
    }
    sentences
}

/// Returns the closing sentence of a status whose level is `protected`.
pub(crate) fn all_clear(status: &Status) -> &'static str {
    if status.findings.iter().any(|finding| finding.code == Code::RecentOutage) {
        "A cluster outage ended recently: check the instances."
    } else {
        "Nothing is needed from you."
    }
}

pub(crate) fn count_protected(status: &Status) -> String {
    match (status.protected, status.servers.len()) {
        (protected, 1) => format!("{protected} of 1 server is protected."),
        (1, total) => format!("1 of {total} servers is protected."),
        (protected, total) => format!("{protected} of {total} servers are protected."),
    }
}

/// Counts the running instances that would restart if their server failed, unless all would.
pub(crate) fn count_restarts(causes: &Causes<'_>, placed: &[Placed<'_>]) -> Option<String> {
    let running = || placed.iter().filter(|it| has_activity(it.status, Activity::Running));
    let restarts = |it: &&Placed<'_>| {
        it.status.plan == PlanKind::Restart && causes.get(it.member).is_some_and(|server| server.covers(it))
    };
    let (count, all) = (running().filter(restarts).count(), running().count());
    let instances = if all == 1 { "instance" } else { "instances" };
    (count < all).then(|| format!("{count} of {all} running {instances} would restart after a failure."))
}

pub(crate) fn is_planned(status: &Status, server: &Server<'_>) -> bool {
    server.is_in_planned_work()
        && status.findings_about(server.name.as_str()).any(|finding| finding.code == Code::PlannedWork)
}

/// Returns the members that do not run, outside planned work.
pub(crate) fn failed_servers<'a, 'b>(facts: &'a Facts<'b>, status: &Status) -> Vec<&'a Server<'b>> {
    facts.members().filter(|server| !server.runs() && !is_planned(status, server)).collect()
}

/// Whether the network lease is on, and a restart of the server's instances still needs its BMC.
fn needs_bmc(server: &ServerStatus) -> bool {
    let proofs = || server.protected_by.iter().filter_map(OpenEnum::known).map(ProofKind::rules);
    let mut without_bmc = proofs().filter(|proof| !proof.includes_off_reading);
    let has_restarts =
        |lease: &NetworkLease| lease.unarmed.as_ref().is_none_or(|why| *why != Unarmed::NothingToRestart);
    server.network_lease.as_ref().is_some_and(has_restarts)
        && proofs().any(|proof| proof.includes_off_reading)
        && !without_bmc.any(|proof| proof.stops_everything || server.past_valve.is_empty())
}

/// What ends the absence of the servers `off`, as a clause.
fn comeback(off: &Names, has_cut_off: bool) -> String {
    if has_cut_off { format!("{off} {} back", off.is()) } else { format!("you switch {off} on") }
}

/// Says what has happened to the failed servers. Those in the same state share a sentence.
fn describe_servers(facts: &Facts<'_>, failed: &[&Server<'_>]) -> Vec<String> {
    let mut failed = failed.to_vec();
    failed.sort_by_key(|server| server.condition.state);
    group(failed.iter().map(|server| (predicate(facts, server), server.name)))
        .iter()
        .map(|((singular, plural), names)| format!("{names} {}.", names.pick(singular, plural)))
        .collect()
}

fn is_left_on(server: &Server<'_>) -> bool {
    server.condition.reason.as_deref() == Some(ReasonCode::NothingToRestart.as_str())
}

/// What is said about a failed server, in the singular and in the plural.
fn predicate(facts: &Facts<'_>, server: &Server<'_>) -> (&'static str, &'static str) {
    let condition = &server.condition;
    let is_distrusted = condition.reason.as_deref() == Some(ReasonCode::Distrusted.as_str());
    let has_lease = server.network_lease.is_some();
    match condition.state {
        _ if server.is_cut_off() => ("is cut off", "are cut off"),
        _ if server.is_off() => ("is off", "are off"),
        _ if is_left_on(server) => (
            "is Offline and is left on, since nothing would restart",
            "are Offline and are left on, since nothing would restart",
        ),
        MemberState::NotProvenOff if server.is_barred() || (has_lease && server.lacks_bmc()) => {
            ("is silent and not proven cut off", "are silent and not proven cut off")
        }
        MemberState::NotProvenOff => match server.status.and_then(|status| status.was_sent_power_off) {
            // Another server's power-off may have hit one whose BMC is distrusted.
            Some(false) if !is_distrusted => {
                ("is silent and was not switched off", "are silent and were not switched off")
            }
            Some(true) if is_distrusted => (
                "was sent a power-off, but another server went dark too",
                "were sent a power-off, but other servers went dark too",
            ),
            Some(true) => (
                "was sent a power-off, but is not proven off",
                "were sent a power-off, but are not proven off",
            ),
            Some(false) | None => ("is silent and not proven off", "are silent and not proven off"),
        },
        MemberState::BeingSwitchedOff if server.is_barred() => {
            ("failed and is being cut off", "failed and are being cut off")
        }
        MemberState::BeingSwitchedOff => {
            ("failed and is being switched off", "failed and are being switched off")
        }
        MemberState::Booting => ("may be booting", "may be booting"),
        MemberState::Unknown => ("is in an unknown state", "are in an unknown state"),
        _ if server.is_evacuated() => ("is evacuated and silent", "are evacuated and silent"),
        _ if server.is_locked && condition.may_be_booting => {
            ("is locked, and may be booting", "are locked, and may be booting")
        }
        // The lock counts before the leader has seen it.
        _ if server.is_locked => ("is silent and locked", "are silent and locked"),
        state if state == MemberState::Locked || facts.is_late(server) => ("is silent", "are silent"),
        _ if condition.reason.as_deref() == Some(ReasonCode::StillRuns.as_str()) => {
            ("is Offline in the cluster, but still runs", "are Offline in the cluster, but still run")
        }
        _ if condition.will_be_switched_off
            && (server.lacks_bmc() || (has_lease && server.has_failed_check())) =>
        {
            (
                "is silent, and will be cut off unless it comes back",
                "are silent, and will be cut off unless they come back",
            )
        }
        _ if condition.will_be_switched_off && has_lease => (
            "is silent, and will be switched off or cut off unless it comes back",
            "are silent, and will be switched off or cut off unless they come back",
        ),
        _ if condition.will_be_switched_off => (
            "is silent, and will be switched off unless it comes back",
            "are silent, and will be switched off unless they come back",
        ),
        _ if has_lease && server.lacks_bmc() => {
            ("is silent and cannot be cut off", "are silent and cannot be cut off")
        }
        _ => ("is silent and cannot be switched off", "are silent and cannot be switched off"),
    }
}

/// The instances that a failure concerns, by what has become of them.
#[derive(Default)]
pub(crate) struct Outcome {
    /// They run on another server.
    pub(crate) restarted: Names,
    pub(crate) restarting: Names,
    /// They ran, and were moved without a start.
    pub(crate) left_stopped: Names,
    /// They cannot move, and their server is off.
    waiting: Names,
    /// The servers of `waiting`.
    awaited: BTreeSet<String>,
    /// Their server is left on, so they may still run.
    pub(crate) left_on: Names,
    /// They are down for any other reason.
    stuck: Names,
}

impl Outcome {
    pub(crate) fn of(facts: &Facts<'_>, failed: &[&Server<'_>], placed: &[Placed<'_>]) -> Self {
        let off = facts.members().filter(|server| server.is_off());
        let done =
            off.flat_map(Server::instances).filter(|instance| step(instance) == Some(RestartStep::Done));
        let restarted =
            done.clone().filter(|instance| has_activity(instance, Activity::Running)).map(label).collect();
        let left_stopped = done.filter(|instance| instance.is_left_stopped).map(label).collect();
        let mut outcome = Self { restarted, left_stopped, ..Self::default() };
        for instance in placed.iter().filter(|instance| instance.is_down()) {
            let server = failed.iter().find(|server| server.name == instance.member);
            let (status, is_off) = (instance.status, server.is_some_and(|server| server.is_off()));
            let list = match () {
                () if is_off && status.plan == PlanKind::Stay && instance.is_immovable() => {
                    outcome.awaited.insert(instance.member.to_string());
                    &mut outcome.waiting
                }
                () if server.is_some_and(|server| is_left_on(server)) => &mut outcome.left_on,
                () if status.needs_person || instance.is_held_up => &mut outcome.stuck,
                () if is_restarting(status)
                    || (is_off && status.step.is_none() && status.plan == PlanKind::Restart) =>
                {
                    &mut outcome.restarting
                }
                () if server.is_some() => &mut outcome.stuck,
                // Planned work, or a server that is starting its instances.
                () => continue,
            };
            list.0.push(instance.label());
        }
        outcome
    }

    fn describe(&self, has_cut_off: bool) -> Vec<String> {
        let Self { restarted, restarting, left_stopped, waiting, awaited, left_on, stuck } = self;
        let comeback = comeback(&Names::from_iter(awaited), has_cut_off);
        let sentences = [
            (restarted, format!("{restarted} {} again.", restarted.pick("runs", "run"))),
            (restarting, format!("{restarting} {} being restarted.", restarting.is())),
            (left_stopped, format!("{left_stopped} {} left stopped.", left_stopped.is())),
            (stuck, format!("{stuck} {} down.", stuck.is())),
            (left_on, format!("{left_on} may be down.")),
            (waiting, format!("{waiting} {} down until {comeback}.", waiting.is())),
        ];
        sentences.into_iter().filter(|(names, _)| !names.is_empty()).map(|(_, sentence)| sentence).collect()
    }
}
