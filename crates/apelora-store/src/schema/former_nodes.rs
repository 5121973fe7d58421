//! Carries over the bindings of programs before schema version 6, which found a member's node by name.

use super::table_sql::{ColumnDef, add_column};
use crate::engine::{Conn, DbError, Sql};
use crate::node_column::SqlType::Varchar;
use crate::{CellKind, ConnectError, Engine};

/// Returns the statements of migration 13 that store each member's former node.
///
/// A member keeps that node if no project has a part in it, and no newer worker has bound the member since.
/// Migration 21 ends the other bindings.
pub(super) fn carry_over(engine: Engine) -> Vec<String> {
    let exact = exact(engine);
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

/// Ironic's tables ignore letter case. A member's name is exact.
const fn exact(engine: Engine) -> &'static str {
    if matches!(engine, Engine::MariaDb) { " COLLATE utf8mb4_nopad_bin" } else { "" }
}

/// The condition that a member's former node belongs to no project, and that the member has no other node.
fn is_only_node(engine: Engine) -> String {
    let exact = exact(engine);
    format!(
        "apelora_member.kept_node_uuid IS NULL AND EXISTS (SELECT 1 FROM nodes \
         WHERE nodes.uuid = apelora_member.former_node_uuid{exact} AND nodes.owner IS NULL AND nodes.lessee IS NULL) \
         AND NOT EXISTS (SELECT 1 FROM nodes WHERE LOWER(nodes.uuid) = apelora_member.hardware_uuid{exact} \
         AND nodes.owner IS NULL)"
    )
}

/// Returns the statement of migration 21 by which a member keeps a former node that is its only one.
pub(super) fn keep(engine: Engine) -> String {
    format!(
        "UPDATE apelora_member SET kept_node_uuid = former_node_uuid WHERE former_node_uuid IS NOT NULL AND {}",
        is_only_node(engine)
    )
}

/// Warns of each binding that migration 21 ends, and fails if a power lock would stop counting.
pub(super) async fn check(conn: &mut Conn) -> Result<(), ConnectError> {
    if conn.is_mysql() {
        return Ok(());
    }
    let select = format!(
        "SELECT member, former_node_uuid, EXISTS (SELECT 1 FROM node_maintenance entry \
         WHERE entry.node_id = former.id AND entry.type = 'power_lock' AND entry.scope = 'system') \
         FROM apelora_member JOIN nodes former ON former.uuid = former_node_uuid{} WHERE NOT ({}) \
         AND former_node_uuid <> COALESCE(kept_node_uuid, '') \
         AND LOWER(former_node_uuid) NOT IN (COALESCE(node_uuid, ''), COALESCE(hardware_uuid, '')) ORDER BY member",
        exact(conn.engine()),
        is_only_node(conn.engine())
    );
    let kinds = [CellKind::Text, CellKind::Text, CellKind::Bool];
    let rows = conn.fetch_rows("apelora_member", Sql::plain(select), &kinds).await?;
    let lost = rows.map(|mut row| Ok((row.text()?, row.text()?, row.bool())));
    let lost: Vec<_> = lost.collect::<Result<_, DbError>>()?;
    let remedy = |member: &str, node: &str| {
        format!("If that node is {member}, add \"node\": \"{node}\" to the member's entry in the BMC map")
    };
    if let Some((member, node, _)) = lost.iter().find(|(_, _, is_locked)| *is_locked) {
        return Err(ConnectError::Schema(format!(
            "the upgrade would end a power lock of {member}, which is on its former node {node}. Release that lock with \
             the previous version, and upgrade again. {}",
            remedy(member, node)
        )));
    }
    for (member, node, _) in &lost {
        tracing::warn!("holds on the node {node} no longer count for {member}. {}", remedy(member, node));
    }
    Ok(())
}
