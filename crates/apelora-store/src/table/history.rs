//! The tables `node_history` and `apelora_history_author`.
//!
//! The second table determines who may see the author of a history record.

use std::collections::HashMap;

use apelora_maintenance::{HistoryEvent, Scope};
use sea_query::{Expr, ExprTrait, Order, Query, SelectStatement};
use time::PrimitiveDateTime;

use super::paging::{Position, SortKey, paginate};
use super::{CHUNK_SIZE, user};
use crate::engine::{Conn, DbError};
use crate::optional_columns::AbsentColumns;
use crate::{Cell, CellKind, HistoryColumn, HistoryQuery, HistoryRecord};

const TABLE: &str = "node_history";
const AUTHORS: &str = "apelora_history_author";
/// The object version of new rows: the first, which every supported release of Ironic knows.
///
/// Ironic cannot list rows without a version, or with one that is newer than its own. The schema does not tell which
/// that is, because during an upgrade the old services keep running on the new schema. A newer Ironic reads all
/// columns of such a row.
const VERSION: &str = "1.0";

const COLUMNS: [(&str, CellKind); 12] = [
    ("uuid", CellKind::Text),
    ("created_at", CellKind::Time),
    ("updated_at", CellKind::Time),
    ("conductor", CellKind::Text),
    ("event_type", CellKind::Text),
    ("severity", CellKind::Text),
    ("event", CellKind::Text),
    ("user", CellKind::Text),
    ("project", CellKind::Text),
    ("state", CellKind::Text),
    ("target_provision_state", CellKind::Text),
    ("duration_seconds", CellKind::Int),
];

/// The columns that [`values`] fills.
const WRITTEN: [&str; 13] = [
    "uuid",
    "node_id",
    "conductor",
    "event_type",
    "severity",
    "event",
    "user",
    "project",
    "state",
    "target_provision_state",
    "duration_seconds",
    "version",
    "created_at",
];

fn values(node_id: i64, e: &HistoryEvent) -> [Expr; WRITTEN.len()] {
    [
        e.uuid.to_string().into(),
        node_id.into(),
        e.conductor.clone().into(),
        HistoryEvent::EVENT_TYPE.into(),
        HistoryEvent::SEVERITY.into(),
        e.event.clone().into(),
        e.user.clone().into(),
        e.project.clone().into(),
        e.state.clone().into(),
        e.target_provision_state.clone().into(),
        e.duration_seconds.into(),
        VERSION.into(),
        e.at.into(),
    ]
}

/// Inserts records into a node's history.
pub(crate) async fn insert(conn: &mut Conn, node_id: i64, events: &[HistoryEvent]) -> Result<(), DbError> {
    let absent = AbsentColumns::of(conn).await?;
    let exists = |column: &str| !absent.contains(TABLE, column);
    for events in events.chunks(CHUNK_SIZE) {
        let mut records = Query::insert();
        records.into_table(TABLE).columns(WRITTEN.into_iter().filter(|column| exists(column)));
        let mut authors = Query::insert();
        authors.into_table(AUTHORS).columns(["history_uuid", "node_id", "visible_from"]);
        for e in events {
            let cells = WRITTEN.into_iter().zip(values(node_id, e));
            records.values(cells.filter(|(column, _)| exists(column)).map(|(_, value)| value))?;
            authors.values([
                e.uuid.to_string().into(),
                node_id.into(),
                e.author_visible_from.as_str().into(),
            ])?;
        }
        conn.execute(&records).await?;
        conn.execute(&authors).await?;
    }
    Ok(())
}

fn select(node_id: i64, absent: AbsentColumns) -> SelectStatement {
    let mut select = Query::select();
    select.exprs(COLUMNS.map(|(name, _)| absent.expr(TABLE, name)));
    select.from(TABLE).and_where(Expr::col("node_id").eq(node_id));
    select
}

async fn fetch(conn: &mut Conn, select: &SelectStatement) -> Result<Vec<HistoryRecord>, DbError> {
    let rows = conn.fetch_rows(TABLE, select, &COLUMNS.map(|(_, kind)| kind)).await?;
    let mut records = rows
        .map(|mut row| {
            Ok(HistoryRecord {
                uuid: row.text()?,
                created_at: row.opt_time(),
                updated_at: row.opt_time(),
                conductor: row.opt_text(),
                event_type: row.opt_text(),
                severity: row.opt_text(),
                event: row.opt_text(),
                user: row.opt_text(),
                user_name: None,
                project: row.opt_text(),
                state: row.opt_text(),
                target_provision_state: row.opt_text(),
                duration_seconds: row.opt_int(),
                author_visible_from: None,
            })
        })
        .collect::<Result<Vec<_>, DbError>>()?;
    let authors = author_scopes(conn, &records).await?;
    let names =
        user::names(conn, records.iter().filter_map(|record| record.user.as_deref()).collect()).await?;
    for record in &mut records {
        record.user_name = record.user.as_ref().and_then(|id| names.get(id)).cloned();
        record.author_visible_from = authors.get(&record.uuid).copied();
    }
    Ok(records)
}

/// Reads, for each history record, the lowest scope that may see its author.
///
/// A join is avoided because, in Ironic's database, the history and author tables have different character
/// sets.
async fn author_scopes(
    conn: &mut Conn,
    records: &[HistoryRecord],
) -> Result<HashMap<String, Scope>, DbError> {
    let mut authors = HashMap::new();
    for records in records.chunks(CHUNK_SIZE) {
        let select = Query::select()
            .columns(["history_uuid", "visible_from"])
            .from(AUTHORS)
            .and_where(Expr::col("history_uuid").is_in(records.iter().map(|r| r.uuid.clone())))
            .take();
        for mut row in conn.fetch_rows(AUTHORS, &select, &[CellKind::Text, CellKind::Text]).await? {
            authors.insert(row.text()?, row.scope()?);
        }
    }
    Ok(authors)
}

/// Reads a page of a node's history. Returns `None` if the pagination marker is not in that history.
pub(crate) async fn list(
    conn: &mut Conn,
    node_id: i64,
    query: &HistoryQuery,
) -> Result<Option<Vec<HistoryRecord>>, DbError> {
    let absent = AbsentColumns::of(conn).await?;
    let (column, direction) = query.sort;
    // An absent column is null in every row, so the primary key decides alone.
    let column = if absent.contains(TABLE, column.name()) { HistoryColumn::Id } else { column };
    let kind = match column {
        HistoryColumn::Id | HistoryColumn::DurationSeconds => CellKind::Int,
        HistoryColumn::CreatedAt | HistoryColumn::UpdatedAt => CellKind::Time,
        _ => CellKind::Text,
    };
    let nullable = !matches!(column, HistoryColumn::Id | HistoryColumn::Uuid);
    let sort = SortKey { column: column.name(), kind, nullable, direction };
    let after = match &query.marker {
        None => None,
        Some(uuid) => {
            let select = Query::select()
                .columns(["id", column.name()])
                .from(TABLE)
                .and_where(Expr::col("node_id").eq(node_id))
                .and_where(Expr::col("uuid").eq(uuid.as_str()))
                .take();
            let rows = conn.fetch(&select, &[CellKind::Int, kind]).await?;
            let Some([Cell::Int(id), key]) = rows.first().map(Vec::as_slice) else { return Ok(None) };
            Some(Position { id: *id, key: key.clone() })
        }
    };
    let mut select = select(node_id, absent);
    paginate(conn.engine(), &mut select, sort, after.as_ref(), query.limit);
    fetch(conn, &select).await.map(Some)
}

/// Reads one record of a node's history.
pub(crate) async fn read(
    conn: &mut Conn,
    node_id: i64,
    uuid: &str,
) -> Result<Option<HistoryRecord>, DbError> {
    let absent = AbsentColumns::of(conn).await?;
    let select = select(node_id, absent).and_where(Expr::col("uuid").eq(uuid)).take();
    Ok(fetch(conn, &select).await?.pop())
}

/// Returns `(node id, number of excess records)` for each node with more than `max` history records.
pub(crate) async fn above_limit(conn: &mut Conn, max: u32) -> Result<Vec<(i64, i64)>, DbError> {
    let max = i64::from(max);
    let select = Query::select()
        .column("node_id")
        .expr(Expr::col("id").count())
        .from(TABLE)
        .and_where(Expr::col("node_id").is_not_null())
        .group_by_col("node_id")
        .and_having(Expr::col("id").count().gt(max))
        .take();
    let rows = conn.fetch_rows(TABLE, &select, &[CellKind::Int, CellKind::Int]).await?;
    rows.map(|mut row| Ok((row.int()?, row.int()? - max))).collect()
}

/// Finds up to `limit` of a node's oldest history records that were created earlier than `before`.
pub(crate) async fn oldest(
    conn: &mut Conn,
    node_id: i64,
    before: PrimitiveDateTime,
    limit: u64,
) -> Result<Vec<(i64, String)>, DbError> {
    let select = Query::select()
        .columns(["id", "uuid"])
        .from(TABLE)
        .and_where(Expr::col("node_id").eq(node_id))
        .and_where(Expr::col("created_at").lt(before))
        .order_by("created_at", Order::Asc)
        .order_by("id", Order::Asc)
        .limit(limit)
        .take();
    let rows = conn.fetch_rows(TABLE, &select, &[CellKind::Int, CellKind::Text]).await?;
    rows.map(|mut row| Ok((row.int()?, row.text()?))).collect()
}

/// Deletes history records, together with their rows in the authors table.
pub(crate) async fn delete(conn: &mut Conn, records: &[(i64, String)]) -> Result<u64, DbError> {
    let mut deleted = 0;
    for records in records.chunks(CHUNK_SIZE) {
        let authors = Query::delete()
            .from_table(AUTHORS)
            .and_where(Expr::col("history_uuid").is_in(records.iter().map(|(_, uuid)| uuid.clone())))
            .take();
        conn.execute(&authors).await?;
        let history = Query::delete()
            .from_table(TABLE)
            .and_where(Expr::col("id").is_in(records.iter().map(|(id, _)| *id)))
            .take();
        deleted += conn.execute(&history).await?;
    }
    Ok(deleted)
}
