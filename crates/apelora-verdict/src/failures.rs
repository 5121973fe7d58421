//! Answers whether anything is down now: servers that have failed or are in planned work, and their instances.

use apelora_api::{
    Activity, Advice, Finding, FindingCode as Code, FindingKind, Level, NetworkLease, ServerState,
};
use apelora_fencing::decide::Action;
use apelora_fencing::{MemberName, ReasonCode};
use apelora_status::Product;
use apelora_status::condition::{Cause, Condition, inspection_hint, persistent_reason_text};
use apelora_status::foreign_text::{quotable, shell_quote};
use apelora_status::instance::{InstanceStatus, PlanKind};

use crate::facts::{CurrentPass, Facts, Server};
use crate::findings::{Draft, call, finding};
use crate::hosts::should_have_joined;
use crate::instances::{Placed, Placements};
use crate::missing_view::may_have_valve;
use crate::text::Names;

const HALF_OFFLINE_RUNBOOK: &str = "runbooks/night#the-majority-is-lost";

pub(crate) fn findings(
    facts: &Facts<'_>,
    leading: &CurrentPass<'_>,
    placed: &Placements<'_>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for server in &facts.servers {
        let name = Names::from_iter([server.name]);
        let is_down = |own: &&Placed<'_>| own.is_down() && !own.status.is_restarting();
        let down: Names = placed.on(server.name).filter(is_down).map(Placed::label).collect();
        let drafts = [
            about_server(facts, server, leading, &down),
            about_instances(server, leading.product, &down),
            about_overdue_work(server),
        ];
        let command = || format!("apelora member show {}", shell_quote(server.name.as_str()));
        findings.extend(
            drafts.into_iter().flatten().map(|draft| draft.about(&name).with_command(command()).into()),
        );
    }
    findings
}

/// Describes a server that does not simply run. `down` names the instances that are down on it.
fn about_server(
    facts: &Facts<'_>,
    server: &Server<'_>,
    leading: &CurrentPass<'_>,
    down: &Names,
) -> Option<Draft> {
    let (name, condition) = (server.name, &server.condition);
    let explanation = format!("{name}: {}", condition.sentence(name, server.instances()));
    let is_recovering = is_recovering(server);
    let may_be_down = |own: &InstanceStatus| {
        own.is(Activity::Down) || (own.location.as_ref() == Some(name) && own.is(Activity::Unknown))
    };
    let (level, sentence) = match server.state() {
        ServerState::NotAMember => return None,
        _ if server.is_off() => return Some(about_proven_off(facts, server, leading, down, &explanation)),
        _ if server.is_flapping() => {
            let level = if server.runs() { Level::AtRisk } else { Level::Down };
            return Some(finding(Code::Flapping, explanation).at(level).needing_person());
        }
        ServerState::BeingFenced => (Level::Down, explanation),
        ServerState::Unreachable if server.is_locked && condition.needs_person && !down.is_empty() => {
            (Level::Down, explanation)
        }
        _ if server.is_locked_after_failure()
            && (!down.is_empty() || server.instances().iter().any(may_be_down)) =>
        {
            return Some(locked_and_silent(server, down, "has failed, and was locked afterwards"));
        }
        ServerState::OfflineLocked if condition.needs_person => {
            return Some(locked_and_silent(
                server,
                down,
                "is locked, and has been offline for longer than a reboot takes",
            ));
        }
        _ if matches!(condition.cause, Cause::NotRestored(_)) => {
            return Some(not_restored(server, down));
        }
        _ if server.is_locked || server.is_in_planned_work() => return Some(planned_work(server, down)),
        _ if server.runs() => return None,
        ServerState::Booting
            if down.is_empty() && !is_recovering && !server.instances().iter().any(may_be_down) =>
        {
            (Level::AtRisk, explanation)
        }
        ServerState::Offline if server.status.is_some_and(|status| status.may_be_returning) => {
            let sentence =
                format!("{name} is Offline, but reaches the cluster's database. It may be coming back.");
            return Some(finding(Code::Silent, sentence));
        }
        // The cluster never lists an evacuated server as Offline, and such servers are often switched off.
        ServerState::Unreachable if down.is_empty() && !is_recovering && !condition.needs_person => {
            return Some(call(Code::EvacuatedAndSilent, &explanation));
        }
        ServerState::NotFenced => {
            let sentence = format!("{explanation} {}", Code::NotProvenOff.kind().remedy_for(name.as_str()));
            let draft = in_state(condition, sentence).with_advice(advise_confirmation(server));
            return Some(draft.needing_person_if(condition.needs_person));
        }
        _ => (Level::Down, explanation),
    };
    Some(in_state(condition, sentence).at(level).needing_person_if(condition.needs_person))
}

/// Advises a manual confirmation, unless the condition has more to say than why the server is not fenced.
fn advise_confirmation(server: &Server<'_>) -> Option<Advice> {
    let (name, Cause::Blocked(blocker)) = (server.name, &server.condition.cause) else { return None };
    let has_more =
        server.double_run.is_some() || server.instances().iter().any(|instance| instance.needs_person);
    if has_more || server.is_left_on() {
        return None;
    }
    // The headline names the power-off in place of the cause.
    let cause = blocker.was_sent.then(|| format!("{name}: {}.", blocker.reason_text()));
    let hint = inspection_hint(blocker.reason).map(str::to_owned);
    let check = format!(
        "Confirming a running server can corrupt data. Power off {name} manually, or check on the server that it is off, then run:"
    );
    Some(Advice {
        text: cause.into_iter().chain(hint).chain([check]).collect::<Vec<_>>().join(" "),
        command: Some(format!("apelora member confirm-off {}", shell_quote(name))),
        runbook: (blocker.reason == ReasonCode::NotMinority).then(|| HALF_OFFLINE_RUNBOOK.to_owned()),
    })
}

fn is_recovering(server: &Server<'_>) -> bool {
    server.condition.is_failing_over() || server.instances().iter().any(InstanceStatus::is_restarting)
}

/// Describes a server that is off or cut off.
fn about_proven_off(
    facts: &Facts<'_>,
    server: &Server<'_>,
    leading: &CurrentPass<'_>,
    down: &Names,
    explanation: &str,
) -> Draft {
    let (condition, is_recovering) = (&server.condition, is_recovering(server));
    let has_down =
        condition.needs_person || is_recovering || (!down.is_empty() && !server.is_in_planned_work());
    if server.is_locked && !has_down {
        return planned_work(server, down);
    }
    let level = if has_down { Level::Down } else { Level::AtRisk };
    // The finding `barred` says when it reboots.
    let is_back = server.network_lease.as_ref().is_some_and(NetworkLease::tells_reboot);
    // Under any lock, the leader gives instances that cannot move the time of a reboot.
    let awaits_repair = server.is_locked_after_failure() && !is_recovering && condition.reason().is_none();
    let needs_person = condition.needs_person || awaits_repair || !(has_down || is_back);
    let is_dry_run = condition.reason_code() == Some(ReasonCode::DryRun);
    let advice = if is_dry_run {
        Some(match leading.worker.is_some_and(|worker| worker.never_acts) {
            true => "To restart them, end the dry run: start every worker without --dry-run.",
            false => "To restart them, end the dry run: `apelora enable`.",
        })
    } else if server.condition.fenced().is_some_and(|fenced| fenced.proof.rules().includes_off_reading)
        && server
            .status
            .and_then(|status| status.power.as_ref())
            .is_some_and(|power| power.state.is_running())
    {
        Some("Its BMC reads On again.")
    } else if is_back {
        Some("It is on the network again.")
    } else if needs_person && !is_recovering && server.is_cut_off() {
        Some(
            "It was not powered off. If it has power, repair its network. It then reboots itself within three minutes, \
             unless a lock or a dry run postpones that. If it has no power, repair it and power it on.",
        )
    } else if needs_person && !is_recovering && should_have_joined(facts, server) {
        Some(
            "It had not joined Apelora, so a clean reboot looks like a failure. If it has failed, repair it and power it \
             on. Then let it join with `apelora host add`.",
        )
    } else {
        (needs_person && !is_recovering).then_some(Code::ProvenOff.kind().remedy)
    };
    // The headline says what has become of the instances, unless a restart has a problem.
    let is_settled = !is_recovering
        && condition.reason().is_none()
        && server.double_run.is_none()
        && server.instances().iter().all(|own| !own.needs_person || own.plan == PlanKind::Stay);
    // Without a lock, a server that is slow to come online after its repair is powered off again.
    let needs_lock = !(is_dry_run || is_back || server.is_locked) && server.node.is_some();
    let short = advice.filter(|_| is_settled).map(|advice| fenced_advice(server.name, advice, needs_lock));
    let draft =
        in_state(condition, explanation.to_owned()).followed_by(advice.map(str::to_owned)).with_advice(short);
    draft.at(level).needing_person_if(needs_person)
}

/// Adds the first command to the advice for a fenced server.
fn fenced_advice(name: &MemberName, advice: &str, needs_lock: bool) -> Advice {
    let quoted = shell_quote(name);
    let (text, command) = if needs_lock {
        (
            format!("{name}: {advice} Set a power lock before you work on the server:"),
            format!("apelora member work start {quoted} --reason repair"),
        )
    } else {
        (format!("{name}: {advice}"), format!("apelora member show {quoted}"))
    };
    Advice { text, command: Some(command), runbook: None }
}

/// Says what the lock of a silent server prevents, and what it does not.
fn locked_and_silent(server: &Server<'_>, down: &Names, predicate: &str) -> Draft {
    let name = server.name;
    if server.condition.may_be_booting {
        return locked_and_booting(server, down, predicate);
    }
    let or_bar = if server.network_lease.is_some() { " or barring it" } else { "" };
    let is_watched = server.status.is_some_and(|status| status.action == Action::Watch);
    let example = match () {
        () if server.lacks_bmc() => String::new(),
        () if is_watched => ", as when its BMC reads Off".to_owned(),
        () => format!(", as by `apelora member confirm-off {}` if you see that it is off", shell_quote(name)),
    };
    let sentence = format!(
        "{name} {predicate}.{} The lock keeps Apelora from powering it off{or_bar}. Its instances still fail over if \
         it is fenced in another way{example}. {}",
        down_meanwhile(down),
        remedy_under_lock(server)
    );
    let after_shutdown = (!server.has_failed)
        .then(|| format!("After a clean shutdown: `apelora member end-boot {}`.", shell_quote(name)));
    finding(Code::LockedAndSilent, sentence)
        .followed_by(after_shutdown)
        .needing_person_if(server.condition.needs_person)
}

/// Describes a locked server that is within its boot time. Ending its lock is no remedy.
fn locked_and_booting(server: &Server<'_>, down: &Names, predicate: &str) -> Draft {
    let (name, needs_person) = (server.name, server.condition.needs_person);
    let sentence = format!(
        "{name} {predicate}. It may be booting.{} If you see that it hangs: `apelora member end-boot {}`.",
        down_meanwhile(down),
        shell_quote(name)
    );
    let code = if needs_person { Code::LockedAndSilent } else { Code::Booting };
    finding(code, sentence).at(Level::Down).needing_person_if(needs_person)
}

/// Advises the end of the lock only if a power-off or a bar may follow.
fn remedy_under_lock(server: &Server<'_>) -> String {
    let usual = Code::LockedAndSilent.kind().remedy_for(server.name.as_str());
    let failed_check = server.status.and_then(|status| status.check.as_ref()?.reason);
    let obstacle = server.lacks_bmc().then_some(ReasonCode::NotMapped).or(failed_check);
    let Some(cause) = obstacle.and_then(persistent_reason_text) else { return usual };
    let confirm =
        format!("If you see that it is off: `apelora member confirm-off {}`.", shell_quote(server.name));
    if server.status.and_then(|status| status.network_lease.as_ref()).is_some_and(may_have_valve) {
        format!("{usual} Only its network lease can then fence it, because {cause}. {confirm}")
    } else {
        format!("Ending the lock would not power it off, because {cause}. {confirm}")
    }
}

fn down_meanwhile(down: &Names) -> String {
    if down.is_empty() { String::new() } else { format!(" {down} {} down meanwhile.", down.is()) }
}

/// Begins the finding about a failed server, whose code is the name of its state.
fn in_state(condition: &Condition, sentence: String) -> Draft {
    let code = condition.code();
    Draft::new(FindingKind { code, ..code.parse().unwrap_or(Code::Unknown).kind() }, sentence)
}

/// Describes a running server whose evacuation was forgotten or interrupted.
fn not_restored(server: &Server<'_>, down: &Names) -> Draft {
    let level = if down.is_empty() { Level::AtRisk } else { Level::Down };
    let remedy = Code::NotRestored.kind().remedy_for(server.name.as_str());
    let sentence = format!(
        "{}{} {remedy}",
        server.condition.summary().sentence(server.name, false),
        down_meanwhile(down)
    );
    finding(Code::NotRestored, sentence).at(level).needing_person()
}

/// Describes planned work or a repair, without the reason that a person gave, which is not Apelora's text.
fn planned_work(server: &Server<'_>, down: &Names) -> Draft {
    let name = server.name;
    let state = match server.state() {
        _ if server.is_cut_off() => "is fenced, but may still have power",
        ServerState::Locked => "has a power lock, so it would not be powered off",
        ServerState::OfflineLocked => "is offline",
        ServerState::Unreachable => "is unreachable",
        state => &format!("is {}", state.label()),
    };
    // The instances of an evacuated server are not expected to be on it.
    let level = if server.is_evacuated() && !server.is_off() && !down.is_empty() {
        Level::Down
    } else {
        Level::AtRisk
    };
    let sentence = match server.is_locked_after_failure() {
        true => {
            format!("{name} has failed and {state}. It is locked for repair, and no instance waits for it.")
        }
        false => format!("{name} is in planned maintenance and {state}.{}", down_meanwhile(down)),
    };
    let stopped = Names::from_iter(server.stopped_by_evacuation());
    let stopped =
        (!stopped.is_empty()).then(|| format!("{stopped} {} stopped until it is restored.", stopped.is()));
    finding(Code::PlannedWork, sentence).followed_by(stopped).at(level)
}

/// Describes the instances that are down or in trouble although their server's own finding does not say so.
fn about_instances(server: &Server<'_>, product: Product, down: &Names) -> Option<Draft> {
    let is_silent = server.state() == ServerState::Unreachable && server.condition.needs_person;
    let is_explained = server.is_off()
        || (is_silent && !down.is_empty())
        || !(server.runs() || server.is_locked || server.is_in_planned_work());
    if is_explained && server.state() != ServerState::NotAMember {
        return None;
    }
    let in_need: Vec<_> = server.instances().iter().filter(|instance| instance.needs_person).collect();
    if let Some(first) = in_need.first() {
        let names: Names = in_need.iter().copied().map(InstanceStatus::label).collect();
        let (need, example) = (names.pick("needs", "need"), names.pick("", names.first()));
        let colon = names.pick("", ": ");
        let sentence = format!("{names} {need} action. {example}{colon}{}", first.sentence());
        let instance = match first.project.as_str() {
            "default" => shell_quote(&first.name),
            project => format!("{} --project {}", shell_quote(&first.name), shell_quote(project)),
        };
        let remedy = server.runs().then(|| {
            format!(
                "If a start fails, `{} info --show-log {}` gives the cause.",
                product.command(),
                quotable(&instance)
            )
        });
        return Some(finding(Code::InstancesDown, sentence).followed_by(remedy).needing_person());
    }
    let restarting: Names =
        server.instances().iter().filter(|own| own.is_restarting()).map(InstanceStatus::label).collect();
    if !restarting.is_empty() {
        let sentence = format!("{restarting} left {} and {} being restarted.", server.name, restarting.is());
        return Some(finding(Code::InstancesRestarting, sentence));
    }
    (server.runs() && !down.is_empty()).then(|| {
        let has_error = server.instances().iter().any(|own| own.is(Activity::Error));
        let sentence = match has_error {
            true => format!(
                "{down} {} not run on {}. Action is required if that lasts.",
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
        let remedy = Code::WorkOverdue.kind().remedy_for(name.as_str());
        let sentence = format!(
            "The planned maintenance on {name} should be over, and its power is still locked. {remedy}"
        );
        finding(Code::WorkOverdue, sentence).needing_person()
    })
}
