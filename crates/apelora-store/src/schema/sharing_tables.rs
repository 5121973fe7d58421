//! Tables for the configuration that the hosts share. They hold none of its content.

use super::fencing_tables::{insert_if_empty, table};
use super::table_sql::{ColumnDef, TableDef, create_tables};
use crate::Engine;
use crate::node_column::SqlType::{BigInt, LongText, Varchar};

/// Returns the statements of migration 16.
pub(super) fn create(engine: Engine) -> Vec<String> {
    let configuration = vec![
        ColumnDef::new("id", BigInt),
        ColumnDef::new("touched", BigInt),
        ColumnDef::new("at", BigInt),
        // A JSON object, or empty while nothing is shared.
        ColumnDef::new("head", LongText),
    ];
    let host = vec![
        ColumnDef::new("name", Varchar(255)),
        ColumnDef::new("at", BigInt),
        // A JSON object.
        ColumnDef::new("report", LongText),
    ];
    let tables = [
        TableDef { primary_key: Some("id"), ..table("apelora_configuration", configuration) },
        TableDef { primary_key: Some("name"), ..table("apelora_host", host) },
    ];
    let mut statements = create_tables(engine, &tables);
    statements.push(insert_if_empty("apelora_configuration", "id, touched, at, head", "1, 0, 0, ''"));
    statements
}
