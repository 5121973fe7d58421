//! Transactions on the fencing tables.
//!
//! The leader's transactions lock the row of the leader lease. Transactions requested by an operator do not.
//!
//! Functions that only the leader may call take a [`LeaderTx`], which can only be created after
//! [`lock_lease`].

use std::ops::{Deref, DerefMut};

use apelora_fencing::ids::{Epoch, HolderId};
use apelora_fencing::write::{AuditRow, CommitError};
use apelora_maintenance::Stamp;
use apelora_status::VERSION;
use sea_query::{Expr, ExprTrait, InsertStatement, Query, SimpleExpr};
use uuid::Uuid;

use crate::CellKind;
use crate::engine::{Conn, DbError, DbTime};
use crate::retry::Abort;

pub(super) const LEASE: &str = "apelora_leader_lease";

/// Why a transaction of the leader is rolled back.
pub(super) type LeaderAbort = Abort<CommitError>;

/// A leader transaction that is safe to retry.
pub(super) trait LeaderWrite: Send + Sync {
    /// The result of the transaction.
    type Output: Send;

    /// Runs the body of the transaction. Take new ids from `ids`, which yields the same sequence on every
    /// attempt.
    fn run(
        &self,
        tx: &mut LeaderTx<'_>,
        ids: &mut IdGenerator,
    ) -> impl Future<Output = Result<Self::Output, LeaderAbort>> + Send;

    /// Returns the audit rows that this write created, for the metrics.
    ///
    /// If the response to the COMMIT is lost, the leader keeps the rows until it learns whether the commit
    /// succeeded.
    fn audit_rows(&self, _output: &Self::Output) -> Vec<AuditRow> {
        Vec::new()
    }
}

/// Derives the UUIDs that a transaction needs from the transaction's own unique id, its change id.
#[derive(Debug, Clone)]
pub(super) struct IdGenerator {
    change: Uuid,
    count: u64,
}

impl IdGenerator {
    pub(super) fn new(change: Uuid) -> Self {
        Self { change, count: 0 }
    }

    /// The change id of the transaction.
    pub(super) fn change_id(&self) -> Uuid {
        self.change
    }

    /// Generates the next id.
    pub(super) fn next(&mut self) -> Uuid {
        self.count += 1;
        Uuid::new_v5(&self.change, &self.count.to_be_bytes())
    }

    /// Creates the stamp for a change of a node.
    pub(super) fn stamp(&mut self, now: DbTime, host: &str) -> Stamp {
        Stamp::new(self.next(), self.next(), now.utc(), host.to_owned())
    }
}

/// The kinds of rows that a transaction locks, in the required lock order. This order prevents deadlocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LockLevel {
    /// Member rows, which are locked in order of name. The leader lease's row is locked first.
    Member,
    /// Fence records.
    Record,
    /// Node rows, which are locked in order of member name.
    Node,
}

/// A transaction on the fencing tables, by the leader or by an operator.
///
/// An operator's transaction needs no leader lease. The lock on the member's row serializes it with the
/// leader's transactions.
pub(super) struct FencingTx<'a> {
    conn: &'a mut Conn,
    /// The kind of row that was locked last. It is used to check the lock order.
    level: LockLevel,
    now: DbTime,
}

impl<'a> FencingTx<'a> {
    /// Wraps an open transaction without checking the leader lease. `now` is the database's time.
    pub(super) fn without_lease(conn: &'a mut Conn, now: DbTime) -> Self {
        Self { conn, level: LockLevel::Member, now }
    }

    /// The database's time in this transaction.
    pub(super) fn now(&self) -> DbTime {
        self.now
    }

    /// Returns the connection, for locking rows of the kind given by `level`.
    pub(super) fn lock(&mut self, level: LockLevel) -> &mut Conn {
        debug_assert!(level >= self.level, "{level:?} is locked after {:?}", self.level);
        self.level = level;
        self.conn
    }

    /// Returns the connection. Use it only to read, to insert, or to change rows that are already locked.
    pub(super) fn conn(&mut self) -> &mut Conn {
        self.conn
    }
}

/// A transaction in which the leader has locked the row of the leader lease.
pub(super) struct LeaderTx<'a> {
    tx: FencingTx<'a>,
    expires_at: DbTime,
    enabled: Option<bool>,
}

impl<'a> LeaderTx<'a> {
    /// Wraps a transaction that has already locked the row of the leader lease.
    pub(super) fn new(conn: &'a mut Conn, lease: LockedLease) -> Self {
        Self {
            tx: FencingTx::without_lease(conn, lease.now),
            expires_at: lease.expires_at,
            enabled: lease.enabled,
        }
    }

    /// The switch, which nobody can change while the leader lease's row is locked.
    pub(super) fn enabled(&self) -> Option<bool> {
        self.enabled
    }

    /// When the leader lease expires, as read from its locked row.
    pub(super) fn expires_at(&self) -> DbTime {
        self.expires_at
    }
}

impl<'a> Deref for LeaderTx<'a> {
    type Target = FencingTx<'a>;

    fn deref(&self) -> &Self::Target {
        &self.tx
    }
}

impl DerefMut for LeaderTx<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.tx
    }
}

/// Shows that the current transaction has locked the leader lease's row. Only [`lock_lease`] creates it.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockedLease {
    now: DbTime,
    expires_at: DbTime,
    enabled: Option<bool>,
}

/// Locks the leader lease by writing to its row. Returns `None` if the lease is lost.
///
/// The write succeeds only for the current version, holder and epoch, before the lease expires. Until the
/// transaction ends, nobody can take the lease over. If two Galera nodes write the row concurrently, only one commits.
/// The expiry is checked again after the write, because a database may evaluate the condition before waiting
/// for the row lock.
///
/// Merely reading the row would let a former leader commit after a takeover (tests/data/fencing/lease.md). The
/// write increments a counter, because MariaDB may report 0 affected rows if no value changes.
pub(super) async fn lock_lease(
    conn: &mut Conn,
    (epoch, holder): (Epoch, HolderId),
    clock_offset: i64,
) -> Result<Option<LockedLease>, DbError> {
    let engine = conn.engine();
    let update = Query::update()
        .table(LEASE)
        .value("touched", Expr::col("touched").add(1))
        .and_where(Expr::col("name").eq(VERSION))
        .and_where(Expr::col("holder").eq(holder.0.to_string()))
        .and_where(Expr::col("epoch").eq(to_i64(epoch.0)))
        .and_where(Expr::col("expires_at").gt(engine.now(clock_offset)))
        .take();
    if conn.execute(&update).await? != 1 {
        return Ok(None);
    }
    let select =
        Query::select().expr(engine.now(clock_offset)).columns(["expires_at", "enabled"]).from(LEASE).take();
    let mut rows = conn.fetch_rows(LEASE, &select, &[CellKind::Int, CellKind::Int, CellKind::Bool]).await?;
    let mut row = rows.next().ok_or_else(|| DbError::corrupt(format!("{LEASE} has no row")))?;
    let lease =
        LockedLease { now: DbTime(row.int()?), expires_at: DbTime(row.int()?), enabled: row.opt_bool() };
    Ok((lease.expires_at > lease.now).then_some(lease))
}

/// Locks the row of the leader lease for an operator, by a write that Galera can certify.
pub(super) async fn touch_lease(conn: &mut Conn) -> Result<(), DbError> {
    update_lease(conn, [("touched", Expr::col("touched").add(1))]).await
}

/// Updates the only row of the leader lease, whichever version it belongs to.
pub(super) async fn update_lease(
    conn: &mut Conn,
    values: impl IntoIterator<Item = (&'static str, SimpleExpr)>,
) -> Result<(), DbError> {
    conn.execute(&Query::update().table(LEASE).values(values).take()).await.map(drop)
}

/// Builds the INSERT of one row from pairs of column and value.
pub(super) fn insert_row(
    table: &'static str,
    cells: impl IntoIterator<Item = (&'static str, SimpleExpr)>,
) -> Result<InsertStatement, DbError> {
    let (columns, values): (Vec<_>, Vec<_>) = cells.into_iter().unzip();
    Ok(Query::insert().into_table(table).columns(columns).values(values)?.to_owned())
}

/// Updates the rows whose key column has the given value.
pub(super) async fn update(
    conn: &mut Conn,
    table: &'static str,
    key: (&'static str, SimpleExpr),
    values: impl IntoIterator<Item = (&'static str, SimpleExpr)>,
) -> Result<(), DbError> {
    let update = Query::update().table(table).values(values).and_where(Expr::col(key.0).eq(key.1)).take();
    conn.execute(&update).await.map(drop)
}

/// Converts `n` for a signed 64-bit column, saturating at `i64::MAX`.
pub(super) fn to_i64(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}
