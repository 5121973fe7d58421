//! The tables `apelora_leader_status`, `apelora_bmc_check` and `apelora_history_gap`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use apelora_fencing::ids::{Epoch, HolderId, MemberName};
use apelora_fencing::write::{Check, CheckFinding};
use apelora_status::leader_rows::PublishedDocument;
use sea_query::{Expr, ExprTrait, OnConflict, Query};

use super::transaction::{LeaderTx, insert_row, to_i64, update};
use super::{StatusRow, StoredCheck};
use crate::CellKind;
use crate::engine::{Conn, DbError, DbTime};

pub(super) const STATUS: &str = "apelora_leader_status";
const CHECK: &str = "apelora_bmc_check";
const HISTORY_GAP: &str = "apelora_history_gap";

/// Replaces the status document.
pub(super) async fn set_status(
    tx: &mut LeaderTx<'_>,
    (epoch, holder): (Epoch, HolderId),
    document: &str,
) -> Result<(), DbError> {
    // Readers recognise a document by its time, so that must change however coarse the clock is.
    let now = tx.now().0;
    let at = Expr::case(Expr::col("at").between(now, now + 999), Expr::col("at").add(1)).finally(now);
    let values = [
        ("holder", holder.0.to_string().into()),
        ("epoch", to_i64(epoch.0).into()),
        ("at", at.into()),
        ("document", document.into()),
    ];
    update(tx.conn(), STATUS, ("id", 1.into()), values).await
}

/// Reads when the status document was published; `None` if there is none yet.
pub(super) async fn published_at(conn: &mut Conn) -> Result<Option<DbTime>, DbError> {
    let select = Query::select().column("at").from(STATUS).and_where(Expr::col("epoch").gt(0)).take();
    let mut rows = conn.fetch_rows(STATUS, &select, &[CellKind::Int]).await?;
    Ok(rows.next().and_then(|mut row| row.opt_int()).map(DbTime))
}

/// The status document that a store has read last, with its epoch and its time. It can have megabytes.
#[derive(Debug, Default)]
pub(crate) struct DocumentCache(Mutex<Option<(i64, i64, Arc<PublishedDocument>)>>);

/// Reads the status row, and its document unless that is the cached one; `None` if there is none yet.
pub(super) async fn status(
    conn: &mut Conn,
    cache: &DocumentCache,
    clock_offset: i64,
) -> Result<Option<StatusRow>, DbError> {
    let lock = || cache.0.lock().unwrap_or_else(PoisonError::into_inner);
    let cached = lock().clone();
    let (known_epoch, known_at) = cached.as_ref().map_or((0, 0), |(epoch, at, _)| (*epoch, *at));
    let is_new = Expr::col("epoch").ne(known_epoch).or(Expr::col("at").ne(known_at));
    let select = Query::select()
        .expr(conn.engine().now(clock_offset))
        .columns(["holder", "epoch", "at"])
        .expr(Expr::case(is_new, Expr::col("document")))
        .from(STATUS)
        .and_where(Expr::col("id").eq(1))
        .and_where(Expr::col("epoch").gt(0))
        .take();
    let kinds = [CellKind::Int, CellKind::Text, CellKind::Int, CellKind::Int, CellKind::Text];
    let Some(mut row) = conn.fetch_rows(STATUS, &select, &kinds).await?.next() else { return Ok(None) };
    let (now, holder, epoch, at) = (DbTime(row.int()?), HolderId(row.uuid()?), row.count()?, row.int()?);
    let document = row.opt_text().map(PublishedDocument::new).or(cached.map(|(_, _, document)| document));
    let document = document.ok_or_else(|| DbError::corrupt(format!("{STATUS}: there is no document")))?;
    *lock() = Some((to_i64(epoch), at, Arc::clone(&document)));
    Ok(Some(StatusRow { age: now.since(DbTime(at)), holder, epoch: Epoch(epoch), document }))
}

/// Returns the string that represents a BMC check result in the database.
pub(super) const fn finding_name(finding: CheckFinding) -> &'static str {
    match finding {
        CheckFinding::Good => "good",
        CheckFinding::Bad(_) => "bad",
        CheckFinding::Contradiction => "contradiction",
    }
}

fn parse_finding(name: &str, reason: Option<&str>) -> Option<CheckFinding> {
    let bad = reason.and_then(|code| code.parse().ok()).map(CheckFinding::Bad);
    let mut candidates = [CheckFinding::Good, CheckFinding::Contradiction].into_iter().chain(bad);
    candidates.find(|finding| finding_name(*finding) == name)
}

/// Stores the latest result of a BMC check.
pub(super) async fn set_check(tx: &mut LeaderTx<'_>, check: &Check) -> Result<(), DbError> {
    let reason = match check.finding {
        CheckFinding::Bad(reason) => Some(reason.as_str()),
        CheckFinding::Good | CheckFinding::Contradiction => None,
    };
    let cells = [
        ("member", check.member.as_str().into()),
        ("found", finding_name(check.finding).into()),
        ("reason_code", reason.map(str::to_owned).into()),
        ("at", tx.now().0.into()),
    ];
    let mut insert = insert_row(CHECK, cells)?;
    insert
        .on_conflict(OnConflict::column("member").update_columns(["found", "reason_code", "at"]).to_owned());
    tx.conn().execute(&insert).await.map(drop)
}

/// Reads the latest BMC check result of each member.
pub(super) async fn checks(
    conn: &mut Conn,
    now: DbTime,
) -> Result<BTreeMap<MemberName, StoredCheck>, DbError> {
    let select = Query::select().columns(["member", "found", "reason_code", "at"]).from(CHECK).take();
    let kinds = [CellKind::Text, CellKind::Text, CellKind::Text, CellKind::Int];
    let rows = conn.fetch_rows(CHECK, &select, &kinds).await?;
    rows.map(|mut row| {
        let member = MemberName::from(row.text()?.as_str());
        let finding = parse_finding(&row.text()?, row.opt_text().as_deref());
        Ok((member, StoredCheck { finding, age: now.since(DbTime(row.int()?)) }))
    })
    .collect()
}

/// Returns when the database last lost commits or was restored from a backup.
pub(super) async fn history_gap(conn: &mut Conn) -> Result<Option<DbTime>, DbError> {
    let select = Query::select().column("at").from(HISTORY_GAP).and_where(Expr::col("id").eq(1)).take();
    let mut rows = conn.fetch_rows(HISTORY_GAP, &select, &[CellKind::Int]).await?;
    Ok(rows.next().and_then(|mut row| row.opt_int()).map(DbTime))
}

/// Records that the database was just restored from a backup.
///
/// This write needs no leader lease, because its only effect is to delay power-offs.
pub(super) async fn set_history_gap(conn: &mut Conn, clock_offset: i64) -> Result<(), DbError> {
    let now = conn.engine().now(clock_offset);
    update(conn, HISTORY_GAP, ("id", 1.into()), [("at", now)]).await
}
