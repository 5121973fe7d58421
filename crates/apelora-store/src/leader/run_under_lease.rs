//! Runs the leader's transactions, each of which first locks the leader lease. [`crate::retry`] retries them.
//!
//! If the response to a COMMIT is lost, the caller gets [`CommitError::Unknown`] at once. The next
//! transaction checks whether that commit succeeded. If so, it also returns the audit rows of that commit.

use std::sync::PoisonError;
use std::time::Duration;

use apelora_fencing::write::{AuditRow, CommitError};
use uuid::Uuid;

use super::LeaderHandle;
use super::transaction::{IdGenerator, LeaderAbort, LeaderTx, LeaderWrite, LockedLease, lock_lease};
use crate::engine::{Conn, DbError, ErrorClass};
use crate::retry::{RetryLimits, RetryableWrite, WriteError, transact};
use crate::table::change_feed;

/// The change id and audit rows of a transaction whose COMMIT got no response.
#[derive(Debug, Clone)]
pub(super) struct UnansweredWrite {
    change: Uuid,
    audit: Vec<AuditRow>,
}

/// The result of a committed transaction.
pub(super) struct CommittedWrite<T> {
    pub(super) output: T,
    /// Audit rows of earlier transactions that did commit, although the answer to their COMMIT was lost.
    pub(super) recovered_audit: Vec<AuditRow>,
}

/// A transaction that locks the row of the leader lease, then runs a [`LeaderWrite`].
struct UnderLease<'a, W> {
    leader: &'a LeaderHandle,
    write: &'a W,
    change: Uuid,
    /// The audit rows of the last attempt.
    audit: Vec<AuditRow>,
}

impl<W: LeaderWrite> RetryableWrite for UnderLease<'_, W> {
    const UNDER_LEASE: bool = true;
    type Locked = Option<LockedLease>;
    /// The write's output, and a `(change id, committed)` pair for each earlier COMMIT whose answer was lost.
    type Output = (W::Output, Vec<(Uuid, bool)>);
    type Refusal = CommitError;

    async fn lock(&mut self, conn: &mut Conn) -> Result<Self::Locked, DbError> {
        lock_lease(conn, self.leader.author(), self.leader.store.clock_offset()).await
    }

    async fn write(&mut self, conn: &mut Conn, lease: Self::Locked) -> Result<Self::Output, LeaderAbort> {
        let lease = lease.ok_or(LeaderAbort::Refused(CommitError::Deposed))?;
        // Holding the lease lock means that all earlier unanswered commits have succeeded or failed.
        let changes: Vec<Uuid> = self.leader.unanswered().iter().map(|write| write.change).collect();
        let mut results = Vec::with_capacity(changes.len());
        for change in changes {
            results.push((change, change_feed::exists(conn, change).await?));
        }
        let mut tx = LeaderTx::new(conn, lease);
        let output = self.write.run(&mut tx, &mut IdGenerator::new(self.change)).await;
        let output = output.map_err(|abort| match abort {
            // Another transaction inserted the same row at the same time.
            LeaderAbort::Database(error) if matches!(error.class, ErrorClass::Unique(_)) => {
                LeaderAbort::Stale(error)
            }
            abort => abort,
        })?;
        self.audit = self.write.audit_rows(&output);
        Ok((output, results))
    }
}

impl LeaderHandle {
    /// Runs a transaction under the leader lease, with retries.
    ///
    /// Every leader write except lease renewal and node creation goes through this method. `total` is the time limit, including
    /// retries but excluding the final `COMMIT`.
    pub(super) async fn run<W: LeaderWrite>(
        &self,
        total: Duration,
        write: &W,
    ) -> Result<CommittedWrite<W::Output>, CommitError> {
        let statement = self.config.limits.lease_statement;
        let limits = RetryLimits { statement, total, commit_budget: Duration::ZERO };
        let change = self.next_change();
        let mut write = UnderLease { leader: self, write, change, audit: Vec::new() };
        let epoch = self.epoch().0;
        match transact(self.store.pools(), limits, self.store.counters(), &mut write).await {
            Ok((output, results)) => {
                Ok(CommittedWrite { output, recovered_audit: self.resolve_unanswered(results) })
            }
            Err(WriteError::Refused(error)) => {
                if error == CommitError::Deposed {
                    self.depose();
                }
                Err(error)
            }
            Err(WriteError::Unknown(error)) => {
                tracing::warn!(%error, epoch, "a commit of the leader was unanswered");
                if !write.audit.is_empty() {
                    self.unanswered().push(UnansweredWrite { change, audit: write.audit });
                }
                Err(CommitError::Unknown)
            }
            Err(WriteError::Unavailable(error)) => {
                tracing::warn!(%error, epoch, "a write of the leader failed");
                Err(CommitError::Unavailable)
            }
            Err(WriteError::Failed(error)) => {
                tracing::error!(%error, epoch, "a write of the leader failed");
                Err(CommitError::Unavailable)
            }
            Err(WriteError::Charset) => {
                tracing::error!(
                    epoch,
                    "a write of the leader has a character that an adopted table cannot store"
                );
                Err(CommitError::Unavailable)
            }
        }
    }

    /// Stops tracking the unanswered commits whose outcome is now known. Returns the audit rows of those that
    /// succeeded.
    fn resolve_unanswered(&self, results: Vec<(Uuid, bool)>) -> Vec<AuditRow> {
        let mut unanswered = self.unanswered();
        let mut audit = Vec::new();
        for (change, is_committed) in results {
            if let Some(index) = unanswered.iter().position(|write| write.change == change) {
                let write = unanswered.remove(index);
                if is_committed {
                    audit.extend(write.audit);
                }
            }
        }
        audit
    }

    fn unanswered(&self) -> std::sync::MutexGuard<'_, Vec<UnansweredWrite>> {
        self.unanswered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
