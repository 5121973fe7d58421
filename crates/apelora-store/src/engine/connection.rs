//! A database connection that works the same on every engine.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;
use sqlx::pool::PoolConnection;
use sqlx::{AssertSqlSafe, Connection, Executor, MySql, Postgres};

use super::session::IDLE_IN_TRANSACTION_SECS;
use super::sqlite::SqliteConn;
use super::{DbError, ErrorClass, IntoSql, MARIADB_EXACT, MYSQL_EXACT, Sql, WriteWatch, values};
use crate::optional_columns::ColumnCache;
use crate::{Cell, CellKind, Engine, deadline};

/// How long a connection may take to show that it works. A host that has lost power closes none.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) enum DriverConn {
    Sqlite(SqliteConn),
    Postgres(PoolConnection<Postgres>),
    MariaDb(PoolConnection<MySql>),
}

/// Whether a write transaction is committed by itself. Database servers combine commits on their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Commit {
    Own,
    /// On SQLite, the transactions that wait for the writer at the same time are committed as one, so that they wait
    /// for the disk only once. One that fails takes back only its own changes. If one is cancelled, the others
    /// fail with a conflict.
    Shared,
}

/// A statement that begins or ends a transaction. The first two are SQLite's.
#[derive(Debug, Clone, Copy)]
pub(super) enum Control {
    BeginWrite,
    BeginRead,
    Commit,
    Rollback,
}

impl Control {
    pub(super) const fn sql(self) -> &'static str {
        match self {
            Self::BeginWrite => "BEGIN IMMEDIATE",
            Self::BeginRead => "BEGIN",
            Self::Commit => "COMMIT",
            Self::Rollback => "ROLLBACK",
        }
    }
}

/// A connection from a pool.
///
/// It returns to the pool only when it is idle. If it is dropped during a transaction or a statement, for
/// example after a cancellation or timeout, it is closed and the database rolls the transaction back.
pub(crate) struct Conn {
    driver_conn: DriverConn,
    is_mysql: bool,
    /// Timeout of one statement; `None` for schema changes.
    timeout: Option<Duration>,
    is_idle: bool,
    /// Whether [`Self::begin`] has turned MariaDB's autocommit off, and has set its savepoint.
    has_savepoint: bool,
    /// Whether a statement has changed a row. A server that refuses writes still commits other transactions.
    has_written: bool,
    taken_at: Instant,
    columns: Arc<ColumnCache>,
    watch: Arc<WriteWatch>,
}

/// Evaluates the first expression for SQLite, and the second for a database server.
macro_rules! with_driver {
    ($driver_conn:expr, $conn:ident => $sqlite:expr, $($driver:ident =>)? $server:block) => {
        match $driver_conn {
            DriverConn::Sqlite($conn) => $sqlite,
            DriverConn::Postgres($conn) => {
                $(use values::postgres as $driver;)?
                $server
            }
            DriverConn::MariaDb($conn) => {
                $(use values::mariadb as $driver;)?
                $server
            }
        }
    };
}

impl Conn {
    pub(super) fn new(
        driver_conn: DriverConn,
        is_mysql: bool,
        timeout: Option<Duration>,
        columns: Arc<ColumnCache>,
        watch: Arc<WriteWatch>,
    ) -> Self {
        Self {
            driver_conn,
            is_mysql,
            timeout,
            is_idle: true,
            has_savepoint: false,
            has_written: false,
            taken_at: Instant::now(),
            columns,
            watch,
        }
    }

    pub(crate) fn column_cache(&self) -> &ColumnCache {
        &self.columns
    }

    pub(crate) fn engine(&self) -> Engine {
        match self.driver_conn {
            DriverConn::Sqlite(_) => Engine::Sqlite,
            DriverConn::Postgres(_) => Engine::Postgres,
            DriverConn::MariaDb(_) => Engine::MariaDb,
        }
    }

    /// Whether the server is MySQL. Its engine is [`Engine::MariaDb`], whose statements it mostly shares.
    pub(crate) const fn is_mysql(&self) -> bool {
        self.is_mysql
    }

    /// Returns the collation of Apelora's tables on MariaDB or MySQL.
    pub(crate) const fn exact_collation(&self) -> &'static str {
        if self.is_mysql { MYSQL_EXACT } else { MARIADB_EXACT }
    }

    /// Checks that the server answers on this connection.
    pub(super) async fn ping(&mut self) -> Result<(), DbError> {
        let was_idle = self.mark_busy();
        let ping = async {
            match &mut self.driver_conn {
                // A Galera node that is not ready still answers a ping, but refuses this statement.
                DriverConn::MariaDb(conn) => (&mut **conn).execute(sqlx::raw_sql("DO 1")).await.map(drop),
                DriverConn::Postgres(conn) => conn.ping().await,
                DriverConn::Sqlite(_) => Ok(()),
            }
        };
        let result = match tokio::time::timeout(PING_TIMEOUT, ping).await {
            Ok(result) => result.map_err(DbError::from),
            Err(_) => Err(no_answer(PING_TIMEOUT)),
        };
        self.restore_idle(was_idle, result)
    }

    /// Runs a statement and returns the number of rows that it matched.
    pub(crate) fn execute(&mut self, statement: impl IntoSql) -> BoxFuture<'_, Result<u64, DbError>> {
        Box::pin(self.execute_sql(statement.into_sql(self.engine())))
    }

    async fn execute_sql(&mut self, sql: Sql) -> Result<u64, DbError> {
        let was_idle = self.mark_busy();
        let result = with_timeout(self.timeout, async {
            with_driver!(&mut self.driver_conn, conn => conn.execute(sql).await, driver => {
                let query = sqlx::query_with(AssertSqlSafe(sql.text), driver::arguments(sql.values)?);
                Ok((&mut **conn).execute(query).await?.rows_affected())
            })
        })
        .await;
        self.has_written |= matches!(result, Ok(1..));
        self.restore_idle(was_idle, result)
    }

    /// Runs an unprepared statement that has no parameters, such as `BEGIN`, `SET` or a schema change.
    pub(crate) fn run(&mut self, text: impl Into<String>) -> BoxFuture<'_, Result<(), DbError>> {
        Box::pin(self.run_text(text.into()))
    }

    async fn run_text(&mut self, text: String) -> Result<(), DbError> {
        let was_idle = self.mark_busy();
        let result = with_timeout(self.timeout, async {
            with_driver!(&mut self.driver_conn, conn => conn.run(text).await, {
                (&mut **conn).execute(sqlx::raw_sql(AssertSqlSafe(text))).await?;
                Ok(())
            })
        })
        .await;
        self.restore_idle(was_idle, result)
    }

    async fn control(&mut self, control: Control) -> Result<(), DbError> {
        let DriverConn::Sqlite(conn) = &mut self.driver_conn else { return self.run(control.sql()).await };
        let was_idle = std::mem::replace(&mut self.is_idle, false);
        let result = with_timeout(self.timeout, conn.control(control)).await;
        self.restore_idle(was_idle, result)
    }

    /// Runs a query. `kinds` are the types of its columns.
    pub(crate) fn fetch<'a>(
        &'a mut self,
        statement: impl IntoSql,
        kinds: &'a [CellKind],
    ) -> BoxFuture<'a, Result<Vec<Vec<Cell>>, DbError>> {
        let sql = statement.into_sql(self.engine());
        Box::pin(async move { Ok(self.fetch_at_most(sql, kinds, usize::MAX).await?.unwrap_or_default()) })
    }

    /// Like [`Self::fetch`], but returns `None` as soon as the texts of the rows exceed `max_bytes`.
    ///
    /// The connection must then be dropped, because a database server is still sending the rest.
    pub(crate) async fn fetch_at_most(
        &mut self,
        sql: Sql,
        kinds: &[CellKind],
        max_bytes: usize,
    ) -> Result<Option<Vec<Vec<Cell>>>, DbError> {
        let was_idle = self.mark_busy();
        let result = with_timeout(self.timeout, async {
            with_driver!(&mut self.driver_conn, conn => conn.fetch(sql, kinds, max_bytes).await, driver => {
                let query = sqlx::query_with(AssertSqlSafe(sql.text), driver::arguments(sql.values)?);
                let (mut rows, mut cells, mut bytes) = ((&mut **conn).fetch(query), Vec::new(), 0);
                while let Some(row) = rows.try_next().await? {
                    let row = driver::cells(&row, kinds)?;
                    bytes += Cell::text_bytes(&row);
                    if bytes > max_bytes {
                        return Ok(None);
                    }
                    cells.push(row);
                }
                Ok(Some(cells))
            })
        })
        .await;
        let has_unread_rows = matches!(result, Ok(None)) && self.engine() != Engine::Sqlite;
        self.restore_idle(was_idle && !has_unread_rows, result)
    }

    /// Begins a write transaction. On SQLite it takes the file's write lock at once.
    ///
    /// After a conflict with another host, Galera can roll a transaction back without reporting an error. The
    /// remaining statements would then be stored one by one, without the locks. So autocommit is off for the
    /// transaction, and [`Self::commit`] requires a savepoint that any rollback removes.
    pub(crate) async fn begin(&mut self) -> Result<(), DbError> {
        match self.engine() {
            Engine::Sqlite => self.control(Control::BeginWrite).await?,
            Engine::Postgres => self.run("BEGIN ISOLATION LEVEL READ COMMITTED").await?,
            // The session's isolation level is READ COMMITTED.
            Engine::MariaDb => {
                // A connection that fails halfway must not return to the pool.
                (self.is_idle, self.has_savepoint) = (false, true);
                let limit = self.idle_limit();
                self.run(format!("{limit}SET autocommit = 0; START TRANSACTION; SAVEPOINT whole")).await?;
            }
        }
        self.is_idle = false;
        Ok(())
    }

    /// Begins a read transaction on a snapshot of the database.
    pub(crate) async fn begin_snapshot(&mut self) -> Result<(), DbError> {
        match self.engine() {
            // The first read takes the snapshot.
            Engine::Sqlite => self.control(Control::BeginRead).await?,
            Engine::Postgres => self.run("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY").await?,
            Engine::MariaDb => {
                // As in `begin`.
                self.is_idle = false;
                let limit = self.idle_limit();
                self.run(format!("{limit}SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")).await?;
                self.run("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY").await?;
            }
        }
        self.is_idle = false;
        Ok(())
    }

    /// Returns the statement that keeps a frozen process from holding MySQL's locks; nothing for MariaDB.
    ///
    /// MySQL has no timeout for idle transactions. So its timeout for idle connections is short until
    /// [`Self::make_idle`].
    fn idle_limit(&self) -> String {
        if self.is_mysql { format!("SET wait_timeout = {IDLE_IN_TRANSACTION_SECS}; ") } else { String::new() }
    }

    /// Commits. After an error, the connection is closed.
    pub(crate) async fn commit(mut self) -> Result<(), DbError> {
        if self.has_savepoint {
            self.run("RELEASE SAVEPOINT whole").await?;
        }
        self.control(Control::Commit).await?;
        if self.has_written {
            self.watch.committed();
        }
        self.make_idle().await;
        Ok(())
    }

    /// Ends a transaction that has decided to store nothing.
    ///
    /// # Errors
    /// Fails if the transaction has seen the changes of others, with which it would have shared its commit, and these
    /// were not stored. The decision is then void.
    pub(crate) async fn decline(mut self) -> Result<(), DbError> {
        if let DriverConn::Sqlite(conn) = &mut self.driver_conn
            && conn.has_joined()
        {
            conn.undo()?;
            self.has_written = false;
            return self.commit().await;
        }
        self.rollback().await;
        Ok(())
    }

    /// Rolls back. If that fails, the connection is closed, which has the same effect.
    pub(crate) async fn rollback(mut self) {
        if self.control(Control::Rollback).await.is_ok() {
            self.make_idle().await;
        }
    }

    /// Lets the connection return to its pool after a transaction. If that fails, it is closed instead.
    async fn make_idle(mut self) {
        self.is_idle = if self.is_mysql {
            self.run("SET autocommit = 1, wait_timeout = DEFAULT").await.is_ok()
        } else {
            !self.has_savepoint || self.run("SET autocommit = 1").await.is_ok()
        };
    }

    /// Rolls back after `error`. A broken or refusing connection is closed without sending a rollback.
    pub(crate) async fn abandon(self, error: &DbError) {
        if !error.ends_connection() {
            self.rollback().await;
        }
    }

    /// Marks the connection as busy during a statement. Returns whether it was idle.
    fn mark_busy(&mut self) -> bool {
        std::mem::replace(&mut self.is_idle, false)
    }

    /// Undoes [`Self::mark_busy`] after a statement.
    ///
    /// A broken or refusing connection stays marked as busy, so that it is closed when dropped.
    fn restore_idle<T>(&mut self, was_idle: bool, result: Result<T, DbError>) -> Result<T, DbError> {
        if let Err(error) = &result {
            self.watch.failed(error);
        }
        self.is_idle = was_idle && !result.as_ref().is_err_and(DbError::ends_connection);
        result
    }
}

impl Drop for Conn {
    fn drop(&mut self) {
        if !self.is_idle || self.watch.is_retired(self.taken_at) {
            with_driver!(&mut self.driver_conn, conn => conn.close_on_drop(), { conn.close_on_drop() });
        }
    }
}

async fn with_timeout<T>(
    timeout: Option<Duration>,
    work: impl Future<Output = Result<T, DbError>>,
) -> Result<T, DbError> {
    match deadline::cap_timeout(timeout) {
        None => work.await,
        Some(timeout) => {
            tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| Err(no_answer(timeout)))
        }
    }
}

fn no_answer(timeout: Duration) -> DbError {
    DbError::new(ErrorClass::Connection, format!("no answer from the database within {timeout:?}"))
}
