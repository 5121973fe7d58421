//! An SQLite file as a whole, for backup and restore. Everything here blocks.

use std::path::Path;
use std::time::Duration;

use rusqlite::{Connection, ErrorCode, OpenFlags};

use crate::store::HAS_DATA;

/// How long to wait for another process to let go of the file.
const BUSY_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// Another process has it open.
    #[error("another process is using it")]
    InUse,
    /// Its content is no intact database. The text is SQLite's, and may quote the file.
    #[error("it is damaged, or no SQLite database ({0})")]
    Damaged(String),
    /// Any other failure, in SQLite's words.
    #[error("{0}")]
    Failed(String),
}

fn classify(error: &rusqlite::Error) -> FileError {
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => FileError::InUse,
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => FileError::Damaged(error.to_string()),
        _ => FileError::Failed(error.to_string()),
    }
}

/// Whose tables a database has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tables {
    /// Neither Apelora's nor Ironic's.
    Unknown,
    /// Apelora's alone.
    Apelora,
    /// Ironic's, perhaps beside Apelora's.
    Ironic,
}

/// An open SQLite file. Opening it creates nothing, and upgrades nothing.
#[derive(Debug)]
pub struct DatabaseFile(Connection);

impl DatabaseFile {
    /// Opens the file.
    ///
    /// # Errors
    /// Fails if it is missing, or this user may not read it.
    pub fn open(path: &Path) -> Result<Self, FileError> {
        let conn = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE);
        let file = Self(conn.map_err(|error| classify(&error))?);
        file.0.busy_timeout(BUSY_TIMEOUT).map_err(|error| classify(&error))?;
        Ok(file)
    }

    fn value<T: rusqlite::types::FromSql>(&self, query: &str) -> Result<T, FileError> {
        self.0.query_row(query, [], |row| row.get(0)).map_err(|error| classify(&error))
    }

    fn run(&self, statements: &str) -> Result<(), FileError> {
        self.0.execute_batch(statements).map_err(|error| classify(&error))
    }

    /// Returns the only column of a query. The table that it reads may be missing in an older schema.
    pub(crate) fn texts(&self, table: &str, query: &str) -> Result<Vec<String>, FileError> {
        if !self.has_table(table)? {
            return Ok(Vec::new());
        }
        let read = || self.0.prepare(query)?.query_map([], |row| row.get(0))?.collect::<Result<Vec<_>, _>>();
        read().map_err(|error| classify(&error))
    }

    fn has_table(&self, name: &str) -> Result<bool, FileError> {
        self.value(&format!("SELECT count(*) FROM sqlite_master WHERE name = '{name}'"))
    }

    /// Says whose tables it has.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn tables(&self) -> Result<Tables, FileError> {
        Ok(match (self.has_table("alembic_version")?, self.has_table("apelora_migration")?) {
            (true, _) => Tables::Ironic,
            (false, true) => Tables::Apelora,
            (false, false) => Tables::Unknown,
        })
    }

    /// Like [`crate::Store::has_data`].
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn has_data(&self) -> Result<bool, FileError> {
        self.value(HAS_DATA)
    }

    /// Returns the size of its data in bytes. A copy is seldom larger.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn size(&self) -> Result<u64, FileError> {
        let query = "SELECT (page_count - freelist_count) * page_size \
                     FROM pragma_page_count, pragma_freelist_count, pragma_page_size";
        self.value(query).map(i64::unsigned_abs)
    }

    /// Writes a snapshot into the empty file `target`, whose path must be absolute. Writers go on meanwhile.
    ///
    /// # Errors
    /// Fails if either file does, for example on a full disk.
    pub fn copy_to(&self, target: &Path) -> Result<(), FileError> {
        let target = target.to_str().ok_or_else(|| FileError::Failed("its path is not UTF-8".to_owned()))?;
        self.0.execute("VACUUM INTO ?", [target]).map(drop).map_err(|error| classify(&error))
    }

    /// Reads every page, and compares each index with its table.
    ///
    /// # Errors
    /// Returns [`FileError::Damaged`] with the first finding.
    pub fn check(&self) -> Result<(), FileError> {
        self.run("PRAGMA cache_size = -65536")?;
        match self.value::<String>("PRAGMA integrity_check(1)")? {
            finding if finding == "ok" => Ok(()),
            finding => Err(FileError::Damaged(finding.lines().last().unwrap_or_default().to_owned())),
        }
    }

    /// Keeps all other processes out until this value is dropped.
    ///
    /// # Errors
    /// Returns [`FileError::InUse`] if another one has the file open, even if it is idle.
    pub fn lock(&self) -> Result<(), FileError> {
        self.run("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT")
    }

    /// Moves the write-ahead log into the file, which is then complete by itself.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn absorb_log(&self) -> Result<(), FileError> {
        self.value::<String>("PRAGMA journal_mode = DELETE").map(drop)
    }
}
