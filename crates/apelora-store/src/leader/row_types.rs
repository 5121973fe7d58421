//! Public types of fencing data: query filters, rows and write results.
//!
//! All times are in UTC and come from the database's clock. Ages are relative to the time of the query.

use std::fmt;
use std::time::Duration;

use apelora_fencing::Way;
use apelora_fencing::ids::{Epoch, HolderId, Incarnation, MemberName, RecordId};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::recovery::RecoveryRow;
use apelora_fencing::restart_plan::Instance;
use apelora_fencing::stored_rows::{EvidenceTopic, MemberRow, RecordStatus, VoidReason};
use apelora_fencing::write::{AuditRow, CheckFinding, CommitError, Committed};
use time::PrimitiveDateTime;
use uuid::Uuid;

/// The result of a write of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteResult {
    /// The outcome of the committed write, or why it failed.
    pub result: Result<Committed, CommitError>,
    /// The audit rows that were written, for metrics.
    ///
    /// If an earlier COMMIT got no response but is now known to have succeeded, its rows come first.
    pub audit: Vec<AuditRow>,
    /// Problems to log.
    pub warnings: Vec<Warning>,
}

/// A problem that did not prevent the write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// The member has no node, so no `fault` entry was asserted.
    NoNode(MemberName),
    /// The `fault` entry was not changed, because the node is reserved or its row is locked. The leader will
    /// retry.
    NodeBusy {
        /// The member that is bound to the node.
        member: MemberName,
        /// The holder of the node's `reservation`; `None` if another transaction locks the node.
        reserved_by: Option<String>,
    },
    /// The `fault` entry cannot be written. A retry does not help.
    NoEntry {
        /// The member that the `fault` entry is about.
        member: MemberName,
        /// Why the entry cannot be written.
        reason: String,
    },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoNode(member) => write!(
                f,
                "no node is bound to member {member}. Its failure is shown on no node, and nobody can lock its power. \
                 `apelora member work start {member}` says how to bind one"
            ),
            Self::NodeBusy { member, reserved_by: Some(host) } => write!(
                f,
                "the fault entry for member {member} is pending, because {host} has reserved its node. The leader retries it"
            ),
            Self::NodeBusy { member, reserved_by: None } => write!(
                f,
                "the fault entry for member {member} is pending, because another transaction locks its node. The leader \
                 retries it"
            ),
            Self::NoEntry { member, reason } => {
                write!(f, "the fault entry for member {member} cannot be written: {reason}")
            }
        }
    }
}

/// A period that a member spent in one state. Ages are measured on the database's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastState {
    /// The member.
    pub member: MemberName,
    /// The state that the member was in.
    pub state: String,
    /// How long ago the member entered the state.
    pub started_ago: Duration,
    /// How long ago the member left the state. `None` for the current state.
    pub ended_ago: Option<Duration>,
}

/// Everything stored about a member, for the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDetails {
    /// The member's name.
    pub member: MemberName,
    /// The part of the member's data that fencing decisions use.
    pub row: MemberRow,
    /// The details of the proof in `row`.
    pub proof: Option<ProofDetails>,
    /// The latest result of the member's BMC check.
    pub check: Option<StoredCheck>,
}

/// A proof that a member is, or was, off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProofDetails {
    /// The proof's sequence number.
    pub seq: i64,
    /// The proof's id.
    pub id: Uuid,
    /// The member.
    pub member: MemberName,
    /// The incarnation of the member for which the proof is valid.
    pub incarnation: Incarnation,
    /// The kind of proof.
    pub kind: ProofKind,
    /// The fence record that led to the proof.
    pub record: Option<RecordId>,
    /// The evidence, as the text of a JSON object.
    pub evidence: String,
    /// When the proof was stored.
    pub at: PrimitiveDateTime,
    /// The age of the proof.
    pub age: Duration,
    /// Whether an instance restart has begun on the basis of this proof.
    pub recovery_started: bool,
    /// Set if the proof was withdrawn or replaced. A new incarnation of the member does not set it.
    pub voided: Option<VoidReason>,
}

/// The latest check of a member's BMC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredCheck {
    /// The result of the BMC check. `None` if the stored value is not known.
    pub finding: Option<CheckFinding>,
    /// The age of the result.
    pub age: Duration,
}

/// Selects fence records, newest first. All given conditions must hold.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecordQuery {
    /// Only fence records of the given member.
    pub member: Option<MemberName>,
    /// If true, selects only the open record.
    pub open: bool,
    /// Only fence records before the given sequence number.
    pub before: Option<i64>,
    /// Maximum number of records.
    pub limit: u32,
}

/// Selects proofs, newest first. All given conditions must hold.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProofQuery {
    /// Only proofs of the given member.
    pub member: Option<MemberName>,
    /// Only proofs before the given sequence number.
    pub before: Option<i64>,
    /// Maximum number of proofs.
    pub limit: u32,
}

/// A fence record: one attempt to switch a member off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FenceRecord {
    /// The record's sequence number, which increases with each new record.
    pub seq: i64,
    /// The record's id.
    pub id: RecordId,
    /// The member that this power-off targets.
    pub member: MemberName,
    /// The hardware UUID in the BMC map; `None` for the test provider `lima`.
    pub hardware_uuid: Option<String>,
    /// The member's incarnation.
    pub incarnation: Incarnation,
    /// The record's status.
    pub status: RecordStatus,
    /// The reason code with which the record was closed.
    pub reason: Option<String>,
    /// Whether a power-off was sent or possibly sent; `None` while the record is open.
    pub sent: Option<bool>,
    /// How the member is stopped.
    pub way: Way,
    /// The name of the power provider, such as `redfish`, or else [`Way::provider`].
    pub provider: String,
    /// The address of the BMC, without the login name.
    pub target: String,
    /// The SHA-256 digest of the BMC map.
    pub mapping_sha256: String,
    /// How long the member had been offline.
    pub offline_for: Duration,
    /// Number of cluster members.
    pub members_total: u32,
    /// Number of offline members.
    pub members_offline: u32,
    /// The time that was left on the leader lease when the power-off was decided.
    pub lease_remaining: Duration,
    /// The member from which the leader read the member list.
    pub responder: MemberName,
    /// The member from which the leader read a second member list, as a cross-check.
    pub second_responder: Option<MemberName>,
    /// When the member last came online before this record was opened.
    pub last_online_at: Option<PrimitiveDateTime>,
    /// When a server with this member name or hardware UUID was last switched off.
    pub last_power_off_at: Option<PrimitiveDateTime>,
    /// The leader that created the record.
    pub created_by: (Epoch, HolderId),
    /// The last leader that took over this record from an earlier leader, if any.
    pub adopted_by: Option<(Epoch, HolderId)>,
    /// When the intent was committed.
    pub intent_at: PrimitiveDateTime,
    /// When the permit was committed.
    pub permit_at: Option<PrimitiveDateTime>,
    /// When a new leader last took over the record.
    pub adopted_at: Option<PrimitiveDateTime>,
    /// The time of the first Off reading that counts towards the proof.
    pub first_off_at: Option<PrimitiveDateTime>,
    /// When the record was closed.
    pub final_at: Option<PrimitiveDateTime>,
    /// Number of Off readings, and of other readings.
    pub readings: (u32, u32),
}

/// One observation during a power-off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvidenceRow {
    /// When the observation was made, computed from `offset`.
    pub at: PrimitiveDateTime,
    /// Time since the record was opened or taken over, on the worker's boot-time clock.
    pub offset: Duration,
    /// What the evidence is about: `incus`, `identity`, `power` or `send`.
    pub kind: EvidenceTopic,
    /// The result: a power state, the BMC's answer or a reason code.
    pub outcome: String,
    /// Details, limited in length and without secrets.
    pub detail: String,
}

/// The stored restart of one instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRecovery {
    /// The restart's state.
    pub row: RecoveryRow,
    /// When the restart was first stored.
    pub created_at: PrimitiveDateTime,
    /// Time since the last update.
    pub age: Duration,
    /// Time since the instance was first stored as moved.
    pub moved_age: Option<Duration>,
}

/// An instance of a member, as stored when the member was last healthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredInstance {
    /// The instance.
    pub instance: Instance,
    /// Time since this data was written to the database.
    pub age: Duration,
}
