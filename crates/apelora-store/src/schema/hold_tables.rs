//! The columns that give a hold its reference and its end, and the table of planned windows.

use super::core_tables;
use super::table_sql::{AutoIncrementKey, ColumnDef, DefaultValue, TableDef, add_column, create_index};
use crate::Engine;
use crate::node_column::SqlType::{Bool, DateTime, Int, Text, Varchar};

const ENTRIES: &str = "node_maintenance";
const OLD_KEY: &str = "uniq_node_maintenance0node_id0type0scope0asserted_by_project";

/// Adds `reference` and `holder` to the unique key of entries, and what scheduled windows need.
pub(super) fn add_references_and_windows(engine: Engine) -> Vec<String> {
    let mut statements: Vec<_> = new_columns().iter().map(|new| add_column(engine, ENTRIES, new)).collect();
    if engine == Engine::Sqlite {
        statements.extend(rebuild_without_old_key());
    }
    statements.extend([
        format!("UPDATE {ENTRIES} SET holder = asserted_by WHERE type = 'power_lock' AND scope = 'system'"),
        format!(
            "CREATE UNIQUE INDEX IF NOT EXISTS uniq_node_maintenance0node_id0reference0holder ON {ENTRIES} \
             (node_id, type, scope, asserted_by_project, reference, holder)"
        ),
        create_index(engine, ENTRIES, "node_maintenance_ends_at_idx", &["ends_at"]),
    ]);
    statements.extend(match engine {
        Engine::Sqlite => None,
        Engine::Postgres => Some(format!("ALTER TABLE {ENTRIES} DROP CONSTRAINT IF EXISTS {OLD_KEY}")),
        Engine::MariaDb => Some(format!("DROP INDEX IF EXISTS {OLD_KEY} ON {ENTRIES}")),
    });
    statements.extend(window().create_statements(engine));
    statements
}

fn new_columns() -> [ColumnDef; 3] {
    let empty_by_default = |name, sql_type| ColumnDef {
        default: Some(DefaultValue::Text("")),
        ..ColumnDef::new(name, sql_type)
    };
    [
        empty_by_default("reference", Varchar(128)),
        // The author of a power lock, of which each person has their own.
        empty_by_default("holder", Varchar(255)),
        // When a window ends. It repeats `extra.until`, so that an index finds what is due.
        ColumnDef::nullable("ends_at", DateTime),
    ]
}

/// Returns the statements that create the table anew, because SQLite cannot drop a constraint.
///
/// They copy the rows out and back instead of renaming a table, which would rewrite or break the triggers on
/// `nodes`. Entries of nodes that no longer exist are left out: the foreign key would refuse them.
fn rebuild_without_old_key() -> Vec<String> {
    let mut table = core_tables::node_maintenance();
    table.unique = &[("uniq_node_maintenance0uuid", &["uuid"])];
    table.columns.push(ColumnDef::nullable("flag_cleared", Bool));
    table.columns.extend(new_columns());
    let columns =
        table.columns.iter().fold("id".to_owned(), |list, column| format!("{list}, {}", column.name));
    let mut statements = vec![
        format!("CREATE TABLE apelora_entry_copy AS SELECT * FROM {ENTRIES}"),
        format!("DROP TABLE {ENTRIES}"),
    ];
    statements.extend(table.create_statements(Engine::Sqlite));
    statements.extend([
        format!(
            "INSERT INTO {ENTRIES} ({columns}) SELECT {columns} FROM apelora_entry_copy \
             WHERE node_id IN (SELECT id FROM nodes)"
        ),
        "DROP TABLE apelora_entry_copy".to_owned(),
    ]);
    statements
}

/// The windows that have not started.
///
/// It has no foreign key, so a window outlives its node, and is audited as missed once it is due.
fn window() -> TableDef {
    TableDef {
        name: "apelora_window",
        key: Some(AutoIncrementKey { name: "id", is_64_bit: true, never_reused: true }),
        columns: vec![
            ColumnDef::new("uuid", Varchar(36)),
            ColumnDef::new("node_id", Int),
            ColumnDef::new("node_uuid", Varchar(36)),
            ColumnDef::nullable("node_name", Varchar(255)),
            ColumnDef::new("starts_at", DateTime),
            ColumnDef::new("type", Varchar(64)),
            ColumnDef::nullable("reason", Text),
            ColumnDef::new("scope", Varchar(64)),
            ColumnDef::new("asserted_by", Varchar(255)),
            ColumnDef::new("asserted_by_project", Varchar(255)),
            ColumnDef::new("asserted_at", DateTime),
            ColumnDef::nullable("extra", Text),
            ColumnDef::new("reference", Varchar(128)),
        ],
        unique: &[("uniq_apelora_window0uuid", &["uuid"])],
        indexes: &[
            ("apelora_window_node_id_idx", &["node_id"]),
            ("apelora_window_starts_at_idx", &["starts_at"]),
        ],
        ..TableDef::default()
    }
}
