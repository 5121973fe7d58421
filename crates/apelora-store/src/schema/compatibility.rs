//! Whether this program can use a database, judged by its migrations and the version that it names.

use std::collections::BTreeMap;

use apelora_status::VERSION;
use sea_query::{Expr, ExprTrait, Query};

use super::migrations::{CHECKSUMS_SINCE, LATEST, MIGRATIONS, Migration, ONE_VERSION_SINCE};
use super::table_sql::{ColumnDef, add_column};
use super::{active_version, ironic_database};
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

/// Returns the first migration whose stored checksum differs from this program's.
async fn altered(conn: &mut Conn) -> Result<Option<u32>, DbError> {
    let select = Query::select().columns(["version", "checksum"]).from(TABLE).take();
    let rows = conn.fetch_rows(TABLE, &select, &[CellKind::Int, CellKind::Text]).await?;
    let stored: BTreeMap<u64, String> =
        rows.filter_map(|mut row| row.opt_count().zip(row.opt_text())).collect();
    let is_altered = |migration: &&Migration| {
        stored.get(&migration.version.into()).is_some_and(|checksum| *checksum != migration.checksum())
    };
    Ok(MIGRATIONS.iter().find(is_altered).map(|migration| migration.version))
}

/// Compares the database's migrations with this program's.
pub(crate) async fn status(conn: &mut Conn) -> Result<SchemaStatus, DbError> {
    let found = current(conn).await?;
    let altered = if found >= CHECKSUMS_SINCE { altered(conn).await? } else { None };
    let has_version = found >= ONE_VERSION_SINCE && found != UNFINISHED_COPY;
    let version = if has_version { active_version::read(conn).await? } else { None };
    let usable = found >= LATEST && altered.is_none() && version == Some(active_version::own_version());
    let backfill_due = usable && backfill_due(conn).await?;
    let adopted = ironic_database::revision(conn).await?.is_some();
    Ok(SchemaStatus { current: found, required: LATEST, usable, adopted, backfill_due, altered, version })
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
            version: None,
        }
    }

    /// Whether a copy into this database has begun, and is not verified yet.
    pub const fn is_unfinished_copy(&self) -> bool {
        self.current == UNFINISHED_COPY
    }

    /// Whether a newer version of Apelora has taken the database over.
    pub fn is_newer(&self) -> bool {
        self.version > Some(active_version::own_version())
    }

    /// Fails if the database is an unfinished copy, or was built by other statements than this program's.
    pub(crate) fn check_origin(&self, database: &str) -> Result<(), ConnectError> {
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
        let Self { current: found, required: wanted, .. } = self;
        Err(ConnectError::Schema(match &self.version {
            _ if self.usable => return Ok(()),
            _ if *found == 0 && self.adopted => format!(
                "the database {database} of an Ironic has no tables of Apelora. If that Ironic keeps running, run: apelora \
                 adopt. If Apelora replaces it, run: apelora db upgrade"
            ),
            _ if *found == 0 => format!("the database {database} has no schema yet. Run: apelora db upgrade"),
            Some(version) if self.is_newer() => format!(
                "the database {database} belongs to Apelora {version}, which is newer than this {VERSION}. Install that \
                 version, or restore a backup from before the upgrade"
            ),
            Some(version) if found >= wanted => format!(
                "the database {database} belongs to Apelora {version}, and this is {VERSION}. Run: apelora db upgrade"
            ),
            None if found >= wanted => {
                format!("the upgrade of the database {database} is unfinished. Run: apelora db upgrade")
            }
            _ => format!(
                "the database {database} has schema version {found}, this program needs {wanted}. Run: apelora db upgrade"
            ),
        }))
    }
}
