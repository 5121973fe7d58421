//! Deletes old rows of history, audit trail, change feed, instance restarts, refused fence records and outbox.
//!
//! Other fence records, their evidence and proofs are never deleted.

use std::time::Duration;

use futures_util::future::BoxFuture;
use time::PrimitiveDateTime;

use crate::engine::{Conn, DbError, clock};
use crate::leader::{recovery, refused_records};
use crate::messages::{OUTBOX, hold_events};
use crate::retry::{Abort, RetryableWrite};
use crate::table::{audit, change_feed, delete_oldest, history};
use crate::{Store, StoreError};

/// Maximum number of rows deleted in one transaction. History uses [`Retention::batch`] instead.
const BATCH_SIZE: u64 = 1_000;

/// How much history of each node is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// How many of each node's newest history records to keep; 0 keeps all.
    pub max_entries: u32,
    /// Records younger than this many days are always kept.
    pub min_days: u32,
    /// Maximum number of records to delete in one transaction; 0 deletes nothing.
    pub batch: u32,
}

impl Store {
    /// Deletes history records beyond the retention limit, in batches of `retention.batch`. Returns the
    /// number deleted.
    ///
    /// # Errors
    /// Fails only on a database error. Rows deleted before the error stay deleted.
    pub fn prune_history<'a>(
        &'a self,
        retention: &'a Retention,
        now: PrimitiveDateTime,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            let Retention { max_entries, min_days, batch } = *retention;
            if max_entries == 0 || batch == 0 {
                return Ok(0);
            }
            let before = now.saturating_sub(time::Duration::days(i64::from(min_days)));
            let above_limit = history::above_limit(&mut self.reader().await?, max_entries).await?;
            let mut deleted = 0;
            for (node_id, mut surplus) in above_limit {
                while surplus > 0 {
                    let limit = surplus.min(i64::from(batch));
                    let count = self.transact(&mut DeleteBatch::History { node_id, before, limit }).await?;
                    deleted += count;
                    if count == 0 {
                        break;
                    }
                    surplus -= i64::try_from(count).unwrap_or(surplus);
                }
            }
            Ok(deleted)
        })
    }

    /// Deletes old rows of the change feed and returns their number.
    ///
    /// `before` should be at least 10 minutes ago, because the store uses the feed to find the outcome of a
    /// COMMIT whose response was lost.
    pub fn prune_changes(&self, before: PrimitiveDateTime) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move { self.delete_all(DeleteBatch::Log { table: change_feed::TABLE, before }).await })
    }

    /// Deletes old rows of the audit trail and returns their number.
    ///
    /// # Errors
    /// Fails only on a database error. Rows deleted before the error stay deleted.
    pub fn prune_audit(&self, before: PrimitiveDateTime) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move { self.delete_all(DeleteBatch::Log { table: audit::TABLE, before }).await })
    }

    /// Deletes the rows of old instance restarts. Returns the number deleted.
    ///
    /// A row is deleted if both of these hold:
    ///
    /// - The restart ended more than `max_age` ago.
    /// - The failed member has been proven off again, in a later incarnation.
    ///
    /// No leader changes such rows, so the deletion needs no leader lease.
    ///
    /// # Errors
    /// Fails only on a database error. Rows deleted before the error stay deleted.
    pub fn prune_recoveries(&self, max_age: Duration) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            self.delete_all(DeleteBatch::Recoveries { max_age, clock_offset: self.clock_offset() }).await
        })
    }

    /// Deletes the fence records that were refused more than `max_age` ago. Returns their number.
    ///
    /// # Errors
    /// Fails only on a database error. Rows deleted before the error stay deleted.
    pub fn prune_refused_records(&self, max_age: Duration) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            self.delete_all(DeleteBatch::Refused { max_age, clock_offset: self.clock_offset() }).await
        })
    }

    /// Deletes messages and hold events that have waited for longer than `max_age`. Returns their number.
    ///
    /// # Errors
    /// Fails only on a database error. Rows deleted before the error stay deleted.
    pub fn prune_outbox(&self, max_age: Duration) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let batch = |table| DeleteBatch::Waiting { table, max_age, clock_offset: self.clock_offset() };
            Ok(self.delete_all(batch(OUTBOX)).await? + self.delete_all(batch(hold_events::TABLE)).await?)
        })
    }

    /// Repeats `batch` until no matching row is left. Returns the number of deleted rows.
    async fn delete_all(&self, mut batch: DeleteBatch) -> Result<u64, StoreError> {
        let mut deleted = 0;
        loop {
            let count = self.transact(&mut batch).await?;
            deleted += count;
            if count < BATCH_SIZE {
                return Ok(deleted);
            }
        }
    }
}

/// A transaction that deletes one batch of old rows.
enum DeleteBatch {
    /// The oldest history records of one node.
    History { node_id: i64, before: PrimitiveDateTime, limit: i64 },
    /// The oldest rows of the audit trail or the change feed.
    Log { table: &'static str, before: PrimitiveDateTime },
    /// Obsolete instance restarts. Their age is measured on the database's clock.
    Recoveries { max_age: Duration, clock_offset: i64 },
    /// Refused fence records. Their age is measured on the database's clock.
    Refused { max_age: Duration, clock_offset: i64 },
    /// The oldest rows of the outbox or of the hold events. Their age is measured on the database's clock.
    Waiting { table: &'static str, max_age: Duration, clock_offset: i64 },
}

impl RetryableWrite for DeleteBatch {
    type Locked = ();
    type Output = u64;
    type Refusal = !;

    async fn lock(&mut self, _tx: &mut Conn) -> Result<(), DbError> {
        Ok(())
    }

    async fn write(&mut self, tx: &mut Conn, (): ()) -> Result<u64, Abort<!>> {
        Ok(match *self {
            Self::History { node_id, before, limit } => {
                let records = history::oldest(tx, node_id, before, u64::try_from(limit).unwrap_or(0)).await?;
                history::delete(tx, &records).await?
            }
            Self::Log { table, before } => delete_oldest(tx, table, before, BATCH_SIZE).await?,
            Self::Waiting { table, max_age, clock_offset } => {
                let before = clock::read(tx, clock_offset).await?.before(max_age);
                delete_oldest(tx, table, before.0, BATCH_SIZE).await?
            }
            Self::Refused { max_age, clock_offset } => {
                let before = clock::read(tx, clock_offset).await?.before(max_age);
                refused_records::delete_old(tx, before, BATCH_SIZE).await?
            }
            Self::Recoveries { max_age, clock_offset } => {
                let before = clock::read(tx, clock_offset).await?.before(max_age);
                recovery::delete_obsolete(tx, before, BATCH_SIZE).await?
            }
        })
    }
}
