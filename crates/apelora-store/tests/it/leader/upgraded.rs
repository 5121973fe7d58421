//! Tests what becomes of the bindings and `fault` entries of programs that found a member's node by name.
//!
//! Those programs refused MySQL, so it has no such rows.

use apelora_fencing::Write;
use apelora_fencing::ids::MemberName;
use apelora_fencing::write::{Observation, ObservedMember};
use apelora_store::{NodeColumn, Store};

use super::rig::{commit, config, fail_member, lead, online, uuid, watched};
use crate::lab::{Lab, SharedLab, by_uuid, on_engine};
use crate::schema::ironic_schema;

fn node(number: u8) -> String {
    uuid(number).to_string()
}

/// Stores a node and an Online member of the same name. `projects` are the node's owner and lessee, in SQL.
async fn namesakes(lab: &Lab, number: u8, name: &str, projects: &str) {
    lab.sql(&format!(
        "INSERT INTO nodes (uuid, name, owner, lessee, maintenance, conductor_group, created_at) \
         VALUES ('{}', '{name}', {projects}, FALSE, '', '2026-01-02 00:00:00.000000'); \
         INSERT INTO apelora_member (member, incarnation, online, distrusted, touched) VALUES ('{name}', 1, TRUE, FALSE, 1)",
        node(number)
    ))
    .await;
}

async fn bindings(store: &Store) -> Vec<(String, String)> {
    let nodes = store.member_nodes().await.unwrap().into_iter();
    nodes.filter_map(|(member, own)| Some((member.to_string(), own.node?.uuid))).collect()
}

on_engines!(
    [sqlite, postgres, mariadb_only],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_binding_by_name_is_kept_unless_a_project_has_the_node(lab: SharedLab) {
        Store::upgrade_to(&lab.config, Some(5)).await.unwrap();
        namesakes(&lab, 1, "free", "NULL, NULL").await;
        namesakes(&lab, 2, "leased", "NULL, 'shop'").await;
        namesakes(&lab, 3, "owned", "'shop', NULL").await;
        let store = lab.store().await;
        assert_eq!(bindings(&store).await, [("free".to_owned(), node(1))]);

        let leader = lead(&store).await;
        let members = ["free", "leased", "owned"].map(MemberName::from).into();
        let created = leader.ensure_nodes(&members).await.unwrap();
        let names: Vec<_> = created.iter().filter_map(|node| node.name.as_deref()).collect();
        assert_eq!(names, ["member-leased", "member-owned"]);

        commit(&leader, Write::NodeBindings(vec![("owned".into(), Some(uuid(3).to_uuid()))])).await;
        assert!(bindings(&store).await.contains(&("owned".to_owned(), node(3))));
    }
);

on_engines!(
    [sqlite, postgres, mariadb_only],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn the_upgrade_ends_no_power_lock(lab: SharedLab) {
        Store::upgrade_to(&lab.config, Some(5)).await.unwrap();
        namesakes(&lab, 1, "owned", "'shop', NULL").await;
        lab.sql(
            "INSERT INTO node_maintenance (uuid, node_id, type, scope, asserted_by, asserted_by_project, asserted_at) \
             SELECT uuid, id, 'power_lock', 'system', 'anna', '', '2026-01-03 00:00:00.000000' FROM nodes",
        )
        .await;
        let refusal = Store::upgrade(&lab.config).await.unwrap_err().to_string();
        assert!(
            refusal.contains("would end a power lock of owned") && refusal.contains(&node(1)),
            "{refusal}"
        );
        assert_eq!(lab.texts("SELECT name FROM apelora_leader_lease").await, ["supervisor"]);

        lab.sql("DELETE FROM node_maintenance").await;
        assert!(Store::upgrade(&lab.config).await.unwrap().usable);
    }
);

on_engines!(
    [sqlite, postgres, mariadb_only],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_restart_that_gave_up_before_schema_9_is_settled_once_its_member_was_back(lab: SharedLab) {
        Store::upgrade_to(&lab.config, Some(8)).await.unwrap();
        namesakes(&lab, 1, "a", "NULL, NULL").await;
        for (name, incarnation, step) in
            [("back", 0, "gave_up"), ("down", 1, "gave_up"), ("lost", 0, "proof_lost")]
        {
            lab.sql(&format!(
                "INSERT INTO apelora_recovery (id, member, incarnation, project, instance, target, start, step, \
                 attempts, detail, created_at, updated_at) \
                 VALUES ('{name}', 'a', {incarnation}, 'default', '{name}', 'b', TRUE, '{step}', 0, '', 1, 1)"
            ))
            .await;
        }
        Store::upgrade(&lab.config).await.unwrap();
        assert_eq!(lab.texts("SELECT instance FROM apelora_recovery WHERE settled").await, ["back"]);
        let tried = lab.texts("SELECT tried FROM apelora_recovery WHERE instance <> 'back'").await;
        assert_eq!(tried, [r#"["b"]"#; 2]);
    }
);

async fn check_lost_binding(lab: SharedLab, was_used_by_name: bool) {
    Store::upgrade_to(&lab.config, Some(12)).await.unwrap();
    for (number, name) in (1..).zip(["lost", "moved", "newer", "taken", "mapped"]) {
        namesakes(&lab, number, name, "NULL, NULL").await;
    }
    let created = if was_used_by_name { "2026-01-01 00:00:00" } else { "2026-02-01 00:00:00" };
    lab.sql(&format!(
        "UPDATE apelora_migration SET applied_at = '{created}.000000' WHERE version < 6; \
         UPDATE apelora_migration SET applied_at = '2026-02-01 00:00:01.000000' WHERE version = 6; \
         UPDATE apelora_leader_lease SET cluster = 'c'; \
         UPDATE nodes SET created_at = '2026-03-01 00:00:00.000000' WHERE name = 'newer'; \
         UPDATE apelora_member SET hardware_uuid = '{}' WHERE member = 'lost'; \
         UPDATE apelora_member SET hardware_uuid = '{}' WHERE member = 'moved'; \
         UPDATE apelora_member SET node_uuid = '{}' WHERE member = 'mapped'",
        node(9),
        node(5),
        node(4),
    ))
    .await;
    let store = lab.store().await;
    let mut expected = vec![("mapped".to_owned(), node(4)), ("moved".to_owned(), node(5))];
    if was_used_by_name {
        expected.insert(0, ("lost".to_owned(), node(1)));
        assert_eq!(lead(&store).await.ensure_nodes(&["lost".into()].into()).await.unwrap(), []);
    }
    assert_eq!(bindings(&store).await, expected);
}

on_engines!(
    [sqlite, postgres, mariadb_only],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_binding_that_an_earlier_upgrade_lost_comes_back_unless_there_is_a_newer_one(lab: SharedLab) {
        let engine = lab.engine;
        check_lost_binding(lab, true).await;
        on_engine(engine, |lab| check_lost_binding(lab, false)).await;
    }
);

on_engines!(
    [mariadb_only],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn in_ironics_table_the_exact_name_binds_and_can_be_locked(lab: SharedLab) {
        lab.sql("ALTER DATABASE CHARACTER SET utf8mb3 COLLATE utf8mb3_general_ci").await;
        lab.sql(&ironic_schema(lab.engine)).await;
        lab.sql("INSERT INTO alembic_version VALUES ('9fb44677ef15')").await;
        Store::upgrade_to(&lab.config, Some(5)).await.unwrap();
        namesakes(&lab, 1, "a", "NULL, NULL").await;
        namesakes(&lab, 2, "b", "NULL, NULL").await;
        lab.sql("UPDATE nodes SET name = 'B' WHERE name = 'b'").await;
        // No worker keeps a node in Ironic's database, so this member has only its former one.
        Store::upgrade_to(&lab.config, Some(12)).await.unwrap();
        lab.sql(&format!(
            "UPDATE apelora_migration SET applied_at = '2026-01-01 00:00:00' WHERE version < 6; \
             UPDATE apelora_member SET hardware_uuid = '{}' WHERE member = 'a'",
            node(9)
        ))
        .await;
        let store = lab.store().await;
        assert_eq!(bindings(&store).await, [("a".to_owned(), node(1))]);
        let columns =
            [NodeColumn::Id, NodeColumn::Uuid, NodeColumn::Name, NodeColumn::Owner, NodeColumn::Lessee];
        for (number, refusing) in [(1, None), (2, Some("b".into()))] {
            let row = store.node(&by_uuid(&node(number)), &columns).await.unwrap().unwrap();
            assert_eq!(
                store.unbound_namesake(&row).await.unwrap(),
                refusing,
                "a power lock on node {number}"
            );
        }
    }
);

on_engines!(
    [sqlite, postgres, mariadb_only],
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_fault_entry_outlives_a_lapsed_proof_and_ends_with_the_return(lab: SharedLab) {
        Store::upgrade_to(&lab.config, Some(5)).await.unwrap();
        namesakes(&lab, 1, "a", "NULL, NULL").await;
        let store = lab.store().await;
        let leader = lead(&store).await;
        fail_member(&leader, "a").await;
        commit(&leader, watched("a", 1)).await;
        let faulty = async || lab.texts("SELECT name FROM nodes WHERE fault IS NOT NULL").await;

        let unwatched = Observation { member: "a".into(), state: ObservedMember::Unwatched(None) };
        commit(&leader, Write::Observed(vec![unwatched.clone()])).await;
        assert!(!store.stored_members().await.unwrap()[0].row.is_proven_off());
        assert_eq!(faulty().await, ["a"]);
        let actions =
            lab.texts("SELECT action FROM apelora_audit WHERE action LIKE 'cluster.%' ORDER BY seq").await;
        assert_eq!(actions, ["cluster.member.fenced", "cluster.member.proof_lapsed"]);

        commit(&leader, watched("a", 2)).await;
        let extra = lab.texts("SELECT extra FROM node_maintenance").await;
        assert!(matches!(&extra[..], [one] if one.contains(r#""incarnation": 2"#)), "{extra:?}");
        let named =
            "SELECT COUNT(*) FROM apelora_audit WHERE action = 'cluster.member.fenced' AND node_name = 'a'";
        assert_eq!(lab.number(named).await, 2);
        commit(&leader, Write::Observed(vec![unwatched])).await;

        // The member gets another node before it is proven off again.
        lab.sql("UPDATE nodes SET owner = 'shop'").await;
        assert_eq!(leader.ensure_nodes(&["a".into()].into()).await.unwrap().len(), 1);
        commit(&leader, watched("a", 3)).await;
        assert_eq!(faulty().await, ["a"]);
        commit(&leader, online("a")).await;
        assert_eq!(faulty().await, [""; 0]);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_member_of_an_older_program_needs_no_hardware_answer_and_a_new_one_does(lab: SharedLab) {
        Store::upgrade_to(&lab.config, Some(14)).await.unwrap();
        namesakes(&lab, 1, "old", "NULL, NULL").await;
        let store = lab.store().await;
        let leader = lead(&store).await;
        for member in ["old", "new"] {
            fail_member(&leader, member).await;
        }
        let members = store.persisted(&config()).await.unwrap().members;
        let has_answer = |member: &str| members[&MemberName::from(member)].has_hardware_answer;
        assert_eq!((has_answer("old"), has_answer("new")), (true, false));
    }
);
