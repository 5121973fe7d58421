//! The handles that the background tasks of one leadership share.

use std::sync::Arc;

use super::context::WorkerContext;
use super::database::LeaderLease;
use super::messages::LoopSender;

/// Handles for the background tasks of one leadership. Each task gets a clone.
#[derive(Clone)]
pub(crate) struct LeaderTerm {
    pub(crate) context: Arc<WorkerContext>,
    pub(crate) lease: Arc<dyn LeaderLease>,
    pub(crate) leader_loop: LoopSender,
}
