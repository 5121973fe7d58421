//! What the pages promise and advise during a failure. The nights of `power_rules/advice.rs` do what they say.

use apelora_api::{Capacity, MemberDetail, NetworkLease, Status};
use apelora_fencing::ReasonCode;
use apelora_fencing::restart_plan::Health;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_pages::{capacity, failures, servers};
use apelora_status::text::ReasonText as _;
use serde_json::json;

use crate::samples::{
    all_permissions, assert_shows, cluster, finding, from_json, member, recorded, render_server,
    servers_page, status, viewer,
};

/// Builds s2 in `state`, with a verdict in which its health is good.
fn sample(state: &str) -> (Status, MemberDetail) {
    let detail = MemberDetail { member: member("s2", state, "why"), ..recorded("member.json") };
    let mut status =
        status(std::slice::from_ref(&detail.member), "down", "", &[finding(state, "down", false, "s2")]);
    status.servers[0].health = Some(Health::Ok);
    (status, detail)
}

fn render(status: &Status, detail: &MemberDetail) -> String {
    render_server(&viewer(), status, detail, &[], &all_permissions())
}

#[track_caller]
fn assert_lacks(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(!page.contains(text), "{text} in {page}");
    }
}

#[test]
fn the_countdown_says_what_a_lock_does_not_prevent() {
    let (status, mut detail) = sample("silent");
    detail.records.clear();
    let page = render(&status, &detail);
    assert_shows(&page, &["Stop the countdown", "can still fail over", "its BMC has read Off"]);
    assert_lacks(&page, &["are not restarted", "stays on", "valve", "bar it"]);
    (detail.member.provider, detail.member.network_lease) = (None, Some(NetworkLease::default()));
    let page = render(&status, &detail);
    assert_shows(&page, &["does not bar it", "it still isolates itself", "Is fenced unless it comes back"]);
    assert_lacks(&page, &["its BMC has read Off", "power it on"]);
}

#[test]
fn a_lock_does_not_turn_a_failure_into_planned_work() {
    let (mut status, mut detail) = sample("locked");
    (detail.member.status, detail.member.online) = (from_json(json!("Offline")), false);
    status.servers[0].planned_work = false;
    detail.member.condition.state = apelora_api::ServerState::OfflineLocked;
    let page = render(&status, &detail);
    assert_shows(
        &page,
        &["<h1>s2 is offline and locked.</h1>", "stuck\">Offline and locked", "can still fail over"],
    );
    assert_lacks(&page.to_lowercase(), &["planned maintenance"]);
    assert_eq!(failures(&status, &cluster(vec![detail.member])), ["s2"]);
}

#[test]
fn the_page_of_a_dead_bmc_says_the_same_during_a_retry() {
    let (status, mut detail) = sample("not_proven_off");
    let reason = ReasonCode::BmcUnreachable;
    (detail.member.condition.reason, detail.member.power) = (Some(reason.to_string()), None);
    let check = detail.member.check.as_mut().unwrap();
    (check.good, check.reason) = (false, Some(apelora_api::Reason::of(reason.as_str())));
    detail.records.truncate(1);
    (detail.records[0].incarnation, detail.records[0].reason) = (3, check.reason.clone());
    detail.first_attempt_at = Some("2026-12-17T06:01:02Z".to_owned());
    let above_records =
        |detail: &MemberDetail| render(&status, detail).split("id=\"records\"").next().unwrap().to_owned();
    let page = above_records(&detail);
    assert_shows(&page, &[reason.sentence(), reason.remedy(), ">06:01:02<"]);
    assert_lacks(&page, &["storage lease", ">OK<", "was OK", "not read yet"]);

    let mut retry = detail.records[0].clone();
    (retry.status, retry.reason, retry.final_at) = (RecordStatus::Intent, None, None);
    retry.intent_at = "2026-12-17T06:08:00Z".to_owned();
    detail.records.insert(0, retry);
    assert_eq!(above_records(&detail), page);

    detail.records[0].provider = "network-lease".into();
    detail.member.condition = member("s2", "being_switched_off", "why").condition;
    assert_lacks(&above_records(&detail), &[reason.remedy(), "power it on"]);
}

#[test]
fn a_reading_from_before_a_failure_is_shown_as_past() {
    let (status, detail) = sample("silent");
    assert_shows(&render(&status, &detail), &["was OK <time", "was On <time", "was good <time"]);
}

#[test]
fn nothing_about_a_server_is_green_while_the_cluster_does_not_answer() {
    let (status, mut detail) = sample("unknown");
    (detail.member.status, detail.leader.problem) = (None, Some("no answer".to_owned()));
    assert_lacks(&render(&status, &detail), &[">OK<", "fine\">On<", ">good<", "checks that pass"]);
}

#[test]
fn cables_stay_in_while_another_server_needs_the_locked_ones() {
    let (_, mut detail) = sample("locked");
    detail.member.network_lease = Some(NetworkLease { is_released: true, ..NetworkLease::default() });
    let mut status = status(&[detail.member.clone(), member("s4", "healthy", "")], "at_risk", "", &[]);
    for is_released in [false, true] {
        status.servers[1].network_lease =
            Some(NetworkLease { is_released, needs_locked_peers: true, ..NetworkLease::default() });
        assert_eq!(render(&status, &detail).contains("so you may pull its cables"), is_released);
    }
}

#[test]
fn instances_that_are_away_come_after_the_servers() {
    let members = cluster(vec![member("s1", "healthy", "")]);
    let mut status =
        status(&members.members, "protected", "", &[finding("instances_away", "protected", false, "s1")]);
    status.servers[0].away = vec!["db".to_owned()];
    let page = servers(&viewer(), &servers_page(&status, &members));
    assert!(page.find("id=\"fleet\"").unwrap() < page.find("1 instance is still on other servers").unwrap());
}

#[test]
fn capacity_is_green_and_promises_a_move_only_for_protected_servers() {
    for cause in [
        None,
        Some(
            "half or more of the servers would be offline after its failure, so fencing would be \
         refused",
        ),
    ] {
        let restart = json!({"instance": "web", "target": "s2", "bytes": 1, "sentence": ""});
        let response: Capacity = from_json(json!({
            "handles_failure": cause.is_none(), "current": true, "is_short": false, "title": "", "sentence": "",
            "servers": [{"name": "s1", "why_unprotected": cause, "restarts": [restart]}, {"name": "s2", "restarts": []}],
        }));
        let page = capacity(&viewer(), &response, "fails=s1");
        let is_promised = [page.contains("now fine"), page.contains("Takes"), !page.contains("half or more")];
        assert_eq!(is_promised, [cause.is_none(); 3]);
    }
}
