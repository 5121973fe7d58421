//! Tests that kill the leader during a recovery and check that the next leader finishes the recovery.

use std::time::Duration;

use apelora_lab::incus::{InstancePlan, VolumeLocking};

use super::harness::RecoveryHarness;
use crate::leadership::tests::harness::wait_secs;

const NAMES: [&str; 2] = ["a", "b"];

async fn lab() -> RecoveryHarness {
    let plans: Vec<_> = NAMES.iter().map(|name| InstancePlan::new("default", name, "s3")).collect();
    RecoveryHarness::with_plan(&plans, |plan| {
        plan.volume_locking = VolumeLocking::Exclusive(Duration::from_secs(8));
    })
    .await
}

async fn assert_all_restarted(lab: &RecoveryHarness) {
    lab.wait_ended(240, NAMES.len()).await;
    for name in NAMES {
        lab.assert_restarted("default", name, "s3");
        assert_eq!(lab.move_and_start_counts("default", name), (1, 1), "{name}: moved once, started once");
    }
}

/// Runs the same recovery repeatedly. Run `n` kills the leader after it has stored `n` restart steps.
#[tokio::test(start_paused = true)]
async fn killed_after_each_stored_step() {
    let whole = lab().await;
    let worker = whole.start_settled_worker().await;
    whole.fence("s3").await;
    assert_all_restarted(&whole).await;
    let steps = whole.harness.database.restart_log.lock().unwrap().len();
    drop(worker);
    println!("{steps} stored steps");
    for step in 1..=steps {
        let lab = lab().await;
        let first = lab.start_settled_worker().await;
        let second = lab.start_worker();
        lab.cluster.crash("s3").unwrap();
        while lab.harness.database.restart_log.lock().unwrap().len() < step {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        first.kill().await;
        assert_all_restarted(&lab).await;
        drop(second);
    }
}

/// Kills the leader at arbitrary moments, such as during a move or a start.
#[tokio::test(start_paused = true)]
async fn killed_at_any_moment() {
    for moment in 0..8 {
        let lab = lab().await;
        let first = lab.start_settled_worker().await;
        let second = lab.start_worker();
        lab.fence("s3").await;
        tokio::time::sleep(Duration::from_millis(moment * 353)).await;
        first.kill().await;
        assert_all_restarted(&lab).await;
        // Kill the second leader, too.
        let third = lab.start_worker();
        second.kill().await;
        wait_secs(60).await;
        assert_all_restarted(&lab).await;
        drop(third);
    }
}
