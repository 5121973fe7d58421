//! Findings about Apelora's own hosts: which have not joined, and which lack the shared configuration.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_api::{Finding, FindingCode as Code, Level};
use apelora_sharing::{HostReport, REPORT_LIFETIME, Role, Shared};
use apelora_status::VERSION;
use apelora_status::foreign_text::{quotable, shell_quote};
use apelora_status::worker_report::WorkerReport;

use crate::facts::{Facts, LeaderView, Server};
use crate::findings::{Draft, call, finding};
use crate::text::Names;

/// How long the hosts may take to use a new version, and to report that.
const SPREADING_TIME: Duration = Duration::from_secs(20);

/// Returns `shared` with ages that change only when they pass a limit of this module.
pub(crate) fn with_coarse_ages(shared: &Shared) -> Shared {
    let coarse = |age: Duration, limits: &[Duration]| limits.iter().filter(|limit| age > **limit).sum();
    let mut shared = Shared { age: coarse(shared.age, &[SPREADING_TIME, REPORT_LIFETIME]), ..shared.clone() };
    shared.reports.values_mut().for_each(|reported| reported.age = coarse(reported.age, &[REPORT_LIFETIME]));
    shared
}

/// Whether the worker's host gets its BMC map and passwords from the shared configuration.
pub(crate) fn shares(facts: &Facts<'_>, worker: &WorkerReport) -> bool {
    let name = worker.host_name();
    facts.shared.is_some_and(|shared| shared.head.hosts.len() > 1 && shared.head.hosts.contains_key(name))
}

/// Whether `server` has not joined, although members do in this installation.
///
/// Elsewhere they may be unable to run the package, or get access by a file that Apelora does not see.
pub(crate) fn should_have_joined(facts: &Facts<'_>, server: &Server<'_>) -> bool {
    facts.shared.map(|shared| &shared.head.hosts).is_some_and(|hosts| {
        hosts.len() > 1
            && hosts.values().any(|host| host.is_member)
            && !hosts.contains_key(server.name.as_str())
    })
}

/// Names the members that have not joined, and those whose clean reboot may be powered off.
pub(crate) fn about_members(facts: &Facts<'_>) -> Vec<Finding> {
    let has_worker =
        |server: &Server<'_>| facts.workers.iter().any(|it| it.host.member.as_ref() == Some(server.name));
    let hosts = || facts.shared.into_iter().flat_map(|shared| &shared.head.hosts);
    let running = || facts.members().filter(|server| server.runs());
    let strangers = || running().filter(|server| hosts().all(|(name, _)| name != server.name.as_str()));
    let add = |names: &Names| format!("apelora host add {}", shell_quote(names.first()));
    let mut findings = Vec::new();

    let unlocked: Names =
        strangers().filter(|server| !has_worker(server)).map(|server| server.name).collect();
    let all: Names = strangers().map(|server| server.name).collect();
    let is_listed = |name: &str| facts.members().any(|server| server.name.as_str() == name);
    let report = |name: &str| facts.shared?.living(name);
    let unlisted =
        hosts().filter(|(name, host)| host.is_member && !is_listed(name) && report(name).is_some());
    let unlisted: Names = unlisted.map(|(name, _)| name).collect();
    if !unlisted.is_empty() && !all.is_empty() {
        let sentence = format!(
            "The cluster lists {all} and no longer {unlisted}, whose agent still runs. If a server was renamed, rename its host \
             too, and it keeps its BMC. A new server needs `{}` instead.",
            add(&all)
        );
        let command =
            format!("apelora host rename {} {}", shell_quote(unlisted.first()), shell_quote(all.first()));
        findings.push(finding(Code::NotJoined, sentence).about(&all).needing_person().with_command(command));
    } else if strangers().any(|server| should_have_joined(facts, server)) {
        let mut sentence = format!("{all} {} not joined Apelora.", all.pick("has", "have"));
        if !unlocked.is_empty() {
            sentence +=
                &format!(" A clean reboot of {unlocked} may be taken for a failure, and powered off.");
        }
        if unlocked != all {
            sentence += " A worker on a host that has not joined misses changed passwords, and its server changed accounts.";
        }
        let draft = finding(Code::NotJoined, sentence).about(&all).needing_person();
        findings.push(draft.with_command(add(&all)));
    } else if !unlocked.is_empty() && (facts.shared.is_some() || running().any(has_worker)) {
        let sentence = format!(
            "A clean reboot of {unlocked} may be powered off, unless you lock the power first or have given the \
             server access in shutdown.env. A server that has joined takes its own lock."
        );
        let command = if facts.shared.is_some() { add(&unlocked) } else { "apelora config share".to_owned() };
        let note = finding(Code::NoShutdownLock, sentence).at(Level::Protected);
        findings.push(note.about(&unlocked).with_command(command));
    }

    let lacks_unit =
        |server: &&Server<'_>| report(server.name.as_str()).is_some_and(|report| report.lacks_shutdown_unit);
    let names: Names = running().filter(lacks_unit).map(|server| server.name).collect();
    if !names.is_empty() {
        let sentence = format!(
            "A clean reboot of {names} may be powered off, because apelora-shutdown.service is not active there."
        );
        let draft = finding(Code::NoShutdownLock, sentence).about(&names).needing_person();
        findings.push(draft.with_command("systemctl enable --now apelora-shutdown"));
    }
    findings.into_iter().map(Finding::from).collect()
}

/// Names a version that is lost, and the hosts that are behind, edited or silent.
pub(crate) fn about_configuration(facts: &Facts<'_>) -> Vec<Finding> {
    // Without a majority, the database has only old reports.
    let Some(shared) = facts.shared.filter(|_| !matches!(facts.watch, LeaderView::Unknown(_))) else {
        return Vec::new();
    };
    let number = shared.head.number;
    let is_behind = |report: &HostReport| report.version < number && shared.age > SPREADING_TIME;
    let living = || shared.head.hosts.keys().filter_map(|name| Some((name, shared.living(name)?)));
    let mut findings = Vec::new();

    let newest = shared.newest_supplied().filter(|newest| *newest < number && shared.age > SPREADING_TIME);
    // Hosts cannot report during an outage, and take a moment afterwards.
    let has_all_reports = facts.watch.usable().is_some() && !facts.is_after_gap;
    let is_lost = has_all_reports || living().count() == shared.head.hosts.len();
    findings.extend(newest.map(|newest| {
        let sentence = format!(
            "No online host can supply version {number} of the configuration, so version {newest} is in use."
        );
        call(Code::ConfigurationUnavailable, &sentence)
            .needing_person_if(is_lost)
            .with_command("apelora audit list --action configuration.changed")
    }));
    for (name, report) in living() {
        let problem = report.problem.as_deref().map(|text| quotable(text.trim_end_matches('.')));
        let sentence = match problem {
            _ if is_behind(report) && newest.is_none_or(|newest| report.version < newest) => {
                let cause = problem.map(|text| format!(" It says: {text}.")).unwrap_or_default();
                format!(
                    "{name} uses version {} of the configuration, and {number} counts.{cause}",
                    report.version
                )
            }
            Some(problem) => format!("{name} cannot use the shared configuration: {problem}."),
            None => continue,
        };
        findings.push(call(Code::HostBehind, &sentence).with_command("apelora host list"));
    }
    let edited: Names = living().filter(|(_, report)| report.is_edited).map(|(name, _)| name).collect();
    if !edited.is_empty() {
        let sentence = format!("Shared files were edited on {edited}, and the other hosts do not have that.");
        findings.push(call(Code::HostEdited, &sentence).with_command("apelora config show"));
    }
    findings.extend(versions(shared));
    findings.extend(silent(facts, shared, has_all_reports));
    findings.into_iter().map(Finding::from).collect()
}

/// Names the hosts that have another version than this server, and an upgrade that has failed.
fn versions(shared: &Shared) -> Vec<Draft> {
    let living =
        || shared.head.hosts.iter().filter_map(|(name, host)| Some((name, host, shared.living(name)?)));
    let mut findings = Vec::new();
    for (name, _, report) in living() {
        let Some(problem) = &report.upgrade_problem else { continue };
        let (version, problem) = (quotable(&report.program), quotable(problem.trim_end_matches('.')));
        let cause =
            format!("The upgrade to {version} has failed on {name}, so {VERSION} stays in use: {problem}.");
        findings.push(call(Code::UpgradeFailed, &cause).with_command("apelora host list"));
    }
    let others: BTreeSet<_> =
        living().map(|(_, _, report)| &report.program).filter(|it| *it != VERSION).collect();
    for version in others {
        let hosts = || living().filter(|(_, _, report)| report.program == *version);
        let all: Names = hosts().map(|(name, ..)| name).collect();
        let idle: Names =
            hosts().filter(|(_, host, _)| host.role == Role::Worker).map(|(name, ..)| name).collect();
        let (has, remedy) = (all.pick("has", "have"), Code::OtherVersion.kind().remedy);
        let mut sentence = format!("{all} {has} Apelora {}, and {VERSION} is in use.", quotable(version));
        if !idle.is_empty() {
            sentence += &format!(" No server and no worker runs on {idle}.");
        }
        findings.push(
            finding(Code::OtherVersion, format!("{sentence} {remedy}")).with_command("apelora host list"),
        );
    }
    findings
}

/// Describes the hosts without a recent report.
fn silent(facts: &Facts<'_>, shared: &Shared, has_all_reports: bool) -> Vec<Draft> {
    let is_up = |name: &str| {
        let is_settled = |server: &Server<'_>| !server.status.is_some_and(|status| status.has_just_returned);
        match facts.members().find(|server| server.name.as_str() == name) {
            Some(server) => server.runs() && !server.is_in_planned_work() && is_settled(server),
            None => facts.workers.iter().any(|worker| worker.host.name == name),
        }
    };
    let is_silent = |name: &&String| {
        shared.living(name).is_none() && (shared.reports.contains_key(*name) || shared.age > REPORT_LIFETIME)
    };
    // A host that shares with nobody misses nothing.
    let hosts = shared.head.hosts.keys().filter(|_| shared.head.hosts.len() > 1);
    let (up, away): (Vec<_>, Vec<_>) = hosts.filter(is_silent).partition(|name| is_up(name));
    let (up, mut findings) = (Names::from_iter(up), Vec::new());
    if !up.is_empty() {
        let sentence =
            format!("The agent on {up} does not report, so changed passwords and accounts may not arrive.");
        let draft = match has_all_reports {
            true => call(Code::AgentSilent, &sentence),
            false => finding(Code::AgentSilent, format!("{sentence} That may pass after an outage.")),
        };
        findings.push(draft.with_command("apelora host list"));
    }
    let is_behind = |name: &&String| {
        shared.reports.get(*name).is_none_or(|last| last.report.version < shared.head.number)
    };
    let has_left = |name: &&String| {
        let is_listed = facts.members().any(|server| server.name.as_str() == name.as_str());
        shared.head.hosts[*name].is_member && !is_listed && facts.members().next().is_some()
    };
    let (gone, away): (Vec<_>, Vec<_>) = away.into_iter().partition(has_left);
    let behind: Names = away.into_iter().filter(is_behind).collect();
    if !behind.is_empty() {
        let (is, lacks) = (behind.is(), behind.pick("lacks", "lack"));
        let sentence = format!(
            "{behind} {is} away, and {lacks} the newest configuration. A host catches up when it is back."
        );
        findings.push(finding(Code::HostAway, sentence).with_command("apelora host list"));
    }
    for name in gone {
        let (what, command) = match shared.head.hosts[name].role {
            Role::Worker => {
                ("has a worker's place", format!("apelora host add NEW --replace {}", shell_quote(name)))
            }
            Role::Member => ("is a host of Apelora", format!("apelora host remove {}", shell_quote(name))),
        };
        let sentence = format!("{name} has left the cluster, and still {what}.");
        findings.push(finding(Code::HostLeft, sentence).with_command(command));
    }
    findings
}
