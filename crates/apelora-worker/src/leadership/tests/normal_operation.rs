//! Normal operation: election, power-off, return of a member, shutdown.

use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::ReasonCode;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::write::RecordOutcome;
use apelora_status::document::MapCondition;
use tokio::time::sleep;

use super::harness::{Harness, wait_secs};
use crate::leadership::database::DatabaseReader as _;

#[tokio::test(start_paused = true)]
async fn a_failed_member_is_switched_off_once_and_proven_off() {
    let harness = Harness::new();
    let mut worker = harness.start();
    wait_secs(20).await;
    assert_eq!(worker.context.health.readiness(worker.context.clock.boot()), Ok("leading, epoch 1".into()));
    harness.fail("s3");
    wait_secs(60).await;
    assert!(harness.is_fenced("s3"));
    assert_eq!((harness.power_off_count(), harness.open_records(), harness.epoch()), (1, 0, 1));
    let kinds = worker.notice_kinds();
    let order = ["elected", "grace", "intent", "permitted", "sent", "ended", "fenced"];
    let positions: Vec<_> = order.iter().map(|w| kinds.iter().position(|x| x == w).expect(w)).collect();
    assert!(positions.is_sorted(), "{kinds:?}");
    worker.assert_metrics_match(&harness);
    assert_eq!(harness.audit_count(RecordOutcome::Success), 1);
    assert_eq!(worker.metric("apelora_fence_proofs_total{kind=\"power-off\"}"), 1);
    assert_eq!(worker.metric("apelora_bmc_power_off_duration_seconds_count"), 1);
    assert_eq!(worker.metric("apelora_supervisor_leader"), 1);
}

#[tokio::test(start_paused = true)]
async fn the_status_row_tells_every_member_every_guard_and_the_map() {
    let harness = Harness::new();
    let worker = harness.start();
    wait_secs(12).await;
    let early = harness.status();
    assert_eq!((early.worker.as_str(), early.map.condition), ("worker", MapCondition::Valid));
    assert_eq!(early.members.len(), 5);
    assert!(early.members.iter().all(|m| m.guards.len() == 24 && m.action.as_str() == "refuse"));
    assert_eq!(early.pass.as_ref().and_then(|p| p.responder.as_ref()).map(MemberName::as_str), Some("s1"));
    assert_eq!(early.pass.and_then(|p| p.second).map(|m| m.as_str().to_owned()).as_deref(), Some("s2"));
    let quiet = harness.database.statuses.lock().unwrap().len();
    wait_secs(100).await;
    let published = harness.database.statuses.lock().unwrap().len() - quiet;
    assert!((8..=25).contains(&published), "every 10 s and at news, but {published} in 100 s");
    assert!(harness.status().members.iter().all(|m| m.check.is_some()), "the drill reads every BMC");
    harness.fail("s3");
    wait_secs(70).await;
    let row = harness.status();
    let s3 = row.members.iter().find(|m| m.member.as_str() == "s3").unwrap();
    assert!(s3.guards.iter().any(|g| g.refusal.map(ReasonCode::as_str) == Some("already_fenced")), "{s3:?}");
    drop(worker);
}

#[tokio::test(start_paused = true)]
async fn a_returned_member_is_told_and_its_restarts_end() {
    let harness = Harness::new();
    let mut worker = harness.start();
    wait_secs(20).await;
    harness.fail("s3");
    // Heal it between two passes. A pass in flight would see the BMC On first, and withdraw the proof.
    wait_secs(62).await;
    assert!(harness.is_fenced("s3"));
    harness.heal("s3");
    wait_secs(15).await;
    assert!(!harness.is_fenced("s3"));
    assert!(worker.notice_kinds().contains(&"returned"));
    worker.assert_metrics_match(&harness);
}

#[tokio::test(start_paused = true)]
async fn a_persons_word_is_told_once() {
    let harness = Harness::new();
    let mut worker = harness.start();
    wait_secs(20).await;
    harness.fail("s3");
    wait_secs(10).await;
    {
        let now = worker.context.clock.boot().since_boot();
        let mut store = harness.database.store.lock().unwrap();
        let incarnation = store.members[&"s3".into()].incarnation;
        store.confirm_off(now, &"s3".into(), incarnation, true).unwrap();
    }
    wait_secs(60).await;
    assert_eq!((harness.power_off_count(), harness.is_fenced("s3")), (0, true));
    let count =
        worker.notices().iter().filter(|n| n.to_string().contains("fenced by a manual confirmation")).count();
    assert_eq!(count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_is_stopped_lets_the_lease_go() {
    let harness = Harness::new();
    let mut first = harness.start();
    wait_secs(10).await;
    let second = harness.start();
    wait_secs(10).await;
    assert_eq!(second.context.health.readiness(second.context.clock.boot()), Ok("following".into()));
    first.stop.send_replace(true);
    wait_secs(6).await;
    assert!(first.task.is_finished());
    assert_eq!(first.notice_kinds().last(), Some(&"stepped_down"));
    assert_eq!(harness.epoch(), 2, "the second one leads without waiting for the lease's end");
    assert_eq!(first.metric("apelora_supervisor_leader"), 0);
    assert_eq!(second.metric("apelora_supervisor_leader"), 1);
    assert_eq!(second.metric("apelora_supervisor_lease_epoch"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_standby_leads_as_soon_as_the_lease_has_expired() {
    for delay in 1..5 {
        let harness = Harness::new();
        let first = harness.start();
        wait_secs(delay).await;
        let _second = harness.start();
        wait_secs(20).await;
        first.kill().await;
        let left = harness.database.lease_left(&*harness.clock).await.unwrap();
        sleep(left.saturating_sub(Duration::from_millis(10))).await;
        assert_eq!(harness.epoch(), 1);
        sleep(Duration::from_millis(200)).await;
        assert_eq!(harness.epoch(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_standby_has_seen_counts_towards_the_grace_period() {
    let harness = Harness::new();
    let first = harness.start();
    wait_secs(1).await;
    let _second = harness.start();
    wait_secs(20).await;
    first.kill().await;
    harness.fail("s3");
    sleep(harness.database.lease_left(&*harness.clock).await.unwrap()).await;
    wait_secs(19).await;
    assert_eq!(harness.power_off_count(), 0);
    wait_secs(4).await;
    assert_eq!(harness.power_off_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn dry_run_stops_before_the_permit() {
    let harness = Harness::new();
    let mut worker = harness.start_with(|context| context.config.dry_run = true);
    wait_secs(20).await;
    harness.fail("s3");
    wait_secs(120).await;
    assert_eq!((harness.power_off_count(), harness.is_fenced("s3")), (0, false));
    let kinds = worker.notice_kinds();
    assert!(kinds.contains(&"intent") && !kinds.contains(&"permitted"), "{kinds:?}");
    worker.assert_metrics_match(&harness);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_map_switches_nothing_off_and_says_why() {
    let harness = Harness::new();
    let mut worker = harness.start();
    wait_secs(20).await;
    harness.write_map(r#"{"members": {"s1": {"provider": "lima", "address": "other"}}}"#);
    harness.fail("s3");
    wait_secs(90).await;
    assert_eq!(harness.power_off_count(), 0);
    assert_eq!(worker.metric("apelora_fence_mapping_valid"), 0);
    assert!(harness.status().map.problem.is_some_and(|problem| problem.contains("`s1`")));
    harness.write_valid_map();
    wait_secs(30).await;
    assert!(harness.is_fenced("s3"));
    assert!(worker.notice_kinds().contains(&"map_invalid"));
    worker.assert_metrics_match(&harness);
}

#[tokio::test(start_paused = true)]
async fn the_member_that_the_worker_runs_on_is_never_its_own_victim() {
    let harness = Harness::new();
    *harness.cluster.hangs.lock().unwrap() = true;
    let mut worker = harness.start();
    wait_secs(20).await;
    *harness.cluster.own_host.lock().unwrap() = Some("s3".into());
    *harness.cluster.hangs.lock().unwrap() = false;
    wait_secs(30).await;
    assert!(worker.notice_kinds().contains(&"own_host"), "learnt from the first list");
    let epoch = harness.epoch();
    harness.fail("s3");
    wait_secs(120).await;
    assert_eq!(
        (harness.power_off_count(), harness.epoch()),
        (0, epoch),
        "it steps down and does not campaign"
    );
    let ready = worker.context.health.readiness(worker.context.clock.boot());
    assert!(ready.is_err_and(|err| err.contains("Offline")));
    harness.cluster.set("s3", ListedStatus::Online);
    wait_secs(20).await;
    assert_eq!(harness.epoch(), epoch + 1, "it campaigns again");
    assert!(
        worker
            .notices()
            .iter()
            .any(|n| n.to_string().contains("reports the host that it runs on as Offline"))
    );
}

#[tokio::test(start_paused = true)]
async fn members_without_a_hardware_uuid_get_nodes_later_and_no_power_off_waits_for_that() {
    let harness = Harness::new();
    *harness.database.hang_nodes.lock().unwrap() = true;
    let _worker = harness.start();
    wait_secs(50).await;
    assert_eq!(harness.database.node_requests.lock().unwrap().len(), 0, "they may still report a UUID");
    wait_secs(30).await;
    assert_eq!(harness.database.node_requests.lock().unwrap().len(), 5);
    harness.fail("s3");
    wait_secs(60).await;
    assert!(harness.is_fenced("s3"));
}

#[tokio::test(start_paused = true)]
async fn a_worker_leads_only_once_its_host_has_caught_up() {
    let (harness, (gate, has_caught_up)) = (Harness::new(), tokio::sync::watch::channel(false));
    let _worker = harness.start_with(|context| context.config.has_caught_up = Some(has_caught_up));
    wait_secs(120).await;
    assert_eq!(harness.epoch(), 0);
    gate.send_replace(true);
    wait_secs(20).await;
    assert_eq!(harness.epoch(), 1);

    // A leader whose disk is full goes on fencing.
    gate.send_replace(false);
    harness.fail("s3");
    wait_secs(60).await;
    assert!(harness.is_fenced("s3"));
}
