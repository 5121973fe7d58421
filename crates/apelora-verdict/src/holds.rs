//! The verdict of a site that has never had a cluster. It is about holds, and about no server.

use apelora_api::{Brief, Finding, FindingCode as Code, HoldSummary, Level, Status};
use apelora_maintenance::entry_types::POWER_LOCK;
use apelora_text::pluralize;

use crate::findings::{call, finding};
use crate::{Facts, LeaderView, notes, upkeep};

/// Returns the verdict of a site without a cluster. Nothing that `facts` say about members counts.
pub fn verdict_on_holds(facts: &Facts<'_>, holds: HoldSummary) -> Status {
    let mut findings = Vec::new();
    let mut headline = headline(&holds);
    if matches!(facts.watch, LeaderView::Unknown(_)) {
        "This host cannot tell which nodes are held.".clone_into(&mut headline);
        let cause = "Its database has no quorum, so no hold can be placed or released here.";
        findings.push(call(Code::CannotTell, cause).into());
    }
    findings.extend(overdue(&holds));
    findings.extend(upkeep::findings(facts));
    findings.extend(notes::about_messages(facts, "a hold is placed or released"));
    findings.sort_by_key(|finding: &Finding| std::cmp::Reverse(finding.level));
    Status {
        level: findings.first().map_or(Level::Protected, |worst| worst.level),
        needs_person: findings.iter().any(|finding| finding.needs_person),
        brief: Brief::default(),
        summary: None,
        headline,
        protected: 0,
        servers: Vec::new(),
        findings,
        instances: 0,
        down: Vec::new(),
        holds: Some(holds),
        product: facts.product(),
    }
}

fn headline(holds: &HoldSummary) -> String {
    let now = match holds.nodes {
        0 => "No node is held.".to_owned(),
        nodes => format!(
            "{} out of service, for {}.",
            are(nodes, "node"),
            pluralize(holds.entries.values().sum::<u64>(), "hold")
        ),
    };
    if holds.planned == 0 { now } else { format!("{now} {} planned.", are(holds.planned, "window")) }
}

/// As in a cluster, only an overdue power lock calls a person: somebody may still be at that server.
fn overdue(holds: &HoldSummary) -> Option<Finding> {
    let locks = holds.overdue.get(POWER_LOCK).copied().unwrap_or(0);
    let draft = match holds.overdue.values().sum() {
        0 => return None,
        _ if locks > 0 => call(Code::LockOverdue, &format!("{} overdue.", are(locks, "power lock"))),
        all => finding(Code::HoldsOverdue, format!("{} overdue.", are(all, "hold"))),
    };
    Some(draft.with_command("apelora node maintenance list --overdue").into())
}

fn are(number: u64, noun: &str) -> String {
    format!("{} {}", pluralize(number, noun), if number == 1 { "is" } else { "are" })
}
