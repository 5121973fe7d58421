//! Tests that a recovery chooses targets by Incus' rules, and replaces a target that refuses.

use apelora_lab::incus::{InstanceName, InstancePlan, PlacementRule};

use super::harness::{RecoveryHarness, plan};
use super::outcomes::{FAILED, SURVIVORS, container};
use crate::leadership::tests::harness::wait_secs;

const START_ERROR: &str = "Failed to start device \"eth0\": Network is unavailable on this server";

#[tokio::test(start_paused = true)]
async fn an_instance_of_a_restricted_project_goes_to_a_group_of_that_project() {
    let lab = RecoveryHarness::new(&[InstancePlan::new("shop", "db", FAILED), container("web")]).await;
    lab.cluster.set_project_config("shop", "restricted", "true");
    lab.cluster.set_project_config("shop", "restricted.cluster.groups", "red, blue");
    lab.cluster.set_groups("s4", &["default", "blue"]).unwrap();
    lab.make_emptiest("s1");
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "db").await, "s4");
    assert_eq!(lab.asked_targets("db"), ["s4"]);
    assert_eq!(lab.wait_running(20, "web").await, "s1");
}

#[tokio::test(start_paused = true)]
async fn the_groups_of_a_project_that_is_not_restricted_forbid_nothing() {
    let lab = RecoveryHarness::new(&[container("web")]).await;
    lab.cluster.set_project_config("default", "restricted.cluster.groups", "blue");
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "web").await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_answers_403_is_asked_once_if_the_projects_cannot_be_read() {
    let lab = RecoveryHarness::new(&[container("db")]).await;
    lab.cluster.set_project_config("default", "restricted", "true");
    lab.cluster.set_project_config("default", "restricted.cluster.groups", "blue");
    lab.cluster.set_groups("s5", &["blue"]).unwrap();
    lab.cluster.set_failing_path(Some("projects"));
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(30, "db").await, "s5");
    assert_eq!(lab.asked_targets("db"), SURVIVORS);
}

#[tokio::test(start_paused = true)]
async fn a_project_that_blocks_targeting_is_named_and_restarts_once_it_allows_it() {
    let lab = RecoveryHarness::with_plan(&[container("db")], |plan| plan.restricted_lists_pools = true).await;
    lab.restrict(&["default"]);
    lab.cluster.set_project_config("default", "restricted", "true");
    let _worker = lab.start_and_fence().await;
    lab.wait_needs_person(40, "db").await;
    wait_secs(11).await;
    let sentence = lab.instance_status(FAILED, "default", "db").sentence();
    assert!(sentence.contains("restricted.cluster.target"), "{sentence}");
    lab.cluster.set_project_config("default", "restricted.cluster.target", "allow");
    lab.wait_running(330, "db").await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_the_scriptlet_refuses_is_asked_once() {
    let lab = RecoveryHarness::new(&[container("web")]).await;
    lab.make_emptiest("s2");
    lab.cluster.add_placement_rule(PlacementRule::RefuseTarget("s2".to_owned()));
    let _worker = lab.start_and_fence().await;
    let host = lab.wait_running(20, "web").await;
    assert_eq!(lab.asked_targets("web"), ["s2", &host]);
}

#[tokio::test(start_paused = true)]
async fn replicas_that_the_scriptlet_keeps_apart_end_on_different_members() {
    let lab = RecoveryHarness::new(&[plan("db1", "s1"), container("db2"), container("db3")]).await;
    lab.make_emptiest("s1");
    lab.cluster.set_memory("s2", 1 << 19).unwrap();
    lab.cluster.add_placement_rule(PlacementRule::KeepApart(["db1", "db2", "db3"].map(Into::into).into()));
    let _worker = lab.start_and_fence().await;
    let (second, third) = (lab.wait_running(20, "db2").await, lab.wait_running(20, "db3").await);
    assert!(second != "s1" && third != "s1" && second != third, "{second} {third}");
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_all_members_refuse_is_named_and_restarts_once_one_accepts() {
    let lab = RecoveryHarness::new(&[container("web")]).await;
    for member in SURVIVORS {
        lab.cluster.add_placement_rule(PlacementRule::RefuseTarget(member.to_owned()));
    }
    let _worker = lab.start_and_fence().await;
    lab.wait_needs_person(30, "web").await;
    assert_eq!(lab.asked_targets("web"), SURVIVORS);
    let sentence = lab.instance_status(FAILED, "default", "web").sentence();
    assert!(sentence.contains("takes no instances"), "{sentence}");
    lab.cluster.clear_placement_rules();
    lab.wait_running(330, "web").await;
}

#[tokio::test(start_paused = true)]
async fn a_member_with_manual_or_group_scheduling_gets_no_instance_without_a_group() {
    for scheduling in ["manual", "group"] {
        let lab = RecoveryHarness::new(&[container("web")]).await;
        lab.make_emptiest("s1");
        lab.cluster.set_member_config("s1", "scheduler.instance", scheduling).unwrap();
        let _worker = lab.start_and_fence().await;
        assert_ne!(lab.wait_running(20, "web").await, "s1", "{scheduling}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_of_a_cluster_group_goes_to_a_member_of_that_group_that_is_not_manual() {
    let lab = RecoveryHarness::new(&[container("train").with_config("volatile.cluster.group", "gpu")]).await;
    lab.make_emptiest("s1");
    lab.make_emptiest("s2");
    for (member, scheduling) in [("s2", "manual"), ("s5", "group")] {
        lab.cluster.set_groups(member, &["gpu"]).unwrap();
        lab.cluster.set_member_config(member, "scheduler.instance", scheduling).unwrap();
    }
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "train").await, "s5");
}

#[tokio::test(start_paused = true)]
async fn an_instance_whose_group_has_no_other_member_waits_and_is_named() {
    let lab = RecoveryHarness::new(&[container("train").with_config("volatile.cluster.group", "gpu")]).await;
    lab.cluster.set_groups(FAILED, &["gpu"]).unwrap();
    let _worker = lab.start_settled_worker().await;
    lab.cut_power(FAILED).await;
    lab.wait_needs_person(20, "train").await;
    lab.assert_left_in_place("train");
    lab.cluster.set_groups("s4", &["gpu"]).unwrap();
    assert_eq!(lab.wait_running(40, "train").await, "s4");
}

#[tokio::test(start_paused = true)]
async fn an_instance_goes_to_a_member_that_can_run_its_architecture() {
    let instances = [("arm32", "armv7l"), ("arm64", "aarch64"), ("intel32", "i686")];
    let lab = RecoveryHarness::new(&instances.map(|(name, kind)| container(name).architecture(kind))).await;
    lab.cluster.set_architecture("s4", "aarch64").unwrap();
    lab.make_emptiest("s1");
    let _worker = lab.start_and_fence().await;
    for (name, host) in [("arm32", "s4"), ("arm64", "s4"), ("intel32", "s1")] {
        assert_eq!(lab.wait_running(20, name).await, host, "{name}");
        assert_eq!(lab.asked_targets(name), [host]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_target_on_which_three_starts_fail_is_replaced() {
    let lab = RecoveryHarness::new(&[container("db"), container("web")]).await;
    lab.make_emptiest("s2");
    lab.cluster.fail_starts("s2", Some(InstanceName::new("default", "db")), START_ERROR).unwrap();
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "web").await, "s2");
    let host = lab.wait_running(60, "db").await;
    assert_eq!(lab.asked_targets("db"), ["s2", &host]);
    assert_eq!(lab.start_requests("db").len(), 4);
    wait_secs(11).await;
    lab.assert_needs_nobody();
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_starts_nowhere_is_named_with_the_error() {
    let lab = RecoveryHarness::new(&[container("db")]).await;
    for member in SURVIVORS {
        lab.cluster.fail_starts(member, None, START_ERROR).unwrap();
    }
    let _worker = lab.start_and_fence().await;
    lab.wait_needs_person(330, "db").await;
    assert_eq!(lab.asked_targets("db")[..4], SURVIVORS);
    let sentence = lab.instance_status(FAILED, "default", "db").sentence();
    assert!(sentence.contains("Network is unavailable"), "{sentence}");
}
