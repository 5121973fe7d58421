//! Gives a test's database on a server the present schema, by copying one that was migrated once.
//!
//! The server's tests use this file too. SQLite needs no template, because it migrates in one short transaction.

use std::time::UNIX_EPOCH;

use apelora_store::{DatabaseUrl, Store, StoreConfig};
use sqlx::{AssertSqlSafe, Connection as _, MySqlConnection, PgConnection, Row as _};

/// Migrates the database at `url`. `admin` is the URL of another database on the same server.
///
/// A database that already has tables goes through the real migrations. On PostgreSQL, an empty one is replaced, so
/// nothing may be connected to it.
pub async fn migrate(admin: &str, url: &str) {
    let (server, name) = url.rsplit_once('/').unwrap();
    if url.starts_with("postgres") {
        let mut own = PgConnection::connect(url).await.unwrap();
        let tables =
            sqlx::query("SELECT 1 FROM pg_tables WHERE schemaname = 'public'").fetch_all(&mut own).await;
        own.close().await.unwrap();
        if tables.unwrap().is_empty() {
            return copy_on_postgres(admin, server, name).await;
        }
    } else {
        let mut own = MySqlConnection::connect(url).await.unwrap();
        let is_empty = sqlx::raw_sql("SHOW TABLES").fetch_all(&mut own).await.unwrap().is_empty();
        if is_empty {
            copy_on_mariadb(&mut own, server).await;
        }
        own.close().await.unwrap();
        if is_empty {
            return;
        }
    }
    upgrade(url).await;
}

/// Each build of a test program has its own template, so a changed migration never meets an old one.
fn template_name() -> String {
    let built = std::env::current_exe().unwrap().metadata().unwrap().modified().unwrap();
    format!("template_{}", built.duration_since(UNIX_EPOCH).unwrap().as_nanos())
}

async fn upgrade(url: &str) {
    Store::upgrade(&StoreConfig::new(DatabaseUrl::parse(url).unwrap())).await.unwrap();
}

fn sql(statement: String) -> sqlx::RawSql {
    sqlx::raw_sql(AssertSqlSafe(statement))
}

async fn copy_on_postgres(admin: &str, server: &str, name: &str) {
    let template = template_name();
    let mut conn = PgConnection::connect(admin).await.unwrap();
    sql(format!("SELECT pg_advisory_lock(hashtext('{template}'))")).execute(&mut conn).await.unwrap();
    let found =
        sql(format!("SELECT 1 FROM pg_database WHERE datname = '{template}'")).fetch_all(&mut conn).await;
    let first = if found.unwrap().is_empty() {
        // It gets its name only when it is complete.
        upgrade(&format!("{server}/{name}")).await;
        format!("ALTER DATABASE {name} RENAME TO {template}")
    } else {
        sqlx::raw_sql("SELECT pg_advisory_unlock_all()").execute(&mut conn).await.unwrap();
        format!("DROP DATABASE {name}")
    };
    for statement in [first, format!("CREATE DATABASE {name} TEMPLATE {template}")] {
        sql(statement).execute(&mut conn).await.unwrap();
    }
    conn.close().await.unwrap();
}

/// MariaDB and MySQL cannot copy a database, so this creates each table in its final form.
async fn copy_on_mariadb(own: &mut MySqlConnection, server: &str) {
    let template = template_name();
    sql(format!("DO GET_LOCK('{template}', 600); CREATE DATABASE IF NOT EXISTS {template}"))
        .execute(&mut *own)
        .await
        .unwrap();
    // Only the first test finds something to do.
    upgrade(&format!("{server}/{template}")).await;
    let tables = format!("DO RELEASE_LOCK('{template}'); SHOW TABLES FROM {template}");
    let mut statements = vec!["SET foreign_key_checks = 0".to_owned()];
    for row in sql(tables).fetch_all(&mut *own).await.unwrap() {
        let table: String = row.get_unchecked(0);
        let shown = sql(format!("SHOW CREATE TABLE {template}.{table}")).fetch_one(&mut *own).await.unwrap();
        statements.extend([
            shown.get_unchecked(1),
            format!("INSERT INTO {table} SELECT * FROM {template}.{table}"),
        ]);
    }
    sql(statements.join(";\n")).execute(own).await.unwrap();
}
