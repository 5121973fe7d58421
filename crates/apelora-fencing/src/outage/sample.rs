//! What the leader sees of members and instances at one moment. All durations are ages.

use std::time::Duration;

use crate::cluster_view::{EvacuationStatus, ListedStatus};
use crate::ids::MemberName;
use crate::recovery::InstanceId;
use crate::stored_rows::MemberColumns;
use crate::{BootTime, Recovery, Supervisor};

/// What the leader sees of the cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// The members that the cluster lists.
    pub members: Vec<MemberSample>,
    /// All instances, sorted by id.
    pub instances: Vec<InstanceSample>,
    /// Whether an evacuation or a restore is moving instances.
    pub is_evacuating: bool,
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
}

/// Whether an instance runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// It has been seen running for this long.
    Running(Duration),
    /// Its member says that it has stopped or failed, and its owner has not stopped it. It last ran this long ago.
    Interrupted(Option<Duration>),
    /// It ran, and its member does not show it.
    Unseen,
    /// It was stopped, and is to be started.
    Waiting,
    /// It is stopped on purpose.
    Stopped,
}

/// Heartbeat ages are differences of whole seconds.
const HEARTBEAT_PRECISION: Duration = Duration::from_secs(1);

impl Sample {
    /// Takes a sample. Returns `None` unless the leader has a recent member list and knows the instances.
    pub fn take(now: BootTime, supervisor: &Supervisor, recovery: &Recovery) -> Option<Self> {
        let view = supervisor.view().filter(|_| recovery.is_loaded())?;
        if now.since(view.requested_at()) > supervisor.limits().lease_ttl {
            return None;
        }
        let is_moving = |status: &ListedStatus| matches!(status, ListedStatus::Moved(moved) if *moved != EvacuationStatus::Evacuated);
        let members = view.members().iter().map(|listed| member(now, supervisor, &listed.name));
        Some(Self {
            members: members.collect(),
            instances: recovery.instance_samples(now, supervisor),
            is_evacuating: view.members().iter().any(|listed| is_moving(&listed.status)),
        })
    }
}

fn member(now: BootTime, supervisor: &Supervisor, name: &MemberName) -> MemberSample {
    let member = supervisor.member(name);
    let is_confirmed = member.proof().is_some_and(|proof| proof.kind.rules().is_persons_word);
    MemberSample {
        name: name.clone(),
        liveness: liveness(now, supervisor, name),
        is_planned: (member.is_evacuated() || member.row().is_some_and(MemberColumns::is_locked))
            && !is_confirmed,
        uptime: member.booted_at().map(|at| now.since(at)),
    }
}

fn liveness(now: BootTime, supervisor: &Supervisor, name: &MemberName) -> Liveness {
    let (member, limits) = (supervisor.member(name), supervisor.limits());
    let silent_for = member.silent_since().map(|since| now.since(since));
    let is_off = member.proof().is_some();
    let (last_answer, is_away) = match member.status() {
        _ if member.is_up() => {
            return Liveness::Up(member.online_since().map(|since| now.since(since)).unwrap_or_default());
        }
        Some(ListedStatus::Offline) => {
            let listed_ago = supervisor.view().map(|view| now.since(view.requested_at())).unwrap_or_default();
            let heartbeat = member.listed().and_then(|listed| listed.heartbeat);
            let last_answer = match (heartbeat, member.alive_at()) {
                (Some(heartbeat), _) => {
                    LastAnswer::Heartbeat(heartbeat.age + listed_ago + HEARTBEAT_PRECISION)
                }
                (None, Some(at)) => LastAnswer::Estimate(now.since(at) + 2 * limits.heartbeat_round),
                (None, None) => LastAnswer::Unknown,
            };
            // Healthy members are listed as Offline for a moment after Incus' leader has changed.
            (last_answer, silent_for.is_some() || member.absence(now).watched_for > limits.heartbeat_round)
        }
        Some(ListedStatus::Moved(_)) if member.answers() && !is_off => return Liveness::Up(Duration::ZERO),
        Some(ListedStatus::Moved(_)) => {
            let estimate = silent_for.map(|time| LastAnswer::Estimate(time + limits.pass_gap()));
            // A busy member can miss one probe.
            (estimate.unwrap_or(LastAnswer::Unknown), silent_for >= Some(limits.heartbeat_round))
        }
        _ => return Liveness::Doubtful,
    };
    match is_away || is_off {
        true => Liveness::Away { last_answer, is_silent: is_off || silent_for.is_some() },
        false => Liveness::Doubtful,
    }
}
