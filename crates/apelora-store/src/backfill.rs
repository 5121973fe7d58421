//! Reconciles the maintenance flag and the entries of every node, in batches.

use apelora_maintenance::{Authority, LockedNode, MIGRATION, Operation, Plan, Stamp, entry_types, plan};
use sea_query::{Cond, Expr, ExprTrait, Order, Query};
use time::PrimitiveDateTime;
use uuid::Uuid;

use crate::engine::{Conn, DbError, ErrorClass, Sql};
use crate::node_write::apply_plan;
use crate::repair::RepairCounts;
use crate::retry::{Abort, RetryableWrite};
use crate::table::microversion_pin::{self, Pin};
use crate::table::{change_feed, entry, node};
use crate::{CellKind, Contradictions, NodeRow, NodeSample};

/// Maximum number of example nodes listed for each kind of mismatch between flag and entries.
const SAMPLE_SIZE: u64 = 5;

/// Progress of a running backfill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BackfillProgress {
    /// Nodes checked so far.
    pub done: u64,
    /// Nodes to check, counted at the start.
    pub total: u64,
}

/// Counts of the changes that a backfill made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BackfillReport {
    /// The number of nodes that were checked because they had the flag set or an entry.
    pub examined: u64,
    /// Nodes whose flag and entries did not match and were reconciled.
    pub reconciled: u64,
    /// The number of `legacy` entries created for nodes that had the flag set but no entry.
    pub legacy_made: u64,
    /// Fault entries created for nodes that had `fault` set but no fault entry.
    pub fault_made: u64,
    /// The number of `legacy` entries that were released because the flag was cleared.
    pub legacy_ended: u64,
    /// The number of `fault` entries that were released because the node's flag or `fault` was cleared.
    pub fault_ended: u64,
    /// The number of maintenance flags that were set again because the node still had typed entries.
    pub flags_raised: u64,
    /// The number of entries that were updated to match their node's `maintenance_reason` or `fault`.
    pub amended: u64,
    /// Nodes where only `maintenance_reason` or `fault` was rewritten.
    pub refreshed: u64,
}

/// An update of the row in `apelora_pin`, which records whether a backfill is due.
///
/// The updates are idempotent, so they need no change id.
pub(crate) enum UpdatePin {
    /// The Apelora server started. `pinned` says whether `pin_max_microversion` is set.
    Start { pinned: bool },
    /// Only reads the row.
    Read,
    /// A backfill finished. `requested` is [`Pin::requested`] as it was read at the start of that backfill.
    Backfilled { requested: i64 },
}

impl RetryableWrite for UpdatePin {
    type Locked = Pin;
    type Output = Pin;
    type Refusal = !;

    async fn lock(&mut self, tx: &mut Conn) -> Result<Pin, DbError> {
        microversion_pin::lock(tx).await
    }

    async fn write(&mut self, tx: &mut Conn, before: Pin) -> Result<Pin, Abort<Self::Refusal>> {
        let mut pin = before;
        match self {
            Self::Start { pinned } => {
                pin.requested += i64::from(before.pinned && !*pinned);
                pin.pinned = *pinned;
            }
            Self::Read => {}
            Self::Backfilled { requested } => pin.completed = std::cmp::max(pin.completed, *requested),
        }
        if pin != before {
            microversion_pin::write(tx, pin).await?;
        }
        Ok(pin)
    }
}

/// Selects nodes with the flag set or with an entry. All other nodes are consistent.
fn candidates() -> Cond {
    Cond::any().add(Expr::col("maintenance").eq(true)).add(has_entry())
}

/// Builds the SQL condition that a node has an active entry.
fn has_entry() -> Expr {
    let entries = Query::select()
        .expr(Expr::val(1))
        .from("node_maintenance")
        .and_where(Expr::col(("node_maintenance", "node_id")).equals(("nodes", "id")))
        .take();
    Expr::exists(entries)
}

/// Counts the nodes that have an entry although their maintenance flag is cleared.
///
/// It compares two indexes, so it reads no node that is in service.
const HOLDS_WITHOUT_FLAG: &str = "SELECT count(*) FROM (\
       SELECT node_id FROM node_maintenance EXCEPT SELECT id FROM nodes WHERE maintenance = TRUE\
     ) e WHERE (SELECT coalesce(maintenance, FALSE) FROM nodes WHERE id = e.node_id) = FALSE";

/// Runs [`HOLDS_WITHOUT_FLAG`].
pub(crate) async fn holds_without_flag(conn: &mut Conn) -> Result<u64, DbError> {
    let mut rows = conn.fetch_rows("nodes", Sql::plain(HOLDS_WITHOUT_FLAG), &[CellKind::Int]).await?;
    rows.next().map_or(Ok(0), |mut row| row.count())
}

/// Returns the query plan of [`holds_without_flag`].
pub(crate) async fn explain_holds_without_flag(conn: &mut Conn) -> Result<String, DbError> {
    crate::table::explain(conn, Sql::plain(HOLDS_WITHOUT_FLAG)).await
}

fn flag_is_cleared() -> Cond {
    let flag = Expr::col("maintenance");
    Cond::any().add(flag.clone().is_null()).add(flag.eq(false))
}

/// Finds the nodes whose flag contradicts their entries.
pub(crate) async fn contradictions(conn: &mut Conn) -> Result<Contradictions, DbError> {
    let flag_is_set = Expr::col("maintenance").eq(true);
    Ok(Contradictions {
        entries_without_flag: sample(conn, Cond::all().add(flag_is_cleared()).add(has_entry())).await?,
        flag_without_entries: sample(conn, Cond::all().add(flag_is_set).add(has_entry().not())).await?,
    })
}

async fn sample(conn: &mut Conn, filter: Cond) -> Result<NodeSample, DbError> {
    let select = Query::select()
        .columns(["name", "uuid"])
        .from("nodes")
        .cond_where(filter.clone())
        .order_by("id", Order::Asc)
        .limit(SAMPLE_SIZE)
        .take();
    let rows = conn.fetch_rows("nodes", &select, &[CellKind::Text, CellKind::Text]).await?;
    let first = rows.map(|mut row| {
        let (name, uuid) = (row.opt_text(), row.opt_text());
        name.or(uuid).unwrap_or_default()
    });
    Ok(NodeSample { names: first.collect(), count: count(conn, filter).await? })
}

/// Counts the nodes that a backfill has to check.
pub(crate) async fn count_candidates(conn: &mut Conn) -> Result<u64, DbError> {
    count(conn, candidates()).await
}

async fn count(conn: &mut Conn, filter: Cond) -> Result<u64, DbError> {
    let select = Query::select().expr(Expr::col("id").count()).from("nodes").cond_where(filter).take();
    let count = conn.fetch_ints("nodes", &select).await?.pop().unwrap_or(0);
    Ok(u64::try_from(count).unwrap_or(0))
}

/// Returns the primary keys of the next nodes to check.
pub(crate) async fn next_batch(conn: &mut Conn, after: i64, batch: u32) -> Result<Vec<i64>, DbError> {
    let select = Query::select()
        .column("id")
        .from("nodes")
        .and_where(Expr::col("id").gt(after))
        .cond_where(candidates())
        .order_by("id", Order::Asc)
        .limit(u64::from(batch))
        .take();
    conn.fetch_ints("nodes", &select).await
}

/// A batch of nodes to reconcile, each with the stamp (ids and time) of its change.
pub(crate) struct ReconcileBatch<'a> {
    pub(crate) nodes: Vec<(i64, Stamp)>,
    /// Counts of recent repairs, which limit the history and audit rows that repeated repairs write.
    ///
    /// The value is `Some` in a repair and `None` in a backfill. A repair skips nodes whose row another
    /// transaction has locked.
    pub(crate) repair_counts: Option<&'a RepairCounts>,
}

/// The changes made by reconciling one batch of nodes.
#[derive(Debug, Default)]
pub(crate) struct BatchResult {
    pub(crate) report: BackfillReport,
    /// A one-sentence description and the time of each repair.
    pub(crate) repairs: Vec<(String, PrimitiveDateTime)>,
}

impl RetryableWrite for ReconcileBatch<'_> {
    type Locked = Vec<(NodeRow, LockedNode)>;
    type Output = BatchResult;
    type Refusal = !;

    /// Returns one id for the whole batch, distinct from the change ids of its nodes.
    fn change_id(&self) -> Uuid {
        self.nodes.first().map_or(Uuid::nil(), |(_, stamp)| Uuid::new_v5(&stamp.change, b"backfill"))
    }

    async fn lock(&mut self, tx: &mut Conn) -> Result<Self::Locked, DbError> {
        let ids: Vec<i64> = self.nodes.iter().map(|(id, _)| *id).collect();
        let rows = node::lock_all(tx, &ids, self.repair_counts.is_some()).await?;
        let mut entries = entry::read_for_nodes(tx, &ids).await?;
        Ok(rows
            .into_iter()
            .map(|row| {
                let locked = entries.remove(&node::id(&row)).unwrap_or_default().into_locked_node(&row);
                (row, locked)
            })
            .collect())
    }

    async fn write(
        &mut self,
        tx: &mut Conn,
        locked: Self::Locked,
    ) -> Result<Self::Output, Abort<Self::Refusal>> {
        let actor = Authority::service(MIGRATION);
        let mut report = BackfillReport { examined: locked.len() as u64, ..BackfillReport::default() };
        let mut repairs = Vec::new();
        for (mut row, before) in locked {
            let id = node::id(&row);
            let Some((_, stamp)) = self.nodes.iter().find(|(node, _)| *node == id) else { continue };
            let mut plan = plan(&Operation::Reconcile, &before, &actor, &mut |_| true, stamp)
                .map_err(|denial| DbError::new(ErrorClass::Other, denial))?;
            if !plan.modifies(&before) {
                continue;
            }
            count_changes(&mut report, &plan, &before);
            repairs.extend(plan.repair_summary().map(|repair| (repair.to_owned(), stamp.at)));
            if let Some(repair_counts) = self.repair_counts {
                plan = repair_counts.throttle_records(plan, stamp.at);
            }
            apply_plan(tx, &mut row, &plan, stamp).await?;
        }
        if let Some((_, stamp)) = self.nodes.first()
            && report.reconciled + report.refreshed > 0
        {
            change_feed::insert(tx, self.change_id(), change_feed::BACKFILL, "", stamp.at).await?;
        }
        Ok(BatchResult { report, repairs })
    }
}

fn count_changes(report: &mut BackfillReport, plan: &Plan, before: &LockedNode) {
    let count_released = |name: &str| {
        before.entries.iter().filter(|e| e.entry_type == name && plan.deletions().contains(&e.uuid)).count()
            as u64
    };
    let count_created = |name: &str| plan.insertions().iter().filter(|e| e.entry_type == name).count() as u64;
    report.legacy_made += count_created(entry_types::LEGACY);
    report.fault_made += count_created(entry_types::FAULT);
    report.legacy_ended += count_released(entry_types::LEGACY);
    report.fault_ended += count_released(entry_types::FAULT);
    report.amended += plan.amendments().len() as u64;
    report.flags_raised += u64::from(plan.flag() && !before.node.maintenance);
    if plan.repair_summary().is_some() {
        report.reconciled += 1;
    } else {
        report.refreshed += 1;
    }
}

impl BackfillReport {
    /// Adds the counts of another batch.
    pub(crate) fn add(&mut self, other: &Self) {
        self.examined += other.examined;
        self.reconciled += other.reconciled;
        self.legacy_made += other.legacy_made;
        self.fault_made += other.fault_made;
        self.legacy_ended += other.legacy_ended;
        self.fault_ended += other.fault_ended;
        self.flags_raised += other.flags_raised;
        self.amended += other.amended;
        self.refreshed += other.refreshed;
    }
}
