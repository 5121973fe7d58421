//! Tests of unanswered and refused commits: the reported result must match the database.

use std::sync::Mutex;
use std::time::Duration;

use apelora_lab::proxy::{CommitFault, Mode};
use apelora_maintenance::{Denial, Operation, plan};
use apelora_store::{ChangeError, NodeChange, NodeColumn, NodePatch, Store, StoreError, with_deadline};
use tokio::time::Instant;

use crate::lab::{
    Lab, SharedLab, add, assert_invariants, by_uuid, id, make_node, operate, set, stamp, system,
};

/// Sequences of COMMIT failures to inject. With every sequence, the change must be stored exactly once.
const FAULT_SEQUENCES: &[&[CommitFault]] = &[
    &[CommitFault::Before],
    &[CommitFault::After],
    &[CommitFault::Later],
    &[CommitFault::Before, CommitFault::After],
    &[CommitFault::Before, CommitFault::Later],
    &[CommitFault::Before, CommitFault::Before, CommitFault::Before],
    &[CommitFault::Conflict],
    &[CommitFault::Conflict, CommitFault::Later],
];

async fn count(lab: &Lab, table: &str) -> i64 {
    lab.number(&format!("SELECT COUNT(*) FROM {table}")).await
}

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_change_whose_commit_breaks_is_made_exactly_once(lab: SharedLab) {
        let direct = lab.store().await;
        let (proxy, proxied) = lab.proxy().await;
        let store = Store::connect(&proxied).await.unwrap();
        for (i, faults) in FAULT_SEQUENCES.iter().enumerate() {
            let uuid = make_node(&direct, &format!("n{i}")).await;
            let history = count(&lab, "node_history").await;
            proxy.plan(faults);
            let stamp = stamp();
            let hold = add("operator_hold", Some("x"));
            let changed = operate(&store, &uuid, &hold, &system(), &stamp)
                .await
                .unwrap_or_else(|e| panic!("{faults:?}: {e:?}"));
            assert!(proxy.is_done(), "{faults:?}");
            assert_eq!(changed.entry.as_ref().map(|e| e.uuid), Some(stamp.entry), "{faults:?}");
            let node = direct.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
            assert_invariants(&node);
            assert_eq!(node.entries, changed.entries, "{faults:?}");
            assert_eq!(count(&lab, "node_history").await, history + 1, "{faults:?}");
            let row = direct.node(&by_uuid(&uuid), NodeColumn::ALL).await.unwrap().unwrap();
            assert_eq!(row, changed.row, "{faults:?}");
        }
        let health = store.health();
        let unanswered = FAULT_SEQUENCES
            .iter()
            .flat_map(|faults| faults.iter())
            .filter(|b| **b != CommitFault::Conflict)
            .count();
        assert_eq!((health.unanswered_commits, health.unknown_commits), (unanswered as u64, 0));
        let given_up = health.retries.deadlock + health.retries.serialization;
        assert_eq!(given_up, 2, "{:?}", health.retries);
    }
);

on_engines!(
    [mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_transaction_that_is_rolled_back_without_an_error_is_repeated_whole(lab: SharedLab) {
        let direct = lab.store().await;
        let (proxy, proxied) = lab.proxy().await;
        let store = Store::connect(&proxied).await.unwrap();
        let rows = async || [count(&lab, "node_history").await, count(&lab, "apelora_audit").await];
        for statement in 1.. {
            let uuid = make_node(&direct, &format!("n{statement}")).await;
            let before = rows().await;
            proxy.roll_back_before(statement);
            let changed = operate(&store, &uuid, &add("operator_hold", Some("x")), &system(), &stamp()).await;
            let changed = changed.unwrap_or_else(|e| panic!("statement {statement}: {e:?}"));
            let node = direct.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
            assert_invariants(&node);
            assert_eq!(node.entries, changed.entries, "statement {statement}");
            assert_eq!(rows().await, before.map(|rows| rows + 1), "statement {statement}");
            if !proxy.is_done() {
                // The transaction has at least this many statements, and a rollback before each caused a retry.
                assert!(store.health().retries.deadlock >= 8, "{:?}", store.health().retries);
                return;
            }
        }
    }
);

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_node_whose_making_or_removal_breaks_is_made_or_removed_exactly_once(lab: SharedLab) {
        let direct = lab.store().await;
        let (proxy, proxied) = lab.proxy().await;
        let store = Store::connect(&proxied).await.unwrap();
        for (i, faults) in FAULT_SEQUENCES.iter().enumerate() {
            let uuid = id().to_string();
            let fields = NodePatch::new()
                .with(NodeColumn::Uuid, uuid.as_str())
                .with(NodeColumn::Name, format!("n{i}"));
            proxy.plan(faults);
            let created = store
                .create_node(&stamp(), fields.clone(), None)
                .await
                .unwrap_or_else(|e| panic!("{faults:?}: {e:?}"));
            assert!(proxy.is_done());
            let row = direct.node(&by_uuid(&uuid), NodeColumn::ALL).await.unwrap().unwrap();
            assert_eq!(row, created.row, "{faults:?}");
            // A different change with the same values is still refused.
            let again = store.create_node(&stamp(), fields, None).await;
            assert!(matches!(again, Err(ChangeError::Conflict(c)) if c.column == NodeColumn::Uuid));

            operate(&direct, &uuid, &set("x"), &system(), &stamp()).await.unwrap();
            let audit = count(&lab, "apelora_audit").await;
            proxy.plan(faults);
            let stamp = stamp();
            let removed = store
                .change_node(&by_uuid(&uuid), &stamp, |locked| {
                    let plan = plan(&Operation::DeleteNode, &locked.node, &system(), &mut |_| true, &stamp)?;
                    Ok::<_, Denial>(NodeChange {
                        plan: Some(plan),
                        remove_node: true,
                        ..NodeChange::default()
                    })
                })
                .await
                .unwrap_or_else(|e| panic!("{faults:?}: {e:?}"));
            assert!(proxy.is_done());
            assert_eq!(removed.row.text(NodeColumn::Uuid), Some(uuid.as_str()));
            assert!(direct.node(&by_uuid(&uuid), &[]).await.unwrap().is_none(), "{faults:?}");
            assert_eq!(count(&lab, "apelora_audit").await, audit + 1, "{faults:?}");
        }
        assert_eq!(count(&lab, "nodes").await, 0);
    }
);

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_name_that_another_took_meanwhile_is_still_a_conflict(lab: SharedLab) {
        let direct = lab.store().await;
        let (proxy, proxied) = lab.proxy().await;
        let store = Store::connect(&proxied).await.unwrap();
        make_node(&direct, "taken").await;
        let uuid = make_node(&direct, "n1").await;
        // The first COMMIT never reaches the server. The retry then sets a name that is already taken.
        proxy.plan(&[CommitFault::Before]);
        let mut names = ["free", "taken"].into_iter();
        let refused = store
            .change_node(&by_uuid(&uuid), &stamp(), |_| {
                let fields = NodePatch::new().with(NodeColumn::Name, names.next().unwrap());
                Ok::<_, ()>(NodeChange { fields, ..NodeChange::default() })
            })
            .await;
        assert!(matches!(refused, Err(ChangeError::Conflict(c)) if c.value == "taken"));
    }
);

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_server_that_stays_away_after_a_commit_makes_the_outcome_unknown(lab: SharedLab) {
        let direct = lab.store().await;
        let (proxy, mut proxied) = lab.proxy().await;
        proxied.commit_budget = Duration::from_millis(500);
        proxied.acquire_timeout = Duration::from_millis(500);
        let store = Store::connect(&proxied).await.unwrap();
        let uuid = make_node(&direct, "n1").await;
        proxy.plan(&[CommitFault::AfterAndUnreachable]);
        let stamp = stamp();
        let hold = add("operator_hold", None);
        let unknown = operate(&store, &uuid, &hold, &system(), &stamp).await.unwrap_err();
        assert!(matches!(unknown, ChangeError::Unknown(_)), "{unknown:?}");
        assert_eq!(store.health().unknown_commits, 1);
        // A failure before the COMMIT never has an unknown outcome.
        let unavailable =
            operate(&store, &uuid, &set("x"), &system(), &crate::lab::stamp()).await.unwrap_err();
        assert!(matches!(unavailable, ChangeError::Unavailable(_)), "{unavailable:?}");
        for error in [unknown.to_string(), unavailable.to_string()] {
            assert!(!error.contains("INSERT") && !error.contains("127.0.0.1"), "{error}");
        }
        // This change was stored completely.
        proxy.set(Mode::Forward);
        let node = store.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
        assert_invariants(&node);
        assert_eq!(node.entries.len(), 1);
        operate(&store, &uuid, &set("x"), &system(), &crate::lab::stamp()).await.unwrap();
    }
);

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_request_is_answered_by_its_deadline(lab: SharedLab) {
        const LIMIT: Duration = Duration::from_secs(2);
        let direct = lab.store().await;
        let (proxy, proxied) = lab.proxy().await;
        let store = Store::connect(&proxied).await.unwrap();
        let uuid = make_node(&direct, "n1").await;
        operate(&store, &uuid, &set("before"), &system(), &stamp()).await.unwrap();
        proxy.set(Mode::HoldResponses);
        let began = Instant::now();
        let (read, changed) = with_deadline(began + LIMIT, async {
            // The read uses up the deadline. The change after it must not get a fresh timeout.
            let read = store.node(&by_uuid(&uuid), &[]).await;
            (read, operate(&store, &uuid, &set("after"), &system(), &stamp()).await)
        })
        .await;
        assert!(began.elapsed() < LIMIT + Duration::from_millis(500), "{:?}", began.elapsed());
        assert!(matches!(read, Err(StoreError::Unavailable(_))), "{read:?}");
        assert!(matches!(changed, Err(ChangeError::Unavailable(_))), "{changed:?}");
        // On its own, a change gives up before the time reserved for COMMIT, so its outcome is known.
        let began = Instant::now();
        let changed =
            with_deadline(began + LIMIT, operate(&store, &uuid, &set("after"), &system(), &stamp())).await;
        assert!(began.elapsed() < LIMIT, "{:?}", began.elapsed());
        assert!(matches!(changed, Err(ChangeError::Unavailable(_))), "{changed:?}");
        proxy.set(Mode::Forward);
        let node = direct.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
        assert_eq!(node.entries[0].reason.as_deref(), Some("before"));
    }
);

on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_frozen_process_loses_its_locks(lab: SharedLab) {
        let store = lab.store().await;
        let uuid = make_node(&store, "n1").await;
        let (has_locked, locked) = std::sync::mpsc::channel();
        let (thaw, thawed) = std::sync::mpsc::channel::<()>();
        let (config, key) = (lab.config.clone(), by_uuid(&uuid));
        // A runtime of its own, so that no timer of it runs while it is frozen.
        let frozen = std::thread::spawn(move || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                let (store, stamp, thawed) =
                    (Store::connect(&config).await.unwrap(), stamp(), Mutex::new(thawed));
                let change = store.change_node(&key, &stamp, |node| {
                    has_locked.send(()).unwrap();
                    let _ = thawed.lock().unwrap().recv();
                    plan(&add("operator_hold", None), &node.node, &system(), &mut |_| true, &stamp)
                        .map(NodeChange::from)
                });
                change.await.is_ok()
            })
        });
        locked.recv().unwrap();
        let mut refusals = 0;
        while operate(&store, &uuid, &set("after"), &system(), &stamp()).await.is_err() {
            refusals += 1;
            assert!(refusals < 8, "the lock stays");
        }
        drop(thaw);
        let was_repeated = frozen.join().unwrap();
        let node = store.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
        assert_invariants(&node);
        assert_eq!(node.entries.len(), 1 + usize::from(was_repeated));
    }
);
