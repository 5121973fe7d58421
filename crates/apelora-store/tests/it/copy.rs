//! Tests the copy of a whole database to another engine.

use std::collections::BTreeMap;

use apelora_store::{CopyError, CopyProgress, CopyReport, Engine, Store};

use crate::lab::{Lab, SharedLab, make_node, on_engine, stamp};

/// Texts that fit into the shortest column, and that collations, padding or escaping could change.
const TEXTS: [&str; 4] = ["a", "A ", "é\u{1f4a5}\\''\"\r\n", "{\"b\": 1.0}"];

async fn copy(source: &Lab, target: &Lab) -> Result<CopyReport, CopyError> {
    Store::copy(&source.config, &target.config, &mut |_| ()).await
}

async fn refusal(source: &Lab, target: &Lab) -> String {
    copy(source, target).await.unwrap_err().to_string()
}

/// Creates an SQLite database that has the node n1.
async fn sqlite_source() -> Lab {
    let source = Lab::sqlite().await;
    let store = source.store().await;
    make_node(&store, "n1").await;
    store.close().await;
    source
}

/// Returns the tables of an SQLite file, as its own catalogue lists them.
async fn tables(lab: &Lab) -> Vec<String> {
    lab.texts(
        "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%' \
         AND name NOT LIKE 'apelora_migration%' ORDER BY name <> 'nodes', name",
    )
    .await
}

/// Gives every column of every table of an SQLite file values, so that a new migration is covered by itself.
async fn fill(lab: &Lab) {
    let mut statements = String::new();
    for table in tables(lab).await {
        let query = format!(
            "SELECT name || ' ' || type || ' ' || (\"notnull\" OR pk) FROM pragma_table_info('{table}')"
        );
        let columns = lab.texts(&query).await;
        statements.push_str(&format!("DELETE FROM {table};"));
        for (row, text) in TEXTS.iter().enumerate() {
            let value = |column: &String| match column.split(' ').collect::<Vec<_>>()[..] {
                [_, _, "0"] if row == 1 => "NULL".to_owned(),
                ["name", ..] if row == 0 && table == "apelora_leader_lease" => {
                    format!("'{}'", apelora_status::VERSION)
                }
                ["holder", ..] if row == 0 => "'00000000-0000-0000-0000-000000000001'".to_owned(),
                [_, "INTEGER", _] => (row * 7 + 1).to_string(),
                [_, "BOOLEAN", _] => (row % 2).to_string(),
                [_, "DATETIME", _] => format!("'2027-03-28 02:30:0{row}.000000'"),
                _ => format!("'{text}'"),
            };
            let values: Vec<_> = columns.iter().map(value).collect();
            statements.push_str(&format!("INSERT INTO {table} VALUES ({});", values.join(", ")));
        }
    }
    lab.sql(&statements).await;
    // More rows than a batch has, a row that is larger than a batch, and an id whose row is gone.
    lab.sql(
        "WITH RECURSIVE n(i) AS (SELECT 100 UNION ALL SELECT i + 1 FROM n WHERE i < 1300) \
         INSERT INTO apelora_hold_event SELECT i, 1796000000123456 + i, 'event ' || i FROM n; \
         DELETE FROM apelora_hold_event WHERE seq > 1200; \
         INSERT INTO apelora_fence_world VALUES ('B', hex(randomblob(600000)))",
    )
    .await;
}

/// Returns every value of an SQLite file as an SQL literal.
async fn dump(lab: &Lab) -> BTreeMap<String, Vec<String>> {
    let mut dump = BTreeMap::new();
    for table in tables(lab).await {
        let columns =
            lab.texts(&format!("SELECT 'quote(\"' || name || '\")' FROM pragma_table_info('{table}')")).await;
        let rows =
            lab.texts(&format!("SELECT {} FROM {table} ORDER BY 1", columns.join(" || ',' || "))).await;
        dump.insert(table, rows);
    }
    dump
}

/// Copies `source` to the first engine of `route`, that copy to the next, and so on.
async fn copy_along(source: &Lab, route: &[Engine], original: &BTreeMap<String, Vec<String>>) {
    let Some((engine, rest)) = route.split_first() else { return };
    on_engine(*engine, |target| async move {
        let report = copy(source, &target).await.unwrap();
        assert!(!report.was_equal && report.foreign_tables.is_empty());
        let counts = original.iter().map(|(table, rows)| (table.clone(), rows.len() as u64));
        assert_eq!(BTreeMap::from_iter(report.tables), counts.collect::<BTreeMap<_, _>>());
        assert!(copy(source, &target).await.unwrap().was_equal);
        if target.engine == Engine::Sqlite {
            assert!(dump(&target).await == *original, "from {}", source.engine);
        }
        Box::pin(copy_along(&target, rest, original)).await;
        target.sql("INSERT INTO apelora_hold_event (at, event) VALUES (1, 'new')").await;
        assert_eq!(target.number("SELECT MAX(seq) FROM apelora_hold_event").await, 1301);
    })
    .await;
}

/// Fills an SQLite database, and copies it along `route`. The routes of the three tests below contain each of the nine
/// pairs of engines once.
async fn check_route(route: &[Engine]) {
    let original = Lab::sqlite().await;
    Store::upgrade(&original.config).await.unwrap();
    fill(&original).await;
    let before = dump(&original).await;
    copy_along(&original, route, &before).await;
    assert!(dump(&original).await == before, "the source was changed");
}

#[tokio::test]
async fn every_value_and_counter_survives_every_pair_of_engines() {
    check_route(&[Engine::Sqlite]).await;
}

mod every_value_and_counter_survives_every_pair_of_engines {
    use apelora_store::Engine::{MariaDb, Postgres, Sqlite};

    use super::check_route;

    #[tokio::test]
    #[ignore = "needs a MariaDB server; scripts/test rust"]
    async fn on_mariadb() {
        check_route(&[MariaDb, MariaDb, Sqlite]).await;
    }

    #[tokio::test]
    #[ignore = "needs a PostgreSQL and a MariaDB server; scripts/test rust"]
    async fn on_postgres_and_mariadb() {
        check_route(&[Postgres, Postgres, MariaDb, Postgres, Sqlite]).await;
    }
}

on_every_engine!(
    #[tokio::test]
    async fn a_prepared_target_is_filled_and_works_and_one_with_data_is_refused(target: SharedLab) {
        let source = sqlite_source().await;
        let store = target.store().await;
        store.backfill(10, &mut stamp, &mut |_| ()).await.unwrap();
        store.close().await;
        source.sql("CREATE TABLE notes (id INTEGER)").await;
        assert_eq!(copy(&source, &target).await.unwrap().foreign_tables, ["notes"]);
        let store = Store::connect(&target.config).await.unwrap();
        make_node(&store, "n2").await;
        store.close().await;
        let refused = refusal(&source, &target).await;
        assert!(
            refused.contains("has rows in the table nodes") && refused.ends_with("Nothing was changed"),
            "{refused}"
        );
        assert_eq!(target.texts("SELECT name FROM nodes ORDER BY id").await, ["n1", "n2"]);
        assert!(Store::status(&target.config).await.unwrap().usable);
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_target_with_another_programs_table_gets_no_schema_but_half_a_schema_is_completed(
        target: SharedLab,
    ) {
        let source = sqlite_source().await;
        target.sql("CREATE TABLE invoices (id INTEGER)").await;
        assert!(refusal(&source, &target).await.contains("has the table invoices"));
        assert_eq!(Store::status(&target.config).await.unwrap().current, 0);
        target.sql("DROP TABLE invoices").await;
        Store::upgrade_to(&target.config, Some(4)).await.unwrap();
        copy(&source, &target).await.unwrap();
        assert_eq!(target.texts("SELECT name FROM nodes").await, ["n1"]);
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_source_that_is_in_use_or_ironics_or_newer_is_refused(source: SharedLab) {
        let target = source.sibling().await;
        let store = source.store().await;
        assert!(refusal(&source, &source).await.contains("the same database"));
        source.sql("UPDATE apelora_leader_lease SET host = 'h1', expires_at = 9000000000000000").await;
        assert!(refusal(&source, &target).await.contains("the worker on h1 holds the leader lease"));
        store.close().await;
        source
            .sql("INSERT INTO apelora_migration (version, name, additive, applied_at) SELECT 99, name, additive, applied_at FROM apelora_migration WHERE version = 2")
            .await;
        assert!(refusal(&source, &target).await.contains("would miss what is newer"));
        source.sql("CREATE TABLE alembic_version (version_num VARCHAR(32))").await;
        source.sql("INSERT INTO alembic_version VALUES ('9fb44677ef15')").await;
        assert!(refusal(&source, &target).await.contains("is Ironic's"));
        assert_eq!(Store::status(&target.config).await.unwrap().current, 0);
        target.remove().await;
    }
);

/// Copies, and runs `interfere` to its end as soon as the first rows are written or compared.
async fn copy_disturbed(
    source: &Lab,
    target: &Lab,
    when_verifying: bool,
    interfere: impl Future<Output = ()>,
) -> String {
    let (reached, mut wait) = tokio::sync::mpsc::unbounded_channel();
    let mut progress = |progress: CopyProgress| {
        if progress.is_verifying == when_verifying {
            reached.send(()).unwrap();
        }
    };
    let mut copy = Store::copy(&source.config, &target.config, &mut progress);
    // The copy pauses while it is not polled. It is then between two transactions, or about to begin one.
    tokio::select! {
        biased;
        _ = wait.recv() => interfere.await,
        result = &mut copy => panic!("{result:?}"),
    }
    copy.await.unwrap_err().to_string()
}

async fn assert_unusable(target: &Lab) {
    for error in
        [Store::connect(&target.config).await.unwrap_err(), Store::upgrade(&target.config).await.unwrap_err()]
    {
        assert!(error.to_string().contains("is an unfinished copy"), "{error}");
    }
}

on_every_engine!(
    #[tokio::test]
    async fn a_disturbed_copy_leaves_an_unusable_target_and_can_be_repeated(target: SharedLab) {
        let source = sqlite_source().await;
        let rename = async { _ = source.sql("UPDATE nodes SET name = 'renamed'").await };
        let failure = copy_disturbed(&source, &target, false, rename).await;
        assert!(failure.contains("the source changed"), "{failure}");
        assert_unusable(&target).await;

        let store = Store::connect(&source.config).await.unwrap();
        let failure =
            copy_disturbed(&source, &target, true, async { _ = make_node(&store, "n2").await }).await;
        assert!(failure.contains("the source changed"), "{failure}");
        store.close().await;

        let damage = async { _ = target.sql("UPDATE apelora_announcer SET version = 5").await };
        let failure = copy_disturbed(&source, &target, true, damage).await;
        assert!(
            failure.contains("apelora_announcer: in the row id = 1, version is 5 instead of 0"),
            "{failure}"
        );
        assert_unusable(&target).await;

        let second = async { _ = copy(&source, &target).await.unwrap() };
        let failure = copy_disturbed(&source, &target, true, second).await;
        assert!(failure.contains("another copy has taken over"), "{failure}");
        assert_eq!(target.texts("SELECT name FROM nodes ORDER BY id").await, ["renamed", "n2"]);
        assert!(Store::status(&target.config).await.unwrap().usable);
    }
);

on_every_engine!(
    #[tokio::test]
    async fn a_value_that_cannot_be_copied_is_named_by_table_and_row(target: SharedLab) {
        let source = sqlite_source().await;
        source.sql("INSERT INTO nodes (id, uuid) VALUES (7, 'seven'), (8, 'eight')").await;
        let mut cases = vec![("conductor_affinity", "'many'"), ("created_at", "'yesterday'")];
        cases.extend(match target.engine {
            Engine::Sqlite => vec![],
            Engine::Postgres => {
                vec![("description", "'a' || char(0) || 'b'"), ("name", "hex(zeroblob(200))")]
            }
            Engine::MariaDb => {
                vec![("created_at", "'2026-11-30 04:00:00.5'"), ("name", "hex(zeroblob(200))")]
            }
        });
        for (column, value) in cases {
            source.sql(&format!("UPDATE nodes SET {column} = {value} WHERE id = 7")).await;
            let failure = refusal(&source, &target).await;
            assert!(failure.contains("row id = 7") && failure.contains("table nodes"), "{value}: {failure}");
            assert!(!Store::status(&target.config).await.unwrap().usable, "{value}");
            source.sql(&format!("UPDATE nodes SET {column} = NULL")).await;
        }
        copy(&source, &target).await.unwrap();
        assert_eq!(target.number("SELECT COUNT(*) FROM nodes").await, 3);
    }
);
