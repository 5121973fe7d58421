//! Deletes the rows of old instance restarts. Fence records, evidence and proofs are kept.

use std::convert::Infallible;
use std::time::Duration;

use super::recovery;
use crate::engine::{Conn, DbError, clock};
use crate::retention::DeleteOldRows;
use crate::retry::{Abort, RetryableWrite};
use crate::{Store, StoreError};

impl Store {
    /// Deletes the rows of old instance restarts. Returns the number deleted.
    ///
    /// A row is deleted if the restart ended more than `kept` ago. Its member must also have been proven off
    /// in a later incarnation. This needs no leader lease, because leaders change only restarts of the latest
    /// incarnation.
    ///
    /// # Errors
    /// Fails only on a database error. Rows deleted before the error stay deleted.
    pub async fn prune_recoveries(&self, kept: Duration) -> Result<u64, StoreError> {
        let mut write = DeleteRecoveries { kept, offset: self.clock_offset() };
        let mut deleted = 0;
        loop {
            let count = self.transact(&mut write).await?;
            deleted += count;
            if count < DeleteOldRows::LIMIT {
                return Ok(deleted);
            }
        }
    }
}

/// Deletes one batch of old restart rows. Their age is measured on the database's clock.
struct DeleteRecoveries {
    kept: Duration,
    offset: i64,
}

impl RetryableWrite for DeleteRecoveries {
    type Locked = ();
    type Output = u64;
    type Refusal = Infallible;

    async fn lock(&mut self, _tx: &mut Conn) -> Result<(), DbError> {
        Ok(())
    }

    async fn write(&mut self, tx: &mut Conn, (): ()) -> Result<u64, Abort<Infallible>> {
        let before = clock::read(tx, self.offset).await?.before(self.kept);
        Ok(recovery::delete_obsolete(tx, before, DeleteOldRows::LIMIT).await?)
    }
}
