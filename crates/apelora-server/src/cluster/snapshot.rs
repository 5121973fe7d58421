//! Reads a [`Snapshot`] of the cluster from the database, along with the nodes and the notification targets.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use apelora_api::{HoldSummary, Status};
use apelora_fencing::ids::MemberName;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_status::leader_rows::PublishedDocument;
use apelora_status::upkeep::Upkeep;
use apelora_store::{ClusterRows, EntryWithNode, FenceRecord, MemberDetails, MemberNode, StoredTarget};
use apelora_verdict::{Snapshot, StoredCluster};
use time::PrimitiveDateTime;
use tokio::sync::OnceCell;

use super::LastStatus;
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
    /// The leader's status document, whose address identifies it.
    pub(super) document: Option<Arc<PublishedDocument>>,
    pub(super) status: OnceLock<Arc<Status>>,
    pub(super) last_status: LastStatus,
}

/// The snapshot of one request, which is read when it is first needed. A page passes it on to its calls of the API.
#[derive(Clone, Default)]
pub(crate) struct SharedSnapshot {
    snapshot: Arc<OnceCell<ClusterSnapshot>>,
    reader: Arc<OnceCell<Arc<App>>>,
}

impl SharedSnapshot {
    pub(crate) async fn get(&self, app: &App) -> Result<&ClusterSnapshot, ApiError> {
        self.snapshot.get_or_try_init(|| app.snapshot()).await
    }

    /// Returns `app`, or one with the last known data if the database has lost quorum. A request checks that once.
    pub(crate) async fn reader(&self, app: &Arc<App>) -> Arc<App> {
        let choose = async || app.last_known().await.map_or_else(|| Arc::clone(app), Arc::new);
        Arc::clone(self.reader.get_or_init(choose).await)
    }
}

impl App {
    /// Reads a snapshot.
    ///
    /// # Errors
    /// Fails only on a database error.
    pub(crate) async fn snapshot(&self) -> Result<ClusterSnapshot, ApiError> {
        let store = self.store();
        let ClusterRows {
            status: row,
            outages,
            lease,
            open,
            members: stored,
            nodes,
            workers,
            targets,
            shared,
        } = store.cluster_rows().await.map_err(store_error)?;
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
            document: row.as_ref().map(|row| Arc::clone(&row.document)),
            last_status: self.last_status.clone(),
            cluster: Snapshot::new(StoredCluster {
                members,
                sent: open
                    .as_ref()
                    .filter(|it| it.status == RecordStatus::Sent)
                    .map(|it| (it.member.clone(), it.way)),
                confirmed_by: stored
                    .iter()
                    .filter_map(|it| Some((it.member.clone(), confirmed_by(it)?)))
                    .collect(),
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

/// Returns the user whose manual confirmation is the member's latest proof.
fn confirmed_by(member: &MemberDetails) -> Option<String> {
    let proof = member.proof.as_ref().filter(|proof| proof.kind.rules().is_persons_word)?;
    let evidence: serde_json::Value = serde_json::from_str(&proof.evidence).ok()?;
    let user = evidence.get("user")?.as_str()?;
    (user != apelora_api::NOAUTH_USER).then(|| user.to_owned())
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
