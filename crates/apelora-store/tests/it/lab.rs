//! Creates a database for each test.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use apelora_lab::proxy::Proxy;
use apelora_maintenance::{Authority, Denial, Entry, LockedNode, NewEntry, Operation, Scope, Stamp, plan};
use apelora_store::{
    Cell, ChangeError, ChangedNode, DatabaseUrl, Engine, NodeChange, NodeColumn, NodeKey, NodePage,
    NodePatch, NodeQuery, NodeRow, Store, StoreConfig, StoreError,
};
use sqlx::{AssertSqlSafe, Connection, MySqlConnection, PgConnection, Row, SqliteConnection};
use tempfile::TempDir;
use time::macros::datetime;
use time::{Duration, PrimitiveDateTime};
use uuid::Uuid;

/// The database of one test.
pub struct Lab {
    pub engine: Engine,
    pub config: StoreConfig,
    pub url: String,
    admin: Option<String>,
    name: String,
    _folder: TempDir,
}

/// Reads an environment variable. Tests read the environment nowhere else.
fn env_var(name: &str) -> Option<String> {
    #[expect(clippy::disallowed_methods)]
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Runs a test with a new database on `engine`. The database is deleted if the test passes.
///
/// Panics if `engine` needs a server whose URL is not set.
pub async fn on_engine<F: Future<Output = ()>>(engine: Engine, test: impl FnOnce(SharedLab) -> F) {
    let variable = match engine {
        Engine::Sqlite => None,
        Engine::Postgres => Some("APELORA_TEST_POSTGRES_URL"),
        Engine::MariaDb => Some("APELORA_TEST_MARIADB_URL"),
    };
    let admin = variable.map(|variable| {
        env_var(variable).unwrap_or_else(|| panic!("{variable} is not set: run scripts/test rust"))
    });
    let lab = std::sync::Arc::new(Lab::new(engine, admin).await);
    test(lab.clone()).await;
    lab.remove().await;
}

/// The database of a test, shared between tasks.
pub type SharedLab = std::sync::Arc<Lab>;

impl Lab {
    async fn new(engine: Engine, admin: Option<String>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let name = format!("t_{}_{}", std::process::id(), NEXT_ID.fetch_add(1, Ordering::Relaxed));
        let url = match &admin {
            None => format!("sqlite://{}", folder.path().join("test.db").display()),
            Some(admin) => {
                let (server, _) = admin.rsplit_once('/').unwrap();
                execute(engine, admin, &format!("CREATE DATABASE {name}")).await;
                format!("{server}/{name}")
            }
        };
        let config = StoreConfig::new(DatabaseUrl::parse(&url).unwrap());
        Self { engine, config, url, admin, name, _folder: folder }
    }

    /// Creates an empty SQLite database, which is deleted on drop.
    pub async fn sqlite() -> Self {
        Self::new(Engine::Sqlite, None).await
    }

    /// Creates another empty database on the same engine. The caller must delete it.
    pub async fn sibling(&self) -> Self {
        Self::new(self.engine, self.admin.clone()).await
    }

    pub async fn remove(&self) {
        if let Some(admin) = &self.admin {
            let force = if self.engine == Engine::Postgres { " WITH (FORCE)" } else { "" };
            execute(self.engine, admin, &format!("DROP DATABASE {}{force}", self.name)).await;
        }
    }

    /// Starts a proxy in front of the database server. Also returns the configuration of a store that uses it.
    pub async fn proxy(&self) -> (Proxy, StoreConfig) {
        let (rest, database) = self.url.rsplit_once('/').unwrap();
        let (user, server) = rest.rsplit_once('@').unwrap();
        let proxy = Proxy::start(server).await.unwrap();
        let plain = if self.engine == Engine::Postgres { "sslmode=disable" } else { "ssl-mode=DISABLED" };
        let url = format!("{user}@{}/{database}?{plain}", proxy.address);
        (proxy, StoreConfig::new(DatabaseUrl::parse(&url).unwrap()))
    }

    /// Upgrades the schema, then opens the store.
    pub async fn store(&self) -> Store {
        match &self.admin {
            Some(admin) => crate::template::migrate(admin, &self.url).await,
            None => drop(Store::upgrade(&self.config).await.unwrap()),
        }
        Store::connect(&self.config).await.unwrap()
    }

    /// Runs a statement directly, as another service would.
    pub async fn sql(&self, statement: &str) -> u64 {
        execute(self.engine, &self.url, statement).await
    }

    /// Binds every stored member to the node of the same name, as the BMC map would.
    pub async fn bind_members(&self) {
        self.sql(
            "UPDATE apelora_member SET node_uuid = (SELECT uuid FROM nodes WHERE nodes.name = apelora_member.member)",
        )
        .await;
    }

    /// Returns the first column of every row as text.
    pub async fn texts(&self, query: &str) -> Vec<String> {
        texts(self.engine, &self.url, query).await
    }

    /// Runs an SQL query that returns a single integer.
    pub async fn number(&self, query: &str) -> i64 {
        let as_text = match self.engine {
            Engine::MariaDb => format!("SELECT CAST(({query}) AS CHAR)"),
            _ => format!("SELECT CAST(({query}) AS TEXT)"),
        };
        self.texts(&as_text).await[0].parse().unwrap()
    }
}

async fn execute(engine: Engine, url: &str, statement: &str) -> u64 {
    let sql = sqlx::raw_sql(AssertSqlSafe(statement.to_owned()));
    let result = match engine {
        Engine::Sqlite => {
            let mut conn = SqliteConnection::connect(&format!("{url}?mode=rwc")).await.unwrap();
            let result = sql.execute(&mut conn).await.map(|d| d.rows_affected());
            conn.close().await.unwrap();
            result
        }
        Engine::Postgres => {
            let mut conn = PgConnection::connect(url).await.unwrap();
            let result = sql.execute(&mut conn).await.map(|d| d.rows_affected());
            conn.close().await.unwrap();
            result
        }
        Engine::MariaDb => {
            let mut conn = MySqlConnection::connect(url).await.unwrap();
            let result = sql.execute(&mut conn).await.map(|d| d.rows_affected());
            conn.close().await.unwrap();
            result
        }
    };
    result.unwrap_or_else(|e| panic!("{statement}: {e}"))
}

async fn texts(engine: Engine, url: &str, query: &str) -> Vec<String> {
    macro_rules! texts {
        ($connection:ty) => {{
            let mut conn = <$connection>::connect(url).await.unwrap();
            let rows = sqlx::query(AssertSqlSafe(query.to_owned())).fetch_all(&mut conn).await;
            let rows = rows.unwrap_or_else(|e| panic!("{query}: {e}"));
            let texts = rows
                .iter()
                .map(|row| {
                    let text: Option<String> = row.try_get_unchecked(0).unwrap();
                    text.unwrap_or_else(|| "NULL".to_owned())
                })
                .collect();
            conn.close().await.unwrap();
            texts
        }};
    }
    match engine {
        Engine::Sqlite => texts!(SqliteConnection),
        Engine::Postgres => texts!(PgConnection),
        Engine::MariaDb => texts!(MySqlConnection),
    }
}

/// Resolves `path` relative to `tests/data`, or to `APELORA_TEST_DATA` if that is set.
pub fn data(path: &str) -> PathBuf {
    let folder = env_var("APELORA_TEST_DATA").map(PathBuf::from).unwrap_or_else(|| {
        let mut folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        while !folder.join("Cargo.lock").exists() {
            folder = folder.parent().expect("the workspace's root is above");
        }
        folder.join("tests/data")
    });
    folder.join(path)
}

/// The time of the first change in each test.
pub const START: PrimitiveDateTime = datetime!(2026-11-30 04:00:00);

/// Returns a new id.
pub fn id() -> Uuid {
    let number = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    Uuid::new_v5(&Uuid::NAMESPACE_OID, format!("{}-{number}", std::process::id()).as_bytes())
}

pub fn stamp() -> Stamp {
    stamp_at(START)
}

pub fn stamp_at(at: PrimitiveDateTime) -> Stamp {
    Stamp { change: id(), entry: id(), at, host: "lab".to_owned() }
}

pub fn stamp_after(secs: i64) -> Stamp {
    stamp_at(START + Duration::seconds(secs))
}

pub fn system() -> Authority {
    authority(Scope::System, "operator", "")
}

pub fn authority(scope: Scope, user: &str, project: &str) -> Authority {
    Authority { scope: Some(scope), user: user.to_owned(), name: None, project: project.to_owned() }
}

pub fn add(entry_type: &str, reason: Option<&str>) -> Operation {
    Operation::Add(NewEntry {
        entry_type: entry_type.to_owned(),
        reason: reason.map(str::to_owned),
        ..NewEntry::default()
    })
}

pub fn set(reason: &str) -> Operation {
    Operation::Set { reason: Some(reason.to_owned()) }
}

pub fn by_uuid(uuid: &str) -> NodeKey {
    NodeKey::Uuid(uuid.to_owned())
}

/// Creates a node called `name`. Returns its uuid, which depends only on the name.
pub async fn make_node(store: &Store, name: &str) -> String {
    make_node_with(store, name, NodePatch::new()).await
}

pub async fn make_node_with(store: &Store, name: &str, fields: NodePatch) -> String {
    let uuid = if name.is_empty() { id() } else { Uuid::new_v5(&Uuid::NAMESPACE_OID, name.as_bytes()) };
    let uuid = uuid.to_string();
    let mut fields = fields;
    fields.set(NodeColumn::Uuid, uuid.as_str());
    fields.set(NodeColumn::Name, Cell::opt_text((!name.is_empty()).then_some(name)));
    fields.set(NodeColumn::Driver, "fake-hardware");
    store.create_node(&stamp(), fields, None).await.unwrap();
    uuid
}

/// Runs an operation on a node, with a policy that allows everything.
pub async fn operate(
    store: &Store,
    uuid: &str,
    operation: &Operation,
    actor: &Authority,
    stamp: &Stamp,
) -> Result<ChangedNode, ChangeError<Denial>> {
    store
        .change_node(&by_uuid(uuid), stamp, |locked| {
            plan(operation, &locked.node, actor, &mut |_| true, stamp).map(NodeChange::from)
        })
        .await
}

/// Checks the invariants of a node and its entries.
pub fn assert_invariants(node: &LockedNode) {
    let LockedNode { node, entries, .. } = node;
    assert_eq!(node.maintenance, !entries.is_empty(), "{node:?} {entries:?}");
    assert_eq!(node.maintenance_reason, apelora_maintenance::combined_reason(entries), "{node:?}");
    let mut sorted = entries.clone();
    sorted.sort_by_key(|e: &Entry| e.asserted_at);
    assert_eq!(&sorted, entries);
}

/// The table `t` with the column `i`, which counts from 1. MariaDB and MySQL both understand it.
pub fn numbers(last: impl std::fmt::Display) -> String {
    format!("JSON_TABLE(CONCAT('[', REPEAT('0,', {last} - 1), '0]'), '$[*]' COLUMNS (i FOR ORDINALITY)) AS t")
}

/// MySQL's plan also says when it does not sort, and has one line for each item of a list.
pub fn as_mariadb(plan: &str) -> String {
    if !plan.contains("\"using_filesort\"") {
        return plan.to_owned();
    }
    let plan = plan.replace("\"using_filesort\": false", "");
    plan.split_whitespace().collect::<Vec<_>>().join(" ").replace("[ ", "[").replace(" ]", "]")
}

/// Reads a page of nodes into memory, whatever it weighs.
pub(crate) async fn read_nodes(store: &Store, query: &NodeQuery) -> Result<Vec<NodeRow>, StoreError> {
    let mut parts = match store.node_page(query).await? {
        NodePage::Whole(rows) => return Ok(rows),
        NodePage::InParts(parts) => parts,
    };
    let mut rows = Vec::new();
    while let Some(part) = parts.next_part().await? {
        rows.extend(part);
    }
    Ok(rows)
}
