//! Sums the verdict up in a few sentences. They contain no running times, so they change only with the facts.

use std::collections::{BTreeMap, BTreeSet};

use apelora_api::{
    Activity, Finding, FindingCode as Code, Level, NetworkLease, ServerStatus, Status, Unarmed,
};
use apelora_fencing::ProofKind;
use apelora_fencing::recovery::RestartStep;
use apelora_status::condition::{Cause, Condition};
use apelora_status::instance::{InstanceStatus, PlanKind};

use crate::facts::{Facts, Server};
use crate::instances::Placed;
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
    let mut sentences = describe_servers(&failed);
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
            Ok(Code::ValveClosed) => sentences.push(describe_isolated(&names)),
            Ok(Code::IncusWaits) => sentences.push(format!("Incus waits on {names}.")),
            _ => {}
        }
    }
    let is_settled =
        off.0.len() == failed.len() && !has_code(Code::OtherFailure) && outcome.restarting.is_empty();
    match (off.is_empty(), status.protected) {
        _ if !is_settled && !sentences.is_empty() => {}
        (false, 0) => sentences.push("No other server is protected.".to_owned()),
        (true, _) if status.level == Level::Unknown => sentences.push(CANNOT_TELL.to_owned()),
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
        sentences.push(format!("{planned} {} in planned maintenance.", planned.is()));
        let on_planned =
            placed.iter().filter(|instance| planned.0.iter().any(|name| name == instance.member.as_str()));
        let waits = |instance: &&Placed<'_>| {
            instance.is_down() && !instance.status.needs_person && !instance.status.is_restarting()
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
            "The network lease has a problem.",
        ),
        (&[Code::RosterChanging], "The roster is being changed."),
        (&[Code::RosterOutdated], "The network lease has to be enabled again."),
        (&[Code::NoShutdownLock], "A clean reboot may be powered off."),
        (&[Code::BackupFailing], "The daily backup fails."),
        (&[Code::UnreplicatedBackup], "A backup may hold lost commits."),
        (&[Code::CertificateEnds], "A certificate has to be renewed."),
        (
            &[Code::ConfigurationUnavailable, Code::HostBehind, Code::HostEdited, Code::AgentSilent],
            "The hosts' configurations may differ.",
        ),
        (&[Code::TargetFailing], "Notifications are not reaching a target."),
    ] {
        let is_meant = |finding: &Finding| finding.needs_person && codes.iter().any(|it| finding.code == *it);
        sentences.extend(status.findings.iter().any(is_meant).then(|| sentence.to_owned()));
    }
    sentences.push(call_to_action(status).to_owned());
    sentences
}

/// Returns the sentence that ends every headline, and says whether action is required.
pub(crate) fn call_to_action(status: &Status) -> &'static str {
    let is_urgent =
        |finding: &Finding| finding.is_urgent() || (finding.needs_person && finding.level == Level::Unknown);
    let has_outage = status.findings.iter().any(|finding| finding.code == Code::RecentOutage);
    match status.level {
        _ if status.findings.iter().any(is_urgent) => "Action required.",
        Level::Down | Level::Unknown if status.needs_person => "No urgent action required yet.",
        Level::Down | Level::Unknown => "No action required yet.",
        _ if status.needs_person => "Action required, but not urgent.",
        Level::Protected if has_outage => "A cluster outage ended recently: check the instances.",
        Level::Protected | Level::AtRisk => "No action required.",
    }
}

/// Says what has happened to the failed servers. Those with the same state and cause share a sentence.
pub(crate) fn describe_servers(failed: &[&Server<'_>]) -> Vec<String> {
    let mut failed = failed.to_vec();
    failed.sort_by_key(|server| server.state());
    let groups = group(failed.iter().map(|server| (server.condition.summary(), server.name)));
    groups.iter().map(|(summary, names)| summary.sentence(names, names.0.len() > 1)).collect()
}

/// Says that the network lease has isolated `names`.
pub(crate) fn describe_isolated(names: &Names) -> String {
    Condition { is_isolated: true, ..Cause::Healthy.into() }.summary().sentence(names, names.0.len() > 1)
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
    let running = || placed.iter().filter(|it| it.status.is(Activity::Running));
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
    let proofs = || server.protected_by.iter().copied().map(ProofKind::rules);
    let mut without_bmc = proofs().filter(|proof| !proof.includes_off_reading);
    let has_restarts =
        |lease: &NetworkLease| lease.unarmed.as_ref().is_none_or(|why| *why != Unarmed::NothingToRestart);
    server.network_lease.as_ref().is_some_and(has_restarts)
        && proofs().any(|proof| proof.includes_off_reading)
        && !without_bmc.any(|proof| proof.stops_everything || server.past_valve.is_empty())
}

/// What ends the absence of the servers `off`, as a clause.
fn comeback(off: &Names, has_cut_off: bool) -> String {
    if has_cut_off { format!("{off} {} back", off.is()) } else { format!("you power on {off}") }
}

/// The instances that a failure concerns, by what has become of them.
#[derive(Default)]
pub(crate) struct Outcome {
    /// They run on another server.
    pub(crate) restarted: Names,
    /// The server of each of `restarted`.
    pub(crate) restarted_on: Vec<String>,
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
            off.flat_map(Server::instances).filter(|instance| instance.step == Some(RestartStep::Done));
        // An instance that has failed over twice is listed by both servers.
        let done: BTreeMap<_, _> =
            done.map(|instance| ((&instance.project, &instance.name), instance)).collect();
        let done = done.values().copied();
        let running = done.clone().filter(|instance| instance.is(Activity::Running));
        let restarted = running.clone().map(InstanceStatus::label).collect();
        let restarted_on =
            running.filter_map(|instance| Some(instance.location.as_ref()?.to_string())).collect();
        let left_stopped =
            done.filter(|instance| instance.is_left_stopped).map(InstanceStatus::label).collect();
        let mut outcome = Self { restarted, restarted_on, left_stopped, ..Self::default() };
        for instance in placed.iter().filter(|instance| instance.is_down()) {
            let server = failed.iter().find(|server| server.name == instance.member);
            let (status, is_off) = (instance.status, server.is_some_and(|server| server.is_off()));
            let list = match () {
                () if is_off && status.plan == PlanKind::Stay && instance.is_immovable() => {
                    outcome.awaited.insert(instance.member.to_string());
                    &mut outcome.waiting
                }
                () if server.is_some_and(|server| server.is_left_on()) => &mut outcome.left_on,
                () if status.needs_person || instance.is_held_up => &mut outcome.stuck,
                () if status.is_restarting()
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
        let Self { restarted, restarting, left_stopped, waiting, awaited, left_on, stuck, .. } = self;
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
