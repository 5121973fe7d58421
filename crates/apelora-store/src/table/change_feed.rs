//! The change feed, table `apelora_change`, which announces changes to other processes.
//!
//! If a COMMIT gets no answer, the feed also shows whether the transaction was committed.

use sea_query::{Expr, ExprTrait, Order, Query};
use time::PrimitiveDateTime;
use uuid::Uuid;

use crate::CellKind;
use crate::engine::{Conn, DbError};

pub(crate) const TABLE: &str = "apelora_change";

/// Kind of feed row: a node was created, changed or deleted. The row's subject is the node's uuid.
pub(crate) const NODE: &str = "node";
/// Kind of feed row: a backfill batch was committed. The row's subject is empty.
///
/// Each node that the batch changed gets a separate feed row.
pub(crate) const BACKFILL: &str = "backfill";

/// Kind of feed row: data about a cluster member changed. The row's subject is the member's name.
pub(crate) const MEMBER: &str = "member";

/// Kind of feed row: a target of messages was added, removed or tested. The row's subject is its name.
pub(crate) const TARGET: &str = "target";

/// Kind of feed row: the database was restored from a backup. The row's subject is empty.
pub(crate) const RESTORE: &str = "restore";

/// Kind of feed row: protection was enabled or disabled. The row's subject is empty.
pub(crate) const SWITCH: &str = "switch";

/// Kind of feed row: the shared configuration has a new version. The row's subject is empty.
pub(crate) const CONFIGURATION: &str = "configuration";

/// Inserts a row into the change feed.
pub(crate) async fn insert(
    conn: &mut Conn,
    change: Uuid,
    kind: &'static str,
    subject: &str,
    at: PrimitiveDateTime,
) -> Result<(), DbError> {
    let mut insert = Query::insert();
    insert.into_table(TABLE).columns(["change_id", "kind", "subject", "at"]);
    insert.values([change.to_string().into(), kind.into(), subject.into(), at.into()])?;
    conn.execute(&insert).await.map(drop)
}

/// Whether the change was committed.
pub(crate) async fn exists(conn: &mut Conn, change: Uuid) -> Result<bool, DbError> {
    let select = Query::select()
        .column("seq")
        .from(TABLE)
        .and_where(Expr::col("change_id").eq(change.to_string()))
        .take();
    Ok(!conn.fetch(&select, &[CellKind::Int]).await?.is_empty())
}

/// Returns the sequence number of the newest row, or `None` if the feed is empty.
pub(crate) async fn newest(conn: &mut Conn) -> Result<Option<i64>, DbError> {
    let select = Query::select().column("seq").from(TABLE).order_by("seq", Order::Desc).limit(1).take();
    Ok(conn.fetch_ints(TABLE, &select).await?.pop())
}
