//! Windows that have not started, table `apelora_window`.

use apelora_maintenance::{Entry, LockedNode, NodeFacts, Plan};
use sea_query::{Expr, ExprTrait, Order, Query, UnionType};
use time::PrimitiveDateTime;
use uuid::Uuid;

use super::entry::{self, COLUMNS};
use super::node;
use crate::engine::{Conn, DbError};
use crate::{CellKind, NodeColumn, NodeRow};

pub(super) const TABLE: &str = "apelora_window";

/// A planned window, and the node for which it was planned.
#[derive(Debug)]
pub(crate) struct PlannedWindow {
    pub(crate) node_id: i64,
    /// The node's UUID, and the name that it had when the window was planned.
    pub(crate) node: NodeFacts,
    pub(crate) window: Entry,
}

impl PlannedWindow {
    /// Whether the window was planned for this node. SQLite may give a deleted node's key to a new one.
    pub(crate) fn is_on(&self, row: &NodeRow) -> bool {
        self.node_id == node::id(row) && row.text(NodeColumn::Uuid) == Some(self.node.uuid.as_str())
    }
}

/// Reads the planned windows of several nodes, the earliest first.
pub(crate) async fn read_for_nodes(conn: &mut Conn, ids: &[i64]) -> Result<Vec<PlannedWindow>, DbError> {
    let mut select = Query::select()
        .columns(["node_id", "node_uuid", "node_name"])
        .from(TABLE)
        .and_where(Expr::col("node_id").is_in(ids.iter().copied()))
        .order_by("starts_at", Order::Asc)
        .order_by("id", Order::Asc)
        .take();
    let kinds = entry::select_entry(&mut select, TABLE, &[CellKind::Int, CellKind::Text, CellKind::Text]);
    let rows = conn.fetch_rows(TABLE, &select, &kinds).await?;
    rows.map(|mut row| {
        let node_id = row.int()?;
        let node = NodeFacts { uuid: row.text()?, name: row.opt_text(), ..NodeFacts::default() };
        Ok(PlannedWindow { node_id, node, window: entry::parse_entry(row)? })
    })
    .collect()
}

/// Reads the active entries and the planned windows of a node.
pub(crate) async fn read_with_entries(conn: &mut Conn, row: &NodeRow) -> Result<LockedNode, DbError> {
    let id = node::id(row);
    let node = entry::read_for_node(conn, id).await?.into_locked_node(row);
    let windows = read_for_nodes(conn, &[id]).await?;
    let planned = windows.into_iter().filter(|planned| planned.is_on(row)).map(|planned| planned.window);
    Ok(LockedNode { planned: planned.collect(), ..node })
}

/// Returns the primary keys of the nodes on which a window starts or ends at `now` or earlier.
pub(crate) async fn due_nodes(conn: &mut Conn, now: PrimitiveDateTime) -> Result<Vec<i64>, DbError> {
    let due = |table: &'static str, column: &'static str| {
        Query::select().column("node_id").from(table).and_where(Expr::col(column).lte(now)).take()
    };
    let select = due(TABLE, "starts_at").union(UnionType::Distinct, due(entry::TABLE, "ends_at")).take();
    conn.fetch_ints(TABLE, &select).await
}

/// Deletes a planned window. Returns the number of deleted rows.
pub(crate) async fn delete(conn: &mut Conn, uuid: Uuid) -> Result<u64, DbError> {
    conn.execute(&Query::delete().from_table(TABLE).and_where(Expr::col("uuid").eq(uuid.to_string())).take())
        .await
}

/// Applies a plan's changes to the planned windows of the node in `row`.
pub(crate) async fn apply(conn: &mut Conn, row: &NodeRow, plan: &Plan) -> Result<(), DbError> {
    for uuid in plan.planned_deletions() {
        entry::check_row_count(delete(conn, *uuid).await?, 1)?;
    }
    for window in plan.planned_insertions() {
        let text = |column| row.text(column).map(str::to_owned).into();
        let own_columns = ["node_id", "node_uuid", "node_name", "starts_at"];
        let own_values = [
            node::id(row).into(),
            text(NodeColumn::Uuid),
            text(NodeColumn::Name),
            window.planned_start().into(),
        ];
        let mut insert = Query::insert();
        insert.into_table(TABLE).columns(COLUMNS.map(|(name, _)| name).into_iter().chain(own_columns));
        insert.values(entry::values(window).into_iter().chain(own_values))?;
        conn.execute(&insert).await?;
    }
    Ok(())
}
