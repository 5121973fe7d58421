//! Tests instances that share a custom volume which only one member at a time may use.

use apelora_lab::incus::{EventKind, InstancePlan, PlacementRule, PoolPlan};

use super::harness::{RecoveryHarness, plan};
use super::outcomes::{FAILED, container};
use crate::leadership::tests::harness::wait_secs;

#[tokio::test(start_paused = true)]
async fn instances_that_share_filesystem_volumes_start_on_one_member_without_a_failed_start() {
    let folder = [("type", "disk"), ("pool", "shared"), ("source", "logs/c"), ("path", "/logs")];
    let lab = RecoveryHarness::new(&[
        container("a").with_volume("shared", "data"),
        container("b").with_volume("shared", "data").with_volume("shared", "logs"),
        container("c").with_device("logs", &folder),
        container("idle").with_volume("shared", "data").stopped(),
    ])
    .await;
    let _worker = lab.start_and_fence().await;
    let host = lab.wait_running(20, "a").await;
    for name in ["b", "c"] {
        assert_eq!(lab.wait_running(20, name).await, host, "{name}");
    }
    assert_eq!(lab.cluster.location("default", "idle"), Some(host));
    assert!(!lab.cluster.events().iter().any(|event| matches!(event.kind, EventKind::StartFailed { .. })));
}

#[tokio::test(start_paused = true)]
async fn projects_without_volumes_of_their_own_share_those_of_the_default_project() {
    let instances = [container("a"), InstancePlan::new("shop", "b", FAILED)];
    let lab = RecoveryHarness::new(&instances.map(|instance| instance.with_volume("shared", "data"))).await;
    lab.cluster.set_project_config("shop", "features.storage.volumes", "false");
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "a").await, lab.wait_running(20, "b").await);
}

#[tokio::test(start_paused = true)]
async fn instances_that_share_a_block_volume_on_linstor_start_on_one_member() {
    let disk = [("type", "disk"), ("pool", "drbd"), ("source", "quorum")];
    let instances = ["a", "b"].map(|name| container(name).virtual_machine().with_device("disk", &disk));
    let lab =
        RecoveryHarness::with_plan(&instances, |plan| plan.pools.push(PoolPlan::new("drbd", "linstor")))
            .await;
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "a").await, lab.wait_running(20, "b").await);
}

#[tokio::test(start_paused = true)]
async fn a_shared_iso_or_cephfs_volume_does_not_tie_instances_together() {
    let iso = [("type", "disk"), ("pool", "shared"), ("source", "setup.iso")];
    let attach =
        |instance: InstancePlan| instance.virtual_machine().with_device("cd", &iso).with_volume("fs", "data");
    let instances = [container("free"), container("tied").with_local_device()].map(attach);
    let lab =
        RecoveryHarness::with_plan(&instances, |plan| plan.pools.push(PoolPlan::new("fs", "cephfs"))).await;
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "free").await;
}

#[tokio::test(start_paused = true)]
async fn on_linstor_a_block_volume_ties_instances_together_and_an_iso_does_not() {
    let attach = |instance: InstancePlan, volume| {
        instance.virtual_machine().with_device("d", &[("type", "disk"), ("pool", "drbd"), ("source", volume)])
    };
    let instances = [
        attach(container("installs"), "setup.iso"),
        attach(container("installs-too").with_local_device(), "setup.iso"),
        attach(container("writes"), "raw"),
        attach(container("writes-too").with_local_device(), "raw"),
    ];
    let lab =
        RecoveryHarness::with_plan(&instances, |plan| plan.pools.push(PoolPlan::new("drbd", "linstor")))
            .await;
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "installs").await;
    let stays = lab.instance_status(FAILED, "default", "writes");
    assert!(stays.needs_person && stays.sentence().contains("shares a volume"), "{stays:?}");
    lab.assert_left_in_place("writes");
}

#[tokio::test(start_paused = true)]
async fn if_one_instance_of_a_shared_volume_must_stay_all_stay() {
    let instances = [container("free"), container("tied").with_local_device()];
    let lab = RecoveryHarness::new(&instances.map(|instance| instance.with_volume("shared", "data"))).await;
    let _worker = lab.start_settled_worker().await;
    lab.cut_power(FAILED).await;
    lab.wait_needs_person(20, "free").await;
    lab.assert_left_in_place("free");
    assert!(lab.instance_status(FAILED, "default", "free").sentence().contains("shares a volume"));
}

#[tokio::test(start_paused = true)]
async fn instances_of_a_shared_volume_move_on_together_when_their_target_fails_the_starts() {
    let lab =
        RecoveryHarness::new(&["a", "b"].map(|name| container(name).with_volume("shared", "data"))).await;
    lab.make_emptiest("s2");
    lab.cluster.fail_starts("s2", None, "Failed to run: forkstart: exit status 1").unwrap();
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(90, "a").await, lab.wait_running(30, "b").await);
}

#[tokio::test(start_paused = true)]
async fn instances_of_a_shared_volume_end_together_when_the_scriptlet_refuses_one_of_them() {
    let sharing = |name| container(name).with_volume("shared", "data");
    let lab = RecoveryHarness::new(&[sharing("a"), sharing("b"), plan("replica", "s2")]).await;
    lab.make_emptiest("s2");
    lab.cluster.add_placement_rule(PlacementRule::KeepApart(vec!["b".to_owned(), "replica".to_owned()]));
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(90, "a").await, lab.wait_running(30, "b").await);
}

#[tokio::test(start_paused = true)]
async fn a_known_backup_keeps_the_instances_of_a_shared_volume_together() {
    let instances = [container("free"), container("saved").with_backup()];
    let lab = RecoveryHarness::new(&instances.map(|instance| instance.with_volume("shared", "data"))).await;
    let _worker = lab.start_settled_worker().await;
    lab.cut_power(FAILED).await;
    lab.wait_ended(60, 2).await;
    lab.assert_left_in_place("free");
    assert_eq!(lab.asked_targets("saved"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_person_is_asked_if_an_unforeseen_backup_holds_back_one_instance_of_a_shared_volume() {
    let instances = [container("free"), container("saved")];
    let lab = RecoveryHarness::new(&instances.map(|instance| instance.with_volume("shared", "data"))).await;
    let _worker = lab.fence_during_backup("saved").await;
    lab.wait_needs_person(60, "saved").await;
    lab.heal(FAILED);
    wait_secs(120).await;
    let condition = lab.condition(FAILED);
    assert!(
        condition.needs_person && condition.sentence.contains("move it there and start what should run"),
        "{condition:?}"
    );
    lab.cluster.move_instance("default", "free", FAILED).await.unwrap();
    lab.cluster.start_instance("default", "free").await.unwrap();
    wait_secs(30).await;
    assert!(lab.condition(FAILED).needs_person, "the other instance is still down");
    lab.cluster.start_instance("default", "saved").await.unwrap();
    lab.wait_for(30, "nobody is needed", || !lab.condition(FAILED).needs_person).await;
}
