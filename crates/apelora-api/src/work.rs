//! Planned maintenance of a member: the safety check, and the lock that depends on it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether a member may be rebooted or unplugged now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkSafety {
    /// Whether there is no objection.
    pub is_safe: bool,
    /// The reasons not to begin. None of them prevents a plain `power_lock` entry.
    pub objections: Vec<Objection>,
    /// What the operator must check or accept even if the work is safe, such as the storage's health.
    pub notes: Vec<String>,
}

/// A reason not to begin planned maintenance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Objection {
    /// `unknown_state`, `out_of_service`, `other_lock`, `power_off_sent`, `failed`, `others_out_of_service`,
    /// `incus_quorum`, `ovn_quorum`, `database_quorum` or `lease_quorum`.
    #[schema(value_type = String)]
    pub code: ObjectionCode,
    /// The objection as text.
    pub sentence: String,
}

/// The kind of an [`Objection`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "snake_case")]
pub enum ObjectionCode {
    /// No worker has read the member list recently.
    UnknownState,
    /// The member is locked or evacuated already. Only a conditional lock objects to that.
    OutOfService,
    /// Another user has a power lock on the member.
    OtherLock,
    /// A power-off may still take effect.
    PowerOffSent,
    /// The member is offline, barred or fenced.
    Failed,
    /// Another member is locked, evacuated or offline.
    OthersOutOfService,
    /// The database of Incus or LXD would lose quorum.
    IncusQuorum,
    /// OVN's database would lose quorum.
    OvnQuorum,
    /// Apelora's replicated database would lose quorum.
    DatabaseQuorum,
    /// The other members would lose the quorum of the network lease.
    LeaseQuorum,
}

/// A power lock that is taken only if the work is safe and no member is out of service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LockIfSafe {
    /// The description of the work, in 1 to 4,096 characters.
    pub reason: String,
    /// The planned end, in ISO 8601.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(format = "date-time")]
    pub until: Option<String>,
    /// Whether the caller will evacuate the member, so that `apelora member work stop` must restore it.
    #[serde(default)]
    pub evacuated: bool,
}

impl LockIfSafe {
    /// The code of the refusal if the leader stops during the check. It may have crashed with the member.
    pub const NOT_CHECKED: &str = "not_checked";
}

/// A step of a member that restores itself, because its shutdown has evacuated it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreReport {
    /// Whether the restore has ended. Otherwise it is about to begin.
    pub ended: bool,
    /// What the member is about to do, or the result, in 1 to 4,096 characters.
    pub reason: String,
}

/// A power lock that was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TakenLock {
    /// The name of the member.
    pub member: String,
    /// The UUID of the member's node.
    #[schema(format = "uuid")]
    pub node_uuid: String,
    /// The UUID of the `power_lock` entry. Release that entry to end the lock.
    #[schema(format = "uuid")]
    pub entry_uuid: String,
}
