//! The list of migrations, and how a database records them.

use sha2::{Digest as _, Sha256};

use super::table_sql::create_tables;
use super::{
    compatibility, core_tables, fencing_tables, former_nodes, hold_tables, message_tables, old_rows,
    sharing_tables, user_table,
};
use crate::Engine;
use crate::engine::Sql;

/// One migration. Its statements are idempotent, so an interrupted migration is simply repeated.
///
/// A new one only adds and fills in, because the previous version uses the database until [`super::active_version`]
/// switches, and for good if the migration fails.
pub(super) struct Migration {
    pub(super) version: u32,
    pub(super) name: &'static str,
    pub(super) statements: fn(Engine) -> Vec<String>,
}

impl Migration {
    /// Returns the SHA-256 of the statements for all engines, so it stays valid if data moves to another engine.
    pub(super) fn checksum(&self) -> String {
        let mut hash = Sha256::new();
        for statement in
            [Engine::Sqlite, Engine::Postgres, Engine::MariaDb].into_iter().flat_map(self.statements)
        {
            hash.update(statement);
            hash.update([0]);
        }
        hash.finalize().iter().fold(String::new(), |hex, byte| format!("{hex}{byte:02x}"))
    }
}

/// All migrations in order. A released migration is never changed; new ones are added at the end.
pub(super) const MIGRATIONS: &[Migration] = &[
    Migration {
        version: 1,
        name: "nodes and their history",
        statements: |engine| create_tables(engine, &[core_tables::nodes(), core_tables::node_history()]),
    },
    Migration {
        version: 2,
        name: "maintenance entries",
        statements: |engine| core_tables::node_maintenance().create_statements(engine),
    },
    Migration {
        version: 3,
        name: "audit, history authors, changes and the pin",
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
        statements: fencing_tables::create,
    },
    Migration {
        version: 5,
        name: "indexes behind the filters of the audit trail",
        statements: core_tables::audit_filters,
    },
    Migration {
        version: 6,
        name: "which hardware a member is, its last heartbeat, its boot, its node, and the cluster itself",
        statements: fencing_tables::add_identities,
    },
    Migration { version: 7, name: "repairs next to a running Ironic", statements: core_tables::repairs },
    Migration {
        version: 8,
        name: "the states that members had",
        statements: |engine| fencing_tables::member_state().create_statements(engine),
    },
    Migration {
        version: 9,
        name: "when and where a restart moved its instance",
        statements: fencing_tables::add_restart_moves,
    },
    Migration {
        version: 10,
        name: "shutdown locks, and the input of the decision behind each fence record",
        statements: fencing_tables::add_shutdown_locks_and_worlds,
    },
    Migration {
        version: 11,
        name: "the workers, and messages to people",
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
        statements: hold_tables::add_references_and_windows,
    },
    Migration {
        version: 13,
        name: "checksums of migrations, and the nodes that members were bound to by name",
        statements: |engine| [compatibility::add_columns(engine), former_nodes::carry_over(engine)].concat(),
    },
    Migration {
        version: 14,
        name: "the switch that enables and disables protection",
        statements: |engine| vec![fencing_tables::add_switch(engine)],
    },
    Migration {
        version: 15,
        name: "members that may run instances twice, and those whose hardware is unread",
        statements: fencing_tables::add_double_runs,
    },
    Migration {
        version: 16,
        name: "the version of the shared configuration, and the reports of its hosts",
        statements: sharing_tables::create,
    },
    Migration { version: 17, name: "the names of users", statements: user_table::create },
    Migration {
        version: 18,
        name: "the pauses of targets, and the calls that end them",
        statements: message_tables::add_pauses,
    },
    Migration {
        version: 19,
        name: "the outages that have not ended",
        statements: |engine| vec![fencing_tables::add_outages(engine)],
    },
    Migration {
        version: 20,
        name: "the newest sign of whether a member has a valve",
        statements: fencing_tables::add_valve_signs,
    },
    Migration {
        version: ONE_VERSION_SINCE,
        name: "one shape for the rows of all releases",
        statements: old_rows::fill_in,
    },
];

/// The first schema version with the table `node_maintenance`. The migrations before it create Ironic's tables.
pub(super) const ENTRIES_SINCE: u32 = 2;

/// The first schema version that supports sharing the database with a running Ironic.
pub(crate) const REPAIRS_SINCE: u32 = 7;

/// The first schema version that stores the checksum of each migration.
pub(super) const CHECKSUMS_SINCE: u32 = 13;

/// The first schema version whose database names the one version of Apelora that may use it.
pub(super) const ONE_VERSION_SINCE: u32 = 21;

/// The newest schema version that this program knows.
pub(super) const LATEST: u32 = MIGRATIONS.len() as u32;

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

/// Returns the idempotent statements that record `migration` as applied. The last one adds its row.
pub(super) fn record(engine: Engine, migration: &Migration) -> Vec<Sql> {
    let Migration { version, name, .. } = migration;
    let mut statements = Vec::new();
    if *version == CHECKSUMS_SINCE {
        statements.extend(MIGRATIONS.iter().filter(|earlier| earlier.version < *version).map(|earlier| {
            format!(
                "UPDATE apelora_migration SET checksum = '{}' WHERE version = {}",
                earlier.checksum(),
                earlier.version
            )
        }));
    }
    let (columns, values) = match *version >= CHECKSUMS_SINCE {
        true => (", checksum", format!(", '{}'", migration.checksum())),
        false => ("", String::new()),
    };
    // Releases before 0.5 refuse a schema with a newer migration that is not `additive`.
    statements.push(format!(
        "INSERT INTO apelora_migration (version, name, additive, applied_at{columns}) \
         SELECT {version}, '{name}', FALSE, {}{values} \
         WHERE NOT EXISTS (SELECT 1 FROM apelora_migration WHERE version = {version})",
        database_time(engine, 0),
    ));
    statements.into_iter().map(Sql::plain).collect()
}

const _: () = {
    // Versions start at 1 and have no gaps.
    let mut i = 0;
    while i < MIGRATIONS.len() {
        assert!(MIGRATIONS[i].version as usize == i + 1);
        i += 1;
    }
};

#[cfg(test)]
mod tests {
    use super::*;

    /// The previous version goes on if a migration fails halfway, and its hosts keep using the database afterwards.
    #[test]
    fn a_migration_only_adds_and_fills_in() {
        let later = MIGRATIONS.iter().filter(|migration| migration.version >= ONE_VERSION_SINCE);
        for statement in later.flat_map(|migration| (migration.statements)(Engine::MariaDb)) {
            let is_optional = !statement.contains("NOT NULL") || statement.contains("DEFAULT");
            let adds_column =
                statement.starts_with("ALTER TABLE") && statement.contains(" ADD COLUMN ") && is_optional;
            let adds = ["CREATE TABLE", "CREATE INDEX", "INSERT", "UPDATE"]
                .iter()
                .any(|verb| statement.starts_with(verb));
            assert!(adds || adds_column, "{statement}");
        }
    }

    /// Databases store these checksums and refuse a program that has others. Only ever add to the list.
    #[test]
    fn no_migration_has_changed() {
        let released = [
            "8e88758a410f",
            "e71cf67ccae9",
            "c3ab379748e5",
            "b3cf71f0dfb9",
            "eb7c29ca0e35",
            "0947fef4d50d",
            "75db5f1b4da3",
            "2f6c597d7ef4",
            "0c0d3bbd5aec",
            "d039ac8c7d7e",
            "fb874081be13",
            "9a786b77b82b",
            "cf62ce3cf78b",
            "33b891660197",
            "6e1ca15c9d0f",
            "8cf586c3ffe3",
            "6f26800261da",
            "8a23ed1d8c4d",
            "f145352ef2ca",
            "71043899d4a5",
            "61ce296c1737",
        ];
        let present: Vec<_> =
            MIGRATIONS.iter().map(|migration| migration.checksum()[..12].to_owned()).collect();
        assert_eq!(present, released);
    }
}
