//! Connection pools, and the settings of each connection.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use sqlx::mysql::MySqlConnectOptions;
use sqlx::pool::PoolOptions;
use sqlx::postgres::PgConnectOptions;
use sqlx::{
    AssertSqlSafe, ConnectOptions, Connection, Database, Executor, MySqlConnection, MySqlPool, PgPool,
};

use super::connection::DriverConn;
use super::session::{MySqlServer, SessionSettings};
use super::sqlite::{READERS, SqliteDatabase};
use super::{Commit, Conn, DbError, ErrorClass, Sql, WriteWatch};
use crate::optional_columns::ColumnCache;
use crate::{ConnectError, Engine, SchemaMarker, StoreConfig, deadline};

/// How many connections may fail their ping before the request for one fails.
const MAX_TESTS: u32 = 3;
/// Maximum number of connections for stale reads from a Galera node that has lost quorum.
const LAST_KNOWN_CONNECTIONS: u32 = 2;

/// The connection pools of one database.
#[derive(Debug, Clone)]
pub(crate) struct Pools {
    drivers: Drivers,
    server: MySqlServer,
    columns: Arc<ColumnCache>,
    watch: Arc<WriteWatch>,
    /// The time limit for finding a connection that passes a test. `None` if connections are not tested here.
    test_within: Option<Duration>,
}

#[derive(Debug, Clone)]
enum Drivers {
    Sqlite(SqliteDatabase),
    Postgres(PgPool),
    MariaDb(MySqlPool),
}

impl Pools {
    /// Returns other pools for the same database.
    fn with_drivers(&self, drivers: Drivers) -> Self {
        Self {
            drivers,
            server: self.server,
            columns: Arc::clone(&self.columns),
            watch: Arc::clone(&self.watch),
            test_within: None,
        }
    }

    fn conn(&self, driver_conn: DriverConn, timeout: Option<Duration>) -> Conn {
        Conn::new(
            driver_conn,
            self.server.is_mysql,
            timeout,
            Arc::clone(&self.columns),
            Arc::clone(&self.watch),
        )
    }

    pub(crate) fn watch(&self) -> &WriteWatch {
        &self.watch
    }

    /// Whether the server behind a `mysql://` URL is MySQL.
    pub(crate) const fn is_mysql(&self) -> bool {
        self.server.is_mysql
    }

    pub(crate) fn engine(&self) -> Engine {
        match &self.drivers {
            Drivers::Sqlite(_) => Engine::Sqlite,
            Drivers::Postgres(_) => Engine::Postgres,
            Drivers::MariaDb(_) => Engine::MariaDb,
        }
    }

    /// Returns how many reads can run at once.
    pub(crate) fn max_readers(&self) -> u32 {
        match &self.drivers {
            Drivers::Sqlite(_) => READERS,
            Drivers::Postgres(pool) => pool.options().get_max_connections(),
            Drivers::MariaDb(pool) => pool.options().get_max_connections(),
        }
    }

    /// Takes a connection for reads.
    pub(crate) fn reader(&self, timeout: Option<Duration>) -> BoxFuture<'_, Result<Conn, DbError>> {
        Box::pin(acquire_before_deadline(self.acquire_reader(timeout)))
    }

    async fn acquire_reader(&self, timeout: Option<Duration>) -> Result<Conn, DbError> {
        let Some(limit) = self.test_within else { return self.acquire_untested(timeout).await };
        let tested = async {
            let mut tests = 0;
            loop {
                if self.watch.take_retirement() {
                    self.drop_idle();
                }
                let mut conn = self.acquire_untested(timeout).await?;
                let Err(error) = conn.ping().await else { return Ok(conn) };
                // The other connections lead to the same server.
                self.watch.retire_connections();
                tests += 1;
                if tests == MAX_TESTS {
                    return Err(error);
                }
            }
        };
        tokio::time::timeout(limit, tested).await.unwrap_or_else(|_| Err(sqlx::Error::PoolTimedOut.into()))
    }

    /// Drops the idle connections to a database server without an orderly close, because it may be silent.
    fn drop_idle(&self) {
        fn drain<DB: Database>(pool: &sqlx::Pool<DB>) {
            while let Some(conn) = pool.try_acquire() {
                drop(conn.detach());
            }
        }
        match &self.drivers {
            Drivers::Sqlite(_) => {}
            Drivers::Postgres(pool) => drain(pool),
            Drivers::MariaDb(pool) => drain(pool),
        }
    }

    async fn acquire_untested(&self, timeout: Option<Duration>) -> Result<Conn, DbError> {
        self.clear_tls_cache();
        let driver_conn = match &self.drivers {
            Drivers::Sqlite(database) => DriverConn::Sqlite(database.reader().await?),
            // These futures have several kilobytes, which every future around them would copy.
            Drivers::Postgres(pool) => DriverConn::Postgres(Box::pin(pool.acquire()).await?),
            Drivers::MariaDb(pool) => DriverConn::MariaDb(Box::pin(pool.acquire()).await?),
        };
        Ok(self.conn(driver_conn, timeout))
    }

    /// Makes the next new connection read the CA file and the client certificate again, which may have been renewed.
    ///
    /// sqlx caches them in the connect options until a TLS option is set.
    fn clear_tls_cache(&self) {
        match &self.drivers {
            Drivers::Sqlite(_) => {}
            Drivers::Postgres(pool) => {
                let options = pool.connect_options();
                pool.set_connect_options((*options).clone().ssl_mode(options.get_ssl_mode()));
            }
            Drivers::MariaDb(pool) => {
                let options = pool.connect_options();
                pool.set_connect_options((*options).clone().ssl_mode(options.get_ssl_mode()));
            }
        }
    }

    /// Takes a connection for writes.
    pub(crate) fn writer(&self, timeout: Option<Duration>) -> BoxFuture<'_, Result<Conn, DbError>> {
        self.writer_for(Commit::Own, timeout)
    }

    /// Takes a connection for one write transaction, which ends with the given kind of commit.
    pub(crate) fn writer_for(
        &self,
        commit: Commit,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, Result<Conn, DbError>> {
        Box::pin(async move {
            let Drivers::Sqlite(database) = &self.drivers else { return self.reader(timeout).await };
            if self.watch.take_retirement() {
                database.release_file().await;
            }
            let conn = acquire_before_deadline(async {
                loop {
                    // A failed commit of earlier transactions closes the connection.
                    if let Some(conn) = database.writer().await?.prepare_for(commit).await {
                        return Ok(conn);
                    }
                }
            });
            Ok(self.conn(DriverConn::Sqlite(conn.await?), timeout))
        })
    }

    /// Creates a one-connection pool for renewing the leader lease.
    ///
    /// Other statements do not use it, so they cannot delay a renewal. `timeout` applies to connecting, to
    /// each statement and to each lock wait.
    ///
    /// On SQLite, returns the existing pools, because a second write connection would only compete for the
    /// file lock.
    pub(crate) fn renewal_pool(&self, timeout: Duration) -> Self {
        let session = SessionSettings { statement: timeout, lock: timeout, last_known: false };
        match &self.drivers {
            Drivers::Sqlite(_) => self.clone(),
            Drivers::Postgres(pool) => {
                let options = with_session::<sqlx::Postgres>(persistent_pool(1, timeout), session.postgres());
                self.with_drivers(Drivers::Postgres(
                    options.connect_lazy_with((*pool.connect_options()).clone()),
                ))
            }
            Drivers::MariaDb(pool) => {
                let options =
                    with_session::<sqlx::MySql>(persistent_pool(1, timeout), session.mariadb(self.server));
                self.with_drivers(Drivers::MariaDb(
                    options.connect_lazy_with((*pool.connect_options()).clone()),
                ))
            }
        }
    }

    /// Whether the database is a Galera cluster.
    pub(crate) const fn is_replicated(&self) -> bool {
        self.server.is_replicated
    }

    /// Creates a pool for stale reads from a Galera node that has lost quorum. `None` unless the server can
    /// be such a node.
    ///
    /// `statement` is the timeout of a statement.
    pub(crate) fn last_known(&self, statement: Duration) -> Option<Self> {
        let Drivers::MariaDb(pool) = &self.drivers else { return None };
        if !self.server.has_galera {
            return None;
        }
        let session = SessionSettings { last_known: true, ..SessionSettings::new(statement) };
        let options = PoolOptions::<sqlx::MySql>::new()
            .max_connections(LAST_KNOWN_CONNECTIONS)
            .acquire_timeout(pool.options().get_acquire_timeout());
        let options = with_session(options, session.mariadb(self.server));
        Some(
            self.with_drivers(Drivers::MariaDb(options.connect_lazy_with((*pool.connect_options()).clone()))),
        )
    }

    /// Returns the number of open connections and of idle ones.
    pub(crate) fn usage(&self) -> (u32, u32) {
        let (open, idle) = match &self.drivers {
            Drivers::Sqlite(database) => database.usage(),
            Drivers::Postgres(pool) => (pool.size(), pool.num_idle()),
            Drivers::MariaDb(pool) => (pool.size(), pool.num_idle()),
        };
        (open, u32::try_from(idle).unwrap_or(u32::MAX))
    }

    /// Awaits `work`, then closes all connections, even if `work` failed.
    pub(crate) async fn close_after<T>(&self, work: impl Future<Output = T>) -> T {
        let output = work.await;
        self.close().await;
        output
    }

    /// Closes all connections.
    pub(crate) async fn close(&self) {
        match &self.drivers {
            Drivers::Sqlite(database) => database.close().await,
            Drivers::Postgres(pool) => pool.close().await,
            Drivers::MariaDb(pool) => pool.close().await,
        }
    }
}

/// Awaits `work`, which acquires a connection, but fails if the request's deadline passes first.
async fn acquire_before_deadline<T>(work: impl Future<Output = Result<T, DbError>>) -> Result<T, DbError> {
    match deadline::current() {
        None => work.await,
        Some(deadline) => tokio::time::timeout_at(deadline, work)
            .await
            .unwrap_or_else(|_| Err(DbError::new(ErrorClass::Unavailable, "no connection was free in time"))),
    }
}

/// Opens the database for normal operation.
pub(crate) async fn open(config: &StoreConfig) -> Result<Pools, ConnectError> {
    open_pools(config, config.statement_timeout).await
}

/// Opens the database for a schema upgrade.
///
/// There is no statement timeout, because altering Ironic's existing tables can be slow.
pub(crate) async fn open_for_upgrade(config: &StoreConfig) -> Result<Pools, ConnectError> {
    let config = StoreConfig { connections: 2, ..config.clone() };
    open_pools(&config, Duration::ZERO).await
}

/// Opens the database, unless it is an SQLite file that has lost its schema.
async fn open_pools(config: &StoreConfig, statement: Duration) -> Result<Pools, ConnectError> {
    let Some(marker) = SchemaMarker::of_url(&config.url).filter(SchemaMarker::is_set) else {
        return connect_pools(config, statement).await;
    };
    marker.check()?;
    let pools = connect_pools(config, statement).await?;
    // Another program may have opened the emptied file, which gives it a first page.
    let query = "SELECT name FROM sqlite_master WHERE name IN ('apelora_migration', 'alembic_version')";
    let tables = async { pools.writer(None).await?.fetch_texts(Sql::plain(query)).await };
    let error = match tables.await {
        Ok(tables) if tables.is_empty() => marker.loss_error("is empty"),
        Ok(_) => return Ok(pools),
        Err(error) => error.into(),
    };
    pools.close().await;
    Err(error)
}

async fn connect_pools(config: &StoreConfig, statement: Duration) -> Result<Pools, ConnectError> {
    let url = config.url.expose();
    config.url.warn_of_ignored_parameters();
    let mut server = MySqlServer::default();
    let drivers = match config.url.engine() {
        Engine::Sqlite => Drivers::Sqlite(SqliteDatabase::open(config).await?),
        Engine::Postgres => {
            let options = PgConnectOptions::from_str(url)
                .map_err(|_| ConnectError::Url("it is not a valid postgresql:// URL".to_owned()))?
                .application_name("apelora")
                // PgBouncer refuses this start-up parameter. It only affects floats in text form.
                .extra_float_digits(None)
                .disable_statement_logging();
            let session = SessionSettings::new(statement).postgres();
            try_server(config, async {
                let mut conn = options.connect().await?;
                conn.execute(sqlx::raw_sql(AssertSqlSafe(session.clone()))).await?;
                hang_up(conn).await;
                Ok(())
            })
            .await?;
            Drivers::Postgres(with_session(server_pool(config), session).connect_lazy_with(options))
        }
        Engine::MariaDb => {
            let options = MySqlConnectOptions::from_str(url)
                .map_err(|_| ConnectError::Url("it is not a valid mysql:// URL".to_owned()))?
                .disable_statement_logging();
            let session = SessionSettings::new(statement);
            server = try_server(config, try_session(&options, session)).await?.map_err(|version| {
                ConnectError::Schema(format!(
                    "the database {} is served by MySQL {}. Apelora needs MySQL 8.0.17 or newer, or MariaDB",
                    config.url,
                    version.escape_debug()
                ))
            })?;
            let session = session.mariadb(server);
            Drivers::MariaDb(with_session(server_pool(config), session).connect_lazy_with(options))
        }
    };
    let test_within = (config.url.engine() != Engine::Sqlite).then_some(config.acquire_timeout);
    Ok(Pools { drivers, server, columns: Arc::default(), watch: Arc::default(), test_within })
}

/// Finds out which server answers, and tries its session's settings. The inner error is a version that is too old.
async fn try_session(
    options: &MySqlConnectOptions,
    session: SessionSettings,
) -> sqlx::Result<Result<MySqlServer, String>> {
    let mut conn: MySqlConnection = options.connect().await?;
    // ProxySQL 3.0.4 answers this itself unless the column has a name.
    let row = conn.fetch_one(sqlx::raw_sql("SELECT @@version AS served_by")).await?;
    let version: String = sqlx::Row::try_get_unchecked(&row, 0)?;
    let galera = conn.fetch_optional(sqlx::raw_sql("SHOW VARIABLES LIKE 'wsrep_on'")).await?;
    let galera: Option<String> = galera.map(|row| sqlx::Row::try_get_unchecked(&row, 1)).transpose()?;
    let is_replicated = galera.as_deref() == Some("ON");
    let server =
        MySqlServer::new(&version, galera.is_some()).map(|server| MySqlServer { is_replicated, ..server });
    if let Some(server) = server {
        conn.execute(sqlx::raw_sql(AssertSqlSafe(session.mariadb(server)))).await?;
    }
    hang_up(conn).await;
    Ok(server.ok_or(version))
}

/// Closes a connection to a server that has answered.
///
/// The server may close its end before TLS has sent its last message. On a Unix socket, where MariaDB 11.4 and
/// later offer TLS, that gives a broken pipe, which says nothing about the server.
async fn hang_up(conn: impl Connection) {
    let _ = conn.close().await;
}

fn with_session<DB>(options: PoolOptions<DB>, session: String) -> PoolOptions<DB>
where
    DB: Database,
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    options.after_connect(move |conn, _| {
        let session = session.clone();
        Box::pin(async move { conn.execute(sqlx::raw_sql(AssertSqlSafe(session))).await.map(drop) })
    })
}

/// Returns the options of a pool that keeps its connections open and does not test them before use.
fn persistent_pool<DB: Database>(connections: u32, acquire_timeout: Duration) -> PoolOptions<DB> {
    PoolOptions::new()
        .max_connections(connections)
        .acquire_timeout(acquire_timeout)
        .test_before_acquire(false)
        .idle_timeout(None)
        .max_lifetime(None)
}

/// Returns the options of the main pool for a database server. [`Pools::reader`] tests its connections.
fn server_pool<DB: Database>(config: &StoreConfig) -> PoolOptions<DB> {
    PoolOptions::new()
        .max_connections(config.connections)
        .acquire_timeout(config.acquire_timeout)
        .test_before_acquire(false)
}

/// Runs `attempt`, which makes a test connection outside the pool.
///
/// A failed test connection gives the real error, whereas a pool would only report a timeout.
async fn try_server<T>(
    config: &StoreConfig,
    attempt: impl Future<Output = sqlx::Result<T>>,
) -> Result<T, ConnectError> {
    let hint = || {
        let server = match config.url.engine() {
            Engine::MariaDb => "MariaDB or MySQL".to_owned(),
            engine => engine.to_string(),
        };
        format!("check that {server} is running there and that user, password and database are right")
    };
    tokio::time::timeout(config.acquire_timeout, attempt)
        .await
        .map_err(|_| config.unreachable(hint(), format!("no answer within {:?}", config.acquire_timeout)))?
        .map_err(|error| config.unreachable(specific_hint(config, &error).unwrap_or_else(hint), error))
}

/// Whether a new connection has met a Galera node that is not ready, or whose causal read has timed out.
fn lacks_quorum(error: &(dyn sqlx::error::DatabaseError + 'static)) -> bool {
    error
        .try_downcast_ref::<sqlx::mysql::MySqlDatabaseError>()
        .is_some_and(|it| matches!(it.number(), 1047 | 1205))
}

/// Says what to check without quorum, if the server's certificate was refused, or a file in the URL cannot be read.
fn specific_hint(config: &StoreConfig, error: &sqlx::Error) -> Option<String> {
    use std::io::ErrorKind::{InvalidData, NotFound, PermissionDenied};
    let names_file = ["ssl-ca=", "ssl-cert="].iter().any(|name| config.url.expose().contains(name));
    let hint = match error {
        sqlx::Error::Database(cause) if lacks_quorum(&**cause) => "check that its Galera cluster has quorum",
        sqlx::Error::Io(cause) if names_file && matches!(cause.kind(), NotFound | PermissionDenied) => {
            "check that this user can read the certificate files that the URL names, on this host or in this container"
        }
        sqlx::Error::Io(cause) if cause.kind() != InvalidData => return None,
        sqlx::Error::Io(_) | sqlx::Error::Tls(_) => {
            "the URL demands TLS, and an authority that it names is checked. Name the authority that signed the server's \
             certificate, and a host that the certificate is valid for"
        }
        _ => return None,
    };
    Some(hint.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Sql;
    use crate::{Cell, CellKind, DatabaseUrl};

    async fn pragma(conn: &mut Conn, name: &str, kind: CellKind) -> Cell {
        let sql = Sql::plain(format!("SELECT * FROM pragma_{name}"));
        conn.fetch(sql, &[kind]).await.unwrap().remove(0).remove(0)
    }

    #[tokio::test]
    async fn a_sqlite_writer_waits_for_the_disk_and_a_reader_cannot_write() {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("sqlite://{}", dir.path().join("a.db").display());
        let pools = open(&StoreConfig::new(DatabaseUrl::parse(&url).unwrap())).await.unwrap();
        let mut writer = pools.writer(None).await.unwrap();
        assert_eq!(pragma(&mut writer, "journal_mode", CellKind::Text).await, Cell::from("wal"));
        assert_eq!(pragma(&mut writer, "synchronous", CellKind::Int).await, Cell::Int(2));
        assert_eq!(pragma(&mut writer, "foreign_keys", CellKind::Int).await, Cell::Int(1));
        let mut reader = pools.reader(None).await.unwrap();
        let refused = reader.execute(Sql::plain("CREATE TABLE t (a INTEGER)")).await.unwrap_err();
        assert!(refused.to_string().contains("readonly"), "{refused}");
    }
}
