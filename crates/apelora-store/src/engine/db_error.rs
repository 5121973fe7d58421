//! Database errors, classified by how the calling code should handle them.

use sqlx::mysql::MySqlDatabaseError;
use sqlx::postgres::PgDatabaseError;
use sqlx::sqlite::SqliteError;

use crate::{ConnectError, DatabaseMessage, StoreError};

/// The class of a database error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ErrorClass {
    /// A deadlock: the database aborted this transaction in favour of another one. The transaction can be
    /// retried.
    Deadlock,
    /// A serialization failure. The transaction can be retried.
    Serialization,
    /// A lock was not granted in time. The transaction can be retried.
    LockWait,
    /// A unique constraint was violated. Holds the constraint's name, or on SQLite its columns
    /// (`table.column, …`).
    Unique(String),
    /// The statement exceeded its timeout.
    Timeout,
    /// A value contains a character that the column's character set cannot store.
    Charset,
    /// The connection broke or the database server is gone. Uncommitted changes are lost.
    Connection,
    /// No connection was free, or the database accepts no writes at the moment.
    Unavailable,
    /// The account lacks a privilege.
    Forbidden,
    /// Any other error: a bug, or a damaged database.
    Other,
}

/// An error from the database or its driver.
#[derive(Debug, thiserror::Error)]
#[error("{class:?}: {error}")]
pub(crate) struct DbError {
    pub(crate) class: ErrorClass,
    error: Box<dyn std::error::Error + Send + Sync>,
}

impl DbError {
    pub(crate) fn new(class: ErrorClass, error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self { class, error: error.into() }
    }

    /// Creates an error for invalid data in the database.
    pub(crate) fn corrupt(message: String) -> Self {
        Self::new(ErrorClass::Other, message)
    }

    /// The underlying error from the database driver.
    pub(crate) fn cause(&self) -> &(dyn std::error::Error + Send + Sync) {
        &*self.error
    }

    pub(crate) fn into_cause(self) -> DatabaseMessage {
        DatabaseMessage::new(self.error)
    }

    /// Whether the same transaction may succeed if it runs again.
    pub(crate) fn is_transient(&self) -> bool {
        self.is_conflict() || matches!(self.class, ErrorClass::Timeout | ErrorClass::Connection)
    }

    /// Whether a concurrent transaction caused the error.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self.class, ErrorClass::Deadlock | ErrorClass::Serialization | ErrorClass::LockWait)
    }

    /// Whether this error, as the answer to a COMMIT, proves that nothing was stored.
    pub(crate) fn proves_rollback(&self) -> bool {
        self.is_conflict() || self.class == ErrorClass::Unavailable
    }
}

impl From<sqlx::Error> for DbError {
    fn from(error: sqlx::Error) -> Self {
        Self { class: classify(&error), error: error.into() }
    }
}

impl From<sea_query::error::Error> for DbError {
    fn from(error: sea_query::error::Error) -> Self {
        Self::new(ErrorClass::Other, error)
    }
}

impl From<DbError> for StoreError {
    fn from(error: DbError) -> Self {
        match error.class {
            ErrorClass::Other | ErrorClass::Forbidden | ErrorClass::Charset | ErrorClass::Unique(_) => {
                Self::Failed(error.into_cause())
            }
            ErrorClass::Deadlock
            | ErrorClass::Serialization
            | ErrorClass::LockWait
            | ErrorClass::Timeout
            | ErrorClass::Connection
            | ErrorClass::Unavailable => Self::Unavailable(error.into_cause()),
        }
    }
}

/// Converts an error from opening, upgrading or removing the schema, adding advice on how to fix it.
impl From<DbError> for ConnectError {
    fn from(error: DbError) -> Self {
        match error.class {
            ErrorClass::LockWait => Self::Schema(
                "another transaction used a table for too long, perhaps a backup; run this again".to_owned(),
            ),
            ErrorClass::Forbidden => Self::Schema(format!(
                "the database account lacks a right: {}. Give it that right, or use an account that has it",
                error.cause()
            )),
            _ => Self::Failed(error.into_cause()),
        }
    }
}

fn classify(error: &sqlx::Error) -> ErrorClass {
    match error {
        sqlx::Error::Database(error) => {
            if let Some(error) = error.try_downcast_ref::<MySqlDatabaseError>() {
                classify_mariadb(error.number(), error.message())
            } else if let Some(error) = error.try_downcast_ref::<PgDatabaseError>() {
                classify_postgres(error.code(), error.constraint())
            } else if let Some(error) = error.try_downcast_ref::<SqliteError>() {
                use sqlx::error::DatabaseError;
                let code = error.code().and_then(|code| code.parse().ok()).unwrap_or_default();
                classify_sqlite(code, error.message())
            } else {
                ErrorClass::Other
            }
        }
        // After a protocol error, the connection is unusable.
        sqlx::Error::Io(_) | sqlx::Error::Tls(_) | sqlx::Error::Protocol(_) | sqlx::Error::WorkerCrashed => {
            ErrorClass::Connection
        }
        sqlx::Error::PoolTimedOut | sqlx::Error::PoolClosed => ErrorClass::Unavailable,
        _ => ErrorClass::Other,
    }
}

/// Classifies a MariaDB error code. Galera reports conflicts between its nodes as 1213, also on COMMIT.
fn classify_mariadb(number: u16, message: &str) -> ErrorClass {
    match number {
        1213 => ErrorClass::Deadlock,
        1020 => ErrorClass::Serialization,
        1205 => ErrorClass::LockWait,
        1969 => ErrorClass::Timeout,
        1062 => ErrorClass::Unique(mariadb_key(message).to_owned()),
        1366 => ErrorClass::Charset,
        // Missing privilege on a database, table or column, or for creating a trigger with binary logging.
        1044 | 1142 | 1143 | 1227 | 1419 => ErrorClass::Forbidden,
        // Shutting down, killed, idle for too long in a transaction, aborted.
        1053 | 1077 | 1152 | 1184 | 1317 | 1927 | 4031 => ErrorClass::Connection,
        // Too many connections, Galera node not ready, read-only server, table full.
        1040 | 1203 | 1047 | 1290 | 1836 | 1114 | 1226 => ErrorClass::Unavailable,
        _ => ErrorClass::Other,
    }
}

/// Extracts KEY from `Duplicate entry 'VALUE' for key 'KEY'`. VALUE is user input and may contain anything.
fn mariadb_key(message: &str) -> &str {
    let key = message.rsplit_once(" for key '").map_or("", |(_, key)| key.trim_end_matches('\''));
    key.rsplit_once('.').map_or(key, |(_, key)| key)
}

/// Classifies a PostgreSQL error code (PostgreSQL manual, appendix A).
fn classify_postgres(code: &str, constraint: Option<&str>) -> ErrorClass {
    match code {
        "40P01" => ErrorClass::Deadlock,
        "40001" => ErrorClass::Serialization,
        "55P03" => ErrorClass::LockWait,
        "57014" => ErrorClass::Timeout,
        "23505" => ErrorClass::Unique(constraint.unwrap_or_default().to_owned()),
        // The database's encoding lacks a character.
        "22P05" => ErrorClass::Charset,
        // Too many connections, disk full, a standby.
        "53300" | "53100" | "53200" | "25006" => ErrorClass::Unavailable,
        // Idle too long in a transaction, shutting down or starting up, connection exceptions.
        "25P03" | "57P01" | "57P02" | "57P03" | "57P05" => ErrorClass::Connection,
        _ if code.starts_with("08") => ErrorClass::Connection,
        _ => ErrorClass::Other,
    }
}

/// Classifies an SQLite result code. Source: SQLite documentation, *Result and Error Codes*.
fn classify_sqlite(code: i32, message: &str) -> ErrorClass {
    match (code & 0xff, code) {
        (5 | 6, _) => ErrorClass::LockWait,
        (_, 2067 | 1555) => ErrorClass::Unique(
            message.rsplit_once("UNIQUE constraint failed: ").map_or("", |(_, columns)| columns).to_owned(),
        ),
        // Read-only, disk full, cannot open.
        (8 | 13 | 14, _) => ErrorClass::Unavailable,
        // An I/O error, perhaps during a commit.
        (10, _) => ErrorClass::Connection,
        _ => ErrorClass::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_that_mean_run_it_again() {
        assert_eq!(classify_mariadb(1213, ""), ErrorClass::Deadlock);
        assert_eq!(classify_mariadb(1205, ""), ErrorClass::LockWait);
        assert_eq!(classify_mariadb(1020, ""), ErrorClass::Serialization);
        assert_eq!(classify_postgres("40P01", None), ErrorClass::Deadlock);
        assert_eq!(classify_postgres("40001", None), ErrorClass::Serialization);
        for busy in [5, 6, 261, 517, 773] {
            assert_eq!(classify_sqlite(busy, ""), ErrorClass::LockWait, "{busy}");
        }
        assert_eq!(classify_postgres("42601", None), ErrorClass::Other);
        assert_eq!(classify_postgres("57P01", None), ErrorClass::Connection);
        assert_eq!(classify_postgres("08006", None), ErrorClass::Connection);
    }

    #[test]
    fn a_disk_that_takes_no_writes_is_trouble_that_passes() {
        for refused in [8, 13, 14, 1032] {
            let error = DbError::new(classify_sqlite(refused, ""), "");
            assert_eq!(error.class, ErrorClass::Unavailable, "{refused}");
            assert!(error.proves_rollback(), "{refused}: nothing was kept");
        }
        // After a failed write or sync the result is unknown and must be looked up.
        for failed in [10, 778, 1034] {
            let error = DbError::new(classify_sqlite(failed, ""), "");
            assert_eq!(error.class, ErrorClass::Connection, "{failed}");
            assert!(!error.proves_rollback(), "{failed}");
        }
    }

    #[test]
    fn the_constraint_is_named_whatever_the_value_is() {
        let value = "Duplicate entry 'x' for key 'uniq_nodes0uuid'' for key 'uniq_nodes0name'";
        assert_eq!(classify_mariadb(1062, value), ErrorClass::Unique("uniq_nodes0name".into()));
        assert_eq!(
            classify_mariadb(1062, "Duplicate entry '' for key 'nodes.k'"),
            ErrorClass::Unique("k".into())
        );
        let columns = "UNIQUE constraint failed: nodes.name";
        assert_eq!(classify_sqlite(2067, columns), ErrorClass::Unique("nodes.name".into()));
        assert_eq!(
            classify_postgres("23505", Some("uniq_nodes0name")),
            ErrorClass::Unique("uniq_nodes0name".into())
        );
    }
}
