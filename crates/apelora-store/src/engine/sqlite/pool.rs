//! Lends a limited number of connections, in the order of the requests.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;

use super::session::{Access, Session};
use crate::engine::{DbError, ErrorClass};

/// Connections are opened when they are first needed, and stay open.
#[derive(Debug)]
pub(super) struct Pool {
    path: PathBuf,
    access: Access,
    size: u32,
    acquire_timeout: Duration,
    permits: Arc<Semaphore>,
    idle: Mutex<Vec<Session>>,
    /// Whether a thread of [`Self::commit_soon`] waits for the connection.
    has_committer: AtomicBool,
}

/// A connection that is in use. Dropping it closes the connection; [`Self::give_back`] keeps it open.
pub(super) struct Loan {
    // Dropped first, so that the next borrower finds the file unlocked.
    pub(super) session: Session,
    pub(super) pool: Arc<Pool>,
    _permit: OwnedSemaphorePermit,
}

impl Loan {
    pub(super) fn give_back(self) {
        self.pool.idle().push(self.session);
    }
}

impl Pool {
    pub(super) fn new(path: PathBuf, access: Access, size: u32, acquire_timeout: Duration) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(size as usize));
        Arc::new(Self {
            path,
            access,
            size,
            acquire_timeout,
            permits,
            idle: Mutex::default(),
            has_committer: AtomicBool::new(false),
        })
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Session>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn acquire(self: &Arc<Self>) -> Result<Loan, DbError> {
        let unavailable = |text| DbError::new(ErrorClass::Unavailable, text);
        let permit =
            tokio::time::timeout(self.acquire_timeout, Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.map_err(|_| unavailable("no connection was free in time"))?;
        let permit = permit.map_err(|_| unavailable("the database was closed"))?;
        let (pool, idle) = (Arc::clone(self), self.idle().pop());
        if let Some(session) = idle {
            return Ok(Loan { session, pool, _permit: permit });
        }
        let open =
            move || Ok(Loan { session: Session::open(&pool.path, pool.access)?, pool, _permit: permit });
        on_blocking_thread(open).await?
    }

    /// Queues for the connection, and then commits for those who wait. All who queued earlier can still join them.
    pub(super) fn commit_soon(self: Arc<Self>) {
        if self.has_committer.swap(true, Ordering::SeqCst) {
            return;
        }
        spawn_blocking(move || {
            let Ok(_permit) = Handle::current().block_on(self.permits.acquire()) else { return };
            self.has_committer.store(false, Ordering::SeqCst);
            let Some(mut session) = self.idle().pop() else { return };
            if session.commit_for_waiting() {
                self.idle().push(session);
            }
        });
    }

    /// Returns the number of open connections and of idle ones.
    pub(super) fn usage(&self) -> (u32, usize) {
        let idle = self.idle().len();
        let open = self.size as usize - self.permits.available_permits() + idle;
        (u32::try_from(open).unwrap_or(u32::MAX).min(self.size), idle)
    }

    pub(super) async fn close_idle(&self) {
        let idle = std::mem::take(&mut *self.idle());
        // The last connection to a file copies the write-ahead log into it.
        let _ = on_blocking_thread(move || drop(idle)).await;
    }

    /// Waits until no connection is in use, and closes them all.
    pub(super) async fn close(&self) {
        let Ok(_all) = self.permits.acquire_many(self.size).await else { return };
        self.permits.close();
        let idle = std::mem::take(&mut *self.idle());
        let _ = on_blocking_thread(move || {
            for mut session in idle {
                session.commit_for_waiting();
            }
        })
        .await;
    }
}

pub(super) async fn on_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, DbError> {
    spawn_blocking(work).await.map_err(|error| DbError::new(ErrorClass::Connection, error))
}
