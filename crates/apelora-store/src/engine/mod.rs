//! Database engines: connections, errors, and the SQL that differs between engines.
//!
//! One connection type wraps sqlx for PostgreSQL and MariaDB, and rusqlite for SQLite. Statements come from
//! sea-query, because SQL written by hand would differ in placeholders and quoting. There is no ORM: most
//! requests read a few columns of `nodes`, chosen at run time, some tables must match Ironic's, and the store
//! must control the connection.
//!
//! * A database server aborts a transaction that is idle for 10 s, so a vanished client keeps no node locked.
//! * The migrations' lock is a row that expires by the database's clock, because Galera has no advisory
//!   locks. On SQLite, the whole upgrade is one transaction.
//! * No row is cached, because Ironic or another Apelora may change it at any time.
//! * Strings are equal only if they have the same code points. So no access check confuses the projects `p`
//!   and `P`, and lists have the same order on every engine. Ironic's own tables keep their collation.
//! * Times are truncated to seconds before the write, because MariaDB drops or rounds fractions and the other
//!   engines keep them. The row id breaks ties. Fractions that another service has stored are kept.

pub(crate) mod clock;
mod connection;
mod db_error;
mod dialect;
mod pools;
mod session;
mod sqlite;
mod values;
mod write_watch;

pub(crate) use clock::DbTime;
pub(crate) use connection::{Commit, Conn};
pub(crate) use db_error::{DbError, ErrorClass};
pub(crate) use dialect::{MARIADB_EXACT, MYSQL_EXACT, after_marker};
pub(crate) use pools::{Pools, open, open_for_upgrade};
pub(crate) use values::value;
pub(crate) use write_watch::{WriteState, WriteWatch};

use sea_query::{MysqlQueryBuilder, PostgresQueryBuilder, QueryStatementWriter, SqliteQueryBuilder, Value};

use crate::Engine;

/// An SQL statement and its bind parameters.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Sql {
    pub(crate) text: String,
    pub(crate) values: Vec<Value>,
}

impl Sql {
    /// Creates a statement without bind parameters.
    pub(crate) fn plain(text: impl Into<String>) -> Self {
        Self { text: text.into(), values: Vec::new() }
    }
}

/// A statement that can be built for any engine.
pub(crate) trait IntoSql {
    fn into_sql(self, engine: Engine) -> Sql;
}

impl IntoSql for Sql {
    fn into_sql(self, _engine: Engine) -> Sql {
        self
    }
}

impl<T: QueryStatementWriter> IntoSql for &T {
    fn into_sql(self, engine: Engine) -> Sql {
        let (text, values) = match engine {
            Engine::Sqlite => self.build(SqliteQueryBuilder),
            Engine::Postgres => self.build(PostgresQueryBuilder),
            Engine::MariaDb => self.build(MysqlQueryBuilder),
        };
        Sql { text, values: values.0 }
    }
}
