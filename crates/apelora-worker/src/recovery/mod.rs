//! Restarts the instances of fenced members on other members.
//!
//! [`apelora_fencing::recovery`] decides each step of a restart; this module carries the steps out. Before each move and each
//! start it asks the leader loop for permission ([`crate::leadership::LoopSender::may_recover`]).

mod context;
mod coordinator;
mod probes;
mod report;
mod restart_task;
mod targets;

use std::sync::Arc;

use apelora_fencing::cluster_view::ClusterView;
use apelora_fencing::recovery::Permission;
use apelora_fencing::status::InstanceStatus;
use apelora_fencing::stored_rows::StoredState;
use apelora_fencing::supervisor::Obstacle;
use apelora_fencing::{BootTime, Incarnation, MemberName, Supervisor};
use tokio::sync::watch;

use self::context::{PassSnapshot, RecoveryContext};
use crate::leadership::LeaderTerm;

/// The leader loop's handle to the recovery task of one leadership.
pub(crate) struct RecoveryHandle {
    context: Arc<RecoveryContext>,
    /// Sends each pass's snapshot to the recovery task. It is `None` after [`Self::stop`].
    snapshots: Option<watch::Sender<PassSnapshot>>,
}

impl RecoveryHandle {
    /// Returns the handle and the future that runs the recoveries.
    pub(crate) fn new(term: LeaderTerm) -> (Self, impl Future<Output = ()> + Send) {
        let context = Arc::new(RecoveryContext::new(term));
        let (sender, receiver) = watch::channel(PassSnapshot::default());
        (Self { context: Arc::clone(&context), snapshots: Some(sender) }, coordinator::run(context, receiver))
    }

    /// Hands the result of a pass to the recovery task.
    ///
    /// `view` is the member list, if it could be read. `stored` holds the latest rows read from the database.
    pub(crate) fn update(
        &mut self,
        now: BootTime,
        supervisor: &Supervisor,
        view: Option<&ClusterView>,
        stored: &StoredState,
    ) {
        let Some(snapshots) = &self.snapshots else { return };
        let mut snapshot = PassSnapshot::new(now, supervisor, view, stored);
        if self.context.worker.config.dry_run {
            // In a dry run, the plan is still published, but nothing is restarted.
            snapshot.ready.clear();
        }
        self.context.ready.send_replace(snapshot.ready.clone());
        snapshots.send_replace(snapshot);
    }

    /// Returns plans and progress for the instances of `member`, for the status document.
    pub(crate) fn instances(&self, member: &MemberName) -> Vec<InstanceStatus> {
        report::instances(&self.context, member)
    }

    /// Returns a sign that a fenced member is still running, if any. Its instances must then not be
    /// restarted.
    pub(crate) fn obstacle(&self, member: &MemberName) -> Option<Obstacle> {
        self.context.liveness_obstacle(member)
    }

    /// Tells the recovery task to stop.
    pub(crate) fn stop(&mut self) {
        self.snapshots = None;
    }
}

/// Decides whether an instance's restart may continue.
///
/// `allowed` says whether the supervisor currently allows restarts for `member`. Returns `Revoked` if
/// `stored` shows that the member has a newer incarnation or is no longer proven off.
pub(crate) fn permission(
    allowed: bool,
    stored: &StoredState,
    member: &MemberName,
    incarnation: Incarnation,
) -> Permission {
    let row = stored.members.get(member);
    let is_proven = row.is_some_and(|row| row.incarnation == incarnation && row.is_proven_off());
    match (allowed && is_proven, row) {
        (true, _) => Permission::Granted,
        (false, Some(_)) if !is_proven => Permission::Revoked,
        // No database rows were read yet, or the supervisor forbids restarts for now.
        (false, _) => Permission::NotNow,
    }
}

#[cfg(test)]
mod tests;
