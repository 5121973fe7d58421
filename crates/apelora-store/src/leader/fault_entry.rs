//! Asserts and releases the `fault` entry on the node of a failed member.
//!
//! The node may be busy: reserved by another service, or locked by another transaction. In that case, the
//! leader still commits the member's proof, and marks the entry change as pending in the member's row. The
//! leader retries pending changes each time it publishes its status.

use std::time::Duration;

use apelora_fencing::ids::{Incarnation, MemberName};
use apelora_fencing::proof_kind::ProofKind;
use apelora_maintenance::{Authority, CONDUCTOR, FaultKind, Operation, Plan, Stamp, plan};
use serde_json::Map;

use super::Warning;
use super::member::{self, FaultProgress, FaultState, MemberWithProof};
use super::member_node;
use super::node_links::NodeLinks;
use super::transaction::{FencingTx, LockLevel};
use crate::engine::{Conn, DbError};
use crate::node_write::apply_plan;
use crate::retry::Abort;
use crate::table::{entry, node};
use crate::{NodeColumn, NodeKey, NodeRow};

/// The reason text of the `fault` entry.
///
/// The node's owner and lessee can read it, so it says nothing about the cluster. Cluster details go into
/// `extra`, where only operators see them.
const FAULT_REASON: &str = "the server failed and is out of service";

/// Maximum number of attempts to lock a node's row.
///
/// Together, the attempts take longer than a normal API request holds that lock. If all fail, the proof is
/// committed without creating the node's `fault` entry.
const LOCK_ATTEMPTS: u32 = 10;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A pending change of a `fault` entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FaultEntryTask {
    /// Assert the entry, because the member was proven off.
    Assert {
        /// The value that identifies the `fault` entry, stored in its `extra.fence_record`.
        reference: String,
        /// The incarnation in which the member was proven off.
        incarnation: Incarnation,
        /// The kind of proof that the member is off.
        kind: ProofKind,
    },
    /// Release the `fault` entry identified by `reference`, if it is still active.
    Release {
        /// The entry's `extra.fence_record`.
        reference: String,
    },
}

impl FaultEntryTask {
    /// Returns the pending change to the member's `fault` entry, if any.
    pub(super) fn pending(member: &MemberWithProof) -> Option<Self> {
        let reference = member.fault.reference.clone()?;
        match member.fault.state? {
            FaultState::Due => {
                let incarnation = member.fault.incarnation?;
                let proof = member.proof.as_ref().filter(|proof| proof.incarnation == incarnation)?;
                Some(Self::Assert { reference, incarnation, kind: proof.kind })
            }
            FaultState::ReleaseDue => Some(Self::Release { reference }),
            FaultState::Asserted => None,
        }
    }

    fn operation(&self, member: &MemberName) -> Operation {
        match self {
            Self::Assert { reference, incarnation, kind } => {
                let mut extra = Map::new();
                extra.insert("fence_record".to_owned(), reference.as_str().into());
                extra.insert("member".to_owned(), member.as_str().into());
                extra.insert("incarnation".to_owned(), incarnation.0.into());
                extra.insert("proof".to_owned(), kind.as_str().into());
                let reason = Some(FAULT_REASON.to_owned());
                Operation::AssertFault { kind: FaultKind::PowerFailure, reason, extra }
            }
            Self::Release { reference } => Operation::ReleaseFault { fence_record: Some(reference.clone()) },
        }
    }

    /// Finds the node to change: the member's node for `Assert`, or the node that has the entry for
    /// `Release`.
    async fn find_node(&self, conn: &mut Conn, links: NodeLinks<'_>) -> Result<Option<NodeKey>, DbError> {
        match self {
            Self::Assert { .. } => {
                let rows = member_node::read_nodes(conn, &[links]).await?;
                let uuid = member_node::bound_index(links, &rows)
                    .and_then(|index| rows[index].text(NodeColumn::Uuid));
                Ok(uuid.map(|uuid| NodeKey::Uuid(uuid.to_owned())))
            }
            Self::Release { reference } => {
                Ok(entry::find_node_by_fault(conn, reference).await?.map(NodeKey::Uuid))
            }
        }
    }
}

/// A change to a `fault` entry, planned while the node's database row is locked.
pub(super) struct PlannedFaultEntry {
    /// The new state of the `fault` entry, to be stored in the member's row.
    pub(super) progress: FaultProgress,
    pub(super) warning: Option<Warning>,
    change: Option<Box<NodeUpdate>>,
}

/// A planned change to a node whose row this transaction has locked.
struct NodeUpdate {
    row: NodeRow,
    plan: Plan,
    stamp: Stamp,
}

/// The result of planning a [`FaultEntryTask`].
enum TaskPlan {
    Update(Box<NodeUpdate>),
    /// The entry is already in the desired state.
    Unchanged,
    /// The node is busy. Retry later.
    Busy(Warning),
    /// The task cannot be done, and a retry does not help.
    Impossible(Warning),
}

impl PlannedFaultEntry {
    /// Locks the member's node and plans `task`. `before` is the member's row before the change.
    pub(super) async fn plan(
        tx: &mut FencingTx<'_>,
        member: &MemberName,
        before: &MemberWithProof,
        task: &FaultEntryTask,
        stamp: Stamp,
    ) -> Result<Self, DbError> {
        // An entry outlives a proof that lapsed or was restored, and the next proof amends it. If that is not possible,
        // it stays as it is: nobody would release it under another reference.
        let mut standing = None;
        if let FaultEntryTask::Assert { incarnation, .. } = task
            && let (Some(FaultState::Asserted), Some(reference)) =
                (before.fault.state, &before.fault.reference)
            && let Some(uuid) = entry::find_node_by_fault(tx.conn(), reference).await?
        {
            let progress = FaultProgress { incarnation: Some(*incarnation), ..before.fault.clone() };
            let unchanged = Self { progress, warning: None, change: None };
            let bound = task.find_node(tx.conn(), NodeLinks::new(member, before)).await?;
            if bound != Some(NodeKey::Uuid(uuid)) {
                return Ok(unchanged);
            }
            standing = Some(unchanged);
        }
        let planned = plan_task(tx, member, before, task, stamp).await?;
        if let (Some(unchanged), TaskPlan::Busy(_) | TaskPlan::Impossible(_)) = (standing, &planned) {
            return Ok(unchanged);
        }
        let (change, warning, state) = match planned {
            TaskPlan::Update(update) => (Some(update), None, Some(FaultState::Asserted)),
            TaskPlan::Unchanged => (None, None, Some(FaultState::Asserted)),
            TaskPlan::Busy(warning) => (None, Some(warning), Some(FaultState::Due)),
            TaskPlan::Impossible(warning) => (None, Some(warning), None),
        };
        let progress = match task {
            FaultEntryTask::Assert { reference, incarnation, .. } => {
                FaultProgress { incarnation: Some(*incarnation), reference: Some(reference.clone()), state }
            }
            FaultEntryTask::Release { reference } => {
                let is_due = state == Some(FaultState::Due);
                FaultProgress {
                    incarnation: before.fault.incarnation,
                    reference: is_due.then(|| reference.clone()),
                    state: is_due.then_some(FaultState::ReleaseDue),
                }
            }
        };
        Ok(Self { progress, warning, change })
    }

    /// The uuid and name of the node that will be changed, if any.
    pub(super) fn node_names(&self) -> (Option<String>, Option<String>) {
        let Some(update) = &self.change else { return (None, None) };
        let text = |column| update.row.text(column).map(str::to_owned);
        (text(NodeColumn::Uuid), text(NodeColumn::Name))
    }

    /// Writes the planned change and the new state of the member's row.
    pub(super) async fn store(self, tx: &mut FencingTx<'_>, member: &MemberName) -> Result<(), DbError> {
        if let Some(mut update) = self.change {
            let NodeUpdate { row, plan, stamp } = &mut *update;
            apply_plan(tx.conn(), row, plan, stamp).await.map_err(|abort| match abort {
                Abort::Stale(error) | Abort::Database(error) => error,
                Abort::Refused(never) | Abort::Duplicate(never) => match never {},
            })?;
        }
        member::set_fault_progress(tx, member, &self.progress).await
    }
}

async fn plan_task(
    tx: &mut FencingTx<'_>,
    member: &MemberName,
    before: &MemberWithProof,
    task: &FaultEntryTask,
    stamp: Stamp,
) -> Result<TaskPlan, DbError> {
    let links = NodeLinks::new(member, before);
    if matches!(task, FaultEntryTask::Assert { .. }) && member_node::shares_node(tx.conn(), links).await? {
        let reason = "another member reports the same hardware UUID; set `node` in the BMC map".to_owned();
        return Ok(TaskPlan::Impossible(Warning::NoEntry { member: member.clone(), reason }));
    }
    let row = match task.find_node(tx.conn(), links).await? {
        None => None,
        Some(key) => match lock_node(tx, member, &key).await? {
            // Check again under the lock: a node that has just been given an owner may no longer match.
            Ok(row) => row.filter(|row| {
                matches!(task, FaultEntryTask::Release { .. })
                    || member_node::bound_index(links, std::slice::from_ref(row)).is_some()
            }),
            Err(busy) => return Ok(TaskPlan::Busy(busy)),
        },
    };
    let Some(row) = row else {
        return Ok(match task {
            FaultEntryTask::Assert { .. } => TaskPlan::Impossible(Warning::NoNode(member.clone())),
            FaultEntryTask::Release { .. } => TaskPlan::Unchanged,
        });
    };
    if let Some(host) = row.text(NodeColumn::Reservation) {
        let warning = Warning::NodeBusy { member: member.clone(), reserved_by: Some(host.to_owned()) };
        return Ok(TaskPlan::Busy(warning));
    }
    let entries = entry::read_for_node(tx.conn(), node::id(&row)).await?;
    let node = entries.into_locked_node(&row);
    let actor = Authority::service(CONDUCTOR);
    Ok(match plan(&task.operation(member), &node, &actor, &mut |_| true, &stamp) {
        Ok(plan) if plan.modifies(&node) => TaskPlan::Update(Box::new(NodeUpdate { row, plan, stamp })),
        Ok(_) => TaskPlan::Unchanged,
        Err(denial) => {
            TaskPlan::Impossible(Warning::NoEntry { member: member.clone(), reason: denial.to_string() })
        }
    })
}

/// Tries briefly to lock a node. The inner result is an `Err` if the node stays busy.
async fn lock_node(
    tx: &mut FencingTx<'_>,
    member: &MemberName,
    key: &NodeKey,
) -> Result<Result<Option<NodeRow>, Warning>, DbError> {
    let conn = tx.lock(LockLevel::Node);
    for _ in 0..LOCK_ATTEMPTS {
        let row = node::try_lock(conn, key).await?;
        if row.is_some() || node::read(conn, key, &[]).await?.is_none() {
            return Ok(Ok(row));
        }
        tokio::time::sleep(LOCK_RETRY_DELAY).await;
    }
    Ok(Err(Warning::NodeBusy { member: member.clone(), reserved_by: None }))
}
