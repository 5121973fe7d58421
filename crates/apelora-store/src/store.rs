//! [`Store`]: opens the database, and reads and changes nodes, entries, history and audit trail.

mod versions;
mod write_probe;

pub use versions::Activity;

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use apelora_fencing::write::RecordOutcome;
use apelora_maintenance::{AuditEvent, Authority, LockedNode, MaintenanceAction, Plan, Stamp};
use futures_util::future::BoxFuture;

use crate::backfill::UpdatePin;
use crate::engine::clock::{self, micros};
use crate::engine::{Conn, DbError, Pools, Sql, open, open_for_upgrade};
use crate::leader::lease_watch::LeaseWatch;
use crate::leader::status_tables::DocumentCache;
use crate::long_reads::Turns;
use crate::node_write::{ChangeNode, Decide, InsertNode};
use crate::optional_columns::AbsentColumns;
use crate::repair::{self, RepairCounts};
use crate::retry::{RetryCounters, RetryLimits, RetryableWrite, WriteError, transact};
use crate::schema::{self, AdoptedTables};
use crate::table::{
    audit, audit_by_time, audit_walk, change_feed, fleet_entries, history, node, user, window,
};
use crate::{
    AuditQuery, AuditRecord, BackfillProgress, BackfillReport, Cell, CellKind, ChangeError, ChangedNode,
    ConnectError, Contradictions, Engine, EntryCount, EntryQuery, EntryWithNode, HistoryQuery, HistoryRecord,
    LockedRow, NodeChange, NodeColumn, NodeKey, NodePatch, NodeQuery, NodeRow, SchemaMarker, SchemaStatus,
    StoreConfig, StoreError, StoreHealth, Unstorable, backfill,
};

/// Added to the client-side statement timeout, so that the database server's timeout fires first.
const CLIENT_TIMEOUT_MARGIN: Duration = Duration::from_secs(2);
/// The query of [`Store::has_data`].
pub(crate) const HAS_DATA: &str = "SELECT EXISTS (SELECT 1 FROM nodes) OR EXISTS (SELECT 1 FROM apelora_member) \
                                   OR EXISTS (SELECT 1 FROM apelora_audit)";

/// The versions of Apelora to which a database may belong.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Versions {
    Own,
    Any,
}

/// An open database. Clones are cheap and share the connections.
#[derive(Debug, Clone)]
pub struct Store {
    inner: Arc<StoreInner>,
}

#[derive(Debug)]
struct StoreInner {
    pools: Pools,
    turns: Turns,
    limits: RetryLimits,
    counters: RetryCounters,
    repair_counts: RepairCounts,
    /// Number of cleared maintenance flags that [`Store::repair`] has restored.
    flags_raised: AtomicU64,
    /// Whether Ironic created the `nodes` table.
    is_adopted: bool,
    ironic_url: Option<String>,
    adopted: AdoptedTables,
    version: String,
    /// Offset of the database's clock in microseconds, for tests; normally 0.
    clock_offset: AtomicI64,
    lease_watch: Mutex<LeaseWatch>,
    document_cache: DocumentCache,
    /// A read-only store for stale reads from a Galera node that has lost quorum.
    last_known: Option<Store>,
}

impl Store {
    /// Opens the database.
    ///
    /// An SQLite database is created or upgraded as needed, unless its [`SchemaMarker`] shows that it was lost. Any
    /// other database must already have the current schema.
    ///
    /// # Errors
    /// Fails if the database cannot be used. The error names the command or setting that fixes the problem.
    pub fn connect(config: &StoreConfig) -> BoxFuture<'_, Result<Self, ConnectError>> {
        Self::connect_with(config, Versions::Own)
    }

    /// Opens the database whichever version it belongs to, and never upgrades it.
    ///
    /// This is for the work that a host does during an upgrade too: the shared configuration, its shutdown lock and the
    /// recovery of the database. `tests/it/leader/versions.rs` runs that work on every schema since 20.
    ///
    /// # Errors
    /// Fails if the database cannot be reached, or has no schema.
    pub fn connect_to_any_version(config: &StoreConfig) -> BoxFuture<'_, Result<Self, ConnectError>> {
        Self::connect_with(config, Versions::Any)
    }

    fn connect_with(config: &StoreConfig, versions: Versions) -> BoxFuture<'_, Result<Self, ConnectError>> {
        Box::pin(async move {
            let pools = open(config).await?;
            let database = config.url.to_string();
            if versions == Versions::Own
                && let Some(marker) = SchemaMarker::of_url(&config.url)
            {
                schema::upgrade(&pools, None, &database).await?;
                marker.set();
            }
            let limits = RetryLimits {
                statement: config.statement_timeout + CLIENT_TIMEOUT_MARGIN,
                total: config.acquire_timeout + config.statement_timeout,
                commit_budget: config.commit_budget,
            };
            let mut conn = pools.reader(Some(limits.statement)).await?;
            schema::check_tables(&mut conn, &database).await?;
            let status = schema::status(&mut conn).await?;
            match versions {
                Versions::Any if status.current > 0 => status.check_origin(&database)?,
                Versions::Any | Versions::Own => status.check(&database)?,
            }
            schema::warn_of_unknown_revision(&mut conn).await?;
            AbsentColumns::of(&mut conn).await?;
            let adopted = schema::adopted_tables(&mut conn).await?;
            let ironic_url = if status.usable { schema::ironic_url(&mut conn).await? } else { None };
            let version = server_version(&mut conn).await?;
            drop(conn);
            let last_known = pools.last_known(config.statement_timeout);
            let store = |pools: Pools, last_known| Self {
                inner: Arc::new(StoreInner {
                    turns: Turns::new(pools.max_readers(), config.acquire_timeout),
                    pools,
                    limits,
                    counters: RetryCounters::default(),
                    repair_counts: RepairCounts::default(),
                    flags_raised: AtomicU64::new(0),
                    is_adopted: status.adopted,
                    ironic_url: ironic_url.clone(),
                    adopted: adopted.clone(),
                    version: version.clone(),
                    clock_offset: AtomicI64::new(0),
                    lease_watch: Mutex::default(),
                    document_cache: DocumentCache::default(),
                    last_known,
                }),
            };
            let last_known = last_known.map(|pools| store(pools, None));
            Ok(store(pools, last_known))
        })
    }

    /// Returns a read-only store if the connected Galera server has lost quorum.
    ///
    /// Such a server refuses normal reads and all writes. The returned store reads its local data, which may
    /// be out of date.
    pub fn last_known(&self) -> BoxFuture<'_, Result<Option<Self>, StoreError>> {
        Box::pin(async move {
            let Some(store) = &self.inner.last_known else { return Ok(None) };
            let sql = Sql::plain("SHOW GLOBAL STATUS LIKE 'wsrep_cluster_status'");
            let rows = store.reader().await?.fetch(sql, &[CellKind::Text, CellKind::Text]).await?;
            let has_quorum = rows.iter().flatten().all(|cell| *cell != Cell::from("non-Primary"));
            Ok((!has_quorum).then(|| store.clone()))
        })
    }

    /// The store whose statements wait for no other Galera node; `None` without Galera.
    pub(crate) fn local_reads(&self) -> Option<&Self> {
        self.inner.last_known.as_ref()
    }

    /// Upgrades the schema. Does nothing if it is up to date.
    ///
    /// Several processes may call this at once. It does not run the backfill; see [`Self::backfill`].
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::connect`].
    pub fn upgrade(config: &StoreConfig) -> BoxFuture<'_, Result<SchemaStatus, ConnectError>> {
        Box::pin(async move { Self::upgrade_to(config, None).await })
    }

    /// Like [`Self::upgrade`], but only up to `version`.
    #[doc(hidden)]
    pub fn upgrade_to(
        config: &StoreConfig,
        version: Option<u32>,
    ) -> BoxFuture<'_, Result<SchemaStatus, ConnectError>> {
        Box::pin(async move {
            let pools = open_for_upgrade(config).await?;
            let result = schema::upgrade(&pools, version, &config.url.to_string()).await;
            let status = async { schema::status(&mut pools.reader(None).await?).await };
            let status = pools.close_after(status).await.map_err(ConnectError::from);
            let status = result.and(status)?;
            if let Some(marker) = SchemaMarker::of_url(&config.url) {
                marker.set();
            }
            Ok(status)
        })
    }

    /// Reads the schema version without changing anything.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::connect`].
    pub fn status(config: &StoreConfig) -> BoxFuture<'_, Result<SchemaStatus, ConnectError>> {
        Box::pin(async move {
            if config.url.is_uncreated_file() {
                return Ok(SchemaStatus::empty());
            }
            let pools = open(config).await?;
            let limit = Some(config.statement_timeout + CLIENT_TIMEOUT_MARGIN);
            let status = async { schema::status(&mut pools.reader(limit).await?).await };
            pools.close_after(status).await.map_err(ConnectError::from)
        })
    }

    /// Finds the nodes whose maintenance flag contradicts their entries. The schema must be usable.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::connect`].
    pub fn contradictions(config: &StoreConfig) -> BoxFuture<'_, Result<Contradictions, ConnectError>> {
        Box::pin(async move {
            let pools = open(config).await?;
            let limit = Some(config.statement_timeout + CLIENT_TIMEOUT_MARGIN);
            let contradictions = async { backfill::contradictions(&mut pools.reader(limit).await?).await };
            pools.close_after(contradictions).await.map_err(ConnectError::from)
        })
    }

    /// Whether the database has any node, member or audit row. A new schema has none.
    pub fn has_data(&self) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            let rows = self.reader().await?.fetch(Sql::plain(HAS_DATA), &[CellKind::Bool]).await?;
            Ok(rows == [[Cell::Bool(true)]])
        })
    }

    /// Whether Ironic created this database, and so may still use it.
    pub fn is_adopted(&self) -> bool {
        self.inner.is_adopted
    }

    /// Returns the URL of the Ironic that manages the nodes. `None` if Apelora manages them itself.
    pub fn ironic_url(&self) -> Option<&str> {
        self.inner.ironic_url.as_deref()
    }

    /// Waits for running work, then closes the connections.
    pub fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(store) = &self.inner.last_known {
                store.inner.pools.close().await;
            }
            self.inner.pools.close().await;
        })
    }

    /// Checks that the database answers.
    ///
    /// # Errors
    /// Fails if the database does not answer.
    pub fn ping(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.reader().await?.fetch(Sql::plain("SELECT 1"), &[CellKind::Int]).await?;
            Ok(())
        })
    }

    /// Returns connection and retry counts. Never fails and never waits for the database.
    pub fn health(&self) -> StoreHealth {
        let StoreInner { pools, counters, flags_raised, version, .. } = &*self.inner;
        let (connections, idle) = pools.usage();
        StoreHealth {
            engine: if pools.is_mysql() {
                format!("MySQL {version}")
            } else {
                format!("{} {version}", pools.engine())
            },
            connections,
            idle,
            retries: counters.retries(),
            unanswered_commits: counters.unanswered.load(Ordering::Relaxed),
            unknown_commits: counters.unknown.load(Ordering::Relaxed),
            flags_raised: flags_raised.load(Ordering::Relaxed),
        }
    }

    /// Reads some columns of a node.
    pub fn node<'a>(
        &'a self,
        key: &'a NodeKey,
        columns: &'a [NodeColumn],
    ) -> BoxFuture<'a, Result<Option<NodeRow>, StoreError>> {
        Box::pin(async move { Ok(node::read(&mut self.reader().await?, key, columns).await?) })
    }

    /// Returns the query plan for a page of nodes.
    #[doc(hidden)]
    pub fn explain<'a>(&'a self, query: &'a NodeQuery) -> BoxFuture<'a, Result<String, StoreError>> {
        Box::pin(async move { Ok(node::explain(&mut self.reader().await?, query).await?) })
    }

    /// Creates a node. `fields` must contain the uuid.
    ///
    /// If `plan` is given, it creates the node's initial entries.
    ///
    /// # Errors
    /// Fails like [`Self::change_node`], but never with `NotFound`, `Reserved` or `Refused`.
    pub fn create_node<'a>(
        &'a self,
        stamp: &'a Stamp,
        fields: NodePatch,
        plan: Option<Plan>,
    ) -> BoxFuture<'a, Result<ChangedNode, ChangeError<!>>> {
        Box::pin(async move {
            fields.check().map_err(ChangeError::Unstorable)?;
            let Some(Cell::Text(uuid)) = fields.get(NodeColumn::Uuid) else {
                return Err(ChangeError::Unstorable(Unstorable::Missing { column: NodeColumn::Uuid }));
            };
            let key = NodeKey::Uuid(uuid.clone());
            let mut write = InsertNode { stamp, key, fields, plan };
            self.transact(&mut write).await.map_err(Into::into)
        })
    }

    /// Locks a node's row and changes the node in one transaction.
    ///
    /// `decide` receives the locked row and its entries. It runs again on each retry, so it must be a pure
    /// function. New ids and times come from `stamp`, which must be used for this change only.
    ///
    /// # Errors
    /// Returns a [`ChangeError`]. After [`ChangeError::Unknown`], the change may have been stored. After any
    /// other error, nothing was changed.
    pub async fn change_node<E: Send>(
        &self,
        key: &NodeKey,
        stamp: &Stamp,
        mut decide: impl FnMut(&LockedRow) -> Result<NodeChange, E> + Send,
    ) -> Result<ChangedNode, ChangeError<E>> {
        let mut refusal = None;
        let mut decide = |locked: &LockedRow| decide(locked).map_err(|error| refusal = Some(error));
        let result = self.change_node_dyn(key, stamp, &mut decide).await;
        result.map_err(|error| error.with_refusal(refusal))
    }

    /// [`Self::change_node`] without type parameters, so that the transaction is compiled only once.
    fn change_node_dyn<'a>(
        &'a self,
        key: &'a NodeKey,
        stamp: &'a Stamp,
        decide: Decide<'a>,
    ) -> BoxFuture<'a, Result<ChangedNode, ChangeError<()>>> {
        let mut write = ChangeNode { key, stamp, adopted: &self.inner.adopted, decide };
        Box::pin(async move { self.transact(&mut write).await.map_err(Into::into) })
    }

    /// Reads a node, its active entries and its planned windows from one database snapshot.
    ///
    /// Despite the return type's name, no row is locked. The entries are sorted by `(asserted_at, id)`.
    pub fn entries<'a>(&'a self, key: &'a NodeKey) -> BoxFuture<'a, Result<Option<LockedNode>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.snapshot().await?;
            let node = match node::read(&mut conn, key, NodeColumn::ALL).await? {
                None => None,
                Some(row) => Some(window::read_with_entries(&mut conn, &row).await?),
            };
            conn.rollback().await;
            Ok(node)
        })
    }

    /// Offers the entries of all nodes to `accept`, each with its node, until it has accepted `query.limit` of them.
    /// They come from one database snapshot.
    ///
    /// # Errors
    /// Returns [`StoreError::UnknownMarker`] if `query.marker` matches no row. Also fails on a database
    /// error.
    pub fn entries_of_all_nodes<'a>(
        &'a self,
        query: &'a EntryQuery,
        accept: &'a mut (dyn FnMut(EntryWithNode) -> bool + Send),
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let mut conn = self.list_reader().await?;
            conn.begin_snapshot().await?;
            let done = fleet_entries::offer(&mut conn, query, accept).await;
            conn.rollback().await;
            done?.ok_or_else(|| StoreError::UnknownMarker(query.marker.clone().unwrap_or_default()))
        })
    }

    /// Reads a page of a node's history; empty if the node does not exist.
    ///
    /// # Errors
    /// Returns [`StoreError::UnknownMarker`] if `query.marker` matches no row. Also fails on a database
    /// error.
    pub fn history<'a>(
        &'a self,
        node_uuid: &'a str,
        query: &'a HistoryQuery,
    ) -> BoxFuture<'a, Result<Vec<HistoryRecord>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let Some(id) = find_node_id(&mut conn, node_uuid).await? else { return Ok(Vec::new()) };
            let page = history::list(&mut conn, id, query).await?;
            page.ok_or_else(|| StoreError::UnknownMarker(query.marker.clone().unwrap_or_default()))
        })
    }

    /// Reads one record of a node's history; `None` if it belongs to another node.
    pub fn history_record<'a>(
        &'a self,
        node_uuid: &'a str,
        uuid: &'a str,
    ) -> BoxFuture<'a, Result<Option<HistoryRecord>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let Some(id) = find_node_id(&mut conn, node_uuid).await? else { return Ok(None) };
            Ok(history::read(&mut conn, id, uuid).await?)
        })
    }

    /// Counts the active entries by type and scope. Ages are on the database's clock, so all servers agree.
    pub fn entry_counts(&self) -> BoxFuture<'_, Result<Vec<EntryCount>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let now = clock::read(&mut conn, self.clock_offset()).await?.utc();
            Ok(fleet_entries::counts(&mut conn, now).await?)
        })
    }

    /// Counts the nodes that have an entry, and the planned windows.
    pub fn count_held_nodes_and_plans(&self) -> BoxFuture<'_, Result<(u64, u64), StoreError>> {
        Box::pin(async move { Ok(fleet_entries::count_nodes_and_plans(&mut self.reader().await?).await?) })
    }

    /// Returns the ids of the users called `name`.
    pub fn users_named<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<String>, StoreError>> {
        Box::pin(async move { Ok(user::ids_named(&mut self.reader().await?, name).await?) })
    }

    /// Reads a page of the audit trail.
    pub fn audit<'a>(&'a self, query: &'a AuditQuery) -> BoxFuture<'a, Result<Vec<AuditRecord>, StoreError>> {
        Box::pin(async move { Ok(audit_walk::list(self, query).await?) })
    }

    /// Returns the query plan for a page of the audit trail.
    #[doc(hidden)]
    pub fn explain_audit<'a>(&'a self, query: &'a AuditQuery) -> BoxFuture<'a, Result<String, StoreError>> {
        Box::pin(async move { Ok(audit::explain(&mut self.reader().await?, query).await?) })
    }

    /// Returns the query plan of the search for the sequence numbers in a range of time.
    #[doc(hidden)]
    pub fn explain_audit_range<'a>(
        &'a self,
        query: &'a AuditQuery,
    ) -> BoxFuture<'a, Result<String, StoreError>> {
        Box::pin(async move { Ok(audit_by_time::explain_bounds(&mut self.reader().await?, query).await?) })
    }

    /// Records at server startup whether the API is pinned to an older microversion.
    ///
    /// Returns whether a backfill is due. That is never the case while the API is pinned. Without a pin, one
    /// backfill is needed if the database is new or was used with a pin.
    pub fn record_pin(&self, pinned: bool) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            let pin = self.transact(&mut UpdatePin::Start { pinned }).await?;
            Ok(!pinned && pin.is_due())
        })
    }

    /// Reconciles the maintenance flag and the entries of every node. One transaction handles at most `batch` nodes.
    ///
    /// A backfill may be interrupted at any point and run again, and several backfills may run at once.
    /// `next_stamp` is called once for each checked node.
    ///
    /// # Errors
    /// Fails only on a database error. Committed batches stay, and a new run does the rest.
    pub fn backfill<'a>(
        &'a self,
        batch: u32,
        next_stamp: &'a mut (dyn FnMut() -> Stamp + Send),
        progress: &'a mut (dyn FnMut(BackfillProgress) + Send),
    ) -> BoxFuture<'a, Result<BackfillReport, StoreError>> {
        Box::pin(async move {
            let requested = self.transact(&mut UpdatePin::Read).await?.requested;
            let total = backfill::count_candidates(&mut self.reader().await?).await?;
            let mut report = BackfillReport::default();
            let mut after = 0;
            progress(BackfillProgress { done: 0, total });
            loop {
                let ids = backfill::next_batch(&mut self.reader().await?, after, batch.max(1)).await?;
                let Some(last) = ids.last() else { break };
                after = *last;
                let nodes = ids.into_iter().map(|id| (id, next_stamp())).collect();
                report.add(
                    &self
                        .transact(&mut backfill::ReconcileBatch { nodes, repair_counts: None })
                        .await?
                        .report,
                );
                let done = report.examined;
                progress(BackfillProgress { done, total: total.max(done) });
            }
            self.transact(&mut UpdatePin::Backfilled { requested }).await?;
            Ok(report)
        })
    }

    /// Reconciles the nodes that another service has left inconsistent with their entries.
    ///
    /// If there are none, this costs one short query. Several Apelora servers can repair concurrently,
    /// because locked nodes are skipped.
    ///
    /// If another service keeps undoing a repair, Apelora keeps repeating it. The history and the audit trail
    /// record that repair at most ten times a day.
    ///
    /// # Errors
    /// Fails only on a database error. Repairs committed before the error are kept.
    pub fn repair<'a>(
        &'a self,
        next_stamp: &'a mut (dyn FnMut() -> Stamp + Send),
    ) -> BoxFuture<'a, Result<BackfillReport, StoreError>> {
        Box::pin(async move {
            let StoreInner { repair_counts, flags_raised, .. } = &*self.inner;
            let mut report = BackfillReport::default();
            let mut after = 0;
            loop {
                let ids = repair::next_batch(&mut self.reader().await?, after).await?;
                let Some(last) = ids.last() else { break };
                after = *last;
                let is_last = ids.len() < repair::BATCH_SIZE;
                let nodes = ids.into_iter().map(|id| (id, next_stamp())).collect();
                let batch = self
                    .transact(&mut backfill::ReconcileBatch { nodes, repair_counts: Some(repair_counts) })
                    .await?;
                for (repair, at) in batch.repairs {
                    repair_counts.count(repair, at);
                }
                flags_raised.fetch_add(batch.report.flags_raised, Ordering::Relaxed);
                report.add(&batch.report);
                if is_last {
                    break;
                }
            }
            Ok(report)
        })
    }

    /// Returns the query plan of the search in [`Self::repair`].
    #[doc(hidden)]
    pub fn explain_repair(&self) -> BoxFuture<'_, Result<String, StoreError>> {
        Box::pin(async move { Ok(repair::explain(&mut self.reader().await?).await?) })
    }

    /// Counts the nodes that have an entry although their maintenance flag is cleared.
    pub fn count_holds_without_flag(&self) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move { Ok(backfill::holds_without_flag(&mut self.reader().await?).await?) })
    }

    /// Returns the query plan of [`Self::count_holds_without_flag`].
    #[doc(hidden)]
    pub fn explain_holds_without_flag(&self) -> BoxFuture<'_, Result<String, StoreError>> {
        Box::pin(async move { Ok(backfill::explain_holds_without_flag(&mut self.reader().await?).await?) })
    }

    /// Writes an audit row about refused requests of a user listed in `machine_accounts`.
    pub fn audit_refusal<'a>(
        &'a self,
        stamp: &'a Stamp,
        user: &'a str,
        requests: u64,
        reason: &'a str,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let actor = Authority { scope: None, user: user.to_owned(), name: None, project: String::new() };
            let row = audit::NewAuditRow {
                outcome: RecordOutcome::Refused,
                summary: format!(
                    "{requests} requests of {user} were refused, the last one because: {reason}"
                ),
                evidence: format!("{{\"requests\": {requests}}}"),
                ..audit::NewAuditRow::new(
                    stamp.change,
                    stamp.at,
                    &actor,
                    MaintenanceAction::Released.as_str(),
                )
            };
            let mut conn = self.inner.pools.writer(Some(self.inner.limits.statement)).await?;
            Ok(audit::insert_rows(&mut conn, vec![row]).await?)
        })
    }

    /// Writes audit rows that belong to no change, such as those of refused requests.
    pub fn add_audit_rows<'a>(&'a self, rows: &'a [AuditEvent]) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let mut conn = self.inner.pools.writer(Some(self.inner.limits.statement)).await?;
            Ok(audit::insert(&mut conn, rows).await?)
        })
    }

    /// Returns the sequence number of the newest row in the change feed. The number grows with every change.
    pub fn newest_change(&self) -> BoxFuture<'_, Result<Option<i64>, StoreError>> {
        Box::pin(async move { Ok(change_feed::newest(&mut self.reader().await?).await?) })
    }

    /// Shifts the database's clock for this store and its clones, for tests of fencing.
    #[doc(hidden)]
    pub fn shift_clock(&self, duration: Duration) {
        self.inner.clock_offset.fetch_add(micros(duration), Ordering::SeqCst);
    }

    /// Whether the database has this one of Ironic's tables that refer to a node.
    pub(crate) fn has_ironic_table(&self, table: &str) -> bool {
        let AdoptedTables { children, allocations } = &self.inner.adopted;
        children.contains(&table) || (table == "allocations" && *allocations)
    }

    pub(crate) fn adopted_tables(&self) -> &AdoptedTables {
        &self.inner.adopted
    }

    pub(crate) fn clock_offset(&self) -> i64 {
        self.inner.clock_offset.load(Ordering::SeqCst)
    }

    pub(crate) fn lease_watch(&self) -> MutexGuard<'_, LeaseWatch> {
        self.inner.lease_watch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn document_cache(&self) -> &DocumentCache {
        &self.inner.document_cache
    }

    pub(crate) fn pools(&self) -> &Pools {
        &self.inner.pools
    }

    pub(crate) fn turns(&self) -> &Turns {
        &self.inner.turns
    }

    pub(crate) fn counters(&self) -> &RetryCounters {
        &self.inner.counters
    }

    pub(crate) async fn reader(&self) -> Result<Conn, DbError> {
        self.inner.pools.reader(Some(self.inner.limits.statement)).await
    }

    /// Begins a read transaction on a snapshot. The caller ends it with [`Conn::rollback`].
    pub(crate) async fn snapshot(&self) -> Result<Conn, DbError> {
        let mut conn = self.reader().await?;
        conn.begin_snapshot().await?;
        Ok(conn)
    }

    pub(crate) async fn transact<W: RetryableWrite>(
        &self,
        write: &mut W,
    ) -> Result<W::Output, WriteError<W::Refusal>> {
        transact(&self.inner.pools, self.inner.limits, &self.inner.counters, write).await
    }
}

async fn find_node_id(conn: &mut Conn, uuid: &str) -> Result<Option<i64>, DbError> {
    let key = NodeKey::Uuid(uuid.to_owned());
    Ok(node::read(conn, &key, &[NodeColumn::Id]).await?.as_ref().map(node::id))
}

async fn server_version(conn: &mut Conn) -> Result<String, DbError> {
    let sql = match conn.engine() {
        Engine::Sqlite => "SELECT sqlite_version()",
        Engine::Postgres => "SELECT current_setting('server_version')",
        Engine::MariaDb => "SELECT VERSION() AS served_by",
    };
    Ok(conn.fetch_texts(Sql::plain(sql)).await?.pop().unwrap_or_default())
}
