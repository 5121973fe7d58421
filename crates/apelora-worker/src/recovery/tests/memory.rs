//! Tests how memory limits and ranks the targets of a recovery.

use apelora_lab::incus::{EventKind, InstancePlan, RequestFault};
use apelora_status::forecast::Gap;

use super::harness::{RecoveryHarness, plan};
use super::outcomes::{FAILED, SURVIVORS, container, vm};
use crate::leadership::tests::harness::wait_secs;

/// The memory that a simulated member uses without any instance, in MiB.
const SYSTEM_MEMORY: u32 = 2048;

/// Starts a cluster in which the survivors have the given amounts of unused memory, in MiB.
async fn with_unused_memory(instances: &[InstancePlan], unused: [u32; 4]) -> RecoveryHarness {
    with_version(instances, unused, false).await
}

async fn with_version(instances: &[InstancePlan], unused: [u32; 4], is_incus_7_7: bool) -> RecoveryHarness {
    let lab = RecoveryHarness::with_plan(instances, |plan| plan.is_incus_7_7 = is_incus_7_7).await;
    for (member, unused) in SURVIVORS.into_iter().zip(unused) {
        lab.cluster.set_memory(member, SYSTEM_MEMORY + unused).unwrap();
    }
    lab
}

#[tokio::test(start_paused = true)]
async fn a_full_page_cache_does_not_count_as_used_memory() {
    let lab = RecoveryHarness::new(&[vm("db", 8192), container("web").memory(4096)]).await;
    for member in SURVIVORS {
        lab.cluster.fill_page_cache(member).unwrap();
    }
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "db").await;
    lab.wait_running(20, "web").await;
}

#[tokio::test(start_paused = true)]
async fn a_container_whose_limit_fits_nowhere_restarts_on_the_emptiest_member() {
    let lab = with_unused_memory(&[container("web").memory(64 << 10).using(200)], [500, 500, 900, 500]).await;
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "web").await, "s4");
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_a_container_leaves_the_room_for_a_vm() {
    let instances = [container("capped").memory(64 << 10).using(200), vm("db", 4000)];
    let lab = with_unused_memory(&instances, [500, 5000, 500, 500]).await;
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "db").await, "s2");
    lab.wait_running(20, "capped").await;
}

#[tokio::test(start_paused = true)]
async fn a_vm_that_stays_stopped_needs_no_room_and_takes_none() {
    let instances = [vm("archive", 64 << 10).stopped(), vm("backup", 4500).stopped(), vm("db", 4000)];
    let lab = with_unused_memory(&instances, [500, 5000, 500, 500]).await;
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "db").await, "s2");
    lab.wait_ended(20, 3).await;
    lab.assert_moved_and_stopped("archive");
    lab.assert_moved_and_stopped("backup");
}

#[tokio::test(start_paused = true)]
async fn a_vm_with_huge_pages_goes_to_the_member_that_has_them() {
    let instances = [vm("db", 8000).with_config("limits.memory.hugepages", "true")];
    let lab = with_unused_memory(&instances, [20_000, 20_000, 20_000, 8500]).await;
    lab.cluster.set_huge_pages("s5", 8192).unwrap();
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "db").await, "s5");
    assert_eq!(lab.asked_targets("db"), ["s5"]);
}

#[tokio::test(start_paused = true)]
async fn the_biggest_vm_is_placed_first_so_that_all_fit() {
    let instances = [vm("app1", 4000), vm("app2", 4000), vm("db", 8000)];
    let lab = with_unused_memory(&instances, [10_000, 10_000, 500, 500]).await;
    let _worker = lab.start_and_fence().await;
    for instance in &instances {
        lab.wait_running(20, &instance.name).await;
    }
    assert!(!lab.cluster.events().iter().any(|event| matches!(event.kind, EventKind::StartFailed { .. })));
}

#[tokio::test(start_paused = true)]
async fn the_last_room_goes_to_the_higher_priority_and_the_other_vm_waits_for_more() {
    let lab =
        with_unused_memory(&[vm("big", 8000), vm("urgent", 4000).priority(10)], [9000, 500, 500, 500]).await;
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "urgent").await, "s1");
    lab.wait_needs_person(20, "big").await;
    lab.assert_left_in_place("big");
    assert!(lab.instance_status(FAILED, "default", "big").sentence().contains("enough free memory"));
    lab.make_emptiest("s4");
    assert_eq!(lab.wait_running(40, "big").await, "s4");
}

#[tokio::test(start_paused = true)]
async fn a_vm_restarts_although_no_member_reports_its_resources() {
    let lab = RecoveryHarness::new(&[vm("db", 4000)]).await;
    let _worker = lab.start_settled_worker().await;
    lab.cluster.set_failing_path(Some("resources"));
    lab.fence(FAILED).await;
    lab.wait_running(20, "db").await;
}

#[tokio::test(start_paused = true)]
async fn an_old_figure_of_a_slow_member_does_not_offer_the_memory_of_a_restarted_vm_again() {
    let other = plan("cache", "s1").virtual_machine().memory(4000);
    let lab = with_unused_memory(&[vm("db", 4000), other], [500, 5000, 500, 500]).await;
    lab.cluster.set_memory(FAILED, SYSTEM_MEMORY + 4500).unwrap();
    lab.cluster.set_request_fault("resources", super::slow_members::slow(25));
    let _worker = lab.start_settled_worker().await;
    wait_secs(70).await;
    assert_eq!(lab.instance_status("s1", "default", "cache").target, Some("s2".into()));
    lab.fence(FAILED).await;
    assert_eq!(lab.wait_running(20, "db").await, "s2");
    for second in 0..120 {
        wait_secs(1).await;
        assert_eq!(lab.instance_status("s1", "default", "cache").target, None, "after {second} s");
    }
}

#[tokio::test(start_paused = true)]
async fn memory_that_cannot_be_read_is_a_gap_of_the_forecast() {
    let lab = RecoveryHarness::new(&[vm("db", 4000)]).await;
    let _worker = lab.start_settled_worker().await;
    let gaps = || lab.harness.status().members[0].forecast.clone().unwrap().gaps;
    wait_secs(100).await;
    assert!(!gaps().contains(&Gap::Memory));
    lab.cluster.set_request_fault("resources", Some(RequestFault::Fails));
    wait_secs(45).await;
    assert!(gaps().contains(&Gap::Memory));
}

impl RecoveryHarness {
    /// The free memory of a member as the status has it, in MiB.
    fn free_memory(&self, member: &str) -> u64 {
        let members = self.harness.status().capacity.unwrap().members;
        members.iter().find(|it| it.member.as_str() == member).unwrap().free.unwrap().ordinary >> 20
    }
}

#[tokio::test(start_paused = true)]
async fn the_memory_of_running_guests_counts_once_on_every_version() {
    for is_incus_7_7 in [false, true] {
        let instances =
            [plan("old", "s1").virtual_machine().memory(6000), vm("big", 5000), vm("small", 3000)];
        let lab = with_version(&instances, [10_000, 500, 500, 500], is_incus_7_7).await;
        lab.cluster.fill_page_cache("s1").unwrap();
        let _worker = lab.start_settled_worker().await;
        wait_secs(5).await;
        assert_eq!(lab.free_memory("s1"), 4000);
        lab.fence(FAILED).await;
        assert_eq!(lab.wait_running(20, "small").await, "s1");
        lab.wait_needs_person(20, "big").await;
        lab.assert_left_in_place("big");
    }
}

#[tokio::test(start_paused = true)]
async fn overcommitted_limits_leave_the_memory_that_is_really_free() {
    for (is_incus_7_7, has_state) in [(false, true), (true, true), (false, false)] {
        let instances = [plan("idle", "s1").virtual_machine().memory(64_000).using(1000), vm("db", 8000)];
        let lab = with_version(&instances, [10_000, 500, 500, 500], is_incus_7_7).await;
        lab.cluster
            .set_request_fault("cluster/members/*/state", (!has_state).then_some(RequestFault::NotFound));
        let _worker = lab.start_and_fence().await;
        assert_eq!(lab.wait_running(20, "db").await, "s1");
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_state_guests_count_with_their_limits_as_far_as_the_page_cache_may_hide_them() {
    let lab =
        with_unused_memory(&[plan("old", "s1").virtual_machine().memory(6000)], [10_000, 500, 500, 500])
            .await;
    lab.cluster.fill_page_cache("s1").unwrap();
    lab.cluster.set_request_fault("cluster/members/*/state", Some(RequestFault::NotFound));
    let _worker = lab.start_settled_worker().await;
    wait_secs(5).await;
    assert!((4000..4060).contains(&lab.free_memory("s1")), "{}", lab.free_memory("s1"));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_vm_counts_with_its_limit_for_half_an_hour_also_for_the_next_leader() {
    for is_incus_7_7 in [false, true] {
        let instances = [vm("db", 6000).using(1000), vm("later", 5000).using(1000)];
        let lab = with_version(&instances, [10_000, 500, 500, 500], is_incus_7_7).await;
        let first = lab.start_and_fence().await;
        assert_eq!(lab.wait_running(20, "db").await, "s1");
        wait_secs(60).await;
        assert_eq!(lab.free_memory("s1"), 4000);

        let _second = lab.start_worker();
        first.kill().await;
        lab.cluster.set_used_memory("default", "db", 3000).unwrap();
        wait_secs(28 * 60).await;
        assert_eq!(lab.free_memory("s1"), 4000);
        lab.assert_left_in_place("later");
        assert_eq!(lab.wait_running(120, "later").await, "s1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_failover_leaves_the_memory_that_the_first_has_booked() {
    let other = |name, mebibytes| plan(name, "s4").virtual_machine().memory(mebibytes).using(200);
    let instances = [vm("db", 6000).using(1000), other("big", 5000), other("small", 3500)];
    let lab = with_unused_memory(&instances, [10_000, 500, 500, 500]).await;
    let _worker = lab.start_and_fence().await;
    assert_eq!(lab.wait_running(20, "db").await, "s1");
    wait_secs(120).await;
    lab.cut_power("s4").await;
    lab.wait_for(60, "small runs on s1", || lab.running_on("default", "small") == ["s1"]).await;
    wait_secs(60).await;
    assert_eq!(lab.cluster.location("default", "big").as_deref(), Some("s4"));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_vm_that_is_stopped_frees_its_booking() {
    let lab =
        with_unused_memory(&[vm("db", 6000).using(1000), vm("later", 5000)], [10_000, 500, 500, 500]).await;
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "db").await;
    wait_secs(60).await;
    lab.cluster.stop_instance("default", "db").await.unwrap();
    assert_eq!(lab.wait_running(40, "later").await, "s1");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_slow_figures_before_it_places_a_vm() {
    let lab = with_unused_memory(&[vm("db", 6000), vm("later", 5000)], [10_000, 500, 500, 500]).await;
    let first = lab.start_and_fence().await;
    lab.wait_running(20, "db").await;
    lab.wait_needs_person(20, "later").await;
    lab.cluster.set_request_fault("resources", super::slow_members::slow(20));
    let _second = lab.start_worker();
    first.kill().await;
    wait_secs(120).await;
    assert_eq!(lab.asked_targets("later"), [""; 0]);
    lab.make_emptiest("s4");
    assert_eq!(lab.wait_running(70, "later").await, "s4");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_just_returned_offers_no_room_before_it_has_answered() {
    let lab = with_unused_memory(&[vm("db", 6000)], [500; 4]).await;
    lab.cluster.set_status("s1", Some("Offline")).unwrap();
    let _worker = lab.start_worker();
    wait_secs(10).await;
    lab.cluster.set_request_fault("resources", super::slow_members::slow(20));
    lab.cluster.set_status("s1", None).unwrap();
    for second in 0..90 {
        wait_secs(1).await;
        assert_eq!(lab.instance_status(FAILED, "default", "db").target, None, "after {second} s");
    }
}

#[tokio::test(start_paused = true)]
async fn later_growth_counts_once_beside_a_container_without_a_limit() {
    let instances = [vm("db", 6000).using(1000), container("web").using(100)];
    let lab = with_unused_memory(&instances, [10_000, 500, 500, 500]).await;
    let _worker = lab.start_and_fence().await;
    for name in ["db", "web"] {
        assert_eq!(lab.wait_running(20, name).await, "s1");
    }
    wait_secs(180).await;
    let before = lab.free_memory("s1");
    assert!(before <= 3900, "{before}");
    lab.cluster.set_used_memory("default", "db", 5000).unwrap();
    wait_secs(60).await;
    assert_eq!(lab.free_memory("s1"), before);
}
