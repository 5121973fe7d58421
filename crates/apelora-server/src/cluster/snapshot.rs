//! Reads a [`Snapshot`] of the cluster from the database, along with the nodes and the notification targets.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use apelora_api::{HoldSummary, Status};
use apelora_fencing::ids::MemberName;
use apelora_status::upkeep::Upkeep;
use apelora_store::{EntryWithNode, FenceRecord, MemberDetails, MemberNode, RecordQuery, StoredTarget};
use apelora_verdict::{Snapshot, StoredCluster};
use time::PrimitiveDateTime;
use tokio::sync::OnceCell;

use crate::app::{App, store_error};
use crate::error::ApiError;

/// A [`Snapshot`] of the cluster, and the state that only the API server adds to it.
pub(crate) struct ClusterSnapshot {
    /// The members, the workers and the leader's status document.
    pub(super) cluster: Snapshot,
    /// The current time. Only set if a power lock has a planned end, or a host tells of backups or certificates.
    pub(super) now: Option<PrimitiveDateTime>,
    stored: BTreeMap<MemberName, MemberDetails>,
    nodes: BTreeMap<MemberName, MemberNode>,
    /// The power-off in progress.
    open: Option<FenceRecord>,
    targets: Vec<StoredTarget>,
    shared: Option<apelora_sharing::Shared>,
    /// The holds, if the installation has never had a worker or a cluster.
    holds: Option<HoldSummary>,
    /// The backups and certificates of this server's host.
    pub(super) upkeep: Upkeep,
    pub(super) status: OnceLock<Status>,
}

/// The snapshot of one request, which is read when it is first needed. A page passes it on to its calls of the API.
#[derive(Clone, Default)]
pub(crate) struct SharedSnapshot(Arc<OnceCell<ClusterSnapshot>>);

impl SharedSnapshot {
    pub(crate) async fn get(&self, app: &App) -> Result<&ClusterSnapshot, ApiError> {
        self.0.get_or_try_init(|| app.snapshot()).await
    }
}

impl App {
    /// Reads a snapshot. Its parts are read one after another, so they may come from consecutive passes of
    /// the leader.
    ///
    /// # Errors
    /// Fails only on a database error.
    pub(crate) async fn snapshot(&self) -> Result<ClusterSnapshot, ApiError> {
        let store = self.store();
        let row = store.leader_status().await.map_err(store_error)?;
        let outages = store.open_outages().await.map_err(store_error)?.tracker;
        let lease = store.lease().await.map_err(store_error)?;
        let open = RecordQuery { open: true, limit: 1, ..RecordQuery::default() };
        let open = store.fence_records(&open).await.map_err(store_error)?.pop();
        let stored = store.stored_members().await.map_err(store_error)?;
        let nodes = store.member_nodes().await.map_err(store_error)?;
        let workers = store.worker_reports().await.map_err(store_error)?;
        let targets = store.targets().await.map_err(store_error)?;
        let shared = store.shared_configuration().await.map_err(store_error)?;
        let has_end =
            nodes.values().flat_map(|node| &node.power_locks).any(|lock| lock.entry.planned_end().is_some());
        let upkeep = self.upkeep();
        let has_dates =
            workers.iter().map(|(_, it)| &it.upkeep).chain([&upkeep]).any(|it| *it != Upkeep::default());
        let now = (has_end || has_dates).then(|| self.now());
        let has_majority = self.has_majority();
        // None of these ever goes away again, so the death of the last worker stays an alarm.
        let has_cluster = !lease.host.is_empty()
            || row.is_some()
            || !stored.is_empty()
            || shared.is_some()
            || store.has_had_worker().await.map_err(store_error)?;
        let holds = if has_cluster { None } else { Some(self.hold_summary().await?) };
        let members = stored.iter().map(|item| (item.member.clone(), item.row.clone())).collect();
        Ok(ClusterSnapshot {
            cluster: Snapshot::new(StoredCluster {
                members,
                lease,
                status: row,
                workers,
                outages,
                has_majority,
            }),
            now,
            stored: stored.into_iter().map(|item| (item.member.clone(), item)).collect(),
            nodes,
            open,
            targets,
            shared,
            holds,
            upkeep,
            status: OnceLock::new(),
        })
    }

    async fn hold_summary(&self) -> Result<HoldSummary, ApiError> {
        let (nodes, planned) = self.store().count_held_nodes_and_plans().await.map_err(store_error)?;
        let mut summary = HoldSummary { nodes, planned, ..HoldSummary::default() };
        for count in self.store().entry_counts().await.map_err(store_error)? {
            for (sums, number) in [(&mut summary.entries, count.count), (&mut summary.overdue, count.overdue)]
            {
                if number > 0 {
                    *sums.entry(count.entry_type.clone()).or_default() += number.unsigned_abs();
                }
            }
        }
        Ok(summary)
    }
}

impl ClusterSnapshot {
    /// Returns the holds, if the installation has never had a worker or a cluster.
    pub(super) const fn holds_without_cluster(&self) -> Option<&HoldSummary> {
        self.holds.as_ref()
    }

    /// Returns the state of the configuration that the hosts share, if they do.
    pub(super) const fn shared(&self) -> Option<&apelora_sharing::Shared> {
        self.shared.as_ref()
    }

    /// Returns the targets of messages.
    pub(crate) fn targets(&self) -> &[StoredTarget] {
        &self.targets
    }

    pub(super) fn stored_member(&self, member: &MemberName) -> Option<&MemberDetails> {
        self.stored.get(member)
    }

    /// Returns the user whose manual confirmation is the member's latest proof.
    pub(super) fn confirmed_by(&self, member: &MemberName) -> Option<String> {
        let evidence = &self.stored_member(member)?.proof.as_ref()?.evidence;
        let evidence: serde_json::Value = serde_json::from_str(evidence).ok()?;
        let user = evidence.get("user")?.as_str()?;
        (user != apelora_api::NOAUTH_USER).then(|| user.to_owned())
    }

    /// Returns what is stored about the member's node, including its power locks.
    pub(super) fn node(&self, member: &MemberName) -> Option<&MemberNode> {
        self.nodes.get(member)
    }

    /// Returns the power locks that prevent switching the member off.
    pub(super) fn power_locks(&self, member: &MemberName) -> &[EntryWithNode] {
        self.node(member).map(|node| node.power_locks.as_slice()).unwrap_or_default()
    }

    /// Whether a power lock is past its planned end.
    pub(super) fn is_overdue(&self, lock: &EntryWithNode) -> bool {
        lock.entry.planned_end().zip(self.now).is_some_and(|(until, now)| until < now)
    }

    /// Returns the member's power-off in progress.
    pub(super) fn open_record(&self, member: &MemberName) -> Option<&FenceRecord> {
        self.open.as_ref().filter(|open| open.member == *member)
    }
}
