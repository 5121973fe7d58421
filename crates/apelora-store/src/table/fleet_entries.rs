//! Lists and counts the entries of all nodes.

use std::collections::HashMap;

use apelora_maintenance::Scope;
use sea_query::{Cond, Expr, ExprTrait, Order, Query};
use time::PrimitiveDateTime;

use super::entry::{self, COLUMNS, parse_entry};
use super::window;
use crate::engine::{Conn, DbError};
use crate::{CellKind, EntryCount, EntryNode, EntryQuery, EntryWithNode};

const NODES: &str = "nodes";
/// The columns of `nodes` that are returned with each entry in a listing.
const NODE_COLUMNS: [&str; 4] = ["uuid", "name", "owner", "lessee"];

/// Reads a page of all nodes' entries or planned windows. Returns `None` if the pagination marker matches none.
pub(crate) async fn list(conn: &mut Conn, query: &EntryQuery) -> Result<Option<Vec<EntryWithNode>>, DbError> {
    let (table, time) =
        if query.planned { (window::TABLE, "starts_at") } else { (entry::TABLE, "asserted_at") };
    let entry_column = |name: &'static str| Expr::col((table, name));
    let node_column = |name: &'static str| Expr::col((NODES, name));
    let mut select = Query::select();
    select
        .columns(NODE_COLUMNS.map(|name| (NODES, name)))
        .columns(COLUMNS.map(|(name, _)| (table, name)))
        .from(table)
        .inner_join(NODES, node_column("id").equals((table, "node_id")))
        .order_by((table, time), Order::Asc)
        .order_by((table, "id"), Order::Asc)
        .limit(u64::from(query.limit));
    if query.planned {
        select.and_where(node_column("uuid").equals((table, "node_uuid")));
    }
    if let Some(project) = &query.project {
        let is_project = |name| node_column(name).eq(project.as_str());
        select.cond_where(Cond::any().add(is_project("owner")).add(is_project("lessee")));
    }
    if query.below_system {
        select.and_where(entry_column("scope").ne(Scope::System.as_str()));
    }
    if let Some(marker) = &query.marker {
        let position = Query::select()
            .columns([time, "id"])
            .from(table)
            .and_where(Expr::col("uuid").eq(marker.as_str()))
            .take();
        let mut rows = conn.fetch_rows(table, &position, &[CellKind::Time, CellKind::Int]).await?;
        let Some(mut row) = rows.next() else { return Ok(None) };
        let (at, id) = (row.time()?, row.int()?);
        let same_time = Cond::all().add(entry_column(time).eq(at)).add(entry_column("id").gt(id));
        select.cond_where(Cond::any().add(entry_column(time).gt(at)).add(same_time));
    }
    let mut kinds = NODE_COLUMNS.map(|_| CellKind::Text).to_vec();
    kinds.extend(COLUMNS.map(|(_, kind)| kind));
    let rows = conn.fetch_rows(table, &select, &kinds).await?;
    let entries = rows.map(|mut row| {
        let node = EntryNode {
            uuid: row.text()?,
            name: row.opt_text(),
            owner: row.opt_text(),
            lessee: row.opt_text(),
        };
        Ok(EntryWithNode { node, entry: parse_entry(row)? })
    });
    entries.collect::<Result<_, _>>().map(Some)
}

/// Counts the active entries by type and scope.
pub(crate) async fn counts(conn: &mut Conn, now: PrimitiveDateTime) -> Result<Vec<EntryCount>, DbError> {
    let mut overdue = overdue(conn, now).await?;
    let select = Query::select()
        .columns(["type", "scope"])
        .expr(Expr::col("id").count())
        .expr(Expr::col("asserted_at").min())
        .from(entry::TABLE)
        .group_by_columns(["type", "scope"])
        .order_by("type", Order::Asc)
        .order_by("scope", Order::Asc)
        .take();
    let kinds = [CellKind::Text, CellKind::Text, CellKind::Int, CellKind::Time];
    let rows = conn.fetch_rows(entry::TABLE, &select, &kinds).await?;
    rows.map(|mut row| {
        let key = (row.text()?, row.text()?);
        let overdue = overdue.remove(&key).unwrap_or(0);
        Ok(EntryCount {
            entry_type: key.0,
            scope: key.1.into(),
            count: row.int()?,
            overdue,
            oldest_seconds: Ord::max((now - row.time()?).whole_seconds(), 0),
        })
    })
    .collect()
}

/// Counts the overdue entries by type and scope. It skips rows that it cannot read.
async fn overdue(conn: &mut Conn, now: PrimitiveDateTime) -> Result<HashMap<(String, String), i64>, DbError> {
    let select = Query::select()
        .columns(COLUMNS.map(|(name, _)| name))
        .from(entry::TABLE)
        .and_where(conn.engine().contains("extra", "until"))
        .take();
    let rows = conn.fetch_rows(entry::TABLE, &select, &COLUMNS.map(|(_, kind)| kind)).await?;
    let mut counts = HashMap::new();
    for entry in rows.filter_map(|row| parse_entry(row).ok()).filter(|entry| entry.is_overdue(now)) {
        *counts.entry((entry.entry_type, entry.scope.as_str().to_owned())).or_default() += 1;
    }
    Ok(counts)
}
