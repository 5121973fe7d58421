//! Tests many concurrent writers on a member's node, for deadlocks and partial changes.

use std::time::Duration;

use apelora_fencing::ids::Incarnation;
use apelora_fencing::write::{CommitError, Committed};
use apelora_fencing::{Limits, ReasonCode, Write};
use apelora_maintenance::{Denial, Operation, Scope, plan};
use apelora_store::{LeaderConfig, LeaderHandle, NodeChange, NodeColumn, NodeKey, OffConfirmation, Store};
use tokio::task::JoinSet;

use super::permits::request;
use super::rig::{fail_member, intent, lead_as, online, record_id, secs, success, unsuccessful};
use crate::lab::{SharedLab, authority, make_node, operate, set, stamp, system};

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const ROUNDS: u64 = 5;

/// Panics if `done` is a database error. Errors about a missing or replaced node are allowed.
fn assert_no_db_error<T: std::fmt::Debug, E: std::fmt::Display>(done: Result<T, E>) {
    if let Err(error) = done {
        let error = error.to_string();
        assert!(!error.contains("not available") && !error.contains("could not make"), "{error}");
    }
}

async fn delete(store: &Store, name: &str) {
    let stamp = stamp();
    let done = store
        .change_node(&NodeKey::Name(name.to_owned()), &stamp, |locked| {
            let plan = plan(&Operation::DeleteNode, &locked.node, &system(), &mut |_| true, &stamp)?;
            Ok::<_, Denial>(NodeChange { plan: Some(plan), remove_node: true, ..NodeChange::default() })
        })
        .await;
    assert_no_db_error(done);
}

/// Sets and clears the maintenance flag, as API clients would, on whichever node is currently called `name`.
async fn toggle_maintenance(store: Store, name: &'static str) {
    for _ in 0..6 {
        let Some(row) = store.node(&NodeKey::Name(name.to_owned()), &[NodeColumn::Uuid]).await.unwrap()
        else {
            continue;
        };
        let uuid = row.facts().uuid;
        assert!(!uuid.is_empty());
        assert_no_db_error(operate(&store, &uuid, &set("looked at"), &system(), &stamp()).await);
        assert_no_db_error(operate(&store, &uuid, &Operation::ReleaseAll, &system(), &stamp()).await);
    }
}

async fn recreate_node(store: Store, name: &'static str) {
    for _ in 0..3 {
        delete(&store, name).await;
        make_node(&store, name).await;
    }
}

async fn confirm_repeatedly(store: Store, name: &'static str, incarnation: u64) {
    for _ in 0..3 {
        let confirmation = OffConfirmation {
            member: name.into(),
            incarnation: Incarnation(incarnation),
            reason: "it is off".into(),
            although_it_reads_on: false,
            actor: authority(Scope::System, "anna", ""),
        };
        store.confirm_off(&confirmation, &stamp()).await.unwrap();
    }
}

/// Switches a member off, unless an operator has already confirmed that it is off.
async fn power_off(leader: &LeaderHandle, name: &'static str, incarnation: u64) {
    let record = record_id();
    let mut intent = intent(name, incarnation, record);
    intent.uuid = None;
    match leader.commit(Write::Intent(intent)).await.result {
        Ok(Committed::Done) => {}
        Err(CommitError::Refused(_)) => return,
        other => panic!("{other:?}"),
    }
    let permit = leader.permit(request(record, false)).await.0.map(drop);
    assert!(matches!(permit, Ok(()) | Err(CommitError::Refused(_))), "{permit:?}");
    let last = match permit {
        Ok(()) => success(record),
        Err(_) => unsuccessful(record, ReasonCode::PersonConfirmed, false),
    };
    let done = leader.commit(Write::Final(last)).await;
    assert!(done.result.is_ok(), "{done:?}");
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn everybody_at_one_node_at_once_comes_to_an_end(lab: SharedLab) {
        let store = lab.store().await;
        let server = Store::connect(&lab.config).await.unwrap();
        for name in MEMBERS {
            make_node(&store, name).await;
        }
        let limits = Limits { loop_guard: Duration::ZERO, lease_ttl: secs(3_600), ..Limits::PRODUCTION };
        let leader = lead_as(&store, &LeaderConfig::new(limits, "w1")).await;
        for incarnation in 1..=ROUNDS {
            for name in MEMBERS {
                fail_member(&leader, name).await;
            }
            lab.bind_members().await;
            let mut others = JoinSet::new();
            for (member, name) in (0..).zip(MEMBERS) {
                others.spawn(toggle_maintenance(server.clone(), name));
                others.spawn(recreate_node(server.clone(), name));
                // A confirmation prevents the power-off, so only half of the members get one.
                if (incarnation + member) % 2 == 0 {
                    others.spawn(confirm_repeatedly(server.clone(), name, incarnation));
                }
            }
            for name in MEMBERS {
                power_off(&leader, name, incarnation).await;
                leader.publish("{}").await.unwrap();
            }
            others.join_all().await;
            for name in MEMBERS {
                let locked = store.entries(&NodeKey::Name(name.to_owned())).await.unwrap().unwrap();
                crate::lab::assert_invariants(&locked);
            }
            let members = store.stored_members().await.unwrap();
            assert!(members.iter().all(|member| member.row.is_proven_off()), "{members:?}");
            for name in MEMBERS {
                let done = leader.commit(online(name)).await;
                assert!(done.result.is_ok(), "{done:?}");
            }
            // Pending releases are done now.
            leader.publish("{}").await.unwrap();
            leader.publish("{}").await.unwrap();
            let faults = "SELECT COUNT(*) FROM node_maintenance WHERE type = 'fault'";
            assert_eq!(lab.number(faults).await, 0);
            let due = "SELECT COUNT(*) FROM apelora_member WHERE fault_state IS NOT NULL";
            assert_eq!(lab.number(due).await, 0);
        }
        println!("run again: {:?}", server.health().retries);
        let fenced = lab.number("SELECT COUNT(*) FROM apelora_fence_record WHERE status = 'fenced'").await;
        assert!(fenced >= 7, "{fenced} power-offs came to their end");
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_fence_record WHERE open_slot = 1").await, 0);
    }
);
