//! The driver for SQLite.
//!
//! SQLite is a library, and most statements take less time than handing them to another thread. So they run on the
//! caller's thread. A wait for a lock, a commit and a long query run on one of tokio's blocking threads. A write
//! inside a transaction is never interrupted, so it moves there only after it has been slow once.
//!
//! A read from a disk that hangs therefore holds up a thread of the runtime.
//!
//! Up to 16 changes of nodes share one commit, if they wait for the writer at the same time. Each is answered
//! only when that commit is on the disk, and so is a refusal that may rest on another's change. One that
//! fails goes back to its savepoint. If one is cancelled, the others are rolled back and repeated alone. The
//! leader's transactions never share.

mod connection;
mod pool;
mod session;
#[cfg(test)]
mod tests;
mod values;

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub(super) use connection::SqliteConn;

use super::{DbError, ErrorClass};
use crate::error::Outage;
use crate::{ConnectError, StoreConfig};
use pool::Pool;
use session::Access;

pub(super) const READERS: u32 = 6;

/// The connections to an SQLite file.
#[derive(Debug, Clone)]
pub(super) struct SqliteDatabase {
    /// All writers queue for one connection in FIFO order, because SQLite's own locking is not fair.
    writer: Arc<Pool>,
    readers: Arc<Pool>,
    file: SqliteFile,
}

impl SqliteDatabase {
    /// Opens the file, and creates it if it is missing.
    pub(super) async fn open(config: &StoreConfig) -> Result<Self, ConnectError> {
        let path = config.url.path();
        create_file(&path).map_err(|(hint, error)| config.unreachable(hint, error))?;
        let hint = || "check that it is a SQLite database which this user may write".to_owned();
        let writer = Pool::new(path.clone(), Access::Write, 1, config.acquire_timeout);
        // Two processes that open a new file at once may collide while they switch it to WAL. SQLite's busy
        // timeout does not cover this, so retry.
        let mut retries = 0;
        while let Err(error) = writer.acquire().await {
            if error.class != ErrorClass::LockWait || retries == 50 {
                return Err(config.unreachable(hint(), error.into_cause()));
            }
            retries += 1;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let readers = Pool::new(path.clone(), Access::Read, READERS, config.acquire_timeout);
        let file = SqliteFile::new(path).map_err(|error| config.unreachable(hint(), error))?;
        Ok(Self { writer, readers, file })
    }

    /// Takes a connection for reads.
    pub(super) async fn reader(&self) -> Result<SqliteConn, DbError> {
        self.file.check()?;
        Ok(SqliteConn::new(self.readers.acquire().await?))
    }

    /// Takes the connection for writes. It may be in a transaction that waits for a shared commit.
    pub(super) async fn writer(&self) -> Result<SqliteConn, DbError> {
        let conn = SqliteConn::new(self.writer.acquire().await?);
        // Checked after the wait for the writer, which may be long.
        self.file.check()?;
        Ok(conn)
    }

    /// Returns the number of open connections and of idle ones.
    pub(super) fn usage(&self) -> (u32, usize) {
        let (writer, readers) = (self.writer.usage(), self.readers.usage());
        (writer.0 + readers.0, writer.1 + readers.1)
    }

    /// Closes the idle connections.
    ///
    /// The connections of a process share one mapping of the `-shm` file. If that is read-only, it stays so
    /// until the last of them is closed.
    pub(super) async fn release_file(&self) {
        self.writer.close_idle().await;
        self.readers.close_idle().await;
    }

    /// Waits for all connections, and closes them.
    pub(super) async fn close(&self) {
        self.readers.close().await;
        self.writer.close().await;
    }
}

/// Identifies the open SQLite file, to detect its removal or replacement.
///
/// SQLite keeps writing to a removed or replaced file. Such writes are lost at the next restart.
#[derive(Debug, Clone)]
struct SqliteFile {
    path: PathBuf,
    /// Device and inode numbers.
    identity: (u64, u64),
}

impl SqliteFile {
    fn new(path: PathBuf) -> io::Result<Self> {
        let identity = Self::identity(&path)?;
        Ok(Self { path, identity })
    }

    fn identity(path: &Path) -> io::Result<(u64, u64)> {
        path.metadata().map(|meta| (meta.dev(), meta.ino()))
    }

    /// Fails if the path no longer leads to the open file.
    fn check(&self) -> Result<(), DbError> {
        if Self::identity(&self.path).is_ok_and(|identity| identity == self.identity) {
            return Ok(());
        }
        let message = format!(
            "{} was removed, replaced or made unreachable while it was open: put it right and restart this process",
            self.path.display()
        );
        Err(DbError::new(ErrorClass::Unavailable, message).with_outage(Some(Outage::FileGone)))
    }
}

/// Creates the database file with owner-only permissions, if it is missing. SQLite's journal files inherit
/// them.
fn create_file(path: &Path) -> Result<(), (String, io::Error)> {
    if path.is_dir() {
        let error = io::Error::from(io::ErrorKind::IsADirectory);
        return Err(("it is a directory; name a file in it".to_owned(), error));
    }
    let dir = path.parent().filter(|dir| !dir.is_empty());
    if let Some(dir) = dir.filter(|dir| !dir.is_dir()) {
        let hint = format!("the directory {} does not exist; make it first", dir.display());
        return Err((hint, io::Error::from(io::ErrorKind::NotFound)));
    }
    match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => {
            Err(("the file cannot be made; check the directory's owner and mode".to_owned(), error))
        }
    }
}
