//! Tests that the inventory is cheap to read, and knows what happened shortly before a failure.

use std::time::Duration;

use apelora_lab::incus::PoolPlan;
use apelora_status::text::Describe as _;

use super::harness::RecoveryHarness;
use super::outcomes::{FAILED, container, vm};
use crate::leadership::tests::harness::wait_secs;

#[tokio::test(start_paused = true)]
async fn vms_whose_disk_usage_is_slow_to_read_restart_because_no_list_asks_for_it() {
    let instances = ["vm1", "vm2"].map(|name| vm(name, 1024).on_pool("rbd"));
    let lab =
        RecoveryHarness::with_plan(&instances, |plan| plan.pools.push(PoolPlan::new("rbd", "ceph"))).await;
    lab.cluster.set_full_list_time(FAILED, Duration::from_secs(40)).unwrap();
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "vm1").await;
    lab.wait_running(20, "vm2").await;
    let requests = lab.requests("GET", "/1.0/instances");
    assert!(requests.iter().all(|request| request.query("recursion").as_deref() != Some("2")));
}

#[tokio::test(start_paused = true)]
async fn without_events_a_healthy_cluster_is_listed_every_five_seconds() {
    let lab = RecoveryHarness::new(&[container("web")]).await;
    lab.cluster.set_request_fault("events", Some(apelora_lab::incus::RequestFault::NotFound));
    let _worker = lab.start_settled_worker().await;
    let before = lab.requests("GET", "/1.0/instances").len();
    wait_secs(60).await;
    let lists = lab.requests("GET", "/1.0/instances").len() - before;
    assert!((11..=13).contains(&lists), "{lists}");
}

#[tokio::test(start_paused = true)]
async fn what_changed_ten_seconds_before_the_crash_counts() {
    // The offsets put the changes at different moments between two lists.
    for offset in [0, 2, 4] {
        let instances =
            [container("started").stopped(), container("stopped"), container("deleted"), container("quiet")];
        let lab = RecoveryHarness::new(&instances).await;
        let _worker = lab.start_settled_worker().await;
        wait_secs(offset).await;
        lab.cluster.start_instance("default", "started").await.unwrap();
        lab.cluster.stop_instance("default", "stopped").await.unwrap();
        lab.cluster.delete_instance("default", "deleted").unwrap();
        lab.cluster.set_instance_config("default", "quiet", "boot.autostart", "false").unwrap();
        lab.cluster.create_instance(&container("created")).unwrap();
        wait_secs(10).await;
        lab.fence(FAILED).await;
        lab.wait_running(20, "created").await;
        lab.wait_running(20, "started").await;
        wait_secs(20).await;
        lab.assert_moved_and_stopped("stopped");
        lab.assert_moved_and_stopped("quiet");
        assert_eq!(lab.asked_targets("deleted"), [""; 0]);
        lab.assert_needs_nobody();
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_or_stop_after_the_last_list_counts_because_the_move_reveals_it() {
    let lab = RecoveryHarness::new(&[container("started").stopped(), container("stopped")]).await;
    let _worker = lab.start_settled_worker().await;
    wait_for_next_list(&lab).await;
    lab.cluster.start_instance("default", "started").await.unwrap();
    lab.cluster.stop_instance("default", "stopped").await.unwrap();
    lab.fence(FAILED).await;
    lab.wait_running(20, "started").await;
    wait_secs(20).await;
    lab.assert_moved_and_stopped("stopped");
}

/// A new leader knows no pools until it has seen the settings of an instance.
#[tokio::test(start_paused = true)]
async fn a_start_or_stop_after_the_last_list_also_counts_if_the_leader_failed_too() {
    let lab = RecoveryHarness::new(&[container("started").stopped(), container("stopped")]).await;
    let first = lab.start_settled_worker().await;
    first.kill().await;
    lab.cluster.start_instance("default", "started").await.unwrap();
    lab.cluster.stop_instance("default", "stopped").await.unwrap();
    lab.cluster.crash(FAILED).unwrap();
    let _second = lab.start_worker();
    lab.wait_running(180, "started").await;
    wait_secs(20).await;
    lab.assert_moved_and_stopped("stopped");
}

#[tokio::test(start_paused = true)]
async fn an_instance_is_not_left_stopped_until_its_new_member_has_said_that_it_was() {
    let lab = RecoveryHarness::new(&[container("started").stopped()]).await;
    let first = lab.start_settled_worker().await;
    first.kill().await;
    lab.cluster.start_instance("default", "started").await.unwrap();
    lab.cluster.set_failing_path(Some("storage-pools"));
    lab.cluster.crash(FAILED).unwrap();
    let _second = lab.start_worker();
    wait_secs(420).await;
    let row = lab.row("default", "started");
    assert!(row.moved && row.detail.describe().contains("whether it ran"), "{row:?}");
    assert!(lab.condition(FAILED).sentence.contains("started"), "{:?}", lab.condition(FAILED));
    assert!(lab.condition(FAILED).needs_person);
    lab.cluster.set_failing_path(None);
    lab.wait_running(20, "started").await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_was_created_after_the_last_list_is_named() {
    let lab = RecoveryHarness::new(&[container("web")]).await;
    let _worker = lab.start_settled_worker().await;
    wait_for_next_list(&lab).await;
    lab.cluster.create_instance(&container("late")).unwrap();
    lab.fence(FAILED).await;
    lab.wait_running(20, "web").await;
    lab.wait_needs_person(20, "late").await;
}

async fn wait_for_next_list(lab: &RecoveryHarness) {
    let lists = || lab.requests("GET", "/1.0/instances?").len();
    let before = lists();
    // Without an event, a quiet cluster is listed only once a minute.
    lab.cluster.announce("instance-updated", "default", "any");
    lab.wait_for(10, "a list of the instances", || lists() > before).await;
}
