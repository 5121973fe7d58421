//! Tests `apelora status` and `apelora instance list` with real workers and a simulated cluster.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::command::{folder, run};
use crate::nodes::{TestServer, sql};
use crate::running::{TIMEOUT, request};

/// Waits until `apelora status` prints all of `texts` and ends with `code`. Returns what it printed.
pub(crate) fn await_status(cluster: &Cluster, code: i32, texts: &[&str]) -> String {
    let began = Instant::now();
    loop {
        let status = cluster.server.run(&["status"]);
        if status.code == code && texts.iter().all(|text| status.out.contains(text)) {
            return status.out;
        }
        assert!(began.elapsed() < TIMEOUT, "never {code} with {texts:?}: {status:?}");
        std::thread::sleep(Duration::from_millis(250));
    }
}

#[test]
fn only_the_servers_in_the_bmc_map_are_protected() {
    let cluster = Cluster::start();
    let worker = cluster.worker(&[]);
    await_status(&cluster, 0, &["4 of 4 servers are protected. No action required.\n"]);
    let instances = cluster.server.ok(&["instance", "list", "--format", "json"]).json();
    let web3 = &instances["instances"][0];
    assert_eq!(
        (&web3["member"], &web3["activity"], &web3["protected"]),
        (&json!("s3"), &json!("running"), &json!(true))
    );

    let path = cluster.site.bmc_map();
    let whole: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    let write = |entries: &[(&str, &str)]| {
        let members: serde_json::Map<_, _> = entries
            .iter()
            .map(|(name, member)| ((*name).to_owned(), whole["members"][member].clone()))
            .collect();
        std::fs::write(&path, json!({"members": members}).to_string()).unwrap();
    };
    write(&[("s1", "s1")]);
    let status = await_status(
        &cluster,
        1,
        &[
            "1 of 4 servers is protected. 0 of 1 running instance would restart after a failure. Action required, but not urgent.\n",
            "s2, s3 and s4 are not protected",
        ],
    );
    assert!(
        status.contains("For each, the BMC map does not name it") && status.contains("apelora bmc add"),
        "{status}"
    );
    let list = cluster.server.ok(&["member", "list"]).out;
    assert!(
        list.starts_with(
            "1 of 4 servers is protected. 0 of 1 running instance would restart after a failure. Action required, but not urgent.\n"
        ),
        "{list}"
    );
    let metrics = request(cluster.server.url.trim_start_matches("http://"), "GET", "/metrics", "").1;
    for metric in ["verdict 1", "needs_person 1", "members 4", "members_protected 1", "instances_down 0"] {
        assert!(metrics.contains(&format!("\napelora_cluster_{metric}\n")), "{metric}: {metrics}");
    }
    let instances = cluster.server.ok(&["instance", "list"]).out;
    assert!(instances.contains("But s3 is not protected: the BMC map does not name it."), "{instances}");

    write(&[]);
    await_status(
        &cluster,
        1,
        &[
            "0 of 4 servers are protected. 0 of 1 running instance would restart after a failure. Action required, but not urgent.\n",
        ],
    );
    write(&[("s1", "s1"), ("s2", "s2"), ("S3", "s3"), ("s4", "s4")]);
    await_status(
        &cluster,
        1,
        &[
            "3 of 4 servers are protected. 0 of 1 running instance would restart after a failure. Action required, but not urgent.\n",
            "The cluster spells it s3.",
        ],
    );
    cluster.stop(worker);
    await_status(
        &cluster,
        1,
        &[
            "0 of 4 servers are protected. 0 of 1 running instance would restart after a failure. Action required, but not urgent.\n",
        ],
    );
}

#[test]
fn a_server_is_not_protected_by_a_worker_or_a_database_that_fails_with_it() {
    let cluster = Cluster::start();
    let first = cluster.worker(&["--host", "s1"]);
    await_status(
        &cluster,
        1,
        &[
            "3 of 4 servers are protected. Action required, but not urgent.\n",
            "s1 is not protected: no other worker could lead.",
        ],
    );
    // This worker says that the SQLite file is on s2, and the first one that it is on s1.
    let second = cluster.worker(&["--host", "s2"]);
    await_status(&cluster, 1, &["Apelora's database would be unavailable without it"]);
    cluster.stop(second);
    cluster.stop(first);
}

#[test]
fn a_dry_run_protects_nothing() {
    let cluster = Cluster::start();
    let worker = cluster.worker(&["--dry-run"]);
    await_status(
        &cluster,
        1,
        &[
            "0 of 4 servers are protected. 0 of 1 running instance would restart after a failure. Action required, but not urgent.\n",
            "a worker runs with --dry-run",
        ],
    );
    cluster.stop(worker);
}

#[test]
fn a_site_that_never_had_a_worker_has_a_verdict_on_its_holds() {
    let server = TestServer::start(&[]);
    server.ok(&["node", "create", "--driver", "fake-hardware", "--name", "n1"]);
    server.ok(&["node", "maintenance", "add", "n1", "--type", "power_lock"]);
    let status = server.ok(&["status"]).out;
    assert!(
        status.starts_with("1 node is out of service, for 1 hold.\n") && status.contains("power_lock  1"),
        "{status}"
    );
    let get = |path| request(server.url.trim_start_matches("http://"), "GET", path, "");
    for metric in ["exists 0", "verdict 0", "needs_person 0"] {
        assert!(get("/metrics").1.contains(&format!("\napelora_cluster_{metric}\n")), "{metric}");
    }
    let holds = get("/ui/").1;
    assert!(
        holds.contains("<title>Holds") && !holds.contains("Action required") && !holds.contains("Instances"),
        "{holds}"
    );
    assert!(get("/ui/settings").1.contains("has no cluster"));

    sql(&server, r#"UPDATE node_maintenance SET extra = '{"until": "2020-01-01T00:00:00+00:00"}'"#);
    let overdue = server.run(&["status"]);
    assert!(overdue.code == 1 && overdue.out.contains("1 power lock is overdue"), "{overdue:?}");
}

#[test]
fn after_the_last_worker_a_person_is_needed_and_without_a_server_it_cannot_tell() {
    let cluster = Cluster::start();
    let worker = cluster.worker(&[]);
    await_status(&cluster, 0, &["4 of 4 servers are protected."]);
    cluster.stop(worker);
    await_status(&cluster, 2, &["Action required"]);
    let status = cluster.server.run(&["status", "--format", "json"]);
    let verdict = status.json();
    assert_eq!(
        (status.code, &verdict["level"], &verdict["findings"][0]["code"]),
        (2, &json!("down"), &json!("no_leader"))
    );
    for endpoint in ["http://127.0.0.1:1", "no address"] {
        let json = run(folder().path(), &[("APELORA_ENDPOINT", endpoint)], &["status", "--format", "json"]);
        assert_eq!((json.code, &json.json()["level"]), (3, &json!("unknown")));
        let status = run(folder().path(), &[("APELORA_ENDPOINT", endpoint)], &["status"]);
        assert!(
            status.code == 3 && status.out.is_empty() && status.err.starts_with("apelora: "),
            "{status:?}"
        );
    }
}
