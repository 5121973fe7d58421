//! The table `apelora_pin`, which tracks the setting `pin_max_microversion`.
//!
//! The table records whether the most recently started Apelora server had this setting. After the setting is
//! removed, the first server to start requests a backfill.
//!
//! Backfill requests are numbered, so that a running backfill does not count for a request made after it
//! began.

use sea_query::{Expr, ExprTrait, LockType, Query};

use crate::CellKind;
use crate::engine::{Conn, DbError};

const TABLE: &str = "apelora_pin";

/// The only row of the table `apelora_pin`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pin {
    pub(crate) pinned: bool,
    /// How many backfills were requested so far.
    pub(crate) requested: i64,
    /// How many of the backfill requests have been fulfilled.
    pub(crate) completed: i64,
}

impl Pin {
    /// Whether a backfill is due.
    pub(crate) fn is_due(self) -> bool {
        self.completed < self.requested
    }
}

/// Locks and reads the only row of `apelora_pin`.
pub(crate) async fn lock(conn: &mut Conn) -> Result<Pin, DbError> {
    let select = Query::select()
        .columns(["pinned", "backfills_wanted", "backfills_done"])
        .from(TABLE)
        .and_where(Expr::col("id").eq(1))
        .lock(LockType::Update)
        .take();
    let mut rows = conn.fetch_rows(TABLE, &select, &[CellKind::Bool, CellKind::Int, CellKind::Int]).await?;
    let mut row = rows.next().ok_or_else(|| DbError::corrupt(format!("{TABLE} has no row")))?;
    Ok(Pin { pinned: row.bool(), requested: row.int()?, completed: row.int()? })
}

/// Stores the microversion pin in the table's only row.
pub(crate) async fn write(conn: &mut Conn, pin: Pin) -> Result<(), DbError> {
    let update = Query::update()
        .table(TABLE)
        .value("pinned", pin.pinned)
        .value("backfills_wanted", pin.requested)
        .value("backfills_done", pin.completed)
        .and_where(Expr::col("id").eq(1))
        .take();
    conn.execute(&update).await.map(drop)
}
