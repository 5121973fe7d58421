//! The members of the cluster: `GET /apelora/v1/members`.

use apelora_fencing::ReasonCode;
use apelora_fencing::condition::{self, MemberState};
use apelora_fencing::decide::Action;
use apelora_fencing::proof::PowerWord;
use apelora_fencing::record::{ProofKind, RecordStatus};
use apelora_fencing::status::{MapCondition, MapStatus};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Word;

/// All members of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Members {
    /// The current leader, and the age of its report.
    pub leader: Leader,
    /// The leader's BMC map. Null before its first report.
    pub map: Option<BmcMap>,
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
    pub status: Option<String>,
    /// What Apelora currently does about the member: `intent` (begin a power-off), `watch` (only read its
    /// BMC) or `refuse`. Null if it is unknown.
    #[schema(value_type = Option<String>)]
    pub action: Option<Word<Action>>,
    /// The latest decision about the member, whatever its age.
    pub last_judged: Option<Judged>,
    /// How often the member came Online after being away. 0 if it was never seen Online.
    pub incarnation: u64,
    /// Whether the member was Online when a leader last read the member list.
    pub online: bool,
    /// Seconds since the member last came Online after being away.
    pub last_online_secs: Option<f64>,
    /// Whether the member is proven off, so that its instances may start on other members.
    pub fenced: bool,
    /// The latest proof that the member was off.
    pub proof: Option<Proof>,
    /// The power-off of this member that is in progress.
    pub in_progress: Option<OpenFenceRecord>,
    /// The protocol that switches the member off: `redfish`, `ipmi`, `maas` or `lima`.
    ///
    /// Null if the BMC map has no entry for it.
    pub provider: Option<String>,
    /// The latest reading of the member's BMC.
    pub check: Option<Check>,
    /// The power state, if the latest reading returned one.
    pub power: Option<Power>,
    /// Whether the member's BMC is distrusted. It is not used until an operator trusts it again.
    pub distrusted: bool,
    /// Whether a maintenance entry prevents Apelora from switching the member off.
    pub held: bool,
    /// The maintenance entries that prevent Apelora from switching the member off.
    #[serde(default)]
    pub power_locks: Vec<PowerLock>,
    /// The UUID of the member's node. Null if the member has no node.
    pub node_uuid: Option<String>,
    /// The number of its instances that restart, move or stay if the member fails.
    pub instances: InstanceCounts,
}

/// A member's condition, as a summary for people.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Condition {
    /// `healthy`, `unprotected`, `silent`, `booting`, `locked`, `being_switched_off`, `not_proven_off`,
    /// `proven_off`, `restarting_elsewhere`, `evacuated`, `not_a_member` or `unknown`.
    #[schema(value_type = String)]
    pub state: MemberState,
    /// Whether the condition lasts until an operator does something.
    pub needs_person: bool,
    /// Whether Apelora will switch the member off without an operator.
    pub will_be_switched_off: bool,
    /// The reason code of the condition. If restarts are waiting, the code says what they wait for.
    pub reason: Option<String>,
    /// The condition in one sentence.
    pub sentence: String,
}

/// A decision about a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Judged {
    /// The age of the decision in seconds.
    pub age_secs: f64,
    /// The member's status in the cluster at that time.
    pub status: Option<String>,
    /// The decided action: `intent` (begin a power-off), `watch` (only read the BMC) or `refuse`.
    #[schema(value_type = String)]
    pub action: Word<Action>,
    /// The decision in one sentence.
    pub sentence: String,
    /// The reason codes that prevent a power-off, without duplicates.
    #[schema(value_type = Vec<String>)]
    pub reasons: Vec<Word<ReasonCode>>,
}

/// A proof that a member was off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Proof {
    /// `power-off`, `lease-dead` or `person`.
    #[schema(value_type = String)]
    pub kind: Word<ProofKind>,
    /// The incarnation of the member that the proof is for.
    pub incarnation: u64,
    /// The age of the proof in seconds.
    pub age_secs: f64,
    /// Whether the proof is valid now: it is for the current incarnation, and the member was not seen Online since.
    pub stands: bool,
    /// Whether restarts of instances rely on the proof already.
    pub recovery_started: bool,
}

/// A power-off in progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct OpenFenceRecord {
    /// The UUID of its fence record.
    #[schema(format = "uuid")]
    pub id: String,
    /// `intent`: nothing was sent yet. `sent`: a power-off was sent, or may have been sent.
    #[schema(value_type = String)]
    pub status: Word<RecordStatus>,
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
pub struct Power {
    /// The age of the reading in seconds.
    pub age_secs: f64,
    /// `On`, `Off`, `PoweringOn`, `PoweringOff`, `Paused` or `Unknown`.
    #[schema(value_type = String)]
    pub state: Word<PowerWord>,
}

/// How many of a member's instances restart, move and stay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceCounts {
    /// Instances that restart on another member.
    pub restart: usize,
    /// Stopped instances that move to another member and are not started.
    #[serde(rename = "move")]
    pub moved: usize,
    /// Instances that stay on the member.
    pub stay: usize,
}

/// A maintenance entry that prevents Apelora from switching a member off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PowerLock {
    /// The UUID of the entry.
    #[schema(format = "uuid")]
    pub entry_uuid: String,
    /// The UUID of the entry's node.
    #[schema(format = "uuid")]
    pub node_uuid: String,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// The user who created the entry.
    pub asserted_by: String,
    /// When the entry was created, in UTC.
    #[schema(format = "date-time")]
    pub asserted_at: String,
    /// The planned end of the work, in UTC.
    #[schema(format = "date-time")]
    pub until: Option<String>,
    /// Whether the planned end has passed. The entry stays active until somebody releases it.
    pub overdue: bool,
    /// Whether the member was evacuated for this work.
    pub evacuated: bool,
}

/// Whether a worker holds the leader lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaderState {
    /// A worker holds the leader lease.
    Leading,
    /// No worker holds the leader lease.
    None,
    /// The leader is unknown, because the server's database has lost quorum.
    Unknown,
}

/// The current leader, and the age of its report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Leader {
    /// `leading`; `none` if no worker holds the leader lease; `unknown` if the server's database has no majority.
    #[schema(value_type = String)]
    pub state: Word<LeaderState>,
    /// Identifies the worker process that holds the lease. Every start of a worker has a new id.
    #[schema(format = "uuid")]
    pub holder: Option<String>,
    /// The number of the current leadership. It grows with every new leader.
    pub epoch: Option<u64>,
    /// Seconds until the lease expires, unless it is renewed.
    pub lease_expires_in_secs: Option<f64>,
    /// The name of the worker that wrote the latest report.
    pub worker: Option<String>,
    /// Whether that worker runs with `--dry-run` and never switches a member off.
    pub dry_run: Option<bool>,
    /// The age of the latest report in seconds.
    pub status_age_secs: Option<f64>,
    /// The epoch in which the latest report was written.
    pub status_epoch: Option<u64>,
    /// Seconds since the worker last checked all members (the latest pass).
    pub pass_age_secs: Option<f64>,
    /// Whether the latest pass is at most 30 s old. Otherwise, `status` and `action` of all members are null.
    pub current: bool,
    /// The member that returned the member list in the latest pass.
    pub responder: Option<String>,
    /// The other member whose list was compared with that of `responder`.
    pub second: Option<String>,
    /// Why the member list could not be read.
    pub problem: Option<String>,
    /// A summary for people.
    pub sentence: String,
}

/// Whether the BMC map can be used.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BmcMap {
    /// `none`: there is no map, and no member is ever switched off. `valid`: the map is in use. `invalid`: no
    /// member is switched off until the map is corrected.
    #[schema(value_type = String)]
    pub condition: Word<MapCondition>,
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
    /// The reason code. It never changes, so programs can compare it.
    #[schema(value_type = String)]
    pub code: Word<ReasonCode>,
    /// The meaning of the code. Null for a code that this server does not know.
    pub sentence: Option<String>,
    /// What to do about it.
    pub remedy: Option<String>,
}

impl From<&str> for Reason {
    fn from(code: &str) -> Self {
        let code = Word::<ReasonCode>::from(code);
        let known = code.known();
        Self {
            code,
            sentence: known.map(|code| code.sentence().to_owned()),
            remedy: known.map(|code| code.remedy().to_owned()),
        }
    }
}

impl From<&MapStatus> for BmcMap {
    fn from(map: &MapStatus) -> Self {
        Self {
            condition: Word::Known(map.condition),
            sha256: map.sha256.clone(),
            problem: map.problem.clone(),
            warnings: map.warnings.clone(),
        }
    }
}

impl From<condition::Condition> for Condition {
    fn from(of: condition::Condition) -> Self {
        let condition::Condition { state, needs_person, will_be_switched_off, reason, sentence } = of;
        Self { state, needs_person, will_be_switched_off, reason, sentence }
    }
}
