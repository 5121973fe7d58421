//! Finds out whether the database takes writes, without leaving anything in it.
//!
//! A probe inserts rows into the change feed, deletes them and commits. No reader ever sees them, but the
//! database needs room for them.

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait, Query};

use crate::engine::{Conn, DbError, DbTime, ErrorClass, Pools, Sql, WriteState, open};
use crate::error::Outage;
use crate::retry::MAX_REFUSALS;
use crate::table::change_feed::TABLE;
use crate::{ConnectError, Engine, Store, StoreConfig, StoreError, random};

/// The rows of a probe for room on the disk: about 150 kB, which is more than a change usually writes.
const LARGE_PROBE_ROWS: usize = 400;
/// Time limit for each statement.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Finds PostgreSQL's sessions whose commit has been waiting for a standby for some time.
const WAITING_FOR_STANDBY: &str = "SELECT wait_event FROM pg_stat_activity \
     WHERE wait_event = 'SyncRep' AND query_start < now() - interval '2 s' LIMIT 1";

impl Store {
    /// Checks that the database answers and takes writes.
    ///
    /// Recent writes decide. Without any, this makes a probe, so frequent calls cause few writes.
    ///
    /// # Errors
    /// Fails if a write would fail. [`crate::DatabaseMessage::outage`] says why, if that is known.
    pub fn check_writes(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            match self.pools().watch().state(Instant::now()) {
                WriteState::Works => self.ping().await,
                WriteState::Fails(outage) => {
                    Err(DbError::new(ErrorClass::Unavailable, outage).with_outage(Some(outage)).into())
                }
                WriteState::Unknown { doubts_disk } => Ok(probe(self.pools(), doubts_disk).await?),
            }
        })
    }

    /// Makes a large probe on a database that is not open yet. The schema must be usable.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::connect`]. The inner error is that of the probe.
    pub fn try_write(config: &StoreConfig) -> BoxFuture<'_, Result<Result<(), StoreError>, ConnectError>> {
        Box::pin(async move {
            let pools = open(config).await?;
            Ok(pools.close_after(probe(&pools, true)).await.map_err(StoreError::from))
        })
    }

    /// Leaves a database server that has become read-only, and logs that. Writes nothing.
    ///
    /// Such a server still answers reads. A process that makes no change would go on serving its stale data.
    pub fn leave_if_read_only(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let nothing = Query::delete().from_table(TABLE).and_where(Expr::col("change_id").eq("")).take();
            if let Ok(mut conn) = self.pools().writer(Some(TIMEOUT)).await {
                // The connection itself reports a refusal to the pools.
                let _ = conn.execute(&nothing).await;
            }
        })
    }

    /// The engine of the database.
    pub fn engine(&self) -> Engine {
        self.pools().engine()
    }
}

async fn probe(pools: &Pools, is_large: bool) -> Result<(), DbError> {
    let mut attempts = 1;
    while let Err(error) = probe_once(pools, if is_large { LARGE_PROBE_ROWS } else { 1 }).await {
        if attempts == MAX_REFUSALS || !(error.class == ErrorClass::Refusing || error.is_conflict()) {
            return Err(error);
        }
        attempts += 1;
    }
    if is_large {
        pools.watch().disk_has_room();
    }
    Ok(())
}

async fn probe_once(pools: &Pools, rows: usize) -> Result<(), DbError> {
    let mut conn = pools.writer(Some(TIMEOUT)).await?;
    if waits_for_standby(&mut conn).await? {
        let error = DbError::new(ErrorClass::Refusing, "a commit has been waiting for over 2 s")
            .with_outage(Some(Outage::NoStandby));
        pools.watch().failed(&error);
        return Err(error);
    }
    let (prefix, at) = (random::holder_id(), DbTime::default().utc());
    let ids: Vec<String> = (0..rows).map(|row| format!("{prefix}{row}")).collect();
    let mut insert = Query::insert();
    insert.into_table(TABLE).columns(["change_id", "kind", "subject", "at"]);
    for id in &ids {
        insert.values([id.as_str().into(), "probe".into(), "x".repeat(255).into(), at.into()])?;
    }
    conn.begin().await?;
    conn.execute(&insert).await?;
    conn.execute(&Query::delete().from_table(TABLE).and_where(Expr::col("change_id").is_in(ids)).take())
        .await?;
    conn.commit().await
}

/// Whether a commit would hang. PostgreSQL keeps such a session even after its client has left, so repeated
/// probes would use up its connections.
async fn waits_for_standby(conn: &mut Conn) -> Result<bool, DbError> {
    Ok(conn.engine() == Engine::Postgres
        && !conn.fetch_texts(Sql::plain(WAITING_FOR_STANDBY)).await?.is_empty())
}
