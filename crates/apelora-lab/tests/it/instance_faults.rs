//! Tests slow lists, faults of single instances, and the log of requests.

use std::time::Duration;

use apelora_lab::incus::InstanceFault;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::support::{
    INSTANCES, container, metadata, sleep_secs, start, start_operation, timed_request, with_instances,
};

#[tokio::test(start_paused = true)]
async fn a_slow_member_loses_its_configs_only_in_the_full_list() {
    let cluster = with_instances(&[container("near", "m2"), container("slow", "m3")]).await;
    for (needed, recursion, waited, status) in
        [(12, 2, 12, "Running"), (40, 2, 30, "Error"), (40, 1, 0, "Running")]
    {
        cluster.set_full_list_time("m3", Duration::from_secs(needed)).unwrap();
        let path = format!("/1.0/instances?recursion={recursion}");
        let (_, body, elapsed) = timed_request(&cluster, "m1", "GET", &path, None).await;
        assert_eq!(elapsed.as_secs(), waited);
        assert_eq!(body["metadata"][0]["status"], "Running");
        assert_eq!(body["metadata"][1]["status"], status);
        assert_eq!(body["metadata"][1]["config"].is_null(), status == "Error");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fault_distorts_only_the_entry_of_its_instance() {
    let cluster = with_instances(&[container("odd", "m3"), container("good", "m3")]).await;
    let good = metadata(&cluster, INSTANCES).await[1].clone();
    for (fault, key, expected) in [
        (InstanceFault::Malformed, "config", json!(["unreadable", 7])),
        (InstanceFault::NoConfig, "config", Value::Null),
        (InstanceFault::Reports(json!({"type": "unikernel"})), "type", json!("unikernel")),
    ] {
        cluster.set_instance_fault("default", "odd", Some(fault)).unwrap();
        let list = metadata(&cluster, INSTANCES).await;
        assert_eq!((&list[0]["name"], &list[0][key], &list[1]), (&json!("odd"), &expected, &good));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_move_or_start_ends_when_its_fault_ends() {
    let cluster = with_instances(&[container("web", "m3").stopped()]).await;
    let state = || (cluster.location("default", "web").unwrap(), cluster.running_on("default", "web"));
    for (fault, method, path, body) in [
        (InstanceFault::MoveHangs, "POST", "/1.0/instances/web?target=m2", json!({"migration": true})),
        (InstanceFault::StartHangs, "PUT", "/1.0/instances/web/state", json!({"action": "start"})),
    ] {
        let before = state();
        cluster.set_instance_fault("default", "web", Some(fault)).unwrap();
        let operation = start_operation(&cluster, "m1", method, path, &body).await;
        sleep_secs(600.0).await;
        assert_eq!(metadata(&cluster, &operation).await["status"], "Running");
        assert_eq!(state(), before);
        cluster.set_instance_fault("default", "web", None).unwrap();
        sleep_secs(2.0).await;
        assert_ne!(state(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_has_each_request_with_its_body_and_time() {
    let cluster = with_instances(&[container("web", "m3").stopped()]).await;
    sleep_secs(3.0).await;
    let sent = Instant::now();
    start(&cluster, "m2", "web").await.unwrap();
    let log = cluster.request_log();
    let [put, wait] = log.as_slice() else { panic!("{log:?}") };
    assert_eq!((put.at, put.member.as_str(), put.method.as_str()), (sent, "m2", "PUT"));
    assert_eq!((put.path.as_str(), &put.body["action"]), ("/1.0/instances/web/state", &json!("start")));
    assert_eq!(wait.query("timeout").as_deref(), Some("30"));
    assert_eq!(cluster.start_times("default", "web"), [sent + Duration::from_millis(300)]);
}
