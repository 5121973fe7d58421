//! Checks the rule CONSISTENT: no two parts of the status contradict each other, or the stored rows.

use apelora_api::{Finding, FindingCode, Level, ServerState, ServerStatus, Status};
use apelora_fencing::stored_rows::MemberColumns;

use crate::night::workers::Night;

pub(crate) fn check(night: &mut Night, status: &Status) {
    let of_servers = status.servers.iter().flat_map(|server| {
        let broken = rules_of_server(night, status, server).into_iter().filter(|(holds, _)| !holds);
        broken.map(|(_, rule)| format!("{}: {rule}", server.name))
    });
    let of_cluster = rules_of_cluster(status).into_iter().filter(|(holds, _)| !holds);
    let broken: Vec<_> = of_servers.chain(of_cluster.map(|(_, rule)| rule.to_owned())).collect();
    let now = night.now;
    night.invariants.check("CONSISTENT", broken.is_empty(), || format!("at {now}: {broken:?} in {status:?}"));
}

fn rules_of_cluster(status: &Status) -> [(bool, &'static str); 5] {
    let summary = status.summary.as_ref().expect("a cluster has a summary");
    let fenced = status.servers.iter().filter(|server| server.state == ServerState::Fenced).count();
    let is_urgent = |it: &Finding| it.needs_person && it.level >= Level::Unknown;
    [
        (summary.servers_fenced.is_none_or(|count| count == fenced), "the summary counts the fenced servers"),
        (
            summary.instances_down.is_none_or(|count| count == status.down.len()),
            "it counts the instances that are down",
        ),
        (
            status.headline.ends_with(" Action required.") == status.findings.iter().any(is_urgent),
            "the headline requires action exactly if a finding is urgent",
        ),
        (
            status.down.is_empty() || !status.title().contains("No instance is down"),
            "the title has what is down",
        ),
        (
            status.level != Level::Protected || status.down.is_empty(),
            "nothing is down in a protected cluster",
        ),
    ]
}

fn rules_of_server(night: &Night, status: &Status, server: &ServerStatus) -> [(bool, &'static str); 6] {
    use ServerState::{Evacuated, Fenced, Isolated, Locked, NotFenced, OfflineLocked, Online};
    let (name, state) = (&server.name, server.state);
    let row = night.store.members.get(&name.as_str().into());
    let is_locked = row.is_some_and(MemberColumns::is_locked);
    let texts = || status.findings_about(name).map(|finding| &finding.sentence).chain([&server.sentence]);
    let says = |words: &str| texts().any(|text| text.contains(words));
    let has = |code: FindingCode| status.findings_about(name).any(|finding| finding.code == code);
    // The finding about a failure begins with the state, whatever its code is.
    let opening = format!("{name}: ");
    let openings = status.findings_about(name).filter(|finding| finding.code == server.code);
    let mut openings = openings.filter_map(|finding| finding.sentence.strip_prefix(&opening));
    [
        (server.sentence.starts_with(&format!("{name} is {}", state.label())), "its sentence has its state"),
        (openings.all(|text| text.starts_with(state.label())), "its finding has its state"),
        (!is_locked || !says("will be fenced"), "no countdown runs under a lock"),
        (is_locked || !matches!(state, Locked | OfflineLocked), "only a stored lock makes it locked"),
        (
            (state == Fenced || !has(FindingCode::ProvenOff))
                && (state == NotFenced || !has(FindingCode::NotProvenOff)),
            "no finding is about another state",
        ),
        (
            !server.protected || matches!(state, Online | Isolated | Evacuated),
            "only a running server is protected",
        ),
    ]
}
