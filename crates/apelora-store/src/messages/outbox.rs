//! Delivery from the outbox, table `apelora_outbox`.
//!
//! A server claims a target for one attempt. No other server sends to that target until the result is stored
//! or the claim has expired.

use std::time::Duration;

use apelora_maintenance::Authority;
use apelora_status::outage::{CLUSTER, DELIVERED};
use futures_util::future::BoxFuture;
use sea_query::{Cond, Expr, ExprTrait, Func, Order, Query, SelectStatement, SimpleExpr};
use serde_json::json;
use time::PrimitiveDateTime;
use uuid::Uuid;

use super::{OUTBOX, TARGETS};
use crate::engine::clock::{self, micros};
use crate::engine::{Conn, DbError};
use crate::retry::{Abort, RetryableWrite};
use crate::table::CHUNK_SIZE;
use crate::table::audit::{self, NewAuditRow};
use crate::{CellKind, Engine, Store, StoreError};

/// No pause is longer. It stands in for the length before the first attempt.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// No claim is longer.
const CLAIM_MAX: Duration = Duration::from_secs(30);
/// By how much the clocks of a database's hosts may differ before that counts as a step.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);
/// How many of a target's oldest messages a sender chooses from.
const OLDEST: u64 = 100;

/// The user name of a delivery in the audit trail.
const SENDER_USER: &str = "system:server";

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
}

/// A message in the outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitingMessage {
    /// Its primary key.
    pub seq: i64,
    /// How often the target has rejected it.
    pub rejections: u64,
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
    /// The messages that leave the outbox.
    pub finished: Vec<i64>,
    /// The message of which the target has accepted a part, with its new JSON.
    pub continued: Option<(i64, String)>,
    /// The message that the target has rejected.
    pub rejected: Option<i64>,
    /// The time until the next attempt, at most an hour.
    pub pause: Duration,
    /// Whether the target has asked for a pause.
    pub is_pause_asked: bool,
    /// The delivery to audit, if the target has accepted a message about incidents.
    pub delivery: Option<Delivery>,
}

/// A message about incidents that a target has accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// A new id, from which those of the audit rows are derived.
    pub id: Uuid,
    /// The target's name.
    pub target: String,
    /// The message's title.
    pub title: String,
    /// The member and the id of each incident. Each gets an audit row.
    pub incidents: Vec<(String, String)>,
}

impl Delivery {
    fn audit_rows(&self, at: PrimitiveDateTime) -> Vec<NewAuditRow> {
        let Self { id, target, title, incidents } = self;
        let row = |(member, incident): &(String, String)| NewAuditRow {
            member: (member != CLUSTER).then(|| member.clone()),
            summary: format!("The target {target} has accepted the notification \"{title}\"."),
            evidence: json!({ "incident": incident, "target": target, "title": title }).to_string(),
            ..NewAuditRow::new(
                Uuid::new_v5(id, incident.as_bytes()),
                at,
                &Authority::service(SENDER_USER),
                DELIVERED,
            )
        };
        incidents.iter().map(row).collect()
    }
}

impl Store {
    /// Claims a target for `duration`, which is at most 30 s.
    ///
    /// Returns `None` if the target is not due or is gone, or if it `needs_message` and none waits.
    pub fn claim_target(
        &self,
        target: Uuid,
        duration: Duration,
        needs_message: bool,
    ) -> BoxFuture<'_, Result<Option<Claim>, StoreError>> {
        debug_assert!(duration <= CLAIM_MAX, "a longer claim would be taken for a step of the clock");
        Box::pin(async move {
            let mut write =
                ClaimTarget { target, duration, needs_message, clock_offset: self.clock_offset() };
            Ok(self.transact(&mut write).await?)
        })
    }

    /// Lets a claim last for `duration` from now. Returns whether a new call for a person waits, or `None` if another
    /// server has taken over.
    pub fn renew_claim<'a>(
        &'a self,
        claim: &'a Claim,
        duration: Duration,
    ) -> BoxFuture<'a, Result<Option<bool>, StoreError>> {
        Box::pin(async move {
            Ok(self.transact(&mut RenewClaim { claim, duration, clock_offset: self.clock_offset() }).await?)
        })
    }

    /// Reads a target's oldest messages, and all that contain one of `marks`. They are sorted by age.
    pub fn waiting_messages<'a>(
        &'a self,
        target: Uuid,
        marks: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<WaitingMessage>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let last_old = conn
                .fetch_ints(OUTBOX, &*select_queue(target).column("number").limit(1).offset(OLDEST))
                .await?;
            let is_old =
                Cond::any().add(Expr::col("number").lt(last_old.first().copied().unwrap_or(i64::MAX)));
            let is_wanted =
                marks.iter().fold(is_old, |any, mark| any.add(conn.engine().contains("message", mark)));
            let select =
                select_queue(target).columns(["seq", "failures", "message"]).cond_where(is_wanted).take();
            let rows =
                conn.fetch_rows(OUTBOX, &select, &[CellKind::Int, CellKind::Int, CellKind::Text]).await?;
            let messages = rows.map(|mut row| {
                Ok(WaitingMessage { seq: row.int()?, rejections: row.count()?, message: row.text()? })
            });
            Ok(messages.collect::<Result<_, DbError>>()?)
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
    let is_set = |column: &'static str| Expr::col(column).is(Expr::custom_keyword("TRUE"));
    let pause = Func::coalesce([Expr::col("pause"), micros(PAUSE_MAX).into()]);
    let length: Expr = Expr::case(is_set("claimed"), micros(CLAIM_MAX)).finally(pause).into();
    let is_clock_set_back = Expr::col("due_at").gt(now().add(length).add(micros(CLOCK_TOLERANCE)));
    let is_own_pause = Expr::col("is_pause_asked").is(Expr::custom_keyword("FALSE"));
    let is_called = is_set("has_new_call").and(is_own_pause).and(is_set("claimed").not());
    Expr::col("due_at").lte(now()).or(is_clock_set_back).or(is_called)
}

/// Starts a query of a target's messages, oldest first.
fn select_queue(target: Uuid) -> SelectStatement {
    let is_target = Expr::col("target_id").eq(target.to_string());
    Query::select().from(OUTBOX).and_where(is_target).order_by("number", Order::Asc).take()
}

impl Claim {
    /// The condition that no other claim has followed this one.
    fn is_current(&self) -> SimpleExpr {
        Expr::col("id").eq(self.target.to_string()).and(Expr::col("turn").eq(self.turn))
    }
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
    type Refusal = !;

    async fn lock(&mut self, tx: &mut Conn) -> Result<bool, DbError> {
        let update = Query::update()
            .table(TARGETS)
            .value("turn", Expr::col("turn").add(1))
            .and_where(Expr::col("id").eq(self.target.to_string()))
            .and_where(is_due(tx.engine(), self.clock_offset))
            .take();
        Ok(tx.execute(&update).await? == 1)
    }

    async fn write(&mut self, tx: &mut Conn, is_due: bool) -> Result<Option<Claim>, Abort<!>> {
        if !is_due {
            return Ok(None);
        }
        let oldest = select_queue(self.target).column("seq").limit(1).take();
        if self.needs_message && tx.fetch_ints(OUTBOX, &oldest).await?.is_empty() {
            return Ok(None);
        }
        let is_target = || Expr::col("id").eq(self.target.to_string());
        let until = tx.engine().now(self.clock_offset).add(micros(self.duration));
        let update = Query::update()
            .table(TARGETS)
            .value("due_at", until)
            .value("claimed", true)
            .value("has_new_call", false)
            .and_where(is_target())
            .take();
        tx.execute(&update).await?;
        let columns = ["turn", "delivered_at", "failures"];
        let select = Query::select().columns(columns).from(TARGETS).and_where(is_target()).take();
        let mut rows = tx.fetch_rows(TARGETS, &select, &[CellKind::Int; 3]).await?;
        let Some(mut row) = rows.next() else { return Ok(None) };
        let (turn, delivered_at, failures) = (row.int()?, row.opt_int(), row.count()?);
        Ok(Some(Claim { target: self.target, turn, delivered_at, failures }))
    }
}

struct RenewClaim<'a> {
    claim: &'a Claim,
    duration: Duration,
    clock_offset: i64,
}

impl RetryableWrite for RenewClaim<'_> {
    type Locked = ();
    type Output = Option<bool>;
    type Refusal = !;

    async fn lock(&mut self, tx: &mut Conn) -> Result<(), DbError> {
        let until = tx.engine().now(self.clock_offset).add(micros(self.duration));
        let update =
            Query::update().table(TARGETS).value("due_at", until).and_where(self.claim.is_current()).take();
        tx.execute(&update).await.map(drop)
    }

    async fn write(&mut self, tx: &mut Conn, (): ()) -> Result<Option<bool>, Abort<!>> {
        let select =
            Query::select().column("has_new_call").from(TARGETS).and_where(self.claim.is_current()).take();
        Ok(tx.fetch_rows(TARGETS, &select, &[CellKind::Bool]).await?.next().map(|mut row| row.bool()))
    }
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
    type Refusal = !;

    async fn lock(&mut self, tx: &mut Conn) -> Result<bool, DbError> {
        let AttemptResult { error, failing, pause, is_pause_asked, .. } = self.result;
        let (engine, clock_offset) = (tx.engine(), self.clock_offset);
        let end_claim = |pause: Duration| {
            Query::update()
                .table(TARGETS)
                .value("turn", self.claim.turn + 1)
                .value("due_at", engine.now(clock_offset).add(micros(pause)))
                .value("pause", micros(pause))
                .value("is_pause_asked", *is_pause_asked)
                .value("claimed", false)
                .and_where(self.claim.is_current())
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

    async fn write(&mut self, tx: &mut Conn, counts: bool) -> Result<(), Abort<!>> {
        for finished in self.result.finished.chunks(CHUNK_SIZE) {
            let is_finished = Expr::col("seq").is_in(finished.iter().copied());
            tx.execute(&Query::delete().from_table(OUTBOX).and_where(is_finished).take()).await?;
        }
        // A retry after a lost answer finds its claim ended, and so writes no second row.
        if let Some(delivery) = self.result.delivery.as_ref().filter(|_| counts) {
            let at = clock::read(tx, self.clock_offset).await?.utc_seconds();
            audit::insert_rows(tx, delivery.audit_rows(at)).await?;
        }
        if let Some((seq, message)) = self.result.continued.as_ref().filter(|_| counts) {
            let is_message = Expr::col("seq").eq(*seq);
            let update = Query::update()
                .table(OUTBOX)
                .value("message", message)
                .value("failures", 0_i64)
                .and_where(is_message)
                .take();
            tx.execute(&update).await?;
        }
        if let Some(seq) = self.result.rejected.filter(|_| counts) {
            let (is_message, failures) = (Expr::col("seq").eq(seq), Expr::col("failures").add(1));
            let update =
                Query::update().table(OUTBOX).value("failures", failures).and_where(is_message).take();
            tx.execute(&update).await?;
        }
        Ok(())
    }
}
