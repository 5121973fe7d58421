//! What the leader sees of members and instances at one moment. All durations are ages.

use std::time::Duration;

use apelora_fencing::ids::MemberName;
use apelora_fencing::recovery::InstanceId;
use apelora_lease::{Closure, Time};

/// What the leader sees of the cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// How long ago the member list was requested.
    pub age: Duration,
    /// The members that the cluster lists; none if it does not answer.
    pub members: Vec<MemberSample>,
    /// All instances, sorted by id.
    pub instances: Vec<InstanceSample>,
    /// Whether an evacuation or a restore is moving instances.
    pub is_evacuating: bool,
}

impl Sample {
    pub(super) fn instance(&self, id: &InstanceId) -> Option<&InstanceSample> {
        self.instances.binary_search_by(|it| it.id.cmp(id)).ok().map(|index| &self.instances[index])
    }
}

/// One member of a [`Sample`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberSample {
    /// Its name.
    pub name: MemberName,
    /// Whether it runs.
    pub liveness: Liveness,
    /// Whether it is locked or evacuated, and nobody has confirmed it off.
    pub is_planned: bool,
    /// The time since its boot, if it tells that.
    pub uptime: Option<Duration>,
    /// What its lease agent reports; `None` if there is no recent report.
    pub valve: Option<ValveSample>,
}

/// What a lease agent reports about its valve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValveSample {
    /// Whether the member sends nothing. Otherwise the valve is open or gone.
    pub is_closed: bool,
    /// The latest closure that the agent remembers, which may last.
    pub closure: Option<Closure>,
    /// The time of the sample by the agent's clock.
    pub clock: Time,
}

/// Whether a member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// It has been seen running for this long.
    Up(Duration),
    /// The next passes will tell.
    Doubtful,
    /// The cluster has lost it.
    Away {
        /// When it last answered.
        last_answer: LastAnswer,
        /// Whether it is proven off, or ignores the leader's own requests too.
        is_silent: bool,
    },
}

/// When a member last answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastAnswer {
    /// The age of its last heartbeat.
    Heartbeat(Duration),
    /// An upper limit of that age, with Incus' default settings.
    Estimate(Duration),
    /// It was away when this leader began.
    Unknown,
}

/// One instance of a [`Sample`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceSample {
    /// The instance.
    pub id: InstanceId,
    /// The member that it is on.
    pub member: MemberName,
    /// Whether it runs.
    pub state: RunState,
    /// Whether it last ran on another member.
    pub is_moved: bool,
}

/// Whether an instance runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// It has been seen running for this long.
    Running(Duration),
    /// The same, but its start may still fail.
    Starting(Duration),
    /// Its member says that it has stopped or failed, and its owner has not stopped it. It last ran this long ago.
    Interrupted(Option<Duration>),
    /// It ran, and its member does not show it.
    Unseen,
    /// It was stopped, and is to be started.
    Waiting,
    /// It is stopped on purpose.
    Stopped,
}
