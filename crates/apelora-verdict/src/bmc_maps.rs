//! Compares the workers' BMC maps and passwords. Only the leader's are checked against the BMCs.

use std::collections::BTreeSet;

use apelora_api::{Finding, FindingCode as Code};
use apelora_fencing::MemberName;
use apelora_status::worker_report::WorkerReport;

use crate::facts::{CurrentPass, Facts};
use crate::findings::call;
use crate::hosts;
use crate::text::{Names, group};

/// Returns the first step in giving all hosts one map and the same passwords.
pub(crate) const fn align_command(facts: &Facts<'_>) -> &'static str {
    if facts.shared.is_some() { "apelora host add NAME" } else { "apelora config share" }
}

/// Returns a finding for each worker that could lead, and would not use the same BMCs as the leader.
pub(crate) fn findings(facts: &Facts<'_>, leading: &CurrentPass<'_>) -> Vec<Finding> {
    let Some(leader) = leading.worker else { return Vec::new() };
    // For two hosts that share their configuration, other findings name the cause.
    let both_share = |worker| hosts::shares(facts, leader) && hosts::shares(facts, worker);
    let others = facts.workers.iter().filter(|worker| worker.competes && !both_share(worker));
    others.filter_map(|worker| difference(facts, leader, worker)).collect()
}

fn difference(facts: &Facts<'_>, leader: &WorkerReport, other: &WorkerReport) -> Option<Finding> {
    let (ours, theirs) = (&leader.bmc_entries, &other.bmc_entries);
    let (leader_name, other_name) = (&leader.host.name, &other.host.name);
    let describe = |member: &MemberName| match (ours.get(member), theirs.get(member)) {
        (Some(_), None) => Some(format!("{other_name} has no entry")),
        (None, Some(_)) => Some(format!("{leader_name} has no entry")),
        (one, another) if one != another => Some("they have different entries".to_owned()),
        _ => match (leader.bmcs.contains(member), other.bmcs.contains(member)) {
            (true, false) => Some(format!("{other_name} has no password")),
            (false, true) => Some(format!("{leader_name} has no password")),
            _ => None,
        },
    };
    let members: BTreeSet<_> = ours.keys().chain(theirs.keys()).collect();
    let differences = members.iter().filter_map(|member| Some((describe(member)?, member)));
    let all: Names = differences.clone().map(|(_, member)| member).collect();
    let groups = group(differences);
    let parts: Vec<_> = groups.iter().map(|(text, members)| format!("{text} for {members}")).collect();
    (!parts.is_empty()).then(|| {
        let sentence = format!(
            "The BMC maps of the workers {leader_name} and {other_name} differ: {}. Either can lead when a server fails.",
            parts.join("; ")
        );
        call(Code::BmcMapsDiffer, &sentence).about(&all).with_command(align_command(facts)).into()
    })
}
