//! Shared test helpers that load Incus recordings, build a matching simulated cluster and send requests to
//! it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use apelora_lab::incus::{Cluster, ClusterPlan, InstancePlan, PoolPlan, VolumeLocking};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

pub(crate) const MEMBERS: &str = "/1.0/cluster/members?recursion=1";
pub(crate) const INSTANCES: &str = "/1.0/instances?recursion=1&all-projects=true";

/// Returns the path of `name` in the test data directory. `APELORA_TEST_DATA` overrides that directory.
pub(crate) fn data(name: &str) -> PathBuf {
    #[expect(clippy::disallowed_methods, reason = "the one place where these tests read the environment")]
    let named = std::env::var_os("APELORA_TEST_DATA").map(PathBuf::from);
    let above = || Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().map(|folder| folder.join("tests/data"));
    let root = named.or_else(|| above().find(|folder| folder.join("incus").is_dir()));
    root.expect("tests/data/incus, or a folder that APELORA_TEST_DATA names").join("incus").join(name)
}

/// Returns the initial state of the cluster on which the test data was recorded.
///
/// It has three members and an offline threshold of 11 s.
pub(crate) fn recorded_plan() -> ClusterPlan {
    let mut plan = ClusterPlan::new(&["m1", "m2", "m3"]);
    plan.offline_threshold = Duration::from_secs(11);
    plan.boot_time = Duration::from_secs(2);
    plan.instances = vec![
        InstancePlan::new("default", "d3", "m3").on_pool("local"),
        InstancePlan::new("default", "s1", "m1"),
        InstancePlan::new("default", "s3", "m3").autostart(true),
        InstancePlan::new("default", "s3b", "m3"),
    ];
    plan
}

/// Starts a copy of the recorded cluster, with storage leases that expire immediately.
pub(crate) async fn recorded_cluster() -> Cluster {
    Cluster::start(recorded_plan()).await.unwrap()
}

/// Like [`recorded_cluster`], but with the given storage lease behaviour.
pub(crate) async fn with_lease(lease: VolumeLocking) -> Cluster {
    Cluster::start(ClusterPlan { volume_locking: lease, ..recorded_plan() }).await.unwrap()
}

pub(crate) async fn sleep_secs(seconds: f64) {
    sleep(Duration::from_secs_f64(seconds)).await;
}

/// Sends a request to a responsive member. Returns the status, the body and the elapsed time.
pub(crate) async fn timed_request(
    cluster: &Cluster,
    member: &str,
    method: &str,
    path: &str,
    body: Option<&Value>,
) -> (u16, Value, Duration) {
    let started = Instant::now();
    let (status, body) = cluster.request(member, method, path, body).await.unwrap().expect("an answer");
    (status, body, started.elapsed())
}

pub(crate) async fn get(cluster: &Cluster, member: &str, path: &str) -> (u16, Value) {
    let (status, body, _) = timed_request(cluster, member, "GET", path, None).await;
    (status, body)
}

/// Returns the name and status of every member, as reported by member `via`.
pub(crate) async fn statuses(cluster: &Cluster, via: &str) -> Vec<(String, String)> {
    let (status, body) = get(cluster, via, MEMBERS).await;
    assert_eq!(status, 200, "{body}");
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let members = body["metadata"].as_array().unwrap();
    members.iter().map(|member| (text(&member["server_name"]), text(&member["status"]))).collect()
}

/// Returns the status of `member`, as reported by member `via`.
pub(crate) async fn status(cluster: &Cluster, via: &str, member: &str) -> String {
    let all = statuses(cluster, via).await;
    all.into_iter().find(|(name, _)| name == member).unwrap().1
}

/// Waits up to a minute until member `via` reports `member` as Offline.
pub(crate) async fn wait_offline(cluster: &Cluster, via: &str, member: &str) {
    for _ in 0..240 {
        if status(cluster, via, member).await == "Offline" {
            return;
        }
        sleep_secs(0.25).await;
    }
    panic!("{member} is not Offline for {via} after a minute");
}

/// Sends a request that begins an operation, and returns the operation's URL.
pub(crate) async fn start_operation(
    cluster: &Cluster,
    via: &str,
    method: &str,
    path: &str,
    body: &Value,
) -> String {
    let (status, answer, _) = timed_request(cluster, via, method, path, Some(body)).await;
    assert_eq!(status, 202, "{answer}");
    answer["operation"].as_str().unwrap().to_owned()
}

/// Waits for an operation to finish. On failure, returns the error code and message.
pub(crate) async fn wait(cluster: &Cluster, via: &str, operation: &str) -> Result<(), (u64, String)> {
    let (status, body) = get(cluster, via, &format!("{operation}/wait?timeout=30")).await;
    assert_eq!(status, 200, "{body}");
    if body["type"] == "sync" {
        return Ok(());
    }
    Err((body["error_code"].as_u64().unwrap(), body["error"].as_str().unwrap().to_owned()))
}

pub(crate) async fn move_to(
    cluster: &Cluster,
    via: &str,
    instance: &str,
    target: &str,
) -> Result<(), (u64, String)> {
    let path = format!("/1.0/instances/{instance}?target={target}");
    let operation = start_operation(cluster, via, "POST", &path, &json!({"migration": true})).await;
    wait(cluster, via, &operation).await
}

pub(crate) async fn start(cluster: &Cluster, via: &str, instance: &str) -> Result<(), (u64, String)> {
    let path = format!("/1.0/instances/{instance}/state");
    let operation =
        start_operation(cluster, via, "PUT", &path, &json!({"action": "start", "timeout": -1})).await;
    wait(cluster, via, &operation).await
}

/// Starts a copy of the recorded cluster with other instances, and with more pools.
pub(crate) async fn with_instances(instances: &[InstancePlan]) -> Cluster {
    let mut plan = ClusterPlan { instances: instances.to_vec(), ..recorded_plan() };
    plan.pools.extend(["ceph", "cephfs", "linstor"].map(|driver| PoolPlan::new(driver, driver)));
    Cluster::start(plan).await.unwrap()
}

/// Describes a running container of the project `default`.
pub(crate) fn container(name: &str, member: &str) -> InstancePlan {
    InstancePlan::new("default", name, member)
}

/// Returns the `metadata` of a successful answer of `m1`.
pub(crate) async fn metadata(cluster: &Cluster, path: &str) -> Value {
    let (status, mut body) = get(cluster, "m1", path).await;
    assert_eq!(status, 200, "{body}");
    body["metadata"].take()
}

/// Cuts the power of `m3`, and waits until it is Offline.
pub(crate) async fn lose_m3(cluster: &Cluster) {
    cluster.lose_power("m3").unwrap();
    wait_offline(cluster, "m1", "m3").await;
}
