//! The table `apelora_member_state`: the states that each member had during the last day.
//!
//! The transaction that publishes the status document writes a row for each state that changed.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::ids::MemberName;
use apelora_status::document::StatusDocument;
use sea_query::{Expr, ExprTrait, Order, Query};

use super::PastState;
use super::transaction::LeaderTx;
use crate::CellKind;
use crate::engine::{Conn, DbError, DbTime};

const TABLE: &str = "apelora_member_state";
/// How long a state's row is kept after the member has left that state.
const RETENTION: Duration = Duration::from_secs(25 * 3_600);
/// Maximum number of rows. If there are more, the oldest past states are deleted.
const MAX_ROWS: i64 = 20_000;
/// The longest tolerated gap between two status documents. During a longer gap, member states are unknown.
const MAX_PUBLISH_GAP: Duration = Duration::from_secs(60);
/// Maximum number of members in one SQL statement.
const CHUNK_SIZE: usize = 200;

/// Stores the member states that have changed in the status `document`.
///
/// `previous` is when the previous document was published.
pub(super) async fn record_changes(
    tx: &mut LeaderTx<'_>,
    document: &str,
    previous: Option<DbTime>,
) -> Result<(), DbError> {
    // A new leader's status lists no members until it has read the cluster once.
    let status =
        serde_json::from_str::<StatusDocument>(document).ok().filter(|status| !status.members.is_empty());
    let Some(status) = status else { return Ok(()) };
    let now = tx.now();
    let conn = tx.conn();
    if let Some(previous) = previous.filter(|previous| now.since(*previous) > MAX_PUBLISH_GAP) {
        let mut end = Query::update();
        end.table(TABLE).value("ended_at", previous.0).and_where(Expr::col("ended_at").is_null());
        conn.execute(&end).await?;
    }
    let before = current(conn).await?;
    let states: BTreeMap<&str, &str> =
        status.members.iter().map(|member| (member.member.as_str(), member.condition.code())).collect();
    let has_changed = |member: &str, state: &str| before.get(member).is_none_or(|before| before != state);
    let started: Vec<_> = states.into_iter().filter(|(member, state)| has_changed(member, state)).collect();
    let is_listed = |name: &str| status.members.iter().any(|member| member.member.as_str() == name);
    let ended: Vec<_> = before
        .keys()
        .filter(|name| !is_listed(name) || started.iter().any(|(member, _)| member == name))
        .cloned()
        .collect();
    if started.is_empty() && ended.is_empty() {
        return Ok(());
    }
    for members in ended.chunks(CHUNK_SIZE) {
        let mut end = Query::update();
        end.table(TABLE)
            .value("ended_at", now.0)
            .and_where(Expr::col("ended_at").is_null())
            .and_where(Expr::col("member").is_in(members.iter().cloned()));
        conn.execute(&end).await?;
    }
    for members in started.chunks(CHUNK_SIZE) {
        let mut insert = Query::insert();
        insert.into_table(TABLE).columns(["member", "state", "began_at"]);
        for (member, state) in members {
            insert.values([(*member).into(), (*state).into(), now.0.into()])?;
        }
        conn.execute(&insert).await?;
    }
    delete_old(conn, now).await
}

/// Returns the current state of each member.
async fn current(conn: &mut Conn) -> Result<BTreeMap<String, String>, DbError> {
    let mut select = Query::select();
    select.columns(["member", "state"]).from(TABLE).and_where(Expr::col("ended_at").is_null());
    let rows = conn.fetch_rows(TABLE, &select, &[CellKind::Text, CellKind::Text]).await?;
    rows.map(|mut row| Ok((row.text()?, row.text()?))).collect()
}

async fn delete_old(conn: &mut Conn, now: DbTime) -> Result<(), DbError> {
    let mut newest = Query::select();
    newest.column("seq").from(TABLE).order_by("seq", Order::Desc).limit(1);
    let newest = conn.fetch_ints(TABLE, &newest).await?.pop().unwrap_or_default();
    let is_old = Expr::col("ended_at")
        .lt(now.before(RETENTION).0)
        .or(Expr::col("ended_at").is_not_null().and(Expr::col("seq").lte(newest - MAX_ROWS)));
    let mut delete = Query::delete();
    delete.from_table(TABLE).and_where(is_old);
    conn.execute(&delete).await.map(drop)
}

/// Reads the state history of `member`, or of all members if `None`, oldest first. `within` is how far to
/// look back.
pub(super) async fn list(
    conn: &mut Conn,
    member: Option<&MemberName>,
    within: Duration,
    now: DbTime,
) -> Result<Vec<PastState>, DbError> {
    let ended_at = || Expr::col("ended_at");
    let mut select = Query::select();
    select
        .columns(["member", "state", "began_at", "ended_at"])
        .from(TABLE)
        .and_where(ended_at().is_null().or(ended_at().gt(now.before(within).0)))
        .order_by("seq", Order::Asc);
    select.and_where_option(member.map(|member| Expr::col("member").eq(member.as_str())));
    let kinds = [CellKind::Text, CellKind::Text, CellKind::Int, CellKind::Int];
    let rows = conn.fetch_rows(TABLE, &select, &kinds).await?;
    rows.map(|mut row| {
        Ok(PastState {
            member: MemberName::from(row.text()?.as_str()),
            state: row.text()?,
            started_ago: now.since(DbTime(row.int()?)),
            ended_ago: row.opt_int().map(|at| now.since(DbTime(at))),
        })
    })
    .collect()
}
