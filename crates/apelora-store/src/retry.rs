//! Runs write transactions and retries them.
//!
//! A connection may break after COMMIT was sent. Such a commit is *unanswered*: it may have succeeded,
//! failed, or still be in progress. To find out which, each transaction writes its change id into
//! `apelora_change`. The retry first takes the same database lock as the previous attempt, and thus waits for
//! that attempt to end. Then it looks for the id:
//!
//! * If the id exists, the commit succeeded, and the previous attempt's output is returned.
//! * If not, the transaction runs again.
//!
//! In a Galera cluster, a retry on another database server does not wait for the lock. Even so, no change is
//! stored twice, because the table rejects a duplicate id.
//!
//! An API request has a deadline ([`crate::with_deadline`]). Its last second is reserved for the COMMIT, so
//! that the client almost always learns the outcome.
//!
//! The leader's transactions ([`RetryableWrite::UNDER_LEASE`]) differ in two ways, because the leader lease
//! leaves little time:
//!
//! * When [`RetryLimits::total`] expires, a running attempt is cancelled unless it has reached its COMMIT.
//! * An unanswered commit is not retried. It returns [`WriteError::Unknown`] at once.
//!
//! Guessing is not safe, because somebody might rely on a hold that does not exist. Only a deadlock, a
//! serialization failure or an unavailable lock shows that nothing was written. For a new node, the unique
//! UUID has the effect of the lock. After 15 s without an answer, the caller is told that the outcome is
//! unknown. Each id is kept for ten minutes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::engine::{Commit, Conn, DbError, ErrorClass, Pools};
use crate::error::Outage;
use crate::table::change_feed;
use crate::{DatabaseMessage, Retries, StoreError, deadline, random};

/// Maximum number of attempts; [`RetryLimits::total`] may stop the retries earlier.
const MAX_ATTEMPTS: u32 = 6;
/// Maximum number of attempts that a database server may refuse. Each of them costs a new connection.
pub(crate) const MAX_REFUSALS: u32 = 3;
/// The part of a request's time limit that is reserved for the COMMIT.
const COMMIT_TIME: Duration = Duration::from_secs(1);

/// A write transaction that is safe to retry.
pub(crate) trait RetryableWrite: Send {
    /// Whether [`Self::lock`] takes a lock, and thus blocks until any previous attempt has ended.
    const TAKES_LOCK: bool = true;
    /// Whether this is a transaction of the leader. Stricter time limits then apply.
    const UNDER_LEASE: bool = false;
    /// How the first attempt is committed. Every later one has its own commit, so that no other transaction can make it
    /// fail again, and so that it sees only stored changes when it looks for an unanswered commit.
    const COMMIT: Commit = Commit::Own;
    /// The rows that are read under the lock.
    type Locked: Send;
    /// The result of the transaction.
    type Output: Send;
    /// The reason why the transaction decides to write nothing.
    type Refusal: Send;

    /// The change id that the transaction writes into `apelora_change`. Idempotent transactions need not
    /// override this.
    fn change_id(&self) -> Uuid {
        Uuid::nil()
    }

    /// Takes the lock that serializes transactions on the same rows.
    ///
    /// Holding the lock guarantees that any previous attempt has committed or rolled back. Implementations
    /// that lock nothing must set `TAKES_LOCK` to `false`.
    fn lock(&mut self, tx: &mut Conn) -> impl Future<Output = Result<Self::Locked, DbError>> + Send;

    /// Runs the body of the transaction: decides what to change, based on the locked rows, and writes it.
    fn write(
        &mut self,
        tx: &mut Conn,
        locked: Self::Locked,
    ) -> impl Future<Output = Result<Self::Output, Abort<Self::Refusal>>> + Send;
}

/// Why a transaction is rolled back.
#[derive(Debug)]
pub(crate) enum Abort<R> {
    /// The transaction decided to write nothing.
    Refused(R),
    /// A unique constraint was violated. The existing row may come from an earlier attempt whose COMMIT was
    /// not answered.
    Duplicate(R),
    /// Another transaction inserted a row that this transaction had just found missing. A retry will see the
    /// row.
    Stale(DbError),
    /// A statement failed.
    Database(DbError),
}

impl<R> From<DbError> for Abort<R> {
    fn from(error: DbError) -> Self {
        Self::Database(error)
    }
}

/// Why a transaction failed after all attempts.
#[derive(Debug)]
pub(crate) enum WriteError<R> {
    Refused(R),
    /// One of Ironic's tables cannot store a character of the text.
    Charset,
    Unavailable(DatabaseMessage),
    Failed(DatabaseMessage),
    /// The commit was unanswered, so the change may have been stored.
    Unknown(DatabaseMessage),
}

impl From<WriteError<!>> for StoreError {
    fn from(error: WriteError<!>) -> Self {
        match error {
            WriteError::Refused(never) => match never {},
            WriteError::Charset => {
                Self::Failed(DatabaseMessage::new("a character that an adopted table cannot store"))
            }
            WriteError::Unavailable(cause) | WriteError::Unknown(cause) => Self::Unavailable(cause),
            WriteError::Failed(cause) => Self::Failed(cause),
        }
    }
}

/// Time limits of a transaction and its retries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryLimits {
    /// Timeout of one statement.
    pub(crate) statement: Duration,
    /// Timeout of all attempts together.
    pub(crate) total: Duration,
    /// How long to try to determine the outcome of a COMMIT whose response was lost.
    pub(crate) commit_budget: Duration,
}

/// Counts retries by cause. Also counts COMMITs whose response was lost.
#[derive(Debug, Default)]
pub(crate) struct RetryCounters {
    deadlock: AtomicU64,
    serialization: AtomicU64,
    lock_wait: AtomicU64,
    duplicate: AtomicU64,
    connection: AtomicU64,
    pub(crate) unanswered: AtomicU64,
    pub(crate) unknown: AtomicU64,
}

impl RetryCounters {
    pub(crate) fn retries(&self) -> Retries {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Retries {
            deadlock: read(&self.deadlock),
            serialization: read(&self.serialization),
            lock_wait: read(&self.lock_wait),
            duplicate: read(&self.duplicate),
            connection: read(&self.connection),
        }
    }

    /// Counts a retry after an error of the given `class`.
    pub(crate) fn count_retry(&self, class: &ErrorClass) {
        let counter = match class {
            ErrorClass::Deadlock => &self.deadlock,
            ErrorClass::Serialization => &self.serialization,
            ErrorClass::LockWait | ErrorClass::Timeout => &self.lock_wait,
            ErrorClass::Unique(_) => &self.duplicate,
            ErrorClass::Connection
            | ErrorClass::Refusing
            | ErrorClass::Unavailable
            | ErrorClass::Charset
            | ErrorClass::Forbidden
            | ErrorClass::Other => &self.connection,
        };
        increment(counter);
    }
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// A COMMIT whose response was lost and whose outcome is still being determined.
struct UnansweredCommit<T> {
    /// The output of the transaction, valid if the commit succeeded.
    output: T,
    /// When to give up determining the outcome.
    give_up_at: Instant,
    /// Whether the commit is known to have failed.
    failed: bool,
    /// Number of unanswered commits so far.
    commits: u32,
    /// The error that the last COMMIT returned.
    error: String,
    outage: Option<Outage>,
}

/// Runs a transaction, with retries, until it is committed or has failed.
pub(crate) async fn transact<W: RetryableWrite>(
    pools: &Pools,
    limits: RetryLimits,
    counters: &RetryCounters,
    write: &mut W,
) -> Result<W::Output, WriteError<W::Refusal>> {
    let request_deadline = deadline::current();
    let prepare_deadline = request_deadline.and_then(|at| at.checked_sub(COMMIT_TIME));
    let deadline = prepare_deadline.into_iter().fold(Instant::now() + limits.total, Instant::min);
    let mut unanswered: Option<UnansweredCommit<W::Output>> = None;
    let (mut retries, mut lookups, mut refusals) = (0, 0, 0);
    loop {
        let commit = if retries + lookups == 0 { W::COMMIT } else { Commit::Own };
        let attempt = attempt(pools, limits, deadline, counters, commit, write, &mut unanswered);
        let (error, may_retry) = match attempt.await {
            Ok(output) => return Ok(output),
            Err(Abort::Refused(refusal)) => return Err(WriteError::Refused(refusal)),
            Err(Abort::Duplicate(refusal)) => {
                match find_committed(pools, limits, write.change_id(), &mut unanswered).await {
                    Ok(Some(output)) => return Ok(output),
                    Ok(None) => return Err(WriteError::Refused(refusal)),
                    Err(error) => (error, true),
                }
            }
            Err(Abort::Stale(error)) => (error, true),
            Err(Abort::Database(error)) => {
                refusals += u32::from(error.class == ErrorClass::Refusing);
                let may_retry = error.is_transient();
                (error, may_retry)
            }
        };
        let now = Instant::now();
        match &unanswered {
            Some(_) if W::UNDER_LEASE => return Err(WriteError::Unknown(error.into_cause())),
            Some(UnansweredCommit { give_up_at, failed: false, .. }) => {
                if now >= *give_up_at || request_deadline.is_some_and(|at| now >= at) {
                    increment(&counters.unknown);
                    tracing::error!(%error, "a commit was unanswered and its result could not be determined");
                    return Err(WriteError::Unknown(error.into_cause()));
                }
                lookups += 1;
            }
            _ if may_retry && retries + 1 < MAX_ATTEMPTS && refusals < MAX_REFUSALS && now < deadline => {
                retries += 1;
            }
            _ => return Err(write_error(error, may_retry)),
        }
        counters.count_retry(&error.class);
        tracing::debug!(%error, retries, lookups, "retrying a transaction");
        tokio::time::sleep(random::retry_delay(retries + lookups)).await;
    }
}

/// Checks whether a COMMIT whose reply was lost succeeded. If so, returns the transaction's output.
///
/// Call this only after the database has finished processing that COMMIT.
async fn find_committed<T>(
    pools: &Pools,
    limits: RetryLimits,
    change: Uuid,
    unanswered: &mut Option<UnansweredCommit<T>>,
) -> Result<Option<T>, DbError> {
    if unanswered.is_none() {
        return Ok(None);
    }
    let mut tx = pools.writer(Some(limits.statement)).await?;
    tx.begin().await?;
    let is_committed = change_feed::exists(&mut tx, change).await?;
    tx.rollback().await;
    Ok(if is_committed { unanswered.take().map(|commit| commit.output) } else { None })
}

fn write_error<R>(error: DbError, may_retry: bool) -> WriteError<R> {
    match error.class {
        ErrorClass::Charset => WriteError::Charset,
        ErrorClass::Unavailable => WriteError::Unavailable(error.into_cause()),
        _ if may_retry => WriteError::Unavailable(error.into_cause()),
        _ => WriteError::Failed(error.into_cause()),
    }
}

async fn attempt<W: RetryableWrite>(
    pools: &Pools,
    limits: RetryLimits,
    deadline: Instant,
    counters: &RetryCounters,
    commit: Commit,
    write: &mut W,
    unanswered: &mut Option<UnansweredCommit<W::Output>>,
) -> Result<W::Output, Abort<W::Refusal>> {
    // `deadline` cuts off attempts of the leader and of a client's request. A request's attempt is exempt
    // after an unanswered commit, because it has to find out that commit's result.
    let is_limited = W::UNDER_LEASE || (deadline::current().is_some() && unanswered.is_none());
    let prepared = prepare(pools, limits, commit, write, unanswered);
    let too_long = || DbError::new(ErrorClass::Timeout, "the transaction took too long");
    let prepared = if is_limited {
        // A cancelled transaction closes its connection, and nothing is stored.
        timeout_at(deadline, prepared).await.map_err(|_| too_long())??
    } else {
        prepared.await?
    };
    let (tx, output) = match prepared {
        Prepared::Open(tx, output) => (tx, output),
        Prepared::Committed(output) => return Ok(output),
    };
    // On SQLite, a transaction may get here without a pause in which the timeout could have ended it.
    if is_limited && Instant::now() >= deadline {
        return Err(too_long().into());
    }
    match tx.commit().await {
        Ok(()) => Ok(output),
        Err(error) if error.proves_rollback() => Err(error.into()),
        Err(error) => {
            increment(&counters.unanswered);
            let give_up_at = match unanswered {
                Some(commit) if !commit.failed => commit.give_up_at,
                _ => Instant::now() + limits.commit_budget,
            };
            let commits = unanswered.as_ref().map_or(0, |commit| commit.commits) + 1;
            let (text, outage) = (error.to_string(), error.outage);
            *unanswered =
                Some(UnansweredCommit { output, give_up_at, failed: false, commits, error: text, outage });
            Err(error.into())
        }
    }
}

/// The result of running a transaction up to, but not including, its COMMIT.
enum Prepared<T> {
    /// All statements have run; only the COMMIT remains.
    Open(Conn, T),
    /// An earlier attempt has already committed, although the response to its COMMIT was lost.
    Committed(T),
}

/// Runs one attempt of the transaction up to, but not including, the COMMIT.
async fn prepare<W: RetryableWrite>(
    pools: &Pools,
    limits: RetryLimits,
    commit: Commit,
    write: &mut W,
    unanswered: &mut Option<UnansweredCommit<W::Output>>,
) -> Result<Prepared<W::Output>, Abort<W::Refusal>> {
    let mut tx = pools.writer_for(commit, Some(limits.statement)).await?;
    tx.begin().await?;
    let locked = match write.lock(&mut tx).await {
        Ok(locked) => locked,
        Err(error) => {
            tx.abandon(&error).await;
            return Err(error.into());
        }
    };
    if let Some(commit) = unanswered {
        if change_feed::exists(&mut tx, write.change_id()).await? {
            tx.rollback().await;
            // `unanswered` always holds the latest commit, so this is its output.
            if let Some(commit) = unanswered.take() {
                return Ok(Prepared::Committed(commit.output));
            }
            return Err(DbError::new(ErrorClass::Other, "an unanswered commit without an output").into());
        }
        commit.failed = W::TAKES_LOCK;
        // Without this limit, a disk that refuses every commit would cause endless retries.
        if commit.failed && commit.commits >= MAX_ATTEMPTS {
            tx.rollback().await;
            let error = DbError::new(ErrorClass::Unavailable, commit.error.clone());
            return Err(error.with_outage(commit.outage).into());
        }
    }
    match write.write(&mut tx, locked).await {
        Ok(output) => Ok(Prepared::Open(tx, output)),
        Err(abort) => {
            match &abort {
                Abort::Refused(_) | Abort::Duplicate(_) => tx.decline().await?,
                Abort::Stale(error) | Abort::Database(error) => tx.abandon(error).await,
            }
            Err(abort)
        }
    }
}
