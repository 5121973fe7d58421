//! Tests of many concurrent changes, through two stores on one database.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use apelora_maintenance::{Authority, Denial, LockedNode, Operation, Scope, Stamp, plan};
use apelora_store::{
    AuditQuery, ChangeError, Direction, HistoryColumn, HistoryQuery, LockedRow, NodeChange, NodeColumn,
    NodePatch, Store,
};
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::lab::{
    Lab, SharedLab, add, assert_invariants, authority, by_uuid, make_node, make_node_with, operate, set,
    stamp, stamp_after, system,
};

async fn two_stores(lab: &Lab) -> [Store; 2] {
    [lab.store().await, lab.store().await]
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn of_64_identical_adds_one_succeeds_and_63_see_the_duplicate(lab: SharedLab) {
        let stores = two_stores(&lab).await;
        let uuid = make_node(&stores[0], "n1").await;
        let mut tasks = JoinSet::new();
        for i in 0..64 {
            let (store, uuid) = (stores[i % 2].clone(), uuid.clone());
            tasks.spawn(async move {
                operate(&store, &uuid, &add("operator_hold", None), &system(), &stamp()).await
            });
        }
        let (mut committed, mut duplicates) = (Vec::new(), Vec::new());
        for result in tasks.join_all().await {
            match result {
                Ok(changed) => committed.push(changed.entry.unwrap().uuid),
                Err(ChangeError::Refused(Denial::Duplicate { existing })) => duplicates.push(existing.uuid),
                Err(other) => panic!("{other:?}"),
            }
        }
        assert_eq!((committed.len(), duplicates.len()), (1, 63));
        assert!(duplicates.iter().all(|uuid| *uuid == committed[0]));
        assert_eq!(lab.number("SELECT COUNT(*) FROM node_history").await, 1);
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_audit").await, 1);
    }
);

on_every_engine!(
    /// On SQLite these changes share commits, and a name that is taken shows only after the entry has been written.
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_change_that_fails_halfway_takes_no_concurrent_change_with_it(lab: SharedLab) {
        let store = lab.store().await;
        make_node(&store, "taken").await;
        let mut uuids = Vec::new();
        for i in 0..32 {
            uuids.push(make_node(&store, &format!("n{i}")).await);
        }
        let mut tasks = JoinSet::new();
        for (i, uuid) in uuids.into_iter().enumerate() {
            let store = store.clone();
            tasks.spawn(async move {
                let (name, stamp) =
                    (if i % 4 == 1 { "taken".to_owned() } else { format!("new{i}") }, stamp());
                let decide = |locked: &LockedRow| {
                    let plan = plan(&set("work"), &locked.node, &system(), &mut |_| true, &stamp)?;
                    let fields = NodePatch::new().with(NodeColumn::Name, name.as_str());
                    Ok::<_, Denial>(NodeChange { fields, ..plan.into() })
                };
                let result = store.change_node(&by_uuid(&uuid), &stamp, decide).await;
                let row = store.node(&by_uuid(&uuid), NodeColumn::ALL).await.unwrap().unwrap();
                let stored =
                    (row.text(NodeColumn::Name).unwrap(), row.bool(NodeColumn::Maintenance).unwrap());
                match result {
                    Ok(_) if name != "taken" => assert_eq!(stored, (name.as_str(), true)),
                    Err(ChangeError::Conflict(_)) if name == "taken" => {
                        assert_eq!(stored, (&*format!("n{i}"), false));
                    }
                    other => panic!("{name}: {other:?}"),
                }
            });
        }
        tasks.join_all().await;
        for table in ["node_maintenance", "node_history", "apelora_audit"] {
            assert_eq!(lab.number(&format!("SELECT COUNT(*) FROM {table}")).await, 24, "{table}");
        }
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_change_with_no_time_left_for_its_commit_is_not_stored(lab: SharedLab) {
        let store = lab.store().await;
        let uuid = make_node(&store, "n1").await;
        // The last second of a request is reserved for the commit.
        let (deadline, work) = (tokio::time::Instant::now() + std::time::Duration::from_secs(1), set("work"));
        let result =
            apelora_store::with_deadline(deadline, operate(&store, &uuid, &work, &system(), &stamp())).await;
        assert!(matches!(result, Err(ChangeError::Unavailable(_))), "{result:?}");
        assert_eq!(lab.number("SELECT COUNT(*) FROM node_maintenance").await, 0);
    }
);

/// A random number generator with a fixed sequence.
struct SeededRng(u64);

impl SeededRng {
    fn next(&mut self, below: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % below
    }
}

/// A requested change, to be replayed.
#[derive(Clone)]
struct RequestedChange {
    operation: Operation,
    actor: Authority,
    stamp: Stamp,
}

fn random_change(rng: &mut SeededRng, known: &Mutex<Vec<Uuid>>, second: i64) -> RequestedChange {
    let actor = match rng.next(4) {
        0 => authority(Scope::Owner, "owner", "p1"),
        1 => authority(Scope::Lessee, "lessee", "p2"),
        _ => system(),
    };
    let stamp = stamp_after(second);
    let operation = match rng.next(10) {
        0..4 => {
            known.lock().unwrap().push(stamp.entry);
            let entry_type = ["operator_hold", "hardware_failure"][rng.next(2) as usize];
            add(entry_type, Some(&format!("reason {second}")))
        }
        4..7 => {
            let known = known.lock().unwrap();
            let last = known.len().saturating_sub(6);
            let pick = last as u64 + rng.next((known.len() - last).max(1) as u64);
            Operation::release(known.get(pick as usize).copied().unwrap_or_default())
        }
        7 | 8 => set(&format!("set {second}")),
        _ => Operation::ReleaseAll,
    };
    RequestedChange { operation, actor, stamp }
}

/// Reads four values in one statement:
///
/// 1. the flag;
/// 2. whether any entry exists (must equal the flag);
/// 3. `assertions - releases - current entries` (must be 0);
/// 4. `history rows - audit rows` (must be 0).
async fn consistency_summary(lab: &Lab) -> Vec<String> {
    let concat = |parts: [&str; 4]| match lab.engine {
        apelora_store::Engine::MariaDb => format!("CONCAT_WS(' ', {})", parts.join(", ")),
        _ => format!("({})", parts.join(" || ' ' || ")),
    };
    let flag = "(SELECT CASE WHEN maintenance THEN '1' ELSE '0' END FROM nodes)";
    let rows = "(SELECT CASE WHEN COUNT(*) > 0 THEN '1' ELSE '0' END FROM node_maintenance)";
    let count = |source: &str| format!("(SELECT COUNT(*) FROM {source})");
    let balance = format!(
        "{} - {} - {}",
        count("node_history WHERE event LIKE 'Maintenance asserted%'"),
        count("node_history WHERE event LIKE 'Maintenance released%'"),
        count("node_maintenance"),
    );
    let audited = format!("{} - {}", count("node_history"), count("apelora_audit"));
    let cast = |text: &str| match lab.engine {
        apelora_store::Engine::MariaDb => format!("CAST(({text}) AS CHAR)"),
        _ => format!("CAST(({text}) AS TEXT)"),
    };
    lab.texts(&format!("SELECT {}", concat([flag, rows, &cast(&balance), &cast(&audited)]))).await
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn after_thousands_of_changes_at_once_everything_agrees_with_the_planner_replayed(lab: SharedLab) {
        let stores = two_stores(&lab).await;
        let uuid = make_node(&stores[0], "n1").await;
        let known = Arc::new(Mutex::new(Vec::new()));
        let done = Arc::new(AtomicBool::new(false));

        // Read continuously in the background, both through the store and directly from the tables.
        let reader = {
            let (store, uuid, done) = (stores[1].clone(), uuid.clone(), done.clone());
            tokio::spawn(async move {
                let mut reads = 0;
                while !done.load(Ordering::Relaxed) {
                    assert_invariants(&store.entries(&by_uuid(&uuid)).await.unwrap().unwrap());
                    reads += 1;
                }
                reads
            })
        };
        let auditor = {
            let (lab, done) = (lab.clone(), done.clone());
            tokio::spawn(async move {
                let mut reads = 0;
                while !done.load(Ordering::Relaxed) {
                    let summary = consistency_summary(&lab).await.remove(0);
                    assert!(summary == "0 0 0 0" || summary == "1 1 0 0", "{summary}");
                    reads += 1;
                }
                reads
            })
        };

        let workers = 16;
        let mut tasks = JoinSet::new();
        for worker in 0..workers {
            let (store, uuid, known) = (stores[worker % 2].clone(), uuid.clone(), known.clone());
            tasks.spawn(async move {
                let mut rng = SeededRng(worker as u64);
                let mut committed = Vec::new();
                for i in 0..150 {
                    let request = random_change(&mut rng, &known, i);
                    let RequestedChange { operation, actor, stamp } = &request;
                    match operate(&store, &uuid, operation, actor, stamp).await {
                        Ok(changed) => committed.push((request.clone(), changed)),
                        Err(ChangeError::Refused(_)) => {}
                        Err(other) => panic!("{other:?}"),
                    }
                }
                committed
            });
        }
        let committed: Vec<_> = tasks.join_all().await.into_iter().flatten().collect();
        done.store(true, Ordering::Relaxed);
        let reads = (reader.await.unwrap(), auditor.await.unwrap());

        // For a single node, the lock makes the order of the change feed match the order of commits.
        let order = lab.texts("SELECT change_id FROM apelora_change WHERE kind = 'node' ORDER BY seq").await;
        assert_eq!(order.len(), committed.len() + 1, "one row for the node's making and one for each change");
        let by_id: HashMap<String, _> = committed.iter().map(|m| (m.0.stamp.change.to_string(), m)).collect();
        let mut state = LockedNode::default();
        state.node.uuid.clone_from(&uuid);
        state.node.name = Some("n1".to_owned());
        let (mut history, mut audit) = (Vec::new(), Vec::new());
        for id in order.iter().skip(1) {
            let (RequestedChange { operation, actor, stamp }, changed) = by_id[id];
            let plan = plan(operation, &state, actor, &mut |_| true, stamp).unwrap();
            assert_eq!(plan.entries(), changed.entries, "the change saw what was committed before it");
            history.extend(plan.history().iter().map(|h| h.uuid.to_string()));
            audit.extend(plan.audit().iter().map(|a| a.uuid.to_string()));
            state.entries = plan.entries().to_vec();
            state.node.maintenance = plan.flag();
            state.node.maintenance_reason = plan.reason().map(str::to_owned);
            state.node.fault = plan.fault().map(str::to_owned);
        }
        let end = stores[0].entries(&by_uuid(&uuid)).await.unwrap().unwrap();
        assert_eq!((&end.entries, end.node.maintenance), (&state.entries, state.node.maintenance));
        assert_eq!(end.node.maintenance_reason, state.node.maintenance_reason);
        let sort = (HistoryColumn::Id, Direction::Ascending);
        let stored_rows =
            stores[0].history(&uuid, &HistoryQuery { sort, marker: None, limit: 100_000 }).await.unwrap();
        assert_eq!(stored_rows.into_iter().map(|h| h.uuid).collect::<Vec<_>>(), history);
        let stored_rows =
            stores[1].audit(&AuditQuery { limit: 100_000, ..AuditQuery::default() }).await.unwrap();
        assert_eq!(stored_rows.into_iter().map(|a| a.uuid).collect::<Vec<_>>(), audit);
        println!(
            "{}: {} of {} changes made, {reads:?} looks, {:?}",
            lab.engine,
            committed.len(),
            workers * 150,
            stores.iter().map(|s| s.health().retries).collect::<Vec<_>>(),
        );
        assert!(committed.len() > 500 && reads.0 > 10 && reads.1 > 10);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn two_authorities_at_once_both_hold_a_hundred_times(lab: SharedLab) {
        let stores = two_stores(&lab).await;
        for round in 0..100 {
            let fields = NodePatch::new().with(NodeColumn::Owner, "p1").with(NodeColumn::Lessee, "p2");
            let uuid = make_node_with(&stores[0], &format!("n{round}"), fields).await;
            let hold = add("operator_hold", None);
            let (owner, lessee) = (authority(Scope::Owner, "a", "p1"), authority(Scope::Lessee, "b", "p2"));
            let (first, second) = (stamp(), stamp());
            let (a, b) = tokio::join!(
                operate(&stores[0], &uuid, &hold, &owner, &first),
                operate(&stores[1], &uuid, &hold, &lessee, &second),
            );
            let (a, b) = (a.unwrap(), b.unwrap());
            assert_eq!(a.entries.len() + b.entries.len(), 3, "one saw the other");
            let node = stores[0].entries(&by_uuid(&uuid)).await.unwrap().unwrap();
            assert_invariants(&node);
            let mut holders: Vec<_> = node.entries.iter().map(|e| e.asserted_by_project.as_str()).collect();
            holders.sort_unstable();
            assert_eq!(holders, ["p1", "p2"]);
            let sort = (HistoryColumn::Id, Direction::Ascending);
            let history =
                stores[1].history(&uuid, &HistoryQuery { sort, marker: None, limit: 10 }).await.unwrap();
            assert_eq!(history.len(), 2);
        }
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn callers_that_go_away_leave_nothing_half_done_and_no_connection_blocked(lab: SharedLab) {
        let stores = two_stores(&lab).await;
        let uuid = make_node(&stores[0], "n1").await;
        let mut tasks = JoinSet::new();
        for worker in 0..8 {
            let (store, uuid) = (stores[worker % 2].clone(), uuid.clone());
            tasks.spawn(async move {
                let mut rng = SeededRng(worker as u64);
                for i in 0..60 {
                    let operation =
                        if i % 2 == 0 { add("operator_hold", None) } else { Operation::ReleaseAll };
                    let (actor, stamp) = (system(), stamp_after(i));
                    let change = operate(&store, &uuid, &operation, &actor, &stamp);
                    // The future is polled a random number of times and then dropped.
                    let polls = rng.next(60);
                    let mut change = std::pin::pin!(change);
                    let mut left = polls;
                    std::future::poll_fn(|context| {
                        if left == 0 {
                            return std::task::Poll::Ready(());
                        }
                        left -= 1;
                        change.as_mut().poll(context).map(drop)
                    })
                    .await;
                }
            });
        }
        tasks.join_all().await;
        // Every connection still works, and the node is unlocked.
        let mut tasks = JoinSet::new();
        for i in 0..20 {
            let (store, uuid) = (stores[i % 2].clone(), uuid.clone());
            tasks
                .spawn(async move { operate(&store, &uuid, &set("x"), &system(), &stamp()).await.map(drop) });
        }
        for result in tasks.join_all().await {
            result.unwrap();
        }
        let summary = consistency_summary(&lab).await.remove(0);
        assert_eq!(summary, "1 1 0 0");
        assert_invariants(&stores[0].entries(&by_uuid(&uuid)).await.unwrap().unwrap());
    }
);
