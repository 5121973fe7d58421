//! Recoveries of the replicated database, stored as audit rows with the action `database.recovered`.

use apelora_maintenance::{Authority, Stamp};
use futures_util::future::BoxFuture;
use sea_query::{Expr, ExprTrait, Query};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::engine::{Conn, DbError, ErrorClass};
use crate::retry::{Abort, RetryableWrite};
use crate::table::audit::{self, NewAuditRow};
use crate::{AuditQuery, Direction, Store, StoreError};

const ACTION: &str = "database.recovered";
const USER: &str = "system:recovery";
/// The namespace in which a row's UUID derives from the recovery's id. Changing it breaks idempotency.
const NAMESPACE: Uuid = Uuid::from_u128(0x5d0c_7a3e_91b4_4f26_8c57_e2a1_064b_d93f);
/// Maximum number of recoveries that are listed.
const LISTED_MAX: u32 = 32;

/// A bootstrap of the replicated database after it had lost its primary component.
///
/// This is the evidence of the audit row. Other versions read it, so fields are only added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseRecovery {
    /// Identifies the recovery.
    pub id: String,
    /// The address of the bootstrapped host.
    pub host: String,
    /// Whether an operator ordered it.
    pub is_manual: bool,
    /// The addresses of the hosts that were left out.
    pub missing: Vec<String>,
    /// The Galera state UUID before the recovery.
    pub old_cluster: String,
    /// The position from which the cluster was bootstrapped.
    pub old_seqno: i64,
    /// The new Galera state UUID, if commits may have been lost. The precautions of a database failover were then taken.
    pub new_cluster: Option<String>,
}

impl DatabaseRecovery {
    fn summary(&self) -> String {
        let how = if self.is_manual { "manually" } else { "automatically" };
        let without = match self.missing.as_slice() {
            [] => String::new(),
            missing => format!(", without {}", missing.join(", ")),
        };
        let loss = match self.new_cluster {
            Some(_) if !self.is_manual => {
                "No confirmed change was lost. The leader's last writes may have been, so stored proofs of fencing were discarded."
            }
            Some(_) => "The last commits may have been lost, so stored proofs of fencing were discarded.",
            None => "No commits were lost.",
        };
        format!("The replicated database was recovered {how} from {}{without}. {loss}", self.host)
    }
}

impl Store {
    /// Audits a recovery of the replicated database. Does nothing if one with the same id is already audited.
    pub fn record_database_recovery<'a>(
        &'a self,
        recovery: &'a DatabaseRecovery,
        stamp: &'a Stamp,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { Ok(self.transact(&mut RecordRecovery { recovery, stamp }).await?) })
    }

    /// Reads the newest 32 recoveries, newest first, through the index on the action. Unreadable rows are skipped.
    pub fn database_recoveries(&self) -> BoxFuture<'_, Result<Vec<DatabaseRecovery>, StoreError>> {
        Box::pin(async move {
            let query = AuditQuery {
                action: Some(ACTION.to_owned()),
                direction: Direction::Descending,
                limit: LISTED_MAX,
                ..AuditQuery::default()
            };
            let rows = audit::read_page(&mut self.reader().await?, &query, None).await?;
            Ok(rows.iter().filter_map(|row| serde_json::from_str(&row.evidence).ok()).collect())
        })
    }
}

/// The transaction of [`Store::record_database_recovery`]. The unique UUID of the row replaces a lock.
struct RecordRecovery<'a> {
    recovery: &'a DatabaseRecovery,
    stamp: &'a Stamp,
}

impl RetryableWrite for RecordRecovery<'_> {
    const TAKES_LOCK: bool = false;
    type Locked = ();
    type Output = ();
    type Refusal = !;

    async fn lock(&mut self, _: &mut Conn) -> Result<(), DbError> {
        Ok(())
    }

    async fn write(&mut self, conn: &mut Conn, (): ()) -> Result<(), Abort<Self::Refusal>> {
        let Self { recovery, stamp } = *self;
        let uuid = Uuid::new_v5(&NAMESPACE, recovery.id.as_bytes());
        let is_same = Expr::col("uuid").eq(uuid.to_string());
        let existing = Query::select().column("uuid").from(audit::TABLE).and_where(is_same).take();
        if !conn.fetch_texts(&existing).await?.is_empty() {
            return Ok(());
        }
        let row = NewAuditRow {
            summary: recovery.summary(),
            evidence: serde_json::to_string(recovery).map_err(|e| DbError::new(ErrorClass::Other, e))?,
            ..NewAuditRow::new(uuid, stamp.at, &Authority::service(USER), ACTION)
        };
        audit::insert_rows(conn, vec![row]).await.map_err(|error| match error.class {
            ErrorClass::Unique(_) => Abort::Stale(error),
            _ => Abort::Database(error),
        })
    }
}
