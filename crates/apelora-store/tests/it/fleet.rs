//! Tests of listing and counting the entries of a large fleet.

use apelora_store::{Engine, EntryQuery, EntryWithNode, Store};

use crate::lab::{Lab, SharedLab, numbers};

/// Returns a page of entries, of which every one is accepted.
pub async fn all_entries(store: &Store, query: &EntryQuery) -> Vec<EntryWithNode> {
    accepted(store, query, |_| true).await.0
}

/// Returns the accepted entries, and how many were offered.
async fn accepted(
    store: &Store,
    query: &EntryQuery,
    is_wanted: impl Fn(&EntryWithNode) -> bool + Sync,
) -> (Vec<EntryWithNode>, usize) {
    let (mut entries, mut offered) = (Vec::new(), 0);
    let mut accept = |placed| {
        offered += 1;
        is_wanted(&placed).then(|| entries.push(placed)).is_some()
    };
    store.entries_of_all_nodes(query, &mut accept).await.unwrap();
    (entries, offered)
}

/// The number of a node, which is its name.
fn number(placed: &EntryWithNode) -> i64 {
    placed.node.name.as_ref().unwrap().parse().unwrap()
}

/// Inserts 13,000 nodes, of which every tenth has a hold. The holds have only three different times.
async fn seed(lab: &Lab) {
    let series = match lab.engine {
        Engine::Sqlite => {
            "(WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 13000) SELECT i FROM s) AS t"
        }
        Engine::Postgres => "generate_series(1, 13000) AS t(i)",
        Engine::MariaDb => &numbers(13_000),
    };
    let (uuid, time) = match lab.engine {
        Engine::MariaDb => ("concat(10000000 + i, '-0000-4000-8000-000000000000')", ""),
        Engine::Sqlite => ("(10000000 + i) || '-0000-4000-8000-000000000000'", ""),
        Engine::Postgres => ("(10000000 + i) || '-0000-4000-8000-000000000000'", "TIMESTAMP"),
    };
    lab.sql(&format!(
        "INSERT INTO nodes (id, uuid, name, maintenance, owner) \
         SELECT i, {uuid}, i, i % 10 = 0, CASE WHEN i % 70 = 0 THEN 'seventh' END FROM {series}"
    ))
    .await;
    lab.sql(&format!(
        "INSERT INTO node_maintenance (id, uuid, node_id, type, reference, scope, asserted_by, asserted_by_project, asserted_at) \
         SELECT id, uuid, id, CASE WHEN id % 20 = 0 THEN 'hardware_failure' ELSE 'operator_hold' END, \
         CASE WHEN id % 110 = 0 THEN 'CHG-11' ELSE '' END, 'system', CASE WHEN id % 130 = 0 THEN 'ada' ELSE 'bob' END, '', \
         CASE id % 3 WHEN 0 THEN {time} '2026-01-01 00:00:00.000000' WHEN 1 THEN {time} '2026-01-02 00:00:00.000000' \
         ELSE {time} '2026-01-03 00:00:00.000000' END FROM nodes WHERE maintenance"
    ))
    .await;
    // Servers update their statistics by themselves; SQLite does not.
    match lab.engine {
        Engine::Sqlite => 0,
        Engine::Postgres => lab.sql("ANALYZE").await,
        Engine::MariaDb => lab.sql("ANALYZE TABLE nodes, node_maintenance").await,
    };
}

/// Returns the numbers of the held nodes that `divisor` divides, in the order of the list.
fn multiples(divisor: i64) -> Vec<i64> {
    let mut numbers: Vec<_> = (1..=13_000).filter(|i| i % 10 == 0 && i % divisor == 0).collect();
    numbers.sort_by_key(|i| i % 3);
    numbers
}

on_every_engine!(
    #[tokio::test]
    async fn entries_are_offered_once_and_in_order_until_enough_are_accepted(lab: SharedLab) {
        let store = lab.store().await;
        seed(&lab).await;
        let numbers = |entries: &[EntryWithNode]| entries.iter().map(number).collect::<Vec<_>>();
        let all = EntryQuery { limit: 20_000, ..EntryQuery::default() };
        let text = |text: &str| Some(text.to_owned());
        for (query, divisor) in [
            (all.clone(), 1),
            (EntryQuery { entry_type: text("hardware_failure"), ..all.clone() }, 20),
            (EntryQuery { project: text("seventh"), ..all.clone() }, 7),
            (EntryQuery { reference: text("CHG-11"), ..all.clone() }, 11),
            (EntryQuery { author: text("ada"), ..all.clone() }, 13),
            (EntryQuery { author: text("ada"), project: text("seventh"), ..all.clone() }, 91),
        ] {
            assert_eq!(numbers(&all_entries(&store, &query).await), multiples(divisor), "{query:?}");
        }
        let (every, rare) = (multiples(1), multiples(170));
        for limit in [1, 40, 76, 600] {
            let mut query = EntryQuery { limit, ..EntryQuery::default() };
            let (mut found, mut offered) = (Vec::new(), 0);
            loop {
                let (page, count) = accepted(&store, &query, |placed| number(placed) % 170 == 0).await;
                offered += count;
                found.extend(numbers(&page));
                let Some(last) = page.get(limit as usize - 1) else { break };
                assert_eq!(page.len(), limit as usize);
                query.marker = Some(last.entry.uuid.to_string());
            }
            assert_eq!((&found, offered), (&rare, every.len()), "{limit}");
        }
        assert_eq!(all_entries(&store, &EntryQuery::default()).await, []);
    }
);

on_every_engine!(
    #[tokio::test]
    async fn holds_without_a_flag_are_counted_without_reading_all_nodes(lab: SharedLab) {
        let store = lab.store().await;
        seed(&lab).await;
        assert_eq!(store.count_holds_without_flag().await.unwrap(), 0);
        lab.sql("UPDATE nodes SET maintenance = FALSE WHERE id IN (10, 20)").await;
        lab.sql("UPDATE nodes SET maintenance = NULL WHERE id IN (30, 31)").await;
        lab.sql("UPDATE nodes SET maintenance = TRUE WHERE id = 32").await;
        // A node with two entries counts once.
        lab.sql("UPDATE node_maintenance SET node_id = 10 WHERE node_id = 40").await;
        assert_eq!(store.count_holds_without_flag().await.unwrap(), 3);
        let plan = store.explain_holds_without_flag().await.unwrap();
        assert!(plan.contains("apelora_nodes_maintenance_idx"), "{plan}");
        assert!(!plan.contains("SCAN nodes") && !plan.contains("Seq Scan on nodes"), "{plan}");
    }
);
