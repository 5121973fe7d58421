//! Holds that were placed or released and are not yet announced, table `apelora_hold_event`.

use std::time::Duration;

use apelora_maintenance::{HoldEvent, Plan};
use sea_query::{Expr, ExprTrait, Order, Query};

use super::TARGETS;
use crate::CellKind;
use crate::engine::{Conn, DbError, DbTime, ErrorClass};
use crate::table::CHUNK_SIZE;

pub(crate) const TABLE: &str = "apelora_hold_event";

/// A hold event that waits to be announced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredHoldEvent {
    /// The row's key.
    pub seq: i64,
    /// When the event was stored, as Unix time on the database's clock.
    pub at: Duration,
    /// The event.
    pub event: HoldEvent,
}

/// Stores the holds that `plan` places or releases, if some target wants to hear of them.
pub(crate) async fn insert(conn: &mut Conn, plan: &Plan) -> Result<(), DbError> {
    insert_events(conn, &plan.hold_events()).await
}

/// Stores `events`, if some target wants to hear of them.
pub(crate) async fn insert_events(conn: &mut Conn, events: &[HoldEvent]) -> Result<(), DbError> {
    let listeners =
        Query::select().column("id").from(TARGETS).and_where(Expr::col("everything").eq(true)).take();
    if events.is_empty() || conn.fetch_texts(&listeners).await?.is_empty() {
        return Ok(());
    }
    for events in events.chunks(CHUNK_SIZE) {
        let mut insert = Query::insert();
        insert.into_table(TABLE).columns(["at", "event"]);
        for event in events {
            let json = serde_json::to_string(event).map_err(|e| DbError::new(ErrorClass::Other, e))?;
            insert.values([conn.engine().now(0), json.into()])?;
        }
        conn.execute(&insert).await?;
    }
    Ok(())
}

/// Reads the oldest events. It skips unreadable rows, which stay until their retention ends.
pub(super) async fn oldest(conn: &mut Conn, limit: usize) -> Result<Vec<StoredHoldEvent>, DbError> {
    let select = Query::select()
        .columns(["seq", "at", "event"])
        .from(TABLE)
        .order_by("seq", Order::Asc)
        .limit(limit as u64)
        .take();
    let mut events = Vec::new();
    for mut row in conn.fetch_rows(TABLE, &select, &[CellKind::Int, CellKind::Int, CellKind::Text]).await? {
        let (seq, at) = (row.int()?, DbTime(row.int()?).as_duration());
        events.extend(serde_json::from_str(&row.text()?).ok().map(|event| StoredHoldEvent {
            seq,
            at,
            event,
        }));
    }
    Ok(events)
}

/// Deletes events by their keys. A range would also hit an earlier event that was committed late.
pub(super) async fn delete(conn: &mut Conn, seqs: &[i64]) -> Result<(), DbError> {
    for seqs in seqs.chunks(CHUNK_SIZE) {
        let delete =
            Query::delete().from_table(TABLE).and_where(Expr::col("seq").is_in(seqs.iter().copied())).take();
        conn.execute(&delete).await?;
    }
    Ok(())
}
