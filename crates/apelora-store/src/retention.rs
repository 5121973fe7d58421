//! Deletes old rows of history, audit trail and change feed.

use std::convert::Infallible;

use time::PrimitiveDateTime;

use crate::engine::{Conn, DbError};
use crate::retry::{Abort, RetryableWrite};
use crate::table::{audit, change_feed, delete_oldest, history};

/// How much history of each node is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Number of newest records to keep for each node; 0 keeps all.
    pub max_entries: u32,
    /// Records younger than this many days are always kept.
    pub min_days: u32,
    /// Maximum number of records to delete in one transaction; 0 deletes nothing.
    pub batch: u32,
}

/// Deletes the oldest history records of one node.
pub(crate) struct DeleteHistory {
    pub(crate) node_id: i64,
    pub(crate) before: PrimitiveDateTime,
    pub(crate) limit: i64,
}

impl RetryableWrite for DeleteHistory {
    type Locked = ();
    type Output = u64;
    type Refusal = Infallible;

    async fn lock(&mut self, _tx: &mut Conn) -> Result<(), DbError> {
        Ok(())
    }

    async fn write(&mut self, tx: &mut Conn, (): ()) -> Result<u64, Abort<Infallible>> {
        let limit = u64::try_from(self.limit).unwrap_or(0);
        let records = history::oldest(tx, self.node_id, self.before, limit).await?;
        Ok(history::delete(tx, &records).await?)
    }
}

/// The append-only tables whose old rows are deleted by age.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LogTable {
    Changes,
    Audit,
}

/// Deletes the oldest rows of an append-only table.
pub(crate) struct DeleteOldRows {
    pub(crate) table: LogTable,
    pub(crate) before: PrimitiveDateTime,
}

impl DeleteOldRows {
    /// Maximum number of rows deleted in one transaction.
    pub(crate) const LIMIT: u64 = 1_000;
}

impl RetryableWrite for DeleteOldRows {
    type Locked = ();
    type Output = u64;
    type Refusal = Infallible;

    async fn lock(&mut self, _tx: &mut Conn) -> Result<(), DbError> {
        Ok(())
    }

    async fn write(&mut self, tx: &mut Conn, (): ()) -> Result<u64, Abort<Infallible>> {
        let table = match self.table {
            LogTable::Changes => change_feed::TABLE,
            LogTable::Audit => audit::TABLE,
        };
        Ok(delete_oldest(tx, table, self.before, Self::LIMIT).await?)
    }
}
