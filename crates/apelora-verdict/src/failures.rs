//! Answers whether anything is down now: servers that have failed or are in planned work, and their instances.

use apelora_api::{Activity, Finding, FindingCode as Code, FindingKind, Level, NetworkLease};
use apelora_fencing::ReasonCode;
use apelora_fencing::condition::MemberState;
use apelora_fencing::foreign_text::shell_quote;
use apelora_fencing::status::InstanceStatus;

use crate::facts::{Facts, Server};
use crate::findings::{Draft, call, finding};
use crate::instances::{Placed, has_activity, is_restarting, label};
use crate::text::Names;

pub(crate) fn findings(facts: &Facts<'_>, placed: &[Placed<'_>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for server in &facts.servers {
        let name = Names::from_iter([server.name]);
        let is_own =
            |instance: &&Placed<'_>| instance.member == server.name && !is_restarting(instance.status);
        let down: Names =
            placed.iter().filter(is_own).filter(|own| own.is_down()).map(Placed::label).collect();
        let drafts =
            [about_server(server, &down), about_instances(server, &down), about_overdue_work(server)];
        let command = || format!("apelora member show {}", shell_quote(server.name.as_str()));
        findings.extend(
            drafts.into_iter().flatten().map(|draft| draft.about(&name).with_command(command()).into()),
        );
    }
    findings
}

/// Describes a server that does not simply run. `down` names the instances that are down on it.
fn about_server(server: &Server<'_>, down: &Names) -> Option<Draft> {
    let (name, condition) = (server.name, &server.condition);
    let explanation = format!("{name}: {}.", condition.unlabelled.as_ref().unwrap_or(&condition.sentence));
    let is_recovering =
        condition.state == MemberState::RestartingElsewhere || server.instances().iter().any(is_restarting);
    let may_be_down = |own: &InstanceStatus| {
        has_activity(own, Activity::Down)
            || (own.location.as_ref() == Some(name) && has_activity(own, Activity::Unknown))
    };
    let (level, sentence) = match condition.state {
        MemberState::NotAMember => return None,
        _ if server.is_off() => {
            let has_down = condition.needs_person || is_recovering || (!down.is_empty() && !server.is_locked);
            if server.is_locked && !has_down {
                return Some(planned_work(server, down));
            }
            let level = if has_down { Level::Down } else { Level::AtRisk };
            // The finding `barred` says when it reboots.
            let is_back = server.network_lease.as_ref().is_some_and(NetworkLease::tells_reboot);
            let needs_person = condition.needs_person || !(has_down || is_back);
            let advice = if condition.reason.as_deref() == Some(ReasonCode::DryRun.as_str()) {
                " To restart them, end the dry run: `apelora enable`."
            } else if is_back {
                " It is on the network again."
            } else if needs_person && !is_recovering && server.is_cut_off() {
                " Nothing was switched off. If it has power, it reboots itself within three minutes of reaching the others, \
                 unless it is locked; otherwise repair it and switch it on."
            } else if needs_person && !is_recovering {
                &format!(" {}", Code::ProvenOff.kind().remedy)
            } else {
                ""
            };
            let draft = in_state(condition.state, format!("{explanation}{advice}")).at(level);
            return Some(draft.needing_person_if(needs_person));
        }
        _ if server.is_flapping() => {
            let level = if server.runs() { Level::AtRisk } else { Level::Down };
            return Some(finding(Code::Flapping, explanation).at(level).needing_person());
        }
        MemberState::BeingSwitchedOff => (Level::Down, explanation),
        // Its brief form lacks the reason of the lock, which is not Apelora's text.
        MemberState::Silent
            if server.is_evacuated() && server.is_locked && condition.needs_person && !down.is_empty() =>
        {
            (Level::Down, format!("{name}: {}.", condition.brief.as_deref().unwrap_or("silent")))
        }
        _ if server.is_in_planned_work() => return Some(planned_work(server, down)),
        _ if server.runs() => return None,
        MemberState::Booting
            if down.is_empty() && !is_recovering && !server.instances().iter().any(may_be_down) =>
        {
            (Level::AtRisk, explanation)
        }
        MemberState::Silent
            if server.status.is_some_and(|status| status.may_be_returning) && !server.is_evacuated() =>
        {
            let sentence =
                format!("{name} is Offline, but reaches the cluster's database. It may be coming back.");
            return Some(finding(Code::Silent, sentence));
        }
        // The cluster never lists an evacuated server as Offline, and such servers are often switched off.
        MemberState::Silent
            if server.is_evacuated() && down.is_empty() && !is_recovering && !condition.needs_person =>
        {
            return Some(call(Code::EvacuatedAndSilent, &explanation));
        }
        _ => (Level::Down, explanation),
    };
    Some(in_state(condition.state, sentence).at(level).needing_person_if(condition.needs_person))
}

/// Begins the finding about a failed server, whose code is the name of its state.
fn in_state(state: MemberState, sentence: String) -> Draft {
    let code = state.as_str();
    Draft::new(FindingKind { code, ..code.parse().unwrap_or(Code::Unknown).kind() }, sentence)
}

/// Describes planned work without the reason that a person gave, which is not Apelora's text.
fn planned_work(server: &Server<'_>, down: &Names) -> Draft {
    let name = server.name;
    let waiting =
        if down.is_empty() { String::new() } else { format!(" {down} {} down meanwhile.", down.is()) };
    if server.condition.state == MemberState::Locked && !server.runs() && server.condition.needs_person {
        let sentence = format!(
            "{name} has been silent for longer than a reboot takes, and a power lock keeps it on.{waiting} Ask who works \
             there. If nobody does: `apelora member work stop {quoted} --switch-off`, or after a clean shutdown `apelora \
             member end-boot {quoted}`.",
            quoted = shell_quote(name)
        );
        return finding(Code::LockedAndSilent, sentence).needing_person();
    }
    let state = match server.condition.state {
        _ if server.is_cut_off() => "is cut off",
        _ if server.is_off() => "is off",
        MemberState::Evacuated => "is evacuated",
        _ if server.runs() => "has a power lock, so it would not be switched off",
        _ => "does not answer",
    };
    // The instances of an evacuated server are not expected to be on it.
    let level = if server.is_evacuated() && !server.is_off() && !down.is_empty() {
        Level::Down
    } else {
        Level::AtRisk
    };
    finding(Code::PlannedWork, format!("{name} is in planned work and {state}.{waiting}")).at(level)
}

/// Describes the instances that are down or in trouble although their server's own finding does not say so.
fn about_instances(server: &Server<'_>, down: &Names) -> Option<Draft> {
    let is_silent = server.condition.state == MemberState::Silent && server.condition.needs_person;
    let is_explained = server.is_off()
        || (is_silent && !down.is_empty() && server.is_evacuated())
        || !(server.runs() || server.is_in_planned_work());
    if is_explained && server.condition.state != MemberState::NotAMember {
        return None;
    }
    let in_need: Vec<_> = server.instances().iter().filter(|instance| instance.needs_person).collect();
    if let Some(first) = in_need.first() {
        let names: Names = in_need.iter().map(|instance| label(instance)).collect();
        let (need, example) = (names.pick("needs", "need"), names.pick("", names.first()));
        let colon = names.pick("", ": ");
        let sentence = format!("{names} {need} you. {example}{colon}{}", first.sentence);
        return Some(finding(Code::InstancesDown, sentence).needing_person());
    }
    let restarting: Names = server.instances().iter().filter(|own| is_restarting(own)).map(label).collect();
    if !restarting.is_empty() {
        let sentence = format!("{restarting} left {} and {} being restarted.", server.name, restarting.is());
        return Some(finding(Code::InstancesRestarting, sentence));
    }
    (server.runs() && !down.is_empty()).then(|| {
        let has_error = server.instances().iter().any(|own| has_activity(own, Activity::Error));
        let sentence = match has_error {
            true => format!(
                "{down} {} not run on {}. You are called if that lasts.",
                down.pick("does", "do"),
                server.name
            ),
            false => format!("{down} {} not started yet on {}.", down.pick("has", "have"), server.name),
        };
        finding(Code::InstancesStarting, sentence)
    })
}

fn about_overdue_work(server: &Server<'_>) -> Option<Draft> {
    let name = server.name;
    server.is_overdue.then(|| {
        let sentence = format!(
            "The planned work on {name} should be over, and its power is still locked. End it with `apelora member work \
             stop {quoted}`, or give it more time with `apelora member work start {quoted} --until TIME`.", quoted = shell_quote(name)
        );
        finding(Code::WorkOverdue, sentence).needing_person()
    })
}
