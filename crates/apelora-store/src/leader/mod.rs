//! The leader lease, the leader's writes, and the writes of operators.
//!
//! How a write of the leader ([`apelora_fencing::Write`]) is stored:
//!
//! 1. The transaction locks the lease ([`transaction::LeaderTx`]). The later steps require this lock.
//! 2. [`fencing_write`] has one function for each write. It locks the rows that the write affects.
//! 3. The write is applied to the in-memory store of `apelora_fencing`, which alone defines its effect.
//! 4. The function stores the differences, together with the audit rows.
//!
//! Locks are taken in the order leader lease, member, fence record, node. A lock is taken by a write
//! (`touched = touched + 1`), because a Galera cluster detects conflicts only between written rows. An
//! operator's transaction skips the lease and locks the member first, except in [`conditional_lock`].

mod audit_rows;
mod cluster_rows;
mod conditional_lock;
mod config;
mod evidence;
mod fault_entry;
mod fence_record;
mod fencing_write;
mod inventory;
mod lease;
pub(crate) mod lease_watch;
mod member;
mod member_node;
mod member_states;
mod node_creation;
mod node_links;
mod operator_writes;
mod outages;
mod proof;
mod publish;
mod queries;
mod record_world;
pub(crate) mod recovery;
pub(crate) mod refused_records;
mod restore_audit;
mod row_types;
mod run_under_lease;
mod sharing;
mod shutdown_lock;
pub(crate) mod status_tables;
mod switch;
mod transaction;
mod workers;
mod write_steps;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::Limits;
use apelora_fencing::ids::{Epoch, HolderId, MemberName};
use apelora_fencing::proof::{PermitRequest, SendPermit};
use apelora_fencing::recovery::RecoveryRow;
use apelora_fencing::restart_plan::Instance;
use apelora_fencing::time::{BootTime, Clock};
use apelora_fencing::write::{AuditRow, CommitError, Write};
use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait as _, SimpleExpr};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::engine::{Conn, DbError, Pools};
use crate::{Store, StoreError};

pub use apelora_status::leader_rows::{LeaseState, StatusRow};
pub use cluster_rows::ClusterRows;
pub use config::LeaderConfig;
pub use member_node::MemberNode;
pub use node_creation::CreatedNode;
pub use operator_writes::{ConfirmedOff, MemberFlag, OffConfirmation, OperatorWriteError};
pub use outages::{OpenOutages, TimedSample};
pub use row_types::{
    EvidenceRow, FenceRecord, MemberDetails, PastState, ProofDetails, ProofQuery, RecordQuery, StoredCheck,
    StoredInstance, StoredRecovery, Warning, WriteResult,
};
pub use shutdown_lock::TakenShutdownLock;
pub use workers::{DatabaseSite, GaleraComponent};

use transaction::{LeaderTx, lock_lease};

/// A handle for writing as the leader during one epoch. A worker's tasks share one handle.
///
/// The handle can outlive the worker's leadership, so every write checks the leader lease again. If a call is
/// cancelled, its write may still have been stored, as with [`CommitError::Unknown`].
pub struct LeaderHandle {
    store: Store,
    config: LeaderConfig,
    clock: Arc<dyn Clock>,
    identity: audit_rows::LeaderIdentity,
    /// Connection pool for lease renewals.
    renewal_pool: Pools,
    /// The value of [`Self::deadline`], in nanoseconds since boot.
    deadline: AtomicU64,
    deposed: AtomicBool,
    /// The number of change ids generated so far.
    change_count: AtomicU64,
    unanswered: Mutex<Vec<run_under_lease::UnansweredWrite>>,
}

impl std::fmt::Debug for LeaderHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaderHandle").field("epoch", &self.identity.epoch).finish_non_exhaustive()
    }
}

impl LeaderHandle {
    /// The epoch of this leader.
    pub fn epoch(&self) -> Epoch {
        self.identity.epoch
    }

    /// The id under which this worker holds the leader lease.
    pub fn holder(&self) -> HolderId {
        self.identity.holder
    }

    /// The time until which the leader may act, on the clock given to [`Store::campaign`].
    ///
    /// The clock is read just before the leader lease is taken or renewed. The deadline is that reading plus
    /// the lease's lifetime, minus the safety margin. The deadline is 0 once the leader is deposed.
    pub fn deadline(&self) -> BootTime {
        if self.deposed.load(Ordering::Acquire) {
            return BootTime::default();
        }
        BootTime::new(Duration::from_nanos(self.deadline.load(Ordering::Acquire)))
    }

    /// Executes `write` in one transaction. [`apelora_fencing::memory_store::MemoryStore`] defines its
    /// effect.
    ///
    /// Retries for a few seconds after a database error. If the response to the COMMIT is lost, returns
    /// [`CommitError::Unknown`] without a retry. Use [`Write::ReadBack`] to learn the result.
    pub fn commit(&self, write: Write) -> BoxFuture<'_, WriteResult> {
        Box::pin(async move {
            let write =
                fencing_write::FencingWrite { write: &write, identity: &self.identity, config: &self.config };
            match self.run(self.write_timeout(), &write).await {
                Ok(run_under_lease::CommittedWrite { output, recovered_audit }) => {
                    let audit = recovered_audit.into_iter().chain(output.audit).collect();
                    WriteResult { result: Ok(output.committed), audit, warnings: output.warnings }
                }
                Err(error) => WriteResult { result: Err(error), audit: Vec::new(), warnings: Vec::new() },
            }
        })
    }

    /// Stores a permit request and returns the permit to send a power-off.
    ///
    /// This is the only way to get a permit. From then on the power-off counts as sent.
    pub fn permit(
        &self,
        request: PermitRequest,
    ) -> BoxFuture<'_, (Result<SendPermit, CommitError>, Vec<AuditRow>)> {
        Box::pin(async move {
            let written = self.commit(Write::Permit(request.clone())).await;
            #[expect(clippy::disallowed_methods, reason = "the commit was answered; this is the one place")]
            let permit = written.result.map(|_| request.committed());
            (permit, written.audit)
        })
    }

    /// Renews the leader lease and returns the new local deadline. An expired lease cannot be renewed.
    ///
    /// The renewal uses its own connection, so it does not wait for other statements. It must finish within
    /// `Limits::lease_statement`, and is retried only if the connection is broken or its server refuses.
    ///
    /// # Errors
    /// Returns `Deposed` if the lease is lost. After `Unavailable` or `Unknown`, the deadline is unchanged.
    pub fn renew(&self) -> BoxFuture<'_, Result<BootTime, CommitError>> {
        Box::pin(async move {
            let limits = &self.config.limits;
            let started_at = self.clock.boot();
            let timeout = Instant::now() + limits.lease_statement;
            let tx = match timeout_at(timeout, self.prepare_renewal()).await {
                // On SQLite, it may have run past the timeout without a pause.
                Ok(Ok(Some(tx))) if Instant::now() < timeout => tx,
                Ok(Ok(None)) => {
                    self.depose();
                    return Err(CommitError::Deposed);
                }
                Ok(Err(error)) => {
                    tracing::warn!(%error, epoch = self.epoch().0, "the lease was not renewed");
                    return Err(CommitError::Unavailable);
                }
                Ok(Ok(Some(_))) | Err(_) => {
                    tracing::warn!(
                        epoch = self.epoch().0,
                        "the lease was not renewed: the database timed out"
                    );
                    return Err(CommitError::Unavailable);
                }
            };
            match timeout_at(timeout, tx.commit()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) if error.proves_rollback() => return Err(CommitError::Unavailable),
                Ok(Err(_)) | Err(_) => return Err(CommitError::Unknown),
            }
            self.deadline.fetch_max(deadline_nanos(started_at, limits), Ordering::AcqRel);
            Ok(self.deadline())
        })
    }

    /// Extends the leader lease and returns the still uncommitted transaction. Returns `None` if the lease is
    /// lost.
    async fn prepare_renewal(&self) -> Result<Option<Conn>, DbError> {
        match self.try_renewal().await {
            // The pool opens a new connection.
            Err(error) if error.ends_connection() => self.try_renewal().await,
            result => result,
        }
    }

    async fn try_renewal(&self) -> Result<Option<Conn>, DbError> {
        let mut conn = self.renewal_pool.writer(Some(self.config.limits.lease_statement)).await?;
        conn.begin().await?;
        let clock_offset = self.store.clock_offset();
        let extended = async {
            let Some(lease) = lock_lease(&mut conn, self.author(), clock_offset).await? else {
                return Ok(false);
            };
            let mut tx = LeaderTx::new(&mut conn, lease);
            Ok(lease::extend(&mut tx, self.config.limits.lease_ttl, clock_offset).await? == 1)
        };
        match extended.await {
            Ok(true) => Ok(Some(conn)),
            Ok(false) => {
                conn.rollback().await;
                Ok(None)
            }
            Err(error) => {
                conn.abandon(&error).await;
                Err(error)
            }
        }
    }

    /// Publishes the status document, then retries pending changes of `fault` entries.
    ///
    /// Problems with `fault` entries are returned as warnings.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::commit`].
    pub fn publish<'a>(&'a self, status: &'a str) -> BoxFuture<'a, Result<Vec<Warning>, CommitError>> {
        self.publish_with_sample(status, None)
    }

    /// Like [`Self::publish`], and follows the outages in `sample`. Without samples, the cluster counts as not watched.
    pub fn publish_with_sample<'a>(
        &'a self,
        status: &'a str,
        sample: Option<TimedSample<'a>>,
    ) -> BoxFuture<'a, Result<Vec<Warning>, CommitError>> {
        Box::pin(async move {
            let write = publish::PublishStatus { document: status, sample, identity: &self.identity };
            let pending = self.run(self.write_timeout(), &write).await?.output;
            self.retry_fault_entries(pending).await
        })
    }

    /// Replaces the stored instances of each of `members`, in one transaction.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::commit`].
    pub fn store_inventory<'a>(
        &'a self,
        members: &'a BTreeMap<MemberName, Vec<Instance>>,
    ) -> BoxFuture<'a, Result<(), CommitError>> {
        Box::pin(async move {
            let write = inventory::StoreInventory(members);
            self.run(self.write_timeout(), &write).await.map(|committed| committed.output)
        })
    }

    /// Stores the state of an instance's restart.
    ///
    /// There is one row for each member, incarnation, project and instance. When a restart ends, this also
    /// writes the audit action `cluster.member.recovered`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::commit`].
    pub fn store_recovery<'a>(&'a self, row: &'a RecoveryRow) -> BoxFuture<'a, Result<(), CommitError>> {
        Box::pin(async move {
            let write = recovery::StoreRecovery { row, identity: &self.identity };
            self.run(self.write_timeout(), &write).await.map(|committed| committed.output)
        })
    }

    /// Gives up the leader lease, so that another worker can take it at once.
    ///
    /// This worker stops being the leader even if the database is unreachable.
    pub fn resign(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.depose();
            if let Err(error) = self.run(self.config.limits.lease_statement, &lease::EndLease).await
                && error != CommitError::Deposed
            {
                tracing::warn!(epoch = self.epoch().0, "the lease could not be released; it will expire");
            }
        })
    }

    /// Time limit for one write, including retries but excluding the final `COMMIT`.
    fn write_timeout(&self) -> Duration {
        self.config.limits.lease_statement * 2
    }

    fn author(&self) -> (Epoch, HolderId) {
        self.identity.author()
    }

    fn depose(&self) {
        self.deposed.store(true, Ordering::Release);
    }

    /// Generates the next change id. Ids are unique across leaders, because no two leaders share an epoch.
    fn next_change(&self) -> Uuid {
        let number = self.change_count.fetch_add(1, Ordering::Relaxed);
        Uuid::new_v5(&self.identity.holder.0, format!("{} {number}", self.identity.epoch.0).as_bytes())
    }
}

/// Returns when the leader must stop acting, in nanoseconds since boot.
///
/// `started_at` is the time at which the leader lease was requested.
fn deadline_nanos(started_at: BootTime, limits: &Limits) -> u64 {
    let deadline = started_at + limits.lease_ttl.saturating_sub(limits.lease_margin);
    u64::try_from(deadline.since_boot().as_nanos()).unwrap_or(u64::MAX)
}

impl Store {
    /// Whether the database is a Galera cluster. A worker must then call [`Self::lease_left`] often, because the wait
    /// for the leader lease begins only when this store has seen its last renewal.
    pub fn is_replicated(&self) -> bool {
        self.pools().is_replicated()
    }

    /// Reads the time until this process may take the leader lease, which is zero if it may now.
    pub fn lease_left<'a>(
        &'a self,
        limits: &'a Limits,
        clock: &'a dyn Clock,
    ) -> BoxFuture<'a, Result<Duration, StoreError>> {
        Box::pin(async move { Ok(self.time_lease(limits, clock).await?.0) })
    }

    /// Like [`Self::lease_left`], and returns the condition that the row must still meet when it is taken.
    async fn time_lease(
        &self,
        limits: &Limits,
        clock: &dyn Clock,
    ) -> Result<(Duration, SimpleExpr), DbError> {
        let mut conn = self.pools().reader(Some(limits.lease_statement)).await?;
        if !self.is_replicated() {
            let left = lease::read(&mut conn, self.clock_offset()).await?.expires_in.unwrap_or_default();
            return Ok((left, Expr::col("expires_at").lt(conn.engine().now(self.clock_offset()))));
        }
        let renewal = lease::renewal(&mut conn).await?;
        let left = self.lease_watch().observe(renewal, clock.boot(), limits.lease_ttl);
        Ok((left, Expr::col("epoch").eq(renewal.epoch).and(Expr::col("renewed_at").eq(renewal.renewed_at))))
    }

    /// Tries to take the leader lease. Returns `None` if another worker has it or wins the race.
    ///
    /// `holder` must be unique to this run of the process. `clock` is used to track the lease's expiry
    /// locally.
    ///
    /// # Errors
    /// Fails only on a database error. If the response to the COMMIT was lost, the lease may have been taken;
    /// it then expires by itself.
    pub fn campaign<'a>(
        &'a self,
        config: &'a LeaderConfig,
        holder: HolderId,
        clock: Arc<dyn Clock>,
    ) -> BoxFuture<'a, Result<Option<LeaderHandle>, StoreError>> {
        Box::pin(async move {
            let limits = &config.limits;
            let clock_offset = self.clock_offset();
            let timeout = Some(limits.lease_statement);
            // Read first, so that candidates do not lock the row that the leader has to renew.
            let (remaining, is_free) = self.time_lease(limits, &*clock).await?;
            if remaining > limits.lease_ttl {
                lease::cap_expiry(&mut self.pools().writer(timeout).await?, limits.lease_ttl, clock_offset)
                    .await?;
            }
            if !remaining.is_zero() {
                return Ok(None);
            }
            let started_at = clock.boot();
            let mut conn = self.pools().writer(timeout).await?;
            conn.begin().await?;
            let acquired =
                lease::acquire(&mut conn, holder, &config.host, limits.lease_ttl, is_free, clock_offset)
                    .await;
            let epoch = match acquired {
                Ok(Some(epoch)) => epoch,
                Ok(None) => {
                    conn.rollback().await;
                    return Ok(None);
                }
                Err(error) => {
                    conn.abandon(&error).await;
                    return if error.is_conflict() { Ok(None) } else { Err(error.into()) };
                }
            };
            if let Err(error) = conn.commit().await {
                return if error.is_conflict() { Ok(None) } else { Err(error.into()) };
            }
            Ok(Some(LeaderHandle {
                store: self.clone(),
                identity: audit_rows::LeaderIdentity { epoch, holder, host: config.host.clone() },
                renewal_pool: self.pools().renewal_pool(limits.lease_statement),
                config: config.clone(),
                clock,
                deadline: AtomicU64::new(deadline_nanos(started_at, limits)),
                deposed: AtomicBool::new(false),
                change_count: AtomicU64::new(0),
                unanswered: Mutex::new(Vec::new()),
            }))
        })
    }
}
