//! Tests `apelora enable` and `disable` on a running worker.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::recovery::RestartStep;

use super::harness::{RecoveryHarness, plan};
use crate::leadership::tests::harness::{Harness, wait_secs};

#[tokio::test(start_paused = true)]
async fn enable_deals_with_a_member_that_is_silent_already() {
    let lab = RecoveryHarness::new(&[plan("a", "s3")]).await;
    let _worker = lab.harness.start_with(|context| {
        context.cluster = lab.endpoints();
    });
    lab.harness.set_enabled(false);
    wait_secs(40).await;
    lab.cluster.crash("s3").unwrap();
    wait_secs(120).await;
    assert_eq!((lab.harness.power_off_count(), lab.harness.status().dry_run), (0, true));
    assert_eq!(lab.condition("s3").reason.as_deref(), Some(ReasonCode::DryRun.as_str()));
    lab.harness.set_enabled(true);
    lab.wait_ended(60, 1).await;
    lab.assert_restarted("default", "a", "s3");
    assert_eq!((lab.harness.status().dry_run, lab.harness.epoch()), (false, 1));
}

#[tokio::test(start_paused = true)]
async fn the_flag_outranks_enable_and_disable_outranks_the_setting() {
    for (flag, enabled) in [(true, true), (false, false)] {
        let harness = Harness::new();
        harness.set_enabled(enabled);
        let _worker = harness.start_with(|context| context.config.dry_run = flag);
        wait_secs(20).await;
        harness.fail("s3");
        wait_secs(120).await;
        assert_eq!((harness.power_off_count(), harness.status().dry_run), (0, true), "flag {flag}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_off_is_dropped_before_its_permit_and_finished_after_it() {
    for is_sent in [false, true] {
        let harness = Harness::new();
        let _worker = harness.start();
        wait_secs(20).await;
        harness.fail("s3");
        while if is_sent { harness.power_off_count() == 0 } else { harness.open_records() == 0 } {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        harness.set_enabled(false);
        wait_secs(120).await;
        let found = (harness.power_off_count(), harness.is_fenced("s3"), harness.open_records());
        assert_eq!(found, (usize::from(is_sent), is_sent, 0));
    }
}

/// Run `n` disables protection after `n` restart steps are stored.
#[tokio::test(start_paused = true)]
async fn a_recovery_halts_after_any_step_and_goes_on_after_enable() {
    let mut has_waited_long = false;
    for steps in 0.. {
        let lab = RecoveryHarness::new(&[plan("a", "s3")]).await;
        let _worker = lab.start_settled_worker().await;
        let log = || lab.harness.database.restart_log.lock().unwrap().clone();
        lab.cluster.crash("s3").unwrap();
        while lab.harness.power_off_count() == 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        while !lab.harness.is_fenced("s3") || log().len() < steps {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        lab.harness.set_enabled(false);
        let has_stored = |step| usize::from(log().iter().any(|row| row.step == step));
        let allowed = (has_stored(RestartStep::Moving), has_stored(RestartStep::Starting));
        // One halt between move and start outlasts the time after which a restart counts as stuck.
        let is_long = allowed == (1, 0) && !has_waited_long;
        has_waited_long |= is_long;
        wait_secs(if is_long { 330 } else { 30 }).await;
        assert_eq!(lab.move_and_start_counts("default", "a"), allowed, "after {steps} steps");
        if allowed == (1, 1) {
            lab.assert_restarted("default", "a", "s3");
            assert!(steps > 2 && has_waited_long);
            return;
        }
        let condition = lab.condition("s3");
        assert!(condition.needs_person && condition.sentence.contains("dry run"), "{condition:?}");
        lab.harness.set_enabled(true);
        lab.wait_ended(120, 1).await;
        lab.assert_restarted("default", "a", "s3");
        assert_eq!(lab.move_and_start_counts("default", "a"), (1, 1), "after {steps} steps");
    }
}
