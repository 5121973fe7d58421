//! Text that is stored in audit rows and in the evidence of fence records.

use apelora_fencing::ProofKind;
use apelora_fencing::storage_lease::RecordedLease;
use apelora_fencing::write::{AuditedRefusal, EvidenceDetail, LockTakeover};

use super::{Describe, ReasonText as _};

/// The wording of one kind of proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProofText {
    /// Why the member counts as off, as a clause for the audit trail.
    pub evidence: &'static str,
    /// What has proven it off, for the worker's log.
    pub source: &'static str,
    /// The fencing method, which follows "fenced" in parentheses.
    pub method: &'static str,
}

impl ProofText {
    /// The fencing method of a member. It names a power-off only if one `was_sent`: the server may have lost power.
    pub const fn method(kind: ProofKind, was_sent: bool) -> &'static str {
        match kind {
            ProofKind::PowerOff if was_sent => "BMC power-off",
            ProofKind::PowerOff | ProofKind::LeaseDead | ProofKind::Person | ProofKind::CutOff => {
                Self::of(kind).method
            }
        }
    }

    /// Returns the wording of `kind`.
    pub const fn of(kind: ProofKind) -> Self {
        match kind {
            ProofKind::PowerOff => {
                Self { evidence: "its BMC reads Off", source: "its BMC", method: "BMC reads Off" }
            }
            ProofKind::LeaseDead => Self {
                evidence: "its storage lease is dead",
                source: "its storage lease",
                method: "storage lease",
            },
            ProofKind::Person => Self {
                evidence: "it was confirmed manually to be powered off",
                source: "a manual confirmation",
                method: "confirmed manually",
            },
            ProofKind::CutOff => Self {
                evidence: "its boot is barred, and its network lease has ended",
                source: "its network lease",
                method: "network lease",
            },
        }
    }
}

/// Adds why the bar was refused to `text`, which says that about the power-off.
pub fn with_bar_refusal(text: String, refusal: &AuditedRefusal) -> String {
    match refusal.bar {
        None => text,
        Some(reason) if refusal.reasons.first() == Some(&reason) => {
            format!("{text} That also prevents a bar of its boot.")
        }
        Some(reason) => format!("{text} A bar of its boot is refused too. {}", reason.sentence()),
    }
}

impl Describe for EvidenceDetail {
    fn describe(&self) -> String {
        match self {
            Self::Reported(text) => text.clone(),
            Self::WrongIdentity(error) => error.describe(),
            Self::BarSent(boot) => {
                format!("a lease quorum holds timed promises to boot {boot}, and is told to bar it")
            }
            Self::BarConfirmed(left) => {
                format!("a lease quorum has barred the boot; their promises last {} s more", left.as_secs())
            }
            Self::LeaseExpired => {
                "a lease quorum has barred the boot, and their promises have run out".to_owned()
            }
        }
    }
}

/// A sentence for the audit trail and the log.
impl Describe for LockTakeover {
    fn describe(&self) -> String {
        let (member, RecordedLease { lockspace, host_id, generation, .. }) = (&self.member, &self.lease);
        let lease = format_args!("host {host_id}, generation {generation}, in {lockspace}");
        match &self.result {
            None => format!(
                "{member} is off and has stopped renewing its lease, so sanlock may be told that it is dead ({lease})."
            ),
            Some(Ok(())) => {
                format!("sanlock was told that {member} is dead ({lease}). Its locks can be taken over.")
            }
            Some(Err(problem)) => {
                format!("sanlock did not confirm that it frees the locks of {member} ({lease}): {problem}.")
            }
        }
    }
}
