//! The members of the cluster: `GET /apelora/v1/members`.

use apelora_fencing::bmc_map::Provider;
use apelora_fencing::cluster_view::{EvacuationStatus, ListedStatus};
use apelora_fencing::decide::Action;
use apelora_fencing::proof::PowerState;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::stored_rows::RecordStatus;
use apelora_fencing::{MemberName, ReasonCode};
use apelora_status::condition;
use apelora_status::document::MapCondition;
use apelora_status::instance::InstanceStatus;
use apelora_status::text::ReasonText as _;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{FindingCode, NetworkLease, ServerState};

/// All members of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Members {
    /// The current leader, and the age of its status report.
    pub leader: Leader,
    /// The status of the BMC map that the leader uses. Null until a leader has written a report.
    pub map: Option<BmcMapStatus>,
    /// The members, sorted by name.
    pub members: Vec<Member>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Member {
    /// The member's name in the cluster.
    pub name: String,
    /// The member's condition, as a summary for people.
    pub condition: Condition,
    /// The member's current status in the cluster. Null if it is unknown, or if the cluster does not list the
    /// member.
    #[schema(value_type = Option<String>)]
    pub status: Option<ListedStatus>,
    /// The leader's current decision about the member, or null if unknown.
    ///
    /// One of `intent` (begin a power-off), `bar` (begin a bar), `watch` (only read the BMC) and `refuse` (no power-off).
    #[schema(value_type = Option<String>)]
    pub action: Option<Action>,
    /// The latest decision about the member, whatever its age.
    pub last_judged: Option<MemberVerdict>,
    /// A counter that increases each time the member comes back Online. 0 if it was never seen Online.
    pub incarnation: u64,
    /// Whether the member was Online when a leader last read the member list.
    pub online: bool,
    /// Whether its daemon has stopped answering the leader's probes. The cluster notices that about 20 s later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unresponsive: bool,
    /// Seconds since the member last came back Online.
    pub last_online_secs: Option<f64>,
    /// Whether the member is fenced, so that its instances may start on other members.
    pub fenced: bool,
    /// The latest proof that the member was off.
    pub proof: Option<Proof>,
    /// The power-off or the bar of this member that is in progress.
    pub in_progress: Option<OpenFenceRecord>,
    /// The protocol that powers the member off: `redfish`, `ipmi`, `maas` or `lima`.
    ///
    /// Null if the BMC map has no entry for the member.
    #[schema(value_type = Option<String>)]
    pub provider: Option<Provider>,
    /// The latest reading of the member's BMC.
    pub check: Option<Check>,
    /// The power state, if the latest reading returned one.
    pub power: Option<ReportedPower>,
    /// Whether the member's BMC is distrusted. Apelora does not use a distrusted BMC until an operator trusts
    /// it again.
    pub distrusted: bool,
    /// Whether a power lock prevents Apelora from powering off the member. A shutdown lock counts too.
    pub held: bool,
    /// The maintenance entries that prevent Apelora from powering off the member.
    pub power_locks: Vec<PowerLock>,
    /// Seconds since the member took its shutdown lock. Absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown_lock_secs: Option<f64>,
    /// The UUID of the member's node. Null if the member has no node.
    pub node_uuid: Option<String>,
    /// How many instances would be restarted on other servers, only moved, or left in place if the member failed.
    pub instances: InstanceCounts,
    /// The proofs that protect it, as in the status: `power-off`, `cut-off` or `lease-dead`. Absent if it is not
    /// protected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub protected_by: Vec<ProofKind>,
    /// Its network lease. Absent while that is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_lease: Option<NetworkLease>,
}

impl Member {
    /// Whether it is shown as fenced. The stored proof can be a pass ahead of that, and counts only if the state is unknown.
    pub fn is_shown_fenced(&self) -> bool {
        self.condition.state == ServerState::Fenced
            || (self.condition.state == ServerState::Unknown && self.fenced)
    }

    /// Whether it is fenced by its network lease: it sends nothing, but may still have power.
    pub fn is_cut_off(&self) -> bool {
        self.is_shown_fenced() && self.proof.as_ref().is_some_and(|proof| proof.kind.is_cut_off())
    }

    /// Returns the power locks that people hold, without the shutdown lock.
    pub fn work_locks(&self) -> impl Iterator<Item = &PowerLock> {
        self.power_locks.iter().filter(|lock| !lock.shutdown)
    }

    /// Whether a person holds a power lock on the member.
    pub fn has_work_lock(&self) -> bool {
        self.work_locks().next().is_some()
    }

    /// Whether the member has a shutdown lock.
    pub const fn is_shutting_down(&self) -> bool {
        self.shutdown_lock_secs.is_some()
    }

    /// Whether the cluster lists the member as Offline. Returns `!self.online` if `status` is `None`.
    pub fn is_offline(&self) -> bool {
        self.status.as_ref().map_or(!self.online, |status| *status == ListedStatus::Offline)
    }

    /// Whether the member is fenced, offline or unreachable.
    pub fn has_failed(&self) -> bool {
        self.fenced || self.is_offline() || self.unresponsive || self.condition.is_silent()
    }

    /// Whether the member is away and not fenced, so that it could be powered off without a lock, even while it boots.
    pub fn needs_its_lock(&self) -> bool {
        let is_away = self.is_offline() || (self.is_evacuated() && self.condition.is_silent());
        self.condition.may_be_booting || (is_away && !self.fenced)
    }

    /// Whether a power-off or a bar is past the point at which a lock stops it.
    pub fn is_fencing_sent(&self) -> bool {
        self.in_progress.as_ref().is_some_and(|open| open.status == RecordStatus::Sent)
    }

    /// Whether the cluster lists the member as Evacuated.
    pub fn is_evacuated(&self) -> bool {
        self.status == Some(ListedStatus::Moved(EvacuationStatus::Evacuated))
    }
}

/// A human-readable summary of a member's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Condition {
    /// `healthy`, `unprotected`, `silent`, `booting`, `locked`, `being_switched_off`, `not_proven_off`, `proven_off`,
    /// `restarting_elsewhere`, `evacuated`, `not_a_member` or `unknown`.
    #[serde(rename = "state")]
    pub code: String,
    /// The state as it is shown, with the values of the status' `shown_state`.
    #[serde(rename = "shown_state", default)]
    #[schema(value_type = String)]
    pub state: ServerState,
    /// Whether the condition lasts until an operator does something.
    pub needs_person: bool,
    /// Whether Apelora will power the member off, or bar it, automatically.
    pub will_be_switched_off: bool,
    /// Whether the member is unreachable and within its boot time, even if it is locked or evacuated. Absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_booting: bool,
    /// A code for the cause of the condition, such as what blocks the instance restarts.
    pub reason: Option<String>,
    /// The condition, followed by advice.
    pub sentence: String,
    /// The condition alone, as a clause.
    pub brief: String,
}

impl Condition {
    /// Words the `condition` of the member `name`. `instances` are those that the leader lists for it.
    pub fn new(name: &MemberName, condition: &condition::Condition, instances: &[InstanceStatus]) -> Self {
        Self {
            code: condition.code().to_owned(),
            state: condition.state(),
            needs_person: condition.needs_person,
            will_be_switched_off: condition.will_be_fenced(),
            may_be_booting: condition.may_be_booting,
            reason: condition.reason().map(str::to_owned),
            sentence: condition.sentence(name, instances),
            brief: condition.brief(name, instances),
        }
    }

    /// Whether it does not answer, and is neither locked nor fenced. A host that stands by may read this from another version.
    pub fn is_silent(&self) -> bool {
        self.code == FindingCode::Silent
    }

    /// Whether it is fenced, and its instances are being restarted.
    pub fn is_failing_over(&self) -> bool {
        self.code == FindingCode::RestartingElsewhere
    }

    /// Why the member is not proven off, if it has been silent for too long.
    pub fn obstacle(&self) -> Option<ReasonCode> {
        self.reason.as_ref().filter(|_| self.state == ServerState::NotFenced)?.parse().ok()
    }
}

/// A decision about a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = Judged)]
pub struct MemberVerdict {
    /// The age of the decision in seconds.
    pub age_secs: f64,
    /// The member's status in the cluster when the decision was made.
    #[schema(value_type = Option<String>)]
    pub status: Option<ListedStatus>,
    /// The decided action: `intent` (begin a power-off), `bar` (begin a bar), `watch` (only read the BMC) or `refuse`.
    #[schema(value_type = String)]
    pub action: Action,
    /// The decision in one sentence.
    pub sentence: String,
    /// The reason codes that prevent a power-off, without duplicates.
    #[schema(value_type = Vec<String>)]
    pub reasons: Vec<ReasonCode>,
}

/// A proof that a member was off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Proof {
    /// `power-off`, `cut-off`, `lease-dead` or `person`.
    #[schema(value_type = String)]
    pub kind: ProofKind,
    /// The incarnation of the member that the proof is for.
    pub incarnation: u64,
    /// The age of the proof in seconds.
    pub age_secs: f64,
    /// Whether the proof is still valid. A valid proof is for the member's current incarnation, and the
    /// member has not been seen Online since.
    pub stands: bool,
    /// Whether failover of the member's instances has already begun on the basis of this proof.
    pub recovery_started: bool,
}

/// A power-off in progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct OpenFenceRecord {
    /// The UUID of the power-off's fence record.
    #[schema(format = "uuid")]
    pub id: String,
    /// `intent`: nothing was sent yet. `sent`: a power-off was sent, or may have been sent.
    #[schema(value_type = String)]
    pub status: RecordStatus,
}

/// A reading of a member's BMC.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Check {
    /// The age of the reading in seconds.
    pub age_secs: f64,
    /// Whether the reading found no problem that would prevent a power-off.
    pub good: bool,
    /// The problem that would prevent a power-off.
    pub reason: Option<Reason>,
    /// What was read, or what went wrong.
    pub detail: String,
}

/// The power state that a member's BMC reports.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = Power)]
pub struct ReportedPower {
    /// The age of the reading in seconds.
    pub age_secs: f64,
    /// `On`, `Off`, `PoweringOn`, `PoweringOff`, `Paused` or `Unknown`.
    #[schema(value_type = String)]
    pub state: PowerState,
}

/// A member's instances, counted by what happens to them if the member fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceCounts {
    /// Instances that restart on another member.
    pub restart: usize,
    /// Stopped instances that move to another member and stay stopped.
    #[serde(rename = "move")]
    pub moved: usize,
    /// The number of instances that stay on the member.
    pub stay: usize,
}

/// A maintenance entry that prevents Apelora from powering off a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PowerLock {
    /// The UUID of the `power_lock` maintenance entry.
    #[schema(format = "uuid")]
    pub entry_uuid: String,
    /// The UUID of the entry's node.
    #[schema(format = "uuid")]
    pub node_uuid: String,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// The user who created the entry.
    pub asserted_by: String,
    /// That user's name, if `asserted_by` is an id. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asserted_by_name: Option<String>,
    /// When the entry was created, in UTC.
    #[schema(format = "date-time")]
    pub asserted_at: String,
    /// When the maintenance work on the member is expected to end, in UTC.
    #[schema(format = "date-time")]
    pub until: Option<String>,
    /// Whether the time in `until` has passed. Even then, the entry stays active until somebody releases it.
    pub overdue: bool,
    /// Whether the member was evacuated for the maintenance work.
    pub evacuated: bool,
    /// True for the lock that the member took as it shut down, which ends by itself. Absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shutdown: bool,
}

impl PowerLock {
    /// Whether the user with the id `user` may treat the lock as their own.
    pub fn belongs_to(&self, user: &str) -> bool {
        apelora_maintenance::is_same_user(&self.asserted_by, user)
    }

    /// The author's name, or else the id.
    pub fn author(&self) -> &str {
        self.asserted_by_name.as_deref().unwrap_or(&self.asserted_by)
    }
}

/// Whether a worker holds the leader lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaderState {
    /// A worker holds the leader lease.
    Leading,
    /// No worker holds the leader lease.
    None,
    /// The leader is unknown, because Apelora's database has lost quorum.
    Unknown,
}

/// The current leader, and the age of its status report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Leader {
    /// Whether a worker holds the leader lease: `leading`, `none`, or `unknown` if Apelora's database has
    /// lost quorum.
    #[schema(value_type = String)]
    pub state: LeaderState,
    /// Identifies the worker process that holds the leader lease. A worker gets a new id each time it starts.
    #[schema(format = "uuid")]
    pub holder: Option<String>,
    /// The number of the current leadership. It grows with every new leader.
    pub epoch: Option<u64>,
    /// Seconds until the leader lease expires, unless it is renewed.
    pub lease_expires_in_secs: Option<f64>,
    /// The name of the worker that wrote the latest report.
    pub worker: Option<String>,
    /// Whether `worker` is in a dry run, and therefore powers nothing off and restarts nothing.
    pub dry_run: Option<bool>,
    /// The age of the leader's latest status report, in seconds.
    pub status_age_secs: Option<f64>,
    /// The epoch of the leader that wrote the latest status report.
    pub status_epoch: Option<u64>,
    /// Seconds since the worker last checked all members (the latest pass).
    pub pass_age_secs: Option<f64>,
    /// Whether the leader's latest pass is at most 30 s old. If it is older, `status` and `action` of all
    /// members are null.
    pub current: bool,
    /// The cluster member from which the leader read the member list in its latest pass.
    pub responder: Option<String>,
    /// A second member, from which the member list was also read to cross-check `responder`.
    pub second: Option<String>,
    /// Why the member list could not be read.
    pub problem: Option<String>,
    /// A summary for people.
    pub sentence: String,
}

impl Leader {
    /// Whether its latest pass is recent, and could read the member list.
    pub const fn sees_members(&self) -> bool {
        self.current && self.problem.is_none()
    }
}

/// Whether the BMC map can be used.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = BmcMap)]
pub struct BmcMapStatus {
    /// `none`: there is no map, and no member is ever powered off. `valid`: the map is in use. `invalid`: no member is
    /// powered off until the map is corrected.
    #[schema(value_type = String)]
    pub condition: MapCondition,
    /// SHA-256 digest of the file, in hex.
    pub sha256: Option<String>,
    /// Why the map is invalid, and how to correct it.
    pub problem: Option<String>,
    /// Warnings about a valid map.
    pub warnings: Vec<String>,
}

/// A reason code with its explanation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Reason {
    /// The reason code. Codes are stable, so programs can rely on them.
    pub code: String,
    /// The meaning of the code. Null for a stored code that is no longer in use.
    pub sentence: Option<String>,
    /// What an operator can do to fix the problem.
    pub remedy: Option<String>,
}

impl Reason {
    /// Explains a code.
    pub fn of(code: &str) -> Self {
        let known = code.parse::<ReasonCode>().ok();
        Self {
            code: code.to_owned(),
            sentence: known.map(|code| code.sentence().to_owned()),
            remedy: known.map(|code| code.remedy().to_owned()),
        }
    }
}
