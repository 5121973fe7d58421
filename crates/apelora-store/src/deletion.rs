//! Records the deletion of held nodes by Ironic. [`apelora_maintenance::deletion`] builds the rows.

use std::collections::BTreeSet;

use apelora_maintenance::{AuditEvent, Authority, MaintenanceAction, Stamp, deletion};
use futures_util::future::BoxFuture;
use time::Duration;
use uuid::Uuid;

use crate::engine::{Conn, DbError, ErrorClass};
use crate::messages::hold_events;
use crate::retry::{Abort, RetryableWrite};
use crate::table::{audit, change_feed, node};
use crate::{AuditQuery, AuditRecord, Direction, NodeKey, Store, StoreError};

/// How long after a request [`Store::complete_deletions`] still looks for its node.
const OPEN_FOR: Duration = Duration::HOUR;
/// Maximum number of requests that one search considers.
const REQUESTS_MAX: u32 = 10_000;
/// Maximum number of a node's newest audit rows among which the request is expected.
const TRAIL_MAX: u32 = 100;

impl Store {
    /// Stores the row of [`deletion::requested`].
    pub fn request_deletion<'a>(
        &'a self,
        stamp: &'a Stamp,
        request: AuditEvent,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            self.transact(&mut RecordDeletion { stamp, step: Step::Request(&request) }).await?;
            Ok(())
        })
    }

    /// Records the requested deletion of a node, unless that is done already.
    ///
    /// `has_reported` says that a door has reported Ironic's success. Returns `false`, and writes nothing, if the
    /// node still exists.
    pub fn complete_deletion<'a>(
        &'a self,
        stamp: &'a Stamp,
        node_uuid: &'a str,
        has_reported: bool,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            // Reading outside the transaction spares a write lock while the node exists.
            let key = NodeKey::Uuid(node_uuid.to_owned());
            if node::read(&mut self.reader().await?, &key, &[]).await?.is_some() {
                return Ok(false);
            }
            self.transact(&mut RecordDeletion { stamp, step: Step::Complete { node_uuid, has_reported } })
                .await?;
            Ok(true)
        })
    }

    /// Records the deletions of the last hour whose end nobody has reported, for example after a crash.
    pub fn complete_deletions<'a>(
        &'a self,
        next_stamp: &'a mut (dyn FnMut() -> Stamp + Send),
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let from = Some(next_stamp().at.saturating_sub(OPEN_FOR));
            let query = |action: MaintenanceAction| AuditQuery {
                action: Some(action.as_str().to_owned()),
                from,
                direction: Direction::Descending,
                limit: REQUESTS_MAX,
                ..AuditQuery::default()
            };
            let mut rows = self.audit(&query(MaintenanceAction::DeletionRequested)).await?;
            if rows.is_empty() {
                return Ok(());
            }
            rows.extend(self.audit(&query(MaintenanceAction::NodeDeleted)).await?);
            rows.sort_unstable_by_key(|row| row.seq);
            let mut open = BTreeSet::new();
            for row in rows {
                let Some(uuid) = row.node_uuid else { continue };
                if row.action == MaintenanceAction::NodeDeleted.as_str() {
                    open.remove(&uuid);
                } else {
                    open.insert(uuid);
                }
            }
            for uuid in open {
                self.complete_deletion(&next_stamp(), &uuid, false).await?;
            }
            Ok(())
        })
    }
}

/// The transaction that stores one of the two rows of a deletion.
struct RecordDeletion<'a> {
    stamp: &'a Stamp,
    step: Step<'a>,
}

enum Step<'a> {
    Request(&'a AuditEvent),
    /// The node with this UUID is gone.
    Complete {
        node_uuid: &'a str,
        has_reported: bool,
    },
}

impl RetryableWrite for RecordDeletion<'_> {
    const TAKES_LOCK: bool = false;
    type Locked = ();
    type Output = ();
    type Refusal = !;

    fn change_id(&self) -> Uuid {
        self.stamp.change
    }

    /// Locks nothing. The unique id of the audit row keeps it from being stored twice.
    async fn lock(&mut self, _tx: &mut Conn) -> Result<(), DbError> {
        Ok(())
    }

    async fn write(&mut self, tx: &mut Conn, (): ()) -> Result<(), Abort<!>> {
        let row = match self.step {
            Step::Request(row) => Some(row.clone()),
            Step::Complete { node_uuid, has_reported } => {
                deletion::completed(&trail(tx, node_uuid).await?, has_reported)
            }
        };
        let Some(row) = row else { return Ok(()) };
        audit::insert(tx, std::slice::from_ref(&row)).await.map_err(|error| match error.class {
            ErrorClass::Unique(_) => Abort::Stale(error),
            _ => Abort::Database(error),
        })?;
        hold_events::insert_events(tx, &row.hold_events()).await?;
        let Stamp { change, at, .. } = self.stamp;
        Ok(change_feed::insert(tx, *change, change_feed::NODE, &row.node_uuid, *at).await?)
    }
}

/// Reads a node's newest rows about maintenance, newest first.
async fn trail(conn: &mut Conn, node_uuid: &str) -> Result<Vec<AuditEvent>, DbError> {
    let query = AuditQuery {
        node_uuid: Some(node_uuid.to_owned()),
        direction: Direction::Descending,
        limit: TRAIL_MAX,
        ..AuditQuery::default()
    };
    Ok(audit::read_page(conn, &query, None).await?.into_iter().filter_map(to_event).collect())
}

/// Returns `None` for a row that is not about maintenance.
fn to_event(row: AuditRecord) -> Option<AuditEvent> {
    Some(AuditEvent {
        uuid: row.uuid.parse().ok()?,
        at: row.at,
        action: row.action.parse().ok()?,
        actor: Authority {
            scope: row.scope.parse().ok(),
            user: row.user,
            name: row.user_name,
            project: row.project,
        },
        node_uuid: row.node_uuid?,
        node_name: row.node_name,
        summary: row.summary,
        evidence: serde_json::from_str(&row.evidence).ok()?,
    })
}
