//! Galera's files and status, the history of forks, and the stored record.

use serde_json::json;

use super::site::{at, fork, host};
use crate::{Fork, History, Hold, Node, Position, Record, View};

const CLUSTER: &str = "0f6b2f3e-5a1c-11ef-9d3b-6e0c1a2b3c4d";
/// In the format of `gcomm::ViewState::write_stream`.
const GVWSTATE: &str = "\
my_uuid: d3124bc8-1605-11e4-aa3d-ab44303c044a
#vwbeg
view_id: 3 0dae1307-1606-11e4-aa94-5255b1455aa0 12
bootstrap: 0
member: 0dae1307-1606-11e4-aa94-5255b1455aa0 0
member: 47bbe2e2-1606-11e4-8593-2a6d8335bc79 0
member: d3124bc8-1605-11e4-aa3d-ab44303c044a 0
#vwend
";

#[test]
fn saved_view_must_be_complete() {
    let id = "3 0dae1307-1606-11e4-aa94-5255b1455aa0 12".to_owned();
    assert_eq!(View::parse(GVWSTATE), Some(View { id, size: 3 }));
    for length in 0..GVWSTATE.trim_end().len() {
        assert_eq!(View::parse(&GVWSTATE[..length]), None, "cut after {length} bytes");
    }
    assert_eq!(View::parse(&GVWSTATE.replace("my_uuid: d3", "my_uuid: e3")), View::parse(GVWSTATE));
}

#[test]
fn grastate_has_a_position_only_after_a_clean_stop() {
    let nil = "00000000-0000-0000-0000-000000000000";
    for (id, seqno, is_defined) in [(CLUSTER, 0, true), (CLUSTER, -1, false), (nil, 0, false)] {
        let text = format!(
            "# GALERA saved state\nversion: 2.1\nuuid:    {id}\nseqno:   {seqno}\nsafe_to_bootstrap: 0\n"
        );
        let position = Position::of_grastate(&text).unwrap();
        assert_eq!((position.is_defined(), position), (is_defined, at(id, seqno)));
    }
    assert_eq!(Position::of_grastate(""), None);
}

#[test]
fn node_serves_only_with_the_data_of_a_primary_component() {
    let serving = Node::Serving(at(CLUSTER, 7));
    let busy = |reason: &str| Node::Busy(reason.to_owned());
    for (status, state, address, committed, wanted) in [
        ("Primary", "Synced", "gcomm://a", "7", serving.clone()),
        ("Primary", "Donor/Desynced", "gcomm://a", "7", serving.clone()),
        ("Primary", "Joined", "gcomm://a", "7", serving),
        ("Primary", "Synced", "gcomm://a", "", busy("its position is unknown")),
        ("Primary", "Joining: receiving State Transfer", "gcomm://a", "7", Node::Down),
        ("non-Primary", "Initialized", "gcomm://a", "7", Node::Down),
        (
            "Disconnected",
            "Inconsistent",
            "gcomm://a",
            "7",
            busy("Galera has found the data to be inconsistent"),
        ),
        ("Disconnected", "", "gcomm://a", "", busy("MariaDB is running without replication")),
        ("Disconnected", "Initialized", "", "7", busy("MariaDB is running without replication")),
    ] {
        let rows = format!(
            "wsrep_last_committed\t{committed}\nwsrep_local_state_comment\t{state}\n\
             wsrep_cluster_state_uuid\t{CLUSTER}\nwsrep_cluster_status\t{status}\nwsrep_cluster_address\t{address}\n"
        );
        assert_eq!(Node::of_status(&super::status(&rows)), wanted, "{status}, {state}");
    }
}

#[test]
fn unit_is_stopped_only_while_systemd_does_not_restart_it() {
    assert_eq!(["activating", "deactivating"].map(Node::of_unit), [Node::Down, Node::Down]);
    assert_eq!(["inactive", "failed"].map(Node::of_unit), [Node::Stopped, Node::Stopped]);
    assert!(matches!(["active", ""].map(Node::of_unit), [Node::Busy(_), Node::Busy(_)]));
}

#[test]
fn cluster_contains_its_ancestors_up_to_each_fork() {
    let mut history = History::default();
    [fork("x", 5, "y"), fork("y", 3, "z"), fork("x", 6, "w")].into_iter().for_each(|it| history.add(it));
    for (older, wanted) in [
        (at("z", 2), true),
        (at("z", 3), false),
        (at("y", 3), true),
        (at("y", 4), false),
        (at("x", 5), true),
        (at("x", 6), false),
        (at("w", 0), false),
    ] {
        assert_eq!(history.contains(&at("z", 2), &older), wanted, "{older}");
    }
    assert!(history.descends("z", "x") && !history.descends("x", "z") && !history.descends("z", "w"));
    assert!(history.is_recovered("y") && !history.is_recovered("x"));
    assert!(history.is_superseded("y") && !history.is_superseded("z"));
}

#[test]
fn only_an_automatic_recovery_makes_a_backup_harmless() {
    let mut history = History::default();
    history.add(Fork { is_automatic: true, ..fork("x", 5, "y") });
    history.add(fork("y", 3, "z"));
    history.add(Fork { is_automatic: true, ..fork("v", 1, "w") });
    for (older, wanted) in [(at("x", 6), false), (at("y", 3), false), (at("y", 4), true), (at("v", 2), true)]
    {
        assert_eq!(history.may_have_lost(&at("z", 2), &older), wanted, "{older}");
    }
}

#[test]
fn health_begins_with_the_documented_words() {
    for (component, state, size, id, wanted) in [
        ("Primary", "Synced", 3, "a", "healthy: all 3 hosts"),
        ("Primary", "Synced", 2, "a", "works: 2 of 3 hosts"),
        ("Primary", "Donor/Desynced", 3, "a", "works: 3 of 3 hosts"),
        ("non-Primary", "Initialized", 1, "a", "no majority:"),
        ("non-Primary", "Joining", 1, "a", "catching up:"),
        ("Disconnected", "Initialized", 0, "", "disconnected:"),
        ("Disconnected", "Inconsistent", 0, "", "inconsistent:"),
        ("", "", 0, "", "not started"),
    ] {
        let rows = format!(
            "wsrep_cluster_status\t{component}\nwsrep_local_state_comment\t{state}\nwsrep_cluster_size\t{size}\nwsrep_gcomm_uuid\t{id}"
        );
        let text = super::status(&rows).describe(3);
        assert!(text.starts_with(wanted), "{text}");
    }
}

#[test]
fn history_is_bounded_and_survives_a_cycle() {
    let mut history = History::default();
    [fork("x", 1, "y"), fork("y", 1, "x")].into_iter().for_each(|it| history.add(it));
    assert!(!history.descends("x", "z"));
    (0..100).for_each(|seqno| history.add(fork("v", seqno, &format!("w{seqno}"))));
    assert!(!history.is_recovered("y"));
}

#[test]
fn record_ignores_missing_and_unknown_fields() {
    let read = |json| serde_json::from_value::<Record>(json).unwrap();
    assert_eq!(read(json!({})), Record::default());
    assert_eq!(
        read(json!({ "starts": 3, "hold": "requested", "of_a_later_version": [1] })),
        Record { starts: 3, hold: Some(Hold::Requested), ..Record::default() }
    );
}

#[test]
fn stored_record_keeps_its_format() {
    let position = json!({ "cluster": "x", "seqno": 5 });
    let attempt = json!({
        "id": u64::MAX, "host": "10.0.0.1", "position": position,
        "participants": { "10.0.0.1": 3, "10.0.0.2": 4 }, "missing": ["10.0.0.3"], "is_forced": false,
    });
    let measured =
        json!({ "data": { "position": position, "is_intact": true }, "view": { "id": "v", "size": 3 } });
    let stored = json!({
        "starts": 3, "hold": { "measured": measured }, "consent": { "attempt": attempt, "is_bootstrapped": false },
        "ended": [1], "has_withdrawn": true, "is_leaving": true, "needs_precautions": true,
        "history": [{ "from": position, "to": "y" }], "is_settled": true, "unaudited": attempt,
        "backups": [{ "position": position, "file": "a.sql.gz" }], "has_had_peer": true, "kept_view": "text", "problem": "why",
    });
    let record: Record = serde_json::from_value(stored.clone()).unwrap();
    assert_eq!(record.own_attempt(host(1)).unwrap().id, u64::MAX);
    let written = serde_json::to_value(record).unwrap();
    for (field, value) in stored.as_object().unwrap() {
        assert_eq!(&written[field], value, "{field}");
    }
}
