//! Response types for listing fence records (`GET /apelora/v1/fence/records`) and for reading one record.

use apelora_fencing::Way;
use apelora_fencing::stored_rows::{EvidenceTopic, RecordStatus};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::Reason;

/// A page of fence records, newest first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FenceRecords {
    /// The records, without their evidence.
    pub records: Vec<FenceRecord>,
    /// The URL of the next page, if there may be one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The record of one attempt at a power-off or a bar, from its start (the intent) to its outcome.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FenceRecord {
    /// The sequence number. It grows with every fence record.
    pub seq: i64,
    /// The UUID of the record.
    #[schema(format = "uuid")]
    pub id: String,
    /// The name of the member.
    pub member: String,
    /// The member's incarnation when the record was created.
    pub incarnation: u64,
    /// The hardware UUID in the BMC map. Null for a bar, and for the test provider `lima`.
    pub hardware_uuid: Option<String>,
    /// The record's status: `intent`, `sent`, `fenced`, `failed`, `refused` or `superseded`.
    #[schema(value_type = String)]
    pub status: RecordStatus,
    /// Why the power-off ended with this status.
    pub reason: Option<Reason>,
    /// Whether the power-off or the bar was sent, or may have been sent. Null while the fence record is open.
    pub sent: Option<bool>,
    /// The protocol: `redfish`, `ipmi`, `maas` or `lima`. A bar has `network-lease`.
    pub provider: String,
    /// The address of the BMC, or the boot that is barred.
    pub target: String,
    /// SHA-256 digest of the BMC map that was used, in hex. All zeros for a bar.
    pub mapping_sha256: String,
    /// How long the member had been Offline when the record was created, in seconds.
    pub offline_for_secs: f64,
    /// Number of members in the cluster.
    pub members_total: u32,
    /// Number of Offline members.
    pub members_offline: u32,
    /// Seconds that were left on the leader lease when the record was created.
    pub lease_remaining_secs: f64,
    /// The cluster member from which the leader read the member list.
    pub responder: String,
    /// The member that supplied a second member list, to cross-check the list from `responder`.
    pub second: Option<String>,
    /// When the member's status last changed to Online, in UTC.
    pub last_online_at: Option<String>,
    /// The time of the previous power-off with the same member name or hardware UUID, in UTC.
    pub last_power_off_at: Option<String>,
    /// The epoch of the leader that created the record.
    pub epoch: u64,
    /// The id of the worker process that created the record.
    pub holder: String,
    /// The epoch of the last leader that took over this record while it was open.
    pub adopted_epoch: Option<u64>,
    /// When the intent was committed, in UTC.
    pub intent_at: String,
    /// When the leader stored the permit for the power-off, in UTC. A power-off may have been sent after this
    /// time.
    pub permit_at: Option<String>,
    /// When a new leader last took over the open record, in UTC.
    pub adopted_at: Option<String>,
    /// The time of the first Off reading that counts towards the proof, in UTC.
    pub first_off_at: Option<String>,
    /// When the record was closed, in UTC.
    pub final_at: Option<String>,
    /// Number of BMC readings that returned Off.
    pub off_readings: u32,
    /// Number of BMC readings that failed or did not return Off.
    pub other_readings: u32,
    /// The observations and actions, in order. Null in responses that list records.
    pub evidence: Option<Vec<Evidence>>,
    /// The input of the decision that opened the record, for `apelora fence replay`. Present only in the response
    /// for a single record, and only if the input is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub world: Option<Value>,
}

impl FenceRecord {
    /// How the record stops its member.
    pub fn way(&self) -> Way {
        Way::of_provider(self.provider.as_str())
    }
}

/// The input of the decision that opened a fence record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RecordWorld {
    /// The UUID of the record.
    #[schema(format = "uuid")]
    pub record: String,
    /// The member that the decision chose for a power-off.
    pub member: String,
    /// The input, for `apelora fence replay`.
    ///
    /// Null if an older version wrote the record, or if the record is `refused` and the member has 100 newer
    /// such records.
    #[schema(value_type = Option<Object>)]
    pub world: Option<Value>,
}

/// An observation or an action during a power-off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Evidence {
    /// When the observation or action took place, in UTC.
    pub at: String,
    /// Seconds since the fence record was created. If a new leader took the record over, the count starts at
    /// the takeover.
    pub offset_secs: f64,
    /// What the evidence is about: `incus`, `identity`, `power`, `send` or `lease`.
    #[schema(value_type = String)]
    pub kind: EvidenceTopic,
    /// The result: a power state, a response or a reason code.
    pub outcome: String,
    /// An explanation of `outcome`. Present only if `outcome` is a reason code.
    pub reason: Option<Reason>,
    /// Details of limited length, without secrets.
    pub detail: String,
}
