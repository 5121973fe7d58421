//! Upgrades the schema. Several processes may safely do so at once.

use std::time::Duration;

use super::migrations::{self, MIGRATIONS, Migration};
use super::table_sql::{create_tables, created_table};
use super::{
    active_version, compatibility, core_tables, former_nodes, ironic_database, run_change, thaw_audit,
};
use crate::engine::{Conn, DbError, ErrorClass, Pools, Sql};
use crate::{ConnectError, Engine, random};

/// Lifetime of the upgrade lock in seconds, on the database's clock.
///
/// The holder renews the lock before each migration on PostgreSQL, and before each statement on MariaDB.
const LOCK_SECS: u32 = 60;
/// Poll interval while another process holds the upgrade lock.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of attempts to take the migration lock: enough for [`LOCK_SECS`] plus 30 s.
const LOCK_ATTEMPTS: u32 = 4 * (LOCK_SECS + 30);
/// SQLite's error message for a column that already exists.
const DUPLICATE_COLUMN: &str = "duplicate column name";

/// Applies the missing migrations up to version `up_to`, or all of them if `up_to` is `None`. After the last
/// one, it hands the database to this version. Does nothing if that is done already.
pub(crate) async fn upgrade(pools: &Pools, up_to: Option<u32>, database: &str) -> Result<(), ConnectError> {
    let up_to = up_to.unwrap_or(migrations::LATEST);
    let mut conn = pools.writer(None).await?;
    if conn.engine() != Engine::Sqlite {
        check_server(&mut conn, database).await?;
        thaw_audit(&mut conn).await?;
    }
    ironic_database::check_tables(&mut conn, database).await?;
    let status = compatibility::status(&mut conn).await?;
    status.check_origin(database)?;
    if status.is_newer() {
        return status.check(database);
    }
    if is_at_version(&mut conn, up_to).await? {
        return Ok(());
    }
    if conn.engine() == Engine::Sqlite {
        return upgrade_sqlite(conn, up_to).await;
    }
    create_migration_tables(&mut conn).await?;
    let holder = random::holder_id();
    for _ in 0..LOCK_ATTEMPTS {
        if is_at_version(&mut conn, up_to).await? {
            return Ok(());
        }
        if take_lock(&mut conn, &holder).await? {
            let result = upgrade_server(pools, &mut conn, &holder, up_to).await;
            // If this fails, the lock expires by itself.
            let _ = conn.execute(release_lock(&holder)).await;
            match result {
                Ok(true) => return Ok(()),
                Ok(false) => tracing::warn!("another process took over the upgrade; checking its result"),
                Err(error) => return Err(error),
            }
        }
        tokio::time::sleep(LOCK_POLL_INTERVAL).await;
    }
    Err(ConnectError::Schema(format!(
        "another process has been upgrading the database {database} for too long. Look for it, then run again: \
         apelora db upgrade"
    )))
}

/// Upgrades an SQLite file in one transaction, which also locks out other processes.
async fn upgrade_sqlite(mut conn: Conn, up_to: u32) -> Result<(), ConnectError> {
    conn.begin().await?;
    for statement in core_tables::migration().create_statements(Engine::Sqlite) {
        conn.run(statement).await?;
    }
    let current = compatibility::current(&mut conn).await?;
    for migration in pending(current, up_to) {
        apply(&mut conn, migration).await?;
    }
    if up_to >= migrations::LATEST {
        active_version::switch(&mut conn).await?;
    }
    conn.commit().await.map_err(ConnectError::from)
}

/// Applies migrations under the upgrade lock. Returns `false` if another process took the lock over.
async fn upgrade_server(
    pools: &Pools,
    lock: &mut Conn,
    holder: &str,
    up_to: u32,
) -> Result<bool, ConnectError> {
    let current = compatibility::current(lock).await?;
    let is_ironics = ironic_database::revision(lock).await?.is_some();
    for migration in pending(current, up_to) {
        let mut conn = pools.writer(None).await?;
        match conn.engine() {
            // PostgreSQL: one transaction renews the lock and applies the whole migration.
            Engine::Postgres => {
                conn.begin().await?;
                if conn.execute(renew_lock(Engine::Postgres, holder)).await? == 0 {
                    conn.rollback().await;
                    return Ok(false);
                }
                apply(&mut conn, migration).await?;
                conn.commit().await?;
            }
            // MariaDB: each schema change commits by itself.
            engine => {
                for statement in statements(&mut conn, migration).await? {
                    if conn.execute(renew_lock(engine, holder)).await? == 0 {
                        return Ok(false);
                    }
                    run_change(&mut conn, statement).await?;
                }
                record(&mut conn, migration).await?;
            }
        }
        if is_ironics {
            // Most migrations are about the cluster, and mean nothing to a site that runs Ironic.
            tracing::debug!(version = migration.version, name = migration.name, "migration applied");
        } else {
            tracing::info!(version = migration.version, name = migration.name, "migration applied");
        }
    }
    if up_to >= migrations::LATEST {
        active_version::switch(lock).await?;
    }
    Ok(true)
}

/// Returns the statements of a migration, if it may run. Ironic's own tables get nothing, not even an index that they lack.
async fn statements(conn: &mut Conn, migration: &Migration) -> Result<Vec<String>, ConnectError> {
    if migration.version == migrations::ONE_VERSION_SINCE {
        former_nodes::check(conn).await?;
    }
    let is_left_to_ironic = migration.version < migrations::ENTRIES_SINCE
        && ironic_database::revision(conn).await?.is_some()
        && ironic_database::has_table(conn, "node_history").await?;
    Ok(if is_left_to_ironic { Vec::new() } else { (migration.statements)(conn.engine()) })
}

/// Returns the names of all tables that an upgrade adds to Ironic's database, with the table of migrations first.
pub(crate) fn own_tables(engine: Engine) -> Vec<String> {
    let added = MIGRATIONS.iter().filter(|migration| migration.version >= migrations::ENTRIES_SINCE);
    let mut statements = create_tables(engine, &[core_tables::migration(), core_tables::migration_lock()]);
    statements.extend(added.flat_map(|migration| (migration.statements)(engine)));
    statements.iter().filter_map(|statement| created_table(statement)).map(str::to_owned).collect()
}

/// Returns the names of the tables into which a migration puts one row.
pub(crate) fn seeded_tables() -> Vec<String> {
    let statements = MIGRATIONS.iter().flat_map(|migration| (migration.statements)(Engine::Postgres));
    let seeded = |statement: String| {
        let (_, table) =
            statement.strip_prefix("INSERT ")?.rsplit_once("WHERE NOT EXISTS (SELECT 1 FROM ")?;
        table.strip_suffix(')').map(str::to_owned)
    };
    statements.filter_map(seeded).collect()
}

async fn apply(conn: &mut Conn, migration: &Migration) -> Result<(), ConnectError> {
    for statement in statements(conn, migration).await? {
        match conn.run(statement).await {
            // SQLite has no `ADD COLUMN IF NOT EXISTS`.
            Err(error) if conn.engine() == Engine::Sqlite && error.to_string().contains(DUPLICATE_COLUMN) => {
            }
            result => result?,
        }
    }
    Ok(record(conn, migration).await?)
}

async fn record(conn: &mut Conn, migration: &Migration) -> Result<(), DbError> {
    for statement in migrations::record(conn.engine(), migration) {
        conn.execute(statement).await?;
    }
    Ok(())
}

fn pending(current: u32, up_to: u32) -> impl Iterator<Item = &'static Migration> {
    MIGRATIONS.iter().filter(move |migration| migration.version > current && migration.version <= up_to)
}

async fn is_at_version(conn: &mut Conn, up_to: u32) -> Result<bool, DbError> {
    Ok(compatibility::current(conn).await? >= up_to
        && (up_to < migrations::LATEST
            || active_version::read(conn).await? >= Some(active_version::own_version())))
}

/// Creates the migration table and the migration lock table.
///
/// Failed statements are retried, because another process may be creating the same tables. On PostgreSQL,
/// that race causes an error even with `IF NOT EXISTS`.
async fn create_migration_tables(conn: &mut Conn) -> Result<(), DbError> {
    let engine = conn.engine();
    let mut statements = create_tables(engine, &[core_tables::migration(), core_tables::migration_lock()]);
    statements.push(format!(
        "INSERT INTO apelora_migration_lock (id, holder, expires_at) SELECT 1, '', {} \
         WHERE NOT EXISTS (SELECT 1 FROM apelora_migration_lock WHERE id = 1)",
        migrations::database_time(engine, 0),
    ));
    for statement in statements {
        let mut attempts = 0;
        while let Err(error) = run_change(conn, statement.clone()).await {
            attempts += 1;
            if attempts == 5 || error.class == ErrorClass::Connection {
                return Err(error);
            }
            tokio::time::sleep(LOCK_POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn take_lock(conn: &mut Conn, holder: &str) -> Result<bool, DbError> {
    let engine = conn.engine();
    let (now, until) = (migrations::database_time(engine, 0), migrations::database_time(engine, LOCK_SECS));
    let sql = Sql::plain(format!(
        "UPDATE apelora_migration_lock SET holder = '{holder}', expires_at = {until} \
         WHERE id = 1 AND (holder = '' OR expires_at < {now})"
    ));
    match conn.execute(sql).await {
        Ok(rows) => Ok(rows == 1),
        // Another process has locked the row while it applies a migration.
        Err(error) if error.class == ErrorClass::LockWait => Ok(false),
        Err(error) => Err(error),
    }
}

fn renew_lock(engine: Engine, holder: &str) -> Sql {
    Sql::plain(format!(
        "UPDATE apelora_migration_lock SET expires_at = {} WHERE id = 1 AND holder = '{holder}'",
        migrations::database_time(engine, LOCK_SECS),
    ))
}

fn release_lock(holder: &str) -> Sql {
    Sql::plain(format!("UPDATE apelora_migration_lock SET holder = '' WHERE id = 1 AND holder = '{holder}'"))
}

/// Rejects a PostgreSQL database that is not encoded in UTF-8.
pub(crate) async fn check_server(conn: &mut Conn, database: &str) -> Result<(), ConnectError> {
    if conn.engine() != Engine::Postgres {
        return Ok(());
    }
    let sql =
        "SELECT pg_encoding_to_char(encoding)::text FROM pg_database WHERE datname = current_database()";
    if conn.fetch_texts(Sql::plain(sql)).await? == ["UTF8"] {
        return Ok(());
    }
    Err(ConnectError::Schema(format!(
        "the database {database} is not encoded in UTF8. Create it with ENCODING 'UTF8'"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_an_operator_can_end_say_how() {
        for (class, expected) in [
            (ErrorClass::LockWait, "run this again"),
            (ErrorClass::Forbidden, "CREATE denied. Give it that right"),
        ] {
            let error = ConnectError::from(DbError::new(class, "CREATE denied")).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
