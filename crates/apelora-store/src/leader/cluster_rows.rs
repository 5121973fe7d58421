//! Reads all rows that the status depends on, in one transaction.

use std::collections::BTreeMap;

use apelora_fencing::ids::{HolderId, MemberName};
use apelora_maintenance::entry_types;
use apelora_sharing::Shared;
use apelora_status::outage::OutageTracker;
use apelora_status::worker_report::WorkerReport;
use futures_util::future::BoxFuture;

use super::{
    FenceRecord, LeaseState, MemberDetails, MemberNode, RecordQuery, StatusRow, fence_record, lease,
    member_node, outages, queries, sharing, status_tables, workers,
};
use crate::engine::{Conn, DbError};
use crate::messages::targets;
use crate::{Store, StoreError, StoredTarget};

/// The rows about the cluster at one moment.
#[derive(Debug)]
pub struct ClusterRows {
    /// The latest status document.
    pub status: Option<StatusRow>,
    /// The outages that have not ended.
    pub outages: OutageTracker,
    /// The leader lease.
    pub lease: LeaseState,
    /// The power-off or the bar in progress.
    pub open: Option<FenceRecord>,
    /// The stored members, sorted by name.
    pub members: Vec<MemberDetails>,
    /// Their nodes, as from [`Store::member_nodes`].
    pub nodes: BTreeMap<MemberName, MemberNode>,
    /// The reports of the workers that still run.
    pub workers: Vec<(HolderId, WorkerReport)>,
    /// The notification targets.
    pub targets: Vec<StoredTarget>,
    /// The shared configuration, if the hosts have one.
    pub shared: Option<Shared>,
}

impl Store {
    /// Reads the rows about the cluster from one snapshot of the database.
    pub fn cluster_rows(&self) -> BoxFuture<'_, Result<ClusterRows, StoreError>> {
        Box::pin(async move {
            let mut conn = self.snapshot().await?;
            let result = read(self, &mut conn).await;
            conn.rollback().await;
            Ok(result?)
        })
    }
}

async fn read(store: &Store, conn: &mut Conn) -> Result<ClusterRows, DbError> {
    let (offset, open) =
        (store.clock_offset(), RecordQuery { open: true, limit: 1, ..RecordQuery::default() });
    let members = queries::read_members(conn, &entry_types::power_locking_names()).await?;
    Ok(ClusterRows {
        status: status_tables::status(conn, store.document_cache(), offset).await?,
        outages: outages::read_tracker(conn).await?,
        lease: lease::read(conn, offset).await?,
        open: fence_record::list(conn, &open).await?.pop().map(|record| record.row),
        nodes: member_node::by_member(&members, &member_node::read_with_entries(conn, &members).await?),
        members: queries::member_details(conn, members, offset).await?,
        workers: workers::read_reports(conn, offset).await?,
        targets: targets::list(conn, offset).await?,
        shared: sharing::read_shared(conn, offset).await?,
    })
}
