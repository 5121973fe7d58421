//! The stored state of one instance's restart.

mod detail;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};

pub use self::detail::{Problem, RestartDetail};
use crate::ids::{Incarnation, MemberName};

/// Identifies an instance in the cluster. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceId {
    /// Its project.
    pub project: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
}

impl InstanceId {
    /// Creates the id of the instance `name` in `project`.
    pub fn new(project: &str, name: &str) -> Self {
        Self { project: project.into(), name: name.into() }
    }
}

impl fmt::Display for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.project, self.name)
    }
}

/// The progress of an instance's restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[derive(Serialize, Deserialize, EnumString, VariantArray, IntoStaticStr, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum RestartStep {
    /// The instance must be moved.
    Planned,
    /// The request to move the instance was sent, or may have been sent.
    Moving,
    /// The instance has been moved to the target member.
    Moved,
    /// A start was or may have been requested.
    Starting,
    /// The instance is on the target member. It is running, unless the plan was to leave it stopped.
    Done,
    /// The instance stays where it is.
    Stays,
    /// Apelora gave up on the restart. A person must decide what happens to the instance.
    GaveUp,
    /// The restart was abandoned because the member is no longer proven off. It resumes after a new proof,
    /// or after the member has rebooted.
    ProofLost,
}

impl RestartStep {
    /// All steps.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the step's name, which is stable across versions.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the restart has ended.
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Stays) || self.is_failure()
    }

    /// Whether the restart has ended without success.
    pub const fn is_failure(self) -> bool {
        matches!(self, Self::GaveUp | Self::ProofLost)
    }
}

/// The stored state of one restart.
///
/// The row is identified by `member`, `incarnation`, `project` and `instance`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecoveryRow {
    /// The failed member.
    pub member: MemberName,
    /// The member's incarnation that is proven off.
    pub incarnation: Incarnation,
    /// The instance's project.
    pub project: String,
    /// The instance's name.
    pub instance: String,
    /// The member to which the instance is moved, if one was chosen.
    pub target: Option<MemberName>,
    /// Whether to start the instance after the move. If `false`, the instance is only moved.
    pub start: bool,
    /// The step that the instance's restart has reached.
    pub step: RestartStep,
    /// How many times the current step has failed.
    pub attempts: u32,
    /// The latest result.
    pub detail: RestartDetail,
    /// The members to which a move was or may have been requested, the latest one last.
    pub tried: Vec<MemberName>,
    /// Whether the cluster has shown the instance on another member than `member`.
    pub moved: bool,
    /// Whether a failed restart needs no more attention, for example because the instance runs again.
    pub settled: bool,
}

impl RecoveryRow {
    /// Whether the database takes this row while the switch is `enabled`.
    ///
    /// A move or a start is stored before it is requested, so none begins after `apelora disable`.
    pub const fn may_be_stored(&self, enabled: Option<bool>) -> bool {
        !matches!((self.step, enabled), (RestartStep::Moving | RestartStep::Starting, Some(false)))
    }

    /// Creates the row of a restart that has no target yet.
    pub fn new(member: MemberName, incarnation: Incarnation, project: &str, instance: &str) -> Self {
        Self {
            member,
            incarnation,
            project: project.to_owned(),
            instance: instance.to_owned(),
            target: None,
            start: false,
            step: RestartStep::Planned,
            attempts: 0,
            detail: RestartDetail::None,
            tried: Vec::new(),
            moved: false,
            settled: false,
        }
    }

    /// Whether the restart has failed, and nobody has dealt with the instance since.
    pub const fn is_unresolved(&self) -> bool {
        self.step.is_failure() && !self.settled
    }

    /// Whether the instance may have left `member` in the cluster's database without being stopped there.
    pub const fn may_run_on_old_server(&self) -> bool {
        (self.moved || !self.tried.is_empty()) && (!self.step.is_final() || self.is_unresolved())
    }
}

/// A restart as the database returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRestart {
    /// The restart's state.
    pub row: RecoveryRow,
    /// Time since the row was last written.
    pub age: Duration,
    /// Time since [`RecoveryRow::moved`] was first stored as true.
    pub moved_age: Option<Duration>,
}
