//! Lists and counts the entries of all nodes.

use std::collections::HashMap;

use apelora_maintenance::Scope;
use sea_query::{Cond, Expr, ExprTrait, Order, Query, SelectStatement};
use time::PrimitiveDateTime;

use super::entry::{self, parse_entry, select_entry};
use super::{CHUNK_SIZE, user, window};
use crate::engine::{Conn, DbError};
use crate::{CellKind, EntryCount, EntryNode, EntryQuery, EntryWithNode};

const NODES: &str = "nodes";
/// The columns of `nodes` that are returned with each entry in a listing.
const NODE_COLUMNS: [&str; 4] = ["uuid", "name", "owner", "lessee"];

/// Offers all nodes' entries or planned windows to `accept`, in order, until it has accepted `query.limit` of them.
/// Returns `None` if the pagination marker matches none. `conn` must be in a snapshot.
///
/// No index has this order. So the database sorts only the primary keys, at most twice, and the rows follow in chunks.
pub(crate) async fn offer(
    conn: &mut Conn,
    query: &EntryQuery,
    accept: &mut (dyn FnMut(EntryWithNode) -> bool + Send),
) -> Result<Option<()>, DbError> {
    let (table, time) = table_and_time(query);
    let mut keys = select_keys(query);
    if let Some(marker) = &query.marker {
        let position = Query::select()
            .columns([time, "id"])
            .from(table)
            .and_where(Expr::col("uuid").eq(marker.as_str()))
            .take();
        let mut rows = conn.fetch_rows(table, &position, &[CellKind::Time, CellKind::Int]).await?;
        let Some(mut row) = rows.next() else { return Ok(None) };
        let (at, id) = (row.time()?, row.int()?);
        let same_time = Cond::all().add(Expr::col((table, time)).eq(at)).add(Expr::col((table, "id")).gt(id));
        keys.cond_where(Cond::any().add(Expr::col((table, time)).gt(at)).add(same_time));
    }
    let (mut wanted, mut offered) = (query.limit, 0);
    // As a rule, every entry is accepted, and the first round is enough.
    for limit in [query.limit, u32::MAX] {
        let ids = conn.fetch_ints(table, &*keys.limit(u64::from(limit))).await?;
        for ids in ids.get(offered..).unwrap_or_default().chunks(CHUNK_SIZE) {
            for placed in read(conn, query, ids).await? {
                wanted -= u32::from(accept(placed));
                if wanted == 0 {
                    return Ok(Some(()));
                }
            }
        }
        offered = ids.len();
        if offered < limit as usize || wanted == 0 {
            break;
        }
    }
    Ok(Some(()))
}

/// Returns the table that the query reads, and the column by which it is sorted.
const fn table_and_time(query: &EntryQuery) -> (&'static str, &'static str) {
    if query.planned { (window::TABLE, "starts_at") } else { (entry::TABLE, "asserted_at") }
}

/// Starts a query of the table, in the order of the list.
fn select_sorted(query: &EntryQuery) -> SelectStatement {
    let (table, time) = table_and_time(query);
    Query::select().from(table).order_by((table, time), Order::Asc).order_by((table, "id"), Order::Asc).take()
}

/// Builds the query for the primary keys of the entries that pass the filters.
fn select_keys(query: &EntryQuery) -> SelectStatement {
    let (table, _) = table_and_time(query);
    let mut select = select_sorted(query);
    select.column((table, "id"));
    if let Some(project) = &query.project {
        let is_project = |name| Expr::col((NODES, name)).eq(project.as_str());
        select.inner_join(NODES, Expr::col((NODES, "id")).equals((table, "node_id")));
        select.cond_where(Cond::any().add(is_project("owner")).add(is_project("lessee")));
    }
    if query.below_system {
        select.and_where(Expr::col((table, "scope")).ne(Scope::System.as_str()));
    }
    if let Some(author) = query.author.as_deref() {
        let by_name = user::name_in(table, "asserted_by").eq(author);
        select.and_where(Expr::col((table, "asserted_by")).eq(author).or(by_name));
    }
    for (column, value) in [("type", &query.entry_type), ("reference", &query.reference)] {
        select.and_where_option(value.as_deref().map(|value| Expr::col((table, column)).eq(value)));
    }
    select
}

/// Reads the entries with the given primary keys. It leaves out those whose node is gone.
async fn read(conn: &mut Conn, query: &EntryQuery, ids: &[i64]) -> Result<Vec<EntryWithNode>, DbError> {
    let (table, _) = table_and_time(query);
    let mut select = select_sorted(query);
    select
        .columns(NODE_COLUMNS.map(|name| (NODES, name)))
        .inner_join(NODES, Expr::col((NODES, "id")).equals((table, "node_id")))
        .and_where(Expr::col((table, "id")).is_in(ids.iter().copied()));
    if query.planned {
        select.and_where(Expr::col((NODES, "uuid")).equals((table, "node_uuid")));
    }
    let kinds = select_entry(&mut select, table, &NODE_COLUMNS.map(|_| CellKind::Text));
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
    entries.collect()
}

/// Reads the running windows that end at `latest` or earlier.
pub(crate) async fn ending_windows(
    conn: &mut Conn,
    latest: PrimitiveDateTime,
) -> Result<Vec<EntryWithNode>, DbError> {
    let keys =
        Query::select().column("id").from(entry::TABLE).and_where(Expr::col("ends_at").lte(latest)).take();
    let mut windows = Vec::new();
    for ids in conn.fetch_ints(entry::TABLE, &keys).await?.chunks(CHUNK_SIZE) {
        windows.extend(read(conn, &EntryQuery::default(), ids).await?);
    }
    Ok(windows)
}

/// Counts the nodes that have an entry, and the planned windows.
pub(crate) async fn count_nodes_and_plans(conn: &mut Conn) -> Result<(u64, u64), DbError> {
    let nodes = Query::select().expr(Expr::col("node_id").count_distinct()).from(entry::TABLE).take();
    let planned = Query::select()
        .expr(Expr::col((window::TABLE, "id")).count())
        .from(window::TABLE)
        .inner_join(NODES, Expr::col((NODES, "id")).equals((window::TABLE, "node_id")))
        .take();
    let select = Query::select().expr(nodes).expr(planned).take();
    let mut rows = conn.fetch_rows(entry::TABLE, &select, &[CellKind::Int, CellKind::Int]).await?;
    rows.next().map_or(Ok((0, 0)), |mut row| Ok((row.count()?, row.count()?)))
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
            scope: key.1,
            count: row.int()?,
            overdue,
            oldest_seconds: Ord::max((now - row.time()?).whole_seconds(), 0),
        })
    })
    .collect()
}

/// Counts the overdue entries by type and scope. It skips rows that it cannot read.
async fn overdue(conn: &mut Conn, now: PrimitiveDateTime) -> Result<HashMap<(String, String), i64>, DbError> {
    let mut select =
        Query::select().from(entry::TABLE).and_where(conn.engine().contains("extra", "until")).take();
    let kinds = select_entry(&mut select, entry::TABLE, &[]);
    let rows = conn.fetch_rows(entry::TABLE, &select, &kinds).await?;
    let mut counts = HashMap::new();
    for entry in rows.filter_map(|row| parse_entry(row).ok()).filter(|entry| entry.is_overdue(now)) {
        *counts.entry((entry.entry_type, entry.scope.as_str().to_owned())).or_default() += 1;
    }
    Ok(counts)
}
