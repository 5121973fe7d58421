//! Tests faults during a recovery.
//!
//! Storage stays locked, the failed member comes back, the target member fails, or the cluster is
//! unreachable.

use std::time::Duration;

use apelora_fencing::recovery::RestartStep;
use apelora_lab::incus::{ApiFault, VolumeLocking};
use apelora_status::text::Describe as _;

use super::harness::{RecoveryHarness, plan};
use crate::leadership::tests::fakes::FakeBmcFault;
use crate::leadership::tests::harness::{Harness, MEMBERS, wait_secs};
use crate::notice::Notice;

#[tokio::test(start_paused = true)]
async fn a_start_is_tried_until_the_storage_lets_the_dead_host_go() {
    let lease = VolumeLocking::Exclusive(Duration::from_secs(140));
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| plan.volume_locking = lease).await;
    let mut worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    let tried_three_times =
        |harness: &Harness| harness.database.restarts.lock().unwrap().iter().any(|row| row.attempts >= 3);
    lab.harness.wait_until(120, "failed starts", tried_three_times).await;
    let row = lab.row("default", "db");
    assert_eq!(row.step, RestartStep::Starting);
    assert!(row.detail.describe().contains("lvchange"), "{}", row.detail.describe());
    wait_secs(6).await;
    let sentence = lab.instance_status("s3", "default", "db").sentence();
    assert!(sentence.contains("Failed attempts") && sentence.contains("lvchange"), "{sentence}");
    lab.wait_ended(300, 1).await;
    lab.assert_restarted("default", "db", "s3");
    let row = lab.row("default", "db");
    assert!(
        row.detail.describe().contains("starts that failed before")
            && row.detail.describe().contains("lvchange"),
        "{row:?}"
    );
    let refused = worker.notices().iter().filter(|n| matches!(n, Notice::StartRefused { .. })).count();
    assert_eq!(refused, 1, "each text is told once");
    assert_eq!(lab.move_and_start_counts("default", "db"), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_returns_without_a_boot_ends_the_recovery_loudly() {
    let lease = VolumeLocking::Exclusive(Duration::from_secs(1_000));
    let lab = RecoveryHarness::with_plan(&[plan("db", "s3"), plan("local", "s3").on_pool("local")], |plan| {
        plan.volume_locking = lease;
    })
    .await;
    let mut worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    lab.harness
        .wait_until(120, "failed starts", |harness| {
            harness.database.restarts.lock().unwrap().iter().any(|r| r.attempts >= 2)
        })
        .await;
    lab.heal_without_sign_of_boot("s3");
    lab.wait_ended(120, 2).await;
    wait_secs(30).await;
    let row = lab.row("default", "db");
    assert_eq!(row.step, RestartStep::ProofLost);
    assert!(row.detail.describe().contains("may still run on s3"), "{}", row.detail.describe());
    let gave_up = worker.notices().iter().find(|n| matches!(n, Notice::GaveUp { may_run_twice: true, .. }));
    assert!(gave_up.is_some_and(|n| n.to_string().starts_with("DANGER: ")));
    let started = lab.move_and_start_counts("default", "db").1;
    wait_secs(1_200).await;
    assert_eq!(lab.move_and_start_counts("default", "db").1, started, "nothing is started any more");
    assert_eq!(lab.running_on("default", "local"), ["s3"], "what stayed runs where it was");
    let condition = lab.condition("s3");
    assert!(condition.needs_person && condition.sentence.contains("db needs action"), "{condition:?}");
    lab.assert_never_twice();
}

#[tokio::test(start_paused = true)]
async fn a_member_that_returns_at_any_moment_runs_nothing_twice() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let mut outcomes = std::collections::BTreeMap::new();
    for delay in [0, 300, 900, 2_000] {
        let plans: Vec<_> = names.iter().map(|name| plan(name, "s3")).collect();
        let lab = RecoveryHarness::with_plan(&plans, |plan| plan.boot_time = Duration::from_secs(2)).await;
        let worker = lab.start_settled_worker().await;
        lab.fence("s3").await;
        tokio::time::sleep(Duration::from_millis(delay)).await;
        lab.heal("s3");
        wait_secs(120).await;
        lab.assert_never_twice();
        assert!(lab.rows().iter().all(|row| row.step.is_final()), "{:?}", lab.rows());
        for name in names {
            let runs = lab.running_on("default", name);
            assert!(runs.len() <= 1, "{name} runs on {runs:?}");
            let gave_up = lab.rows().iter().any(|row| row.instance == name && row.step.is_failure());
            assert!(runs.len() == 1 || gave_up, "{name} is forgotten after {delay} ms: {:?}", lab.rows());
            *outcomes.entry((runs == ["s3"], gave_up)).or_insert(0) += 1;
        }
        drop(worker);
    }
    println!("(runs on s3 again, given up): times: {outcomes:?}");
    assert!(outcomes.len() >= 2, "the moments differ: {outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_person_who_was_wrong_is_told_loudly_when_the_member_is_back() {
    // With shared storage locks, an instance can run twice.
    let lab =
        RecoveryHarness::with_plan(&[plan("db", "s3")], |plan| plan.volume_locking = VolumeLocking::Shared)
            .await;
    let mut worker = lab.start_settled_worker().await;
    lab.harness.bmcs.faults.lock().unwrap().insert("s3".into(), FakeBmcFault::Refuses);
    lab.cluster.cut("s3").unwrap();
    wait_secs(90).await;
    assert!(!lab.harness.is_fenced("s3") && lab.rows().is_empty(), "nothing without a proof");
    lab.confirm_off("s3");
    lab.wait_ended(60, 1).await;
    assert_eq!(lab.running_on("default", "db").len(), 2, "the person was wrong");
    lab.heal("s3");
    wait_secs(60).await;
    let messages: Vec<_> = worker
        .notices()
        .iter()
        .filter(|n| matches!(n, Notice::MayRunTwice { .. }))
        .map(ToString::to_string)
        .collect();
    assert_eq!(messages.len(), 1, "told once: {messages:?}");
    assert!(
        messages[0].starts_with("DANGER: s3 is back") && messages[0].ends_with("default/db."),
        "{}",
        messages[0]
    );
    assert_eq!(lab.running_on("default", "db").len(), 2, "told, and never acted on");
}

#[tokio::test(start_paused = true)]
async fn a_suspend_in_the_middle_starts_nothing_on_old_knowledge() {
    let lab = RecoveryHarness::with_plan(&[plan("a", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(60));
    })
    .await;
    let _worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    lab.harness
        .wait_until(60, "moved", |harness| {
            harness.database.restarts.lock().unwrap().iter().any(|r| r.step == RestartStep::Starting)
        })
        .await;
    lab.harness.clock.suspend(90);
    lab.wait_ended(240, 1).await;
    assert!(lab.harness.epoch() > 1, "the lease was lost in the suspend");
    lab.assert_restarted("default", "a", "s3");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_cannot_be_read_delays_and_nothing_more() {
    let lease = VolumeLocking::Exclusive(Duration::from_secs(40));
    let lab =
        RecoveryHarness::with_plan(&[plan("a", "s3"), plan("b", "s3")], |plan| plan.volume_locking = lease)
            .await;
    let _worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    lab.harness
        .wait_until(60, "moved", |harness| {
            harness.database.restarts.lock().unwrap().iter().any(|r| r.step == RestartStep::Starting)
        })
        .await;
    for member in MEMBERS {
        lab.cluster.set_api_fault(member, Some(ApiFault::Garbage(503))).unwrap();
    }
    wait_secs(600).await;
    assert!(lab.rows().iter().all(|row| !row.step.is_final()), "{:?}", lab.rows());
    assert!(lab.rows().iter().all(|row| row.attempts < 10), "its absence uses up no attempt");
    for member in MEMBERS {
        lab.cluster.set_api_fault(member, None).unwrap();
    }
    lab.wait_ended(120, 2).await;
    for name in ["a", "b"] {
        lab.assert_restarted("default", name, "s3");
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_answer_slowly_after_a_power_off_do_not_stop_the_restarts() {
    let lab = RecoveryHarness::new(&[plan("a", "s3")]).await;
    let mut worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    let slow = ApiFault::Slow(Duration::from_millis(1_500));
    for member in MEMBERS.into_iter().filter(|member| *member != "s3") {
        lab.cluster.set_api_fault(member, Some(slow.clone())).unwrap();
    }
    lab.wait_ended(50, 1).await;
    lab.assert_restarted("default", "a", "s3");
    let messages: Vec<_> = worker.notices().iter().map(ToString::to_string).collect();
    assert!(!messages.iter().any(|line| line.contains("became unreachable")), "{messages:?}");
}

#[tokio::test(start_paused = true)]
async fn a_database_that_is_away_stops_everything_until_it_is_back() {
    let lab = RecoveryHarness::with_plan(&[plan("a", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(30));
    })
    .await;
    let _worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    lab.harness
        .wait_until(60, "moved", |harness| {
            harness.database.restarts.lock().unwrap().iter().any(|r| r.step == RestartStep::Starting)
        })
        .await;
    lab.harness.database.faults.lock().unwrap().is_down = true;
    wait_secs(12).await;
    let stored = lab.rows();
    wait_secs(300).await;
    assert_eq!((lab.rows(), lab.running_on("default", "a").len()), (stored, 0), "nothing without the lease");
    lab.harness.database.faults.lock().unwrap().is_down = false;
    lab.wait_ended(180, 1).await;
    lab.assert_restarted("default", "a", "s3");
}

#[tokio::test(start_paused = true)]
async fn a_target_that_dies_is_recovered_too() {
    let lease = VolumeLocking::Exclusive(Duration::from_secs(60));
    let names = ["a", "b", "c", "d"];
    // A member that falls silent within a minute of the power-off would contradict the proof.
    for wait in [63, 70, 90] {
        let plans: Vec<_> = names.iter().map(|name| plan(name, "s3")).collect();
        let lab = RecoveryHarness::with_plan(&plans, |plan| plan.volume_locking = lease).await;
        let worker = lab.start_settled_worker().await;
        lab.fence("s3").await;
        lab.harness
            .wait_until(60, "a plan", |harness| !harness.database.restarts.lock().unwrap().is_empty())
            .await;
        wait_secs(wait).await;
        let target = lab.row("default", "a").target.unwrap();
        lab.cluster.crash(target.as_str()).unwrap();
        let all_run = |lab: &RecoveryHarness| {
            names.iter().all(|name| {
                let runs = lab.running_on("default", name);
                runs.len() == 1 && !["s3", target.as_str()].contains(&runs[0].as_str())
            })
        };
        for _ in 0..600 {
            if all_run(&lab) {
                break;
            }
            wait_secs(1).await;
        }
        assert!(all_run(&lab), "after {wait} s: {:?}", lab.rows());
        wait_secs(60).await;
        assert!(lab.rows().iter().all(|row| row.step.is_final()), "{:?}", lab.rows());
        lab.assert_never_twice();
        drop(worker);
    }
}

#[tokio::test(start_paused = true)]
async fn what_somebody_moved_by_hand_is_left() {
    let lab = RecoveryHarness::with_plan(&[plan("a", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(300));
    })
    .await;
    let _worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    lab.harness
        .wait_until(60, "moved", |harness| {
            harness.database.restarts.lock().unwrap().iter().any(|r| r.step == RestartStep::Starting)
        })
        .await;
    let elsewhere = if lab.row("default", "a").target.unwrap().as_str() == "s5" { "s4" } else { "s5" };
    let path = format!("/1.0/instances/a?project=default&target={elsewhere}");
    let body = serde_json::json!({"migration": true});
    lab.cluster.request("s1", "POST", &path, Some(&body)).await.unwrap();
    lab.wait_ended(120, 1).await;
    let row = lab.row("default", "a");
    assert!(
        row.step == RestartStep::GaveUp && row.detail.describe().contains("Apelora leaves it there"),
        "{row:?}"
    );
    wait_secs(400).await;
    assert_eq!(lab.running_on("default", "a"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_nobody_knows_is_told_and_left() {
    let lab = RecoveryHarness::new(&[plan("a", "s3")]).await;
    let _worker = lab.start_settled_worker().await;
    // The server crashes before the next list.
    lab.cluster.create_instance(&plan("late", "s3")).unwrap();
    lab.fence("s3").await;
    lab.wait_ended(60, 2).await;
    lab.assert_restarted("default", "a", "s3");
    let row = lab.row("default", "late");
    assert!(row.step == RestartStep::Stays && row.detail.describe().contains("manually"), "{row:?}");
    wait_secs(10).await;
    let condition = lab.condition("s3");
    assert!(condition.needs_person && condition.sentence.contains("late is down"), "{condition:?}");
}

#[tokio::test(start_paused = true)]
async fn an_instance_is_restarted_again_if_its_new_server_fails_at_once() {
    let lab = RecoveryHarness::new(&[plan("a", "s3")]).await;
    let _worker = lab.start_settled_worker().await;
    lab.fence("s3").await;
    lab.wait_ended(60, 1).await;
    let second = lab.running_on("default", "a").remove(0);
    // The first server returns, and its inventory no longer contains the instance.
    lab.heal("s3");
    // While the new proof holds, a second silent member would cast doubt on the BMC map.
    lab.harness.wait_until(20, "the return of s3", |harness| !harness.is_fenced("s3")).await;
    lab.fence(&second).await;
    assert_eq!(lab.harness.database.inventory.lock().unwrap()[&"s3".into()], []);
    lab.wait_ended(120, 2).await;
    lab.assert_restarted("default", "a", &second);
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_somebody_deletes_ends_its_restart_and_needs_nobody() {
    let lab = RecoveryHarness::with_plan(&[plan("a", "s3")], |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(300));
    })
    .await;
    let _worker = lab.start_settled_worker().await;
    super::external_changes::fence_until_starting(&lab).await;
    lab.cluster.delete_instance("default", "a").unwrap();
    lab.wait_ended(30, 1).await;
    let row = lab.row("default", "a");
    assert_eq!((row.step, row.detail.describe().as_str()), (RestartStep::GaveUp, "it was deleted"));
    wait_secs(10).await;
    assert!(!lab.condition("s3").needs_person);
}

#[tokio::test(start_paused = true)]
async fn restarts_that_wait_for_an_unreadable_list_ask_for_a_person() {
    let lab = RecoveryHarness::new(&[plan("a", "s3")]).await;
    *lab.harness.database.in_maintenance.lock().unwrap() = MEMBERS.map(Into::into).into();
    let _worker = lab.start_settled_worker().await;
    lab.cut_power("s3").await;
    wait_secs(10).await;
    lab.cluster.set_failing_path(Some("instances"));
    lab.harness.database.in_maintenance.lock().unwrap().clear();
    wait_secs(340).await;
    let condition = lab.condition("s3");
    assert!(condition.needs_person && condition.sentence.contains("/1.0/instances"), "{condition:?}");
    lab.cluster.set_failing_path(None);
    lab.wait_ended(30, 1).await;
    lab.assert_restarted("default", "a", "s3");
}

#[tokio::test(start_paused = true)]
async fn a_move_that_a_suspension_has_delayed_is_not_sent() {
    let lab = RecoveryHarness::new(&[plan("db", "s3")]).await;
    let _worker = lab.start_settled_worker().await;
    *lab.connect_time.lock().unwrap() = Duration::from_secs(2);
    lab.fence("s3").await;
    lab.wait_for(30, "the move", || lab.rows().iter().any(|row| row.step == RestartStep::Moving)).await;
    wait_secs(1).await;
    lab.harness.clock.suspend(6);
    wait_secs(3).await;
    assert_eq!(lab.asked_targets("db"), [""; 0]);
    lab.wait_running(60, "db").await;
}
