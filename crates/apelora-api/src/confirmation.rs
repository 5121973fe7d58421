//! Requests and responses for an operator's confirmations about a member, for example that it is off.

use apelora_fencing::proof_kind::ProofKind;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An operator's confirmation that a member is off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ConfirmOff {
    /// The full name of the member, repeated to prevent mistakes.
    pub member: String,
    /// The member's `incarnation` counter, as shown to the operator. The request fails with a conflict if the
    /// counter has changed since.
    pub incarnation: u64,
    /// How the operator knows that the member is off, in 1 to 4,096 characters.
    pub reason: String,
    /// If true, the confirmation is accepted even if the BMC reports On or the member still responds.
    #[schema(default = false)]
    pub although_it_reads_on: bool,
}

/// The result of a confirmation that a member is off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ConfirmedOff {
    /// The name of the member.
    pub member: String,
    /// The member's incarnation for which the confirmation is valid.
    pub incarnation: u64,
    /// The kind of the new proof: `person`.
    #[schema(value_type = String)]
    pub proof: ProofKind,
    /// Warnings, for example that the member has no node.
    pub warnings: Vec<String>,
}

/// An operator's request to trust a member's distrusted BMC again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrustAgain {
    /// What was corrected, in 1 to 4,096 characters.
    pub reason: String,
}

/// The result of a request to trust a member's BMC again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Trusted {
    /// The name of the member.
    pub member: String,
    /// Whether the BMC was distrusted before this request.
    pub was_distrusted: bool,
}

/// An operator's confirmation that a member that appears to be booting is in fact hung.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct EndBoot {
    /// How the operator knows that the member hangs, in 1 to 4,096 characters.
    pub reason: String,
}

/// The result of confirming that a member is hung rather than booting.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BootEnded {
    /// The name of the member.
    pub member: String,
    /// Whether the member was considered to be booting, or had a shutdown lock, before this request.
    pub was_booting: bool,
}

/// An operator's confirmation that a member runs none of the instances that were taken from it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Dismiss {
    /// How the operator knows that, in 1 to 4,096 characters.
    pub reason: String,
}

/// The result of dismissing the finding `may_run_twice`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Dismissed {
    /// The name of the member.
    pub member: String,
    /// Whether the member had the finding before this request.
    pub had_finding: bool,
}

/// The announcement that a member shuts down cleanly. It has no fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TakeShutdownLock {}

/// A shutdown lock that was taken or renewed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ShutdownLock {
    /// The name of the member.
    pub member: String,
    /// The node that has the `power_lock` entry. Null if no node could take it; the lock works all the same.
    pub node_uuid: Option<String>,
}
