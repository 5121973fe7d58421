//! The one version of Apelora whose servers and workers may use the database.
//!
//! It is the `name` of the leader lease's only row. A worker takes and locks the lease by that name, so the statement
//! that changes it also ends every write of the previous version's leader. The lease keeps its expiry, because that
//! leader may still send what it was permitted to.

use std::time::Duration;

use apelora_status::VERSION;
use sea_query::{Expr, ExprTrait, Query};
use semver::Version;

use crate::engine::{Conn, DbError, ErrorClass};

const LEASE: &str = "apelora_leader_lease";
/// How often the switch is tried. On Galera, it can lose against a write of the leader.
const SWITCH_ATTEMPTS: u32 = 20;
const SWITCH_PAUSE: Duration = Duration::from_millis(100);

/// Returns the version of this program.
#[expect(clippy::expect_used, clippy::missing_panics_doc, reason = "cargo refuses any other version")]
pub fn own_version() -> Version {
    Version::parse(VERSION).expect("a semantic version")
}

/// Reads the version. Returns `None` for a database that no release since 0.5 has upgraded.
pub(crate) async fn read(conn: &mut Conn) -> Result<Option<Version>, DbError> {
    let names = conn.fetch_texts(&Query::select().column("name").from(LEASE).take()).await?;
    Ok(names.first().and_then(|name| name.parse().ok()))
}

/// Hands the database to this version, unless it belongs to this or a newer one. This is the last step of an upgrade.
pub(super) async fn switch(conn: &mut Conn) -> Result<(), DbError> {
    let mut attempts = 1;
    loop {
        match try_switch(conn).await {
            Err(error) if error.class == ErrorClass::Deadlock && attempts < SWITCH_ATTEMPTS => attempts += 1,
            result => return result,
        }
        tokio::time::sleep(SWITCH_PAUSE).await;
    }
}

async fn try_switch(conn: &mut Conn) -> Result<(), DbError> {
    if read(conn).await? >= Some(own_version()) {
        return Ok(());
    }
    let touched = Expr::col("touched").add(1);
    conn.execute(&Query::update().table(LEASE).value("name", VERSION).value("touched", touched).take())
        .await?;
    Ok(())
}
