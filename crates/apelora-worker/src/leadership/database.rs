//! Database access: reads for each pass, and the writes that only the leader may make.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::proof::{PermitRequest, SendPermit};
use apelora_fencing::recovery::{RecoveryRow, StoredRestart};
use apelora_fencing::restart_plan::Instance;
use apelora_fencing::stored_rows::StoredState;
use apelora_fencing::write::{AuditRow, CommitError, Committed, Write};
use apelora_fencing::{BootTime, Clock, Epoch, HolderId, MemberName};
use apelora_status::worker_report::WorkerReport;
use apelora_store::{
    CreatedNode, DatabaseSite, GaleraComponent, LeaderConfig, LeaderHandle, Store, StoredRecovery,
};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::time::timeout;
use tracing::warn;

/// Time limit for a write, as a backstop for the store's own, shorter limits.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Result of a write, and the audit rows that it wrote.
pub(crate) type AuditedWrite<T> = (Result<T, CommitError>, Vec<AuditRow>);
/// A pending query. The error is a human-readable message.
pub(crate) type ReadFuture<'a, T> = BoxFuture<'a, Result<T, String>>;
/// A pending write that returns no audit rows.
pub(crate) type WriteFuture<'a> = BoxFuture<'a, Result<(), CommitError>>;

/// The database operations that any worker may use, whether or not it is the leader.
pub(crate) trait DatabaseReader: Send + Sync {
    /// Acquires the leader lease, if nobody holds it.
    fn campaign(
        &self,
        holder: HolderId,
        clock: Arc<dyn Clock>,
    ) -> ReadFuture<'_, Option<Arc<dyn LeaderLease>>>;
    /// Reads the time until the leader lease expires, which is zero if nobody holds it.
    fn lease_left<'a>(&'a self, clock: &'a dyn Clock) -> ReadFuture<'a, Duration>;
    /// Whether that time counts from when this worker has seen the last renewal, as on Galera.
    fn times_lease_itself(&self) -> bool {
        false
    }
    /// Reads all fencing rows in one snapshot.
    fn persisted(&self) -> ReadFuture<'_, StoredState>;
    /// Reads the stored instance restarts for all members, oldest first.
    fn restarts(&self) -> ReadFuture<'_, Vec<StoredRestart>>;
    /// Reads the stored instances of all members, as recorded when each member was last healthy.
    fn inventory(&self) -> ReadFuture<'_, Vec<Instance>>;
    /// Returns the members whose nodes are in maintenance.
    fn in_maintenance<'a>(
        &'a self,
        members: &'a BTreeSet<MemberName>,
    ) -> ReadFuture<'a, BTreeSet<MemberName>>;
    /// Reads the switch that `apelora enable` and `disable` set.
    fn enabled(&self) -> ReadFuture<'_, Option<bool>>;
    /// Asks the database server where it runs.
    fn site(&self) -> ReadFuture<'_, DatabaseSite>;
    /// Asks a Galera node for its component; `None` for other databases.
    fn galera_component(&self) -> ReadFuture<'_, Option<GaleraComponent>>;
    /// Replaces the worker's report about itself. `None` deletes it.
    fn report<'a>(&'a self, holder: HolderId, report: Option<&'a WorkerReport>) -> ReadFuture<'a, ()>;
}

/// A held leader lease. It provides the writes that only the leader may make.
pub(crate) trait LeaderLease: Send + Sync {
    /// The epoch of this leader.
    fn epoch(&self) -> Epoch;
    /// The lease's deadline on the local clock.
    fn deadline(&self) -> BootTime;
    /// Commits one write.
    fn commit(&self, write: Write) -> BoxFuture<'_, AuditedWrite<Committed>>;
    /// Writes the permit for a power-off.
    fn permit(&self, request: PermitRequest) -> BoxFuture<'_, AuditedWrite<SendPermit>>;
    /// Renews the lease and returns its new deadline.
    fn renew(&self) -> BoxFuture<'_, Result<BootTime, CommitError>>;
    /// Publishes the status document, and follows the outages in `sample`.
    fn publish<'a>(
        &'a self,
        status: &'a str,
        sample: Option<apelora_store::TimedSample<'a>>,
    ) -> WriteFuture<'a>;
    /// Replaces the stored instances of each of `members`.
    fn save_inventory<'a>(&'a self, members: &'a BTreeMap<MemberName, Vec<Instance>>) -> WriteFuture<'a>;
    /// Stores the progress of a restart.
    fn save_restart<'a>(&'a self, row: &'a RecoveryRow) -> WriteFuture<'a>;
    /// Creates a node for each of `members` that has none. Returns the new nodes.
    fn ensure_nodes<'a>(
        &'a self,
        members: &'a BTreeSet<MemberName>,
    ) -> BoxFuture<'a, Result<Vec<CreatedNode>, CommitError>>;
    /// Releases the lease, if it is still held.
    fn resign(&self) -> BoxFuture<'_, ()>;
}

/// Applies [`WRITE_TIMEOUT`] to a write. After a timeout, the write may or may not have been committed.
pub(crate) async fn timed_write(write: WriteFuture<'_>) -> Result<(), CommitError> {
    timeout(WRITE_TIMEOUT, write).await.unwrap_or(Err(CommitError::Unknown))
}

/// Like [`timed_write`], for a write that returns audit rows.
pub(crate) async fn timed_commit<T>(write: BoxFuture<'_, AuditedWrite<T>>) -> AuditedWrite<T> {
    timeout(WRITE_TIMEOUT, write).await.unwrap_or((Err(CommitError::Unknown), Vec::new()))
}

/// Applies the timeout `limit` to a query.
pub(crate) async fn timed_read<T>(limit: Duration, read: ReadFuture<'_, T>) -> Result<T, String> {
    timeout(limit, read).await.unwrap_or_else(|_| Err("it took too long".into()))
}

/// A [`DatabaseReader`] backed by [`apelora_store`].
pub(crate) struct StoreDatabase {
    pub(crate) store: Store,
    pub(crate) config: LeaderConfig,
}

impl DatabaseReader for StoreDatabase {
    fn campaign(
        &self,
        holder: HolderId,
        clock: Arc<dyn Clock>,
    ) -> ReadFuture<'_, Option<Arc<dyn LeaderLease>>> {
        async move {
            let leader = self.store.campaign(&self.config, holder, clock).await.map_err(|e| e.to_string())?;
            Ok(leader.map(|leader| Arc::new(leader) as Arc<dyn LeaderLease>))
        }
        .boxed()
    }

    fn lease_left<'a>(&'a self, clock: &'a dyn Clock) -> ReadFuture<'a, Duration> {
        async move { self.store.lease_left(&self.config.limits, clock).await.map_err(|e| e.to_string()) }
            .boxed()
    }

    fn times_lease_itself(&self) -> bool {
        self.store.is_replicated()
    }

    fn persisted(&self) -> ReadFuture<'_, StoredState> {
        async move { self.store.persisted(&self.config).await.map_err(|e| e.to_string()) }.boxed()
    }

    fn restarts(&self) -> ReadFuture<'_, Vec<StoredRestart>> {
        async move {
            let stored = self.store.recoveries(None).await.map_err(|e| e.to_string())?;
            Ok(stored
                .into_iter()
                .map(|StoredRecovery { row, age, moved_age, .. }| StoredRestart { row, age, moved_age })
                .collect())
        }
        .boxed()
    }

    fn inventory(&self) -> ReadFuture<'_, Vec<Instance>> {
        async move {
            let stored = self.store.inventory().await.map_err(|e| e.to_string())?;
            Ok(stored.into_iter().map(|stored| stored.instance).collect())
        }
        .boxed()
    }

    fn in_maintenance<'a>(
        &'a self,
        members: &'a BTreeSet<MemberName>,
    ) -> ReadFuture<'a, BTreeSet<MemberName>> {
        async move { self.store.members_in_maintenance(members).await.map_err(|e| e.to_string()) }.boxed()
    }

    fn enabled(&self) -> ReadFuture<'_, Option<bool>> {
        async move { self.store.lease().await.map(|lease| lease.enabled).map_err(|e| e.to_string()) }.boxed()
    }

    fn site(&self) -> ReadFuture<'_, DatabaseSite> {
        async move { self.store.database_site().await.map_err(|e| e.to_string()) }.boxed()
    }

    fn galera_component(&self) -> ReadFuture<'_, Option<GaleraComponent>> {
        async move { self.store.galera_component().await.map_err(|e| e.to_string()) }.boxed()
    }

    fn report<'a>(&'a self, holder: HolderId, report: Option<&'a WorkerReport>) -> ReadFuture<'a, ()> {
        async move { self.store.set_worker_report(holder, report).await.map_err(|e| e.to_string()) }.boxed()
    }
}

impl LeaderLease for LeaderHandle {
    fn epoch(&self) -> Epoch {
        Self::epoch(self)
    }

    fn deadline(&self) -> BootTime {
        Self::deadline(self)
    }

    fn commit(&self, write: Write) -> BoxFuture<'_, AuditedWrite<Committed>> {
        async move {
            let done = Self::commit(self, write).await;
            log_warnings(done.warnings);
            (done.result, done.audit)
        }
        .boxed()
    }

    fn permit(&self, request: PermitRequest) -> BoxFuture<'_, AuditedWrite<SendPermit>> {
        Self::permit(self, request).boxed()
    }

    fn renew(&self) -> BoxFuture<'_, Result<BootTime, CommitError>> {
        Self::renew(self).boxed()
    }

    fn publish<'a>(
        &'a self,
        status: &'a str,
        sample: Option<apelora_store::TimedSample<'a>>,
    ) -> WriteFuture<'a> {
        async move { self.publish_with_sample(status, sample).await.map(log_warnings) }.boxed()
    }

    fn save_inventory<'a>(&'a self, members: &'a BTreeMap<MemberName, Vec<Instance>>) -> WriteFuture<'a> {
        self.store_inventory(members).boxed()
    }

    fn save_restart<'a>(&'a self, row: &'a RecoveryRow) -> WriteFuture<'a> {
        self.store_recovery(row).boxed()
    }

    fn ensure_nodes<'a>(
        &'a self,
        members: &'a BTreeSet<MemberName>,
    ) -> BoxFuture<'a, Result<Vec<CreatedNode>, CommitError>> {
        Self::ensure_nodes(self, members)
    }

    fn resign(&self) -> BoxFuture<'_, ()> {
        Self::resign(self).boxed()
    }
}

fn log_warnings(warnings: Vec<impl Display>) {
    for warning in warnings {
        warn!("{warning}");
    }
}
