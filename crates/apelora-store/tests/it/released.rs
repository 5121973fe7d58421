//! Migrates the data of each release on each engine.
//!
//! The recordings in `tests/released` are SQLite dumps. `scripts/test released` checks their content after the upgrade,
//! so another engine only has to reach the same result.

use apelora_fencing::World;
use apelora_fencing::ids::RecordId;
use apelora_store::{Engine, Store};

use crate::lab::{Lab, SharedLab, data, on_engine};

/// Each release, and whether its last leader was in a dry run.
const RELEASES: [(&str, bool); 6] = [
    ("f7d42e4b", false),
    ("9cdbbd52", false),
    ("fe4947ef", true),
    ("404ce241", true),
    ("2c5cbf53", true),
    ("ca5b400f", true),
];

async fn recorded(release: &str) -> Lab {
    let lab = Lab::sqlite().await;
    let dump = std::fs::read_to_string(data(&format!("../released/{release}/database.sql"))).unwrap();
    lab.sql(&format!("PRAGMA foreign_keys = OFF; {dump}")).await;
    lab
}

/// Gives `target` the schema and the rows of the SQLite database `source`, without any newer migration.
async fn transfer(source: &Lab, target: &Lab) {
    let schema = source.number("SELECT MAX(version) FROM apelora_migration").await;
    Store::upgrade_to(&target.config, Some(schema.try_into().unwrap())).await.unwrap();
    let mut statements = Vec::new();
    if target.engine == Engine::MariaDb {
        statements.push("SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,STRICT_ALL_TABLES'".to_owned());
    }
    let tables = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%' \
                  AND name <> 'apelora_migration_lock' ORDER BY name <> 'nodes'";
    for table in source.texts(tables).await {
        let of_columns = |text: &str| format!("SELECT {text} FROM pragma_table_info('{table}')");
        let names = source.texts(&of_columns(r#"'"' || name || '"'"#)).await.join(", ");
        let literal = r#"IIF(type = 'BOOLEAN', 'CASE "' || name || '" WHEN 1 THEN ''TRUE'' WHEN 0 THEN ''FALSE'' ELSE ''NULL'' END',
                         'quote("' || name || '")')"#;
        let literals = source.texts(&of_columns(literal)).await.join(" || ', ' || ");
        let rows = source.texts(&format!("SELECT '(' || {literals} || ')' FROM {table}")).await;
        statements.push(format!("DELETE FROM {table}"));
        if !rows.is_empty() {
            statements.push(format!("INSERT INTO {table} ({names}) VALUES {}", rows.join(", ")));
        }
    }
    target.sql(&statements.join(";\n")).await;
}

#[tokio::test]
async fn a_dry_run_stays_one_and_the_input_of_each_decision_stays_readable() {
    let mut worlds = 0;
    for (release, is_dry_run) in RELEASES {
        let lab = recorded(release).await;
        let store = lab.store().await;
        assert_eq!(store.lease().await.unwrap().enabled == Some(false), is_dry_run, "{release}");
        for id in lab.texts("SELECT record_id FROM apelora_fence_world").await {
            let text = store.fence_record_world(RecordId(id.parse().unwrap())).await.unwrap().unwrap();
            serde_json::from_str::<World>(&text).unwrap();
            worlds += 1;
        }
    }
    assert!(worlds >= 4, "{worlds}");
}

on_engines!(
    [postgres, mariadb_only],
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_release_is_migrated_as_on_sqlite(lab: SharedLab) {
        for (release, _) in RELEASES {
            on_engine(lab.engine, |target| async move {
                let source = recorded(release).await;
                transfer(&source, &target).await;
                // `db upgrade` looks for a worker first.
                let before = Store::connect_to_any_version(&target.config).await.unwrap();
                assert!(!before.activity().await.unwrap().has_worker, "{release}");
                before.close().await;
                for lab in [&source, &*target] {
                    assert!(Store::upgrade(&lab.config).await.unwrap().usable, "{release}");
                }
                let compared = Store::copy(&source.config, &target.config, &mut |_| ()).await;
                assert!(compared.as_ref().is_ok_and(|report| report.was_equal), "{release}: {compared:?}");
            })
            .await;
        }
    }
);
