//! Starts and ends the scheduled windows that are due.

use std::time::Duration;

use apelora_maintenance::{
    AuditEvent, Authority, CONDUCTOR, LockedNode, Operation, Stamp, miss_window_of_deleted_node, plan,
};
use futures_util::future::BoxFuture;

use crate::engine::{Conn, DbError, ErrorClass, clock};
use crate::messages::hold_events;
use crate::node_write::apply_plan;
use crate::retry::{Abort, RetryableWrite};
use crate::table::{audit, entry, fleet_entries, node, window};
use crate::{EntryWithNode, NodeRow, Store, StoreError};

/// Maximum number of nodes in one transaction.
const BATCH_SIZE: usize = 100;

impl Store {
    /// Reads the running windows that end within `time`, on the database's clock.
    pub fn ending_windows(&self, time: Duration) -> BoxFuture<'_, Result<Vec<EntryWithNode>, StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let latest = clock::read(&mut conn, self.clock_offset()).await?.after(time).utc_seconds();
            Ok(fleet_entries::ending_windows(&mut conn, latest).await?)
        })
    }

    /// Starts and ends the windows that are due, and calls `on_change` with each committed audit row.
    ///
    /// A window is due when both the database's clock and the time in the stamp have reached it, so one clock
    /// that is ahead does not end it early. Several servers may call this at once. If nothing is due, it
    /// costs two short queries.
    ///
    /// # Errors
    /// Fails on a database error. If only some nodes cannot be changed, all others are changed first.
    pub fn advance_windows<'a>(
        &'a self,
        next_stamp: &'a mut (dyn FnMut() -> Stamp + Send),
        on_change: &'a mut (dyn FnMut(&AuditEvent) + Send),
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let mut conn = self.reader().await?;
            let now = clock::read(&mut conn, self.clock_offset()).await?.utc_seconds();
            let mut ids = window::due_nodes(&mut conn, now).await?;
            drop(conn);
            ids.sort_unstable();
            let mut batches: Vec<&[i64]> = ids.chunks(BATCH_SIZE).rev().collect();
            let mut result = Ok(());
            while let Some(ids) = batches.pop() {
                let stamped = |id: &i64| {
                    let stamp = next_stamp();
                    (*id, Stamp { at: stamp.at.min(now), ..stamp })
                };
                let mut batch = AdvanceBatch { nodes: ids.iter().map(stamped).collect() };
                match self.transact(&mut batch).await.map_err(StoreError::from) {
                    Ok(events) => events.iter().for_each(&mut *on_change),
                    // One unreadable row must not keep the other nodes of its batch waiting.
                    Err(StoreError::Failed(_)) if ids.len() > 1 => batches.extend(ids.chunks(1)),
                    Err(error @ StoreError::Failed(_)) => result = Err(error),
                    Err(error) => return Err(error),
                }
            }
            result
        })
    }
}

/// The nodes of one transaction, each with the stamp of its change.
///
/// The transaction is idempotent: after a lost commit, its retry finds nothing due.
struct AdvanceBatch {
    nodes: Vec<(i64, Stamp)>,
}

impl RetryableWrite for AdvanceBatch {
    type Locked = Vec<NodeRow>;
    type Output = Vec<AuditEvent>;
    type Refusal = !;

    /// Ignores Ironic's reservations, which can last for a whole deployment. A window must start on time.
    async fn lock(&mut self, tx: &mut Conn) -> Result<Self::Locked, DbError> {
        node::lock_all(tx, &self.ids(), false).await
    }

    async fn write(&mut self, tx: &mut Conn, mut rows: Self::Locked) -> Result<Self::Output, Abort<!>> {
        let actor = Authority::service(CONDUCTOR);
        let mut entries = entry::read_for_nodes(tx, &self.ids()).await?;
        let mut windows = window::read_for_nodes(tx, &self.ids()).await?;
        let mut events = Vec::new();
        for (id, stamp) in &self.nodes {
            if let Some(row) = rows.iter_mut().find(|row| node::id(row) == *id) {
                let planned =
                    windows.extract_if(.., |planned| planned.is_on(row)).map(|planned| planned.window);
                let planned = planned.collect();
                let before =
                    LockedNode { planned, ..entries.remove(id).unwrap_or_default().into_locked_node(row) };
                let plan = plan(&Operation::AdvanceWindows, &before, &actor, &mut |_| true, stamp)
                    .map_err(|denial| DbError::new(ErrorClass::Other, denial))?;
                if plan.modifies(&before) {
                    apply_plan(tx, row, &plan, stamp).await?;
                    hold_events::insert(tx, &plan).await?;
                    events.extend_from_slice(plan.audit());
                }
            }
            for orphan in windows.iter().filter(|planned| planned.node_id == *id) {
                // There is no node to lock, so the server that deletes the row writes the audit row.
                if window::delete(tx, orphan.window.uuid).await? == 1 {
                    let missed = miss_window_of_deleted_node(&orphan.node, &orphan.window, stamp);
                    audit::insert(tx, &missed).await?;
                    let told: Vec<_> = missed.iter().flat_map(AuditEvent::hold_events).collect();
                    hold_events::insert_events(tx, &told).await?;
                    events.extend(missed);
                }
            }
        }
        Ok(events)
    }
}

impl AdvanceBatch {
    fn ids(&self) -> Vec<i64> {
        self.nodes.iter().map(|(id, _)| *id).collect()
    }
}
