//! Summarizes the status in a few short sentences, which name no instance.

use apelora_api::{Brief, FindingCode as Code, Level, Status};

use crate::facts::{Facts, Server};
use crate::headline::{
    CANNOT_TELL, Outcome, call_to_action, count_protected, describe_isolated, describe_servers,
    failed_servers, is_planned,
};
use crate::instances::Placed;
use crate::text::Names;

/// More servers than this are counted, and not named.
const NAMED_MAX: usize = 2;
/// A headline with more sentences than this is too long for the first line of a text.
const OPENING_MAX: usize = 3;

/// Composes the brief form of `status`, whose findings and servers are complete. `headline` has its long form.
pub(crate) fn compose(
    facts: &Facts<'_>,
    placed: &[Placed<'_>],
    status: &Status,
    headline: &[String],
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
    let (mut title, second) = match (isolated, down) {
        (_, down) if !failed.is_empty() => {
            let has_restarted = !outcome.restarted.is_empty();
            (
                describe_failed(&failed),
                down.or_else(|| has_restarted.then(|| "No instance is down.".to_owned())),
            )
        }
        (Some(isolated), down) => (vec![isolated], down),
        (None, down) => (vec![down.unwrap_or(protection)], work),
    };
    title.extend(second.into_iter().chain([call_to_action(status).to_owned()]));
    let rest: Vec<_> = headline.iter().filter(|it| !title.contains(it)).map(String::as_str).collect();
    Brief {
        title: title.join(" "),
        details: (headline.len() > OPENING_MAX).then(|| rest.join(" ")),
        outlook: outlook.filter(|_| failed.is_empty() && status.level != Level::Unknown),
        restarting: outcome.restarting.0,
        restarted: outcome.restarted.0,
        restarted_on: outcome.restarted_on,
        left_stopped: outcome.left_stopped.0,
    }
}

fn describe_failed(failed: &[&Server<'_>]) -> Vec<String> {
    let (count, state) = (failed.len(), failed[0].state());
    if count <= NAMED_MAX {
        describe_servers(failed)
    } else if failed.iter().all(|server| server.state() == state) {
        vec![format!("{count} servers are {}.", state.label())]
    } else {
        vec![format!("{count} servers have failed.")]
    }
}

fn describe_planned(names: &Names) -> String {
    match names.0.len() {
        ..=NAMED_MAX => format!("{names} {} in planned maintenance.", names.is()),
        count => format!("{count} servers are in planned maintenance."),
    }
}
