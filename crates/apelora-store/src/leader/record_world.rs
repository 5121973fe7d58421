//! The input of the decision behind each fence record, table `apelora_fence_world`.

use apelora_fencing::World;
use apelora_fencing::ids::{MemberName, RecordId};
use sea_query::{Expr, ExprTrait, Query};

use super::fence_record;
use super::transaction::{LeaderTx, insert_row};
use crate::CellKind;
use crate::engine::{Conn, DbError};

const TABLE: &str = "apelora_fence_world";

/// How many of a member's refused records keep their input.
///
/// An unreachable BMC causes such a record every 30 s, and each input describes the whole cluster.
const REFUSED_KEPT: u64 = 100;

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

/// Deletes the input that a newly refused record of `member` pushes beyond [`REFUSED_KEPT`].
pub(super) async fn prune(tx: &mut LeaderTx<'_>, member: &MemberName) -> Result<(), DbError> {
    let Some(old) = fence_record::nth_latest_refused(tx.conn(), member, REFUSED_KEPT).await? else {
        return Ok(());
    };
    let has_id = Expr::col("record_id").eq(old.row.id.0.to_string());
    tx.conn().execute(&Query::delete().from_table(TABLE).and_where(has_id).take()).await.map(drop)
}
