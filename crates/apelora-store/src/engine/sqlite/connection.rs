//! A borrowed connection, for async code. It chooses the thread for each statement.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::pool::{Loan, on_blocking_thread};
use super::session::{Action, Execute, Fetch, Session};
use crate::engine::connection::Control;
use crate::engine::{Commit, DbError, ErrorClass, Sql};
use crate::{Cell, CellKind};

/// The most transactions that share a commit. Other processes get the file's lock only between commits.
const SHARERS_MAX: usize = 16;

/// A connection that returns to its pool when it is dropped.
pub(in crate::engine) struct SqliteConn {
    /// `None` while a blocking thread has the connection, and after it was closed or given back. If the caller stops
    /// waiting for that thread, the connection is closed.
    loan: Option<Box<Loan>>,
    commit: Commit,
    /// Whether this transaction has joined others, and a savepoint separates its changes from theirs.
    has_savepoint: bool,
}

impl SqliteConn {
    pub(super) fn new(loan: Loan) -> Self {
        Self { loan: Some(Box::new(loan)), commit: Commit::Own, has_savepoint: false }
    }

    /// The error of a transaction that was rolled back together with another.
    fn rolled_back() -> DbError {
        DbError::new(ErrorClass::Serialization, "a transaction with the same commit was rolled back")
    }

    /// Whether the open transaction has changes of others, who wait for a shared commit.
    pub(in crate::engine) fn has_joined(&self) -> bool {
        self.waiting() > 0 && self.loan.as_ref().is_some_and(|loan| loan.session.in_transaction())
    }

    fn waiting(&self) -> usize {
        self.loan.as_ref().map_or(0, |loan| loan.session.waiting.len())
    }

    /// Commits the changes of others, unless the caller will share their commit. `None` if that failed.
    pub(in crate::engine) async fn prepare_for(mut self, commit: Commit) -> Option<Self> {
        self.commit = commit;
        let is_ready = (commit == Commit::Shared && self.waiting() < SHARERS_MAX)
            || self.waiting() == 0
            || self.on_blocking_thread(|session| Ok(session.commit_for_waiting())).await.unwrap_or(false);
        if !is_ready {
            self.close_on_drop();
        }
        is_ready.then_some(self)
    }

    pub(in crate::engine) async fn execute(&mut self, sql: Sql) -> Result<u64, DbError> {
        self.statement(sql, Execute).await
    }

    pub(in crate::engine) async fn fetch(
        &mut self,
        sql: Sql,
        kinds: &[CellKind],
        max_bytes: usize,
    ) -> Result<Option<Vec<Vec<Cell>>>, DbError> {
        self.statement(sql, Fetch { kinds: kinds.to_vec(), max_bytes }).await
    }

    async fn statement<A: Action>(&mut self, sql: Sql, action: A) -> Result<A::Output, DbError> {
        // A long series of quick statements must let other tasks run.
        tokio::task::coop::consume_budget().await;
        match self.session()?.quickly(&sql, &action) {
            Some(result) => result,
            None => {
                // Dropped with this future, for example at a timeout.
                let caller = Arc::new(());
                let waiting = Arc::downgrade(&caller);
                self.on_blocking_thread(move |session| session.patiently(&sql, &action, waiting)).await
            }
        }
    }

    /// Runs statements without parameters.
    pub(in crate::engine) async fn run(&mut self, text: String) -> Result<(), DbError> {
        self.on_blocking_thread(move |session| session.run(&text)).await
    }

    /// Begins or ends a transaction.
    pub(in crate::engine) async fn control(&mut self, control: Control) -> Result<(), DbError> {
        match control {
            Control::BeginWrite if self.has_joined() => {
                self.has_savepoint = true;
                self.session()?.control("SAVEPOINT own")
            }
            Control::BeginWrite | Control::BeginRead => match self.session()?.control(control.sql()) {
                Err(error) if error.class == ErrorClass::LockWait => self.run(control.sql().to_owned()).await,
                result => result,
            },
            Control::Commit if self.commit == Commit::Shared => self.share_commit().await,
            Control::Commit => self.run(control.sql().to_owned()).await,
            Control::Rollback if self.has_savepoint => self.undo().and_then(|()| self.release_savepoint()),
            Control::Rollback => {
                let session = self.session()?;
                session.waiting.clear();
                session.control(control.sql())
            }
        }
    }

    /// Takes back the changes of a transaction that has joined others. Theirs stay, and the transaction stays open.
    ///
    /// Fails if SQLite has rolled back everything, as it does on a full disk.
    pub(in crate::engine) fn undo(&mut self) -> Result<(), DbError> {
        self.session()?.control("ROLLBACK TO own").map_err(|_| Self::rolled_back())
    }

    fn release_savepoint(&mut self) -> Result<(), DbError> {
        if std::mem::take(&mut self.has_savepoint) { self.session()?.control("RELEASE own") } else { Ok(()) }
    }

    /// Gives the connection back with its open transaction, and waits until that is committed.
    async fn share_commit(&mut self) -> Result<(), DbError> {
        self.release_savepoint()?;
        let mut loan = self.loan.take().ok_or_else(closed)?;
        let (sender, committed) = oneshot::channel();
        loan.session.waiting.push(sender);
        let pool = Arc::clone(&loan.pool);
        loan.give_back();
        pool.commit_soon();
        committed.await.unwrap_or_else(|_| Err(Self::rolled_back()))
    }

    /// Closes the connection instead of giving it back.
    pub(in crate::engine) fn close_on_drop(&mut self) {
        self.loan = None;
    }

    fn session(&mut self) -> Result<&mut Session, DbError> {
        self.loan.as_mut().map(|loan| &mut loan.session).ok_or_else(closed)
    }

    async fn on_blocking_thread<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Session) -> Result<T, DbError> + Send + 'static,
    ) -> Result<T, DbError> {
        let mut loan = self.loan.take().ok_or_else(closed)?;
        let (result, loan) = on_blocking_thread(move || (work(&mut loan.session), loan)).await?;
        self.loan = Some(loan);
        result
    }
}

impl Drop for SqliteConn {
    fn drop(&mut self) {
        if let Some(loan) = self.loan.take() {
            loan.give_back();
        }
    }
}

fn closed() -> DbError {
    DbError::new(ErrorClass::Connection, "the connection is closed")
}
