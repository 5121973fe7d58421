//! The list of migrations, and the schema version of a database.

use sea_query::{Expr, ExprTrait, Query};

use super::table_sql::create_tables;
use super::{core_tables, fencing_tables, hold_tables, ironic_database, message_tables};
use crate::engine::{Conn, DbError, Sql};
use crate::{Cell, CellKind, ConnectError, Engine, SchemaStatus};

/// One migration. Its statements are idempotent, so an interrupted migration is simply repeated.
pub(super) struct Migration {
    pub(super) version: u32,
    pub(super) name: &'static str,
    /// Whether older versions of Apelora can still use the schema after this migration.
    pub(super) additive: bool,
    pub(super) statements: fn(Engine) -> Vec<String>,
}

/// All migrations in order. A released migration is never changed; new ones are added at the end.
pub(super) const MIGRATIONS: &[Migration] = &[
    Migration {
        version: 1,
        name: "nodes and their history",
        additive: true,
        statements: |engine| create_tables(engine, &[core_tables::nodes(), core_tables::node_history()]),
    },
    Migration {
        version: 2,
        name: "maintenance entries",
        additive: true,
        statements: |engine| core_tables::node_maintenance().create_statements(engine),
    },
    Migration {
        version: 3,
        name: "audit, history authors, changes and the pin",
        additive: true,
        statements: |engine| {
            let tables = [
                core_tables::history_author(),
                core_tables::audit(),
                core_tables::change(),
                core_tables::pin(),
            ];
            let mut statements = create_tables(engine, &tables);
            let pinned = if engine == Engine::Postgres { "FALSE" } else { "0" };
            statements.push(format!(
                "INSERT INTO apelora_pin (id, pinned, backfills_wanted, backfills_done) \
                 SELECT 1, {pinned}, 1, 0 WHERE NOT EXISTS (SELECT 1 FROM apelora_pin)"
            ));
            statements.extend(core_tables::cascade_trigger(engine));
            statements
        },
    },
    Migration {
        version: 4,
        name: "the leader lease, members, fence records and proofs",
        additive: true,
        statements: fencing_tables::create,
    },
    Migration {
        version: 5,
        name: "indexes behind the filters of the audit trail",
        additive: true,
        statements: core_tables::audit_filters,
    },
    Migration {
        version: 6,
        name: "which hardware a member is, its last heartbeat, its boot, its node, and the cluster itself",
        additive: true,
        statements: fencing_tables::add_identities,
    },
    Migration {
        version: 7,
        name: "repairs next to a running Ironic",
        additive: true,
        statements: core_tables::repairs,
    },
    Migration {
        version: 8,
        name: "the states that members had",
        additive: true,
        statements: |engine| fencing_tables::member_state().create_statements(engine),
    },
    Migration {
        version: 9,
        name: "when and where a restart moved its instance",
        additive: true,
        statements: fencing_tables::add_restart_moves,
    },
    Migration {
        version: 10,
        name: "shutdown locks, and the input of the decision behind each fence record",
        additive: true,
        statements: fencing_tables::add_shutdown_locks_and_worlds,
    },
    Migration {
        version: 11,
        name: "the workers, and messages to people",
        additive: true,
        statements: |engine| {
            let mut statements = create_tables(engine, &[fencing_tables::worker()]);
            statements.push(fencing_tables::add_kept_node(engine));
            statements.extend(message_tables::create(engine));
            statements
        },
    },
    Migration {
        version: 12,
        name: "references of holds, a power lock for each person, and scheduled windows",
        additive: true,
        statements: hold_tables::add_references_and_windows,
    },
];

/// The first schema version with the table `node_maintenance`. The migrations before it create Ironic's tables.
pub(super) const ENTRIES_SINCE: u32 = 2;

/// The first schema version that supports sharing the database with a running Ironic.
pub(crate) const REPAIRS_SINCE: u32 = 7;

/// The newest schema version that this program knows.
pub(super) const LATEST: u32 = MIGRATIONS.len() as u32;

/// Reads the schema version and whether its migration is additive. Returns `None` if there is no migration
/// table.
pub(super) async fn current(conn: &mut Conn) -> Result<Option<(u32, bool)>, DbError> {
    if !ironic_database::has_table(conn, "apelora_migration").await? {
        return Ok(None);
    }
    let mut last = Query::select();
    last.columns(["version", "additive"])
        .from("apelora_migration")
        .order_by("version", sea_query::Order::Desc);
    let rows = conn.fetch(&last.limit(1).take(), &[CellKind::Int, CellKind::Bool]).await?;
    Ok(Some(match rows.first().map(Vec::as_slice) {
        Some([Cell::Int(version), additive]) => {
            (u32::try_from(*version).unwrap_or(u32::MAX), *additive == Cell::Bool(true))
        }
        _ => (0, true),
    }))
}

/// Compares the database's schema version with this program's.
pub(crate) async fn status(conn: &mut Conn) -> Result<SchemaStatus, DbError> {
    let (found, additive) = current(conn).await?.unwrap_or((0, true));
    let usable = found == LATEST || (found == LATEST + 1 && additive);
    let backfill_due = usable && backfill_due(conn).await?;
    let adopted = ironic_database::revision(conn).await?.is_some();
    Ok(SchemaStatus { current: found, required: LATEST, usable, adopted, backfill_due })
}

async fn backfill_due(conn: &mut Conn) -> Result<bool, DbError> {
    let mut due = Query::select();
    due.expr(Expr::col("id").count()).from("apelora_pin");
    due.and_where(Expr::col("backfills_done").lt(Expr::col("backfills_wanted")));
    Ok(conn.fetch_ints("apelora_pin", &due).await? == [1])
}

impl SchemaStatus {
    /// The status of a database that does not exist yet.
    pub(crate) const fn empty() -> Self {
        Self { current: 0, required: LATEST, usable: false, adopted: false, backfill_due: false }
    }

    /// Fails if this program cannot use the schema. The error tells the operator what to do.
    pub(crate) fn check(&self, database: &str) -> Result<(), ConnectError> {
        let Self { current: found, required: wanted, usable, adopted, .. } = self;
        if *usable {
            return Ok(());
        }
        Err(ConnectError::Schema(match found {
            0 if *adopted => format!(
                "the database {database} of an Ironic has no tables of Apelora. If that Ironic keeps running, run: apelora \
                 adopt. If Apelora replaces it, run: apelora db upgrade"
            ),
            0 => format!("the database {database} has no schema yet. Run: apelora db upgrade"),
            older if older < wanted => format!(
                "the database {database} has schema version {found}, this program needs {wanted}. \
                 Run: apelora db upgrade"
            ),
            _ => format!(
                "the database {database} has schema version {found}, newer than the {wanted} of this program. \
                 Run a newer apelora"
            ),
        }))
    }
}

/// Returns an SQL expression for the database's current time in UTC. `plus_secs` is added to it.
pub(super) fn database_time(engine: Engine, plus_secs: u32) -> String {
    match engine {
        Engine::Sqlite => format!("strftime('%Y-%m-%d %H:%M:%S.000000', 'now', '+{plus_secs} seconds')"),
        Engine::Postgres => {
            format!(
                "date_trunc('second', clock_timestamp() AT TIME ZONE 'UTC') + INTERVAL '{plus_secs} seconds'"
            )
        }
        Engine::MariaDb => format!("UTC_TIMESTAMP() + INTERVAL {plus_secs} SECOND"),
    }
}

/// Returns the idempotent statement that records `migration` as applied.
pub(super) fn record(engine: Engine, migration: &Migration) -> Sql {
    let Migration { version, name, additive, .. } = migration;
    let additive = match (engine, additive) {
        (Engine::Postgres, value) => value.to_string(),
        (_, value) => u8::from(*value).to_string(),
    };
    Sql::plain(format!(
        "INSERT INTO apelora_migration (version, name, additive, applied_at) \
         SELECT {version}, '{name}', {additive}, {} \
         WHERE NOT EXISTS (SELECT 1 FROM apelora_migration WHERE version = {version})",
        database_time(engine, 0),
    ))
}

const _: () = {
    // Versions start at 1 and have no gaps.
    let mut i = 0;
    while i < MIGRATIONS.len() {
        assert!(MIGRATIONS[i].version as usize == i + 1);
        i += 1;
    }
};
