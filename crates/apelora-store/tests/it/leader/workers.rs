//! Tests of the workers' reports about themselves.

use apelora_fencing::HolderId;
use apelora_status::worker_report::{REPORT_LIFETIME, WorkerReport};
use uuid::Uuid;

use crate::lab::SharedLab;

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_report_counts_until_it_is_old_or_deleted(lab: SharedLab) {
        let store = lab.store().await;
        assert!(!store.has_had_worker().await.unwrap());
        let [first, second] = [1, 2].map(|id| HolderId(Uuid::from_u128(id)));
        let (idle, able) =
            (WorkerReport::default(), WorkerReport { competes: true, ..WorkerReport::default() });
        for (holder, report) in [(first, &idle), (second, &idle), (first, &able)] {
            store.set_worker_report(holder, Some(report)).await.unwrap();
        }
        assert_eq!(store.worker_reports().await.unwrap(), [(first, able), (second, idle.clone())]);

        store.shift_clock(REPORT_LIFETIME * 2);
        store.set_worker_report(second, Some(&idle)).await.unwrap();
        assert_eq!(store.worker_reports().await.unwrap(), [(second, idle)]);

        store.shift_clock(REPORT_LIFETIME * 200);
        assert_eq!(
            store.outline().await.unwrap().workers.len(),
            1,
            "a restore asks for a silent worker's host"
        );
        store.set_worker_report(second, None).await.unwrap();
        assert_eq!(store.outline().await.unwrap(), apelora_store::Outline::default());
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_worker").await, 1, "old rows go, but the last");
        assert_eq!(
            (store.worker_reports().await.unwrap(), store.has_had_worker().await.unwrap()),
            (vec![], true)
        );
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_single_database_on_this_host_says_so(lab: SharedLab) {
        let site = lab.store().await.database_site().await.unwrap();
        // MariaDB gives its host's name, which the worker compares with its own.
        let has_name = lab.config.url.engine() == apelora_store::Engine::MariaDb;
        assert_eq!((site.host.is_some(), site.copies, site.is_donor), (has_name, 1, false), "{site:?}");
    }
);
