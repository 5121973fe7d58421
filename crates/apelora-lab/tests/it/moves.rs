//! Tests which moves the simulated cluster accepts, and what an instance looks like afterwards.

use apelora_lab::incus::{Cluster, PlacementRule};
use serde_json::{Value, json};

use crate::support::{
    container, get, lose_m3, metadata, move_to, start_operation, timed_request, wait, with_instances,
};

/// Asks for a move, and returns the HTTP status and the error.
async fn ask_move(cluster: &Cluster, instance: &str, target: &str) -> (u16, Value) {
    let path = format!("/1.0/instances/{instance}?target={target}");
    let body = json!({"migration": true, "live": false});
    let (status, answer, _) = timed_request(cluster, "m1", "POST", &path, Some(&body)).await;
    (status, answer["error"].clone())
}

#[tokio::test(start_paused = true)]
async fn a_restricted_project_refuses_a_target_outside_its_groups() {
    let cluster = with_instances(&[container("web", "m3")]).await;
    cluster.set_groups("m2", &["default", "blue"]).unwrap();
    cluster.set_project_config("default", "restricted", "true");
    cluster.set_project_config("default", "restricted.cluster.groups", "red, blue");
    lose_m3(&cluster).await;
    let error = json!("Project isn't allowed to use this cluster member: \"m1\"");
    assert_eq!(ask_move(&cluster, "web", "m1").await, (403, error));
    assert_eq!(move_to(&cluster, "m1", "web", "m2").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn the_scriptlet_refuses_a_target_and_keeps_replicas_apart() {
    let cluster =
        with_instances(&[container("db1", "m1"), container("db2", "m3"), container("web", "m3")]).await;
    cluster.add_placement_rule(PlacementRule::RefuseTarget("m2".to_owned()));
    cluster.add_placement_rule(PlacementRule::KeepApart(vec!["db1".to_owned(), "db2".to_owned()]));
    lose_m3(&cluster).await;
    let refusal =
        |reason| (400, json!(format!("Failed instance placement scriptlet: Failed to run: fail: {reason}")));
    assert_eq!(ask_move(&cluster, "db2", "m1").await, refusal("m1 already has db1"));
    assert_eq!(ask_move(&cluster, "db2", "m2").await, refusal("m2 takes no instances"));
    assert_eq!(move_to(&cluster, "m1", "web", "m1").await, Ok(()));
    cluster.clear_placement_rules();
    assert_eq!(move_to(&cluster, "m1", "db2", "m1").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn only_a_virtual_machine_with_stateful_migration_moves_while_it_runs() {
    let plain = container("plain", "m3").virtual_machine();
    let live = container("live", "m3").virtual_machine().with_config("migration.stateful", "true");
    let cluster = with_instances(&[container("web", "m3"), plain, live]).await;
    assert_eq!(
        ask_move(&cluster, "live", "m2").await,
        (400, json!("Instance must be stopped to be moved statelessly"))
    );
    for (name, host) in [("web", "m3"), ("plain", "m3"), ("live", "m2")] {
        let path = format!("/1.0/instances/{name}?target=m2");
        let operation =
            start_operation(&cluster, "m1", "POST", &path, &json!({"migration": true, "live": true})).await;
        assert_eq!(wait(&cluster, "m1", &operation).await.is_ok(), host == "m2", "{name}");
        assert_eq!(cluster.running_on("default", name), [host]);
        assert_eq!(cluster.location("default", name).unwrap(), host);
    }
    assert_eq!(cluster.start_times("default", "live"), []);
}

#[tokio::test(start_paused = true)]
async fn the_last_power_state_and_an_ephemeral_instance_survive_a_power_cut() {
    let instances =
        [container("started", "m3").stopped(), container("stopped", "m3"), container("deleted", "m3")];
    let cluster = with_instances(&instances).await;
    cluster.start_instance("default", "started").await.unwrap();
    cluster.stop_instance("default", "stopped").await.unwrap();
    cluster.delete_instance("default", "deleted").unwrap();
    cluster.create_instance(&container("brief", "m3").ephemeral()).unwrap();
    lose_m3(&cluster).await;
    assert_eq!(get(&cluster, "m1", "/1.0/instances/deleted").await.0, 404);
    for (name, power) in [("started", "RUNNING"), ("stopped", "STOPPED"), ("brief", "RUNNING")] {
        move_to(&cluster, "m1", name, "m2").await.unwrap();
        let instance = metadata(&cluster, &format!("/1.0/instances/{name}")).await;
        assert_eq!(instance["status"], "Stopped");
        assert_eq!(instance["config"]["volatile.last_state.power"], power, "{name}");
    }
}
