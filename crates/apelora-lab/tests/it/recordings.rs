//! Replays requests recorded from real Incus against a simulated cluster in the same state, and compares the
//! responses.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use apelora_lab::incus::{Cluster, InstancePlan, VolumeLocking};
use serde_json::{Value, json};

use crate::likeness::compare_bodies;
use crate::support::{
    data, get, move_to, recorded_cluster, recorded_plan, sleep_secs, start, start_operation, timed_request,
    wait, wait_offline, with_lease,
};

const MIGRATE: &str = "/1.0/instances/s3?target=m1";
const START: &str = "/1.0/instances/s3/state";

/// A simulated cluster in the state that a recorded request expects.
///
/// `operation` is set if that request waits for an Incus operation.
struct Scenario {
    cluster: Cluster,
    operation: Option<String>,
}

impl From<Cluster> for Scenario {
    fn from(cluster: Cluster) -> Self {
        Self { cluster, operation: None }
    }
}

async fn dead_m3(lease: VolumeLocking) -> Cluster {
    let cluster = with_lease(lease).await;
    cluster.kill_daemon("m3").unwrap();
    cluster.lose_power("m3").unwrap();
    wait_offline(&cluster, "m1", "m3").await;
    cluster
}

async fn moved(lease: VolumeLocking) -> Cluster {
    let cluster = dead_m3(lease).await;
    move_to(&cluster, "m1", "s3", "m1").await.unwrap();
    cluster
}

async fn cut_m3() -> Cluster {
    let cluster = recorded_cluster().await;
    cluster.cut("m3").unwrap();
    sleep_secs(20.0).await;
    cluster
}

/// Recreates the cluster used for the evacuation and split-brain recordings.
async fn second_half(lease: VolumeLocking) -> Cluster {
    let mut plan = recorded_plan();
    plan.volume_locking = lease;
    plan.instances = vec![
        InstancePlan::new("default", "d3", "m3").on_pool("local"),
        InstancePlan::new("default", "s1", "m1"),
        InstancePlan::new("default", "s2", "m2"),
        InstancePlan::new("default", "s3", "m3").autostart(true),
        InstancePlan::new("default", "s3n", "m3").autostart(false),
    ];
    Cluster::start(plan).await.unwrap()
}

/// Builds a healthy cluster whose database leader is `m2`.
async fn m2_leads() -> Cluster {
    let cluster = recorded_cluster().await;
    cluster.crash("m1").unwrap();
    sleep_secs(20.0).await;
    cluster.heal("m1").unwrap();
    sleep_secs(20.0).await;
    assert_eq!(cluster.leader().as_deref(), Some("m2"));
    cluster
}

async fn evacuation(action: &str) -> Scenario {
    let cluster = second_half(VolumeLocking::Shared).await;
    let path = "/1.0/cluster/members/m2/state";
    let mut operation =
        start_operation(&cluster, "m1", "POST", path, &json!({"action": "evacuate", "mode": "stop"})).await;
    if action == "restore" {
        wait(&cluster, "m1", &operation).await.unwrap();
        operation =
            start_operation(&cluster, "m1", "POST", path, &json!({"action": "restore", "mode": ""})).await;
    }
    Scenario { cluster, operation: Some(operation) }
}

/// Puts a cluster into the state in which the recording `name` was made. Returns `None` for an unknown name.
async fn scenario(name: &str) -> Option<Scenario> {
    let now = VolumeLocking::Exclusive(Duration::ZERO);
    let later = VolumeLocking::Exclusive(Duration::from_secs(8));
    Some(match name {
        "healthy-cluster"
        | "healthy-instances-r1"
        | "healthy-member-m2"
        | "healthy-member-state-m2"
        | "healthy-member-urls"
        | "healthy-members"
        | "healthy-server-info"
        | "healthy-storage-pools"
        | "healthy-warnings"
        | "member-not-found"
        | "operation-not-found" => recorded_cluster().await.into(),
        "dead-not-yet-offline-members" | "dead-not-yet-offline-move" => {
            let cluster = recorded_cluster().await;
            cluster.lose_power("m3").unwrap();
            sleep_secs(2.0).await;
            cluster.into()
        }
        "one-offline-members"
        | "one-offline-member-state"
        | "one-offline-instances-r1"
        | "one-offline-instance-get"
        | "one-offline-start-in-place"
        | "one-offline-warnings"
        | "evacuate-offline-member"
        | "move-shared-accepted"
        | "move-dir-accepted" => dead_m3(now).await.into(),
        "move-without-target" => {
            let mut plan = recorded_plan();
            plan.instances.push(InstancePlan::new("default", "c3", "m3"));
            let cluster = Cluster::start(plan).await.unwrap();
            cluster.crash("m3").unwrap();
            wait_offline(&cluster, "m1", "m3").await;
            cluster.into()
        }
        "move-shared-wait" | "move-dir-wait" => {
            let cluster = dead_m3(now).await;
            let (via, path) =
                if name == "move-dir-wait" { ("m2", "/1.0/instances/d3?target=m1") } else { ("m1", MIGRATE) };
            let operation = start_operation(&cluster, via, "POST", path, &json!({"migration": true})).await;
            Scenario { cluster, operation: Some(operation) }
        }
        "moved-instance" | "start-locked-accepted" => moved(later).await.into(),
        "start-locked-wait" => {
            let cluster = moved(VolumeLocking::Exclusive(Duration::from_secs(600))).await;
            let operation =
                start_operation(&cluster, "m1", "PUT", START, &json!({"action": "start", "timeout": -1}))
                    .await;
            Scenario { cluster, operation: Some(operation) }
        }
        "start-after-lease-wait" => {
            let cluster = moved(later).await;
            sleep_secs(8.0).await;
            let operation =
                start_operation(&cluster, "m1", "PUT", START, &json!({"action": "start", "timeout": -1}))
                    .await;
            Scenario { cluster, operation: Some(operation) }
        }
        "back-online-instances" => {
            let cluster = moved(now).await;
            start(&cluster, "m1", "s3").await.unwrap();
            cluster.heal("m3").unwrap();
            sleep_secs(20.0).await;
            cluster.into()
        }
        "back-online-members" => m2_leads().await.into(),
        "healed-by-incus-members" => {
            let cluster = m2_leads().await;
            cluster.lose_power("m3").unwrap();
            cluster.set_status("m3", Some("Evacuated")).unwrap();
            sleep_secs(30.0).await;
            cluster.into()
        }
        "evacuate-accepted" => second_half(now).await.into(),
        "evacuate-wait" => evacuation("evacuate").await,
        "restore-wait" => evacuation("restore").await,
        "evacuated-members" => {
            let scenario = evacuation("evacuate").await;
            wait(&scenario.cluster, "m1", scenario.operation.as_deref().unwrap()).await.unwrap();
            scenario
        }
        "partition-cluster-from-isolated"
        | "partition-members-from-isolated"
        | "partition-members-from-majority"
        | "partition-server-info-from-isolated" => cut_m3().await.into(),
        "split-brain-instances" => {
            let cluster = second_half(VolumeLocking::Shared).await;
            cluster.cut("m3").unwrap();
            wait_offline(&cluster, "m1", "m3").await;
            move_to(&cluster, "m1", "s3", "m1").await.unwrap();
            start(&cluster, "m1", "s3").await.unwrap();
            // The instance now runs twice, which no API response reveals.
            assert_eq!(cluster.running_on("default", "s3"), ["m1", "m3"]);
            assert_eq!(cluster.ran_twice().len(), 1);
            cluster.into()
        }
        "two-dead-instances-from-survivor"
        | "two-dead-members-from-survivor"
        | "two-dead-server-info-from-survivor" => {
            let cluster = recorded_cluster().await;
            cluster.crash("m1").unwrap();
            cluster.crash("m3").unwrap();
            sleep_secs(20.0).await;
            cluster.into()
        }
        _ => return None,
    })
}

/// Rewrites a recorded request path to refer to the simulated `operation` instead of the recorded one.
fn path_for_operation(path: &str, operation: Option<&str>) -> String {
    match (path.strip_prefix("/1.0/operations/"), operation) {
        (Some(rest), Some(operation)) => {
            let tail = rest.split_once('/').map(|(_, tail)| format!("/{tail}")).unwrap_or_default();
            format!("{operation}{tail}")
        }
        _ => path.to_owned(),
    }
}

#[tokio::test(start_paused = true)]
async fn contract_incus_recordings() {
    let (mut cases, mut unknown, mut mismatches) = (0, Vec::new(), Vec::new());
    let files: BTreeSet<_> =
        fs::read_dir(data("recordings")).unwrap().map(|entry| entry.unwrap().path()).collect();
    for file in files {
        let name = file.file_stem().unwrap().to_str().unwrap();
        if name.starts_with("timeline-") {
            continue; // see timelines.rs
        }
        let recording: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        let Some(Scenario { cluster, operation }) = scenario(name).await else {
            unknown.push(name.to_owned());
            continue;
        };
        let text = |key: &str| recording[key].as_str().unwrap();
        let path = path_for_operation(text("path"), operation.as_deref());
        let request = Some(&recording["request"]).filter(|request| !request.is_null());
        let (status, mut body, elapsed) =
            timed_request(&cluster, text("asked"), text("method"), &path, request).await;
        cases += 1;
        if Some(u64::from(status)) != recording["http_status"].as_u64() {
            mismatches.push(format!("{name}: HTTP status {status}, body {body}"));
        }
        let recorded_seconds = recording["seconds"].as_f64().unwrap();
        if recorded_seconds > 4.0 && (elapsed.as_secs_f64() - recorded_seconds).abs() > 0.5 {
            mismatches.push(format!("{name}: answered after {elapsed:?}, not after {recorded_seconds} s"));
        }
        let mut expected = recording["body"].clone();
        if name.ends_with("-warnings") {
            // Ignore warnings that were specific to the recorded machine's kernel.
            for body in [&mut expected, &mut body] {
                body["metadata"].as_array_mut().unwrap().retain(|warning| {
                    ["Offline cluster member", "AppArmor support has been disabled"]
                        .map(Value::from)
                        .contains(&warning["type"])
                });
                body["metadata"].as_array_mut().unwrap().sort_by_key(|warning| warning["type"].to_string());
            }
        }
        if let Err(error) = compare_bodies(&expected, &body) {
            mismatches.push(format!("{name}: {error}"));
        }
    }
    println!("contract_incus_recordings: {cases} recorded answers reproduced");
    assert!(cases > 0, "no recording was found");
    assert!(unknown.is_empty(), "no situation for {unknown:?}");
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// Incus forgets an operation 5 s after it ends, or when the member that runs it dies
/// (`tests/data/incus/README.md` section 1).
#[tokio::test(start_paused = true)]
async fn contract_incus_operations_are_forgotten() {
    let cluster = dead_m3(VolumeLocking::Exclusive(Duration::ZERO)).await;
    let operation = start_operation(&cluster, "m1", "POST", MIGRATE, &json!({"migration": true})).await;
    let (status, body) = get(&cluster, "m2", &operation).await;
    assert_eq!((status, &body["metadata"]["status"]), (200, &json!("Running")));
    wait(&cluster, "m2", &operation).await.unwrap();
    sleep_secs(4.5).await;
    assert_eq!(get(&cluster, "m2", &operation).await.0, 200);
    sleep_secs(1.0).await;
    assert_eq!(get(&cluster, "m2", &operation).await.0, 404);

    let operation =
        start_operation(&cluster, "m2", "PUT", START, &json!({"action": "start", "timeout": -1})).await;
    cluster.crash("m1").unwrap();
    let (status, body) = get(&cluster, "m2", &format!("{operation}/wait?timeout=30")).await;
    assert_eq!((status, &body["error"]), (404, &json!("Operation not found")));
    assert!(cluster.running_on("default", "s3").is_empty());
}
