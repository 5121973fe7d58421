//! One open connection to an SQLite file. All its methods block.

use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use rusqlite::config::DbConfig;
use rusqlite::{Connection, OpenFlags, Statement};
use tokio::sync::oneshot;

use super::values;
use crate::engine::session::LOCK_WAIT_SECS;
use crate::engine::{DbError, ErrorClass, Sql};
use crate::{Cell, CellKind};

/// How long a statement may keep a thread of the async runtime from other tasks.
const QUICK: Duration = Duration::from_millis(2);
/// After how many of its instructions SQLite looks at the time.
const INSTRUCTIONS_PER_CHECK: i32 = 2_000;
/// Maximum number of prepared statements, and of those that are remembered as slow.
const STATEMENTS: usize = 100;

/// What a connection may do.
#[derive(Debug, Clone, Copy)]
pub(super) enum Access {
    Read,
    Write,
}

/// What a statement does with the rows of its result, and what it returns.
pub(super) trait Action: Send + 'static {
    type Output: Send + 'static;

    fn apply(&self, statement: &mut Statement<'_>) -> Result<Self::Output, DbError>;
}

/// Returns the number of rows that the statement matched.
pub(super) struct Execute;

impl Action for Execute {
    type Output = u64;

    fn apply(&self, statement: &mut Statement<'_>) -> Result<u64, DbError> {
        Ok(statement.raw_execute()? as u64)
    }
}

/// Returns the rows, or `None` if their texts exceed `max_bytes`.
pub(super) struct Fetch {
    /// The types of the columns.
    pub(super) kinds: Vec<CellKind>,
    pub(super) max_bytes: usize,
}

impl Action for Fetch {
    type Output = Option<Vec<Vec<Cell>>>;

    fn apply(&self, statement: &mut Statement<'_>) -> Result<Self::Output, DbError> {
        let (mut rows, mut cells, mut bytes) = (statement.raw_query(), Vec::new(), 0);
        while let Some(row) = rows.next()? {
            let row = values::cells(row, &self.kinds)?;
            bytes += Cell::text_bytes(&row);
            if bytes > self.max_bytes {
                return Ok(None);
            }
            cells.push(row);
        }
        Ok(Some(cells))
    }
}

/// When SQLite interrupts the statement that is running.
#[derive(Debug, Default)]
enum Interrupt {
    #[default]
    Never,
    At(Instant),
    WhenDropped(Weak<()>),
}

impl Interrupt {
    fn is_due(&self) -> bool {
        match self {
            Self::Never => false,
            Self::At(deadline) => Instant::now() >= *deadline,
            Self::WhenDropped(caller) => caller.strong_count() == 0,
        }
    }
}

/// An open connection. Dropping it closes it, which rolls its transaction back.
#[derive(Debug)]
pub(super) struct Session {
    conn: Connection,
    /// Shared with the progress handler, which cannot be replaced while a statement borrows the connection.
    interrupt: Arc<Mutex<Interrupt>>,
    /// The statements that took longer than [`QUICK`] when they last ran.
    slow: HashSet<String>,
    /// Those who have written their changes into the open transaction, and wait for its commit. A sender is dropped
    /// without an answer only if the transaction is rolled back.
    pub(super) waiting: Vec<oneshot::Sender<Result<(), DbError>>>,
}

impl Session {
    pub(super) fn open(path: &Path, access: Access) -> Result<Self, DbError> {
        let mut conn = Connection::open_with_flags(
            path,
            OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX,
        )?;
        conn.set_prepared_statement_cache_capacity(STATEMENTS);
        // Otherwise SQLite compiles a statement again whenever its `LIMIT` is bound.
        conn.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        let interrupt = Arc::<Mutex<Interrupt>>::default();
        let shared = Arc::clone(&interrupt);
        let is_due = move || shared.lock().unwrap_or_else(PoisonError::into_inner).is_due();
        conn.progress_handler(INSTRUCTIONS_PER_CHECK, Some(is_due))?;
        let mut session = Self { conn, interrupt, slow: HashSet::new(), waiting: Vec::new() };
        session.run(match access {
            Access::Read => "PRAGMA query_only = 1",
            // With FULL, committed changes survive a power loss. A savepoint would otherwise need a temporary file.
            Access::Write => {
                "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON; \
                 PRAGMA temp_store = MEMORY"
            }
        })?;
        Ok(session)
    }

    /// Runs statements without parameters, and waits for locks.
    pub(super) fn run(&mut self, text: &str) -> Result<(), DbError> {
        self.waiting_for_locks(|session| Ok(session.conn.execute_batch(text)?))
    }

    /// Runs a statement, and waits for locks. A query ends early if its `caller` is gone.
    pub(super) fn patiently<A: Action>(
        &mut self,
        sql: &Sql,
        action: &A,
        caller: Weak<()>,
    ) -> Result<A::Output, DbError> {
        let started_at = Instant::now();
        let result = self.waiting_for_locks(|session| {
            let mut statement = session.conn.prepare_cached(&sql.text)?;
            values::bind(&mut statement, &sql.values)?;
            let interrupt =
                if statement.readonly() { Interrupt::WhenDropped(caller) } else { Interrupt::Never };
            session.with_interrupt(interrupt, || action.apply(&mut statement))
        });
        if started_at.elapsed() < QUICK {
            self.slow.remove(&sql.text);
        }
        result
    }

    /// Runs a statement if that is quick.
    ///
    /// Returns `None` and changes nothing if the statement would wait, was slow before, or is a long query.
    pub(super) fn quickly<A: Action>(&mut self, sql: &Sql, action: &A) -> Option<Result<A::Output, DbError>> {
        if self.slow.contains(&sql.text) {
            return None;
        }
        let until = Instant::now() + QUICK;
        let result = self.attempt(sql, action, until);
        if Instant::now() >= until {
            if self.slow.len() == STATEMENTS {
                self.slow.clear();
            }
            self.slow.insert(sql.text.clone());
        }
        result.transpose()
    }

    fn attempt<A: Action>(
        &self,
        sql: &Sql,
        action: &A,
        until: Instant,
    ) -> Result<Option<A::Output>, DbError> {
        let mut statement = match self.conn.prepare_cached(&sql.text).map_err(DbError::from) {
            Err(error) if error.class == ErrorClass::LockWait => return Ok(None),
            statement => statement?,
        };
        values::bind(&mut statement, &sql.values)?;
        if !statement.readonly() {
            // Outside a transaction, a write includes its commit. Inside, it has the lock, and to interrupt it would
            // roll the transaction back.
            return self.in_transaction().then(|| action.apply(&mut statement)).transpose();
        }
        match self.with_interrupt(Interrupt::At(until), || action.apply(&mut statement)) {
            Err(error) if matches!(error.class, ErrorClass::LockWait | ErrorClass::Timeout) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Runs a statement that begins a transaction or rolls one back. It fails if it would have to wait for a lock.
    pub(super) fn control(&self, text: &str) -> Result<(), DbError> {
        Ok(self.conn.prepare_cached(text)?.raw_execute().map(drop)?)
    }

    /// Commits for those who wait, and tells them the result. Returns whether the connection is still usable.
    pub(super) fn commit_for_waiting(&mut self) -> bool {
        if self.waiting.is_empty() {
            return true;
        }
        let result = self.waiting_for_locks(|session| session.control("COMMIT"));
        for waiting in self.waiting.drain(..) {
            // One who has stopped waiting looks the result up.
            let _ = waiting.send(result.as_ref().copied().map_err(DbError::duplicate));
        }
        result.is_ok()
    }

    pub(super) fn in_transaction(&self) -> bool {
        !self.conn.is_autocommit()
    }

    fn with_interrupt<T>(&self, interrupt: Interrupt, work: impl FnOnce() -> T) -> T {
        let set = |interrupt| *self.interrupt.lock().unwrap_or_else(PoisonError::into_inner) = interrupt;
        set(interrupt);
        let result = work();
        set(Interrupt::Never);
        result
    }

    fn waiting_for_locks<T>(&mut self, work: impl FnOnce(&Self) -> Result<T, DbError>) -> Result<T, DbError> {
        self.conn.busy_handler(Some(wait_for_lock))?;
        let result = work(self);
        self.conn.busy_handler(None::<fn(i32) -> bool>)?;
        result
    }
}

/// Pauses before the next attempt to take a lock, and returns whether to make it.
///
/// A busy server frees the file only for moments. SQLite's own pauses grow to 100 ms, so a worker could miss them all
/// and lose its leader lease.
fn wait_for_lock(attempts: i32) -> bool {
    thread_local!(static SINCE: std::cell::Cell<Instant> = Instant::now().into());
    if attempts == 0 {
        SINCE.set(Instant::now());
    }
    std::thread::sleep(Duration::from_millis(1));
    SINCE.get().elapsed() < Duration::from_secs(LOCK_WAIT_SECS)
}
