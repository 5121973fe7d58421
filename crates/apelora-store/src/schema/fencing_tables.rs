//! Tables for fencing: leader lease, members, fence records, proofs, restarts and status.
//!
//! Times are microseconds since 1970 on the database's clock ([`crate::engine::DbTime`]).

use super::table_sql::{AutoIncrementKey, ColumnDef, TableDef, add_column, create_tables};
use crate::Engine;
use crate::node_column::SqlType::{BigInt, Bool, Int, LongText, Text, Varchar};

/// The first name of the only row of the leader lease table. An upgrade replaces it with the version.
const LEASE_NAME: &str = "supervisor";

/// An auto-increment primary key whose values are never reused.
pub(super) const SEQ: Option<AutoIncrementKey> =
    Some(AutoIncrementKey { name: "seq", is_64_bit: true, never_reused: true });

/// Defines a table without foreign keys.
pub(super) fn table(name: &'static str, columns: Vec<ColumnDef>) -> TableDef {
    TableDef { name, columns, ..TableDef::default() }
}

/// Returns the SQL of migration 4, which creates the fencing tables and their initial rows.
pub(super) fn create(engine: Engine) -> Vec<String> {
    let tables = [
        leader_lease(),
        member(),
        proof(),
        fence_record(),
        fence_evidence(),
        bmc_check(),
        leader_status(),
        recovery(),
        inventory(),
        history_gap(),
    ];
    let mut statements = create_tables(engine, &tables);
    // This row is never deleted. If the epoch restarted at 1, an old leader could write again.
    statements.push(insert_if_empty(
        "apelora_leader_lease",
        "name, epoch, expires_at, renewed_at, touched, host",
        &format!("'{LEASE_NAME}', 0, 0, 0, 0, ''"),
    ));
    statements.push(insert_if_empty(
        "apelora_leader_status",
        "id, holder, epoch, at, document",
        "1, '', 0, 0, ''",
    ));
    statements.push(insert_if_empty("apelora_history_gap", "id", "1"));
    statements
}

/// Returns the SQL statements of migration 6.
///
/// They add columns for the cluster's fingerprint and for each member's hardware UUID, last heartbeat, boot
/// state and node.
pub(super) fn add_identities(engine: Engine) -> Vec<String> {
    let member = [
        // The hardware UUID that the member reported while it was online.
        ColumnDef::nullable("hardware_uuid", Varchar(36)),
        // The cluster's last heartbeat of an absent member, in seconds since 1970.
        ColumnDef::nullable("heartbeat_at", BigInt),
        // Whether the member may be booting, and when its power came back.
        ColumnDef::nullable("boot", Varchar(16)),
        ColumnDef::nullable("boot_at", BigInt),
        // The node that the BMC map names for the member.
        ColumnDef::nullable("node_uuid", Varchar(36)),
    ];
    let mut statements: Vec<String> =
        member.iter().map(|column| add_column(engine, "apelora_member", column)).collect();
    statements.push(add_column(
        engine,
        "apelora_leader_lease",
        // The cluster that uses this database: the fingerprint of its certificate.
        &ColumnDef::nullable("cluster", Varchar(64)),
    ));
    statements
}

/// Defines the table of migration 8: the states that members had during the last day.
pub(super) fn member_state() -> TableDef {
    let columns = vec![
        ColumnDef::new("member", Varchar(255)),
        ColumnDef::new("state", Varchar(32)),
        ColumnDef::new("began_at", BigInt),
        // Null while the state lasts.
        ColumnDef::nullable("ended_at", BigInt),
    ];
    TableDef {
        key: SEQ,
        indexes: &[("apelora_member_state_ended_at_idx", &["ended_at"])],
        ..table("apelora_member_state", columns)
    }
}

/// Returns the statements of migration 9, which add the history of a restart's moves.
pub(super) fn add_restart_moves(engine: Engine) -> Vec<String> {
    let columns = [
        // The members to which a move was or may have been requested, as a JSON list.
        ColumnDef::nullable("tried", Text),
        // When the cluster first showed the instance on another member.
        ColumnDef::nullable("moved_at", BigInt),
        // Whether a failed restart needs no more attention.
        ColumnDef::nullable("settled", Bool),
    ];
    columns.iter().map(|column| add_column(engine, "apelora_recovery", column)).collect()
}

/// Returns the statements of migration 10.
pub(super) fn add_shutdown_locks_and_worlds(engine: Engine) -> Vec<String> {
    // A table of its own, so that updating a fence record does not rewrite or replicate its large input.
    let columns = vec![ColumnDef::new("record_id", Varchar(36)), ColumnDef::new("world", LongText)];
    let worlds = TableDef { primary_key: Some("record_id"), ..table("apelora_fence_world", columns) };
    let mut statements = worlds.create_statements(engine);
    // When the member took a shutdown lock that could not be stored as an entry of a node.
    statements.push(add_column(engine, "apelora_member", &ColumnDef::nullable("shutdown_at", BigInt)));
    statements
}

/// Returns the statement that adds the node that a member keeps, whatever becomes of its hardware UUID.
pub(super) fn add_kept_node(engine: Engine) -> String {
    add_column(engine, "apelora_member", &ColumnDef::nullable("kept_node_uuid", Varchar(36)))
}

/// Returns the statement of migration 14. The switch is in the leader lease's row, which each write of the leader
/// locks. It is null until somebody sets it.
pub(super) fn add_switch(engine: Engine) -> String {
    add_column(engine, "apelora_leader_lease", &ColumnDef::nullable("enabled", Bool))
}

/// Returns the statements of migration 15.
pub(super) fn add_double_runs(engine: Engine) -> Vec<String> {
    let columns = [
        // Whether the member has answered the request for its hardware UUID. Null in rows of older programs.
        ColumnDef::nullable("hardware_answered", Bool),
        // The latest incarnation in which the member was checked for instances that were taken from it.
        ColumnDef::nullable("checked_return", BigInt),
        // The finding that it may still run such instances, as a JSON object.
        ColumnDef::nullable("double_run", LongText),
    ];
    columns.iter().map(|column| add_column(engine, "apelora_member", column)).collect()
}

/// Returns the statement of migration 19. The column has the leader's `OutageTracker` as JSON, once there is one.
pub(super) fn add_outages(engine: Engine) -> String {
    add_column(engine, "apelora_leader_status", &ColumnDef::nullable("outages", LongText))
}

/// Returns the statements of migration 20. Both columns are null until a leader has seen a sign.
pub(super) fn add_valve_signs(engine: Engine) -> Vec<String> {
    let columns = [ColumnDef::nullable("valve_sign_at", BigInt), ColumnDef::nullable("valve_missing", Bool)];
    columns.iter().map(|column| add_column(engine, "apelora_member", column)).collect()
}

/// One row for each running worker, whether or not it leads.
pub(super) fn worker() -> TableDef {
    let columns = vec![
        ColumnDef::new("holder", Varchar(36)),
        ColumnDef::new("at", BigInt),
        // A JSON object.
        ColumnDef::new("report", LongText),
    ];
    TableDef { primary_key: Some("holder"), ..table("apelora_worker", columns) }
}

pub(super) fn insert_if_empty(table: &str, columns: &str, values: &str) -> String {
    format!("INSERT INTO {table} ({columns}) SELECT {values} WHERE NOT EXISTS (SELECT 1 FROM {table})")
}

fn leader_lease() -> TableDef {
    let columns = vec![
        ColumnDef::new("name", Varchar(64)),
        // Identifies one start of one process; never a host name.
        ColumnDef::nullable("holder", Varchar(36)),
        ColumnDef::new("epoch", BigInt),
        ColumnDef::new("expires_at", BigInt),
        ColumnDef::new("renewed_at", BigInt),
        ColumnDef::new("touched", BigInt),
        ColumnDef::new("host", Varchar(255)),
    ];
    TableDef { primary_key: Some("name"), ..table("apelora_leader_lease", columns) }
}

fn member() -> TableDef {
    let columns = vec![
        ColumnDef::new("member", Varchar(255)),
        ColumnDef::new("incarnation", BigInt),
        ColumnDef::new("online", Bool),
        ColumnDef::nullable("last_online_at", BigInt),
        // The storage leases that the member held while it was online, as a JSON array.
        ColumnDef::nullable("leases", Text),
        ColumnDef::new("distrusted", Bool),
        // The fault entry on the member's node: its incarnation, its reference and its state.
        ColumnDef::nullable("fault_incarnation", BigInt),
        ColumnDef::nullable("fault_ref", Varchar(36)),
        ColumnDef::nullable("fault_state", Varchar(16)),
        ColumnDef::new("touched", BigInt),
    ];
    TableDef { primary_key: Some("member"), ..table("apelora_member", columns) }
}

fn proof() -> TableDef {
    let columns = vec![
        ColumnDef::new("id", Varchar(36)),
        ColumnDef::new("member", Varchar(255)),
        ColumnDef::new("incarnation", BigInt),
        ColumnDef::new("kind", Varchar(16)),
        ColumnDef::nullable("record_id", Varchar(36)),
        ColumnDef::new("evidence", LongText),
        ColumnDef::new("at", BigInt),
        ColumnDef::new("recovery_started", Bool),
        ColumnDef::nullable("voided_at", BigInt),
        ColumnDef::nullable("voided", Varchar(16)),
        // 1 for the member's latest proof unless it was withdrawn, else null. A unique constraint allows one
        // such row per member.
        ColumnDef::nullable("latest", Int),
    ];
    TableDef {
        key: SEQ,
        unique: &[
            ("uniq_apelora_proof0id", &["id"]),
            ("uniq_apelora_proof0member0latest", &["member", "latest"]),
        ],
        ..table("apelora_proof", columns)
    }
}

fn fence_record() -> TableDef {
    let columns = vec![
        ColumnDef::new("id", Varchar(36)),
        ColumnDef::new("member", Varchar(255)),
        ColumnDef::nullable("hardware_uuid", Varchar(36)),
        ColumnDef::new("incarnation", BigInt),
        ColumnDef::new("status", Varchar(16)),
        ColumnDef::nullable("reason_code", Varchar(64)),
        ColumnDef::nullable("sent", Bool),
        ColumnDef::new("provider", Varchar(16)),
        ColumnDef::new("target", Text),
        ColumnDef::new("mapping_sha256", Varchar(64)),
        ColumnDef::new("offline_ms", BigInt),
        ColumnDef::new("members_total", BigInt),
        ColumnDef::new("members_offline", BigInt),
        ColumnDef::new("lease_remaining_ms", BigInt),
        ColumnDef::new("incus_responder", Varchar(255)),
        ColumnDef::nullable("incus_second", Varchar(255)),
        ColumnDef::nullable("last_online_at", BigInt),
        ColumnDef::nullable("last_power_off_at", BigInt),
        ColumnDef::new("epoch", BigInt),
        ColumnDef::new("holder", Varchar(36)),
        ColumnDef::nullable("adopted_epoch", BigInt),
        ColumnDef::nullable("adopted_holder", Varchar(36)),
        ColumnDef::new("intent_at", BigInt),
        ColumnDef::nullable("adopted_at", BigInt),
        ColumnDef::nullable("permit_at", BigInt),
        // Like `permit_at`, but reset to null if nothing was sent. Used to limit repeated power-offs.
        ColumnDef::nullable("send_at", BigInt),
        ColumnDef::nullable("first_off_at", BigInt),
        ColumnDef::nullable("final_at", BigInt),
        ColumnDef::new("off_readings", BigInt),
        ColumnDef::new("other_readings", BigInt),
        // 1 while the record is open, else null. A unique constraint allows only one open record.
        ColumnDef::nullable("open_slot", Int),
        ColumnDef::new("touched", BigInt),
    ];
    TableDef {
        key: SEQ,
        unique: &[
            ("uniq_apelora_fence_record0id", &["id"]),
            ("uniq_apelora_fence_record0open_slot", &["open_slot"]),
        ],
        indexes: &[
            ("apelora_fence_record_member_idx", &["member"]),
            ("apelora_fence_record_send_at_idx", &["send_at"]),
        ],
        ..table("apelora_fence_record", columns)
    }
}

fn fence_evidence() -> TableDef {
    let columns = vec![
        ColumnDef::new("record_id", Varchar(36)),
        // The position of this row within the record's evidence.
        ColumnDef::new("number", BigInt),
        ColumnDef::new("kind", Varchar(16)),
        ColumnDef::new("at", BigInt),
        ColumnDef::new("offset_ms", BigInt),
        ColumnDef::new("provider", Varchar(16)),
        ColumnDef::new("outcome", Varchar(64)),
        ColumnDef::new("detail", Text),
    ];
    TableDef {
        key: SEQ,
        unique: &[("uniq_apelora_fence_evidence0record_id0number", &["record_id", "number"])],
        ..table("apelora_fence_evidence", columns)
    }
}

fn bmc_check() -> TableDef {
    let columns = vec![
        ColumnDef::new("member", Varchar(255)),
        ColumnDef::new("found", Varchar(16)),
        ColumnDef::nullable("reason_code", Varchar(64)),
        ColumnDef::new("at", BigInt),
    ];
    TableDef { primary_key: Some("member"), ..table("apelora_bmc_check", columns) }
}

fn leader_status() -> TableDef {
    let columns = vec![
        ColumnDef::new("id", Int),
        ColumnDef::new("holder", Varchar(36)),
        ColumnDef::new("epoch", BigInt),
        ColumnDef::new("at", BigInt),
        ColumnDef::new("document", LongText),
    ];
    TableDef { primary_key: Some("id"), ..table("apelora_leader_status", columns) }
}

fn recovery() -> TableDef {
    let columns = vec![
        // Derived from the next four columns, which are too long for a key on some engines.
        ColumnDef::new("id", Varchar(36)),
        ColumnDef::new("member", Varchar(255)),
        ColumnDef::new("incarnation", BigInt),
        ColumnDef::new("project", Varchar(255)),
        ColumnDef::new("instance", Varchar(255)),
        ColumnDef::nullable("target", Varchar(255)),
        ColumnDef::new("start", Bool),
        ColumnDef::new("step", Varchar(16)),
        ColumnDef::new("attempts", BigInt),
        ColumnDef::new("detail", Text),
        ColumnDef::new("created_at", BigInt),
        ColumnDef::new("updated_at", BigInt),
    ];
    TableDef {
        key: SEQ,
        unique: &[("uniq_apelora_recovery0id", &["id"])],
        indexes: &[("apelora_recovery_member_idx", &["member"])],
        ..table("apelora_recovery", columns)
    }
}

fn inventory() -> TableDef {
    let columns = vec![
        ColumnDef::new("member", Varchar(255)),
        // A JSON array.
        ColumnDef::new("instances", LongText),
        ColumnDef::new("at", BigInt),
    ];
    TableDef { primary_key: Some("member"), ..table("apelora_inventory", columns) }
}

fn history_gap() -> TableDef {
    let columns = vec![ColumnDef::new("id", Int), ColumnDef::nullable("at", BigInt)];
    TableDef { primary_key: Some("id"), ..table("apelora_history_gap", columns) }
}
