//! The handles that background tasks share while this worker is the leader.

use std::sync::Arc;

use super::context::WorkerContext;
use super::database::LeaderLease;
use super::messages::LoopSender;

/// Handles that background tasks need while this worker is the leader. Each task gets a clone.
#[derive(Clone)]
pub(crate) struct LeaderTerm {
    pub(crate) context: Arc<WorkerContext>,
    pub(crate) lease: Arc<dyn LeaderLease>,
    pub(crate) leader_loop: LoopSender,
}
