//! Tests in which a person confirms that a member is off: during a power-off, with no worker running, and in
//! a dry run.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::write::RecordOutcome;
use apelora_lab::incus::InstancePlan;
use apelora_lab::site::{BmcFault, SitePlan};
use apelora_worker::Notice;

use crate::harness::{Harness, TestWorker, time_lapse};

const POWER_OFF: &str = "cluster.member.power_off";

/// Puts one instance on `s2`, whose BMC uses IPMI, and one on `s3`, whose BMC uses Redfish.
fn with_instances(plan: &mut SitePlan) {
    plan.cluster.instances =
        vec![InstancePlan::new("default", "web2", "s2"), InstancePlan::new("default", "web3", "s3")];
}

async fn assert_restarted(worker: &mut TestWorker, harness: &Harness, instance: &str, old_member: &str) {
    worker.wait_for_kind("started").await;
    let members = harness.site.cluster().running_on("default", instance);
    assert!(members.len() == 1 && members[0] != old_member, "{members:?}");
    assert!(harness.site.cluster().ran_twice().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_word_supersedes_a_power_off_that_was_not_sent() {
    let pace = time_lapse(1);
    let harness = Harness::start(with_instances).await;
    pace.set(20);
    let mut worker = harness.start_worker(harness.config()).await;
    worker.wait_for_kind("cluster_readable").await;
    // The inventory must be stored first.
    tokio::time::sleep(Duration::from_secs(90)).await;
    // The member's BMC is slow, so the power-off waits for its permit for some seconds.
    harness.site.bmc("s2").unwrap().set_fault(Some(&BmcFault::Slow(Duration::from_millis(500))));
    harness.site.cluster().crash("s2").unwrap();
    worker.wait_for_kind("grace").await;
    tokio::time::sleep(Duration::from_secs(24)).await;
    pace.set(1);
    worker.wait_for_kind("intent").await;
    harness.confirm_off("s2").await;
    assert_eq!(harness.proof("s2").await, Some(ProofKind::Person));
    let ended = worker.wait_for_kind("ended").await;
    assert!(
        matches!(
            ended,
            Notice::PowerOffEnded {
                outcome: RecordOutcome::Refused,
                reason: ReasonCode::PersonConfirmed,
                ..
            }
        ),
        "{ended:?}"
    );
    // Now the server is really off. Until then, its storage lease blocks the start elsewhere.
    harness.site.lose_power("s2").unwrap();
    pace.set(20);
    assert_restarted(&mut worker, &harness, "web2", "s2").await;
    let sent_notices = worker.notices.iter().filter(|notice| matches!(notice.kind(), "permitted" | "sent"));
    assert_eq!((sent_notices.count(), harness.power_off_requests()), (0, 0), "{}", worker.notice_text());
    let rows = harness.audit_outcomes("s2", POWER_OFF).await;
    assert_eq!(rows.last(), Some(&("refused".into(), "person_confirmed".into())), "{rows:?}");
    worker.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_power_off_that_was_sent_is_read_to_its_end_beside_a_persons_word() {
    let pace = time_lapse(1);
    let harness = Harness::start(with_instances).await;
    harness.site.bmc("s3").unwrap().set_delay(Duration::from_secs(15));
    pace.set(20);
    let mut worker = harness.start_worker(harness.config()).await;
    worker.wait_for_kind("cluster_readable").await;
    harness.site.cluster().crash("s3").unwrap();
    worker.wait_for_kind("intent").await;
    pace.set(4);
    worker.wait_for_kind("sent").await;
    harness.confirm_off("s3").await;
    assert!(harness.site.cluster().has_power("s3").unwrap(), "it goes off later");
    assert_eq!(harness.proof("s3").await, Some(ProofKind::Person), "the word does not wait");
    let ended = worker.wait_for_kind("ended").await;
    assert!(matches!(ended, Notice::PowerOffEnded { outcome: RecordOutcome::Success, .. }), "{ended:?}");
    assert!(!harness.site.cluster().has_power("s3").unwrap());
    assert_eq!(harness.power_off_requests(), 1);
    assert_eq!(
        harness.audit_outcomes("s3", POWER_OFF).await.pop(),
        Some(("success".into(), "powered_off".into()))
    );
    assert_eq!(harness.audit_outcomes("s3", "cluster.member.confirmed_off").await.len(), 1);
    worker.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_word_that_was_given_while_no_worker_ran_is_honoured_at_the_next_election() {
    let pace = time_lapse(1);
    let harness = Harness::start(with_instances).await;
    pace.set(20);
    let mut first = harness.start_worker(harness.config()).await;
    first.wait_for_kind("cluster_readable").await;
    // The inventory must be stored first.
    tokio::time::sleep(Duration::from_secs(90)).await;
    harness.site.cluster().crash("s3").unwrap();
    first.wait_for_kind("grace").await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    first.stop().await;
    harness.site.lose_power("s3").unwrap();
    harness.confirm_off("s3").await;

    let mut second = harness.start_worker(harness.config()).await;
    second.wait_for_kind("elected").await;
    assert_restarted(&mut second, &harness, "web3", "s3").await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    second.wait_for_kind("recovered").await;
    assert!(second.notices.iter().all(|notice| notice.kind() != "intent"), "{}", second.notice_text());
    assert_eq!((harness.power_off_requests(), harness.proof("s3").await), (0, Some(ProofKind::Person)));
    assert_eq!(harness.audit_outcomes("s3", POWER_OFF).await, []);
    second.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_stops_before_the_permit_and_recovers_nothing() {
    let pace = time_lapse(1);
    let harness = Harness::start(with_instances).await;
    pace.set(20);
    let mut config = harness.config();
    config.dry_run = true;
    let mut worker = harness.start_worker(config).await;
    worker.wait_for_kind("cluster_readable").await;
    tokio::time::sleep(Duration::from_secs(90)).await;
    harness.site.cluster().crash("s3").unwrap();
    worker.wait_for_kind("intent").await;
    pace.set(4);
    let ended = worker.wait_for_kind("ended").await;
    assert!(
        matches!(
            ended,
            Notice::PowerOffEnded { outcome: RecordOutcome::Refused, reason: ReasonCode::DryRun, .. }
        ),
        "{ended:?}"
    );
    assert_eq!(
        harness.audit_outcomes("s3", POWER_OFF).await.pop(),
        Some(("refused".into(), "dry_run".into()))
    );
    assert!(harness.latest_status().await.unwrap().dry_run);
    assert!(harness.site.cluster().has_power("s3").unwrap());

    // A dry run starts nothing elsewhere, even after a person's confirmation.
    pace.set(20);
    harness.site.lose_power("s3").unwrap();
    harness.confirm_off("s3").await;
    worker.wait_for_kind("fenced").await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    let planned = harness.wait_for_status("the plan", |status| {
        let s3 = status.members.iter().find(|member| member.member.as_str() == "s3").unwrap();
        s3.instances.iter().any(|instance| instance.name == "web3" && instance.target.is_some())
    });
    planned.await;
    assert_eq!(harness.site.cluster().running_on("default", "web3"), Vec::<String>::new());
    assert!(harness.store.recoveries(None).await.unwrap().is_empty());
    let acts =
        worker.notices.iter().filter(|n| matches!(n.kind(), "permitted" | "sent" | "moved" | "started"));
    assert_eq!((acts.count(), harness.power_off_requests()), (0, 0), "{}", worker.notice_text());
    worker.stop().await;
}
