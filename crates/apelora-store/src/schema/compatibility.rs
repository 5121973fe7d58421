//! Whether this program can use a database, judged by the migrations that the database records.

use sea_query::{Expr, ExprTrait, Query};

use super::ironic_database;
use super::migrations::{CHECKSUMS_SINCE, LATEST, MIGRATIONS};
use super::table_sql::{ColumnDef, add_column};
use crate::engine::{Conn, DbError};
use crate::node_column::SqlType::{Int, Varchar};
use crate::{CellKind, ConnectError, Engine, SchemaStatus};

const TABLE: &str = "apelora_migration";

/// The version that a database has while it is the target of a copy. No program can use it.
pub(crate) const UNFINISHED_COPY: u32 = 999_999;

/// Returns the statements of migration 13 that extend the table of migrations.
pub(super) fn add_columns(engine: Engine) -> Vec<String> {
    let columns = [ColumnDef::nullable("usable_from", Int), ColumnDef::nullable("checksum", Varchar(64))];
    columns.iter().map(|column| add_column(engine, TABLE, column)).collect()
}

/// A row of the table of migrations.
struct Applied {
    version: u64,
    /// The oldest program that the migration allows.
    usable_from: u64,
    checksum: Option<String>,
}

/// Reads the schema version, which is 0 without a schema.
pub(super) async fn current(conn: &mut Conn) -> Result<u32, DbError> {
    if !ironic_database::has_table(conn, TABLE).await? {
        return Ok(0);
    }
    let mut last = Query::select();
    last.column("version").from(TABLE).order_by("version", sea_query::Order::Desc).limit(1);
    let versions = conn.fetch_ints(TABLE, &last).await?;
    Ok(versions.first().map_or(0, |version| u32::try_from(*version).unwrap_or(u32::MAX)))
}

async fn applied(conn: &mut Conn) -> Result<Vec<Applied>, DbError> {
    let select =
        Query::select().columns(["version", "additive", "usable_from", "checksum"]).from(TABLE).take();
    let kinds = [CellKind::Int, CellKind::Bool, CellKind::Int, CellKind::Text];
    let rows = conn.fetch_rows(TABLE, &select, &kinds).await?;
    rows.map(|mut row| {
        let (version, is_additive) = (row.count()?, row.bool());
        let usable_from = row.opt_count().unwrap_or(if is_additive { 0 } else { version });
        Ok(Applied { version, usable_from, checksum: row.opt_text() })
    })
    .collect()
}

/// Compares the database's migrations with this program's.
pub(crate) async fn status(conn: &mut Conn) -> Result<SchemaStatus, DbError> {
    let found = current(conn).await?;
    let applied = if found >= CHECKSUMS_SINCE { applied(conn).await? } else { Vec::new() };
    let altered = MIGRATIONS.iter().find(|migration| {
        let row = applied.iter().find(|row| row.version == u64::from(migration.version));
        row.and_then(|row| row.checksum.as_ref()).is_some_and(|stored| *stored != migration.checksum())
    });
    let altered = altered.map(|migration| migration.version);
    let usable = found >= LATEST
        && altered.is_none()
        && applied.iter().all(|row| row.usable_from <= u64::from(LATEST));
    let backfill_due = usable && backfill_due(conn).await?;
    let adopted = ironic_database::revision(conn).await?.is_some();
    Ok(SchemaStatus { current: found, required: LATEST, usable, adopted, backfill_due, altered })
}

async fn backfill_due(conn: &mut Conn) -> Result<bool, DbError> {
    let mut due = Query::select();
    due.expr(Expr::col("id").count()).from("apelora_pin");
    due.and_where(Expr::col("backfills_done").lt(Expr::col("backfills_wanted")));
    Ok(conn.fetch_ints("apelora_pin", &due).await? == [1])
}

impl SchemaStatus {
    /// The status of a database that does not exist yet.
    pub(crate) const fn empty() -> Self {
        Self {
            current: 0,
            required: LATEST,
            usable: false,
            adopted: false,
            backfill_due: false,
            altered: None,
        }
    }

    /// Whether a copy into this database has begun, and is not verified yet.
    pub const fn is_unfinished_copy(&self) -> bool {
        self.current == UNFINISHED_COPY
    }

    /// Fails if the database is an unfinished copy, or was built by other statements than this program's.
    pub(super) fn check_origin(&self, database: &str) -> Result<(), ConnectError> {
        if self.is_unfinished_copy() {
            return Err(ConnectError::Schema(format!(
                "the database {database} is an unfinished copy. Run `apelora db copy` again, from the same source"
            )));
        }
        let Some(version) = self.altered else { return Ok(()) };
        Err(ConnectError::Schema(format!(
            "migration {version} of the database {database} has another checksum than this program's, so its tables \
             may differ. Run the build of apelora that applied it, or restore a backup from before that upgrade"
        )))
    }

    /// Fails if this program cannot use the schema. The error tells the operator what to do.
    pub(crate) fn check(&self, database: &str) -> Result<(), ConnectError> {
        self.check_origin(database)?;
        let Self { current: found, required: wanted, usable, adopted, .. } = self;
        if *usable {
            return Ok(());
        }
        Err(ConnectError::Schema(match found {
            0 if *adopted => format!(
                "the database {database} of an Ironic has no tables of Apelora. If that Ironic keeps running, run: apelora \
                 adopt. If Apelora replaces it, run: apelora db upgrade"
            ),
            0 => format!("the database {database} has no schema yet. Run: apelora db upgrade"),
            older if older < wanted => format!(
                "the database {database} has schema version {found}, this program needs {wanted}. \
                 Run: apelora db upgrade"
            ),
            _ => format!(
                "the database {database} has schema version {found}, newer than the {wanted} of this program, \
                 and it does not allow so old a program. Run a newer apelora"
            ),
        }))
    }
}
