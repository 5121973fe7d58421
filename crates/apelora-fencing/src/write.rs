//! The leader's database writes, as data.
//!
//! Each write is one transaction. It first updates the row of the leader lease. It is rolled back if the
//! lease has another holder or epoch, or has expired by the database's clock (tests/data/fencing/lease.md
//! section 2). Each variant of [`Write`] states its conditions and effects. [`crate::memory::MemoryStore`]
//! implements them, and the SQL store must do the same in one transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;

use crate::identity::{OwnUuid, SystemUuid};
use crate::lease::{LeaseDeadProof, LeaseSeen};
use crate::map::{MapSha, Provider};
use crate::name::{ClusterId, Incarnation, MemberName, RecordId};
use crate::proof::{PermitRequest, PowerOffProof, PowerWord, SendAnswer};
use crate::reason::ReasonCode;
use crate::record::{BootSign, ProofKind, RecordStatus};
use crate::view::{HeartbeatTime, LastHeartbeat};

/// One transaction of the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Write {
    /// Stores member states that differ from the stored ones.
    ///
    /// * `Online`: if the member is not stored as Online, or its hardware has changed, its incarnation is
    ///   incremented and the time is stored. This invalidates its proofs. If one was valid until then, its
    ///   end is audited as `cluster.member.returned`. Reporting no UUID when one is stored also counts as
    ///   changed hardware.
    /// * `WasBack`: the same, but the member is stored as not Online. The stored time is that of its last
    ///   heartbeat, minus `Limits::heartbeat_round`. If the stored or the new heartbeat is unknown, nothing
    ///   shows that the member was Online, so the stored time and the signs of a boot are kept.
    /// * `Away`: the member is stored as not Online.
    Observed(Vec<Observation>),
    /// Stores signs that members may be booting. Ignored for members stored as Online.
    Boots(Vec<(MemberName, BootSign)>),
    /// Stores the nodes that the BMC map assigns to members. Members without a row are skipped.
    Bound(Vec<(MemberName, Option<Uuid>)>),
    /// Stores which cluster the database belongs to.
    Cluster(ClusterId),
    /// Audits refusals as `cluster.member.power_off` with outcome `refused`.
    Refused(Vec<Refusal>),
    /// Opens the record of a power-off, with the input of its decision.
    ///
    /// All of this must hold:
    ///
    /// * No other record is open.
    /// * The incarnation is the stored one, and not 0.
    /// * The member is not stored as Online and has no valid proof.
    /// * It is not power-locked, distrusted or booting.
    /// * It has not reported a hardware UUID that differs from the BMC map.
    /// * By the database's clock, `Limits::loop_guard` allows another power-off of this name and this
    ///   hardware.
    Intent(Intent),
    /// Permits the power-off: the status changes from `Intent` to `Sent`, and the time is stored.
    ///
    /// From then on the power-off counts as sent. All of this must hold:
    ///
    /// * The record belongs to this epoch and to the current BMC map.
    /// * The incarnation is still the stored one.
    /// * The member is not stored as Online and has no valid proof.
    /// * It is not power-locked, distrusted or booting.
    Permit(PermitRequest),
    /// Takes over an earlier leader's open record. The new leader only reads the BMC and sends no request.
    Adopt(RecordId),
    /// Closes the record with its evidence and one audit row.
    ///
    /// The proof is stored only if the incarnation is still the record's and the member is not stored as
    /// Online. An existing valid proof, such as a person's, is kept.
    Final(Final),
    /// Reads a record's status after the answer to a commit was lost.
    ///
    /// Like every write it updates the lease first, so it waits for the transaction whose outcome is unknown.
    ReadBack(RecordId),
    /// Stores a proof that needed no power-off: dead storage leases, or a BMC that already reads Off.
    ///
    /// The conditions are those of `Final`, and the member must not have a valid proof yet.
    Proof(NewProof),
    /// Withdraws a proof that was contradicted, even if restarts already rely on it. Audited.
    ///
    /// If the power came back, the member counts as booting. If another member fell silent after the
    /// power-off, both members' entries in the BMC map become distrusted.
    Withdraw(Withdrawal),
    /// Stores the results of periodic BMC checks that differ from the previous results.
    Checked(Vec<Check>),
    /// Records that restarts rely on the proof from now on. Refused if the proof is no longer valid.
    RecoveryStarted {
        /// The member that is proven off.
        member: MemberName,
        /// The incarnation that the proof is for.
        incarnation: Incarnation,
    },
    /// Records that a member was seen alive although it is proven off. Refused if the proof is no longer valid.
    ///
    /// The proof remains valid, but restarts wait for a newer proof, even under another leader. The write is
    /// ignored if a proof of another kind has replaced this one, such as a person's confirmation.
    SeenAlive {
        /// The member that is proven off.
        member: MemberName,
        /// The incarnation that the proof is for.
        incarnation: Incarnation,
        /// The kind of the proof.
        kind: ProofKind,
    },
}

impl Write {
    /// The record that this write concerns, if any.
    pub const fn record(&self) -> Option<RecordId> {
        match self {
            Self::Intent(Intent { record, .. }) | Self::Final(Final { record, .. }) => Some(*record),
            Self::Permit(request) => Some(request.record()),
            Self::Adopt(record) | Self::ReadBack(record) => Some(*record),
            _ => None,
        }
    }
}

/// A member's observed state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Observation {
    /// The member.
    pub member: MemberName,
    /// The state.
    pub seen: Seen,
}

/// The observed state of a member, from the member list and its own reports.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Seen {
    /// The member is Online.
    Online(Details),
    /// The member is not Online. Contains its last heartbeat, if known.
    Away(Option<HeartbeatTime>),
    /// The member is not Online, but was or may have been up again without a leader noticing.
    ///
    /// Either its last heartbeat differs from the stored one, or no leader watched it all the time and the
    /// heartbeat is unknown.
    WasBack(Option<LastHeartbeat>),
}

impl Seen {
    /// Whether the member was alive since its last proof, which invalidates the proof.
    pub const fn ends_proof(&self) -> bool {
        matches!(self, Self::Online(_) | Self::WasBack(_))
    }
}

/// Details of a member that is Online. Fields that could not be read keep their stored values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Details {
    /// The member's storage leases.
    pub leases: Vec<LeaseSeen>,
    /// The hardware UUID that the member reports itself.
    pub hardware: OwnUuid,
}

/// A refusal to be audited.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Refusal {
    /// The member.
    pub member: MemberName,
    /// All reasons.
    pub reasons: BTreeSet<ReasonCode>,
    /// The values that the guards checked.
    pub numbers: Numbers,
}

/// The values that the guards checked, for records and audit rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Numbers {
    /// How long the member has been Offline without interruption.
    pub offline_for: Duration,
    /// The number of listed members.
    pub members_total: usize,
    /// The number of members that count as Offline.
    pub members_offline: usize,
    /// The remaining lease time.
    pub lease_remaining: Duration,
}

/// The content of a new fence record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Intent {
    /// The id of the new record.
    pub record: RecordId,
    /// The member to switch off.
    pub member: MemberName,
    /// The member's incarnation.
    pub incarnation: Incarnation,
    /// The hardware UUID in the BMC map; `None` in the lab.
    pub uuid: Option<SystemUuid>,
    /// The protocol used to reach the BMC.
    pub provider: Provider,
    /// The BMC's address, without the user.
    pub target: String,
    /// The version of the BMC map.
    pub map: MapSha,
    /// The values that the guards checked.
    pub numbers: Numbers,
    /// The members that returned the first and the second member list.
    pub witnesses: (MemberName, Option<MemberName>),
}

/// The outcome of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// The member is proven off.
    Success,
    /// A power-off was or may have been sent, but nothing is proven.
    Failed,
    /// Nothing was sent.
    Refused,
}

impl Outcome {
    /// The name in audit rows and in `apelora_bmc_power_offs_total{outcome}`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Success => "success",
            Self::Failed => "failed",
            Self::Refused => "refused",
        }
    }
}

/// The final state of a record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Final {
    /// The record.
    pub record: RecordId,
    /// The outcome. If the incarnation has changed, the store replaces it by `Failed` or `Refused` with
    /// reason `back_online`.
    pub outcome: Outcome,
    /// The reason.
    pub reason: ReasonCode,
    /// Whether a power-off was or may have been sent.
    pub sent: bool,
    /// The proof; present only with outcome `Success`.
    pub proof: Option<PowerOffProof>,
    /// The evidence, in order of time.
    pub evidence: Vec<Evidence>,
}

/// One BMC reading or action during a power-off.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Evidence {
    /// The time since this leader opened or adopted the record, on the boot-time clock.
    pub offset: Duration,
    /// What happened.
    pub what: Saw,
    /// Details from the adapter, limited in length and without secrets.
    pub detail: String,
}

/// The kinds of evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Saw {
    /// A BMC session was opened.
    Opened,
    /// The mapped server's power state was read.
    Power(PowerWord),
    /// Connecting or reading failed, or another server answered.
    Trouble(ReasonCode),
    /// A power-off was requested; contains the BMC's answer.
    Sent(SendAnswer),
}

/// A proof that was obtained without a power-off, and so has no record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NewProof {
    /// The member that is proven off.
    pub member: MemberName,
    /// The member's incarnation.
    pub incarnation: Incarnation,
    /// What the proof is based on.
    pub ground: ProofGround,
}

/// Why a member counts as off although no power-off was sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ProofGround {
    /// The member's storage leases are dead.
    LeaseDead(LeaseDeadProof),
    /// The BMC of a watched member read Off twice.
    Watched(PowerOffProof),
}

impl ProofGround {
    /// The kind of proof to store.
    pub const fn kind(&self) -> ProofKind {
        match self {
            Self::LeaseDead(_) => ProofKind::LeaseDead,
            Self::Watched(_) => ProofKind::PowerOff,
        }
    }
}

/// A proof to be withdrawn.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Withdrawal {
    /// The member that was proven off.
    pub member: MemberName,
    /// The incarnation that the proof was for.
    pub incarnation: Incarnation,
    /// What contradicts the proof.
    pub by: Contradiction,
}

/// An observation that contradicts a proof.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Contradiction {
    /// The BMC reports this power state, which means that the server is running.
    Reads(PowerWord),
    /// Another member fell silent right after the power-off.
    ///
    /// The BMC may have switched off that member instead.
    FellSilent(MemberName),
}

/// The result of one periodic BMC check.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Check {
    /// The member.
    pub member: MemberName,
    /// The finding.
    pub found: Found,
}

/// The possible findings of a periodic BMC check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Found {
    /// The mapped server answered.
    Good,
    /// A problem that would prevent a power-off.
    Bad(ReasonCode),
    /// The BMC keeps reading Off while the member is Online. Its map entry is distrusted until a person
    /// trusts it again.
    Contradiction,
}

/// The result of a successful commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Committed {
    /// The write was stored.
    Done,
    /// The result of `Final` or `Proof`: whether a proof was accepted.
    Proof(bool),
    /// The record's status, after `ReadBack` or `Adopt`.
    ///
    /// `None` if there is no such record; after `Adopt` also if it is already closed.
    Record(Option<RecordStatus>),
}

/// Why a commit failed, or that its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CommitError {
    /// Another leader holds the lease, or the lease has expired. This worker no longer leads.
    Deposed,
    /// A condition of the write is not met. Nothing was written.
    Refused(ReasonCode),
    /// The answer was lost. The write may or may not have been committed.
    Unknown,
    /// The database refused the transaction for now. Nothing was written.
    Unavailable,
}

/// A row of the audit trail, written in the same transaction as the change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AuditRow {
    /// What happened.
    pub action: AuditAction,
    /// The member.
    pub member: MemberName,
    /// The record, if any.
    pub record: Option<RecordId>,
    /// The outcome, for `cluster.member.power_off`.
    pub outcome: Option<Outcome>,
    /// The reason.
    pub reason: Option<ReasonCode>,
    /// Whether a power-off was or may have been sent.
    pub sent: bool,
}

/// The audit actions that fencing writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AuditAction {
    /// A power-off ended or was refused (`cluster.member.power_off`).
    PowerOff,
    /// A member was proven off (`cluster.member.fenced`).
    Fenced,
    /// A person confirmed that a member is off (`cluster.member.confirmed_off`).
    ConfirmedOff,
    /// A member that was proven off came back (`cluster.member.returned`).
    Returned,
    /// A contradicted proof was withdrawn (`cluster.member.proof_withdrawn`).
    ProofWithdrawn,
    /// The periodic check of a BMC has a new result (`cluster.bmc.checked`).
    BmcChecked,
    /// A BMC is no longer trusted (`cluster.bmc.distrusted`).
    BmcDistrusted,
}

impl AuditAction {
    /// The stable name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::PowerOff => "cluster.member.power_off",
            Self::Fenced => "cluster.member.fenced",
            Self::ConfirmedOff => "cluster.member.confirmed_off",
            Self::Returned => "cluster.member.returned",
            Self::ProofWithdrawn => "cluster.member.proof_withdrawn",
            Self::BmcChecked => "cluster.bmc.checked",
            Self::BmcDistrusted => "cluster.bmc.distrusted",
        }
    }
}
