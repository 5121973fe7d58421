//! Tests the hardware data that simulated members report, and manual operator actions.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_lab::incus::{Cluster, ClusterError, ClusterPlan, InstancePlan, OfflineMessage, VolumeLocking};
use serde_json::Value;

use crate::support::{
    MEMBERS, get, recorded_cluster, recorded_plan, sleep_secs, timed_request, wait_offline,
};

async fn uuid(cluster: &Cluster, via: &str, target: &str) -> String {
    let (status, body) = get(cluster, via, &format!("/1.0/resources{target}")).await;
    assert_eq!(status, 200, "{body}");
    body["metadata"]["system"]["uuid"].as_str().unwrap().to_owned()
}

async fn uptime(cluster: &Cluster, member: &str) -> u64 {
    let (_, body) = get(cluster, "m1", &format!("/1.0/cluster/members/{member}/state")).await;
    body["metadata"]["sysinfo"]["uptime"].as_u64().unwrap()
}

async fn message(cluster: &Cluster, via: &str, member: &str) -> String {
    let (_, body) = get(cluster, via, MEMBERS).await;
    let all = body["metadata"].as_array().unwrap();
    let found = all.iter().find(|listed| listed["server_name"] == member).unwrap();
    found["message"].as_str().unwrap().to_owned()
}

#[tokio::test(start_paused = true)]
async fn resources_tell_each_member_s_uuid_and_follow_the_rules_of_a_forwarded_call() {
    let cluster = recorded_cluster().await;
    let own = uuid(&cluster, "m2", "").await;
    assert_eq!(uuid(&cluster, "m1", "?target=m2").await, own);
    assert_ne!(uuid(&cluster, "m1", "").await, own);
    for text in ["", "03000200-0400-0500-0006-000700080009"] {
        cluster.set_hardware_uuid("m2", text).unwrap();
        assert_eq!(uuid(&cluster, "m1", "?target=m2").await, text);
    }
    let (status, body) = get(&cluster, "m1", "/1.0/resources?target=m9").await;
    assert_eq!((status, body["error"].as_str().unwrap()), (404, "Cluster member not found"));
    cluster.crash("m3").unwrap();
    let (status, body, elapsed) =
        timed_request(&cluster, "m1", "GET", "/1.0/resources?target=m3", None).await;
    assert_eq!((status, elapsed.as_secs()), (500, 10), "{body}");
    wait_offline(&cluster, "m1", "m3").await;
    let (status, body) = get(&cluster, "m1", "/1.0/resources?target=m3").await;
    assert_eq!((status, body["error"].as_str().unwrap()), (500, "Server isn't ready yet"));
}

#[tokio::test(start_paused = true)]
async fn the_uptime_begins_anew_with_each_boot_and_only_then() {
    let cluster = recorded_cluster().await;
    cluster.set_boot_time("m3", Duration::from_secs(30)).unwrap();
    let before = uptime(&cluster, "m3").await;
    cluster.hang("m3").unwrap();
    sleep_secs(5.0).await;
    cluster.heal("m3").unwrap();
    sleep_secs(20.0).await;
    assert_eq!(uptime(&cluster, "m3").await, before + 25);
    cluster.lose_power("m3").unwrap();
    cluster.restore_power("m3").unwrap();
    sleep_secs(29.0).await;
    assert!(!cluster.is_alive("m3").unwrap());
    sleep_secs(21.0).await;
    assert_eq!(uptime(&cluster, "m3").await, 15 + 20, "half of the boot, and the time since");
    assert!(uptime(&cluster, "m2").await > before);
}

/// Extracts the time of the last heartbeat from a status message.
fn heartbeat(message: &str) -> &str {
    message.split_once('(').unwrap().1
}

#[tokio::test(start_paused = true)]
async fn the_last_heartbeat_stays_the_same_while_a_member_is_away() {
    let members = ["m1", "m2", "m3", "m4", "m5"].map(str::to_owned).into();
    let cluster = Cluster::start(ClusterPlan { members, ..recorded_plan() }).await.unwrap();
    cluster.set_false_offline(true);
    sleep_secs(7.0).await;
    cluster.cut("m3").unwrap();
    wait_offline(&cluster, "m1", "m3").await;
    let first = message(&cluster, "m2", "m3").await;
    sleep_secs(30.0).await;
    // The heartbeat time stays the same as time passes, and across a leader change.
    cluster.crash("m1").unwrap();
    sleep_secs(10.0).await;
    let later = message(&cluster, "m2", "m3").await;
    assert_eq!(heartbeat(&first), heartbeat(&later));
    assert_ne!(first, later);
    assert_eq!(cluster.leader().as_deref(), Some("m2"));
    cluster.heal("m3").unwrap();
    sleep_secs(20.0).await;
    assert_eq!(message(&cluster, "m2", "m3").await, "Fully operational");
    cluster.cut("m3").unwrap();
    wait_offline(&cluster, "m2", "m3").await;
    assert_ne!(heartbeat(&message(&cluster, "m2", "m3").await), heartbeat(&first));
}

#[tokio::test(start_paused = true)]
async fn newer_versions_tell_the_last_heartbeat_in_whole_seconds() {
    for (form, expected) in [
        (OfflineMessage::Nanoseconds, "No heartbeat for 11.5s (2026-11-30 00:00:00.000000000 +0000 UTC)"),
        (OfflineMessage::Seconds, "No heartbeat for 12s (2026-11-30 00:00:00 +0000)"),
        (OfflineMessage::Unreadable, "No heartbeat"),
    ] {
        let cluster = Cluster::start(ClusterPlan { offline_message: form, ..recorded_plan() }).await.unwrap();
        cluster.cut("m3").unwrap();
        sleep_secs(11.5).await;
        assert_eq!(message(&cluster, "m2", "m3").await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_moves_starts_and_makes_instances_by_the_cluster_s_rules() {
    let cluster = recorded_cluster().await;
    cluster.move_instance("default", "s1", "m2").await.unwrap();
    assert_eq!(cluster.running_on("default", "s1"), ["m2"]);
    cluster.stop_instance("default", "s1").await.unwrap();
    cluster.move_instance("default", "s1", "m1").await.unwrap();
    assert!(cluster.running_on("default", "s1").is_empty());
    cluster.start_instance("default", "s1").await.unwrap();
    assert_eq!(cluster.running_on("default", "s1"), ["m1"]);
    let new = InstancePlan::new("default", "new", "m3");
    cluster.create_instance(&new).unwrap();
    assert_eq!(cluster.running_on("default", "new"), ["m3"]);
    assert!(matches!(cluster.create_instance(&new), Err(ClusterError::DuplicateName(_))));

    // An instance on an unreachable member is moved only in the database. Its storage lease prevents a second
    // start.
    cluster.cut("m3").unwrap();
    wait_offline(&cluster, "m1", "m3").await;
    cluster.move_instance("default", "new", "m2").await.unwrap();
    assert_eq!(cluster.location("default", "new").as_deref(), Some("m2"));
    let error = cluster.start_instance("default", "new").await.unwrap_err().to_string();
    assert!(error.starts_with("the cluster refuses: Failed to activate LVM"), "{error}");
    let error = cluster.create_instance(&InstancePlan::new("default", "late", "m3")).unwrap_err();
    assert_eq!(error.to_string(), "the cluster refuses: Target cluster member is offline");
    cluster.set_volume_locking(VolumeLocking::Shared);
    cluster.start_instance("default", "new").await.unwrap();
    assert_eq!(cluster.running_on("default", "new"), ["m2", "m3"]);
    assert_eq!(cluster.ran_twice().len(), 1);
}

#[test]
fn resources_have_the_keys_of_the_real_answer() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (_, body) = runtime.block_on(async { get(&recorded_cluster().await, "m1", "/1.0/resources").await });
    let keys = |value: &Value| value.as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>();
    let whole = ["cpu", "gpu", "load", "memory", "network", "pci", "storage", "system", "usb"];
    assert_eq!(keys(&body["metadata"]), whole.map(str::to_owned).into());
    let system = [
        "chassis",
        "family",
        "firmware",
        "motherboard",
        "product",
        "serial",
        "sku",
        "type",
        "uuid",
        "vendor",
        "version",
    ];
    assert_eq!(keys(&body["metadata"]["system"]), system.map(str::to_owned).into());
}
