//! Tests that the cluster's events say when to list the instances, and what happens without them.

use apelora_lab::incus::RequestFault;

use super::harness::RecoveryHarness;
use super::outcomes::container;
use crate::leadership::tests::harness::wait_secs;

fn lists(lab: &RecoveryHarness) -> usize {
    lab.requests("GET", "/1.0/instances?").len()
}

/// Counts the lists in the next two minutes. `each_second` is called meanwhile.
async fn lists_in_two_minutes(lab: &RecoveryHarness, each_second: impl Fn()) -> usize {
    let before = lists(lab);
    for _ in 0..120 {
        each_second();
        wait_secs(1).await;
    }
    lists(lab) - before
}

async fn wait_stored(lab: &RecoveryHarness, secs: u64, name: &str) {
    let inventory = || lab.harness.database.inventory.lock().unwrap();
    lab.wait_for(secs, name, || inventory().values().flatten().any(|instance| instance.name == name)).await;
}

#[tokio::test(start_paused = true)]
async fn a_quiet_cluster_is_listed_once_a_minute_over_one_subscription() {
    let lab = RecoveryHarness::new(&[container("web")]).await;
    let _worker = lab.start_settled_worker().await;
    wait_secs(10).await;
    assert_eq!(
        lists_in_two_minutes(&lab, || lab.cluster.announce("instance-exec", "default", "web")).await,
        2
    );
    lab.cluster.create_instance(&container("new")).unwrap();
    wait_stored(&lab, 7, "new").await;
    let busy =
        lists_in_two_minutes(&lab, || lab.cluster.announce("instance-updated", "default", "web")).await;
    assert!((19..=25).contains(&busy), "{busy}");
    assert_eq!(lab.requests("GET", "/1.0/events?type=lifecycle&all-projects=true").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn without_events_or_with_a_restricted_certificate_it_is_listed_every_five_seconds() {
    for fault in [Some(RequestFault::NotFound), Some(RequestFault::Forbidden), None] {
        let mut lab = RecoveryHarness::new(&[container("web")]).await;
        lab.shared_pools = vec!["shared".to_owned()];
        match fault {
            Some(_) => lab.cluster.set_request_fault("events", fault),
            None => lab.restrict(&["default"]),
        }
        let _worker = lab.start_settled_worker().await;
        let count = lists_in_two_minutes(&lab, || {}).await;
        assert!((23..=25).contains(&count), "{fault:?}: {count}");
        assert!(lab.requests("GET", "/1.0/events").len() <= 5, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscription_that_falls_silent_or_ends_is_replaced() {
    for is_silent in [true, false] {
        let lab = RecoveryHarness::new(&[container("web")]).await;
        let _worker = lab.start_settled_worker().await;
        let subscriptions = || lab.requests("GET", "/1.0/events");
        let member = subscriptions().remove(0).member;
        // The member stays Online, so only the subscription itself can notice.
        lab.cluster.set_status(&member, Some("Online")).unwrap();
        if is_silent { lab.cluster.hang(&member) } else { lab.cluster.kill_daemon(&member) }.unwrap();
        lab.wait_for(60, "another subscription", || subscriptions().len() == 2).await;
        assert_ne!(subscriptions()[1].member, member);
        lab.cluster.heal(&member).unwrap();
        wait_secs(60).await;
        assert_eq!(lists_in_two_minutes(&lab, || {}).await, 2, "{is_silent}");
    }
}
