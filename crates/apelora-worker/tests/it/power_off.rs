//! End-to-end test of a power-off, with an SQLite database and a simulated cluster and BMCs reached over
//! sockets.

use apelora_status::document::StatusDocument;
use apelora_store::{AuditQuery, RecordQuery};
use apelora_worker::Notice;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::harness::{Harness, Log, time_lapse};

#[tokio::test(start_paused = true)]
async fn from_online_to_fenced() {
    let log = Log::new();
    let _logged = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::TRACE)
        .with_writer(log.clone())
        .set_default();
    let pace = time_lapse(1);
    let harness = Harness::start(|_| {}).await;
    pace.set(20);
    let mut worker = harness.start_worker(harness.config()).await;
    worker.wait_for_kind("elected").await;
    worker.wait_for_kind("cluster_readable").await;
    assert_eq!(worker.get("/healthz").await, (200, "ok\n".into()));
    assert_eq!(worker.get("/readyz").await, (200, "leading, epoch 1\n".into()));
    assert_eq!(worker.get("/elsewhere").await.0, 404);
    // Wait until each BMC was checked.
    let latest_status = || async {
        let row = harness.store.leader_status().await.unwrap()?;
        Some(serde_json::from_str::<StatusDocument>(row.document.text()).unwrap())
    };
    let all_read = async {
        loop {
            if latest_status()
                .await
                .is_some_and(|s| s.members.len() == 4 && s.members.iter().all(|m| m.check.is_some()))
            {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(300), all_read).await.expect("every BMC is read");

    harness.site.cluster().crash("s3").unwrap();
    worker.wait_for_kind("grace").await;
    worker.wait_for_kind("intent").await;
    pace.set(4);
    let fenced = worker.wait_for_kind("fenced").await;
    assert!(matches!(&fenced, Notice::Fenced { member, .. } if member.as_str() == "s3"), "{fenced:?}");

    // One server is off, and no other was changed.
    assert!(!harness.site.cluster().has_power("s3").unwrap());
    assert_eq!((harness.site.power_offs(), harness.site.bmc("s3").unwrap().power_offs()), (1, 1));
    assert!(["s1", "s2", "s4"].iter().all(|m| harness.site.cluster().is_alive(m).unwrap()));

    // Record, audit trail and metrics agree.
    let records =
        harness.store.fence_records(&RecordQuery { limit: 100, ..RecordQuery::default() }).await.unwrap();
    assert_eq!(records.len(), 1);
    let query =
        AuditQuery { limit: 1_000, action: Some("cluster.member.power_off".into()), ..AuditQuery::default() };
    let audit = harness.store.audit(&query).await.unwrap();
    let successes = audit.iter().filter(|row| row.outcome.as_str() == "success").count();
    assert_eq!(successes, 1);
    let metrics_text = worker.get("/metrics").await.1;
    for outcome in ["success", "failed", "refused"] {
        let rows = audit.iter().filter(|row| row.outcome.as_str() == outcome).count();
        let line = format!("apelora_bmc_power_offs_total{{outcome=\"{outcome}\"}} {rows}\n");
        assert!(metrics_text.contains(&line), "{line} in\n{metrics_text}");
    }
    assert!(metrics_text.contains("apelora_fence_proofs_total{kind=\"power-off\"} 1\n"), "{metrics_text}");

    // The member returns, and no longer counts as proven off.
    pace.set(20);
    harness.site.heal("s3").unwrap();
    let online = |notice: &Notice| matches!(notice, Notice::StatusChanged { member, status: Some(listed) } if member.as_str() == "s3" && listed.is_alive());
    worker.wait_for("s3 is back", online).await;
    assert_eq!(harness.site.power_offs(), 1);
    let status = harness.store.leader_status().await.unwrap().unwrap().document.text().to_owned();
    let notice_text = worker.notice_text();
    worker.stop().await;
    let lease = harness.store.lease().await.unwrap();
    assert!(lease.expires_in.is_none_or(|left| left.is_zero()), "the lease was let go: {lease:?}");

    // No secret was logged or stored.
    let everything = [&log.text(), &status, &notice_text, &metrics_text, &format!("{audit:?}{records:?}")]
        .map(String::as_str)
        .concat();
    assert!(everything.contains("s3"));
    for secret in harness.site.secrets().values() {
        let hex: String = secret.bytes().map(|b| format!("{b:02x}")).collect();
        assert!(!everything.contains(secret.as_str()) && !everything.contains(&hex), "a secret was told");
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_worker_takes_over_and_says_whose_turn_it_is() {
    let pace = time_lapse(1);
    let harness = Harness::start(|_| {}).await;
    pace.set(20);
    let mut first = harness.start_worker(harness.config()).await;
    first.wait_for_kind("elected").await;
    let mut config = harness.config();
    config.host = "worker-2".into();
    let mut second = harness.start_worker(config).await;
    let mut ready = second.get("/readyz").await;
    while ready.0 != 200 {
        assert_eq!(ready, (503, "the database has not answered yet\n".into()));
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        ready = second.get("/readyz").await;
    }
    assert_eq!(ready.1, "following\n");
    first.stop().await;
    let elected = second.wait_for_kind("elected").await;
    assert!(matches!(elected, Notice::Elected { epoch, .. } if epoch.0 == 2));
    second.stop().await;
    drop(pace);
}
