//! Checks that simulated members change status in the same order as in the recordings, and at about the same
//! times.

use std::fs;

use apelora_lab::incus::Cluster;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::support::{MEMBERS, data, recorded_cluster, sleep_secs, timed_request};

fn events(name: &str) -> Vec<Value> {
    let text = fs::read(data(&format!("recordings/{name}.json"))).unwrap();
    let recording: Value = serde_json::from_slice(&text).unwrap();
    recording["events"].as_array().unwrap().clone()
}

/// Reduces a response to the compared parts: its error, or each member's name, status and roles.
fn snapshot(event: &Value) -> Value {
    if event["error_code"] != 0 {
        return json!([event["error_code"], event["error"]]);
    }
    let members = event["members"].as_array().unwrap();
    members.iter().map(|member| json!([member["name"], member["status"], member["roles"]])).collect()
}

/// Returns the snapshots in the recorded timeline `name`.
fn recorded_snapshots(name: &str) -> Vec<Value> {
    events(name).iter().filter(|event| event.get("fault").is_none()).map(snapshot).collect()
}

/// Polls the member list for `end` seconds, as the recording script did. Returns every result that differs
/// from the previous one, with the elapsed seconds.
async fn poll_changes(cluster: &Cluster, via: &str, end: f64) -> Vec<(f64, Value)> {
    let started = Instant::now();
    let mut changes: Vec<(f64, Value)> = Vec::new();
    while started.elapsed().as_secs_f64() < end {
        let (_, body, _) = timed_request(cluster, via, "GET", MEMBERS, None).await;
        let snapshot = if body["type"] == "error" {
            json!([body["error_code"], body["error"]])
        } else {
            let members = body["metadata"].as_array().unwrap();
            members.iter().map(|m| json!([m["server_name"], m["status"], m["roles"]])).collect()
        };
        if changes.last().is_none_or(|(_, last)| *last != snapshot) {
            changes.push((started.elapsed().as_secs_f64(), snapshot));
        }
        sleep_secs(0.4).await;
    }
    changes
}

fn snapshots(changes: &[(f64, Value)]) -> Vec<&Value> {
    changes.iter().map(|(_, snapshot)| snapshot).collect()
}

#[tokio::test(start_paused = true)]
async fn contract_incus_timelines() {
    let mut cases = 0;
    for name in ["timeline-kill-member", "timeline-cut-from-majority"] {
        let expected = recorded_snapshots(name);
        let cluster = recorded_cluster().await;
        if name.ends_with("member") { cluster.crash("m3") } else { cluster.cut("m3") }.unwrap();
        let changes = poll_changes(&cluster, "m1", 20.0).await;
        assert_eq!(snapshots(&changes), expected.iter().collect::<Vec<_>>(), "{name}");
        // Expect Offline after at least 3 s, and at most a few seconds past the threshold
        // (`tests/data/incus/README.md` section 2).
        assert!((3.0..15.0).contains(&changes[1].0), "{name}: Offline after {} s", changes[1].0);
        cases += 1;
    }

    let cluster = recorded_cluster().await;
    cluster.set_false_offline(true);
    let expected = recorded_snapshots("timeline-kill-leader");
    // Fail late in the heartbeat interval, so that the old leader's heartbeat has expired when its successor
    // answers.
    sleep_secs(5.3).await;
    assert_eq!(snapshots(&poll_changes(&cluster, "m2", 0.1).await), [&expected[0]]);
    cluster.crash("m1").unwrap();
    let changes = poll_changes(&cluster, "m2", 20.0).await;
    assert_eq!(snapshots(&changes), expected[1..].iter().collect::<Vec<_>>(), "timeline-kill-leader");
    assert!((5.0..6.5).contains(&changes[0].0), "the first answer came after {} s", changes[0].0);
    assert!(changes[1].0 - changes[0].0 < 1.0, "the false picture lasted {} s", changes[1].0 - changes[0].0);
    cases += 1;

    // Without the fault, the same sequence never shows healthy members as Offline.
    let cluster = recorded_cluster().await;
    sleep_secs(5.3).await;
    cluster.crash("m1").unwrap();
    for (_, snapshot) in poll_changes(&cluster, "m2", 20.0).await {
        assert_eq!(snapshot[2][1], "Online", "{snapshot}");
    }

    let cluster = recorded_cluster().await;
    cluster.cut("m3").unwrap();
    sleep_secs(1.5).await;
    // In the recording, the first request timed out after 12 s and the next one got an error.
    let (status, body, elapsed) = timed_request(&cluster, "m3", "GET", MEMBERS, None).await;
    assert!(elapsed.as_secs_f64() > 12.0, "{elapsed:?}");
    assert_eq!(status, 500);
    let last = events("timeline-cut-from-isolated").pop().unwrap();
    assert_eq!(json!([body["error_code"], body["error"]]), snapshot(&last));
    let (status, _, elapsed) = timed_request(&cluster, "m3", "GET", MEMBERS, None).await;
    assert!((4.9..5.1).contains(&elapsed.as_secs_f64()), "{elapsed:?}");
    assert_eq!(status, 500);
    cases += 1;

    two_dead_and_one_back().await;
    cases += 1;
    println!("contract_incus_timelines: {cases} recorded sequences reproduced");
    assert_eq!(cases, 5);
}

async fn two_dead_and_one_back() {
    let expected = recorded_snapshots("timeline-two-dead-and-one-back");
    let cluster = recorded_cluster().await;
    cluster.set_false_offline(true);
    // In the recording, m2 was the leader.
    cluster.crash("m1").unwrap();
    sleep_secs(12.0).await;
    cluster.heal("m1").unwrap();
    sleep_secs(20.0).await;
    assert_eq!(snapshots(&poll_changes(&cluster, "m2", 0.1).await), [&expected[0]]);
    cluster.crash("m1").unwrap();
    cluster.crash("m3").unwrap();
    let changes = poll_changes(&cluster, "m2", 30.0).await;
    assert_eq!(snapshots(&changes), [&expected[1]]);
    cluster.heal("m3").unwrap();
    let changes = poll_changes(&cluster, "m2", 20.0).await;
    // In the recording, all three members were first shown Offline, even the one that answered. Later only
    // the dead one was.
    assert_eq!(snapshots(&changes), expected[2..].iter().collect::<Vec<_>>());
    assert!(changes[1].0 - changes[0].0 < 4.0, "the false picture lasted {} s", changes[1].0 - changes[0].0);
}
