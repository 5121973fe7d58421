//! Tests of the `fault` entry on a failed member's node.

use apelora_fencing::Write;
use apelora_fencing::ids::Incarnation;
use apelora_maintenance::{FaultKind, Operation, Scope};
use apelora_store::{LeaderHandle, NodeColumn, NodeRow, OffConfirmation, Store, Warning};
use serde_json::Value;

use super::permits::request;
use super::rig::{
    NodeLockGuard, away, commit, fail_member, intent, lead, online, record_id, success, watched,
};
use crate::lab::{Lab, SharedLab, add, authority, by_uuid, make_node, operate, stamp, system};

/// Stores a proof that the failed `member` is off. Returns the warnings from that write.
async fn fence(leader: &LeaderHandle, member: &str, incarnation: u64) -> Vec<Warning> {
    let record = record_id();
    let mut intent = intent(member, incarnation, record);
    intent.uuid = None;
    commit(leader, Write::Intent(intent)).await;
    assert!(leader.permit(request(record, false)).await.0.is_ok());
    commit(leader, Write::Final(success(record))).await.warnings
}

/// Returns the type and the `extra.fence_record` value of each entry of `node`.
async fn entries(store: &Store, node: &str) -> Vec<(String, Value)> {
    let locked = store.entries(&by_uuid(node)).await.unwrap().unwrap();
    crate::lab::assert_invariants(&locked);
    locked
        .entries
        .iter()
        .map(|e| {
            let extra: Value =
                e.extra.as_deref().map_or(Value::Null, |text| serde_json::from_str(text).unwrap());
            (e.entry_type.clone(), extra["fence_record"].clone())
        })
        .collect()
}

async fn row(store: &Store, node: &str) -> NodeRow {
    store.node(&by_uuid(node), NodeColumn::ALL).await.unwrap().unwrap()
}

async fn reserve(lab: &Lab, node: &str, by: Option<&str>) {
    let by = by.map_or("NULL".to_owned(), |by| format!("'{by}'"));
    lab.sql(&format!("UPDATE nodes SET reservation = {by} WHERE uuid = '{node}'")).await;
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn it_comes_with_the_proof_and_goes_with_the_return(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node(&store, "a").await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        lab.bind_members().await;
        operate(&store, &node, &add("operator_hold", None), &system(), &stamp()).await.unwrap();
        assert_eq!(fence(&leader, "a", 1).await, []);
        let record = store.stored_members().await.unwrap()[0].proof.as_ref().unwrap().record.unwrap();
        let locked = store.entries(&by_uuid(&node)).await.unwrap().unwrap();
        let fault = locked.entries.iter().find(|e| e.entry_type == "fault").unwrap();
        assert_eq!((fault.asserted_by.as_str(), fault.scope), ("conductor", Scope::System));
        let extra: Value = serde_json::from_str(fault.extra.as_deref().unwrap()).unwrap();
        assert_eq!(extra["fault"], FaultKind::PowerFailure.as_str());
        assert_eq!(
            (&extra["fence_record"], &extra["proof"]),
            (&record.0.to_string().into(), &"power-off".into())
        );
        // Tenants can read the reason.
        assert_eq!(fault.reason.as_deref(), Some("the server failed and is out of service"));
        assert_eq!(row(&store, &node).await.text(NodeColumn::Fault), Some("power failure"));
        let history = "SELECT COUNT(*) FROM node_history";
        assert_eq!(lab.number(history).await, 2);
        // A later proof of the same incarnation asserts no second entry.
        let word = OffConfirmation {
            member: "a".into(),
            incarnation: Incarnation(1),
            reason: "it is off".into(),
            although_it_reads_on: false,
            actor: authority(Scope::System, "anna", ""),
        };
        store.confirm_off(&word, &stamp()).await.unwrap();
        assert_eq!(lab.number(history).await, 2);

        let done = commit(&leader, online("a")).await;
        assert_eq!((done.audit.len(), done.warnings), (1, vec![]));
        assert_eq!(entries(&store, &node).await, [("operator_hold".to_owned(), Value::Null)]);
        assert_eq!(row(&store, &node).await.text(NodeColumn::Fault), None);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_person_who_releases_it_is_not_fought_and_anothers_fault_stays(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node(&store, "a").await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        lab.bind_members().await;
        fence(&leader, "a", 1).await;
        operate(&store, &node, &Operation::ReleaseAll, &system(), &stamp()).await.unwrap();
        for _ in 0..2 {
            assert_eq!(leader.publish("{}").await, Ok(vec![]));
            commit(&leader, watched("a", 1)).await;
            assert_eq!(entries(&store, &node).await, []);
        }
        // Another service then asserts its own fault, which the worker must not release.
        let other = Operation::AssertFault {
            kind: FaultKind::CleanFailure,
            reason: None,
            extra: serde_json::Map::new(),
        };
        operate(&store, &node, &other, &system(), &stamp()).await.unwrap();
        commit(&leader, online("a")).await;
        assert_eq!(entries(&store, &node).await, [("fault".to_owned(), Value::Null)]);
        // A node has at most one `fault` entry, so the member's next failure reuses the existing one.
        commit(&leader, away("a")).await;
        commit(&leader, watched("a", 2)).await;
        let locked = entries(&store, &node).await;
        assert!(locked.len() == 1 && locked[0].1.is_string(), "{locked:?}");
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_reserved_node_delays_the_entry_and_not_the_proof(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node(&store, "a").await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        lab.bind_members().await;
        reserve(&lab, &node, Some("ironic-1")).await;
        let waits = vec![Warning::NodeBusy { member: "a".into(), reserved_by: Some("ironic-1".into()) }];
        assert_eq!(fence(&leader, "a", 1).await, waits);
        assert!(store.stored_members().await.unwrap()[0].row.is_proven_off());
        assert_eq!(entries(&store, &node).await, []);
        assert_eq!(leader.publish("{}").await, Ok(waits.clone()));
        // The next leader takes over the pending entry.
        leader.resign().await;
        store.shift_clock(std::time::Duration::from_millis(5));
        let leader = lead(&store).await;
        reserve(&lab, &node, None).await;
        assert_eq!(leader.publish("{}").await, Ok(vec![]));
        assert_eq!(entries(&store, &node).await.len(), 1);

        // A release is delayed in the same way.
        reserve(&lab, &node, Some("ironic-1")).await;
        assert_eq!(commit(&leader, online("a")).await.warnings, waits);
        assert_eq!(entries(&store, &node).await.len(), 1);
        reserve(&lab, &node, None).await;
        assert_eq!(leader.publish("{}").await, Ok(vec![]));
        assert_eq!(entries(&store, &node).await, []);

        // If the member returns before the reservation ends, the pending entry is dropped.
        commit(&leader, away("a")).await;
        reserve(&lab, &node, Some("ironic-1")).await;
        assert_eq!(commit(&leader, watched("a", 2)).await.warnings, waits);
        commit(&leader, online("a")).await;
        reserve(&lab, &node, None).await;
        assert_eq!(leader.publish("{}").await, Ok(vec![]));
        assert_eq!(entries(&store, &node).await, []);
    }
);

// On SQLite, a writer locks the whole file, including the lease.
on_engines!(
    [postgres, mariadb],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_node_whose_row_is_locked_delays_the_entry_and_not_the_proof(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node(&store, "a").await;
        let leader = std::sync::Arc::new(lead(&store).await);
        fail_member(&leader, "a").await;
        lab.bind_members().await;
        // Intent and permit wait for the node's lock, because a power lock may be asserted at that moment.
        let record = record_id();
        commit(&leader, Write::Intent(intent("a", 1, record))).await;
        assert!(leader.permit(request(record, false)).await.0.is_ok());
        let held = NodeLockGuard::lock(&store, &node).await;
        let waits = Warning::NodeBusy { member: "a".into(), reserved_by: None };
        assert_eq!(commit(&leader, Write::Final(success(record))).await.warnings, [waits]);
        held.unlock().await;
        assert_eq!(leader.publish("{}").await, Ok(vec![]));
        assert_eq!(entries(&store, &node).await.len(), 1);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_member_without_a_node_is_warned_of_and_gets_none(lab: SharedLab) {
        let store = lab.store().await;
        // A node with the member's name is not the member's node.
        make_node(&store, "a").await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        assert_eq!(fence(&leader, "a", 1).await, [Warning::NoNode("a".into())]);
        assert_eq!(leader.publish("{}").await, Ok(vec![]), "said once");
        assert_eq!(lab.number("SELECT COUNT(*) FROM nodes").await, 1);
        assert_eq!(lab.number("SELECT COUNT(*) FROM node_maintenance").await, 0);
        assert_eq!(commit(&leader, online("a")).await.warnings, []);
    }
);
