//! The announcer's memory, table `apelora_announcer`, and the transaction that fills the outbox.
//!
//! Every Apelora server decides what to announce. A decision is stored only if the memory still has the
//! version that the server read, so a message is queued once in all.

use std::time::Duration;

use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait, Query};
use uuid::Uuid;

use super::{OUTBOX, StoredHoldEvent, TARGETS, hold_events};
use crate::engine::{Conn, DbError, DbTime};
use crate::retry::{Abort, RetryableWrite};
use crate::{CellKind, Store, StoreError};

const TABLE: &str = "apelora_announcer";

/// What the announcer reads before it decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnouncerState {
    /// The database's clock, as Unix time.
    pub now: Duration,
    /// The version of `memory`.
    pub version: i64,
    /// What was last announced, as JSON. Empty in a new database.
    pub memory: String,
    /// The oldest hold events that are not yet announced.
    pub hold_events: Vec<StoredHoldEvent>,
}

/// A decision of the announcer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcement {
    /// The version of the memory that the decision is based on.
    pub version: i64,
    /// The new memory.
    pub memory: String,
    /// The keys of the hold events that the messages cover.
    pub hold_events: Vec<i64>,
    /// The messages, in the order of delivery.
    pub messages: Vec<QueuedMessage>,
}

/// A message for the outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedMessage {
    /// The ids of the targets that get it.
    pub targets: Vec<Uuid>,
    /// The message, as JSON.
    pub message: String,
    /// Whether it calls a person. That ends the targets' pauses, unless they have asked for them.
    pub is_call: bool,
}

impl Store {
    /// Reads the announcer's memory, and then up to `limit` hold events.
    pub fn announcer_state(&self, limit: usize) -> BoxFuture<'_, Result<AnnouncerState, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let now = conn.engine().now(self.clock_offset());
            let select = Query::select().expr(now).columns(["version", "memory"]).from(TABLE).take();
            let mut rows =
                conn.fetch_rows(TABLE, &select, &[CellKind::Int, CellKind::Int, CellKind::Text]).await?;
            let mut row = rows.next().ok_or_else(|| DbError::corrupt(format!("{TABLE} has no row")))?;
            let (now, version, memory) = (DbTime(row.int()?).as_duration(), row.int()?, row.text()?);
            let hold_events = hold_events::oldest(&mut conn, limit).await?;
            Ok(AnnouncerState { now, version, memory, hold_events })
        })
    }

    /// Stores the new memory, queues the messages and deletes their hold events, in one transaction.
    ///
    /// Returns `false`, and changes nothing, if the memory has a newer version.
    pub fn announce<'a>(&'a self, announcement: &'a Announcement) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            Ok(self.transact(&mut Announce { announcement, clock_offset: self.clock_offset() }).await?)
        })
    }
}

/// Locks the announcer's row and gives the memory a new version.
pub(super) async fn advance_version(conn: &mut Conn) -> Result<(), DbError> {
    let update = Query::update()
        .table(TABLE)
        .value("version", Expr::col("version").add(1))
        .and_where(Expr::col("id").eq(1))
        .take();
    conn.execute(&update).await.map(drop)
}

struct Announce<'a> {
    announcement: &'a Announcement,
    clock_offset: i64,
}

impl RetryableWrite for Announce<'_> {
    /// Whether the memory still had the expected version.
    type Locked = bool;
    type Output = bool;
    type Refusal = !;

    async fn lock(&mut self, tx: &mut Conn) -> Result<bool, DbError> {
        let Announcement { version, memory, messages, .. } = self.announcement;
        // Each message takes one version as its number.
        let update = Query::update()
            .table(TABLE)
            .value("version", version + 1 + messages.len() as i64)
            .value("memory", memory.as_str())
            .and_where(Expr::col("id").eq(1))
            .and_where(Expr::col("version").eq(*version))
            .take();
        Ok(tx.execute(&update).await? == 1)
    }

    async fn write(&mut self, tx: &mut Conn, is_current: bool) -> Result<bool, Abort<Self::Refusal>> {
        if !is_current {
            return Ok(false);
        }
        let Announcement { version, hold_events, messages, .. } = self.announcement;
        for (number, QueuedMessage { targets, message, is_call }) in (*version..).zip(messages) {
            for target in targets {
                let mut insert = Query::insert();
                insert.into_table(OUTBOX).columns(["target_id", "number", "at", "failures", "message"]);
                let at = tx.engine().now(self.clock_offset);
                let row =
                    [target.to_string().into(), number.into(), at, 0_i64.into(), message.as_str().into()];
                insert.values(row).map_err(DbError::from)?;
                tx.execute(&insert).await?;
            }
            if *is_call {
                let is_called = Expr::col("id").is_in(targets.iter().map(Uuid::to_string));
                tx.execute(
                    &Query::update().table(TARGETS).value("has_new_call", true).and_where(is_called).take(),
                )
                .await?;
            }
        }
        hold_events::delete(tx, hold_events).await?;
        Ok(true)
    }
}
