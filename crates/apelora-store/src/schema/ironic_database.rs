//! Adopted databases: those in which Ironic created the `nodes` table.

use sea_query::{Expr, ExprTrait, Query};

use super::core_tables;
use crate::engine::{Conn, DbError, Sql};
use crate::{ConnectError, Engine};

/// The revision of Ironic's schema that this program was tested with.
const KNOWN_REVISION: &str = "9fb44677ef15";

/// Whether Apelora was tested with the given `revision` of Ironic's schema.
pub(crate) fn is_known_revision(revision: &str) -> bool {
    revision == KNOWN_REVISION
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

/// Fails if the database's tables lack a column that Apelora uses.
///
/// An unknown revision of Ironic's schema only causes a warning, because new revisions usually just add
/// columns.
pub(crate) async fn check_columns(conn: &mut Conn, database: &str) -> Result<(), ConnectError> {
    let revision = revision(conn).await?;
    for table in [core_tables::nodes(), core_tables::node_history()] {
        if !has_table(conn, table.name).await? {
            continue;
        }
        let existing = columns(conn, table.name).await?;
        let missing: Vec<&str> =
            table.columns.iter().map(|c| c.name).filter(|c| !existing.iter().any(|t| t == c)).collect();
        if !missing.is_empty() {
            let owner = match &revision {
                Some(revision) => format!("It belongs to an Ironic at schema revision {revision}"),
                None => "It is not one that this program knows".to_owned(),
            };
            return Err(ConnectError::Schema(format!(
                "the table {} of the database {database} lacks the columns {}. {owner}. Use a version of Apelora that \
                 knows this schema, or another database; Ironic's schema {KNOWN_REVISION} fits",
                table.name,
                missing.join(", "),
            )));
        }
    }
    if let Some(revision) = revision.filter(|revision| !is_known_revision(revision)) {
        tracing::warn!(
            revision,
            "Apelora was not tested with this revision of Ironic's schema, but all columns that it uses exist; starting"
        );
    }
    Ok(())
}

pub(super) async fn has_table(conn: &mut Conn, name: &str) -> Result<bool, DbError> {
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

async fn columns(conn: &mut Conn, table: &str) -> Result<Vec<String>, DbError> {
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
