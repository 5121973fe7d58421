//! The table of the users' names.

use super::fencing_tables::table;
use super::table_sql::{ColumnDef, TableDef};
use crate::Engine;
use crate::node_column::SqlType::Varchar;

/// Returns the statements that create the table. Beside Ironic, it names the author of the flags that Ironic sets.
pub(super) fn create(engine: Engine) -> Vec<String> {
    let columns = vec![ColumnDef::new("id", Varchar(255)), ColumnDef::new("name", Varchar(255))];
    let users = TableDef {
        primary_key: Some("id"),
        indexes: &[("apelora_user_name_idx", &["name"])],
        ..table("apelora_user", columns)
    };
    let mut statements = users.create_statements(engine);
    statements.push(
        "INSERT INTO apelora_user (id, name) SELECT 'migration', 'Ironic' FROM apelora_pin \
         WHERE ironic_url IS NOT NULL AND NOT EXISTS (SELECT 1 FROM apelora_user WHERE id = 'migration')"
            .to_owned(),
    );
    statements
}
