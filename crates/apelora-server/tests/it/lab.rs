//! Starts servers for tests, each with its own database.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use apelora_server::{ClockAndIds, Server, ServerConfig};
use apelora_store::{DatabaseUrl, Engine, Store, StoreConfig};
use serde_json::Value;
use sqlx::{Connection, MySqlConnection, PgConnection, SqliteConnection};
use time::macros::datetime;
use time::{Duration, PrimitiveDateTime};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::client::{self, HttpResponse};

/// The host name of every test server. It matches the name in the Ironic recordings.
pub(crate) const HOST: &str = "lab-conductor";

/// An Apelora server with its own database.
pub(crate) struct Lab {
    pub(crate) address: SocketAddr,
    pub(crate) store: Store,
    url: String,
    stop: Option<oneshot::Sender<()>>,
    serving: JoinHandle<()>,
    _folder: Option<tempfile::TempDir>,
}

/// Runs a test with a new server on `engine`. The test also receives the engine's name.
///
/// Panics if `engine` needs a database server whose URL is not set.
pub(crate) async fn on_engine(engine: Engine, test: impl AsyncFnOnce(&str, Lab)) {
    let admin_url = |variable| {
        env_var(variable).unwrap_or_else(|| panic!("{variable} is not set: run scripts/test rust"))
    };
    let (name, lab) = match engine {
        Engine::Sqlite => ("SQLite", Lab::sqlite().await),
        Engine::Postgres => ("PostgreSQL", Lab::on_server(&admin_url("APELORA_TEST_POSTGRES_URL")).await),
        Engine::MariaDb => ("MariaDB", Lab::on_server(&admin_url("APELORA_TEST_MARIADB_URL")).await),
    };
    test(name, lab).await;
}

/// Reads an environment variable. Tests read the environment nowhere else.
pub(crate) fn env_var(name: &str) -> Option<String> {
    #[expect(clippy::disallowed_methods, reason = "the one place where these tests read the environment")]
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns a clock that advances by one second on every read, and a generator of unique ids.
pub(crate) fn clock_and_ids() -> ClockAndIds {
    let ticks = AtomicU64::new(0);
    let now = move || -> PrimitiveDateTime {
        let ticks = i64::try_from(ticks.fetch_add(1, Ordering::Relaxed)).unwrap();
        datetime!(2026-07-01 09:00:00) + Duration::seconds(ticks)
    };
    ClockAndIds::new(now, new_id)
}

/// Returns a unique id.
pub(crate) fn new_id() -> Uuid {
    #[expect(clippy::disallowed_methods, reason = "the one place where these tests make ids")]
    Uuid::new_v4()
}

pub(crate) async fn sqlite_store(path: &Path) -> Store {
    let url = DatabaseUrl::parse(&format!("sqlite://{}", path.display())).unwrap();
    Store::connect(&StoreConfig::new(url)).await.unwrap()
}

impl Lab {
    /// Starts a server on SQLite with the default configuration.
    pub(crate) async fn sqlite() -> Self {
        Self::configured(|_| {}).await
    }

    /// Starts a server on SQLite with a custom configuration.
    pub(crate) async fn configured(change: impl FnOnce(&mut ServerConfig)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.db");
        let store = sqlite_store(&path).await;
        let mut lab = Self::start("127.0.0.1:0".parse().unwrap(), store, change).await;
        lab.url = format!("sqlite://{}", path.display());
        lab._folder = Some(folder);
        lab
    }

    /// Starts an Apelora server with a new database. `admin` is the database server's URL.
    async fn on_server(admin: &str) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let name = format!("server_{}_{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        execute(admin, &format!("CREATE DATABASE {name}")).await;
        let (base, _) = admin.rsplit_once('/').expect("the URL of a test server ends with a database");
        let url = format!("{base}/{name}");
        let config = StoreConfig::new(DatabaseUrl::parse(&url).unwrap());
        crate::template::migrate(admin, &url).await;
        let store = Store::connect(&config).await.unwrap();
        let mut lab = Self::start("127.0.0.1:0".parse().unwrap(), store, |_| {}).await;
        lab.url = url;
        lab
    }

    /// Runs SQL directly on the database, as another service would.
    pub(crate) async fn sql(&self, statement: &str) {
        execute(&self.url, statement).await;
    }

    /// Deletes a node and its history directly in the database.
    pub(crate) async fn delete_as_ironic(&self, uuid: &str) {
        let node = format!("FROM nodes WHERE uuid = '{uuid}'");
        self.sql(&format!("DELETE FROM node_history WHERE node_id IN (SELECT id {node})")).await;
        self.sql(&format!("DELETE {node}")).await;
    }

    pub(crate) async fn start(
        listen: SocketAddr,
        store: Store,
        change: impl FnOnce(&mut ServerConfig),
    ) -> Self {
        Self::start_with(listen, store, clock_and_ids(), change).await
    }

    pub(crate) async fn start_with(
        listen: SocketAddr,
        store: Store,
        clock_and_ids: ClockAndIds,
        change: impl FnOnce(&mut ServerConfig),
    ) -> Self {
        let mut config = ServerConfig::new(listen, HOST);
        change(&mut config);
        let server = Server::bind(config, store.clone(), clock_and_ids).await.unwrap();
        let address = server.address();
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn(server.serve(async {
            let _ = stopped.await;
        }));
        Self { address, store, url: String::new(), stop: Some(stop), serving, _folder: None }
    }

    /// Stops the server and waits for it to exit.
    pub(crate) async fn stop(mut self) {
        drop(self.stop.take());
        self.serving.await.unwrap();
    }

    /// Sends a request at the microversion `version`, with an optional JSON body.
    pub(crate) async fn call_at(
        &self,
        version: &str,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> HttpResponse {
        let body = body.map(|b| b.to_string());
        let mut headers = vec![("X-OpenStack-Ironic-API-Version", version), ("Accept", "application/json")];
        if body.is_some() {
            headers.push(("Content-Type", "application/json"));
        }
        client::send(self.address, method, path, &headers, body.as_deref().map(str::as_bytes)).await
    }

    /// Sends a request at the highest microversion.
    pub(crate) async fn call(&self, method: &str, path: &str, body: Option<Value>) -> HttpResponse {
        self.call_at("latest", method, path, body).await
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        self.call("GET", path, None).await.expect(200).json()
    }

    /// Creates a node called `name` and returns its uuid.
    pub(crate) async fn node(&self, name: &str) -> String {
        let body = serde_json::json!({"driver": "fake-hardware", "name": name});
        let node = self.call("POST", "/v1/nodes", Some(body)).await.expect(201).json();
        node["uuid"].as_str().unwrap().to_owned()
    }

    /// Binds a stored member to a node, as the BMC map would.
    pub(crate) async fn bind(&self, member: &str, node: &str) {
        self.sql(&format!("UPDATE apelora_member SET node_uuid = '{node}' WHERE member = '{member}'")).await;
    }

    /// Creates a maintenance entry and returns its uuid.
    pub(crate) async fn entry(&self, node: &str, entry_type: &str, reason: &str) -> String {
        let body = serde_json::json!({"type": entry_type, "reason": reason});
        let path = format!("/v1/nodes/{node}/maintenance");
        let entry = self.call("POST", &path, Some(body)).await.expect(201).json();
        entry["uuid"].as_str().unwrap().to_owned()
    }
}

/// Runs a statement directly on the database at `url`, bypassing the server and its store.
pub(crate) async fn execute(url: &str, statement: &str) {
    let sql = sqlx::raw_sql(sqlx::AssertSqlSafe(statement.to_owned()));
    let result = if url.starts_with("sqlite") {
        let mut conn = SqliteConnection::connect(url).await.unwrap();
        let result = sql.execute(&mut conn).await.map(drop);
        conn.close().await.unwrap();
        result
    } else if url.starts_with("postgres") {
        let mut conn = PgConnection::connect(url).await.unwrap();
        let result = sql.execute(&mut conn).await.map(drop);
        conn.close().await.unwrap();
        result
    } else {
        let mut conn = MySqlConnection::connect(&url.replacen("mariadb:", "mysql:", 1)).await.unwrap();
        let result = sql.execute(&mut conn).await.map(drop);
        conn.close().await.unwrap();
        result
    };
    result.unwrap_or_else(|e| panic!("{statement}: {e}"));
}

/// The root of the repository.
pub(crate) fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().find(|p| p.join("Cargo.lock").exists()).unwrap().to_owned()
}
