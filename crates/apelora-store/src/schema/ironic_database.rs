//! Adopted databases: those in which Ironic created the `nodes` table.

use sea_query::{Expr, ExprTrait, Query};

use super::{compatibility, core_tables, migrations};
use crate::engine::{Conn, DbError, Sql};
use crate::{ConnectError, Engine, optional_columns};

/// The revisions of Ironic's schema that Apelora supports, with the releases that have each.
///
/// Source: `db/sqlalchemy/alembic/versions` of these releases.
const REVISIONS: [(&str, &str); 12] = [
    ("01f21d5e5195", "24.1 (2024.1) to 26.0"),
    ("66bd9c5604d5", "26.1 (2024.2)"),
    ("6e9cf6acce0b", "27 or 28"),
    ("21c48150dea9", "29 (2025.1)"),
    ("1c14278d6e33", "30 or 31"),
    ("3ef27505c9fb", "32 (2025.2)"),
    ("15e9d00367b0", "33"),
    ("9f8c7d6e5b4a", "34"),
    ("2a3b4c5d6e7f", "35 (2026.1)"),
    ("e2d316b60d9e", "36 or 37"),
    ("16990309ad9d", "38"),
    ("9fb44677ef15", "39 (2026.2) or 40"),
];

/// The last revision that is too old (23.0 to 24.0), and the column of `nodes` that it added.
///
/// It has every column that Apelora needs, but `node_history.user` is too short for some of Keystone's ids.
const LAST_TOO_OLD: (&str, &str) = ("aa2384fee727", "service_step");

/// Returns the releases of Ironic whose schema has `revision`; `None` if it is not a supported one.
pub(crate) fn releases_of(revision: &str) -> Option<&'static str> {
    REVISIONS.iter().find(|(known, _)| *known == revision).map(|(_, releases)| *releases)
}

/// Ironic's tables that refer to a node. Their rows are deleted in this order, before the node.
const CHILD_TABLES: &[&str] = &[
    "node_traits",
    "node_tags",
    "bios_settings",
    "firmware_information",
    "node_inventory",
    "volume_connectors",
    "volume_targets",
    "ports",
    "portgroups",
];

/// Which of Ironic's node-related tables exist in this database.
#[derive(Debug, Clone, Default)]
pub(crate) struct AdoptedTables {
    /// Tables with a `node_id` column. Deleting a node first deletes its rows in these tables.
    pub(crate) children: Vec<&'static str>,
    /// Whether the `allocations` table exists. Deleting a node also deletes its allocations.
    pub(crate) allocations: bool,
}

/// Finds the tables of Ironic that exist in this database.
pub(crate) async fn adopted_tables(conn: &mut Conn) -> Result<AdoptedTables, DbError> {
    let existing = tables(conn).await?;
    let exists = |name: &str| existing.iter().any(|t| t == name);
    Ok(AdoptedTables {
        children: CHILD_TABLES.iter().copied().filter(|t| exists(t)).collect(),
        allocations: exists("allocations"),
    })
}

/// Reads the revision of Ironic's schema; `None` if Ironic did not create this database.
pub(crate) async fn revision(conn: &mut Conn) -> Result<Option<String>, DbError> {
    if !has_table(conn, "alembic_version").await? {
        return Ok(None);
    }
    let select = Query::select().column("version_num").from("alembic_version").limit(1).take();
    Ok(conn.fetch_texts(&select).await?.pop())
}

/// Reads the URL of the Ironic that manages the nodes; `None` if Apelora manages them itself.
pub(crate) async fn ironic_url(conn: &mut Conn) -> Result<Option<String>, DbError> {
    Ok(conn.fetch_texts(&Query::select().column("ironic_url").from("apelora_pin").take()).await?.pop())
}

/// Fails if Apelora cannot work with the tables that somebody else has created.
pub(crate) async fn check_tables(conn: &mut Conn, database: &str) -> Result<(), ConnectError> {
    let revision = revision(conn).await?;
    if let Some(revision) = &revision {
        let nodes = columns(conn, "nodes").await?;
        let has = |name: &str| nodes.iter().any(|column| column == name);
        if revision == LAST_TOO_OLD.0 || (has("provision_state") && !has(LAST_TOO_OLD.1)) {
            return Err(ConnectError::Schema(format!(
                "the database {database} belongs to an Ironic that is older than 2024.1 (schema revision \
                 {revision}). Apelora needs Ironic 2024.1 (24.1) or newer. Upgrade Ironic first"
            )));
        }
        if has_ironics_entry_table(conn).await? {
            return Err(ironics_entry_table_error(database));
        }
    }
    for table in [core_tables::nodes(), core_tables::node_history()] {
        let existing = columns(conn, table.name).await?;
        if existing.is_empty() {
            continue;
        }
        let needed =
            table.columns.iter().map(|c| c.name).filter(|c| !optional_columns::is_optional(table.name, c));
        let missing: Vec<&str> = needed.filter(|c| !existing.iter().any(|t| t == c)).collect();
        if !missing.is_empty() {
            let owner = match &revision {
                Some(revision) => format!("It belongs to an Ironic at schema revision {revision}"),
                None => "It is not one that this program knows".to_owned(),
            };
            return Err(ConnectError::Schema(format!(
                "the table {} of the database {database} lacks the columns {}. {owner}. Use a version of Apelora that \
                 knows this schema, or another database; this one works with Ironic 2024.1 (24.1) to 40",
                table.name,
                missing.join(", "),
            )));
        }
    }
    Ok(())
}

/// Logs a revision of Ironic's schema that Apelora does not know. New revisions usually just add columns.
pub(crate) async fn warn_of_unknown_revision(conn: &mut Conn) -> Result<(), DbError> {
    if let Some(revision) = revision(conn).await?.filter(|revision| releases_of(revision).is_none()) {
        tracing::warn!(
            revision,
            "Apelora was not tested with this revision of Ironic's schema, but all columns that it needs exist; starting"
        );
    }
    Ok(())
}

/// Whether there is a table `node_maintenance` that Apelora did not create.
///
/// Ironic plans a table of that name. Apelora's has the column `flag_cleared`, unless its schema is older than that
/// column, or the upgrade was interrupted. The table of migrations alone cannot tell: an interrupted removal has
/// dropped it, and on MariaDB an interrupted upgrade may not have recorded the table yet.
pub(crate) async fn has_ironics_entry_table(conn: &mut Conn) -> Result<bool, DbError> {
    // The order of these reads keeps the answer right while another process upgrades the schema.
    if !has_table(conn, "node_maintenance").await? {
        return Ok(false);
    }
    let is_early_form = if conn.engine() == Engine::MariaDb {
        // Ironic gives no table this collation.
        let query = format!(
            "SELECT table_name FROM information_schema.tables WHERE table_schema = database() \
             AND table_name = 'node_maintenance' AND table_collation = '{}'",
            conn.exact_collation()
        );
        !conn.fetch_texts(Sql::plain(query)).await?.is_empty()
    } else {
        let versions = migrations::ENTRIES_SINCE..migrations::REPAIRS_SINCE;
        versions.contains(&compatibility::current(conn).await?)
    };
    Ok(!is_early_form
        && !columns(conn, "node_maintenance").await?.iter().any(|column| column == "flag_cleared"))
}

pub(crate) fn ironics_entry_table_error(database: &str) -> ConnectError {
    ConnectError::Schema(format!(
        "the database {database} has a table node_maintenance that Apelora did not create, so this Ironic has typed \
         maintenance of its own. Apelora needs that name for its entries, and neither uses nor drops Ironic's table. \
         Use Ironic's own typed maintenance"
    ))
}

pub(crate) async fn has_table(conn: &mut Conn, name: &str) -> Result<bool, DbError> {
    Ok(tables(conn).await?.iter().any(|t| t == name))
}

pub(crate) async fn tables(conn: &mut Conn) -> Result<Vec<String>, DbError> {
    let mut select = Query::select();
    match conn.engine() {
        Engine::Sqlite => {
            select.column("name").from("sqlite_master").and_where(Expr::col("type").eq("table"));
        }
        Engine::Postgres => {
            select.expr(Expr::cust("table_name::text")).from(("information_schema", "tables"));
            select.and_where(Expr::cust("table_schema = current_schema()"));
        }
        Engine::MariaDb => {
            select.column("table_name").from(("information_schema", "tables"));
            select.and_where(Expr::cust("table_schema = database()"));
        }
    }
    conn.fetch_texts(&select).await
}

/// Returns the names of a table's columns; none if there is no such table.
pub(crate) async fn columns(conn: &mut Conn, table: &str) -> Result<Vec<String>, DbError> {
    let mut select = Query::select();
    match conn.engine() {
        Engine::Sqlite => {
            let sql = Sql::plain(format!("SELECT name FROM pragma_table_info('{table}')"));
            return conn.fetch_texts(sql).await;
        }
        Engine::Postgres => {
            select.expr(Expr::cust("column_name::text"));
            select.and_where(Expr::cust("table_schema = current_schema()"));
        }
        Engine::MariaDb => {
            select.column("column_name").and_where(Expr::cust("table_schema = database()"));
        }
    }
    select.from(("information_schema", "columns")).and_where(Expr::col("table_name").eq(table));
    conn.fetch_texts(&select).await
}
