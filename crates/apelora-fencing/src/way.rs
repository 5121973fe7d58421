//! The ways in which a fence record stops a member.

use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::write::AuditAction;
use crate::{ProofKind, ReasonCode};

/// How a member is being stopped. Match it without a wildcard, so that a new way is not taken for a power-off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, VariantArray)]
pub enum Way {
    /// Its BMC switches it off.
    PowerOff,
    /// Its peers bar its boot, so that its network lease ends. Nothing is switched off.
    Bar,
}

impl Way {
    /// All ways.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Decodes a record's `provider`, in the database or the API.
    pub fn of_provider(name: &str) -> Self {
        Self::ALL.iter().copied().find(|way| way.provider() == Some(name)).unwrap_or(Self::PowerOff)
    }

    /// What its records have as their `provider`; `None` if that is a BMC's protocol.
    pub const fn provider(self) -> Option<&'static str> {
        match self {
            Self::PowerOff => None,
            Self::Bar => Some("network-lease"),
        }
    }

    /// Its name in a sentence.
    pub const fn noun(self) -> &'static str {
        match self {
            Self::PowerOff => "power-off",
            Self::Bar => "bar",
        }
    }

    /// Whether a record that ends for `reason`, with or without a BMC's proof, proves its member off.
    pub const fn has_succeeded(self, reason: ReasonCode, has_bmc_proof: bool) -> bool {
        match self {
            Self::PowerOff => has_bmc_proof,
            Self::Bar => matches!(reason, ReasonCode::CutOff),
        }
    }

    /// The proof that it gives if it succeeds.
    pub const fn proof(self) -> ProofKind {
        match self {
            Self::PowerOff => ProofKind::PowerOff,
            Self::Bar => ProofKind::CutOff,
        }
    }

    /// The audit action that ends its record.
    pub const fn audit_action(self) -> AuditAction {
        match self {
            Self::PowerOff => AuditAction::PowerOff,
            Self::Bar => AuditAction::Bar,
        }
    }
}
