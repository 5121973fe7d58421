//! Tests that an instance with backups is planned as staying, and what it costs to know that.

use apelora_fencing::restart_plan::StayReason;
use apelora_lab::incus::RequestFault;

use super::harness::RecoveryHarness;
use super::outcomes::{FAILED, container};
use crate::leadership::tests::harness::{TestWorker, wait_secs};

const BACKUPS: &str = "instances/*/backups";

impl RecoveryHarness {
    /// Like `start_and_fence`, but the member fails while it writes a backup, which no event has reported yet.
    pub(super) async fn fence_during_backup(&self, name: &str) -> TestWorker {
        let worker = self.start_settled_worker().await;
        self.cluster.set_backup("default", name, true).unwrap();
        self.fence(FAILED).await;
        worker
    }

    fn stays_for_backups(&self, name: &str) -> bool {
        self.instance_status(FAILED, "default", name).stays_because == Some(StayReason::Backups)
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_is_left_on_if_its_only_instance_has_backups() {
    let lab = RecoveryHarness::new(&[container("db").with_backup()]).await;
    let _worker = lab.start_settled_worker().await;
    assert!(lab.stays_for_backups("db"));
    lab.cluster.crash(FAILED).unwrap();
    wait_secs(120).await;
    assert!(!lab.harness.is_fenced(FAILED));
    assert_eq!(lab.condition(FAILED).reason.as_deref(), Some("nothing_to_restart"));
}

#[tokio::test(start_paused = true)]
async fn events_update_the_plan_and_a_quiet_instance_is_asked_rarely() {
    let lab = RecoveryHarness::new(&[container("db"), container("web")]).await;
    let _worker = lab.start_settled_worker().await;
    for (exists, action) in [(true, "instance-backup-created"), (false, "instance-backup-deleted")] {
        lab.cluster.set_backup("default", "db", exists).unwrap();
        lab.cluster.announce(action, "default", "db");
        lab.wait_for(15, action, || lab.stays_for_backups("db") == exists).await;
    }
    wait_secs(1_200).await;
    assert!(lab.requests("GET", "/1.0/instances/web/backups").len() <= 2);
    assert!(lab.requests("GET", "/1.0/instances?recursion=2").is_empty());
}

#[tokio::test(start_paused = true)]
async fn without_events_a_change_is_found_by_polling() {
    let lab = RecoveryHarness::new(&[container("db")]).await;
    lab.cluster.set_request_fault("events", Some(RequestFault::Forbidden));
    let _worker = lab.start_settled_worker().await;
    for (exists, seconds) in [(true, 310), (false, 75)] {
        lab.cluster.set_backup("default", "db", exists).unwrap();
        lab.wait_for(seconds, "the plan follows", || lab.stays_for_backups("db") == exists).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_keeps_the_stored_answer_until_it_has_its_own() {
    let lab = RecoveryHarness::new(&[container("db").with_backup(), container("web")]).await;
    let first = lab.start_settled_worker().await;
    lab.cluster.set_request_fault(BACKUPS, Some(RequestFault::Fails));
    let _second = lab.start_worker();
    first.kill().await;
    wait_secs(120).await;
    assert!(lab.stays_for_backups("db") && !lab.stays_for_backups("web"));
}
