//! Tests recoveries on a cluster that answers as the source of LXD 6.9 says. No real LXD 6.9 has been asked.

use apelora_fencing::restart_plan::StayReason;
use apelora_lab::incus::{InstancePlan, PlacementGroupPlan};
use apelora_status::Product;

use super::harness::{RecoveryHarness, plan};
use super::outcomes::{FAILED, SURVIVORS, container};
use super::slow_members::slow;
use crate::leadership::tests::harness::wait_secs;

/// A cluster with the placement group `g`.
async fn lxd(instances: &[InstancePlan], policy: &str, rigor: &str) -> RecoveryHarness {
    RecoveryHarness::with_plan(instances, |plan| {
        plan.is_lxd = true;
        plan.placement_groups = vec![PlacementGroupPlan::new("g", policy, rigor)];
    })
    .await
}

fn grouped(name: &str, member: &str) -> InstancePlan {
    plan(name, member).with_config("placement.group", "g")
}

impl RecoveryHarness {
    fn stay_reason(&self, name: &str) -> Option<StayReason> {
        self.instance_status(FAILED, "default", name).stays_because
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_keeps_its_cluster_group_through_two_failures() {
    let lab = lxd(&[container("train").with_config("volatile.cluster.group", "gpu")], "", "").await;
    for member in [FAILED, "s4", "s5"] {
        lab.cluster.set_groups(member, &["gpu"]).unwrap();
    }
    lab.make_emptiest("s1");
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "train").await, "s4");
    assert_eq!(lab.cluster.cluster_group("default", "train").unwrap().as_deref(), Some("gpu"));
    assert_eq!(lab.harness.status().product, Product::Lxd);
    wait_secs(700).await;
    lab.cut_power("s4").await;
    assert_eq!(lab.wait_running(60, "train").await, "s5");
}

#[tokio::test(start_paused = true)]
async fn incus_keeps_the_cluster_group_and_is_sent_no_change() {
    let lab =
        RecoveryHarness::new(&[container("web").with_config("volatile.cluster.group", "default")]).await;
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "web").await;
    assert_eq!(lab.requests("PATCH", "instances").len(), 0);
    assert_eq!(lab.harness.status().product, Product::Incus);
}

#[tokio::test(start_paused = true)]
async fn a_strict_spread_group_gets_the_only_members_without_one_of_its_instances() {
    let instances = [grouped("db1", "s1"), grouped("db2", "s2"), grouped("a", FAILED), grouped("b", FAILED)];
    let lab = lxd(&instances, "spread", "strict").await;
    lab.make_emptiest("s1");
    let _worker = lab.start_and_fence().await;
    let mut hosts = [lab.wait_running(20, "a").await, lab.wait_running(20, "b").await];
    hosts.sort();
    assert_eq!(hosts, ["s4", "s5"]);
}

#[tokio::test(start_paused = true)]
async fn a_full_strict_group_is_known_in_advance_and_a_permissive_one_restarts() {
    let mut instances = Vec::from(SURVIVORS.map(|member| grouped(&format!("db-{member}"), member)));
    instances.push(grouped("db", FAILED));
    let strict = lxd(&instances, "spread", "strict").await;
    let _worker = strict.start_settled_worker().await;
    assert_eq!(strict.stay_reason("db"), Some(StayReason::PlacementGroup));
    strict.cut_power(FAILED).await;
    strict.wait_needs_person(20, "db").await;
    strict.assert_left_in_place("db");

    let permissive = lxd(&instances, "spread", "permissive").await;
    let _worker = permissive.start_and_fence().await;
    permissive.wait_running(20, "db").await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_does_not_start_never_joins_another_of_its_strict_spread_group() {
    let only_s5 = grouped("b", FAILED).with_config("volatile.cluster.group", "gpu");
    let instances = [grouped("db1", "s1"), grouped("db2", "s2"), grouped("a", FAILED), only_s5];
    let lab = lxd(&instances, "spread", "strict").await;
    lab.cluster.set_groups("s5", &["default", "gpu"]).unwrap();
    lab.make_emptiest("s4");
    for member in ["s4", "s5"] {
        lab.cluster.fail_starts(member, None, "Failed to run: forkstart: exit status 1").unwrap();
    }
    let _worker = lab.start_and_fence().await;
    lab.wait_needs_person(330, "a").await;
    wait_secs(300).await;
    assert_eq!([lab.asked_targets("a"), lab.asked_targets("b")], [["s4"], ["s5"]]);
}

#[tokio::test(start_paused = true)]
async fn a_compact_group_stays_together() {
    for rigor in ["strict", "permissive"] {
        let lab = lxd(&["a", "b", "c"].map(|name| grouped(name, FAILED)), "compact", rigor).await;
        let _worker = lab.start_and_fence().await;
        let host = lab.wait_running(20, "a").await;
        for name in ["b", "c"] {
            assert_eq!(lab.wait_running(20, name).await, host, "{rigor}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_has_no_target_until_its_placement_group_can_be_read() {
    let lab = lxd(&[grouped("db", FAILED)], "spread", "permissive").await;
    lab.cluster.set_failing_path(Some("placement-groups"));
    let _worker = lab.start_settled_worker().await;
    assert_eq!(lab.stay_reason("db"), Some(StayReason::UnknownPlacementGroup));
    lab.cluster.set_failing_path(None);
    wait_secs(130).await;
    assert_eq!(lab.stay_reason("db"), None);
}

#[tokio::test(start_paused = true)]
async fn an_instance_with_an_unforeseen_backup_is_asked_for_once_and_stays() {
    let lab = lxd(&[container("db")], "", "").await;
    let _worker = lab.fence_during_backup("db").await;
    lab.wait_needs_person(30, "db").await;
    wait_secs(400).await;
    assert_eq!(lab.asked_targets("db").len(), 1);
    assert!(lab.instance_status(FAILED, "default", "db").sentence().contains("backups"));
}

#[tokio::test(start_paused = true)]
async fn machines_that_share_an_iso_or_a_block_volume_stay_together_only_on_lxd() {
    for (is_lxd, volume, attached) in [(true, "data", ""), (true, "setup.iso", "true"), (false, "data", "")] {
        let disk = [("type", "disk"), ("pool", "shared"), ("source", volume), ("attached", attached)];
        let instances = ["a", "b"].map(|name| container(name).virtual_machine().with_device("d", &disk));
        let lab = RecoveryHarness::with_plan(&instances, |plan| plan.is_lxd = is_lxd).await;
        let _worker = lab.start_and_fence().await;
        let hosts = [lab.wait_running(20, "a").await, lab.wait_running(20, "b").await];
        assert_eq!(hosts[0] == hosts[1], is_lxd, "{volume}: {hosts:?}");
    }
}

/// A change of settings mounts the volume. Here the cluster's healing forbids the start, from the middle of the move on.
#[tokio::test(start_paused = true)]
async fn the_group_is_written_back_only_when_a_start_is_allowed_even_by_the_next_leader() {
    for autostart in ["true", "false"] {
        let train = container("train")
            .with_config("volatile.cluster.group", "default")
            .with_config("boot.autostart", autostart);
        let lab = lxd(&[train], "", "").await;
        let worker = lab.start_settled_worker().await;
        lab.cluster.set_request_fault("instances/train", slow(12));
        lab.cut_power(FAILED).await;
        lab.harness.wait_until(60, "the move", |_| lab.rows().iter().any(|row| !row.tried.is_empty())).await;
        wait_secs(1).await;
        lab.cluster.set_healing_threshold(Some(30));
        lab.cluster.set_request_fault("instances/train", None);
        wait_secs(60).await;
        assert!(lab.row("default", "train").moved);
        worker.kill().await;
        let _next = lab.start_worker();
        wait_secs(90).await;
        assert_eq!(lab.requests("PATCH", "instances").len(), 0, "{autostart}");

        lab.cluster.set_healing_threshold(None);
        lab.wait_ended(60, 1).await;
        assert_eq!(lab.cluster.cluster_group("default", "train").unwrap().as_deref(), Some("default"));
        assert_eq!(lab.running_on("default", "train").len(), usize::from(autostart == "true"));
    }
}
