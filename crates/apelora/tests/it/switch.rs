//! Tests `apelora enable` and `apelora disable` with real workers and a simulated cluster.

use serde_json::json;

use crate::cluster::Cluster;
use crate::running::until;
use crate::status::await_status;

#[test]
fn a_running_worker_follows_enable_and_disable() {
    let cluster = Cluster::start();
    cluster.server.ok(&["disable"]);
    let worker = cluster.worker(&[]);
    await_status(
        &cluster,
        1,
        &[
            "0 of 4 servers are protected. 0 of 1 running instance would restart after a failure. Action required, but not urgent.\n",
            "in a dry run",
            "apelora enable",
        ],
    );

    let enabled = cluster.server.ok(&["enable"]).out;
    assert!(enabled.starts_with("HA is enabled.\n\n") && !enabled.contains("dry run"), "{enabled}");
    await_status(&cluster, 0, &["4 of 4 servers are protected."]);
    let again = cluster.server.ok(&["enable", "--format", "json"]).json();
    assert_eq!((&again["changed"], &again["leader_follows"]), (&json!(false), &json!(true)));

    let disabled = cluster.server.ok(&["disable", "--reason", "new switches"]).out;
    assert!(disabled.starts_with("HA is disabled."), "{disabled}");
    assert!(disabled.contains("0 of 4 servers are protected.") && disabled.contains("dry run"), "{disabled}");
    until(|| cluster.server.ok(&["member", "list"]).out.contains("until `apelora enable`"));
    let rows =
        cluster.server.ok(&["audit", "list", "--action", "cluster.disabled", "--format", "json"]).json();
    assert!(rows.as_array().unwrap().len() == 2 && rows.to_string().contains("new switches"), "{rows}");
    cluster.stop(worker);

    let restored = cluster.server.run(&["db", "restored", "--after-failover"]).out;
    assert!(restored.contains("HA stays disabled"), "{restored}");
}

#[test]
fn a_running_worker_stops_acting_after_a_restore_but_not_after_a_database_failover() {
    let cluster = Cluster::start();
    let worker = cluster.worker(&[]);
    await_status(&cluster, 0, &["4 of 4 servers are protected."]);
    let failover = cluster.server.ok(&["db", "restored", "--after-failover", "--format", "json"]).json();
    assert_eq!(failover["enabled"], json!(null));

    let restored = cluster.server.ok(&["db", "restored"]).out;
    assert!(restored.contains("HA is disabled") && restored.contains("`apelora enable`"), "{restored}");
    await_status(&cluster, 1, &["in a dry run", "apelora enable"]);
    cluster.stop(worker);
}

#[test]
fn enable_fails_and_names_a_leader_that_has_the_flag() {
    let cluster = Cluster::start();
    let worker = cluster.worker(&["--dry-run"]);
    await_status(&cluster, 1, &["a worker runs with --dry-run"]);
    let enabled = cluster.server.run(&["enable"]);
    assert_eq!(enabled.code, 1, "{enabled:?}");
    for text in
        ["no leading worker follows", "runs with --dry-run. It leads", "0 of 4 servers are protected."]
    {
        assert!(enabled.out.contains(text), "{text} in {enabled:?}");
    }
    cluster.stop(worker);
}
