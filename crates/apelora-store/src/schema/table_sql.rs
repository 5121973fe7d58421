//! Generates the SQL that creates tables, indexes and columns. Every statement is idempotent.

use crate::Engine;
use crate::node_column::SqlType;

/// The definition of a table, the same for all engines.
#[derive(Default)]
pub(super) struct TableDef {
    pub(super) name: &'static str,
    /// The auto-increment primary key, if the table has one.
    pub(super) key: Option<AutoIncrementKey>,
    pub(super) columns: Vec<ColumnDef>,
    pub(super) primary_key: Option<&'static str>,
    pub(super) unique: &'static [(&'static str, &'static [&'static str])],
    pub(super) foreign_key: Option<ForeignKey>,
    pub(super) indexes: &'static [(&'static str, &'static [&'static str])],
}

pub(super) struct ColumnDef {
    pub(super) name: &'static str,
    pub(super) sql_type: SqlType,
    pub(super) nullable: bool,
    pub(super) default: Option<DefaultValue>,
}

pub(super) enum DefaultValue {
    False,
    Text(&'static str),
}

/// A table's auto-incrementing primary key.
pub(super) struct AutoIncrementKey {
    pub(super) name: &'static str,
    pub(super) is_64_bit: bool,
    /// Whether SQLite must never reuse the key of a deleted row. Ironic's tables allow reuse.
    pub(super) never_reused: bool,
}

/// A foreign key to `nodes.id`.
pub(super) struct ForeignKey {
    pub(super) column: &'static str,
    pub(super) cascade: bool,
}

impl ColumnDef {
    pub(super) const fn new(name: &'static str, sql_type: SqlType) -> Self {
        Self { name, sql_type, nullable: false, default: None }
    }

    pub(super) const fn nullable(name: &'static str, sql_type: SqlType) -> Self {
        Self { name, sql_type, nullable: true, default: None }
    }
}

impl TableDef {
    /// Returns the statements that create the table and its indexes if they are missing.
    pub(super) fn create_statements(&self, engine: Engine) -> Vec<String> {
        let mut statements = vec![self.create(engine)];
        statements.extend(
            self.indexes.iter().map(|(name, columns)| create_index(engine, self.name, name, columns)),
        );
        statements
    }

    fn create(&self, engine: Engine) -> String {
        let mut parts = Vec::new();
        if let Some(key) = &self.key {
            parts.push(auto_increment_column(engine, key));
        }
        parts.extend(self.columns.iter().map(|column| self::column(engine, column)));
        if engine == Engine::MariaDb
            && let Some(key) = &self.key
        {
            parts.push(format!("PRIMARY KEY ({})", quote(engine, key.name)));
        }
        if let Some(key) = self.primary_key {
            parts.push(format!("PRIMARY KEY ({})", quote(engine, key)));
        }
        for (name, columns) in self.unique {
            parts.push(format!(
                "CONSTRAINT {} UNIQUE ({})",
                quote(engine, name),
                quote_list(engine, columns)
            ));
        }
        if let Some(key) = &self.foreign_key {
            let cascade = if key.cascade { " ON DELETE CASCADE" } else { "" };
            parts.push(format!(
                "FOREIGN KEY ({}) REFERENCES {} ({}){cascade}",
                quote(engine, key.column),
                quote(engine, "nodes"),
                quote(engine, "id"),
            ));
        }
        format!(
            "CREATE TABLE IF NOT EXISTS {} (\n  {}\n){}",
            quote(engine, self.name),
            parts.join(",\n  "),
            // Exact comparison, as on the other engines: case, accents and trailing spaces count.
            if engine == Engine::MariaDb {
                " ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_nopad_bin"
            } else {
                ""
            },
        )
    }
}

/// Returns the statements that create `tables` and their indexes if they are missing.
pub(super) fn create_tables(engine: Engine, tables: &[TableDef]) -> Vec<String> {
    tables.iter().flat_map(|table| table.create_statements(engine)).collect()
}

/// Returns the name of the table that `statement` creates, if it comes from [`TableDef::create_statements`].
pub(super) fn created_table(statement: &str) -> Option<&str> {
    let (name, _) = statement.strip_prefix("CREATE TABLE IF NOT EXISTS ")?.split_once(' ')?;
    Some(name.trim_matches(['`', '"']))
}

/// Returns the statement that creates an index if it is missing.
pub(super) fn create_index(engine: Engine, table: &str, name: &str, columns: &[&str]) -> String {
    let columns = quote_list(engine, columns);
    format!("CREATE INDEX IF NOT EXISTS {} ON {} ({columns})", quote(engine, name), quote(engine, table))
}

/// Returns the statement that adds a column if it is missing.
///
/// SQLite has no `ADD COLUMN IF NOT EXISTS`; there, the upgrade ignores the "duplicate column" error.
pub(super) fn add_column(engine: Engine, table: &str, new: &ColumnDef) -> String {
    let if_not_exists = if engine == Engine::Sqlite { "" } else { "IF NOT EXISTS " };
    format!("ALTER TABLE {} ADD COLUMN {if_not_exists}{}", quote(engine, table), column(engine, new))
}

fn auto_increment_column(engine: Engine, key: &AutoIncrementKey) -> String {
    let name = quote(engine, key.name);
    match (engine, key.is_64_bit) {
        (Engine::Sqlite, _) if key.never_reused => format!("{name} INTEGER PRIMARY KEY AUTOINCREMENT"),
        (Engine::Sqlite, _) => format!("{name} INTEGER NOT NULL PRIMARY KEY"),
        (Engine::Postgres, false) => format!("{name} SERIAL PRIMARY KEY"),
        (Engine::Postgres, true) => format!("{name} BIGSERIAL PRIMARY KEY"),
        (Engine::MariaDb, false) => format!("{name} INT NOT NULL AUTO_INCREMENT"),
        (Engine::MariaDb, true) => format!("{name} BIGINT NOT NULL AUTO_INCREMENT"),
    }
}

fn column(engine: Engine, column: &ColumnDef) -> String {
    let default = match (&column.default, engine) {
        (None, _) => String::new(),
        (Some(DefaultValue::False), Engine::Postgres) => " DEFAULT FALSE".to_owned(),
        (Some(DefaultValue::False), _) => " DEFAULT 0".to_owned(),
        (Some(DefaultValue::Text(text)), _) => format!(" DEFAULT '{text}'"),
    };
    let nullable = if column.nullable { "" } else { " NOT NULL" };
    format!("{} {}{default}{nullable}", quote(engine, column.name), engine.type_name(column.sql_type))
}

fn quote_list(engine: Engine, columns: &[&str]) -> String {
    columns.iter().map(|c| quote(engine, c)).collect::<Vec<_>>().join(", ")
}

fn quote(engine: Engine, name: &str) -> String {
    let mark = engine.quote();
    format!("{mark}{name}{mark}")
}
