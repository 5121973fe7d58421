//! Tests in which the old server comes back between an instance's move and its start.

use std::time::Duration;

use apelora_fencing::recovery::RestartStep;
use apelora_lab::incus::{ReportedUptime, VolumeLocking};

use super::external_changes::fence_until_starting;
use super::harness::{RecoveryHarness, plan};
use crate::leadership::tests::harness::{TestWorker, wait_secs};

/// Fences `s3`, whose instance `db` is moved and then waits for a storage lock.
async fn moved_and_locked() -> (RecoveryHarness, TestWorker) {
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(140));
    })
    .await;
    let worker = lab.start_settled_worker().await;
    fence_until_starting(&lab).await;
    (lab, worker)
}

#[tokio::test(start_paused = true)]
async fn a_boot_after_the_move_lets_the_instance_start_without_an_alarm() {
    let (lab, mut worker) = moved_and_locked().await;
    lab.heal("s3");
    lab.wait_ended(200, 1).await;
    lab.assert_restarted("default", "db", "s3");
    assert!(!worker.notice_kinds().contains(&"gave_up"));
    assert_eq!(worker.metric("apelora_recovery_may_run_twice_total"), 0);
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_knows_when_the_instance_was_moved() {
    let (lab, first) = moved_and_locked().await;
    first.kill().await;
    lab.heal("s3");
    wait_secs(100).await;
    let _second = lab.start_worker();
    lab.wait_ended(200, 1).await;
    lab.assert_restarted("default", "db", "s3");
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_uptime_asks_for_a_person_until_it_can_be_read() {
    let (lab, _worker) = moved_and_locked().await;
    lab.cluster.set_reported_uptime("s3", ReportedUptime::Missing).unwrap();
    lab.heal("s3");
    wait_secs(300).await;
    assert_eq!(
        (lab.row("default", "db").step, lab.running_on("default", "db").len()),
        (RestartStep::ProofLost, 0)
    );
    assert!(lab.condition("s3").needs_person);
    lab.cluster.set_reported_uptime("s3", ReportedUptime::Actual).unwrap();
    wait_secs(60).await;
    lab.assert_restarted("default", "db", "s3");
    assert!(!lab.condition("s3").needs_person);
}

#[tokio::test(start_paused = true)]
async fn a_start_by_hand_ends_the_doubt_and_a_dismissal_the_request_for_a_person() {
    let (lab, _worker) = moved_and_locked().await;
    lab.heal_without_sign_of_boot("s3");
    wait_secs(300).await;
    assert!(lab.condition("s3").needs_person);
    lab.cluster.start_instance("default", "db").await.unwrap();
    wait_secs(15).await;
    assert!(lab.condition("s3").sentence.contains("DANGER"), "nothing shows that the old copy is gone");
    lab.harness.database.store.lock().unwrap().members.get_mut(&"s3".into()).unwrap().double_run = None;
    wait_secs(15).await;
    assert!(!lab.condition("s3").needs_person);
    let second = lab.running_on("default", "db").remove(0);
    lab.fence(&second).await;
    lab.wait_ended(200, 2).await;
    lab.assert_restarted("default", "db", &second);
}

#[tokio::test(start_paused = true)]
async fn an_uptime_of_zero_shows_no_boot() {
    let (lab, _worker) = moved_and_locked().await;
    lab.cluster.set_reported_uptime("s3", ReportedUptime::Fixed(Duration::ZERO)).unwrap();
    lab.heal("s3");
    wait_secs(300).await;
    assert_eq!(lab.running_on("default", "db").len(), 0);
    assert!(lab.condition("s3").needs_person);
}
