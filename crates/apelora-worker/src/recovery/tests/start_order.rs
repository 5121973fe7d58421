//! Tests when instances start: their order, their delays, and the wait for storage locks.

use std::time::Duration;

use apelora_fencing::recovery::RestartStep;
use apelora_lab::incus::{EventKind, InstancePlan, PoolPlan, VolumeLocking};
use tokio::time::Instant;

use super::harness::{RecoveryHarness, plan};
use super::outcomes::{FAILED, SURVIVORS, container, vm};
use crate::leadership::tests::harness::wait_secs;

/// How long sanlock keeps the locks of a server after its power-off.
const LOCK_TIME: Duration = Duration::from_secs(140);

/// A start time that is long enough for all moves to end meanwhile.
const SLOW_START: Duration = Duration::from_secs(10);

async fn with_locks(instances: &[InstancePlan]) -> RecoveryHarness {
    RecoveryHarness::with_plan(instances, |plan| {
        plan.volume_locking = VolumeLocking::ExclusiveForContainers(LOCK_TIME);
        plan.pools.push(PoolPlan::new("rbd", "ceph"));
    })
    .await
}

/// Instances whose names are in the opposite order of their priorities.
fn tiers() -> [InstancePlan; 4] {
    [
        container("z-db").priority(100).delay(60),
        container("y-app").priority(1).delay(10),
        container("x-plain"),
        container("w-batch").priority(-5),
    ]
}

/// Checks that each of [`tiers`] started after the delay of the one before it, and at most 5 s later.
async fn assert_tiers_start_in_order(lab: &RecoveryHarness) {
    lab.wait_running(240, "w-batch").await;
    for (first, second, delay) in [("z-db", "y-app", 60), ("y-app", "x-plain", 10), ("x-plain", "w-batch", 0)]
    {
        let gap = lab.started_at(second).checked_duration_since(lab.started_at(first));
        let expected = Duration::from_secs(delay)..Duration::from_secs(delay + 5);
        assert!(
            gap.is_some_and(|gap| !gap.is_zero() && expected.contains(&gap)),
            "{first}, {second}: {gap:?}"
        );
    }
}

fn powered_off_at(lab: &RecoveryHarness) -> Instant {
    lab.cluster.events().iter().find(|event| matches!(event.kind, EventKind::PowerOff(_))).unwrap().at
}

#[tokio::test(start_paused = true)]
async fn instances_start_by_priority_and_wait_for_the_delay() {
    let lab = RecoveryHarness::new(&tiers()).await;
    let _worker = lab.start_and_fence().await;
    assert_tiers_start_in_order(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn order_and_delay_hold_while_locks_make_the_starts_wait() {
    let lab = with_locks(&tiers()).await;
    let _worker = lab.start_and_fence().await;
    assert_tiers_start_in_order(&lab).await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_without_a_lock_waits_for_a_locked_one_of_higher_priority() {
    let lab = with_locks(&[container("db").priority(10), vm("app", 512).priority(1)]).await;
    let _worker = lab.start_and_fence().await;
    lab.wait_running(160, "app").await;
    assert!(lab.started_at("db") < lab.started_at("app"));
}

#[tokio::test(start_paused = true)]
async fn instances_of_one_priority_start_one_after_the_other_by_name() {
    let lab = RecoveryHarness::new(&["c", "a", "b"].map(|name| container(name).priority(5))).await;
    let _worker = lab.start_and_fence().await;
    lab.wait_running(20, "c").await;
    for (first, second) in [("a", "b"), ("b", "c")] {
        assert!(lab.started_at(first) <= lab.start_requests(second)[0].at, "{first}, {second}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_will_not_start_does_not_hold_up_the_others() {
    let first = |instance: InstancePlan| instance.priority(100).delay(600);
    let lab = RecoveryHarness::new(&[
        first(container("local").on_pool("local")),
        first(container("idle").stopped()),
        first(container("saved").with_backup()),
        first(vm("huge", 1 << 20)),
        container("web"),
    ])
    .await;
    let _worker = lab.start_and_fence().await;
    lab.wait_running(10, "web").await;
}

#[tokio::test(start_paused = true)]
async fn an_instance_whose_starts_fail_holds_up_the_others_for_at_most_a_minute() {
    let lab = RecoveryHarness::new(&[container("db").priority(10), container("web")]).await;
    for member in SURVIVORS {
        let db = lab.cluster.instances().remove(0);
        lab.cluster.fail_starts(member, Some(db), "Failed to run: forkstart: exit status 1").unwrap();
    }
    let _worker = lab.start_and_fence().await;
    lab.wait_running(70, "web").await;
}

#[tokio::test(start_paused = true)]
async fn storage_without_an_exclusive_lock_makes_no_start_wait() {
    let lab =
        with_locks(&[container("no-lock").on_pool("rbd"), vm("shared-lock", 512), container("locked")]).await;
    let _worker = lab.start_settled_worker().await;
    lab.cluster.cut_off(FAILED).unwrap();
    lab.harness.wait_until(120, "the proof", |harness| harness.is_fenced(FAILED)).await;
    let off_at = powered_off_at(&lab);
    for name in ["no-lock", "shared-lock"] {
        lab.wait_running(20, name).await;
        let waits: Vec<_> = lab.start_requests(name).iter().map(|request| request.at - off_at).collect();
        // Off must have held for five seconds.
        assert!(matches!(waits[..], [wait] if (5..7).contains(&wait.as_secs())), "{name}: {waits:?}");
    }
    assert_eq!(lab.running_on("default", "locked"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_locked_start_is_tried_every_five_seconds_on_one_target_and_needs_no_person() {
    let lab = with_locks(&[container("db")]).await;
    let _worker = lab.start_and_fence().await;
    wait_secs(110).await;
    lab.assert_needs_nobody();
    lab.wait_running(40, "db").await;
    let starts = lab.start_requests("db");
    let pauses: Vec<u64> = starts.windows(2).map(|pair| (pair[1].at - pair[0].at).as_secs()).collect();
    assert!(pauses.len() > 20 && pauses.iter().all(|pause| (4..=5).contains(pause)), "{pauses:?}");
    assert!(lab.started_at("db") - powered_off_at(&lab) < LOCK_TIME + Duration::from_secs(6));
    assert_eq!(lab.asked_targets("db").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn forty_locked_instances_run_within_ten_seconds_of_the_first() {
    let instances: Vec<_> = (0..40).map(|number| container(&format!("c{number:02}"))).collect();
    let locking = VolumeLocking::Exclusive(Duration::from_secs(40));
    let lab = RecoveryHarness::with_plan(&instances, |plan| plan.volume_locking = locking).await;
    let _worker = lab.start_and_fence().await;
    lab.wait_ended(90, instances.len()).await;
    let mut starts: Vec<Instant> = instances.iter().map(|instance| lab.started_at(&instance.name)).collect();
    starts.sort();
    assert!(starts[39] - starts[0] < Duration::from_secs(10), "{:?}", starts[39] - starts[0]);
}

/// Fails a server with 40 instances whose starts take `SLOW_START`. Returns the largest number of concurrent starts on
/// one target, and the time from the first running instance to the last.
async fn fail_over_forty(starts_per_server: Option<usize>, cpu_threads: u32) -> (usize, Duration) {
    let instances: Vec<_> = (0..40).map(|number| container(&format!("c{number:02}"))).collect();
    let lab = RecoveryHarness::new(&instances).await;
    lab.cluster.set_start_time(SLOW_START);
    for member in SURVIVORS {
        lab.cluster.set_cpu_threads(member, cpu_threads).unwrap();
    }
    let _worker = lab.harness.start_with(|context| {
        context.cluster = lab.endpoints();
        context.config.starts_per_server = starts_per_server;
    });
    wait_secs(20).await;
    lab.fence(FAILED).await;
    lab.wait_ended(200, instances.len()).await;
    lab.assert_never_twice();
    let start =
        |instance: &InstancePlan| (lab.started_at(&instance.name), lab.running_on("default", &instance.name));
    let mut starts: Vec<_> = instances.iter().map(start).collect();
    starts.sort();
    let overlapping = |(first, target): &(Instant, Vec<String>)| {
        starts
            .iter()
            .filter(|(at, other)| other == target && (*first..*first + SLOW_START).contains(at))
            .count()
    };
    (starts.iter().map(overlapping).max().unwrap(), starts[39].0 - starts[0].0)
}

#[tokio::test(start_paused = true)]
async fn a_small_survivor_starts_four_instances_at_a_time() {
    let (most, time) = fail_over_forty(None, 8).await;
    assert_eq!(most, 4);
    assert!(time < 3 * SLOW_START, "four targets need three rounds: {time:?}");
}

#[tokio::test(start_paused = true)]
async fn a_large_survivor_starts_one_instance_for_every_four_threads() {
    assert_eq!(fail_over_forty(None, 32).await.0, 8);
}

#[tokio::test(start_paused = true)]
async fn the_start_limit_can_be_lowered_and_raised() {
    assert_eq!(fail_over_forty(Some(1), 64).await.0, 1);
    assert_eq!(fail_over_forty(Some(10), 8).await.0, 10);
}

/// The status of so many instances is built outside the leader loop.
#[tokio::test(start_paused = true)]
async fn the_status_of_a_large_cluster_follows_a_failover() {
    let others = (0..200).map(|number| plan(&format!("other{number}"), SURVIVORS[number % SURVIVORS.len()]));
    let lab = RecoveryHarness::new(&Vec::from_iter(others.chain([container("web")]))).await;
    let _worker = lab.start_settled_worker().await;
    assert!(lab.instance_status(FAILED, "default", "web").sentence().starts_with("It would be moved to "));
    lab.fence(FAILED).await;
    lab.wait_ended(60, 1).await;
    wait_secs(10).await;
    assert_eq!(lab.instance_status(FAILED, "default", "web").step, Some(RestartStep::Done));
}

#[tokio::test(start_paused = true)]
async fn a_locked_move_of_incus_7_7_waits_on_its_target_and_keeps_the_order() {
    let instances =
        [container("db").priority(10).with_config("boot.autostart.delay", "10"), container("app")];
    let lab = RecoveryHarness::with_plan(&instances, |plan| {
        plan.is_incus_7_7 = true;
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(120));
    })
    .await;
    let _worker = lab.start_and_fence().await;
    for _ in 0..110 {
        wait_secs(1).await;
        lab.assert_needs_nobody();
    }
    lab.assert_left_in_place("db");
    let target = lab.wait_running(20, "db").await;
    assert!(lab.asked_targets("db").iter().all(|asked| *asked == target));
    lab.wait_running(20, "app").await;
    assert!(lab.started_at("app") >= lab.started_at("db") + Duration::from_secs(10));
}
