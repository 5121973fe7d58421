//! The database of one scenario. Tests can lock it and dump its contents.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use apelora_store::{DatabaseUrl, Engine, Store, StoreConfig};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, MySqlConnection, PgConnection, Row as _};
use sqlx::{SqliteConnection, raw_sql};

/// Reads an environment variable. These tests read the environment only through this function.
pub(crate) fn environment(name: &str) -> Option<String> {
    #[expect(
        clippy::disallowed_methods,
        reason = "tests are told so where databases are and how often they run"
    )]
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

static NUMBER: AtomicU64 = AtomicU64::new(0);

/// A temporary test database.
pub(crate) struct Database {
    pub(crate) engine: Engine,
    url: String,
    admin: Option<String>,
    name: String,
}

/// A database lock that the test holds until it calls `release`.
pub(crate) enum DatabaseLock {
    Sqlite(SqliteConnection),
    Postgres(PgConnection),
    MariaDb(MySqlConnection),
}

impl Database {
    /// Creates an empty database. With SQLite, it is a file in `folder`.
    pub(crate) async fn new(engine: Engine, folder: &Path) -> Self {
        let variable = match engine {
            Engine::Sqlite => None,
            Engine::Postgres => Some("APELORA_TEST_POSTGRES_URL"),
            Engine::MariaDb => Some("APELORA_TEST_MARIADB_URL"),
        };
        let admin = variable.map(|variable| {
            environment(variable).unwrap_or_else(|| panic!("{variable} is not set: run scripts/test worker"))
        });
        Self::on_server(engine, folder, admin).await
    }

    /// Creates an empty database.
    ///
    /// `admin` is the URL of the database server. If it is `None`, an SQLite file in `folder` is used.
    pub(crate) async fn on_server(engine: Engine, folder: &Path, admin: Option<String>) -> Self {
        let name = format!("f_{}_{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed));
        let url = match &admin {
            None => format!("sqlite://{}", folder.join("apelora.db").display()),
            Some(admin) => {
                let create = format!("CREATE DATABASE {name}");
                match engine {
                    Engine::Postgres => {
                        execute(&mut PgConnection::connect(admin).await.unwrap(), &create).await;
                    }
                    _ => execute(&mut MySqlConnection::connect(admin).await.unwrap(), &create).await,
                }
                format!("{}/{name}", admin.rsplit_once('/').unwrap().0)
            }
        };
        Self { engine, url, admin, name }
    }

    /// The URL for connecting directly, without the proxy.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// The `HOST:PORT` of the database server. `None` for SQLite.
    pub(crate) fn server(&self) -> Option<&str> {
        self.admin.as_ref()?;
        let (_, rest) = self.url.split_once('@')?;
        rest.split('/').next()
    }

    /// The URL for connecting through the proxy at `address`, without TLS.
    pub(crate) fn proxy_url(&self, address: &str) -> String {
        let plain = if self.engine == Engine::Postgres { "sslmode=disable" } else { "ssl-mode=DISABLED" };
        let user = self.url.split_once('@').unwrap().0;
        format!("{user}@{address}/{}?{plain}", self.name)
    }

    /// Opens a store with a small connection pool that bypasses the proxy.
    pub(crate) async fn store(&self) -> Store {
        let mut config = StoreConfig::new(DatabaseUrl::parse(&self.url).unwrap());
        config.connections = 2;
        Store::upgrade(&config).await.unwrap();
        Store::connect(&config).await.unwrap()
    }

    /// Runs one or more statements.
    pub(crate) async fn execute(&self, statements: &str) {
        match self.engine {
            Engine::Sqlite => {
                let mut conn = SqliteConnection::connect(&format!("{}?mode=rwc", self.url)).await.unwrap();
                execute(&mut conn, statements).await;
                conn.close().await.unwrap();
            }
            Engine::Postgres => {
                execute(&mut PgConnection::connect(&self.url).await.unwrap(), statements).await;
            }
            Engine::MariaDb => {
                execute(&mut MySqlConnection::connect(&self.url).await.unwrap(), statements).await;
            }
        }
    }

    /// Locks the row of the power-off in progress, so that the worker cannot commit its next step. With
    /// SQLite, takes the write lock instead.
    pub(crate) async fn lock_open_record(&self) -> DatabaseLock {
        let row = "SELECT id FROM apelora_fence_record WHERE open_slot = 1 FOR UPDATE";
        match self.engine {
            Engine::Sqlite => self.lock_writes().await,
            Engine::Postgres => {
                let mut conn = PgConnection::connect(&self.url).await.unwrap();
                execute(&mut conn, "BEGIN").await;
                execute(&mut conn, row).await;
                DatabaseLock::Postgres(conn)
            }
            Engine::MariaDb => {
                let mut conn = MySqlConnection::connect(&self.url).await.unwrap();
                execute(&mut conn, "START TRANSACTION").await;
                execute(&mut conn, row).await;
                DatabaseLock::MariaDb(conn)
            }
        }
    }

    /// Takes SQLite's write lock, which blocks all writes by the workers.
    pub(crate) async fn lock_writes(&self) -> DatabaseLock {
        let mut conn = SqliteConnection::connect(&self.url).await.unwrap();
        execute(&mut conn, "PRAGMA busy_timeout = 5000").await;
        while let Err(busy) = (&mut conn).execute("BEGIN IMMEDIATE").await {
            assert!(busy.to_string().contains("locked"), "{busy}");
        }
        DatabaseLock::Sqlite(conn)
    }

    /// Whether SQLite's write lock is free.
    pub(crate) async fn is_writable(&self) -> bool {
        let mut conn = SqliteConnection::connect(&self.url).await.unwrap();
        execute(&mut conn, "PRAGMA busy_timeout = 0").await;
        let taken = (&mut conn).execute("BEGIN IMMEDIATE").await.is_ok();
        conn.close().await.unwrap();
        taken
    }

    /// The text of every column of every row of every table.
    pub(crate) async fn dump(&self) -> String {
        match self.engine {
            Engine::Sqlite => {
                let mut bytes = Vec::new();
                for suffix in ["", "-wal"] {
                    let file = PathBuf::from(format!("{}{suffix}", self.url.trim_start_matches("sqlite://")));
                    bytes.extend(std::fs::read(file).unwrap_or_default());
                }
                assert!(bytes.starts_with(b"SQLite format 3"), "no database");
                String::from_utf8_lossy(&bytes).into_owned()
            }
            Engine::Postgres => {
                let mut conn = PgConnection::connect(&self.url).await.unwrap();
                let tables =
                    "SELECT table_name::text FROM information_schema.tables WHERE table_schema = 'public'";
                let mut all = String::new();
                for table in sqlx::query(tables).fetch_all(&mut conn).await.unwrap() {
                    let table: String = table.get(0);
                    let rows = format!("SELECT t::text FROM {table} t");
                    for row in sqlx::query(AssertSqlSafe(rows)).fetch_all(&mut conn).await.unwrap() {
                        all += &format!("{table}: {}\n", row.get::<String, _>(0));
                    }
                }
                all
            }
            Engine::MariaDb => {
                let mut conn = MySqlConnection::connect(&self.url).await.unwrap();
                let columns = "SELECT table_name, GROUP_CONCAT('COALESCE(CAST(`', column_name, '` AS CHAR), ''NULL'')') \
                               FROM information_schema.columns WHERE table_schema = DATABASE() GROUP BY table_name";
                execute(&mut conn, "SET SESSION group_concat_max_len = 1000000").await;
                let mut all = String::new();
                for found in sqlx::query(columns).fetch_all(&mut conn).await.unwrap() {
                    let table: String = found.try_get_unchecked(0).unwrap();
                    let columns: String = found.try_get_unchecked(1).unwrap();
                    let rows = format!("SELECT CONCAT_WS(' | ', {columns}) FROM {table}");
                    for row in sqlx::query(AssertSqlSafe(rows)).fetch_all(&mut conn).await.unwrap() {
                        all += &format!("{table}: {}\n", row.try_get_unchecked::<String, _>(0).unwrap());
                    }
                }
                all
            }
        }
    }

    /// Drops the database from its server.
    pub(crate) async fn drop(self) {
        let Some(admin) = &self.admin else { return };
        match self.engine {
            Engine::Postgres => {
                let drop = format!("DROP DATABASE {} WITH (FORCE)", self.name);
                execute(&mut PgConnection::connect(admin).await.unwrap(), &drop).await;
            }
            _ => {
                let drop = format!("DROP DATABASE {}", self.name);
                execute(&mut MySqlConnection::connect(admin).await.unwrap(), &drop).await;
            }
        }
    }
}

impl DatabaseLock {
    /// Releases the lock without changing any data.
    pub(crate) async fn release(self) {
        match self {
            Self::Sqlite(mut conn) => {
                execute(&mut conn, "ROLLBACK").await;
                conn.close().await.unwrap();
            }
            // Ignore errors: the server may have closed a connection that was idle in a transaction for too
            // long.
            Self::Postgres(conn) => drop(conn.close().await),
            Self::MariaDb(conn) => drop(conn.close().await),
        }
    }
}

async fn execute<C>(conn: &mut C, statement: &str)
where
    for<'c> &'c mut C: sqlx::Executor<'c>,
{
    let done = raw_sql(AssertSqlSafe(statement.to_owned())).execute(conn).await;
    done.unwrap_or_else(|e| panic!("{statement}: {e}"));
}
