//! Parses all bodies recorded from a real cluster, and compares the results with the expected ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apelora_http::Trust;
use apelora_incus::{Client, FailureCause, OperationId, OperationOutcome};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::peer::{Peer, Reply, answer, error, pipe_client, sync};
use crate::{far_deadline, summary};

/// The client method to call when replaying a recorded answer.
#[derive(Debug, Clone, Copy)]
enum Call {
    Server,
    Members,
    State,
    Instances,
    Instance,
    Pools,
    Move,
    Start,
    Evacuate,
    Wait,
}

/// Whether the client can send the recorded request.
///
/// If it cannot, the test calls the most similar client method and gives it the recorded answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestMatch {
    Same,
    Different,
}
use RequestMatch::{Different, Same};

const HEALTHY: &str = "m1 Online leads, m2 Online, m3 Online";
const NOT_READY: &str = "Failed 500: Server isn't ready yet";
const NO_QUORUM: &str = "Failed 503: Failed to begin transaction: failed to create cowsql connection: no available cowsql \
                         leader server found";
const TIMED_OUT: &str = "Failed 500: context deadline exceeded";
const NO_LIST: &str = "not understood: metadata: invalid type: map, expected a sequence";

/// Each row is `(recording, client call, whether the call sends the recorded request, expected result)`.
const EXPECTED: [(&str, Call, RequestMatch, &str); 44] = [
    (
        "back-online-instances",
        Call::Instances,
        Same,
        "default/d3 container on m3 Running: x86_64 root=local autostart=None last=RUNNING Free, \
         default/s1 container on m1 Running: x86_64 root=shared autostart=None last=RUNNING Free, \
         default/s3 container on m1 Running: x86_64 root=shared autostart=Some(true) last=RUNNING Free, \
         default/s3b container on m3 Running: x86_64 root=shared autostart=None last=RUNNING Free",
    ),
    ("back-online-members", Call::Members, Same, "m1 Online, m2 Online leads, m3 Online"),
    ("dead-not-yet-offline-members", Call::Members, Same, HEALTHY),
    (
        "dead-not-yet-offline-move",
        Call::Move,
        Same,
        "Failed 500: Missing event connection with target cluster member",
    ),
    ("evacuate-accepted", Call::Evacuate, Different, "accepted 6163d15a-8b9b-4f72-a0de-c701071197fe"),
    ("evacuate-offline-member", Call::Evacuate, Different, NOT_READY),
    ("evacuate-wait", Call::Wait, Same, "Success"),
    ("evacuated-members", Call::Members, Same, "m1 Online leads, m2 Evacuated, m3 Online"),
    ("healed-by-incus-members", Call::Members, Same, "m1 Online, m2 Online leads, m3 Evacuated"),
    ("healthy-cluster", Call::Server, Different, "not understood: metadata: missing field `auth`"),
    (
        "healthy-instances-r1",
        Call::Instances,
        Same,
        "default/d3 container on m3 Running: x86_64 root=local autostart=None last=RUNNING Free, \
         default/s1 container on m1 Running: x86_64 root=shared autostart=None last=RUNNING Free, \
         default/s3 container on m3 Running: x86_64 root=shared autostart=Some(true) last=RUNNING Free, \
         default/s3b container on m3 Running: x86_64 root=shared autostart=None last=RUNNING Free",
    ),
    ("healthy-member-m2", Call::Members, Different, NO_LIST),
    ("healthy-member-state-m2", Call::State, Same, "MemberResources { uptime: 1334 }"),
    (
        "healthy-member-urls",
        Call::Members,
        Different,
        "not understood: metadata[0]: invalid type: string \"/1.0/cluster/members/m1\", expected an object",
    ),
    ("healthy-members", Call::Members, Same, HEALTHY),
    (
        "healthy-server-info",
        Call::Server,
        Same,
        "m1 6.0.4 clustered=true x86_64+i686 healing=off offline_threshold=Some(11)",
    ),
    (
        "healthy-storage-pools",
        Call::Pools,
        Same,
        "local dir Created shared=false, shared lvmcluster Created shared=true",
    ),
    (
        "healthy-warnings",
        Call::Members,
        Different,
        "not understood: metadata[0]: missing field `server_name`",
    ),
    ("member-not-found", Call::Members, Different, "NotFound 404: Cluster member not found"),
    ("move-dir-accepted", Call::Move, Same, "accepted 92f2a9a7-7fc9-4f39-be95-cb32f56ff350"),
    (
        "move-dir-wait",
        Call::Wait,
        Same,
        "failed 404: Failed loading instance storage pool: Failed getting instance storage pool \
         name: Failed getting instance pool: Instance storage pool not found",
    ),
    ("move-shared-accepted", Call::Move, Same, "accepted 95b24ff9-ca1e-4972-9cf0-7cd2a2cc0f3d"),
    ("move-shared-wait", Call::Wait, Same, "Success"),
    (
        "move-without-target",
        Call::Move,
        Different,
        "Conflict 400: Can't perform action as server is currently offline",
    ),
    (
        "moved-instance",
        Call::Instance,
        Same,
        "default/s3 container on m1 Stopped: x86_64 root=shared autostart=Some(true) last=RUNNING Free",
    ),
    ("one-offline-instance-get", Call::Instance, Same, NOT_READY),
    (
        "one-offline-instances-r1",
        Call::Instances,
        Same,
        "default/d3 container on m3 Error: unknown, \
         default/s1 container on m1 Running: x86_64 root=shared autostart=None last=RUNNING Free, \
         default/s3 container on m3 Error: unknown, \
         default/s3b container on m3 Error: unknown",
    ),
    ("one-offline-member-state", Call::State, Same, NOT_READY),
    ("one-offline-members", Call::Members, Same, "m1 Online leads, m2 Online, m3 Offline"),
    ("one-offline-start-in-place", Call::Start, Same, NOT_READY),
    (
        "one-offline-warnings",
        Call::Members,
        Different,
        "not understood: metadata[0]: missing field `server_name`",
    ),
    ("operation-not-found", Call::Wait, Same, "Unknown"),
    ("partition-cluster-from-isolated", Call::Server, Different, NO_QUORUM),
    ("partition-members-from-isolated", Call::Members, Same, TIMED_OUT),
    ("partition-members-from-majority", Call::Members, Same, "m1 Online leads, m2 Online, m3 Offline"),
    (
        "partition-server-info-from-isolated",
        Call::Server,
        Same,
        "m3 6.0.4 clustered=true x86_64+i686 healing=off offline_threshold=Some(11)",
    ),
    ("restore-wait", Call::Wait, Same, "Success"),
    (
        "split-brain-instances",
        Call::Instances,
        Same,
        "default/d3 container on m3 Error: unknown, \
         default/s1 container on m1 Running: x86_64 root=shared autostart=None last=RUNNING Free, \
         default/s2 container on m2 Running: x86_64 root=shared autostart=None last=RUNNING Free, \
         default/s3 container on m1 Running: x86_64 root=shared autostart=Some(true) last=RUNNING Free, \
         default/s3n container on m3 Error: unknown",
    ),
    ("start-after-lease-wait", Call::Wait, Same, "Success"),
    ("start-locked-accepted", Call::Start, Same, "accepted e921ec9b-7a8d-4990-821e-b469ecc3b5a5"),
    (
        "start-locked-wait",
        Call::Wait,
        Same,
        "failed 500: Failed to activate LVM logical volume \"/dev/ilvg/containers_s3\": Failed to \
         run: lvchange --activate sy --ignoreactivationskip /dev/ilvg/containers_s3: exit status \
         5 (LV locked by other host: ilvg/containers_s3   Failed to lock logical volume \
         ilvg/containers_s3.)",
    ),
    ("two-dead-instances-from-survivor", Call::Instances, Same, NO_QUORUM),
    ("two-dead-members-from-survivor", Call::Members, Same, TIMED_OUT),
    (
        "two-dead-server-info-from-survivor",
        Call::Server,
        Same,
        "m2 6.0.4 clustered=true x86_64+i686 healing=off offline_threshold=Some(11)",
    ),
];

pub fn data() -> PathBuf {
    #[expect(clippy::disallowed_methods, reason = "a test's own setting")]
    let named = std::env::var_os("APELORA_TEST_DATA").map(PathBuf::from);
    let data = named.unwrap_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data"));
    data.join("incus")
}

fn recordings() -> BTreeMap<String, Value> {
    std::fs::read_dir(data().join("recordings"))
        .unwrap()
        .map(|entry| {
            let path = entry.unwrap().path();
            let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
            (name, serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap())
        })
        .collect()
}

#[expect(clippy::disallowed_methods, reason = "the client's own test")]
/// Makes one call with a deadline of 5 s and formats its result.
async fn run_call(client: &Client, call: Call, operation: &str) -> String {
    let deadline = Instant::now() + Duration::from_secs(5);
    let accepted = |operation: OperationId| format!("accepted {}", operation.uuid());
    let read = match call {
        Call::Server => client.server(deadline).await.map(|server| summary::server(&server)),
        Call::Members => client.members(deadline).await.map(|members| summary::members(&members)),
        Call::State => client.member_state("m2", deadline).await.map(|state| format!("{state:?}")),
        Call::Instances => client.instances(deadline).await.map(|instances| summary::instances(&instances)),
        Call::Instance => {
            client.instance("default", "s3", deadline).await.map(|instance| summary::instance(&instance))
        }
        Call::Pools => client.pools(None, deadline).await.map(|pools| summary::pools(&pools)),
        Call::Move => client.move_instance("default", "s3", "m1", deadline).await.map(accepted),
        Call::Start => client.start_instance("default", "s3", false, deadline).await.map(accepted),
        Call::Evacuate => client.evacuate("m2", deadline).await.map(accepted),
        Call::Wait => {
            let operation = OperationId::parse(operation).unwrap();
            client.wait(&operation, far_deadline()).await.map(|ended| match ended {
                OperationOutcome::Success => "Success".to_owned(),
                OperationOutcome::Failed { code, text } => format!("failed {code}: {text}"),
                OperationOutcome::Unknown => "Unknown".to_owned(),
            })
        }
    };
    read.unwrap_or_else(|why| summary::error(&why))
}

/// Builds a failed Incus operation from the recorded response to `/wait`.
///
/// After a failed `/wait`, the client fetches the operation. There is no recording of that request.
fn failed_operation(path: &str, wait: &Value) -> Value {
    let uuid = path.trim_start_matches("/1.0/operations/");
    json!({
        "id": uuid, "class": "task", "status": "Failure", "status_code": 400, "err": wait["error"], "location": "m1",
    })
}

#[tokio::test(start_paused = true)]
async fn contract_incus_recordings() {
    let recordings = recordings();
    let (mut checked, mut mismatches) = (BTreeSet::new(), Vec::new());
    for (file, call, request_match, expected) in EXPECTED {
        let recorded = recordings.get(file).unwrap_or_else(|| panic!("{file} is not there")).clone();
        checked.insert(file.to_owned());
        let path = recorded["path"].as_str().unwrap().to_owned();
        let operation = path.split("/wait").next().unwrap().to_owned();
        let (waited, body) = (path.contains("/wait"), recorded["body"].clone());
        let status = u16::try_from(recorded["http_status"].as_u64().unwrap()).unwrap();
        let peer = Peer::new(move |request| {
            // After a `/wait` reports a failure, the client reads the operation, which was not recorded.
            let operation_itself = waited && !request.path.contains("/wait");
            if operation_itself {
                sync(&failed_operation(&request.path, &body))
            } else {
                answer(status, &body)
            }
        });
        let read = run_call(&pipe_client(&peer), call, &operation).await;
        if read != expected {
            mismatches.push(format!("{file}: {read}"));
        }
        if request_match == Same {
            mismatches.extend(request_mismatch(file, &recorded, &peer));
        }
    }
    for (file, expected) in TIMELINES {
        let recorded = recordings.get(file).unwrap_or_else(|| panic!("{file} is not there"));
        checked.insert(file.to_owned());
        let read = timeline(recorded).await;
        if read != expected {
            mismatches.push(format!("{file}: {read:#?}"));
        }
    }
    let all: BTreeSet<String> = recordings.into_keys().collect();
    assert_eq!(checked, all, "every recording is judged");
    assert!(!all.is_empty());
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    println!("{} recordings judged", checked.len());
}

/// Returns an error message if the client's request differs from the recorded one. Ignores `project=default`,
/// which the recordings omit.
fn request_mismatch(file: &str, recorded: &Value, peer: &Arc<Peer>) -> Option<String> {
    let request = &peer.requests()[0];
    let path = request.path.replace("?project=default&", "?").replace("?project=default", "");
    let recorded_path = recorded["path"].as_str().unwrap();
    let same_path = match (path.split_once("/wait?timeout="), recorded_path.split_once("/wait?timeout=")) {
        (Some((ours, _)), theirs) => ours == theirs.map_or(recorded_path, |(path, _)| path),
        // Ignore the names of instance and member, because the test uses its own.
        _ => strip_names(&path) == strip_names(recorded_path),
    };
    let mut body: Value = serde_json::from_str(&request.body).unwrap_or_default();
    // The recorded moves omit `"live": false`, which is the default of Incus.
    if let Some(fields) = body.as_object_mut() {
        fields.retain(|key, value| key != "live" || *value != false);
    }
    let same = same_path && recorded["method"] == request.method.as_str() && recorded["request"] == body;
    (!same).then(|| format!("{file}: {} {} {} was asked instead", request.method, request.path, request.body))
}

fn strip_names(path: &str) -> String {
    ["m1", "m2", "m3", "s1", "s3", "d3", "c3"].iter().fold(path.to_owned(), |path, name| {
        path.replace(&format!("/{name}"), "/NAME").replace(&format!("target={name}"), "target=NAME")
    })
}

/// The expected result of each poll in a recorded timeline, in order. Timeline events that inject a fault
/// have no result here.
const TIMELINES: [(&str, &[&str]); 5] = [
    (
        "timeline-cut-from-isolated",
        &[HEALTHY, "the deadline passed while waiting for the head of the answer", TIMED_OUT],
    ),
    ("timeline-cut-from-majority", &[HEALTHY, "m1 Online leads, m2 Online, m3 Offline"]),
    (
        "timeline-kill-leader",
        &[HEALTHY, "m1 Offline leads, m2 Online, m3 Offline", "m1 Offline, m2 Online leads, m3 Online"],
    ),
    ("timeline-kill-member", &[HEALTHY, "m1 Online leads, m2 Online, m3 Offline"]),
    (
        "timeline-two-dead-and-one-back",
        &[
            "m1 Online, m2 Online leads, m3 Online",
            TIMED_OUT,
            "m1 Offline, m2 Offline leads, m3 Offline",
            "m1 Offline, m2 Online leads, m3 Online",
        ],
    ),
];

async fn timeline(recorded: &Value) -> Vec<String> {
    let mut actual = Vec::new();
    for event in recorded["events"].as_array().unwrap() {
        if event.get("fault").is_some() {
            continue;
        }
        let event = event.clone();
        let peer = Peer::new(move |_| {
            if event.get("no_answer").is_some() {
                return Reply::Never;
            }
            match event["error_code"].as_u64().unwrap() {
                0 => sync(&Value::Array(event["members"].as_array().unwrap().iter().map(member).collect())),
                code => error(u16::try_from(code).unwrap(), event["error"].as_str().unwrap()),
            }
        });
        actual.push(run_call(&pipe_client(&peer), Call::Members, "").await);
    }
    actual
}

/// Builds a complete member object from the abbreviated form `short` that recorded timelines use.
fn member(short: &Value) -> Value {
    json!({
        "server_name": short["name"], "status": short["status"], "message": short["message_start"],
        "roles": short["roles"], "url": "https://10.118.1.11:8443", "database": true, "failure_domain": "default",
        "architecture": "x86_64", "groups": ["default"], "config": {}, "description": "",
    })
}

#[test]
fn only_the_recorded_lock_error_counts_as_a_lock() {
    let is_lock = |recorded: &Value| {
        recorded["body"]["error"].as_str().map(FailureCause::from_text) == Some(FailureCause::StorageLock)
    };
    let locks: Vec<_> = recordings().into_iter().filter(|(_, r)| is_lock(r)).map(|(file, _)| file).collect();
    assert_eq!(locks, ["start-locked-wait"]);
}

/// The fingerprint computed from the recorded server certificate equals the fingerprint that the server
/// reports.
#[test]
fn contract_incus_pin() {
    let mut compared = 0;
    for (file, recorded) in recordings() {
        let environment = &recorded["body"]["metadata"]["environment"];
        let Some(pem) = environment["certificate"].as_str() else { continue };
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("cluster.crt");
        std::fs::write(&path, pem).unwrap();
        let Ok(Trust::PinnedLeaf(pins)) = Trust::pinned_leaf_file(&path) else { panic!("{file}") };
        let hex: Vec<String> = pins[0].iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex.concat(), environment["certificate_fingerprint"].as_str().unwrap(), "{file}");
        compared += 1;
    }
    assert!(compared > 0);
    println!("{compared} certificates compared");
}
