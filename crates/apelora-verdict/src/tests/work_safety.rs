//! The safety check for planned maintenance.

use apelora_api::Valve;
use apelora_api::{Leader, Member, NetworkLease, WorkSafety};
use apelora_status::layout::Quorum;
use serde_json::json;

use super::Cluster;
use crate::{PlannedWork, Quorums};

/// Builds the members `s1` to `sN` from their states, such as "up locked offline".
fn members(states: &str) -> Vec<Member> {
    let member = |(state, number): (&str, usize)| {
        let (status, condition, shown) = match state {
            "offline" => ("Offline", "silent", "offline"),
            "evacuated" => ("Evacuated", "evacuated", "evacuated"),
            "removed" => ("Offline", "not_a_member", "not_a_member"),
            "odd" => ("Degraded", "unknown", "unknown"),
            _ => ("Online", "healthy", "online"),
        };
        let lock = json!({
            "entry_uuid": "e", "node_uuid": "n", "reason": "fans", "asserted_by": "anna", "asserted_at": "", "overdue": false,
            "evacuated": false,
        });
        let member = json!({
            "name": format!("s{number}"), "status": status, "incarnation": 1, "online": status == "Online", "fenced": false,
            "condition": {"state": condition, "shown_state": shown, "needs_person": false, "will_be_switched_off": false, "sentence": "", "brief": ""},
            "distrusted": false, "held": state == "locked", "instances": {"restart": 0, "move": 0, "stay": 0},
            "power_locks": Vec::from_iter((state == "locked").then_some(lock)),
        });
        serde_json::from_value(member).unwrap()
    };
    states.split(' ').zip(1..).map(member).collect()
}

fn leader(current: bool) -> Leader {
    serde_json::from_value(json!({"state": "leading", "current": current, "sentence": ""})).unwrap()
}

/// Checks work on `s1`.
fn check(all: &[Member], quorums: &Quorums, user: &str) -> WorkSafety {
    PlannedWork { member: &all[0], all, leader: &leader(true), quorums }.check(user)
}

fn codes(safety: &WorkSafety) -> String {
    assert_eq!(safety.is_safe, safety.objections.is_empty());
    Vec::from_iter(safety.objections.iter().map(|it| it.code.to_string())).join(" ")
}

fn voters(names: &str) -> Option<Quorum> {
    Some(Quorum { voters: names.split(' ').map(Into::into).collect(), ..Quorum::default() })
}

#[test]
fn every_other_server_that_is_out_of_service_is_named() {
    for (states, expected, named) in [
        ("up up up", "", ""),
        ("up up up removed", "", ""),
        ("up locked up up up", "others_out_of_service", "s2 (locked). Work on one server at a time."),
        ("up up odd up up", "others_out_of_service", "s3 (in an unknown state)"),
        (
            "up up offline up",
            "others_out_of_service incus_quorum",
            "s3 (offline). Half or more of the 4 servers",
        ),
        ("up evacuated up offline up", "others_out_of_service incus_quorum", "s2 (evacuated), s4 (offline)"),
        ("offline locked up", "failed", "s1 is UNREACHABLE"),
    ] {
        let safety = check(&members(states), &Quorums::default(), "ben");
        assert_eq!(codes(&safety), expected, "{states}");
        assert!(safety.objections.iter().take(1).all(|it| it.sentence.contains(named)), "{safety:?}");
        assert!(
            safety.notes[0].contains("storage's health") && safety.notes[0].contains("ceph osd ok-to-stop")
        );
    }
}

#[test]
fn own_lock_matters_only_to_a_conditional_lock() {
    let (all, quorums) = (members("locked up up"), &Quorums::default());
    assert_eq!(codes(&check(&all, quorums, "anna")), "");
    assert_eq!(codes(&check(&all, quorums, "ben")), "other_lock");
    for all in [all, members("evacuated up up")] {
        let work = PlannedWork { member: &all[0], all: &all, leader: &leader(true), quorums };
        assert_eq!(work.objections_to_conditional_lock()[0].code.to_string(), "out_of_service");
    }
}

#[test]
fn nothing_is_safe_without_a_current_member_list() {
    let all = members("up up up");
    let work =
        PlannedWork { member: &all[0], all: &all, leader: &leader(false), quorums: &Quorums::default() };
    assert_eq!(codes(&work.check("anna")), "unknown_state");
}

#[test]
fn only_voters_count_towards_a_raft_quorum() {
    for (states, incus, ovn, expected) in [
        ("up up up", "s1 s2", "s1 s2 s3", "incus_quorum"),
        ("up up up", "s1 s2 s3", "s1 s3", "ovn_quorum"),
        ("up up up", "s2 s3", "s2 s3", ""),
        ("up locked up up up", "s1 s2 s3", "s3 s4 s5", "others_out_of_service incus_quorum"),
        ("up locked up up up", "s1 s3 s4", "s3 s4 s5", "others_out_of_service"),
    ] {
        let mut cluster = Cluster::new();
        (cluster.layout.incus_quorum, cluster.layout.ovn_quorum) = (voters(incus), voters(ovn));
        assert_eq!(
            codes(&check(&members(states), &cluster.judge(None, Quorums::of), "anna")),
            expected,
            "{incus}"
        );
    }
}

#[test]
fn database_must_keep_its_quorum() {
    for (states, hosts, copies, has_donor, expected) in [
        ("up up up up up", "s1 s2 s3", 3, false, ""),
        ("up up up up up", "s1 s2 s3", 3, true, "database_quorum"),
        ("up up up up up", "s1 s2", 2, false, "database_quorum"),
        ("up up up up up", "s2 s3", 2, false, ""),
        ("up locked up up up", "s1 s2 s3", 3, false, "others_out_of_service database_quorum"),
        ("up up up locked up", "s1 s2 s3", 3, false, "others_out_of_service"),
        ("up up up up up", "s1", 1, false, ""),
    ] {
        let mut cluster = Cluster::new();
        let template = cluster.workers.remove(0);
        for name in hosts.split(' ') {
            let mut worker = template.clone();
            worker.host.member = Some(name.into());
            (worker.database, worker.database_copies) = (worker.host.clone(), copies);
            worker.is_database_donor = has_donor && name == "s2";
            cluster.workers.push(worker);
        }
        let safety = check(&members(states), &cluster.judge(None, Quorums::of), "anna");
        assert_eq!(codes(&safety), expected, "{states} with {hosts}");
        assert_eq!(safety.notes.iter().any(|note| note.contains("only database")), copies == 1);
    }
}

#[test]
fn network_lease_must_keep_its_quorum() {
    for (silent_agents, former, expected) in
        [(0, 0, ""), (1, 0, "lease_quorum"), (0, 1, ""), (0, 2, "lease_quorum")]
    {
        let mut all = members("up up up");
        for (index, member) in all.iter_mut().rev().enumerate() {
            let valve = (index >= silent_agents).then_some(Valve::Open);
            let former_members = vec!["old".to_owned(); former];
            member.network_lease = Some(NetworkLease { valve, former_members, ..NetworkLease::default() });
        }
        assert_eq!(codes(&check(&all, &Quorums::default(), "anna")), expected, "{silent_agents} {former}");
    }
}
