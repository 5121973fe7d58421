//! Summarizes the status in a few short sentences, which name no instance.

use apelora_api::{Brief, FindingCode as Code, Level, Status};

use crate::facts::{Facts, Server};
use crate::headline::{
    CANNOT_TELL, Outcome, call_to_action, count_protected, describe_servers, failed_servers, is_planned,
};
use crate::instances::Placed;
use crate::server_state::describe_isolated;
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
    let planned: Names = facts.members().filter(|it| is_planned(status, it)).map(|it| it.name).collect();
    let work = (!planned.is_empty()).then(|| describe_planned(&planned));
    let isolated = status.findings.iter().find(|finding| finding.code == Code::ValveClosed);
    let isolated = isolated.map(|finding| describe_isolated(&Names::from_iter(&finding.members)));
    let protection =
        if status.level == Level::Unknown { CANNOT_TELL.to_owned() } else { count_protected(status) };
    let sentences = match down {
        _ if !failed.is_empty() => {
            let has_restarted = !outcome.restarted.is_empty();
            [
                Some(describe_failed(facts, &failed)),
                down.or_else(|| has_restarted.then(|| "No instance is down.".to_owned())),
            ]
        }
        _ if isolated.is_some() => [isolated, down],
        Some(down) => [Some(down), work],
        None => [Some(protection), work],
    };
    let call = call_to_action(status).to_owned();
    Brief {
        title: sentences.into_iter().flatten().chain([call]).collect::<Vec<_>>().join(" "),
        details: None,
        outlook: outlook.filter(|_| failed.is_empty() && status.level != Level::Unknown),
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

fn describe_failed(facts: &Facts<'_>, failed: &[&Server<'_>]) -> String {
    let (count, state) = (failed.len(), failed[0].shown_state());
    if count <= NAMED_MAX {
        describe_servers(facts, failed).join(" ")
    } else if failed.iter().all(|server| server.shown_state() == state) {
        format!("{count} servers are {}.", state.label())
    } else {
        format!("{count} servers have failed.")
    }
}

fn describe_planned(names: &Names) -> String {
    match names.0.len() {
        ..=NAMED_MAX => format!("{names} {} in planned maintenance.", names.is()),
        count => format!("{count} servers are in planned maintenance."),
    }
}
