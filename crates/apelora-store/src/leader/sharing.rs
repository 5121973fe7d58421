//! Which version of the shared configuration counts, and what each host reports about it.

use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_maintenance::{Authority, Stamp};
use apelora_sharing::{Head, HostReport, Reported, Shared};
use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait, OnConflict, Query};
use serde_json::json;
use uuid::Uuid;

use super::OperatorWriteError;
use super::operator_writes::row_id;
use super::transaction::{insert_row, update};
use crate::engine::{Conn, DbError};
use crate::retry::{Abort, RetryableWrite};
use crate::table::audit::{self, NewAuditRow};
use crate::table::change_feed;
use crate::{CellKind, Store, StoreError};

const CONFIGURATION: &str = "apelora_configuration";
const HOST: &str = "apelora_host";
const CHANGED: &str = "configuration.changed";
/// Time limit for storing a report.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The length of the audit trail's summary in characters. The evidence has all changes.
const SUMMARY_MAX: usize = 250;

impl Store {
    /// Reads the head and the reports. Returns `None` if the hosts share nothing.
    pub fn shared_configuration(&self) -> BoxFuture<'_, Result<Option<Shared>, StoreError>> {
        Box::pin(async move { Ok(read_shared(&mut self.reader().await?, self.clock_offset()).await?) })
    }

    /// Makes `head` count, if the stored head still has the digest `expected`. Returns whether it had.
    ///
    /// `changes` are audited, and must name no secret. Do not reuse `stamp` for another change.
    pub fn swap_head<'a>(
        &'a self,
        expected: Option<&'a str>,
        head: &'a Head,
        changes: &'a [String],
        actor: &'a Authority,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<bool, OperatorWriteError>> {
        Box::pin(async move {
            let clock_offset = self.clock_offset();
            Ok(self.transact(&mut SwapHead { expected, head, changes, actor, stamp, clock_offset }).await?)
        })
    }

    /// Replaces a host's report.
    pub fn set_host_report<'a>(
        &'a self,
        name: &'a str,
        report: &'a HostReport,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let mut conn = self.pools().writer(Some(TIMEOUT)).await?;
            let report =
                serde_json::to_string(report).map_err(|error| DbError::corrupt(error.to_string()))?;
            let now = conn.engine().now(self.clock_offset());
            let mut insert =
                insert_row(HOST, [("name", name.into()), ("at", now), ("report", report.into())])?;
            insert.on_conflict(OnConflict::column("name").update_columns(["at", "report"]).to_owned());
            conn.execute(&insert).await?;
            Ok(())
        })
    }
}

/// A row from the future was written before the database's clock was set back.
const fn distance(micros: i64) -> Duration {
    Duration::from_micros(micros.unsigned_abs())
}

/// A head that cannot be read counts as none, so that the hosts store theirs again.
pub(super) async fn read_head(
    conn: &mut Conn,
    clock_offset: i64,
) -> Result<Option<(Head, Duration)>, DbError> {
    let since = conn.engine().now(clock_offset).sub(Expr::col("at"));
    let select = Query::select().column("head").expr(since).from(CONFIGURATION).take();
    let Some(mut row) =
        conn.fetch_rows(CONFIGURATION, &select, &[CellKind::Text, CellKind::Int]).await?.next()
    else {
        return Ok(None);
    };
    Ok(serde_json::from_str(&row.text()?).ok().zip(Some(distance(row.int()?))))
}

/// The transaction of [`Store::swap_head`].
struct SwapHead<'a> {
    expected: Option<&'a str>,
    head: &'a Head,
    changes: &'a [String],
    actor: &'a Authority,
    stamp: &'a Stamp,
    clock_offset: i64,
}

impl RetryableWrite for SwapHead<'_> {
    type Locked = Option<Head>;
    type Output = bool;
    type Refusal = ReasonCode;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    async fn lock(&mut self, conn: &mut Conn) -> Result<Option<Head>, DbError> {
        update(conn, CONFIGURATION, ("id", 1.into()), [("touched", Expr::col("touched").add(1))]).await?;
        Ok(read_head(conn, self.clock_offset).await?.map(|(head, _)| head))
    }

    async fn write(&mut self, conn: &mut Conn, before: Option<Head>) -> Result<bool, Abort<ReasonCode>> {
        let Self { expected, head, changes, actor, stamp, clock_offset } = *self;
        if before.as_ref().map(|before| before.digest.as_str()) != expected {
            return Ok(false);
        }
        let text = serde_json::to_string(head).map_err(|error| DbError::corrupt(error.to_string()))?;
        let now = conn.engine().now(clock_offset);
        update(conn, CONFIGURATION, ("id", 1.into()), [("head", text.into()), ("at", now)]).await?;
        let is_gone = Expr::col("name").is_not_in(head.hosts.keys().map(String::as_str));
        conn.execute(&Query::delete().from_table(HOST).and_where(is_gone).to_owned()).await?;
        let mut summary = format!("Version {} of the configuration: {}.", head.number, changes.join("; "));
        if let Some((end, _)) = summary.char_indices().nth(SUMMARY_MAX) {
            summary.replace_range(end.., "...");
        }
        let row = NewAuditRow {
            summary,
            evidence: json!({ "version": head.number, "changes": changes, "host": stamp.host }).to_string(),
            ..NewAuditRow::new(row_id(stamp, CHANGED), stamp.at, actor, CHANGED)
        };
        audit::insert_rows(conn, vec![row]).await?;
        change_feed::insert(conn, stamp.change, change_feed::CONFIGURATION, "", stamp.at).await?;
        Ok(true)
    }
}

pub(super) async fn read_shared(conn: &mut Conn, clock_offset: i64) -> Result<Option<Shared>, DbError> {
    let Some((head, age)) = read_head(conn, clock_offset).await? else { return Ok(None) };
    let since = conn.engine().now(clock_offset).sub(Expr::col("at"));
    let select = Query::select().columns(["name", "report"]).expr(since).from(HOST).take();
    let mut shared = Shared { head, age, ..Shared::default() };
    for mut row in conn.fetch_rows(HOST, &select, &[CellKind::Text, CellKind::Text, CellKind::Int]).await? {
        let (name, report, age) = (row.text()?, serde_json::from_str(&row.text()?), distance(row.int()?));
        shared.reports.extend(report.map(|report| (name, Reported { age, report })));
    }
    Ok(Some(shared))
}
