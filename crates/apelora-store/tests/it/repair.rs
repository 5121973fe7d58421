//! Tests of the repairs that Apelora makes while another service changes the same nodes.

use apelora_maintenance::{FaultKind, Operation};
use apelora_store::{BackfillReport, Engine, Store};
use time::Duration;
use tokio::task::JoinSet;

use crate::lab::{
    Lab, START, SharedLab, add, assert_invariants, by_uuid, make_node, numbers, operate, set, stamp_after,
    stamp_at, system,
};

async fn repair(store: &Store) -> BackfillReport {
    store.repair(&mut || stamp_after(1_000)).await.unwrap()
}

/// Creates a node and runs `operations` on it, one each second.
async fn make_node_after(store: &Store, name: &str, operations: &[Operation]) -> String {
    let uuid = make_node(store, name).await;
    for (i, operation) in operations.iter().enumerate() {
        operate(store, &uuid, operation, &system(), &stamp_after(i as i64)).await.unwrap();
    }
    uuid
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_change_by_another_service_is_found_and_repaired_once(lab: SharedLab) {
        let store = lab.store().await;
        let fault = || Operation::AssertFault {
            kind: FaultKind::PowerFailure,
            reason: Some("no answer".to_owned()),
            extra: serde_json::Map::default(),
        };
        let hold = || add("operator_hold", Some("Größe \u{1f600}: it's 100 %  "));
        let many = [set("a"), hold(), fault(), add("hardware_failure", None), add("power_lock", Some(""))];
        let long = "ü".repeat(30_000);
        // Create every kind of consistent node. None of them needs a repair.
        for (name, operations) in [
            ("free", vec![]),
            ("legacy", vec![set("HW_ERR: disk ")]),
            ("legacy without a reason", vec![Operation::SetFlag]),
            ("typed", vec![hold()]),
            ("fault", vec![fault()]),
            ("all", many.to_vec()),
            ("long", vec![add("operator_hold", Some(&long)), add("hardware_failure", Some(&long))]),
        ] {
            make_node_after(&store, name, &operations).await;
        }
        assert_eq!(repair(&store).await, BackfillReport::default(), "{}", lab.engine);

        for (name, change, types, reason) in [
            ("cleared", "maintenance = FALSE, maintenance_reason = NULL, fault = NULL", "operator_hold", "a"),
            ("null", "maintenance = NULL", "operator_hold", "a"),
            ("put", "maintenance_reason = 'keep out'", "operator_hold,legacy", "keep out"),
            (
                "put in other case",
                "maintenance_reason = 'OPERATOR_HOLD: A'",
                "operator_hold,legacy",
                "OPERATOR",
            ),
            ("put without a reason", "maintenance_reason = NULL", "operator_hold,legacy", "legacy"),
            ("failed", "fault = 'clean failure'", "operator_hold,fault", "fault"),
        ] {
            let uuid = make_node_after(&store, name, &[add("operator_hold", Some("a"))]).await;
            assert_eq!(lab.sql(&format!("UPDATE nodes SET {change} WHERE name = '{name}'")).await, 1);
            let report = repair(&store).await;
            assert_eq!((report.examined, report.reconciled), (1, 1), "{name} on {}", lab.engine);
            assert_eq!(repair(&store).await, BackfillReport::default(), "{name} again on {}", lab.engine);
            let node = store.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
            assert_invariants(&node);
            let found: Vec<_> = node.entries.iter().map(|e| e.entry_type.as_str()).collect();
            assert_eq!(found.join(","), types, "{name}");
            assert!(node.node.maintenance_reason.unwrap().contains(reason), "{name}");
        }
        for (name, first, change, left) in [
            ("set", None, "maintenance = TRUE, maintenance_reason = 'x'", 1),
            ("unset", Some(set("x")), "maintenance = FALSE, maintenance_reason = NULL", 0),
            ("recovered", Some(fault()), "maintenance = FALSE, maintenance_reason = NULL, fault = NULL", 0),
            ("other fault", Some(fault()), "fault = 'service failure'", 1),
        ] {
            let uuid = make_node_after(&store, name, first.as_slice()).await;
            assert_eq!(lab.sql(&format!("UPDATE nodes SET {change} WHERE name = '{name}'")).await, 1);
            assert_eq!(repair(&store).await.reconciled, 1, "{name} on {}", lab.engine);
            assert_eq!(repair(&store).await, BackfillReport::default(), "{name} again on {}", lab.engine);
            let node = store.entries(&by_uuid(&uuid)).await.unwrap().unwrap();
            assert_invariants(&node);
            assert_eq!(node.entries.len(), left, "{name}");
        }
        assert_eq!(store.health().flags_raised, 2);
        assert_eq!(store.count_holds_without_flag().await.unwrap(), 0);
    }
);

async fn records(lab: &Lab) -> (i64, i64) {
    let audit = "SELECT COUNT(*) FROM apelora_audit WHERE action = 'maintenance.reconciled'";
    (lab.number(audit).await, lab.number("SELECT COUNT(*) FROM node_history").await)
}

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_service_that_clears_the_flag_each_second_fills_no_table(lab: SharedLab) {
        let store = lab.store().await;
        let uuid = make_node_after(&store, "n1", &[add("operator_hold", Some("mine"))]).await;
        let mut at = START;
        let mut fight = async |times: i64| {
            for _ in 0..times {
                lab.sql("UPDATE nodes SET maintenance = FALSE, maintenance_reason = NULL").await;
                assert_eq!(store.count_holds_without_flag().await.unwrap(), 1);
                at += Duration::SECOND;
                let report = store.repair(&mut || stamp_at(at)).await.unwrap();
                assert_eq!(report.flags_raised, 1, "the hold stays in force");
            }
            at += Duration::DAY;
        };
        fight(40).await;
        let (audit, history) = records(&lab).await;
        assert_eq!((audit, history), (10, 1), "the history has the assertion only");
        fight(1).await;
        assert_eq!(records(&lab).await, (11, 1));
        let last = "SELECT summary FROM apelora_audit ORDER BY seq DESC LIMIT 1";
        let last = lab.texts(last).await.remove(0);
        assert!(last.contains("flag set again for operator_hold; 30 earlier repairs"), "{last}");
        assert_invariants(&store.entries(&by_uuid(&uuid)).await.unwrap().unwrap());
        assert_eq!(store.health().flags_raised, 41);
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn several_servers_repair_each_node_once(lab: SharedLab) {
        let stores = [lab.store().await, lab.store().await, lab.store().await];
        for i in 0..250 {
            make_node(&stores[0], &format!("n{i}")).await;
        }
        lab.sql("UPDATE nodes SET maintenance = TRUE, maintenance_reason = name").await;
        let mut tasks = JoinSet::new();
        for store in stores.clone() {
            tasks.spawn(async move { store.repair(&mut crate::lab::stamp).await.unwrap().legacy_made });
        }
        let mut repaired: u64 = tasks.join_all().await.iter().sum();
        // Nodes that another server had locked are left to the next repair run.
        repaired += stores[0].repair(&mut crate::lab::stamp).await.unwrap().legacy_made;
        assert_eq!(repaired, 250);
        assert_eq!(lab.number("SELECT COUNT(*) FROM apelora_audit").await, 250);
        assert_eq!(repair(&stores[1]).await, BackfillReport::default());
    }
);

on_every_engine!(
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_search_uses_indexes(lab: SharedLab) {
        let store = lab.store().await;
        let series = match lab.engine {
            Engine::Sqlite => {
                "(WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 5000) \
                               SELECT i FROM s) AS t"
            }
            Engine::Postgres => "generate_series(1, 5000) AS t(i)",
            Engine::MariaDb => &numbers(5_000),
        };
        lab.sql(&format!(
            "INSERT INTO nodes (uuid, driver, maintenance, conductor_group, protected, extra) \
             SELECT i, 'fake-hardware', FALSE, '', FALSE, '{}' FROM {series}",
            // Make the rows realistically wide, because databases scan small tables instead of using an
            // index.
            "x".repeat(1_000)
        ))
        .await;
        for i in 0..20 {
            make_node_after(&store, &format!("n{i}"), &[add("operator_hold", Some("a"))]).await;
        }
        match lab.engine {
            Engine::Sqlite => 0,
            Engine::Postgres => lab.sql("ANALYZE nodes; ANALYZE node_maintenance").await,
            Engine::MariaDb => lab.sql("ANALYZE TABLE nodes, node_maintenance").await,
        };
        let plan = store.explain_repair().await.unwrap();
        assert!(plan.contains("apelora_nodes_maintenance_idx"), "{}: {plan}", lab.engine);
        // Only the small table of entries may be scanned, never `nodes`.
        for scan in
            ["SCAN n\n", "Seq Scan on nodes", "\"table_name\": \"n\",\n          \"access_type\": \"ALL\""]
        {
            assert!(!plan.contains(scan), "{}: {plan}", lab.engine);
        }
        println!("{}: {plan}", lab.engine);
    }
);
