//! What an upgrade needs to know about the version that uses the database. These queries work on every schema.

use std::time::Duration;

use apelora_maintenance::{Authority, Stamp};
use apelora_status::worker_report::REPORT_LIFETIME;
use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait, Query, SimpleExpr};
use semver::Version;
use serde_json::json;

use crate::engine::clock::micros;
use crate::engine::{Conn, DbError};
use crate::schema::{self, active_version};
use crate::table::audit::{self, NewAuditRow};
use crate::{SchemaStatus, Store, StoreError};

/// How long after the end of a leader lease another worker is expected to take it.
const HANDOVER: Duration = Duration::from_secs(15);
/// A failover that has been in one state for longer waits for an operator, and delays no upgrade.
const FAILOVER_MAX: Duration = Duration::from_secs(1_800);
/// The stored states of a member between its failure and the end of its restarts.
const FAILING_OVER: [&str; 3] = ["silent", "being_switched_off", "restarting_elsewhere"];

/// What the workers of the version that has the database are doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// Whether one of them leads, or has reported lately.
    pub has_worker: bool,
    /// Whether one of them leads, or is about to take over.
    pub is_led: bool,
    /// Whether the last leader has reported a failover as being under way.
    pub is_failing_over: bool,
}

impl Store {
    /// Reads the version of Apelora whose servers and workers may use the database, if it names one.
    pub fn active_version(&self) -> BoxFuture<'_, Result<Option<Version>, StoreError>> {
        Box::pin(async move { Ok(active_version::read(&mut self.reader().await?).await?) })
    }

    /// Like [`Self::status`], through this store's connections.
    pub fn schema_status(&self) -> BoxFuture<'_, Result<SchemaStatus, StoreError>> {
        Box::pin(async move { Ok(schema::status(&mut self.reader().await?).await?) })
    }

    /// Reads what the workers are doing.
    pub fn activity(&self) -> BoxFuture<'_, Result<Activity, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let now = conn.engine().now(self.clock_offset());
            let is_within = |column: &'static str, time| Expr::col(column).gt(now.clone().sub(micros(time)));
            let lease = "apelora_leader_lease";
            let is_held = has_row(&mut conn, lease, is_within("expires_at", Duration::ZERO)).await?;
            let was_held = has_row(&mut conn, lease, is_within("expires_at", HANDOVER)).await?;
            let reports = has_row(&mut conn, "apelora_worker", is_within("at", REPORT_LIFETIME)).await?;
            let is_open = Expr::col("ended_at").is_null().and(is_within("began_at", FAILOVER_MAX));
            let is_failure = Expr::col("state").is_in(FAILING_OVER);
            Ok(Activity {
                has_worker: is_held || reports,
                is_led: is_held || (was_held && reports),
                is_failing_over: has_row(&mut conn, "apelora_member_state", is_open.and(is_failure)).await?,
            })
        })
    }

    /// Audits that the database now belongs to this version. `backup` is the file on `stamp.host` with its earlier state.
    pub fn record_upgrade<'a>(
        &'a self,
        backup: Option<&'a str>,
        actor: &'a Authority,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let (version, host) = (apelora_status::VERSION, &stamp.host);
            let summary = match backup {
                Some(file) => format!("Apelora was upgraded to {version}. The backup is {file} on {host}."),
                None => {
                    format!("Apelora was upgraded to {version} without a backup, which failed on {host}.")
                }
            };
            let row = NewAuditRow {
                summary,
                evidence: json!({ "version": version, "host": host, "backup": backup }).to_string(),
                ..NewAuditRow::new(stamp.change, stamp.at, actor, "database.upgraded")
            };
            Ok(audit::insert_rows(&mut self.pools().writer(None).await?, vec![row]).await?)
        })
    }
}

/// A table that the schema does not have yet counts as empty.
async fn has_row(conn: &mut Conn, table: &'static str, condition: SimpleExpr) -> Result<bool, DbError> {
    let select =
        Query::select().expr(Expr::col(sea_query::Asterisk).count()).from(table).and_where(condition).take();
    Ok(schema::has_table(conn, table).await? && conn.fetch_ints(table, &select).await? != [0])
}
