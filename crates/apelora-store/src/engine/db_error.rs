//! Database errors, classified by how the calling code should handle them.

use sqlx::mysql::MySqlDatabaseError;
use sqlx::postgres::PgDatabaseError;

use crate::error::Outage;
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
    /// This database server takes no writes, and nothing was stored. A new connection may reach another one.
    Refusing,
    /// No connection was free, or the database has no room.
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
    /// Why the database takes no writes, if the error shows that.
    pub(crate) outage: Option<Outage>,
    error: Box<dyn std::error::Error + Send + Sync>,
}

impl DbError {
    pub(crate) fn new(class: ErrorClass, error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self { class, outage: None, error: error.into() }
    }

    pub(crate) fn with_outage(self, outage: Option<Outage>) -> Self {
        Self { outage, ..self }
    }

    /// Returns the same error for another transaction that it has ended.
    pub(super) fn duplicate(&self) -> Self {
        Self::new(self.class.clone(), self.error.to_string()).with_outage(self.outage)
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
        DatabaseMessage::new(self.error).with_outage(self.outage)
    }

    /// Whether MySQL refused a schema change because the column or index is there already, or is gone already.
    pub(crate) fn is_change_made(&self) -> bool {
        let Some(sqlx::Error::Database(error)) = self.error.downcast_ref() else { return false };
        error
            .try_downcast_ref::<MySqlDatabaseError>()
            .is_some_and(|it| matches!(it.number(), 1060 | 1061 | 1091))
    }

    /// Whether the same transaction may succeed if it runs again.
    pub(crate) fn is_transient(&self) -> bool {
        self.is_conflict() || self.class == ErrorClass::Timeout || self.ends_connection()
    }

    /// Whether the connection is of no further use.
    pub(crate) fn ends_connection(&self) -> bool {
        matches!(self.class, ErrorClass::Connection | ErrorClass::Refusing)
    }

    /// Whether a concurrent transaction caused the error.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self.class, ErrorClass::Deadlock | ErrorClass::Serialization | ErrorClass::LockWait)
    }

    /// Whether this error, as the answer to a COMMIT, proves that nothing was stored.
    pub(crate) fn proves_rollback(&self) -> bool {
        self.is_conflict() || matches!(self.class, ErrorClass::Refusing | ErrorClass::Unavailable)
    }
}

impl From<sqlx::Error> for DbError {
    fn from(error: sqlx::Error) -> Self {
        let (class, outage) = classify(&error);
        Self { class, outage, error: error.into() }
    }
}

impl From<rusqlite::Error> for DbError {
    fn from(error: rusqlite::Error) -> Self {
        let (code, message) = match error {
            rusqlite::Error::SqliteFailure(cause, message) => {
                (cause.extended_code, message.unwrap_or_else(|| cause.to_string()))
            }
            rusqlite::Error::SqlInputError { error, msg, .. } => (error.extended_code, msg),
            other => return Self::new(ErrorClass::Other, other),
        };
        let text = format!("error returned from database: (code: {code}) {message}");
        Self::new(classify_sqlite(code, &message), text).with_outage(sqlite_outage(code))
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
            | ErrorClass::Refusing
            | ErrorClass::Unavailable => Self::Unavailable(error.into_cause()),
        }
    }
}

/// Converts an error from opening, upgrading or removing the schema, adding advice on how to fix it.
impl From<DbError> for ConnectError {
    fn from(error: DbError) -> Self {
        if let Some(outage) = error.outage {
            return Self::Schema(format!("the database takes no writes: {outage}; {}", outage.remedy()));
        }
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

fn classify(error: &sqlx::Error) -> (ErrorClass, Option<Outage>) {
    match error {
        sqlx::Error::Database(error) => {
            if let Some(error) = error.try_downcast_ref::<MySqlDatabaseError>() {
                (classify_mariadb(error.number(), error.message()), mariadb_outage(error.number()))
            } else if let Some(error) = error.try_downcast_ref::<PgDatabaseError>() {
                (classify_postgres(error.code(), error.constraint()), postgres_outage(error.code()))
            } else {
                (ErrorClass::Other, None)
            }
        }
        // After a protocol error, the connection is unusable.
        sqlx::Error::Io(_) | sqlx::Error::Tls(_) | sqlx::Error::Protocol(_) | sqlx::Error::WorkerCrashed => {
            (ErrorClass::Connection, None)
        }
        sqlx::Error::PoolTimedOut | sqlx::Error::PoolClosed => (ErrorClass::Unavailable, None),
        _ => (ErrorClass::Other, None),
    }
}

fn mariadb_outage(number: u16) -> Option<Outage> {
    match number {
        1047 => Some(Outage::NotInCluster),
        1036 | 1290 | 1836 => Some(Outage::ReadOnly),
        // InnoDB reports a full disk as "The table is full".
        1114 => Some(Outage::DiskFull),
        _ => None,
    }
}

fn postgres_outage(code: &str) -> Option<Outage> {
    match code {
        "25006" => Some(Outage::ReadOnly),
        "53100" => Some(Outage::DiskFull),
        _ => None,
    }
}

fn sqlite_outage(code: i32) -> Option<Outage> {
    match code & 0xff {
        8 => Some(Outage::ReadOnly),
        10 => Some(Outage::DiskError),
        13 => Some(Outage::DiskFull),
        _ => None,
    }
}

/// Classifies an error code of MariaDB, MySQL or ProxySQL. Galera reports conflicts between its nodes as 1213, also on COMMIT.
fn classify_mariadb(number: u16, message: &str) -> ErrorClass {
    match number {
        // 1305 is a missing savepoint: the transaction was rolled back without an error.
        1213 | 1305 => ErrorClass::Deadlock,
        1020 => ErrorClass::Serialization,
        1205 => ErrorClass::LockWait,
        1969 | 3024 => ErrorClass::Timeout,
        1062 => ErrorClass::Unique(mariadb_key(message).to_owned()),
        1366 | 3988 => ErrorClass::Charset,
        // Missing privilege on a database, table or column, or for creating a trigger with binary logging.
        1044 | 1142 | 1143 | 1227 | 1419 => ErrorClass::Forbidden,
        // Shutting down, killed, idle for too long in a transaction, aborted.
        1053 | 1077 | 1152 | 1184 | 1317 | 1927 | 4031 => ErrorClass::Connection,
        // ProxySQL has lost the server, or finds none. It would go on with a session that lacks Apelora's settings.
        2006 | 2013 | 9001 | 9002 | 9004 => ErrorClass::Connection,
        // Galera node not ready; read-only table, server or storage engine.
        1047 | 1036 | 1290 | 1836 => ErrorClass::Refusing,
        // Too many connections, table full.
        1040 | 1203 | 1114 | 1226 => ErrorClass::Unavailable,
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
        // A standby, or `default_transaction_read_only`.
        "25006" => ErrorClass::Refusing,
        // Too many connections, disk full, out of memory.
        "53300" | "53100" | "53200" => ErrorClass::Unavailable,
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
        // Interrupted.
        (9, _) => ErrorClass::Timeout,
        // Read-only. The connection stays so, even after the file has become writable.
        (8, _) => ErrorClass::Refusing,
        // Disk full, cannot open.
        (13 | 14, _) => ErrorClass::Unavailable,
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
        for lost_by_proxysql in [2013, 9001, 9002, 9004] {
            assert_eq!(classify_mariadb(lost_by_proxysql, ""), ErrorClass::Connection);
        }
        assert_eq!(classify_postgres("42601", None), ErrorClass::Other);
        assert_eq!(classify_postgres("57P01", None), ErrorClass::Connection);
        assert_eq!(classify_postgres("08006", None), ErrorClass::Connection);
    }

    #[test]
    fn a_server_that_refuses_is_left_and_has_stored_nothing() {
        let mariadb = [1036, 1047, 1290, 1836].map(|code| (classify_mariadb(code, ""), mariadb_outage(code)));
        let sqlite = [8, 1032].map(|code| (classify_sqlite(code, ""), sqlite_outage(code)));
        let postgres = [(classify_postgres("25006", None), postgres_outage("25006"))];
        for (class, outage) in mariadb.into_iter().chain(sqlite).chain(postgres) {
            let error = DbError::new(class, "").with_outage(outage);
            assert!(error.ends_connection() && error.is_transient() && error.proves_rollback(), "{error:?}");
            assert!(outage.is_some_and(|outage| !outage.is_of_disk()), "{error:?}");
        }
    }

    #[test]
    fn a_client_learns_of_a_full_disk_but_not_the_databases_words() {
        for outage in [mariadb_outage(1114), postgres_outage("53100"), sqlite_outage(13)] {
            let error = DbError::new(ErrorClass::Unavailable, "base/16384").with_outage(outage);
            assert_eq!(
                StoreError::from(error).to_string(),
                "The database is not available at the moment: its disk is full. Please retry"
            );
        }
    }

    #[test]
    fn a_disk_that_takes_no_writes_is_trouble_that_passes() {
        for refused in [13, 14] {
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
