//! Tables for messages to people: targets, outbox, hold events and the announcer's memory.
//!
//! Times are microseconds since 1970 on the database's clock ([`crate::engine::DbTime`]).

use super::fencing_tables::{SEQ, insert_if_empty, table};
use super::table_sql::{ColumnDef, TableDef, add_column, create_tables};
use crate::Engine;
use crate::node_column::SqlType::{BigInt, Bool, LongText, Text, Varchar};

/// Returns the statements that create the tables and the announcer's row.
pub(super) fn create(engine: Engine) -> Vec<String> {
    let mut statements = create_tables(engine, &[target(), outbox(), hold_event(), announcer()]);
    statements.push(insert_if_empty("apelora_announcer", "id, version, memory", "1, 0, ''"));
    statements
}

/// Returns the statements of migration 18.
pub(super) fn add_pauses(engine: Engine) -> Vec<String> {
    let columns = [
        // The length of the pause that ends at `due_at`. If more than that is left, the clock was set back.
        ColumnDef::nullable("pause", BigInt),
        // Whether the target has asked for that pause.
        ColumnDef::nullable("is_pause_asked", Bool),
        // Whether a call for a person was queued after the latest attempt began.
        ColumnDef::nullable("has_new_call", Bool),
    ];
    let added = columns.iter().map(|column| add_column(engine, "apelora_target", column));
    // From here on, this column counts only rejections.
    added.chain(["UPDATE apelora_outbox SET failures = 0".to_owned()]).collect()
}

fn target() -> TableDef {
    let columns = vec![
        ColumnDef::new("id", Varchar(36)),
        ColumnDef::new("name", Varchar(64)),
        ColumnDef::new("kind", Varchar(32)),
        ColumnDef::new("host", Varchar(255)),
        ColumnDef::new("everything", Bool),
        // A JSON object with the address and the other secrets.
        ColumnDef::new("settings", Text),
        // No attempt begins earlier. A server claims the target by moving this time.
        ColumnDef::new("due_at", BigInt),
        // Whether `due_at` is the end of a claim. Otherwise it is the end of a pause.
        ColumnDef::new("claimed", Bool),
        // Grows with every claim and every result, so that a late result is ignored.
        ColumnDef::new("turn", BigInt),
        ColumnDef::new("failures", BigInt),
        ColumnDef::new("failing", Bool),
        ColumnDef::nullable("error", Text),
        ColumnDef::nullable("delivered_at", BigInt),
    ];
    TableDef {
        primary_key: Some("id"),
        unique: &[("uniq_apelora_target0name", &["name"])],
        ..table("apelora_target", columns)
    }
}

fn outbox() -> TableDef {
    let columns = vec![
        ColumnDef::new("target_id", Varchar(36)),
        // The order of delivery. It comes from the announcer's version, which all Galera nodes agree on.
        ColumnDef::new("number", BigInt),
        ColumnDef::new("at", BigInt),
        ColumnDef::new("failures", BigInt),
        // A JSON object.
        ColumnDef::new("message", LongText),
    ];
    TableDef {
        key: SEQ,
        indexes: &[("apelora_outbox_target_idx", &["target_id", "number"])],
        ..table("apelora_outbox", columns)
    }
}

fn hold_event() -> TableDef {
    let columns = vec![ColumnDef::new("at", BigInt), ColumnDef::new("event", Text)];
    TableDef { key: SEQ, ..table("apelora_hold_event", columns) }
}

fn announcer() -> TableDef {
    let columns = vec![
        ColumnDef::new("id", BigInt),
        ColumnDef::new("version", BigInt),
        // A JSON object: what people were last told.
        ColumnDef::new("memory", LongText),
    ];
    TableDef { primary_key: Some("id"), ..table("apelora_announcer", columns) }
}
