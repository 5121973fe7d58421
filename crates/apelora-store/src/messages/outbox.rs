//! Delivery from the outbox, table `apelora_outbox`.
//!
//! A server claims a target for one attempt. No other server sends to that target until the result is stored
//! or the claim has expired, so each target gets its messages in order.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait, Order, Query, SimpleExpr};
use uuid::Uuid;

use super::{OUTBOX, TARGETS};
use crate::engine::clock::micros;
use crate::engine::{Conn, DbError};
use crate::retry::{Abort, RetryableWrite};
use crate::{CellKind, Engine, Store, StoreError};

/// No pause is this long. A longer one shows that the database's clock was set back.
const PAUSE_MAX: Duration = Duration::from_secs(3_660);

/// The right to make one attempt at a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The target's id.
    pub target: Uuid,
    turn: i64,
    /// The target's latest success, on the database's clock. During a claim, only a test changes it.
    delivered_at: Option<i64>,
    /// How many attempts at this target have failed in a row.
    pub failures: u64,
    /// The target's oldest message. `None` if none waits.
    pub message: Option<WaitingMessage>,
}

/// A message in the outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingMessage {
    seq: i64,
    /// How many attempts to send it have failed.
    pub failures: u64,
    /// The message, as JSON.
    pub message: String,
}

/// What follows from an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttemptResult {
    /// Why the attempt failed. `None` if it succeeded.
    pub error: Option<String>,
    /// Whether the target now counts as failing.
    pub failing: bool,
    /// Whether the message stays in the outbox.
    pub keep_message: bool,
    /// The time until the next attempt, at most an hour.
    pub pause: Duration,
}

impl Store {
    /// Claims a target for `duration`.
    ///
    /// Returns `None` if the target is not due or is gone, or if it `needs_message` and none waits.
    pub fn claim_target(
        &self,
        target: Uuid,
        duration: Duration,
        needs_message: bool,
    ) -> BoxFuture<'_, Result<Option<Claim>, StoreError>> {
        Box::pin(async move {
            let mut write =
                ClaimTarget { target, duration, needs_message, clock_offset: self.clock_offset() };
            Ok(self.transact(&mut write).await?)
        })
    }

    /// Stores the result of an attempt and ends its claim. A later claim is left alone.
    ///
    /// A failure does not count if the target has passed a test since the claim. It is then due at once.
    pub fn record_attempt<'a>(
        &'a self,
        claim: &'a Claim,
        result: &'a AttemptResult,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            Ok(self.transact(&mut RecordAttempt { claim, result, clock_offset: self.clock_offset() }).await?)
        })
    }
}

/// The condition that an attempt at a target may begin.
pub(super) fn is_due(engine: Engine, clock_offset: i64) -> SimpleExpr {
    let now = || engine.now(clock_offset);
    Expr::col("due_at").lte(now()).or(Expr::col("due_at").gt(now().add(micros(PAUSE_MAX))))
}

struct ClaimTarget {
    target: Uuid,
    duration: Duration,
    needs_message: bool,
    clock_offset: i64,
}

impl RetryableWrite for ClaimTarget {
    /// Whether the target was due.
    type Locked = bool;
    type Output = Option<Claim>;
    type Refusal = Infallible;

    async fn lock(&mut self, tx: &mut Conn) -> Result<bool, DbError> {
        let update = Query::update()
            .table(TARGETS)
            .value("turn", Expr::col("turn").add(1))
            .and_where(Expr::col("id").eq(self.target.to_string()))
            .and_where(is_due(tx.engine(), self.clock_offset))
            .take();
        Ok(tx.execute(&update).await? == 1)
    }

    async fn write(&mut self, tx: &mut Conn, is_due: bool) -> Result<Option<Claim>, Abort<Infallible>> {
        if !is_due {
            return Ok(None);
        }
        let message = oldest_message(tx, self.target).await?;
        if self.needs_message && message.is_none() {
            return Ok(None);
        }
        let is_target = || Expr::col("id").eq(self.target.to_string());
        let until = tx.engine().now(self.clock_offset).add(micros(self.duration));
        let update = Query::update()
            .table(TARGETS)
            .value("due_at", until)
            .value("claimed", true)
            .and_where(is_target())
            .take();
        tx.execute(&update).await?;
        let columns = ["turn", "delivered_at", "failures"];
        let select = Query::select().columns(columns).from(TARGETS).and_where(is_target()).take();
        let mut rows = tx.fetch_rows(TARGETS, &select, &[CellKind::Int; 3]).await?;
        let Some(mut row) = rows.next() else { return Ok(None) };
        let (turn, delivered_at, failures) = (row.int()?, row.opt_int(), row.count()?);
        Ok(Some(Claim { target: self.target, turn, delivered_at, failures, message }))
    }
}

async fn oldest_message(conn: &mut Conn, target: Uuid) -> Result<Option<WaitingMessage>, DbError> {
    let select = Query::select()
        .columns(["seq", "failures", "message"])
        .from(OUTBOX)
        .and_where(Expr::col("target_id").eq(target.to_string()))
        .order_by("number", Order::Asc)
        .limit(1)
        .take();
    let kinds = [CellKind::Int, CellKind::Int, CellKind::Text];
    let Some(mut row) = conn.fetch_rows(OUTBOX, &select, &kinds).await?.next() else { return Ok(None) };
    Ok(Some(WaitingMessage { seq: row.int()?, failures: row.count()?, message: row.text()? }))
}

struct RecordAttempt<'a> {
    claim: &'a Claim,
    result: &'a AttemptResult,
    clock_offset: i64,
}

impl RetryableWrite for RecordAttempt<'_> {
    /// Whether the result counts: no later claim or test has overtaken it.
    type Locked = bool;
    type Output = ();
    type Refusal = Infallible;

    async fn lock(&mut self, tx: &mut Conn) -> Result<bool, DbError> {
        let AttemptResult { error, failing, pause, .. } = self.result;
        let (engine, clock_offset) = (tx.engine(), self.clock_offset);
        let end_claim = |pause: Duration| {
            Query::update()
                .table(TARGETS)
                .value("turn", self.claim.turn + 1)
                .value("due_at", engine.now(clock_offset).add(micros(pause)))
                .value("claimed", false)
                .and_where(Expr::col("id").eq(self.claim.target.to_string()))
                .and_where(Expr::col("turn").eq(self.claim.turn))
                .take()
        };
        let is_untested = match self.claim.delivered_at {
            None => Expr::col("delivered_at").is_null(),
            Some(at) => Expr::col("delivered_at").eq(at),
        };
        let mut update = end_claim(*pause);
        update.value("error", error.clone()).value("failing", *failing);
        match error {
            None => update.value("failures", 0_i64).value("delivered_at", engine.now(clock_offset)),
            Some(_) => update.value("failures", Expr::col("failures").add(1)).and_where(is_untested),
        };
        let counts = tx.execute(&update).await? == 1;
        if !counts {
            tx.execute(&end_claim(Duration::ZERO)).await?;
        }
        Ok(counts)
    }

    async fn write(&mut self, tx: &mut Conn, counts: bool) -> Result<(), Abort<Infallible>> {
        let Some(message) = &self.claim.message else { return Ok(()) };
        let is_message = Expr::col("seq").eq(message.seq);
        if !self.result.keep_message {
            let delete = Query::delete().from_table(OUTBOX).and_where(is_message).take();
            tx.execute(&delete).await?;
        } else if counts {
            let failures = Expr::col("failures").add(1);
            let update =
                Query::update().table(OUTBOX).value("failures", failures).and_where(is_message).take();
            tx.execute(&update).await?;
        }
        Ok(())
    }
}
