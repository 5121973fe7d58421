//! Builds the status document from a copy of the leader's state.
//!
//! The document has a restart plan for every member, which takes up to a second in a large, full cluster. A copy lets
//! another thread compute it while the leader loop handles events.

use apelora_explain::status_builder::StatusBuilder;
use apelora_fencing::BootTime;
use apelora_leader::{Recovery, Supervisor};
use apelora_status::document::StatusDocument;
use apelora_status::outage::Sample;
use tokio::time::Instant;

/// Up to this many instances, the document is built within milliseconds.
const SMALL_CLUSTER: usize = 200;

/// The leader's state at one moment.
pub(super) struct StatusSnapshot {
    pub(super) now: BootTime,
    /// The same moment on the runtime's clock.
    pub(super) taken_at: Instant,
    pub(super) builder: StatusBuilder,
    pub(super) supervisor: Supervisor,
    pub(super) recovery: Recovery,
}

/// The result of [`StatusSnapshot::build`].
pub(crate) struct BuiltStatus {
    /// When the snapshot was taken.
    pub(super) at: BootTime,
    pub(super) taken_at: Instant,
    pub(super) document: StatusDocument,
    pub(super) sample: Option<Sample>,
    /// Whether the leader had made a pass and knew the instances.
    pub(super) is_complete: bool,
}

impl StatusSnapshot {
    /// Whether the build is too slow for the leader loop.
    pub(super) fn is_large(&self) -> bool {
        self.recovery.view(self.now, &self.supervisor).instances().nth(SMALL_CLUSTER).is_some()
    }

    /// Builds the document, without the worker's name and settings and the members' health.
    pub(super) fn build(self) -> BuiltStatus {
        let Self { now, taken_at, builder, supervisor, recovery } = self;
        BuiltStatus {
            at: now,
            taken_at,
            document: builder.build(now, &supervisor, &recovery),
            sample: apelora_explain::sample(now, &supervisor, &recovery),
            is_complete: recovery.is_loaded(),
        }
    }
}
