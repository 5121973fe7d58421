//! Tests how a member is bound to its node, and which maintenance entries affect fencing.

use std::collections::BTreeSet;

use apelora_fencing::identity::OwnUuid;
use apelora_fencing::ids::MemberName;
use apelora_fencing::write::{CommitError, Intent, Observation, ObservedMember, OnlineDetails};
use apelora_fencing::{ReasonCode, Write};
use apelora_maintenance::{Authority, Operation, Scope};
use apelora_store::{Cell, MemberNode, NodeColumn, NodePatch, Store};

use super::permits::request;
use super::rig::{self, away, commit, config, fail_member, intent, lead, online, record_id, uuid, watched};
use crate::lab::{Lab, SharedLab, add, authority, by_uuid, make_node_with, operate, set, stamp, system};

/// Sets the node that the BMC map names for the member `a`, and the hardware UUID that `a` reports.
async fn bind(lab: &Lab, named: Option<&str>, hardware: Option<&str>) {
    let text = |uuid: Option<&str>| uuid.map_or("NULL".to_owned(), |uuid| format!("'{uuid}'"));
    let (named, hardware) = (text(named), text(hardware));
    let sql = format!(
        "UPDATE apelora_member SET node_uuid = {named}, hardware_uuid = {hardware} WHERE member = 'a'"
    );
    assert_eq!(lab.sql(&sql).await, 1);
}

async fn node_of_a(store: &Store) -> MemberNode {
    store.member_nodes().await.unwrap().remove(&MemberName::from("a")).unwrap_or_default()
}

async fn is_power_locked(store: &Store) -> bool {
    let held = store.persisted(&config()).await.unwrap().members[&MemberName::from("a")].power_locked;
    assert_eq!(held, store.stored_members().await.unwrap()[0].row.power_locked);
    assert_eq!(held, !node_of_a(store).await.power_locks.is_empty());
    held
}

async fn is_in_maintenance(store: &Store) -> bool {
    let members = BTreeSet::from([MemberName::from("a"), MemberName::from("unknown")]);
    let out = store.members_in_maintenance(&members).await.unwrap();
    assert!(out.len() <= 1);
    out.contains(&MemberName::from("a"))
}

fn owned_by(project: &str) -> NodePatch {
    NodePatch::new().with(NodeColumn::Owner, project)
}

fn owner() -> Authority {
    authority(Scope::Owner, "olga", "p1")
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_member_is_the_node_that_the_map_names_or_the_unowned_one_of_its_hardware(lab: SharedLab) {
        let store = lab.store().await;
        let free = make_node_with(&store, "free", NodePatch::new()).await;
        let owned = make_node_with(&store, "a", owned_by("p1")).await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        let unknown = "11111111-2222-4333-8444-555555555555";
        let upper = free.to_uppercase();
        for (named, hardware, node) in [
            (None, None, None),
            (None, Some(free.as_str()), Some(&free)),
            (None, Some(upper.as_str()), Some(&free)),
            // A project may have created this node with the hardware UUID on purpose.
            (None, Some(owned.as_str()), None),
            (Some(owned.as_str()), Some(free.as_str()), Some(&owned)),
            // If the map names an unknown node, the hardware UUID is not used instead.
            (Some(unknown), Some(free.as_str()), None),
        ] {
            bind(&lab, named, hardware).await;
            let found = node_of_a(&store).await;
            assert_eq!(found.node.as_ref().map(|node| &node.uuid), node, "{named:?} {hardware:?}");
            let hardware = hardware.map(str::to_lowercase);
            assert_eq!((found.mapped_uuid.as_deref(), found.hardware_uuid), (named, hardware));
        }
        // The `fault` entry is placed by the same rules. If the member has no node, there is a warning.
        let warnings = commit(&leader, watched("a", 1)).await.warnings;
        assert!(
            warnings.len() == 1 && warnings[0].to_string().contains("no node is bound to member a"),
            "{warnings:?}"
        );
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn only_what_operators_assert_counts_for_the_cluster(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node_with(&store, "n", owned_by("p1")).await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        bind(&lab, Some(&node), None).await;
        // Whatever a tenant asserts or sets has no effect on the cluster.
        for change in [add("operator_hold", None), add("hardware_failure", None), set("ours")] {
            operate(&store, &node, &change, &owner(), &stamp()).await.unwrap();
        }
        let as_lock = "UPDATE node_maintenance SET type = 'power_lock' WHERE type = 'operator_hold'";
        lab.sql(as_lock).await;
        assert_eq!((is_power_locked(&store).await, is_in_maintenance(&store).await), (false, false));
        operate(&store, &node, &Operation::ReleaseAll, &system(), &stamp()).await.unwrap();
        lab.sql("UPDATE nodes SET maintenance = (1 = 1)").await;
        assert!(!is_in_maintenance(&store).await);
        lab.sql("UPDATE nodes SET owner = NULL").await;
        assert!(is_in_maintenance(&store).await, "an operator's older service said so");
        lab.sql("UPDATE nodes SET maintenance = (1 = 0), owner = 'p1'").await;

        for (entry_type, held) in
            [("operator_hold", false), ("hardware_failure", false), ("power_lock", true)]
        {
            let changed = operate(&store, &node, &add(entry_type, None), &system(), &stamp()).await.unwrap();
            assert_eq!(
                (is_power_locked(&store).await, is_in_maintenance(&store).await),
                (held, true),
                "{entry_type}"
            );
            let entry = changed.entry.unwrap().uuid;
            operate(&store, &node, &Operation::release(entry), &system(), &stamp()).await.unwrap();
        }
        assert_eq!((is_power_locked(&store).await, is_in_maintenance(&store).await), (false, false));
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_power_lock_refuses_intent_and_permit_whatever_becomes_of_the_binding(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node_with(&store, "n", NodePatch::new()).await;
        let other = make_node_with(&store, "m", NodePatch::new()).await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        bind(&lab, None, Some(&node)).await;
        let record = record_id();
        let intent = |record| Intent { uuid: node.parse().ok(), ..intent("a", 1, record) };
        commit(&leader, Write::Intent(intent(record))).await;
        let lock = operate(&store, &node, &add("power_lock", None), &system(), &stamp()).await.unwrap();
        // During the work on the server, the node gets an owner and the map changes.
        lab.sql(&format!("UPDATE nodes SET owner = 'p1' WHERE uuid = '{node}'")).await;
        bind(&lab, Some(&other), Some(&node)).await;
        assert!(is_power_locked(&store).await);
        let refused = leader.permit(request(record, false)).await.0.map(drop);
        assert_eq!(refused, Err(CommitError::Refused(ReasonCode::PowerLocked)));
        let locked = node_of_a(&store).await;
        assert_eq!(
            (locked.power_locks[0].node.uuid.as_str(), locked.power_locks[0].entry.uuid),
            (node.as_str(), lock.entry.unwrap().uuid)
        );
        assert_eq!(locked.node.unwrap().uuid, other);
        let ended = rig::unsuccessful(record, ReasonCode::PowerLocked, false);
        commit(&leader, Write::Final(ended)).await;
        let refused = leader.commit(Write::Intent(intent(record_id()))).await.result;
        assert_eq!(refused, Err(CommitError::Refused(ReasonCode::PowerLocked)));
    }
);

on_every_engine!(
    /// A firmware update can remove or change a server's hardware UUID while a technician is working on the
    /// server.
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_power_lock_outlives_a_change_of_the_hardware_uuid(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node_with(&store, "n", NodePatch::new()).await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        bind(&lab, None, Some(&node)).await;
        let lock = operate(&store, &node, &add("power_lock", None), &system(), &stamp()).await.unwrap();
        for hardware in [OwnUuid::Missing, OwnUuid::Known(uuid(9))] {
            let seen = ObservedMember::Online(OnlineDetails { hardware, ..OnlineDetails::default() });
            let observation = Observation { member: "a".into(), state: seen };
            commit(&leader, Write::Observed(vec![observation])).await;
            assert!(is_power_locked(&store).await, "{hardware:?}");
            assert_eq!(node_of_a(&store).await.hardware_uuid, hardware.known().map(|uuid| uuid.to_string()));
        }
        commit(&leader, away("a")).await;
        let incarnation = store.stored_members().await.unwrap()[0].row.incarnation.0;
        let intent = Intent { uuid: None, ..intent("a", incarnation, record_id()) };
        let refused = leader.commit(Write::Intent(intent)).await.result;
        assert_eq!(refused, Err(CommitError::Refused(ReasonCode::PowerLocked)));
        let release = Operation::release(lock.entry.unwrap().uuid);
        operate(&store, &node, &release, &system(), &stamp()).await.unwrap();
        assert!(!is_power_locked(&store).await);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_fault_entry_is_released_where_it_was_made(lab: SharedLab) {
        let store = lab.store().await;
        let node = make_node_with(&store, "n", NodePatch::new()).await;
        let other = make_node_with(&store, "m", NodePatch::new()).await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        bind(&lab, None, Some(&node)).await;
        assert_eq!(commit(&leader, watched("a", 1)).await.warnings, []);
        let fault = async |uuid: &str| {
            let row = store.node(&by_uuid(uuid), &[NodeColumn::Fault]).await.unwrap().unwrap();
            row.get(NodeColumn::Fault).clone()
        };
        assert_eq!(fault(&node).await, Cell::from("power failure"));
        // The binding may change at any time, for example with the BMC map.
        bind(&lab, Some(&other), None).await;
        assert_eq!(commit(&leader, online("a")).await.warnings, []);
        assert_eq!((fault(&node).await, fault(&other).await), (Cell::Null, Cell::Null));
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn disable_power_off_counts_on_the_nodes_that_operators_chose(lab: SharedLab) {
        let store = lab.store().await;
        let free = make_node_with(&store, "free", NodePatch::new()).await;
        let owned = make_node_with(&store, "owned", owned_by("p1")).await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        bind(&lab, Some(&free), None).await;
        let record = record_id();
        commit(&leader, Write::Intent(intent("a", 1, record))).await;
        lab.sql("UPDATE nodes SET disable_power_off = (1 = 1)").await;
        let refused = CommitError::Refused(ReasonCode::PowerOffDisabled);
        assert_eq!(leader.permit(request(record, false)).await.0.err(), Some(refused));
        let ended = rig::unsuccessful(record, ReasonCode::PowerOffDisabled, false);
        commit(&leader, Write::Final(ended)).await;
        assert_eq!(leader.commit(Write::Intent(intent("a", 1, record_id()))).await.result, Err(refused));

        let unknown = "11111111-2222-4333-8444-555555555555";
        for (named, hardware, counts) in [
            (None, Some(free.as_str()), true),
            (Some(unknown), Some(free.as_str()), true),
            (Some(owned.as_str()), None, true),
            // A project may have created this node with the hardware UUID and the field on purpose.
            (None, Some(owned.as_str()), false),
            (None, None, false),
        ] {
            bind(&lab, named, hardware).await;
            let stored = store.persisted(&config()).await.unwrap();
            assert_eq!(
                stored.members[&MemberName::from("a")].disable_power_off,
                counts,
                "{named:?} {hardware:?}"
            );
        }
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_cloned_hardware_uuid_allows_the_power_off_and_keeps_the_other_member_in_service(
        lab: SharedLab,
    ) {
        let store = lab.store().await;
        let cloned = make_node_with(&store, "n", NodePatch::new()).await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        commit(&leader, online("b")).await;
        lab.sql(&format!("UPDATE apelora_member SET hardware_uuid = '{cloned}'")).await;
        for cloned_uuid in [None, Some(uuid(9))] {
            let intent = Intent { cloned_uuid, ..intent("a", 1, record_id()) };
            let refused = leader.commit(Write::Intent(intent)).await.result;
            assert_eq!(refused, Err(CommitError::Refused(ReasonCode::HardwareMismatch)));
        }
        let record = record_id();
        commit(&leader, Write::Intent(Intent { cloned_uuid: cloned.parse().ok(), ..intent("a", 1, record) }))
            .await;
        leader.permit(request(record, false)).await.0.unwrap();
        let warnings = commit(&leader, Write::Final(rig::success(record))).await.warnings;
        assert!(
            warnings.len() == 1 && warnings[0].to_string().contains("same hardware UUID"),
            "{warnings:?}"
        );
        let members = BTreeSet::from([MemberName::from("b")]);
        assert_eq!(store.members_in_maintenance(&members).await.unwrap(), BTreeSet::new());
    }
);
