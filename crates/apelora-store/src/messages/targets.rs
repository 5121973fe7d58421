//! The targets of messages, table `apelora_target`.

use apelora_fencing::reason::ReasonCode;
use apelora_maintenance::{Authority, Stamp};
use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait, Order, Query};
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::json;
use time::PrimitiveDateTime;
use uuid::Uuid;

use super::{OUTBOX, TARGETS, outbox};
use crate::engine::{Conn, DbError, DbTime, ErrorClass};
use crate::retry::{Abort, RetryableWrite};
use crate::table::audit::{self, NewAuditRow};
use crate::table::change_feed;
use crate::{CellKind, OperatorWriteError, Store, StoreError};

/// What an operator chose for a target.
#[derive(Debug, Clone)]
pub struct TargetSettings {
    /// The target's unique name.
    pub name: String,
    /// The name of its protocol and format.
    pub kind: String,
    /// The host of its address, which may be shown.
    pub host: String,
    /// Whether it gets every message, including those about holds.
    pub everything: bool,
    /// Its address and other secrets, as JSON.
    pub secrets: SecretString,
}

/// A target and the state of its deliveries.
#[derive(Debug, Clone)]
pub struct StoredTarget {
    /// The target's id. A new target with the same name has another one.
    pub id: Uuid,
    /// What the operator chose.
    pub settings: TargetSettings,
    /// Whether an attempt may begin now.
    pub is_due: bool,
    /// How many messages wait for it.
    pub waiting: u64,
    /// Whether it keeps failing.
    pub failing: bool,
    /// Why the latest attempt failed.
    pub error: Option<String>,
    /// When an attempt last succeeded, in UTC.
    pub delivered_at: Option<PrimitiveDateTime>,
}

impl Store {
    /// Reads all targets, sorted by name.
    pub fn targets(&self) -> BoxFuture<'_, Result<Vec<StoredTarget>, StoreError>> {
        Box::pin(async move { Ok(list(&mut self.reader().await?, self.clock_offset()).await?) })
    }

    /// Adds a target. Returns `false` if the name is taken. Do not reuse `stamp` for another change.
    pub fn add_target<'a>(
        &'a self,
        settings: &'a TargetSettings,
        actor: &'a Authority,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<bool, OperatorWriteError>> {
        Box::pin(async move {
            let mut write = ChangeTarget { change: Change::Add, id: stamp.entry, settings, actor, stamp };
            Ok(self.transact(&mut write).await?.is_some())
        })
    }

    /// Removes a target. Returns how many messages still waited for it, or `None` if it was gone already.
    pub fn remove_target<'a>(
        &'a self,
        target: &'a StoredTarget,
        actor: &'a Authority,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<Option<u64>, OperatorWriteError>> {
        Box::pin(async move {
            let StoredTarget { id, settings, .. } = target;
            let mut write = ChangeTarget { change: Change::Remove, id: *id, settings, actor, stamp };
            Ok(self.transact(&mut write).await?)
        })
    }

    /// Writes the audit row for a test message that is about to be sent.
    pub fn audit_target_test<'a>(
        &'a self,
        target: &'a StoredTarget,
        actor: &'a Authority,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<(), OperatorWriteError>> {
        Box::pin(async move {
            let StoredTarget { id, settings, .. } = target;
            let mut write = ChangeTarget { change: Change::Test, id: *id, settings, actor, stamp };
            Ok(self.transact(&mut write).await.map(drop)?)
        })
    }

    /// Records that a target accepted a test message. If it was waiting for a retry, that is due at once.
    pub fn record_target_works(&self, target: Uuid) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            Ok(self.transact(&mut RecordWorks { target, clock_offset: self.clock_offset() }).await?)
        })
    }
}

pub(crate) async fn list(conn: &mut Conn, clock_offset: i64) -> Result<Vec<StoredTarget>, DbError> {
    use CellKind::{Bool, Int, Text};
    let waiting = format!("(SELECT COUNT(*) FROM {OUTBOX} WHERE {OUTBOX}.target_id = {TARGETS}.id)");
    let select = Query::select()
        .columns(["id", "name", "kind", "host", "everything", "settings"])
        .expr(outbox::is_due(conn.engine(), clock_offset))
        .expr(Expr::cust(waiting))
        .columns(["failing", "error", "delivered_at"])
        .from(TARGETS)
        .order_by("name", Order::Asc)
        .take();
    let kinds = [Text, Text, Text, Text, Bool, Text, Bool, Int, Bool, Text, Int];
    let rows = conn.fetch_rows(TARGETS, &select, &kinds).await?;
    rows.map(|mut row| {
        Ok(StoredTarget {
            id: row.uuid()?,
            settings: TargetSettings {
                name: row.text()?,
                kind: row.text()?,
                host: row.text()?,
                everything: row.bool(),
                secrets: row.text()?.into(),
            },
            is_due: row.bool(),
            waiting: row.count()?,
            failing: row.bool(),
            error: row.opt_text(),
            delivered_at: row.opt_int().map(|at| DbTime(at).utc_seconds()),
        })
    })
    .collect()
}

#[derive(Clone, Copy)]
enum Change {
    Add,
    Remove,
    Test,
}

/// An operator's action on a target, with its audit row.
struct ChangeTarget<'a> {
    change: Change,
    id: Uuid,
    settings: &'a TargetSettings,
    actor: &'a Authority,
    stamp: &'a Stamp,
}

impl RetryableWrite for ChangeTarget<'_> {
    type Locked = ();
    /// The number of deleted messages, or `None` if nothing was changed.
    type Output = Option<u64>;
    type Refusal = ReasonCode;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    /// Locks the announcer's row. Its new version voids decisions that were made for the old list of targets.
    async fn lock(&mut self, tx: &mut Conn) -> Result<(), DbError> {
        super::announcer::advance_version(tx).await
    }

    async fn write(&mut self, tx: &mut Conn, (): ()) -> Result<Option<u64>, Abort<ReasonCode>> {
        let (action, verb, dropped) = match self.change {
            Change::Add => ("notify.target.added", "added", insert(tx, self.id, self.settings).await?),
            Change::Remove => ("notify.target.removed", "removed", delete(tx, self.id).await?),
            Change::Test => ("notify.target.tested", "tested", Some(0)),
        };
        let Some(dropped) = dropped else { return Ok(None) };
        let Self { settings: TargetSettings { name, kind, host, everything, .. }, actor, stamp, .. } = *self;
        let evidence =
            json!({"name": name, "kind": kind, "host": host, "everything": everything, "dropped": dropped});
        let row = NewAuditRow {
            summary: format!("target {name} ({kind} at {host}) {verb}"),
            evidence: apelora_maintenance::json::to_string(&evidence)
                .map_err(|e| DbError::new(ErrorClass::Other, e))?,
            ..NewAuditRow::new(stamp.change, stamp.at, actor, action)
        };
        audit::insert_rows(tx, vec![row]).await?;
        change_feed::insert(tx, stamp.change, change_feed::TARGET, name, stamp.at).await?;
        Ok(Some(dropped))
    }
}

async fn insert(conn: &mut Conn, id: Uuid, settings: &TargetSettings) -> Result<Option<u64>, DbError> {
    let TargetSettings { name, kind, host, everything, secrets } = settings;
    let same_name =
        Query::select().column("id").from(TARGETS).and_where(Expr::col("name").eq(name.as_str())).take();
    if !conn.fetch_texts(&same_name).await?.is_empty() {
        return Ok(None);
    }
    let values: [(&str, sea_query::SimpleExpr); 11] = [
        ("id", id.to_string().into()),
        ("name", name.as_str().into()),
        ("kind", kind.as_str().into()),
        ("host", host.as_str().into()),
        ("everything", (*everything).into()),
        ("settings", secrets.expose_secret().into()),
        ("due_at", 0_i64.into()),
        ("claimed", false.into()),
        ("turn", 0_i64.into()),
        ("failures", 0_i64.into()),
        ("failing", false.into()),
    ];
    let mut insert = Query::insert();
    insert.into_table(TARGETS).columns(values.each_ref().map(|(column, _)| *column));
    insert.values(values.map(|(_, value)| value))?;
    conn.execute(&insert).await.map(|_| Some(0))
}

async fn delete(conn: &mut Conn, id: Uuid) -> Result<Option<u64>, DbError> {
    let delete = |table: &'static str, key: &'static str| {
        Query::delete().from_table(table).and_where(Expr::col(key).eq(id.to_string())).take()
    };
    if conn.execute(&delete(TARGETS, "id")).await? == 0 {
        return Ok(None);
    }
    conn.execute(&delete(OUTBOX, "target_id")).await.map(Some)
}

struct RecordWorks {
    target: Uuid,
    clock_offset: i64,
}

impl RetryableWrite for RecordWorks {
    const TAKES_LOCK: bool = false;
    type Locked = ();
    type Output = ();
    type Refusal = !;

    async fn lock(&mut self, _tx: &mut Conn) -> Result<(), DbError> {
        Ok(())
    }

    async fn write(&mut self, tx: &mut Conn, (): ()) -> Result<(), Abort<!>> {
        let is_target = || Expr::col("id").eq(self.target.to_string());
        // The pause after a failure ends. A claim must not, because another attempt would overtake its own.
        let end_pause = Query::update()
            .table(TARGETS)
            .value("due_at", 0_i64)
            .and_where(is_target())
            .and_where(Expr::col("error").is_not_null())
            .and_where(Expr::col("claimed").eq(false))
            .take();
        tx.execute(&end_pause).await?;
        let update = Query::update()
            .table(TARGETS)
            .value("failures", 0_i64)
            .value("failing", false)
            .value("error", None::<String>)
            .value("delivered_at", tx.engine().now(self.clock_offset))
            .and_where(is_target())
            .take();
        tx.execute(&update).await?;
        Ok(())
    }
}
