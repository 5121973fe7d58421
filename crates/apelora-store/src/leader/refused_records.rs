//! Bounds the records of power-offs and bars that were refused before anything was sent.
//!
//! A dead BMC causes one every 30 s, until a person acts. No decision reads them.

use apelora_fencing::stored_rows::RecordStatus;
use sea_query::{Expr, ExprTrait, Order, Query, SelectStatement};

use super::fence_record::{self, TABLE};
use super::transaction::to_i64;
use super::{FenceRecord, evidence, record_world};
use crate::engine::{Conn, DbError, DbTime};
use crate::table::CHUNK_SIZE;

/// How many refusals with one reason a failure keeps and audits. Of the later ones, it keeps only the latest record.
const AUDITED: usize = 10;

/// The place of a refusal among those with the same reason in one failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    Audited,
    LastAudited,
    NotAudited,
}

fn select_refused() -> SelectStatement {
    Query::select()
        .column("id")
        .from(TABLE)
        .and_where(Expr::col("status").eq(RecordStatus::Refused.as_str()))
        .and_where(Expr::col("send_at").is_null())
        .order_by("seq", Order::Asc)
        .take()
}

/// Deletes the record that `record`, which is about to be closed as refused, takes the place of.
pub(super) async fn make_room(
    conn: &mut Conn,
    record: &fence_record::StoredRecord,
    reason: &str,
) -> Result<Repeat, DbError> {
    let FenceRecord { member, incarnation, .. } = &record.row;
    let mut alike = select_refused();
    alike.and_where(Expr::col("member").eq(member.as_str()));
    alike.and_where(Expr::col("incarnation").eq(to_i64(incarnation.0)));
    alike.and_where(Expr::col("reason_code").eq(reason));
    let earlier = conn.fetch_texts(&*alike.limit(AUDITED as u64 + 1)).await?;
    delete(conn, earlier.get(AUDITED..).unwrap_or_default()).await?;
    Ok(match (earlier.len() + 1).cmp(&AUDITED) {
        std::cmp::Ordering::Less => Repeat::Audited,
        std::cmp::Ordering::Equal => Repeat::LastAudited,
        std::cmp::Ordering::Greater => Repeat::NotAudited,
    })
}

/// Deletes up to `limit` records that were refused before `before`. Returns their number.
pub(crate) async fn delete_old(conn: &mut Conn, before: DbTime, limit: u64) -> Result<u64, DbError> {
    let old = select_refused().and_where(Expr::col("final_at").lt(before.0)).limit(limit).take();
    let ids = conn.fetch_texts(&old).await?;
    delete(conn, &ids).await?;
    Ok(ids.len() as u64)
}

async fn delete(conn: &mut Conn, ids: &[String]) -> Result<(), DbError> {
    for ids in ids.chunks(CHUNK_SIZE) {
        for (table, key) in
            [(evidence::TABLE, "record_id"), (record_world::TABLE, "record_id"), (TABLE, "id")]
        {
            let is_meant = Expr::col(key).is_in(ids.iter().map(String::as_str));
            conn.execute(&Query::delete().from_table(table).and_where(is_meant).take()).await?;
        }
    }
    Ok(())
}
