//! SQL statements and row decoding, with one module per table.

pub(crate) mod audit;
pub(crate) mod audit_by_time;
pub(crate) mod audit_walk;
pub(crate) mod change_feed;
pub(crate) mod entry;
pub(crate) mod fleet_entries;
pub(crate) mod history;
pub(crate) mod microversion_pin;
pub(crate) mod node;
pub(crate) mod paging;
mod row_reader;
pub(crate) mod user;
pub(crate) mod window;

pub(crate) use row_reader::RowReader;

use sea_query::{Expr, ExprTrait, Order, Query, SimpleExpr};

use crate::engine::{Conn, DbError, IntoSql};
use crate::{CellKind, Engine};

/// Maximum number of rows per `INSERT`, and of values per `IN` list.
///
/// SQLite allows 32,766 values in a statement.
pub(crate) const CHUNK_SIZE: usize = 500;

/// Returns the database's query plan as text.
pub(crate) async fn explain(conn: &mut Conn, select: impl IntoSql) -> Result<String, DbError> {
    let mut sql = select.into_sql(conn.engine());
    let (prefix, kinds): (_, &[CellKind]) = match conn.engine() {
        Engine::Sqlite => {
            ("EXPLAIN QUERY PLAN", &[CellKind::Int, CellKind::Int, CellKind::Int, CellKind::Text])
        }
        Engine::Postgres => ("EXPLAIN", &[CellKind::Text]),
        Engine::MariaDb => ("EXPLAIN FORMAT=JSON", &[CellKind::Text]),
    };
    sql.text = format!("{prefix} {}", sql.text);
    let rows = conn.fetch(sql, kinds).await?;
    let lines = rows.into_iter().filter_map(|mut row| row.pop()?.into_text());
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

/// Deletes up to `limit` rows that are older than `before`, oldest first. The table needs the columns `seq`
/// and `at`.
pub(crate) async fn delete_oldest(
    conn: &mut Conn,
    table: &'static str,
    before: impl Into<SimpleExpr>,
    limit: u64,
) -> Result<u64, DbError> {
    let select = Query::select()
        .column("seq")
        .from(table)
        .and_where(Expr::col("at").lt(before))
        .order_by("at", Order::Asc)
        .limit(limit)
        .take();
    let seqs = conn.fetch_ints(table, &select).await?;
    let mut deleted = 0;
    for seqs in seqs.chunks(CHUNK_SIZE) {
        let delete =
            Query::delete().from_table(table).and_where(Expr::col("seq").is_in(seqs.iter().copied())).take();
        deleted += conn.execute(&delete).await?;
    }
    Ok(deleted)
}
