//! Tests that an incomplete, slow or unknown answer of Incus costs only the instance that it concerns.

use std::time::Duration;

use apelora_lab::incus::{ApiFault, InstanceFault, ReportedUptime, VolumeLocking};
use serde_json::json;

use super::harness::RecoveryHarness;
use super::outcomes::{FAILED, container};
use crate::leadership::tests::harness::wait_secs;

/// Starts a cluster with the instance `odd`, and instances whose names come before and after it.
async fn with_odd_instance() -> RecoveryHarness {
    RecoveryHarness::new(&["app", "odd", "web"].map(container)).await
}

fn set_fault(lab: &RecoveryHarness, fault: Option<InstanceFault>) {
    lab.cluster.set_instance_fault("default", "odd", fault).unwrap();
}

async fn assert_others_restart(lab: &RecoveryHarness) {
    lab.wait_running(20, "app").await;
    lab.wait_running(20, "web").await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_was_never_readable_is_named_before_and_after_the_failure() {
    for fault in [InstanceFault::Malformed, InstanceFault::NoConfig] {
        let lab = with_odd_instance().await;
        set_fault(&lab, Some(fault));
        let _worker = lab.start_settled_worker().await;
        lab.wait_needs_person(200, "odd").await;
        lab.fence(FAILED).await;
        assert_others_restart(&lab).await;
        wait_secs(11).await;
        lab.wait_needs_person(20, "odd").await;
        lab.assert_left_in_place("odd");
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_was_unreadable_only_just_before_the_failure_restarts_by_its_last_settings() {
    for fault in [InstanceFault::Malformed, InstanceFault::NoConfig] {
        let lab = with_odd_instance().await;
        let _worker = lab.start_settled_worker().await;
        set_fault(&lab, Some(fault));
        wait_secs(20).await;
        lab.fence(FAILED).await;
        set_fault(&lab, None);
        assert_others_restart(&lab).await;
        lab.wait_running(20, "odd").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_is_unreadable_after_its_move_runs_or_is_named() {
    let unknown_status = InstanceFault::Reports(json!({"status": "Hibernating", "status_code": 199}));
    for fault in [InstanceFault::Malformed, InstanceFault::NoConfig, unknown_status] {
        let lab = with_odd_instance().await;
        let _worker = lab.start_settled_worker().await;
        lab.cluster.crash(FAILED).unwrap();
        set_fault(&lab, Some(fault));
        lab.fence(FAILED).await;
        assert_others_restart(&lab).await;
        lab.wait_for(330, "odd runs or is named", || {
            let condition = lab.condition(FAILED);
            !lab.running_on("default", "odd").is_empty()
                || (condition.needs_person && condition.sentence.contains("odd"))
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_entry_without_a_name_does_not_stop_the_others_and_its_instance_is_named() {
    for entry in [json!(42), json!(null), json!({"name": 7})] {
        let lab = with_odd_instance().await;
        set_fault(&lab, Some(InstanceFault::Reports(entry)));
        let _worker = lab.start_and_fence().await;
        assert_others_restart(&lab).await;
        lab.wait_needs_person(20, "odd").await;
    }
}

#[tokio::test(start_paused = true)]
async fn settings_of_an_unknown_form_do_not_keep_an_instance_down() {
    let odd = container("odd")
        .with_config("boot.autostart.priority", "first")
        .with_config("boot.autostart.delay", "soon")
        .with_config("limits.memory", "plenty");
    let lab = RecoveryHarness::new(&[container("app"), odd, container("web")]).await;
    set_fault(&lab, Some(InstanceFault::Reports(json!({"new_field": {"nested": [1, 2]}}))));
    let _worker = lab.start_and_fence().await;
    assert_others_restart(&lab).await;
    lab.wait_running(20, "odd").await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_with_an_unknown_device_or_evacuation_mode_stays_and_is_named() {
    for odd in
        [container("odd").with_device("new", &[("type", "quantum")]), container("odd").evacuate("teleport")]
    {
        let lab = RecoveryHarness::new(&[container("app"), odd, container("web")]).await;
        let _worker = lab.start_and_fence().await;
        assert_others_restart(&lab).await;
        lab.wait_needs_person(20, "odd").await;
        lab.assert_left_in_place("odd");
    }
}

#[tokio::test(start_paused = true)]
async fn many_instances_that_hang_do_not_stop_the_last_one() {
    for fault in [InstanceFault::MoveHangs, InstanceFault::StartHangs] {
        let hanging = ["a", "b", "c", "d", "e", "f"];
        let instances: Vec<_> = hanging.into_iter().chain(["web"]).map(container).collect();
        let lab = RecoveryHarness::new(&instances).await;
        for name in hanging {
            lab.cluster.set_instance_fault("default", name, Some(fault.clone())).unwrap();
        }
        let _worker = lab.start_and_fence().await;
        lab.wait_running(40, "web").await;
    }
}

#[tokio::test(start_paused = true)]
async fn instances_restart_although_the_networks_or_projects_cannot_be_listed() {
    for path in ["networks", "projects"] {
        let lab = with_odd_instance().await;
        lab.cluster.set_failing_path(Some(path));
        let _worker = lab.start_and_fence().await;
        assert_others_restart(&lab).await;
    }
}

#[tokio::test(start_paused = true)]
async fn instances_restart_although_the_pools_could_not_be_listed_for_the_last_minutes() {
    let lab = with_odd_instance().await;
    let _worker = lab.start_settled_worker().await;
    lab.cluster.set_failing_path(Some("storage-pools"));
    wait_secs(130).await;
    lab.fence(FAILED).await;
    assert_others_restart(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn instances_restart_although_one_survivor_answers_slowly_or_with_garbage() {
    for fault in [ApiFault::Slow(Duration::from_secs(20)), ApiFault::Garbage(200)] {
        let lab = with_odd_instance().await;
        let _worker = lab.start_and_fence().await;
        lab.cluster.set_api_fault("s1", Some(fault)).unwrap();
        for name in ["app", "odd", "web"] {
            lab.wait_running(90, name).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_moved_instance_is_left_to_a_person_if_its_old_server_reports_an_uptime_from_before_the_move() {
    let lab = RecoveryHarness::new(&[container("db")]).await;
    lab.cluster.set_volume_locking(VolumeLocking::Exclusive(Duration::from_secs(140)));
    let _worker = lab.start_and_fence().await;
    lab.wait_for(20, "a failed start", || lab.start_requests("db").len() > 1).await;
    lab.cluster.set_reported_uptime(FAILED, ReportedUptime::Fixed(Duration::from_secs(86_400))).unwrap();
    lab.heal(FAILED);
    lab.wait_needs_person(90, "db").await;
    wait_secs(120).await;
    lab.assert_moved_and_stopped("db");
}

#[tokio::test(start_paused = true)]
async fn an_instance_whose_move_or_start_hangs_is_named_and_runs_once_that_ends() {
    for fault in [InstanceFault::MoveHangs, InstanceFault::StartHangs] {
        let lab = with_odd_instance().await;
        set_fault(&lab, Some(fault));
        let _worker = lab.start_and_fence().await;
        assert_others_restart(&lab).await;
        lab.wait_needs_person(330, "odd").await;
        set_fault(&lab, None);
        lab.wait_running(90, "odd").await;
        lab.wait_for(90, "nobody is needed", || !lab.condition(FAILED).needs_person).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_of_higher_priority_that_hangs_only_delays_the_others() {
    for fault in [InstanceFault::MoveHangs, InstanceFault::StartHangs] {
        let lab = RecoveryHarness::new(&[container("odd").priority(10), container("web")]).await;
        set_fault(&lab, Some(fault));
        let _worker = lab.start_and_fence().await;
        lab.wait_running(90, "web").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_is_listed_as_running_while_its_start_fails_goes_to_another_member() {
    let lab = RecoveryHarness::new(&[container("odd")]).await;
    lab.make_emptiest("s2");
    lab.cluster.fail_starts("s2", None, "Failed to run: forkstart: exit status 1").unwrap();
    let _worker = lab.start_and_fence().await;
    lab.wait_for(20, "a start", || !lab.start_requests("odd").is_empty()).await;
    set_fault(&lab, Some(InstanceFault::Reports(json!({"status": "Running"}))));
    let reads = || lab.requests("GET", "/1.0/instances").len();
    let before = reads();
    lab.wait_for(20, "the instance is read", || reads() > before).await;
    wait_secs(1).await;
    lab.cluster.set_instance_config("default", "odd", "volatile.last_state.power", "STOPPED").unwrap();
    set_fault(&lab, None);
    assert_ne!(lab.wait_running(60, "odd").await, "s2");
}

#[tokio::test(start_paused = true)]
async fn a_stop_soon_after_a_restart_is_the_owners_once_the_start_has_held() {
    let lab = RecoveryHarness::new(&[container("odd")]).await;
    let _worker = lab.start_and_fence().await;
    let host = lab.wait_running(20, "odd").await;
    wait_secs(25).await;
    set_fault(&lab, Some(InstanceFault::Reports(json!({"status": "Stopped"}))));
    lab.cluster.set_instance_config("default", "odd", "volatile.last_state.power", "STOPPED").unwrap();
    wait_secs(60).await;
    let status = lab.instance_status(&host, "default", "odd");
    assert!(!status.needs_person, "{status:?}");
}
