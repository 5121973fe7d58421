//! Sums the verdict up in one or two short sentences, which name no instance.

use apelora_api::{Brief, Finding, Level, Status};
use apelora_fencing::ReasonCode;
use apelora_status::condition::MemberState;

use crate::facts::{Facts, Server};
use crate::headline::{CANNOT_TELL, Outcome, all_clear, count_protected, failed_servers, is_planned};
use crate::instances::Placed;
use crate::text::Names;

/// More servers than this are counted, and not named.
const NAMED_MAX: usize = 2;
/// A headline with more sentences than this is too long for the first line of a text.
const OPENING_MAX: usize = 3;

/// Composes the brief form of `status`, whose findings and servers are complete.
pub(crate) fn compose(
    facts: &Facts<'_>,
    placed: &[Placed<'_>],
    status: &Status,
    outlook: Option<String>,
) -> Brief {
    let failed = failed_servers(facts, status);
    let outcome = Outcome::of(facts, &failed, placed);
    let down = match (status.down.len(), outcome.left_on.is_empty()) {
        (0, _) => None,
        (1, true) => Some("1 instance is down.".to_owned()),
        (1, false) => Some("1 instance may be down.".to_owned()),
        (count, true) => Some(format!("{count} instances are down.")),
        (count, false) => Some(format!("{count} instances may be down.")),
    };
    let call = status.findings.iter().any(Finding::is_urgent).then(|| "You are needed.".to_owned());
    let planned: Vec<_> = facts.members().filter(|server| is_planned(status, server)).collect();
    let work = (!planned.is_empty()).then(|| format!("{}.", clause(&planned, "in planned work")));
    let protection =
        if status.level() == Level::Unknown { CANNOT_TELL.to_owned() } else { count_protected(status) };
    let sentences = match down {
        _ if !failed.is_empty() => {
            let is_calm = outcome.restarted.is_empty();
            let rest = down.or(call).or_else(|| (!is_calm).then(|| "No instance is down.".to_owned()));
            [Some(describe_failed(&failed)), rest]
        }
        Some(down) => [Some(down), call.or(work)],
        None => [Some(protection), call.or(work).or_else(|| advice(status))],
    };
    Brief {
        title: sentences.into_iter().flatten().collect::<Vec<_>>().join(" "),
        details: None,
        outlook: outlook.filter(|_| failed.is_empty() && status.level() != Level::Unknown),
        restarting: outcome.restarting.0,
        restarted: outcome.restarted.0,
        left_stopped: outcome.left_stopped.0,
    }
}

/// Returns the sentences of a long `headline` that `title` lacks.
pub(crate) fn details(title: &str, headline: &[String]) -> Option<String> {
    let rest: Vec<_> = headline.iter().map(String::as_str).filter(|it| !title.contains(it)).collect();
    (headline.len() > OPENING_MAX).then(|| rest.join(" "))
}

/// Says whether a person has something to do while nothing is down.
fn advice(status: &Status) -> Option<String> {
    match status.findings.iter().filter(|finding| finding.needs_person).count() {
        _ if status.level() == Level::Protected => Some(all_clear(status).to_owned()),
        0 => None,
        1 => Some("One thing needs you.".to_owned()),
        count => Some(format!("{count} things need you.")),
    }
}

fn describe_failed(failed: &[&Server<'_>]) -> String {
    match failed {
        [first, ..] if failed.iter().all(|server| state(server) == state(first)) => {
            format!("{}.", clause(failed, state(first)))
        }
        [first, second] => {
            format!("{}, and {}.", clause(&[first], state(first)), clause(&[second], state(second)))
        }
        _ => format!("{} servers have failed.", failed.len()),
    }
}

/// Says that `servers` are in `state`.
fn clause(servers: &[&Server<'_>], state: &str) -> String {
    let names: Names = servers.iter().map(|server| server.name).collect();
    match servers.len() {
        ..=NAMED_MAX => format!("{names} {} {state}", names.is()),
        count => format!("{count} servers are {state}"),
    }
}

fn state(server: &Server<'_>) -> &'static str {
    match server.condition.state {
        _ if server.is_cut_off() => "cut off",
        _ if server.is_off() => "off",
        MemberState::NotProvenOff => "not proven off",
        MemberState::BeingSwitchedOff if server.is_barred() => "being cut off",
        MemberState::BeingSwitchedOff => "being switched off",
        MemberState::Booting => "booting, or hanging",
        MemberState::Unknown => "in an unknown state",
        _ if server.condition.reason.as_deref() == Some(ReasonCode::StillRuns.as_str()) => {
            "Offline, but running"
        }
        _ => "silent",
    }
}
