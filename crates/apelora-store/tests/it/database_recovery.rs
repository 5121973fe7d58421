//! Tests of the audit rows of database recoveries.

use apelora_store::DatabaseRecovery;
use futures_util::future::join_all;

use crate::lab::{SharedLab, stamp};

fn recovery(number: i64) -> DatabaseRecovery {
    DatabaseRecovery {
        id: format!("attempt-{number}"),
        host: "10.0.0.11".to_owned(),
        is_manual: false,
        missing: vec!["10.0.0.13".to_owned()],
        old_cluster: "old".to_owned(),
        old_seqno: number,
        new_cluster: Some("new".to_owned()),
    }
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn recovery_is_audited_once_per_id(lab: SharedLab) {
        let store = lab.store().await;
        let record = async || store.record_database_recovery(&recovery(1), &stamp()).await.unwrap();
        join_all([record(), record(), record()]).await;
        record().await;
        assert_eq!(store.database_recoveries().await.unwrap(), [recovery(1)]);
        assert_eq!(
            lab.texts("SELECT summary FROM apelora_audit WHERE action = 'database.recovered'").await,
            ["The replicated database was recovered automatically from 10.0.0.11, without 10.0.0.13. \
              No confirmed change was lost. The leader's last writes may have been, so stored proofs of fencing were discarded."]
        );
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn newest_32_recoveries_are_listed_newest_first(lab: SharedLab) {
        let store = lab.store().await;
        for number in 0..34 {
            store.record_database_recovery(&recovery(number), &stamp()).await.unwrap();
        }
        store.record_failover(&stamp()).await.unwrap();
        let expected: Vec<_> = (2..34).rev().map(recovery).collect();
        assert_eq!(store.database_recoveries().await.unwrap(), expected);
    }
);
