//! The input of the decision behind each fence record, table `apelora_fence_world`.

use apelora_fencing::World;
use apelora_fencing::ids::RecordId;
use sea_query::{Expr, ExprTrait, Query};

use super::transaction::{LeaderTx, insert_row};
use crate::CellKind;
use crate::engine::{Conn, DbError};

pub(super) const TABLE: &str = "apelora_fence_world";

/// Stores the input of the decision that opened `record`.
pub(super) async fn insert(tx: &mut LeaderTx<'_>, record: RecordId, world: &World) -> Result<(), DbError> {
    let text = serde_json::to_string(world).map_err(|e| DbError::corrupt(format!("{TABLE}: {e}")))?;
    let cells = [("record_id", record.0.to_string().into()), ("world", text.into())];
    tx.conn().execute(&insert_row(TABLE, cells)?).await.map(drop)
}

/// Reads the input as JSON text. Returns `None` if the record has none.
pub(super) async fn read(conn: &mut Conn, record: RecordId) -> Result<Option<String>, DbError> {
    let has_id = Expr::col("record_id").eq(record.0.to_string());
    let select = Query::select().column("world").from(TABLE).and_where(has_id).take();
    conn.fetch_rows(TABLE, &select, &[CellKind::Text]).await?.next().map(|mut row| row.text()).transpose()
}
