//! Runs MariaDB's schema changes on MySQL too.
//!
//! Migrations are never edited, and their checksums cover MariaDB's text. So that text is translated when it runs.

use crate::engine::{Conn, DbError, MARIADB_EXACT, MYSQL_EXACT};

/// MariaDB's words, and MySQL's. MySQL answers a repeated change with an error instead.
const TRANSLATIONS: [(&str, &str); 4] = [
    (MARIADB_EXACT, MYSQL_EXACT),
    ("INDEX IF NOT EXISTS ", "INDEX "),
    ("INDEX IF EXISTS ", "INDEX "),
    ("ADD COLUMN IF NOT EXISTS ", "ADD COLUMN "),
];
/// The statements of migration 13 that carry over rows from before schema 6, which no MySQL has had. MySQL refuses
/// them, because they read the table that they change.
const NEVER_NEEDED: &str = "UPDATE apelora_member SET former_node_uuid";

/// Runs an idempotent schema change that was written for the connection's engine.
pub(crate) async fn run_change(conn: &mut Conn, statement: String) -> Result<(), DbError> {
    if !conn.is_mysql() {
        return conn.run(statement).await;
    }
    if statement.starts_with(NEVER_NEEDED) {
        return Ok(());
    }
    let statement = TRANSLATIONS.iter().fold(statement, |text, (from, to)| text.replace(from, to));
    match conn.run(statement).await {
        Err(error) if error.is_change_made() => Ok(()),
        result => result,
    }
}
