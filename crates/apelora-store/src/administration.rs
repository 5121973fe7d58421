//! Root's statements to the MariaDB of its own host, which need neither a schema nor quorum.

use std::io;
use std::path::Path;
use std::time::Duration;

use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection as _, Executor as _, Row as _};

/// Runs `statements` on a new connection, and returns the rows of all as text. NULL is empty. It blocks the thread.
///
/// # Errors
/// Fails with MariaDB's message, or if there is no result within `limit`.
pub fn administer(socket: &Path, statements: &str, limit: Duration) -> io::Result<Vec<Vec<String>>> {
    // The driver's own session settings contain a SELECT, which a node without quorum refuses.
    let options = MySqlConnectOptions::new()
        .socket(socket)
        .username("root")
        .ssl_mode(MySqlSslMode::Disabled)
        .pipes_as_concat(false)
        .no_engine_substitution(false)
        .disable_statement_logging();
    let query = async {
        let mut conn = options.connect().await?;
        let rows = conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(statements))).await;
        drop(conn.close().await);
        let texts = |row: &sqlx::mysql::MySqlRow| {
            let text =
                |column| row.try_get_unchecked::<Option<String>, _>(column).map(Option::unwrap_or_default);
            (0..row.len()).map(text).collect()
        };
        rows?.iter().map(texts).collect::<sqlx::Result<_>>()
    };
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async { tokio::time::timeout(limit, query).await })?.map_err(io::Error::other)
    };
    // The calling thread may belong to another runtime.
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
