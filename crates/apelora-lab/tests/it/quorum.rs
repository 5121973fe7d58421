//! Tests voters and quorum of the cluster's database when members fail.

use std::time::Duration;

use apelora_lab::incus::{Cluster, ClusterPlan, EventKind, InstancePlan};
use serde_json::json;

use crate::support::{MEMBERS, get, sleep_secs, status, statuses, wait_offline};

async fn four_members() -> Cluster {
    let mut plan = ClusterPlan::new(&["s1", "s2", "s3", "s4"]);
    plan.offline_threshold = Duration::from_secs(11);
    plan.boot_time = Duration::from_secs(2);
    plan.instances = vec![InstancePlan::new("default", "web", "s2")];
    Cluster::start(plan).await.unwrap()
}

async fn roles(cluster: &Cluster, via: &str) -> Vec<(String, Vec<String>)> {
    let (_, body) = get(cluster, via, MEMBERS).await;
    let members = body["metadata"].as_array().unwrap();
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    members
        .iter()
        .map(|m| (text(&m["server_name"]), m["roles"].as_array().unwrap().iter().map(text).collect()))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_is_offline_is_replaced_so_that_a_second_one_can_go() {
    let cluster = four_members().await;
    let named = |all: &[(&str, &[&str])]| -> Vec<(String, Vec<String>)> {
        all.iter()
            .map(|(name, roles)| ((*name).to_owned(), roles.iter().map(|r| (*r).to_owned()).collect()))
            .collect()
    };
    let (leads, votes, stands) = (&["database-leader", "database"], &["database"], &["database-standby"]);
    assert_eq!(
        roles(&cluster, "s1").await,
        named(&[("s1", leads), ("s2", votes), ("s3", votes), ("s4", stands)])
    );
    cluster.crash("s3").unwrap();
    wait_offline(&cluster, "s1", "s3").await;
    sleep_secs(6.0).await;
    assert_eq!(
        roles(&cluster, "s1").await,
        named(&[("s1", leads), ("s2", votes), ("s3", &[]), ("s4", votes)])
    );
    cluster.crash("s2").unwrap();
    wait_offline(&cluster, "s1", "s2").await;
    let lost = statuses(&cluster, "s4").await.iter().filter(|(_, status)| status == "Offline").count();
    assert_eq!(lost, 2);
    assert!(!cluster.events().iter().any(|event| event.kind == EventKind::QuorumLost));
}

#[tokio::test(start_paused = true)]
async fn two_voters_at_once_take_the_quorum_with_them_and_nobody_is_listed() {
    let cluster = four_members().await;
    cluster.cut("s2").unwrap();
    cluster.cut("s3").unwrap();
    for via in ["s1", "s2", "s3", "s4"] {
        let (code, body) = get(&cluster, via, MEMBERS).await;
        assert_eq!((code, &body["error"]), (500, &json!("context deadline exceeded")), "{via}");
        // A running daemon answers, but cannot say anything about the cluster.
        let (code, body) = get(&cluster, via, "/1.0").await;
        assert_eq!((code, &body["metadata"]["environment"]["server_name"]), (200, &json!(via)));
    }
    assert_eq!(cluster.leader(), None);
    assert_eq!(cluster.running_on("default", "web"), ["s2"]);
    cluster.heal("s2").unwrap();
    sleep_secs(8.0).await;
    assert_eq!(status(&cluster, "s4", "s2").await, "Online");
    assert_eq!(status(&cluster, "s4", "s3").await, "Offline");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_boots_alone_waits_for_the_database_before_it_starts_anything() {
    let cluster = four_members().await;
    for member in ["s1", "s2", "s3", "s4"] {
        cluster.lose_power(member).unwrap();
    }
    sleep_secs(60.0).await;
    cluster.heal("s2").unwrap();
    sleep_secs(60.0).await;
    assert!(cluster.is_alive("s2").unwrap());
    assert!(cluster.running_on("default", "web").is_empty());
    cluster.heal("s1").unwrap();
    sleep_secs(5.0).await;
    assert_eq!(cluster.running_on("default", "web"), ["s2"]);
}
