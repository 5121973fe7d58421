//! Tests that the leader gives each member a node of its own.

use apelora_fencing::Write;
use apelora_fencing::identity::{ByteOrder, OwnUuid, SystemUuid};
use apelora_fencing::ids::MemberName;
use apelora_fencing::write::{CommitError, Observation, ObservedMember, OnlineDetails};
use apelora_maintenance::Operation;
use apelora_store::{AuditQuery, Cell, CreatedNode, Engine, LeaderHandle, NodeColumn, NodePatch, Store};
use uuid::Uuid;

use super::rig::{away, commit, config, lead, secs, uuid, watched};
use crate::lab::{SharedLab, add, on_engine, operate, stamp, system};
use crate::schema::ironic_schema;

/// Stores a member as Online. `None` stands for a missing or placeholder hardware UUID.
async fn report(leader: &LeaderHandle, member: &str, hardware: Option<SystemUuid>) {
    let hardware = hardware.map_or(OwnUuid::Missing, OwnUuid::Known);
    let state = ObservedMember::Online(OnlineDetails { hardware, ..OnlineDetails::default() });
    commit(leader, Write::Observed(vec![Observation { member: member.into(), state }])).await;
}

async fn ensure(leader: &LeaderHandle, members: &[&str]) -> Vec<CreatedNode> {
    leader.ensure_nodes(&members.iter().map(|member| (*member).into()).collect()).await.unwrap()
}

async fn create(store: &Store, uuid: &str, name: &str, owner: Option<&str>) {
    let fields = NodePatch::fake_hardware()
        .with(NodeColumn::Uuid, uuid)
        .with(NodeColumn::Name, name)
        .with(NodeColumn::Owner, Cell::opt_text(owner));
    store.create_node(&stamp(), fields, None).await.unwrap();
}

async fn node_of(store: &Store, member: &str) -> Option<String> {
    Some(store.member_nodes().await.unwrap().remove(&MemberName::from(member))?.node?.uuid)
}

async fn lock(store: &Store, node: &str) -> Operation {
    let changed = operate(store, node, &add("power_lock", None), &system(), &stamp()).await.unwrap();
    Operation::release(changed.entry.unwrap().uuid)
}

async fn is_locked(store: &Store, member: &str) -> bool {
    store.persisted(&config()).await.unwrap().members[&MemberName::from(member)].power_locked
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn every_member_gets_a_node_of_its_own_once(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        let names = ["a", "clone-1", "clone-2", "no uuid"];
        for (member, hardware) in names.into_iter().zip([Some(1), Some(2), Some(2), None]) {
            report(&leader, member, hardware.map(uuid)).await;
        }
        report(&leader, "mapped", Some(uuid(3))).await;
        commit(&leader, Write::NodeBindings(vec![("mapped".into(), Some(uuid(4).to_uuid()))])).await;
        let listed = [&names[..], &["mapped", "not-stored"]].concat();
        let created = ensure(&leader, &listed).await;
        let node_names: Vec<_> = created.iter().map(|node| node.name.as_deref()).collect();
        assert_eq!(node_names, [Some("a"), Some("clone-1"), Some("clone-2"), None]);
        assert_eq!(created[0].uuid, uuid(1).to_string());
        assert_eq!(ensure(&leader, &listed).await, []);

        let action = Some("cluster.member.node_created".to_owned());
        let audit = store.audit(&AuditQuery { action, limit: 10, ..AuditQuery::default() }).await.unwrap();
        assert_eq!(audit.len(), created.len());
        for (node, row) in created.iter().zip(audit) {
            assert_eq!(
                (row.member.as_deref(), row.node_uuid.as_ref()),
                (Some(node.member.as_str()), Some(&node.uuid))
            );
            let release = lock(&store, &node.uuid).await;
            for member in names {
                assert_eq!(
                    is_locked(&store, member).await,
                    member == node.member.as_str(),
                    "{member}, {node}"
                );
            }
            operate(&store, &node.uuid, &release, &system(), &stamp()).await.unwrap();
        }

        // A failure is shown on the member's own node, also if its hardware UUID is cloned.
        commit(&leader, away("clone-2")).await;
        assert_eq!(commit(&leader, watched("clone-2", 1)).await.warnings, []);
        assert_eq!(lab.texts("SELECT name FROM nodes WHERE fault IS NOT NULL").await, ["clone-2"]);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_node_outlives_a_new_board_and_a_deleted_one_is_created_again(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        report(&leader, "a", Some(uuid(1))).await;
        ensure(&leader, &["a"]).await;
        report(&leader, "a", Some(uuid(2))).await;
        assert_eq!(ensure(&leader, &["a"]).await, []);
        assert_eq!(node_of(&store, "a").await, Some(uuid(1).to_string()));

        lab.sql("DELETE FROM nodes").await;
        assert_eq!(ensure(&leader, &["a"]).await[0].uuid, uuid(2).to_string());

        // A former leader creates nothing.
        lab.sql("DELETE FROM nodes").await;
        store.shift_clock(secs(3_600));
        assert_eq!(leader.ensure_nodes(&["a".into()].into()).await, Err(CommitError::Deposed));
        assert_eq!(lab.number("SELECT COUNT(*) FROM nodes").await, 0);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn nodes_that_people_created_are_kept_in_any_spelling(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        let value = |n: u8, order| Uuid::from_bytes(uuid(n).encoded(order));
        let spellings = [
            value(0, ByteOrder::Rfc4122).to_string(),
            value(1, ByteOrder::Rfc4122).simple().to_string(),
            format!("{{{:X}}}", value(2, ByteOrder::Rfc4122).simple()),
            value(3, ByteOrder::Smbios).to_string(),
        ];
        for (n, spelling) in (0..).zip(&spellings) {
            let member = format!("m{n}");
            create(&store, spelling, &format!("node{n}"), None).await;
            report(&leader, &member, Some(uuid(n))).await;
            assert_eq!(node_of(&store, &member).await.as_ref(), Some(spelling));
            lock(&store, spelling).await;
            assert!(is_locked(&store, &member).await, "{spelling}");
            assert_eq!(ensure(&leader, &[&member]).await, []);
        }

        // Of two members that shared a node, the one with its name keeps it. The other waits while it is held.
        let shared = uuid(9).to_string();
        create(&store, &shared, "z", None).await;
        report(&leader, "y", Some(uuid(9))).await;
        report(&leader, "z", Some(uuid(9))).await;
        let release = lock(&store, &shared).await;
        assert_eq!(ensure(&leader, &["y", "z"]).await, []);
        operate(&store, &shared, &release, &system(), &stamp()).await.unwrap();
        let [created] = ensure(&leader, &["y", "z"]).await.try_into().unwrap();
        assert_eq!(
            (node_of(&store, "y").await, node_of(&store, "z").await),
            (Some(created.uuid), Some(shared))
        );
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_node_with_a_members_name_is_not_bound_and_a_projects_node_decides_nothing(lab: SharedLab) {
        let store = lab.store().await;
        let leader = lead(&store).await;
        let (stray, owned) = (uuid(8).to_string(), uuid(9).to_string());
        create(&store, &stray, "a", None).await;
        create(&store, &owned, "b", Some("p1")).await;
        create(&store, &uuid(2).to_string(), "member-b", Some("p1")).await;
        lab.sql("UPDATE nodes SET disable_power_off = (1 = 1)").await;
        lock(&store, &stray).await;
        lock(&store, &owned).await;
        report(&leader, "a", Some(uuid(1))).await;
        report(&leader, "b", Some(uuid(2))).await;
        let [a, b] = ensure(&leader, &["a", "b"]).await.try_into().unwrap();
        assert_eq!((a.name.as_deref(), b.name), (Some("member-a"), None));
        assert_eq!((node_of(&store, "a").await, node_of(&store, "b").await), (Some(a.uuid), Some(b.uuid)));
        // A lock from before the member was known holds, unless a project could have chosen the name.
        assert_eq!((is_locked(&store, "a").await, is_locked(&store, "b").await), (true, false));
        let members = store.persisted(&config()).await.unwrap().members;
        assert!(members.values().all(|member| !member.disable_power_off));

        // A project does not take a mapped node's place by creating another spelling of its UUID.
        let mapped = uuid(5).to_uuid();
        create(&store, &mapped.simple().to_string(), "mapped", Some("p2")).await;
        create(&store, &mapped.to_string(), "copy", Some("p1")).await;
        lab.sql("UPDATE nodes SET disable_power_off = (name = 'copy')").await;
        commit(&leader, Write::NodeBindings(vec![("b".into(), Some(mapped))])).await;
        assert_eq!(node_of(&store, "b").await, Some(mapped.simple().to_string()));
        assert!(!store.persisted(&config()).await.unwrap().members[&MemberName::from("b")].disable_power_off);
    }
);

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn ironics_database_gets_no_nodes() {
    on_engine(Engine::Sqlite, |lab| async move {
        lab.sql(&ironic_schema(lab.engine)).await;
        lab.sql("INSERT INTO alembic_version VALUES ('9fb44677ef15')").await;
        let store = lab.store().await;
        let leader = lead(&store).await;
        report(&leader, "a", Some(uuid(1))).await;
        assert_eq!(ensure(&leader, &["a"]).await, []);
        assert_eq!(lab.number("SELECT COUNT(*) FROM nodes").await, 0);
    })
    .await;
}
