//! Reads a page of the audit trail within a range of time.
//!
//! Pages are sorted by `seq`. The column `at` mostly grows with it, but not always: clocks differ, and a change gets its
//! time before it waits for a lock. Left alone, a database either sorts all rows of the range or walks through all rows
//! before it. So the index on `at` first narrows down the sequence numbers. Estimates only choose the way; the result
//! never depends on them.

use sea_query::{Expr, ExprTrait, Query, SelectStatement};

use super::audit::{self, TABLE};
use super::audit_walk::walk;
use crate::engine::{Conn, DbError};
use crate::{AuditQuery, AuditRecord, CellKind, Direction, Store};

/// If a filter such as the node leaves no more rows than this, they are checked one by one.
const FEW_ROWS: u64 = 1_000;

/// Reads a page of a query that has `from` or `until`.
pub(super) async fn list(store: &Store, query: &AuditQuery) -> Result<Vec<AuditRecord>, DbError> {
    let mut conn = store.reader().await?;
    if has_few_candidates(&mut conn, query).await? {
        return audit::read_page(&mut conn, query, None).await;
    }
    let Some(Estimate { start, first, last }) = estimate(&mut conn, query).await? else {
        return Ok(Vec::new());
    };
    drop(conn);
    let (mut rows, mut rest) = (Vec::new(), query.clone());
    let from_start = |seq: i64| match query.direction {
        Direction::Ascending => seq.saturating_sub(start),
        Direction::Descending => start.saturating_sub(seq),
    };
    // If the range is larger than the way to it, walking there is cheaper than reading the range's part of the index.
    let size = from_start(last).saturating_sub(from_start(first));
    if from_start(last) >= 0 && from_start(first) <= size {
        rows = walk(store, query, Some(last)).await?;
        rest.limit -= u32::try_from(rows.len()).unwrap_or(rest.limit);
        rest.after = Some(last);
    }
    if rest.limit == 0 {
        return Ok(rows);
    }
    let bounds = exact_bounds(&mut *store.list_reader().await?, query).await?;
    if let Some((lowest, highest)) = bounds {
        let (after, last) = match query.direction {
            Direction::Ascending => (Ord::max(rest.after, Some(lowest - 1)), highest),
            Direction::Descending => (Some(Ord::min(rest.after.unwrap_or(i64::MAX), highest + 1)), lowest),
        };
        rows.extend(walk(store, &AuditQuery { after, ..rest }, Some(last)).await?);
    }
    Ok(rows)
}

/// Whether the query's most selective filter leaves only a few rows after the marker.
async fn has_few_candidates(conn: &mut Conn, query: &AuditQuery) -> Result<bool, DbError> {
    if audit::filters(query).next().is_none() {
        return Ok(false);
    }
    let select =
        audit::select_candidates(conn.engine(), query).column("seq").limit(1).offset(FEW_ROWS).take();
    Ok(conn.fetch_ints(TABLE, &select).await?.is_empty())
}

/// Sequence numbers that tell roughly where a range is. "First" and "last" follow the query's direction.
struct Estimate {
    /// The marker, or else the first row of the table.
    start: i64,
    /// The range's first row by time.
    first: i64,
    /// The range's last row by time.
    last: i64,
}

/// Looks up both ends of the range in the index. Returns `None` if the range has no row.
async fn estimate(conn: &mut Conn, query: &AuditQuery) -> Result<Option<Estimate>, DbError> {
    let opposite = match query.direction {
        Direction::Ascending => Direction::Descending,
        Direction::Descending => Direction::Ascending,
    };
    let mut ends = Query::select();
    for (mut rows, column, direction) in [
        (Query::select().from(TABLE).take(), "seq", query.direction),
        (rows_in_range(query), "at", query.direction),
        (rows_in_range(query), "at", opposite),
    ] {
        conn.engine().order(&mut rows, column, direction, false);
        ends.expr(rows.column("seq").limit(1).take());
    }
    let mut rows = conn.fetch_rows(TABLE, &ends, &[CellKind::Int; 3]).await?;
    Ok(rows.next().and_then(|mut row| {
        let (table_start, first, last) = (row.opt_int()?, row.opt_int()?, row.opt_int()?);
        Some(Estimate { start: query.after.unwrap_or(table_start), first, last })
    }))
}

/// Returns the lowest and the highest sequence number in the range, by reading its part of the index.
async fn exact_bounds(conn: &mut Conn, query: &AuditQuery) -> Result<Option<(i64, i64)>, DbError> {
    let mut rows = conn.fetch_rows(TABLE, &select_bounds(query), &[CellKind::Int; 2]).await?;
    Ok(rows.next().and_then(|mut row| row.opt_int().zip(row.opt_int())))
}

fn select_bounds(query: &AuditQuery) -> SelectStatement {
    // For a plain `seq`, PostgreSQL would walk along the primary key until it meets the range.
    let seq = || Expr::cust("seq + 0");
    rows_in_range(query).expr(seq().min()).expr(seq().max()).take()
}

/// Returns the query plan of [`exact_bounds`].
pub(crate) async fn explain_bounds(conn: &mut Conn, query: &AuditQuery) -> Result<String, DbError> {
    super::explain(conn, &select_bounds(query)).await
}

fn rows_in_range(query: &AuditQuery) -> SelectStatement {
    Query::select().from(TABLE).and_where_option(audit::time_condition(query)).take()
}
