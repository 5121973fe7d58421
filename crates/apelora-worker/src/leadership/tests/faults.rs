//! Tests with faults in the database, cluster, BMCs and workers.
//!
//! They check that no server is wrongly switched off, and that the workers recover by themselves.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use apelora_fencing::HolderId;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::write::RecordOutcome;
use tokio::sync::watch;
use tokio::time::timeout;
use uuid::Uuid;

use super::fakes::FakeBmcFault;
use super::harness::{Harness, TestWorker, wait_secs};
use crate::leadership::leader_loop::LeaderLoop;
use crate::leadership::reporter::Reporter;

#[tokio::test(start_paused = true)]
async fn a_suspend_ends_the_leadership_and_starts_every_series_again() {
    let harness = Harness::new();
    let mut worker = harness.start();
    wait_secs(20).await;
    harness.fail("s3");
    // The grace period is nearly over when the machine is suspended.
    wait_secs(27).await;
    harness.clock.suspend(90);
    wait_secs(2).await;
    let kinds = worker.notice_kinds();
    assert!(kinds.contains(&"stepped_down"), "noticed within a second or two: {kinds:?}");
    wait_secs(115).await;
    assert_eq!(harness.power_off_count(), 0, "the network may have been down, so its port may be late");
    wait_secs(40).await;
    assert_eq!((harness.power_off_count(), harness.is_fenced("s3"), harness.epoch()), (1, true, 2));
    worker.assert_metrics_match(&harness);
}

#[tokio::test(start_paused = true)]
async fn a_suspend_in_the_middle_of_a_power_off_leaves_a_record_that_is_read_to_its_end() {
    let harness = Harness::new();
    harness.bmcs.faults.lock().unwrap().insert("s3".into(), FakeBmcFault::HangsAtSend);
    let mut worker = harness.start();
    wait_secs(20).await;
    harness.fail("s3");
    harness.wait_until(120, "a send", |harness| harness.power_off_count() == 1).await;
    harness.clock.suspend(90);
    harness.bmcs.faults.lock().unwrap().clear();
    wait_secs(120).await;
    assert!(worker.notice_kinds().contains(&"adopted"));
    assert_eq!((harness.power_off_count(), harness.open_records()), (1, 0), "adopted by reading only");
    assert_eq!(harness.audit_count(RecordOutcome::Failed), 1);
    worker.assert_metrics_match(&harness);
}

#[tokio::test(start_paused = true)]
async fn a_step_of_the_databases_clock_costs_the_lease_and_nothing_else() {
    let harness = Harness::new();
    let mut worker = harness.start();
    wait_secs(20).await;
    harness.fail("s3");
    wait_secs(20).await;
    harness.database.ahead_secs.fetch_add(3_600, Ordering::Relaxed);
    wait_secs(25).await;
    assert_eq!(harness.power_off_count(), 0, "the series starts again with the new leadership");
    assert!(worker.notice_kinds().contains(&"stepped_down"));
    wait_secs(60).await;
    assert_eq!((harness.power_off_count(), harness.is_fenced("s3"), harness.epoch()), (1, true, 2));
    worker.assert_metrics_match(&harness);
}

#[tokio::test(start_paused = true)]
async fn a_database_that_answers_late_or_never_stops_everything_until_it_is_well() {
    for delay in [10, 3_600] {
        let harness = Harness::new();
        let mut worker = harness.start();
        wait_secs(20).await;
        harness.fail("s3");
        wait_secs(10).await;
        harness.database.faults.lock().unwrap().delay = Duration::from_secs(delay);
        wait_secs(120).await;
        assert_eq!((harness.power_off_count(), harness.is_fenced("s3")), (0, false));
        let kinds = worker.notice_kinds();
        assert!(kinds.contains(&"stepped_down") && kinds.contains(&"store_unreadable"), "{kinds:?}");
        let ready = worker.context.health.readiness(worker.context.clock.boot());
        assert!(ready.is_err_and(|err| err.contains("database")));
        harness.database.faults.lock().unwrap().delay = Duration::ZERO;
        wait_secs(100).await;
        assert_eq!((harness.power_off_count(), harness.is_fenced("s3")), (1, true), "{delay}");
        worker.assert_metrics_match(&harness);
    }
}

#[tokio::test(start_paused = true)]
async fn a_database_that_goes_silent_in_the_middle_of_a_power_off_costs_no_second_one() {
    let harness = Harness::new();
    let worker = harness.start();
    wait_secs(20).await;
    harness.fail("s3");
    harness.wait_until(120, "a send", |harness| harness.power_off_count() == 1).await;
    // The final commit gets no answer, and neither does anything else.
    harness.database.faults.lock().unwrap().delay = Duration::from_secs(3_600);
    wait_secs(60).await;
    harness.database.faults.lock().unwrap().delay = Duration::ZERO;
    wait_secs(100).await;
    assert_eq!(
        (harness.power_off_count(), harness.open_records(), harness.is_fenced("s3")),
        (1, 0, true),
        "adopted and read to its end"
    );
    worker.assert_metrics_match(&harness);
}

#[tokio::test(start_paused = true)]
async fn a_database_that_is_gone_between_send_and_end_loses_nothing() {
    let harness = Harness::new();
    let worker = harness.start();
    wait_secs(20).await;
    harness.fail("s3");
    harness.wait_until(120, "a send", |harness| harness.power_off_count() == 1).await;
    harness.database.faults.lock().unwrap().is_down = true;
    wait_secs(12).await;
    assert!(!harness.is_fenced("s3"), "nobody is fenced by what is not written");
    harness.database.faults.lock().unwrap().is_down = false;
    wait_secs(15).await;
    assert_eq!(
        (harness.power_off_count(), harness.is_fenced("s3"), harness.epoch()),
        (1, true, 1),
        "held in memory, then written"
    );
    worker.assert_metrics_match(&harness);
}

#[tokio::test(start_paused = true)]
async fn lost_answers_are_read_back_before_anything_else() {
    for lost in 1..=4 {
        let harness = Harness::new();
        let worker = harness.start();
        wait_secs(20).await;
        harness.database.faults.lock().unwrap().lose_answers = lost;
        harness.fail("s3");
        wait_secs(200).await;
        assert_eq!(harness.open_records(), 0, "{lost} lost");
        assert!(harness.power_off_count() <= 1, "{lost} lost");
        drop(worker);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_hangs_alone_is_given_up_and_read_back() {
    for hangs in 1..=3 {
        let harness = Harness::new();
        let worker = harness.start();
        wait_secs(20).await;
        harness.database.faults.lock().unwrap().hang_writes = hangs;
        harness.fail("s3");
        wait_secs(200).await;
        assert_eq!(
            (harness.open_records(), harness.epoch()),
            (0, 1),
            "{hangs}: the lease is renewed meanwhile"
        );
        assert_eq!((harness.power_off_count(), harness.is_fenced("s3")), (1, true), "{hangs}: decided again");
        worker.assert_metrics_match(&harness);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_hangs_is_no_reason_to_act_and_none_to_leave() {
    let harness = Harness::new();
    let mut worker = harness.start();
    wait_secs(20).await;
    harness.fail("s3");
    wait_secs(20).await;
    *harness.cluster.hangs.lock().unwrap() = true;
    // Stay below one minute, after which the whole cluster would count as having been down.
    wait_secs(45).await;
    assert_eq!((harness.power_off_count(), harness.epoch()), (0, 1), "it leads on and waits");
    assert!(worker.notice_kinds().contains(&"cluster_unreadable"));
    *harness.cluster.hangs.lock().unwrap() = false;
    wait_secs(115).await;
    assert_eq!(harness.power_off_count(), 0, "the network may have been down, so its port may be late");
    wait_secs(45).await;
    assert_eq!((harness.power_off_count(), harness.is_fenced("s3"), harness.epoch()), (1, true, 1));
    worker.assert_metrics_match(&harness);
}

#[tokio::test(start_paused = true)]
async fn a_second_view_that_contradicts_refuses_whatever_is_attested() {
    for attested in [false, true] {
        let harness = Harness::new();
        *harness.cluster.second_view_override.lock().unwrap() = Some(("s3".into(), ListedStatus::Online));
        let worker = harness.start_with(|context| context.config.incus.single_view = attested);
        wait_secs(20).await;
        harness.fail("s3");
        wait_secs(90).await;
        assert_eq!((harness.power_off_count(), harness.is_fenced("s3")), (0, false), "{attested}");
        *harness.cluster.second_view_override.lock().unwrap() = None;
        wait_secs(40).await;
        assert_eq!((harness.power_off_count(), harness.is_fenced("s3")), (1, true), "{attested}");
        worker.assert_metrics_match(&harness);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_bmc_delays_neither_looks_nor_renewals_nor_the_next_victim() {
    for fault in [
        FakeBmcFault::HangsAtOpen,
        FakeBmcFault::HangsAtRead,
        FakeBmcFault::HangsAtSend,
        FakeBmcFault::Refuses,
    ] {
        let harness = Harness::new();
        harness.bmcs.faults.lock().unwrap().insert("s3".into(), fault);
        let worker = harness.start();
        wait_secs(20).await;
        let (looks, renewals) = (
            harness.cluster.reads.load(Ordering::Relaxed),
            harness.database.renewals.load(Ordering::Relaxed),
        );
        harness.fail("s3");
        harness.fail("s4");
        wait_secs(200).await;
        let looked = harness.cluster.reads.load(Ordering::Relaxed) - looks;
        let renewed = harness.database.renewals.load(Ordering::Relaxed) - renewals;
        assert!(looked >= 38, "{fault:?}: a pass every 5 s, but {looked} in 200 s");
        assert!(renewed >= 18, "{fault:?}: a renewal every 10 s, but {renewed} in 200 s");
        assert!(harness.is_fenced("s4") && !harness.is_fenced("s3"), "{fault:?}");
        assert_eq!(harness.epoch(), 1, "{fault:?}");
        let to_s3 = harness.bmcs.sends.lock().unwrap().iter().filter(|(_, m)| m.as_str() == "s3").count();
        assert_eq!(to_s3, usize::from(fault == FakeBmcFault::HangsAtSend), "{fault:?}");
        worker.assert_metrics_match(&harness);
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_does_not_move_loses_the_lease() {
    let harness = Harness::new();
    let (context, _notices) = harness.context(|_| {});
    let holder = HolderId(Uuid::from_u128(77));
    let lease = context.database.campaign(holder, Arc::clone(&context.clock)).await.unwrap().unwrap();
    let (_stop, mut stopped) = watch::channel(false);
    let leader = LeaderLoop::new(
        Arc::clone(&context),
        lease,
        holder,
        None,
        Reporter::default(),
        apelora_leader::Standby::default(),
    );
    let mut led = pin!(leader.run(&mut stopped));
    assert!(timeout(Duration::from_secs(60), &mut led).await.is_err(), "it leads");
    assert!(harness.database.renewals.load(Ordering::Relaxed) >= 5);
    // From here on the leader loop is not polled, but its renewal task keeps running.
    wait_secs(60).await;
    let lease = harness.database.store.lock().unwrap().lease;
    assert!(
        lease.expires_at < context.clock.boot().since_boot(),
        "the lease ends although somebody could renew it"
    );
    assert!(context.metrics.text().contains("apelora_supervisor_lease_renewals_total{result=\"withheld\"}"));
    // The loop resumes and finds that its lease has expired.
    let left = timeout(Duration::from_secs(10), &mut led).await.expect("it leaves");
    assert_eq!(left.reason.to_string(), "its lease could not be renewed in time");
}

#[tokio::test(start_paused = true)]
async fn a_part_that_fails_ends_the_leadership_and_the_next_one_finishes() {
    let harness = Harness::new();
    let mut worker = harness.start();
    wait_secs(20).await;
    harness.database.faults.lock().unwrap().panic_at_permit = true;
    harness.fail("s3");
    harness.wait_until(120, "an intent", |harness| harness.open_records() == 1).await;
    wait_secs(5).await;
    harness.database.faults.lock().unwrap().panic_at_permit = false;
    wait_secs(100).await;
    assert_eq!(
        (harness.power_off_count(), harness.open_records()),
        (0, 0),
        "a permit that may have been used is not used again"
    );
    assert!(harness.epoch() > 1);
    let kinds = worker.notice_kinds();
    assert!(kinds.contains(&"adopted") && kinds.contains(&"ended"), "{kinds:?}");
}

#[tokio::test(start_paused = true)]
async fn a_killed_leaders_record_is_adopted_by_reading() {
    let harness = Harness::new();
    harness.bmcs.faults.lock().unwrap().insert("s3".into(), FakeBmcFault::HangsAtSend);
    let first = harness.start();
    wait_secs(20).await;
    let mut second = harness.start();
    harness.fail("s3");
    harness.wait_until(120, "a send", |harness| harness.power_off_count() == 1).await;
    first.kill().await;
    harness.bmcs.faults.lock().unwrap().clear();
    harness.bmcs.power.lock().unwrap().insert("s3".into(), apelora_fencing::proof::PowerState::Off);
    wait_secs(120).await;
    assert_eq!((harness.power_off_count(), harness.is_fenced("s3"), harness.epoch()), (1, true, 2));
    assert!(second.notice_kinds().contains(&"adopted"));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_returns_while_the_request_is_on_its_way_is_recorded_as_sent_to() {
    let harness = Harness::new();
    harness.bmcs.faults.lock().unwrap().insert("s3".into(), FakeBmcFault::HangsAtSend);
    let worker = harness.start();
    wait_secs(20).await;
    harness.fail("s3");
    harness.wait_until(120, "a send", |harness| harness.power_off_count() == 1).await;
    harness.heal("s3");
    wait_secs(120).await;
    let audit = harness.database.audit.lock().unwrap().clone();
    let ends: Vec<_> = audit.iter().filter(|r| r.outcome.is_some() && r.record.is_some()).collect();
    assert!(matches!(&ends[..], [end] if end.sent && end.outcome == Some(RecordOutcome::Failed)), "{ends:?}");
    assert!(!harness.is_fenced("s3"));
    worker.assert_metrics_match(&harness);
}

/// The worker warns operators when it cannot list the instances. It needs that list to restart them after a
/// server failure.
#[tokio::test(start_paused = true)]
async fn a_cluster_that_does_not_tell_what_runs_where_is_told_once_and_when_it_does_again() {
    let harness = Harness::new();
    let mut worker = harness.start();
    wait_secs(100).await;
    *harness.cluster.listing_fails.lock().unwrap() = true;
    wait_secs(125).await;
    assert!(
        !worker.notice_kinds().contains(&"instances_unreadable"),
        "one or two failures are a member that dies"
    );
    wait_secs(1_000).await;
    let count = |worker: &mut TestWorker, kind| worker.notice_kinds().iter().filter(|w| **w == kind).count();
    assert_eq!(count(&mut worker, "instances_unreadable"), 1);
    assert_eq!(count(&mut worker, "instances_readable"), 0);
    let message = worker.notices().iter().find(|n| n.kind() == "instances_unreadable").unwrap().to_string();
    assert!(message.contains("too large") && message.contains("is not restarted"), "{message}");
    *harness.cluster.listing_fails.lock().unwrap() = false;
    wait_secs(100).await;
    assert_eq!(count(&mut worker, "instances_readable"), 1);
    assert_eq!(harness.epoch(), 1);
}
