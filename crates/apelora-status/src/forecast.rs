//! Predicts whether a running member would be switched off and recovered if it alone failed now.
//!
//! The forecast has no rules of its own: it shows the real guards a world in which the member has failed. The
//! restart plan of the member's instances is in their [`InstanceStatus`](crate::instance::InstanceStatus).

use apelora_fencing::{ProofKind, ReasonCode};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// What would happen if a member failed now. With a proof and without doubts, it would be recovered.
///
/// It assumes that a worker with the leader's settings leads after the failure, on another host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    /// The proofs by which it could be fenced without a person.
    pub proofs: Vec<ProofKind>,
    /// Why the guards would refuse the power-off, and why the latest check of the BMC failed.
    pub refusals: Vec<ReasonCode>,
    /// What the leader does not know well enough to promise a recovery.
    pub doubts: Vec<Doubt>,
    /// What the member does not tell about itself. The recovery would go ahead, with one safeguard less.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
}

/// A fact that a member does not tell about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Gap {
    /// It reports no hardware UUID, or a placeholder.
    UuidMissing,
    /// The cluster does not let the worker ask for its hardware UUID.
    UuidRefused,
    /// Another member reports the same hardware UUID.
    UuidCloned,
    /// Its hardware UUID cannot be read, and an earlier answer left it protected without one.
    UuidUnreadable,
    /// Its uptime cannot be read.
    Uptime,
    /// Its free memory cannot be read.
    Memory,
}

/// Why the leader cannot promise a recovery, although no guard may refuse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantArray)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Doubt {
    /// This leader has no result for the member's entry in the BMC map yet, or must read the BMC once more.
    NotCheckedYet,
    /// The member has only just come Online, and its hardware UUID has not arrived.
    UuidNotReadYet,
    /// The member's BMC has not been checked for much longer than a round of checks takes.
    CheckOverdue,
    /// The member's instances or the other members' room have not been read lately.
    NotListedYet,
    /// They have been unreadable for minutes.
    InventoryStale,
    /// Another member has failed, and its recovery has not ended.
    OtherFailure,
    /// The restarts would wait, because the member's BMC may be swapped with that of a silent member.
    MayBeSwapped,
}

impl Doubt {
    /// All doubts.
    pub const ALL: &[Self] = Self::VARIANTS;
}
