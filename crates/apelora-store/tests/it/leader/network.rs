//! Tests of the leader with a slow or unreachable database, and with unanswered commits.

use std::sync::Arc;

use apelora_fencing::stored_rows::RecordStatus;
use apelora_fencing::time::BootTime;
use apelora_fencing::write::{AuditAction, CommitError, Committed};
use apelora_fencing::{Limits, Write};
use apelora_lab::proxy::{CommitFault, Mode};
use apelora_store::{LeaderConfig, Store};

use super::permits::request;
use super::rig::{
    ManualClock, NodeLockGuard, commit, fail_member, holder, intent, lead, online, record_id, secs, success,
};
use crate::lab::{SharedLab, make_node};

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_commit_without_an_answer_is_unknown_and_reading_back_tells(lab: SharedLab) {
        let direct = lab.store().await;
        make_node(&direct, "a").await;
        let (proxy, proxied) = lab.proxy().await;
        let store = Store::connect(&proxied).await.unwrap();
        let leader = lead(&store).await;
        let mut incarnation = 0;
        // How the COMMIT breaks, and whether it succeeds anyway.
        for (fault, is_committed) in
            [(CommitFault::Before, false), (CommitFault::After, true), (CommitFault::Later, true)]
        {
            fail_member(&leader, "a").await;
            lab.bind_members().await;
            incarnation += 1;
            let record = record_id();
            let mut open = intent("a", incarnation, record);
            open.uuid = None;
            proxy.plan(&[fault]);
            assert_eq!(
                leader.commit(Write::Intent(open.clone())).await.result,
                Err(CommitError::Unknown),
                "{fault:?}"
            );
            assert!(proxy.is_done());
            let read = commit(&leader, Write::ReadBack(record)).await.result;
            assert_eq!(
                read,
                Ok(Committed::Record(is_committed.then_some(RecordStatus::Intent))),
                "{fault:?}"
            );
            if !is_committed {
                commit(&leader, Write::Intent(open)).await;
            }
            // An unanswered commit returns no permit, even if the record then says that a power-off was sent.
            proxy.plan(&[fault]);
            assert_eq!(leader.permit(request(record, false)).await.0.map(drop), Err(CommitError::Unknown));
            let read = commit(&leader, Write::ReadBack(record)).await.result;
            let status = if is_committed { RecordStatus::Sent } else { RecordStatus::Intent };
            assert_eq!(read, Ok(Committed::Record(Some(status))), "{fault:?}");

            proxy.plan(&[fault]);
            let done = leader.commit(Write::Final(success(record))).await;
            assert_eq!((done.result, done.audit), (Err(CommitError::Unknown), vec![]));
            let done = commit(&leader, Write::ReadBack(record)).await;
            let status = if is_committed { RecordStatus::Fenced } else { status };
            assert_eq!(done.result, Ok(Committed::Record(Some(status))), "{fault:?}");
            // The audit rows are reported later, and only once.
            let actions: Vec<_> = done.audit.iter().map(|row| row.action).collect();
            let expected: &[_] =
                if is_committed { &[AuditAction::PowerOff, AuditAction::Fenced] } else { &[] };
            assert_eq!(actions, expected, "{fault:?}");
            assert_eq!(commit(&leader, Write::ReadBack(record)).await.audit, []);
            if !is_committed {
                commit(&leader, Write::Final(success(record))).await;
            }
        }
        let audited = "SELECT COUNT(*) FROM apelora_audit WHERE action = 'cluster.member.power_off'";
        assert_eq!(lab.number(audited).await, 3);
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_proof").await, 3);
    }
);

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_transaction_that_the_database_gave_up_is_run_again(lab: SharedLab) {
        lab.store().await;
        let (proxy, proxied) = lab.proxy().await;
        let store = Store::connect(&proxied).await.unwrap();
        let leader = lead(&store).await;
        proxy.plan(&[CommitFault::Conflict, CommitFault::Conflict]);
        commit(&leader, online("a")).await;
        assert!(proxy.is_done());
        let row = store.stored_members().await.unwrap()[0].row.clone();
        assert!(row.online && row.incarnation.0 == 1, "once: {row:?}");
        // The leader stops retrying before its lease expires.
        proxy.plan(&[CommitFault::Conflict; 50]);
        assert_eq!(leader.commit(online("b")).await.result, Err(CommitError::Unavailable));
        assert!(!proxy.is_done());
        proxy.plan(&[]);
        assert_eq!(store.stored_members().await.unwrap().len(), 1);
        assert_eq!(store.health().retries.deadlock + store.health().retries.serialization, 2 + 5);
    }
);

/// Returns settings with a one-second statement timeout, so that calls through a stalled proxy fail quickly.
fn short_timeout_config() -> LeaderConfig {
    let limits = Limits { lease_statement: secs(1), ..Limits::PRODUCTION };
    LeaderConfig::new(limits, "w1")
}

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_database_that_does_not_answer_stops_neither_renewal_nor_writes_for_long(lab: SharedLab) {
        lab.store().await;
        let (proxy, proxied) = lab.proxy().await;
        let store = Store::connect(&proxied).await.unwrap();
        let clock = Arc::<ManualClock>::default();
        let leader = store.campaign(&short_timeout_config(), holder(), clock.clone()).await.unwrap().unwrap();
        let deadline = leader.deadline();
        leader.renew().await.unwrap();
        clock.advance(secs(10));
        proxy.set(Mode::HoldResponses);
        for _ in 0..2 {
            let late = leader.renew().await;
            assert!(matches!(late, Err(CommitError::Unavailable | CommitError::Unknown)), "{late:?}");
        }
        assert_eq!(leader.deadline(), deadline, "never later without an answer");
        assert_eq!(leader.commit(online("a")).await.result, Err(CommitError::Unavailable));
        proxy.set(Mode::Forward);
        assert_eq!(leader.renew().await, Ok(deadline + secs(10)));
        commit(&leader, online("a")).await;
    }
);

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_renewal_waits_for_nobody_elses_statements(lab: SharedLab) {
        let mut config = lab.config.clone();
        config.connections = 1;
        Store::upgrade(&config).await.unwrap();
        let store = Store::connect(&config).await.unwrap();
        let node = make_node(&store, "a").await;
        let leader = store
            .campaign(&short_timeout_config(), holder(), Arc::<ManualClock>::default())
            .await
            .unwrap()
            .unwrap();
        let held = NodeLockGuard::lock(&store, &node).await;
        // The only shared connection is in use.
        assert_eq!(leader.commit(online("a")).await.result, Err(CommitError::Unavailable));
        for _ in 0..2 {
            assert_eq!(leader.renew().await, Ok(BootTime::new(secs(25))));
        }
        held.unlock().await;
        commit(&leader, online("a")).await;
    }
);

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_renewal_on_a_connection_that_broke_is_unknown_once_and_the_next_has_another_one(
        lab: SharedLab,
    ) {
        lab.store().await;
        let (proxy, proxied) = lab.proxy().await;
        let store = Store::connect(&proxied).await.unwrap();
        let leader = store
            .campaign(&short_timeout_config(), holder(), Arc::<ManualClock>::default())
            .await
            .unwrap()
            .unwrap();
        leader.renew().await.unwrap();
        // Each COMMIT breaks the connection. The next renewal opens a new one.
        for fault in [CommitFault::Before, CommitFault::After] {
            proxy.plan(&[fault]);
            assert_eq!(leader.renew().await, Err(CommitError::Unknown));
            assert!(leader.renew().await.is_ok(), "{fault:?}");
        }
    }
);
