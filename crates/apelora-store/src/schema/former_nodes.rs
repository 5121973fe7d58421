//! Carries over the bindings of programs before schema version 6, which found a member's node by name.

use super::table_sql::{ColumnDef, add_column};
use crate::Engine;
use crate::node_column::SqlType::Varchar;

/// Returns the statements of migration 13 that store each member's former node.
///
/// A member keeps that node if no project has a part in it, and no newer worker has bound the member since.
/// `leader::node_links` says what becomes of the others.
pub(super) fn carry_over(engine: Engine) -> Vec<String> {
    // Ironic's tables ignore letter case. A member's name is exact.
    let exact = if engine == Engine::MariaDb { " COLLATE utf8mb4_nopad_bin" } else { "" };
    let a_minute_later = match engine {
        Engine::Sqlite => "datetime(applied_at, '+60 seconds')",
        Engine::Postgres => "applied_at + INTERVAL '60 seconds'",
        Engine::MariaDb => "applied_at + INTERVAL 60 SECOND",
    };
    let upgraded_at = "(SELECT applied_at FROM apelora_migration WHERE version = 6)";
    // Only an old worker can have stored the member.
    let is_untouched = "apelora_member.hardware_uuid IS NULL AND apelora_member.kept_node_uuid IS NULL \
                        AND NOT EXISTS (SELECT 1 FROM apelora_leader_lease WHERE cluster IS NOT NULL)";
    // The database was in use at an older version, and had the node then. A newer database gets all versions at once.
    let was_there = format!(
        "nodes.created_at <= {upgraded_at} \
         AND {upgraded_at} > (SELECT {a_minute_later} FROM apelora_migration WHERE version = 5)"
    );
    vec![
        add_column(engine, "apelora_member", &ColumnDef::nullable("former_node_uuid", Varchar(36))),
        format!(
            "UPDATE apelora_member SET former_node_uuid = (SELECT nodes.uuid FROM nodes \
             WHERE nodes.name = apelora_member.member{exact} AND (({is_untouched}) OR ({was_there})) \
             AND NOT EXISTS (SELECT 1 FROM apelora_member other WHERE other.member <> apelora_member.member \
             AND (nodes.uuid = other.node_uuid{exact} OR nodes.uuid = other.kept_node_uuid{exact}))) \
             WHERE former_node_uuid IS NULL AND node_uuid IS NULL"
        ),
        format!(
            "UPDATE apelora_member SET kept_node_uuid = former_node_uuid \
             WHERE kept_node_uuid IS NULL AND hardware_uuid IS NULL AND EXISTS (SELECT 1 FROM nodes \
             WHERE nodes.uuid = apelora_member.former_node_uuid{exact} AND nodes.owner IS NULL AND nodes.lessee IS NULL)"
        ),
    ]
}
