//! Tests the power lock of a member that shuts down cleanly.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_fencing::ids::MemberName;
use apelora_fencing::stored_rows::MemberRow;
use apelora_fencing::write::CommitError;
use apelora_fencing::{ReasonCode, Write};
use apelora_maintenance::{Entry, Operation};
use apelora_store::{LeaderHandle, MemberFlag, NodePatch, Store};

use super::permits::request;
use super::rig::{commit, config, fail_member, intent, lead, online, record_id, secs, unsuccessful};
use crate::lab::{SharedLab, add, by_uuid, make_node_with, on_engine, operate, stamp, system};

/// Takes the lock of a known member. Returns the UUID of the node that has the entry.
async fn take(store: &Store, member: &str) -> Option<String> {
    store.take_shutdown_lock(&member.into(), &system(), &stamp()).await.unwrap().unwrap().node_uuid
}

async fn end(leader: &LeaderHandle, age: Duration) {
    commit(leader, Write::EndShutdownLock { member: "a".into(), age }).await;
}

async fn row(store: &Store, member: &str) -> MemberRow {
    store.persisted(&config()).await.unwrap().members.remove(&MemberName::from(member)).unwrap()
}

/// Returns whether `a` has a person's lock, and whether it has a shutdown lock.
async fn locks(store: &Store) -> (bool, bool) {
    let row = row(store, "a").await;
    (row.power_locked, row.shutdown_lock.is_some())
}

async fn entries(store: &Store, node: &str) -> Vec<Entry> {
    store.entries(&by_uuid(node)).await.unwrap().unwrap().entries
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_shutdown_lock_and_a_persons_lock_are_independent(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node_with(&store, "a", NodePatch::new()).await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        lab.bind_members().await;
        let lock = async || {
            let changed = operate(&store, &node, &add("power_lock", None), &system(), &stamp()).await;
            changed.unwrap().entry.unwrap()
        };

        let persons = lock().await;
        assert_eq!(take(&store, "a").await.as_ref(), Some(&node));
        assert_eq!(locks(&store).await, (true, true));
        end(&leader, Duration::ZERO).await;
        end(&leader, Duration::ZERO).await;
        assert_eq!(entries(&store, &node).await, std::slice::from_ref(&persons));
        assert_eq!(locks(&store).await, (true, false));

        take(&store, "a").await;
        operate(&store, &node, &Operation::release(persons.uuid), &system(), &stamp()).await.unwrap();
        assert_eq!(locks(&store).await, (false, true));
        assert!(!lock().await.is_shutdown_lock());
        assert_eq!(entries(&store, &node).await.len(), 2);
        for (action, count) in [("cluster.member.shutdown_began", 2), ("cluster.member.shutdown_ended", 1)] {
            let query = format!("SELECT COUNT(*) FROM apelora_audit WHERE action = '{action}'");
            assert_eq!(lab.number(&query).await, count, "{action}");
        }
    }
);

async fn check_shutdown_lock(lab: SharedLab, has_node: bool) {
    let store = lab.store().await;
    let node = make_node_with(&store, if has_node { "a" } else { "n" }, NodePatch::new()).await;
    let leader = lead(&store).await;
    fail_member(&leader, "a").await;
    lab.bind_members().await;
    assert_eq!(store.take_shutdown_lock(&"b".into(), &system(), &stamp()).await.unwrap(), None);

    let record = record_id();
    commit(&leader, Write::Intent(intent("a", 1, record))).await;
    assert_eq!(take(&store, "a").await.is_some(), has_node);
    let refused = CommitError::Refused(ReasonCode::PowerLocked);
    assert_eq!(leader.permit(request(record, false)).await.0.err(), Some(refused));
    commit(&leader, Write::Final(unsuccessful(record, ReasonCode::PowerLocked, false))).await;
    assert_eq!(leader.commit(Write::Intent(intent("a", 1, record_id()))).await.result, Err(refused));
    let members = BTreeSet::from([MemberName::from("a")]);
    assert_eq!(store.members_in_maintenance(&members).await.unwrap(), members);

    // The leader decides to end the lock, but the member has begun another shutdown meanwhile.
    store.shift_clock(secs(15));
    let age = row(&store, "a").await.shutdown_lock.unwrap();
    assert!(age >= secs(15), "{age:?}");
    take(&store, "a").await;
    end(&leader, age).await;
    assert!(row(&store, "a").await.shutdown_lock.is_some_and(|renewed| renewed < age));
    assert_eq!(entries(&store, &node).await.len(), usize::from(has_node));
    end(&leader, Duration::ZERO).await;
    assert_eq!((locks(&store).await, entries(&store, &node).await), ((false, false), vec![]));

    take(&store, "a").await;
    assert!(
        store.clear_flag(MemberFlag::Booting, &"a".into(), &system(), "it hangs", &stamp()).await.unwrap()
    );
    commit(&leader, Write::Intent(intent("a", 1, record_id()))).await;
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_shutdown_lock_refuses_a_power_off_and_is_renewed_with_or_without_a_node(lab: SharedLab) {
        let engine = lab.engine;
        check_shutdown_lock(lab, true).await;
        on_engine(engine, |lab| check_shutdown_lock(lab, false)).await;
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_reserved_or_shared_node_is_left_alone(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node_with(&store, "n", NodePatch::new()).await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        lab.sql(&format!("UPDATE apelora_member SET hardware_uuid = '{node}'")).await;
        assert!(take(&store, "a").await.is_some());
        lab.sql("UPDATE nodes SET reservation = 'ironic1'").await;
        assert_eq!(take(&store, "a").await, None);
        end(&leader, Duration::ZERO).await;
        assert_eq!(locks(&store).await, (false, true), "the entry waits for the reservation to end");

        // `b` is a clone of `a`. The entry of `a` does not lock it.
        commit(&leader, online("b")).await;
        lab.sql(&format!("UPDATE apelora_member SET hardware_uuid = '{node}'")).await;
        assert!(!row(&store, "b").await.is_locked());
        lab.sql("UPDATE nodes SET reservation = NULL").await;
        end(&leader, Duration::ZERO).await;
        assert_eq!(take(&store, "a").await, None);
        assert_eq!((locks(&store).await, entries(&store, &node).await), ((false, true), vec![]));
    }
);
