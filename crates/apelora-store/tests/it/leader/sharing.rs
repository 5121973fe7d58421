//! Tests the head of the shared configuration, and the hosts' reports.

use apelora_sharing::{Head, HostReport, ListedHost, REPORT_LIFETIME, Role};
use apelora_store::AuditQuery;

use crate::lab::{SharedLab, stamp, system};

fn head(number: u64, digest: &str, hosts: &[&str]) -> Head {
    let hosts =
        hosts.iter().map(|name| ((*name).to_owned(), ListedHost { role: Role::Worker, is_member: true }));
    Head { number, digest: digest.to_owned(), hosts: hosts.collect(), ..Head::default() }
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn of_two_changes_to_one_version_only_one_counts(lab: SharedLab) {
        let store = lab.store().await;
        let (changes, actor, stamps) = (["x".repeat(400)], system(), [stamp(), stamp(), stamp(), stamp()]);
        assert_eq!(store.shared_configuration().await.unwrap(), None);
        assert!(
            store
                .swap_head(None, &head(1, "first", &["a", "b"]), &changes, &actor, &stamps[0])
                .await
                .unwrap()
        );
        let report = HostReport { version: 1, ..HostReport::default() };
        for name in ["a", "b"] {
            store.set_host_report(name, &report).await.unwrap();
        }

        let rivals = [head(2, "one", &["a"]), head(2, "other", &["a"])];
        let swap = |index: usize| {
            store.swap_head(Some("first"), &rivals[index], &changes, &actor, &stamps[index + 1])
        };
        let (one, other) = tokio::join!(swap(0), swap(1));
        let (one, other) = (one.unwrap(), other.unwrap());
        assert_ne!(one, other);
        assert!(!store.swap_head(None, &head(1, "again", &[]), &changes, &actor, &stamps[3]).await.unwrap());

        let shared = store.shared_configuration().await.unwrap().unwrap();
        assert_eq!(shared.head, rivals[usize::from(other)]);
        assert_eq!((shared.living("a"), shared.reports.len()), (Some(&report), 1), "b was removed");
        assert_eq!(store.audit(&AuditQuery { limit: 10, ..AuditQuery::default() }).await.unwrap().len(), 2);
        store.shift_clock(REPORT_LIFETIME * 2);
        assert_eq!(store.shared_configuration().await.unwrap().unwrap().newest_supplied(), None);
    }
);
