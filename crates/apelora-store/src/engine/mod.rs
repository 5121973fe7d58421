//! Database engines: connections, errors, and the SQL that differs between engines.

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
