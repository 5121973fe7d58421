//! The latest result of a restart, as a typed value. The store converts it to the text of the column `detail`.

use std::sync::Arc;
use std::time::Duration;

use super::InstanceId;
use crate::MemberName;
use crate::invariant::Invariant;
use crate::obstacle::Obstacle;
use crate::restart_plan::StayReason;

/// The latest result of a restart.
///
/// Decisions use only [`Self::is_empty`]. Equality decides whether the row is stored again, so a new leader writes a row
/// once more when it replaces a stored text with the typed value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum RestartDetail {
    /// There is nothing to report.
    #[default]
    None,
    /// The text that an earlier leader stored. It is never parsed, and is written back unchanged.
    Stored(String),
    /// The current step has this problem.
    Problem(Problem),
    /// The plan has no target for the instance. If a member has refused it, this has that member and its answer.
    NoTarget(StayReason, Option<(MemberName, Problem)>),
    /// The instance runs on this member. If starts have failed before, this has their number and the last result.
    Runs(MemberName, Option<(u32, Box<Self>)>),
    /// The instance was moved to this member, and was stopped before the failure.
    LeftStopped(MemberName),
    /// The instance was moved to this member. It ran before the failure, but its settings forbid an automatic start.
    StartForbidden(MemberName),
    /// This target failed too, and a new restart continues from there.
    TargetFailed(MemberName),
    /// An operator moved the instance back to its old server.
    MovedBack(MemberName),
    /// An operator moved the instance to this member.
    MovedByOperator(MemberName),
    /// The instance was started this many times, and did not run afterwards.
    StartsWithoutEffect(u32),
    /// Starts failed for this long, the last one with this problem.
    StartsFailed(Duration, Problem),
    /// The instance shares a volume with one that is still on this old server.
    VolumeLeftBehind(MemberName),
    /// The instance was deleted.
    Deleted,
    /// The old server is no longer fenced.
    ProofLost {
        /// The old server.
        member: MemberName,
        /// The member to which the instance was or may have been moved.
        target: Option<MemberName>,
        /// The cluster group that the move may have removed from the instance.
        missing_group: Option<String>,
    },
}

impl RestartDetail {
    /// Wraps the text of a stored row.
    pub fn from_stored(text: String) -> Self {
        if text.is_empty() { Self::None } else { Self::Stored(text) }
    }

    /// Whether the stored text is empty. Leaders of all versions take that to mean that the restart has no problem.
    pub const fn is_empty(&self) -> bool {
        match self {
            Self::None => true,
            Self::Stored(text) | Self::Problem(Problem::Reported(text)) => text.is_empty(),
            _ => false,
        }
    }
}

/// Why a restart does not advance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Problem {
    /// An error message from the cluster or from the worker's client.
    Reported(String),
    /// The instance cannot move.
    Stays(StayReason),
    /// The cluster reported a successful move, but the instance's location did not change.
    NotMoved,
    /// The cluster reported a successful start, but the instance does not run.
    NotRunning,
    /// The instance may still run on this earlier server, whose proof has an obstacle.
    OldServerBlocked(MemberName, Obstacle),
    /// The instance may still run on this earlier server, which is online and has shown no boot since the move.
    OldServerNotRebooted(MemberName),
    /// The instance may still run on this earlier server, which is neither online nor fenced.
    OldServerNotFenced(MemberName),
    /// The cluster lists the instance as running on its old server.
    RunsOnOldServer(MemberName),
    /// This instance shares a volume with it, and must move first.
    AwaitsPartner(InstanceId),
    /// Its entry in the cluster's instance list is unreadable.
    EntryUnreadable,
    /// Its power state before the failure is unknown, because of this error.
    LastStateUnknown(Arc<str>),
    /// This member does not report whether the instance runs.
    StateUnknown(MemberName),
    /// The move or start was withheld, because it would violate this invariant.
    Violates(Invariant),
}
