//! The columns of `nodes` and `node_history` that Ironic added after the oldest supported release.
//!
//! Apelora never adds them to Ironic's tables: Ironic's own migration would then fail. A column that is absent reads
//! as null and is left out of writes.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use sea_query::Expr;
use tokio::time::Instant;

use crate::engine::{Conn, DbError};
use crate::{Cell, NodeColumn, NodePatch, Unstorable, schema};

/// Table, column, and the first release of Ironic that has it. Source: Ironic's `db/sqlalchemy/models.py`.
const OPTIONAL: [(&str, &str, &str); 7] = [
    ("nodes", "disable_power_off", "27.0"),
    ("nodes", "instance_name", "33.0"),
    ("nodes", "health", "34.0"),
    ("node_history", "project", "38.0"),
    ("node_history", "state", "39.0"),
    ("node_history", "target_provision_state", "39.0"),
    ("node_history", "duration_seconds", "39.0"),
];

/// How long a column counts as absent before the database is asked again. Ironic may be upgraded at any time.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// Whether a supported release of Ironic lacks the column.
pub(crate) fn is_optional(table: &str, column: &str) -> bool {
    position(table, column).is_some()
}

fn position(table: &str, column: &str) -> Option<usize> {
    OPTIONAL.iter().position(|optional| (optional.0, optional.1) == (table, column))
}

/// The optional columns that a database lacks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AbsentColumns([bool; OPTIONAL.len()]);

impl AbsentColumns {
    /// Returns the columns that the database lacked at most [`RECHECK_AFTER`] ago.
    ///
    /// Once a database has them all, it is not asked again, because Ironic has no downgrade.
    pub(crate) async fn of(conn: &mut Conn) -> Result<Self, DbError> {
        match conn.column_cache().get() {
            Some(absent) => Ok(absent),
            None => Self::read(conn).await,
        }
    }

    async fn read(conn: &mut Conn) -> Result<Self, DbError> {
        let nodes = schema::columns(conn, "nodes").await?;
        let history = schema::columns(conn, "node_history").await?;
        let absent = Self(OPTIONAL.map(|(table, column, _)| {
            let existing = if table == "nodes" { &nodes } else { &history };
            !existing.iter().any(|name| name == column)
        }));
        conn.column_cache().set(absent);
        Ok(absent)
    }

    fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns the first release of Ironic that has the column, if the database lacks it.
    fn added_in(self, table: &str, column: &str) -> Option<&'static str> {
        if self.is_empty() {
            return None;
        }
        position(table, column).filter(|index| self.0[*index]).map(|index| OPTIONAL[index].2)
    }

    pub(crate) fn contains(self, table: &str, column: &str) -> bool {
        self.added_in(table, column).is_some()
    }

    /// Returns the expression that reads a column.
    pub(crate) fn expr(self, table: &str, column: &'static str) -> Expr {
        if self.contains(table, column) { Expr::cust("NULL") } else { Expr::col(column) }
    }

    /// Checks that no value of `patch` is lost if the absent columns are left out.
    ///
    /// # Errors
    /// Fails if the patch gives an absent column anything but its default, which is null or false.
    pub(crate) fn check(self, patch: &NodePatch) -> Result<(), Unstorable> {
        let lost = |(column, cell): &(NodeColumn, Cell)| {
            let release = self.added_in("nodes", column.name())?;
            let is_default = matches!(cell, Cell::Null | Cell::Bool(false));
            (!is_default).then_some(Unstorable::NoColumn { column: *column, release })
        };
        patch.cells().iter().find_map(lost).map_or(Ok(()), Err)
    }
}

/// What the connections to one database last found out about its columns.
#[derive(Debug, Default)]
pub(crate) struct ColumnCache(Mutex<Option<(AbsentColumns, Instant)>>);

impl ColumnCache {
    fn get(&self) -> Option<AbsentColumns> {
        let (absent, at) = (*self.0.lock().unwrap_or_else(PoisonError::into_inner))?;
        (absent.is_empty() || at.elapsed() < RECHECK_AFTER).then_some(absent)
    }

    fn set(&self, absent: AbsentColumns) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((absent, Instant::now()));
    }
}
