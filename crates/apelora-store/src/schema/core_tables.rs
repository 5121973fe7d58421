//! Tables for nodes, history, entries, audit, change feed and migrations.

use super::table_sql::{
    AutoIncrementKey, ColumnDef, DefaultValue, ForeignKey, TableDef, add_column, create_index,
};
use crate::node_column::SqlType::{BigInt, Bool, DateTime, Int, LongText, Text, Varchar};
use crate::{Engine, NodeColumn};

/// The table `nodes`, as Ironic creates it at schema revision `9fb44677ef15`.
///
/// Foreign keys to tables that Apelora does not have are left out.
pub(super) fn nodes() -> TableDef {
    let columns = NodeColumn::ALL.iter().filter(|c| **c != NodeColumn::Id).map(|c| {
        let column = ColumnDef::nullable(c.name(), c.sql_type());
        match c {
            NodeColumn::ConductorGroup => {
                ColumnDef { nullable: false, default: Some(DefaultValue::Text("")), ..column }
            }
            NodeColumn::Protected => {
                ColumnDef { nullable: false, default: Some(DefaultValue::False), ..column }
            }
            NodeColumn::Retired | NodeColumn::DisablePowerOff => {
                ColumnDef { default: Some(DefaultValue::False), ..column }
            }
            _ => column,
        }
    });
    TableDef {
        name: "nodes",
        key: Some(AutoIncrementKey { name: "id", is_64_bit: false, never_reused: false }),
        columns: columns.collect(),
        unique: &[
            ("uniq_nodes0uuid", &["uuid"]),
            ("uniq_nodes0instance_uuid", &["instance_uuid"]),
            ("uniq_nodes0name", &["name"]),
        ],
        indexes: &[
            ("lessee_idx", &["lessee"]),
            ("driver_idx", &["driver"]),
            ("owner_idx", &["owner"]),
            ("reservation_idx", &["reservation"]),
            ("conductor_group_idx", &["conductor_group"]),
            ("resource_class_idx", &["resource_class"]),
            ("shard_idx", &["shard"]),
            ("parent_node_idx", &["parent_node"]),
            ("provision_state_idx", &["provision_state"]),
        ],
        ..TableDef::default()
    }
}

/// The table `node_history`, as Ironic creates it.
pub(super) fn node_history() -> TableDef {
    TableDef {
        name: "node_history",
        key: Some(AutoIncrementKey { name: "id", is_64_bit: false, never_reused: false }),
        columns: vec![
            ColumnDef::new("uuid", Varchar(36)),
            ColumnDef::nullable("conductor", Varchar(255)),
            ColumnDef::nullable("event_type", Varchar(255)),
            ColumnDef::nullable("severity", Varchar(255)),
            ColumnDef::nullable("event", Text),
            ColumnDef::nullable("user", Varchar(64)),
            ColumnDef::nullable("project", Varchar(80)),
            ColumnDef::nullable("node_id", Int),
            ColumnDef::nullable("state", Varchar(255)),
            ColumnDef::nullable("target_provision_state", Varchar(255)),
            ColumnDef::nullable("duration_seconds", Int),
            ColumnDef::nullable("version", Varchar(15)),
            ColumnDef::nullable("created_at", DateTime),
            ColumnDef::nullable("updated_at", DateTime),
        ],
        unique: &[("uniq_history0uuid", &["uuid"])],
        foreign_key: Some(ForeignKey { column: "node_id", cascade: false }),
        indexes: &[
            ("history_conductor_idx", &["conductor"]),
            ("history_node_id_idx", &["node_id"]),
            ("history_uuid_idx", &["uuid"]),
        ],
        ..TableDef::default()
    }
}

/// The active maintenance entries. Source: docs/maintenance.md, *Entries*.
pub(super) fn node_maintenance() -> TableDef {
    TableDef {
        name: "node_maintenance",
        key: Some(AutoIncrementKey { name: "id", is_64_bit: false, never_reused: true }),
        columns: vec![
            ColumnDef::new("uuid", Varchar(36)),
            ColumnDef::new("node_id", Int),
            ColumnDef::new("type", Varchar(64)),
            ColumnDef::nullable("reason", Text),
            ColumnDef::new("scope", Varchar(64)),
            ColumnDef::new("asserted_by", Varchar(255)),
            ColumnDef::new("asserted_by_project", Varchar(255)),
            ColumnDef::new("asserted_at", DateTime),
            ColumnDef::nullable("extra", Text),
            // Ironic cannot read rows without a version.
            ColumnDef { default: Some(DefaultValue::Text("1.0")), ..ColumnDef::new("version", Varchar(15)) },
            ColumnDef::nullable("created_at", DateTime),
            ColumnDef::nullable("updated_at", DateTime),
        ],
        unique: &[
            ("uniq_node_maintenance0uuid", &["uuid"]),
            (
                "uniq_node_maintenance0node_id0type0scope0asserted_by_project",
                &["node_id", "type", "scope", "asserted_by_project"],
            ),
        ],
        foreign_key: Some(ForeignKey { column: "node_id", cascade: true }),
        indexes: &[("node_maintenance_node_id_idx", &["node_id"])],
        ..TableDef::default()
    }
}

/// The table that stores, per history record, the lowest scope that may see its author.
///
/// If a record has no row here, its author is visible to everybody.
pub(super) fn history_author() -> TableDef {
    TableDef {
        name: "apelora_history_author",
        columns: vec![
            ColumnDef::new("history_uuid", Varchar(36)),
            ColumnDef::new("node_id", Int),
            ColumnDef::new("visible_from", Varchar(64)),
        ],
        primary_key: Some("history_uuid"),
        foreign_key: Some(ForeignKey { column: "node_id", cascade: true }),
        indexes: &[("apelora_history_author_node_id_idx", &["node_id"])],
        ..TableDef::default()
    }
}

/// The audit trail: append-only, without references to other tables.
pub(super) fn audit() -> TableDef {
    TableDef {
        name: "apelora_audit",
        key: Some(AutoIncrementKey { name: "seq", is_64_bit: true, never_reused: true }),
        columns: vec![
            ColumnDef::new("uuid", Varchar(36)),
            ColumnDef::new("at", DateTime),
            ColumnDef::new("user", Varchar(255)),
            ColumnDef::new("project", Varchar(255)),
            ColumnDef::new("scope", Varchar(64)),
            ColumnDef::nullable("epoch", BigInt),
            ColumnDef::new("action", Varchar(64)),
            ColumnDef::new("outcome", Varchar(32)),
            ColumnDef::nullable("reason_code", Varchar(64)),
            ColumnDef::nullable("node_uuid", Varchar(36)),
            ColumnDef::nullable("node_name", Varchar(255)),
            ColumnDef::nullable("member", Varchar(255)),
            ColumnDef::nullable("hardware_uuid", Varchar(36)),
            ColumnDef::new("summary", Text),
            ColumnDef::new("evidence", LongText),
        ],
        unique: &[("uniq_apelora_audit0uuid", &["uuid"])],
        indexes: &[
            ("apelora_audit_node_uuid_idx", &["node_uuid"]),
            ("apelora_audit_action_idx", &["action"]),
            ("apelora_audit_member_idx", &["member"]),
            ("apelora_audit_at_idx", &["at"]),
        ],
        ..TableDef::default()
    }
}

/// Adds an index for each filter of the audit trail.
///
/// Each index ends with the primary key `seq`, so a filtered page needs no sorting. SQLite and MariaDB append
/// the primary key implicitly. On PostgreSQL, the existing indexes without `seq` are replaced.
pub(super) fn audit_filters(engine: Engine) -> Vec<String> {
    const TABLE: &str = "apelora_audit";
    let mut statements = Vec::new();
    let mut add_index = |name, columns: &[&str]| statements.push(create_index(engine, TABLE, name, columns));
    if engine != Engine::Postgres {
        add_index("apelora_audit_node_name_idx", &["node_name"]);
        add_index("apelora_audit_outcome_idx", &["outcome"]);
        add_index("apelora_audit_user_idx", &["user"]);
        return statements;
    }
    add_index("apelora_audit_node_uuid_seq_idx", &["node_uuid", "seq"]);
    add_index("apelora_audit_node_name_seq_idx", &["node_name", "seq"]);
    add_index("apelora_audit_member_seq_idx", &["member", "seq"]);
    add_index("apelora_audit_action_seq_idx", &["action", "seq"]);
    add_index("apelora_audit_outcome_seq_idx", &["outcome", "seq"]);
    add_index("apelora_audit_user_seq_idx", &["user", "seq"]);
    let old = ["apelora_audit_node_uuid_idx", "apelora_audit_member_idx", "apelora_audit_action_idx"];
    statements.extend(old.map(|name| format!("DROP INDEX IF EXISTS {name}")));
    statements
}

/// The change feed: a log of committed changes.
///
/// If the reply to a `COMMIT` is lost, this table shows whether the commit succeeded.
pub(super) fn change() -> TableDef {
    TableDef {
        name: "apelora_change",
        key: Some(AutoIncrementKey { name: "seq", is_64_bit: true, never_reused: true }),
        columns: vec![
            ColumnDef::new("change_id", Varchar(36)),
            ColumnDef::new("kind", Varchar(64)),
            ColumnDef::new("subject", Varchar(255)),
            ColumnDef::new("at", DateTime),
        ],
        unique: &[("uniq_apelora_change0change_id", &["change_id"])],
        indexes: &[("apelora_change_at_idx", &["at"])],
        ..TableDef::default()
    }
}

/// Defines `apelora_pin`, whose single row stores whether the microversion is pinned.
///
/// The row also counts requested and completed backfills.
pub(super) fn pin() -> TableDef {
    TableDef {
        name: "apelora_pin",
        columns: vec![
            ColumnDef::new("id", Int),
            ColumnDef::new("pinned", Bool),
            ColumnDef::new("backfills_wanted", BigInt),
            ColumnDef::new("backfills_done", BigInt),
        ],
        primary_key: Some("id"),
        ..TableDef::default()
    }
}

/// Defines the table that lists the applied migrations.
pub(super) fn migration() -> TableDef {
    TableDef {
        name: "apelora_migration",
        columns: vec![
            ColumnDef::new("version", Int),
            ColumnDef::new("name", Varchar(255)),
            // False since migration 21, so that releases before 0.5 refuse the schema.
            ColumnDef::new("additive", Bool),
            ColumnDef::new("applied_at", DateTime),
        ],
        primary_key: Some("version"),
        ..TableDef::default()
    }
}

/// A one-row table for the schema upgrade lock: who holds the lock, and when it expires on the database's
/// clock.
///
/// SQLite does not need it, because there the upgrade is one transaction.
pub(super) fn migration_lock() -> TableDef {
    TableDef {
        name: "apelora_migration_lock",
        columns: vec![
            ColumnDef::new("id", Int),
            ColumnDef::new("holder", Varchar(36)),
            ColumnDef::new("expires_at", DateTime),
        ],
        primary_key: Some("id"),
        ..TableDef::default()
    }
}

/// Adds the columns and the index for repairing nodes that Ironic changes in a shared database.
pub(super) fn repairs(engine: Engine) -> Vec<String> {
    vec![
        // Whether another service tried to clear the node's flag, and the flag guard kept it set.
        add_column(engine, "node_maintenance", &ColumnDef::nullable("flag_cleared", Bool)),
        // The URL of the Ironic that manages the nodes. Null if Apelora does.
        add_column(engine, "apelora_pin", &ColumnDef::nullable("ironic_url", Varchar(255))),
        // Finds nodes in maintenance without an entry.
        create_index(engine, "nodes", MAINTENANCE_INDEX, &["maintenance"]),
    ]
}

/// The name of the index that Apelora adds to `nodes.maintenance`.
pub(crate) const MAINTENANCE_INDEX: &str = "apelora_nodes_maintenance_idx";

/// Returns the SQLite trigger that deletes a node's entries when the node is deleted.
///
/// A foreign key is not enough, because Ironic disables foreign keys on SQLite. SQLite may reuse a deleted
/// node's id, so a new node could inherit leftover entries.
pub(super) fn cascade_trigger(engine: Engine) -> Vec<String> {
    if engine != Engine::Sqlite {
        return Vec::new();
    }
    vec![
        "CREATE TRIGGER IF NOT EXISTS apelora_node_deleted AFTER DELETE ON nodes BEGIN \
         DELETE FROM node_maintenance WHERE node_id = OLD.id; \
         DELETE FROM apelora_history_author WHERE node_id = OLD.id; END"
            .to_owned(),
    ]
}
