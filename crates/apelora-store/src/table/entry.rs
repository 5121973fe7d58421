//! Maintenance entries, table `node_maintenance`.

use std::collections::HashMap;

use apelora_maintenance::{Entry, LockedNode, Plan, entry_types};
use sea_query::{Expr, ExprTrait, Func, Order, Query, SelectStatement, SimpleExpr};
use time::PrimitiveDateTime;

use super::{CHUNK_SIZE, RowReader, user};
use crate::engine::{Conn, DbError, ErrorClass};
use crate::{CellKind, NodeRow};

pub(super) const TABLE: &str = "node_maintenance";
const NODES: &str = "nodes";
/// The object version that Ironic expects in each row.
const VERSION: &str = "1.0";

/// The columns of an [`Entry`]. The table of planned windows has them too.
pub(super) const COLUMNS: [(&str, CellKind); 9] = [
    ("uuid", CellKind::Text),
    ("type", CellKind::Text),
    ("reason", CellKind::Text),
    ("scope", CellKind::Text),
    ("asserted_by", CellKind::Text),
    ("asserted_by_project", CellKind::Text),
    ("asserted_at", CellKind::Time),
    ("extra", CellKind::Json),
    ("reference", CellKind::Text),
];

/// Makes `select` read what [`parse_entry`] needs from `table`. Returns `before`, followed by the kinds of these cells.
pub(super) fn select_entry(
    select: &mut SelectStatement,
    table: &'static str,
    before: &[CellKind],
) -> Vec<CellKind> {
    select.columns(COLUMNS.map(|(name, _)| (table, name))).expr(user::name_in(table, "asserted_by"));
    [before, &COLUMNS.map(|(_, kind)| kind), &[CellKind::Text]].concat()
}

pub(super) fn parse_entry(mut row: RowReader) -> Result<Entry, DbError> {
    Ok(Entry {
        uuid: row.uuid()?,
        entry_type: row.text()?,
        reason: row.opt_text(),
        scope: row.scope()?,
        asserted_by: row.text()?,
        asserted_by_project: row.text()?,
        asserted_at: row.time()?,
        extra: row.opt_text(),
        reference: row.text()?,
        asserted_by_name: row.opt_text(),
    })
}

/// Returns the values for [`COLUMNS`].
pub(super) fn values(e: &Entry) -> [SimpleExpr; COLUMNS.len()] {
    [
        e.uuid.to_string().into(),
        e.entry_type.clone().into(),
        e.reason.clone().into(),
        e.scope.as_str().into(),
        e.asserted_by.clone().into(),
        e.asserted_by_project.clone().into(),
        e.asserted_at.into(),
        e.extra.clone().into(),
        e.reference.clone().into(),
    ]
}

/// The active entries of a node, oldest first.
#[derive(Debug, Default)]
pub(crate) struct ActiveEntries {
    pub(crate) entries: Vec<Entry>,
    /// Whether another service tried to clear the node's flag, and the flag guard kept it set.
    flag_cleared: bool,
}

impl ActiveEntries {
    /// Builds the input for planning a change to the node, without its planned windows.
    ///
    /// If the flag guard blocked an attempt to clear the flag, the result shows the flag as cleared.
    pub(crate) fn into_locked_node(self, row: &NodeRow) -> LockedNode {
        let mut node = row.facts();
        node.maintenance &= !self.flag_cleared;
        LockedNode { node, entries: self.entries, planned: Vec::new() }
    }
}

/// Reads the active entries of a node.
pub(crate) async fn read_for_node(conn: &mut Conn, node_id: i64) -> Result<ActiveEntries, DbError> {
    Ok(read_for_nodes(conn, &[node_id]).await?.remove(&node_id).unwrap_or_default())
}

/// Reads the active entries of several nodes.
pub(crate) async fn read_for_nodes(
    conn: &mut Conn,
    ids: &[i64],
) -> Result<HashMap<i64, ActiveEntries>, DbError> {
    let mut select = Query::select();
    select.columns(["node_id", "flag_cleared"]).from(TABLE);
    let kinds = select_entry(&mut select, TABLE, &[CellKind::Int, CellKind::Bool]);
    select
        .and_where(Expr::col("node_id").is_in(ids.iter().copied()))
        .order_by("asserted_at", Order::Asc)
        .order_by("id", Order::Asc);
    let mut nodes: HashMap<i64, ActiveEntries> = HashMap::new();
    for mut row in conn.fetch_rows(TABLE, &select, &kinds).await? {
        let active = nodes.entry(row.int()?).or_default();
        active.flag_cleared |= row.bool();
        active.entries.push(parse_entry(row)?);
    }
    Ok(nodes)
}

/// Finds a node by its `fault` entry and returns its uuid. `reference` is the id of the fence record or proof
/// that the entry refers to.
pub(crate) async fn find_node_by_fault(conn: &mut Conn, reference: &str) -> Result<Option<String>, DbError> {
    let fault = Query::select()
        .column("node_id")
        .from(TABLE)
        .and_where(Expr::col("type").eq(entry_types::FAULT))
        .and_where(conn.engine().contains("extra", reference))
        .take();
    let select =
        Query::select().column("uuid").from(NODES).and_where(Expr::col("id").in_subquery(fault)).take();
    conn.fetch_rows(NODES, &select, &[CellKind::Text]).await?.next().map(|mut row| row.text()).transpose()
}

/// Applies a maintenance plan. Deletions come first, because a new entry may replace a deleted one with the same key.
pub(crate) async fn apply(
    conn: &mut Conn,
    node_id: i64,
    plan: &Plan,
    at: PrimitiveDateTime,
) -> Result<(), DbError> {
    for uuids in plan.deletions().chunks(CHUNK_SIZE) {
        let count = uuids.len();
        let uuids = uuids.iter().map(ToString::to_string);
        let delete = Query::delete()
            .from_table(TABLE)
            .and_where(Expr::col("node_id").eq(node_id))
            .and_where(Func::lower(Expr::col("uuid")).is_in(uuids))
            .take();
        check_row_count(conn.execute(&delete).await?, count)?;
    }
    for amendment in plan.amendments() {
        let update = Query::update()
            .table(TABLE)
            .value("reason", amendment.reason.clone())
            .value("extra", amendment.extra.clone())
            .value("ends_at", amendment.automatic_end)
            .value("updated_at", at)
            .and_where(Expr::col("node_id").eq(node_id))
            .and_where(Func::lower(Expr::col("uuid")).eq(amendment.uuid.to_string()))
            .take();
        check_row_count(conn.execute(&update).await?, 1)?;
    }
    if plan.entries().len() > plan.insertions().len() {
        // Reset the flag guard's mark on the entries that stay: this plan includes the reconciliation.
        let update = Query::update()
            .table(TABLE)
            .value("flag_cleared", None::<bool>)
            .and_where(Expr::col("node_id").eq(node_id))
            .and_where(Expr::col("flag_cleared").eq(true))
            .take();
        conn.execute(&update).await?;
    }
    for entries in plan.insertions().chunks(CHUNK_SIZE) {
        let mut insert = Query::insert();
        let own_columns = ["node_id", "holder", "ends_at", "version", "created_at"];
        insert.into_table(TABLE).columns(COLUMNS.map(|(name, _)| name).into_iter().chain(own_columns));
        for e in entries {
            let own_values =
                [node_id.into(), e.holder().into(), e.automatic_end().into(), VERSION.into(), at.into()];
            insert.values(values(e).into_iter().chain(own_values))?;
        }
        conn.execute(&insert).await?;
    }
    Ok(())
}

/// Fails unless a statement affected exactly `expected` rows.
///
/// Without this check, a release could clear the maintenance flag but leave an entry active.
pub(super) fn check_row_count(rows: u64, expected: usize) -> Result<(), DbError> {
    if usize::try_from(rows).is_ok_and(|rows| rows == expected) {
        return Ok(());
    }
    Err(DbError::corrupt(format!("{TABLE}: {rows} rows were written instead of {expected}")))
}

/// Whether `error` means that another transaction has inserted the same entry.
pub(crate) fn is_duplicate(error: &DbError) -> bool {
    matches!(
        &error.class,
        ErrorClass::Unique(constraint) if constraint.starts_with("uniq_node_maintenance0node_id") || constraint.starts_with("node_maintenance.node_id")
    )
}
