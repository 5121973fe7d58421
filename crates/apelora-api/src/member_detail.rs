//! A single member: `GET /apelora/v1/members/{member}` and `.../explain`.

use apelora_fencing::ReasonCode;
use apelora_fencing::bmc_map::Provider;
use apelora_fencing::guard::{Finding, Guard};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::stored_rows::VoidReason;
use apelora_status::document::MappedStatus;
use apelora_status::instance::PlanKind;
use apelora_status::text::{Describe as _, ReasonText as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::{Condition, FenceRecord, Leader, Member, MemberVerdict, WorkSafety};

/// A member with its proofs, fence records and instances.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MemberDetail {
    /// The current leader, and the age of its report.
    pub leader: Leader,
    /// The member, as in the list of all members.
    pub member: Member,
    /// The UUID of the member's node. Same as `member.node_uuid`.
    pub node_uuid: Option<String>,
    /// The hardware UUID that the member last reported.
    ///
    /// Apelora uses it to find the member's node. Only a node without an owner can be matched this way.
    pub hardware_uuid: Option<String>,
    /// The UUID of the node that the BMC map assigns to the member. The node does not have to exist.
    pub named_node_uuid: Option<String>,
    /// Why the member has no node, and how it gets one. Absent if it has a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_remedy: Option<String>,
    /// The member's entry in the BMC map.
    pub mapped: Option<MapEntry>,
    /// The results of all guards in the latest decision, in order.
    pub guards: Vec<GuardOutcome>,
    /// The member's latest proofs, newest first, including those that are no longer valid.
    pub proofs: Vec<StoredProof>,
    /// The latest fence records with their evidence, newest first.
    pub records: Vec<FenceRecord>,
    /// When the first power-off or bar since the member was last Online was decided, in UTC. Absent if none was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(format = "date-time")]
    pub first_attempt_at: Option<String>,
    /// The member's instances, and what happens to them if the member fails.
    pub instances: Vec<Instance>,
    /// Whether the caller may begin planned maintenance of the member now. Present only in the answer about this one member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work_safety: Option<WorkSafety>,
}

/// An entry of the BMC map. The user name for the BMC login is omitted.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MapEntry {
    /// The name of the member.
    pub member: String,
    /// The protocol: `redfish`, `ipmi`, `maas` or `lima`.
    #[schema(value_type = String)]
    pub provider: Provider,
    /// The address of the BMC.
    pub target: String,
    /// The hardware UUID of the member's machine. Null for the test provider `lima`.
    pub uuid: Option<String>,
    /// The names of the secrets that the entry uses.
    pub secrets: Vec<String>,
}

/// The result of a guard. A guard is a check that can prevent a power-off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = Guard)]
pub struct GuardOutcome {
    /// The name of the guard.
    #[schema(value_type = String)]
    pub guard: Guard,
    /// Whether the guard allows the power-off.
    pub holds: bool,
    /// The reason code if the guard refuses.
    #[schema(value_type = Option<String>)]
    pub reason: Option<ReasonCode>,
    /// The result in one sentence, including the values that the guard checked.
    pub sentence: String,
    /// Those values alone, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<String>,
    /// What to do if the guard refuses.
    pub remedy: Option<String>,
}

/// A proof that a member is or was off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StoredProof {
    /// The UUID of the proof.
    #[schema(format = "uuid")]
    pub id: String,
    /// `power-off`, `cut-off`, `lease-dead` or `person`.
    #[schema(value_type = String)]
    pub kind: ProofKind,
    /// The incarnation of the member that the proof is for.
    pub incarnation: u64,
    /// When the proof was stored, in UTC.
    #[schema(format = "date-time")]
    pub at: String,
    /// The age of the proof in seconds.
    pub age_secs: f64,
    /// The UUID of the fence record that led to the proof.
    pub record: Option<String>,
    /// What was observed, or who confirmed that the member is off.
    #[schema(value_type = Object)]
    pub evidence: Option<Value>,
    /// Whether failover of the member's instances has already begun on the basis of this proof.
    pub recovery_started: bool,
    /// Why the proof is invalid: `withdrawn` (later evidence contradicted it) or `replaced` (by a later
    /// proof).
    #[schema(value_type = Option<String>)]
    pub voided: Option<VoidReason>,
}

/// An instance of a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Instance {
    /// The instance's project.
    pub project: String,
    /// The instance's name.
    pub name: String,
    /// The plan for the instance if its member fails: `restart`, `move` or `stay`. Null if the leader's
    /// status document does not list the instance.
    #[schema(value_type = Option<String>)]
    pub plan: Option<PlanKind>,
    /// The member that the instance restarts on or moves to.
    pub target: Option<String>,
    /// A sentence that explains why the instance stays on its member, or how far its restart has progressed.
    pub sentence: String,
    /// The progress of the instance's restart. Null before the restart begins.
    pub recovery: Option<Recovery>,
}

/// The progress of an instance's restart on another member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Recovery {
    /// The incarnation of the member that failed.
    pub incarnation: u64,
    /// The restart's current step: `planned`, `moving`, `moved`, `starting`, `done`, `stays`, `gave_up` or
    /// `proof_lost`.
    #[schema(value_type = String)]
    pub step: RestartStep,
    /// Number of attempts of the current step.
    pub attempts: u32,
    /// The member that the instance restarts on.
    pub target: Option<String>,
    /// Whether the instance is only moved, and not started. Absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub left_stopped: bool,
    /// What happened, as text.
    pub detail: String,
}

/// The latest decision about a member, with its complete input.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Explanation {
    /// The current leader, and the age of its report.
    pub leader: Leader,
    /// The name of the member.
    pub member: String,
    /// The member's condition, as a summary for people.
    pub condition: Condition,
    /// The decision on whether to power the member off.
    pub judged: Option<MemberVerdict>,
    /// The results of all guards, in order.
    pub guards: Vec<GuardOutcome>,
    /// The member's network lease. Absent while that is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_lease: Option<crate::NetworkLease>,
    /// The input of the decision, for all members. `apelora fence replay` can repeat the decision with it.
    #[schema(value_type = Object)]
    pub world: Option<Value>,
}

impl From<&MappedStatus> for MapEntry {
    fn from(entry: &MappedStatus) -> Self {
        Self {
            member: entry.member.to_string(),
            provider: entry.provider,
            target: entry.target.clone(),
            uuid: entry.uuid.clone(),
            secrets: entry.secrets.clone(),
        }
    }
}

impl GuardOutcome {
    /// Words the result of a guard for `member`.
    pub fn new(member: &str, finding: &Finding) -> Self {
        Self {
            guard: finding.guard,
            holds: finding.holds(),
            reason: finding.refusal,
            sentence: finding.describe(),
            values: Some(finding.measured.describe()).filter(|values| !values.is_empty()),
            remedy: finding.refusal.map(|reason| reason.remedy_for(member)),
        }
    }
}
