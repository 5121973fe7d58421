//! The leader lease, table `apelora_leader_lease`. Its expiry is computed and checked in SQL, on the
//! database's clock. A Galera cluster has no such clock, so a contender [times the lease itself](super::lease_watch).
//!
//! The lease is a row and not an advisory lock, because such a lock ends with its session, and its holder may
//! not notice.

use std::time::Duration;

use apelora_fencing::ids::{ClusterId, Epoch, HolderId};
use apelora_status::VERSION;
use sea_query::{Expr, ExprTrait, Query, SimpleExpr};
use uuid::Uuid;

use super::LeaseState;
use super::lease_watch::{RELEASED, Renewal};
use super::transaction::{IdGenerator, LEASE, LeaderAbort, LeaderTx, LeaderWrite, update_lease};
use crate::CellKind;
use crate::engine::clock::micros;
use crate::engine::{Conn, DbError, DbTime};

/// Takes the leader lease if its row meets `is_free`, and the database belongs to this version. Returns the new epoch.
///
/// The epoch grows with every acquisition, even if the same process takes the lease again.
pub(super) async fn acquire(
    conn: &mut Conn,
    holder: HolderId,
    host: &str,
    ttl: Duration,
    is_free: SimpleExpr,
    clock_offset: i64,
) -> Result<Option<Epoch>, DbError> {
    let engine = conn.engine();
    let update = Query::update()
        .table(LEASE)
        .value("holder", holder.0.to_string())
        .value("host", host)
        .value("epoch", Expr::col("epoch").add(1))
        .value("expires_at", engine.now(clock_offset).add(micros(ttl)))
        .value("renewed_at", engine.now(clock_offset))
        .value("touched", Expr::col("touched").add(1))
        .and_where(Expr::col("name").eq(VERSION))
        .and_where(is_free)
        .take();
    if conn.execute(&update).await? != 1 {
        return Ok(None);
    }
    Ok(Some(read(conn, clock_offset).await?.epoch))
}

/// Shortens the leader lease if it has more than `ttl` left.
///
/// Setting the database's clock back lengthens the lease, which would delay a takeover.
pub(super) async fn cap_expiry(conn: &mut Conn, ttl: Duration, clock_offset: i64) -> Result<(), DbError> {
    let engine = conn.engine();
    let max_expiry = || engine.now(clock_offset).add(micros(ttl));
    let update = Query::update()
        .table(LEASE)
        .value("expires_at", max_expiry())
        .value("touched", Expr::col("touched").add(1))
        .and_where(Expr::col("expires_at").gt(max_expiry()))
        .take();
    if conn.execute(&update).await? == 1 {
        tracing::warn!(
            "the database's clock was set back: the leader lease was shortened to its normal lifetime"
        );
    }
    Ok(())
}

/// Reads the id of the Incus cluster to which the database belongs.
pub(super) async fn cluster(conn: &mut Conn) -> Result<Option<ClusterId>, DbError> {
    let select = Query::select().column("cluster").from(LEASE).take();
    Ok(conn.fetch_texts(&select).await?.pop().map(ClusterId))
}

/// Records which Incus cluster the database belongs to.
pub(super) async fn set_cluster(tx: &mut LeaderTx<'_>, id: &ClusterId) -> Result<(), DbError> {
    update_lease(tx.conn(), [("cluster", id.0.as_str().into())]).await
}

/// Extends the leader lease. Returns the number of updated rows: 1 on success, 0 if the lease had already
/// expired.
pub(super) async fn extend(tx: &mut LeaderTx<'_>, ttl: Duration, clock_offset: i64) -> Result<u64, DbError> {
    let engine = tx.conn().engine();
    let update = Query::update()
        .table(LEASE)
        .value("expires_at", engine.now(clock_offset).add(micros(ttl)))
        .value("renewed_at", engine.now(clock_offset))
        .value("touched", Expr::col("touched").add(1))
        .and_where(Expr::col("expires_at").gt(engine.now(clock_offset)))
        .take();
    tx.conn().execute(&update).await
}

/// Releases the leader lease, without changing its holder or epoch.
pub(super) struct EndLease;

impl LeaderWrite for EndLease {
    type Output = ();

    async fn run(&self, tx: &mut LeaderTx<'_>, _ids: &mut IdGenerator) -> Result<(), LeaderAbort> {
        let now = tx.now();
        let values = [
            ("expires_at", now.0.into()),
            ("renewed_at", RELEASED.into()),
            ("touched", Expr::col("touched").add(1)),
        ];
        Ok(update_lease(tx.conn(), values).await?)
    }
}

/// Takes the lease away from its holder. That is no release, because a later holder may be missing from the database.
pub(super) async fn revoke(conn: &mut Conn) -> Result<(), DbError> {
    let values = [
        ("renewed_at", conn.engine().now(0)),
        ("holder", None::<String>.into()),
        ("epoch", Expr::col("epoch").add(1)),
        ("expires_at", 0_i64.into()),
        ("touched", Expr::col("touched").add(1)),
    ];
    update_lease(conn, values).await
}

/// Reads the latest renewal.
pub(super) async fn renewal(conn: &mut Conn) -> Result<Renewal, DbError> {
    let select = Query::select().columns(["epoch", "renewed_at"]).from(LEASE).take();
    let mut rows = conn.fetch_rows(LEASE, &select, &[CellKind::Int, CellKind::Int]).await?;
    let mut row = rows.next().ok_or_else(|| DbError::corrupt(format!("{LEASE} has no row")))?;
    Ok(Renewal { epoch: row.int()?, renewed_at: row.int()? })
}

/// Reads the leader lease.
pub(super) async fn read(conn: &mut Conn, clock_offset: i64) -> Result<LeaseState, DbError> {
    let engine = conn.engine();
    let select = Query::select()
        .expr(engine.now(clock_offset))
        .columns(["holder", "host", "epoch", "expires_at", "enabled"])
        .from(LEASE)
        .take();
    let kinds = [CellKind::Int, CellKind::Text, CellKind::Text, CellKind::Int, CellKind::Int, CellKind::Bool];
    let mut rows = conn.fetch_rows(LEASE, &select, &kinds).await?;
    let mut row = rows.next().ok_or_else(|| DbError::corrupt(format!("{LEASE} has no row")))?;
    let now = DbTime(row.int()?);
    let holder = row.opt_text();
    let host = row.text()?;
    let epoch = Epoch(u64::try_from(row.int()?).unwrap_or(0));
    let remaining = DbTime(row.int()?).since(now);
    let enabled = row.opt_bool();
    let holder = holder
        .map(|text| {
            Uuid::parse_str(&text).map_err(|e| DbError::corrupt(format!("{LEASE}: holder '{text}': {e}")))
        })
        .transpose()?;
    let expires_in = (!remaining.is_zero()).then_some(remaining);
    Ok(LeaseState { holder: holder.map(HolderId), host, epoch, expires_in, enabled })
}
