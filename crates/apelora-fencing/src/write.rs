//! The leader's database writes, as data.
//!
//! Each write is one transaction, which starts by updating the leader lease's row. It is rolled back if the
//! lease has another holder or epoch, or has expired by the database's clock.
//!
//! [`crate::memory_store::MemoryStore`] implements every [`Write`]. The SQL store locks the affected rows and
//! then runs the same code on them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use uuid::Uuid;

use crate::Way;
use crate::bmc_map::{MapSha, Provider};
use crate::cluster_view::{HeartbeatTime, LastHeartbeat};
use crate::decision_input::World;
use crate::identity::{IdentityError, OwnUuid, SystemUuid};
use crate::ids::{ClusterId, Incarnation, MemberName, RecordId};
use crate::proof::{PermitRequest, PowerOffProof, PowerState, SendAnswer};
use crate::proof_kind::ProofKind;
use crate::reason::ReasonCode;
use crate::storage_lease::{LeaseDeadProof, RecordedLease};
use crate::stored_rows::{BootSign, DoubleRun, RecordStatus, ValveSign};

/// One transaction of the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Write {
    /// Stores the observed state of each member whose state has changed.
    ///
    /// * `Online`: stores when the member came Online. A new incarnation starts if the member was not stored
    ///   as Online, or if its hardware UUID changed or is no longer reported. A new incarnation invalidates
    ///   any proof (audit action `cluster.member.returned`).
    /// * `WasBack`: starts a new incarnation, but stores the member as not Online. If both the stored and the
    ///   new heartbeat time are known, the member has certainly been Online. Only in that case are its boot
    ///   state and the time when it came Online updated. That time is estimated as the last heartbeat minus
    ///   `Limits::heartbeat_round`.
    /// * `Unwatched`: starts a new incarnation without counting that as a return. A proof lapses (audit action
    ///   `cluster.member.proof_lapsed`), and the node's `fault` entry stays.
    /// * `Away`: stores the member as not Online.
    Observed(Vec<Observation>),
    /// Stores signs that members may be booting. The write skips members that the database marks as Online.
    BootSigns(Vec<(MemberName, BootSign)>),
    /// Stores the newest sign about each member's valve, with its age. Unknown members are skipped.
    ValveSigns(Vec<(MemberName, ValveSign)>),
    /// Stores which node the BMC map assigns to each member.
    ///
    /// Members that are not in the database are skipped.
    NodeBindings(Vec<(MemberName, Option<Uuid>)>),
    /// Releases the power lock that a member took when it shut down. Other power locks stay.
    EndShutdownLock {
        /// The member.
        member: MemberName,
        /// The lock's age when the leader decided to end it. A younger lock belongs to a new shutdown and stays.
        age: Duration,
    },
    /// Stores which cluster the database belongs to.
    Cluster(ClusterId),
    /// Writes an audit row for each refused power-off (`cluster.member.power_off`, outcome `refused`).
    Refused(Vec<AuditedRefusal>),
    /// Opens the record of a power-off, with the input of its decision.
    ///
    /// All of this must hold:
    ///
    /// * No other record is open.
    /// * The intent's incarnation equals the member's stored incarnation, and is not 0.
    /// * The member is not stored as Online and has no valid proof.
    /// * It is not power-locked, distrusted or booting, and its node has no `disable_power_off`.
    /// * It has not reported a hardware UUID that differs from the BMC map, unless that UUID is cloned.
    /// * `Limits::loop_guard` allows another power-off. Earlier power-offs are matched by member name and by
    ///   hardware UUID, and their age is measured by the database's clock. Refused requests do not count.
    ///
    /// For a bar, nothing about the BMC counts, and only power-offs and bars of earlier boots are a loop.
    Intent(Intent),
    /// Stores the permit and its time, and changes the record from `Intent` to `Sent`.
    ///
    /// From then on the power-off counts as sent. The write is refused in each of these cases:
    ///
    /// * The record belongs to another epoch or to another version of the BMC map.
    /// * The member's incarnation has changed.
    /// * The member is stored as Online, or already has a valid proof.
    /// * The member is power-locked or booting, its BMC is distrusted, or its node has `disable_power_off`.
    Permit(PermitRequest),
    /// Takes over an earlier leader's open power-off record. The new leader reads the BMC, but never sends it
    /// a power-off for this record.
    Adopt(RecordId),
    /// Closes the power-off record, stores its evidence and writes one audit row.
    ///
    /// The proof is stored only if the member's incarnation has not changed since the record was opened, and
    /// the member is not stored as Online. An existing valid proof, such as a person's confirmation, is kept.
    Final(FinalRecord),
    /// Reads the status of a fence record after the answer to a commit was lost.
    ///
    /// This counts as a write because it first updates the row of the leader lease. The update waits until
    /// the unanswered transaction has committed or rolled back.
    ReadBack(RecordId),
    /// Stores a proof that needed no power-off: dead storage leases, or a BMC that already reads Off.
    ///
    /// The proof is stored under the same conditions as in [`Write::Final`].
    Proof(NewProof),
    /// Withdraws a proof that later evidence contradicted, even if instance restarts have begun.
    ///
    /// The withdrawal is audited. Its other effects depend on the evidence:
    ///
    /// - If the member's power came back, the member counts as booting.
    /// - If another member fell silent after the power-off, the BMCs of both members become distrusted.
    Withdraw(Withdrawal),
    /// Permits and audits the bar that follows another proof.
    ///
    /// It is refused unless the member has a valid proof, and Apelora is enabled.
    Bar {
        /// The member that is proven off.
        member: MemberName,
        /// The incarnation that the proof is for.
        incarnation: Incarnation,
        /// The boot to bar.
        boot: u64,
    },
    /// Stores the drill results that have changed.
    Checked(Vec<Check>),
    /// Marks the member's proof as being used for restarting instances. The store refuses the write if the
    /// proof is no longer valid.
    RecoveryStarted {
        /// The member that is proven off.
        member: MemberName,
        /// The incarnation that the proof is for.
        incarnation: Incarnation,
    },
    /// Records that a member was seen alive after it had been proven off.
    ///
    /// The proof stays in the database, but the member's instances are not restarted until there is a newer
    /// proof. The write is refused if the member has no valid proof, and ignored if that proof is not of the
    /// given `kind`.
    SeenAlive {
        /// The member that is proven off.
        member: MemberName,
        /// The incarnation that the proof is for.
        incarnation: Incarnation,
        /// The kind of the proof.
        kind: ProofKind,
    },
    /// Audits one step of taking a member's storage locks over.
    ///
    /// The permit is refused unless the member has a valid `power-off` proof and was not seen alive since. A
    /// result is stored whatever has become of the proof.
    LockTakeover(LockTakeover),
    /// Stores whether a member that is back may still run instances that were taken from it.
    ///
    /// A finding is stored at most once for each incarnation, so one that a person has dismissed stays dismissed.
    /// Without a finding, the write ends the stored one. It is refused if the incarnation has changed, or if the
    /// member is proven off.
    ReturnChecked {
        /// The member.
        member: MemberName,
        /// Its current incarnation.
        incarnation: Incarnation,
        /// The finding, with `since` as an age; `None` if the member has booted.
        double_run: Option<DoubleRun>,
    },
}

/// One attempt to tell sanlock that a member's storage lease is dead.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LockTakeover {
    /// The member that is switched off.
    pub member: MemberName,
    /// The incarnation that its proof is for.
    pub incarnation: Incarnation,
    /// The lease that it held while it was Online.
    pub lease: RecordedLease,
    /// The lease's last renewal, on the member's clock.
    pub timestamp: u64,
    /// What sanlock answered; `None` before it is asked.
    pub result: Option<Result<(), String>>,
}

impl Write {
    /// The record that this write concerns, if any.
    pub const fn record(&self) -> Option<RecordId> {
        match self {
            Self::Intent(Intent { record, .. }) | Self::Final(FinalRecord { record, .. }) => Some(*record),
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
    /// What the leader observed about the member.
    pub state: ObservedMember,
}

/// A member's observed state, based on the member list and on what the member reports about itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ObservedMember {
    /// The member is Online.
    Online(OnlineDetails),
    /// The member is not Online. The value is the time of its last heartbeat, if known.
    Away(Option<HeartbeatTime>),
    /// The member is not Online, but has been up since a leader last observed it.
    ///
    /// Its last heartbeat differs from the stored one, or it is evacuated and has answered.
    WasBack(Option<LastHeartbeat>),
    /// The member is not Online, and nothing shows whether it has been up since it was proven off.
    ///
    /// This leader has not watched it all the time, and the stored or the current heartbeat is unknown. The value
    /// is the current one.
    Unwatched(Option<HeartbeatTime>),
}

impl ObservedMember {
    /// Whether this observation invalidates the member's proof by showing that it may have come back.
    pub const fn invalidates_proof(&self) -> bool {
        matches!(self, Self::Online(_) | Self::WasBack(_) | Self::Unwatched(_))
    }
}

/// Details of a member that is Online. Fields that could not be read keep their stored values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct OnlineDetails {
    /// The member's storage leases.
    pub leases: Vec<RecordedLease>,
    /// The hardware UUID reported by the member (not by its BMC).
    pub hardware: OwnUuid,
}

/// A refused power-off, to be written to the audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AuditedRefusal {
    /// The member.
    pub member: MemberName,
    /// All reasons why the power-off was refused.
    pub reasons: BTreeSet<ReasonCode>,
    /// The first reason why its boot is not barred either; `None` if there is none, or the network lease is off.
    pub bar: Option<ReasonCode>,
    /// The values that the guards checked.
    pub guard_values: GuardValues,
}

/// The values that the guards checked. They are stored in fence records and audit rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct GuardValues {
    /// How long the member has been Offline without interruption.
    pub offline_for: Duration,
    /// The number of members in the cluster's member list.
    pub members_total: usize,
    /// The number of members that count as Offline.
    pub members_offline: usize,
    /// The time left on the leader lease.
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
    /// The hardware UUID in the BMC map; `None` for a lab VM.
    pub uuid: Option<SystemUuid>,
    /// The hardware UUID that the member reports, if another member reports it too. It identifies nothing.
    pub cloned_uuid: Option<SystemUuid>,
    /// How the member is to be stopped.
    pub means: Means,
    /// The BMC's address, without the user name, or the boot to bar.
    pub target: String,
    /// The values that the guards checked.
    pub guard_values: GuardValues,
    /// The member that supplied the member list, and the member asked as a cross-check.
    pub witnesses: (MemberName, Option<MemberName>),
    /// The complete input of the decision, kept with the record so that the decision can be replayed.
    pub world: Arc<World>,
}

/// What each [`Way`] needs to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Means {
    /// Its BMC switches it off, by this protocol and under this version of the BMC map.
    Bmc(Provider, MapSha),
    /// Its peers bar its boot.
    Bar {
        /// The boot.
        boot: u64,
        /// For how long the peers have known it, if they know that.
        boot_age: Option<Duration>,
    },
}

impl Means {
    /// The way of the new record, and the version of the BMC map. Only a way that may use the BMC has that.
    pub const fn way_and_map(self) -> (Way, Option<MapSha>) {
        match self {
            Self::Bmc(_, map) => (Way::PowerOff, Some(map)),
            Self::Bar { .. } => (Way::Bar, None),
        }
    }

    /// The name that is stored as the record's provider.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bmc(provider, _) => provider.as_str(),
            Self::Bar { .. } => Way::Bar.provider().unwrap_or_default(),
        }
    }
}

/// The outcome of a power-off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, Serialize, Deserialize)]
#[derive(strum::EnumString, strum::Display)]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "snake_case")]
pub enum RecordOutcome {
    /// The member is proven off.
    Success,
    /// A power-off request may have reached the BMC, but the member was not proven off.
    Failed,
    /// No power-off request was sent to the BMC.
    Refused,
}

impl RecordOutcome {
    /// The outcome's name, as used in audit rows and in the metric `apelora_bmc_power_offs_total`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The final state of a record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FinalRecord {
    /// The id of the fence record to close.
    pub record: RecordId,
    /// The outcome of the power-off. If the member's incarnation has changed meanwhile, the store records
    /// `Failed` or `Refused` instead, with the reason `back_online`.
    pub outcome: RecordOutcome,
    /// The reason for the outcome.
    pub reason: ReasonCode,
    /// Whether a power-off was or may have been sent.
    pub sent: bool,
    /// The BMC's proof; present only with outcome `Success`.
    pub proof: Option<PowerOffProof>,
    /// The evidence, in order of time.
    pub evidence: Vec<Evidence>,
}

/// One BMC reading or action during a power-off.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Evidence {
    /// The time since this leader opened the record or took it over.
    ///
    /// It is measured on the boot-time clock.
    pub offset: Duration,
    /// What happened.
    pub kind: EvidenceKind,
    /// The details.
    pub detail: EvidenceDetail,
}

/// The details of a piece of [`Evidence`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum EvidenceDetail {
    /// Text from the BMC client. It has a limited length and contains no secrets.
    Reported(String),
    /// The BMC reported an identity that does not match the BMC map.
    WrongIdentity(IdentityError),
    /// A lease quorum holds timed promises to this boot, and is sent the bar.
    BarSent(u64),
    /// A lease quorum has stored the bar. Its promises expire after this time.
    BarConfirmed(Duration),
    /// The promises of that quorum have expired.
    LeaseExpired,
}

/// The kinds of evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EvidenceKind {
    /// A BMC session was opened.
    Opened,
    /// The power state was read, and the server's identity matched the BMC map.
    Power(PowerState),
    /// Connecting or reading failed, or the BMC reported the identity of a different server.
    Error(ReasonCode),
    /// A power-off was requested; contains the BMC's answer.
    Sent(SendAnswer),
    /// A step of a bar.
    Lease,
}

/// A proof that was obtained without a power-off, and so has no record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NewProof {
    /// The member that is proven off.
    pub member: MemberName,
    /// The member's incarnation for which the proof is valid.
    pub incarnation: Incarnation,
    /// What the proof is based on.
    pub source: ProofSource,
}

/// Why a member counts as off although no power-off was sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ProofSource {
    /// The member's storage leases are dead.
    LeaseDead(LeaseDeadProof),
    /// The BMC of a watched member read Off twice.
    Watched(PowerOffProof),
    /// A bar whose record is closed has ended the member's network lease.
    CutOff {
        /// The barred boot.
        boot: u64,
    },
}

impl ProofSource {
    /// The kind of proof to store.
    pub const fn kind(&self) -> ProofKind {
        match self {
            Self::LeaseDead(_) => ProofKind::LeaseDead,
            Self::Watched(_) => ProofKind::PowerOff,
            Self::CutOff { .. } => ProofKind::CutOff,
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
    pub contradiction: Contradiction,
}

/// An observation that contradicts a proof.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Contradiction {
    /// The BMC reports a power state in which the server is running.
    Reads(PowerState),
    /// Another member fell silent right after the power-off.
    ///
    /// The BMC may have switched off that member instead.
    FellSilent(MemberName),
    /// The member's agent has asked for promises in a new boot.
    NewBoot,
    /// The member has lived on without a valve, so its bar stops nothing.
    NoValve,
}

/// The result of one periodic BMC check.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Check {
    /// The member whose BMC was checked.
    pub member: MemberName,
    /// The result of the BMC check.
    pub finding: CheckFinding,
}

/// The possible findings of a periodic BMC check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CheckFinding {
    /// The BMC answered, and the server's identity matches the BMC map.
    Good,
    /// A problem that would prevent a power-off.
    Bad(ReasonCode),
    /// The BMC keeps reading Off while the member is Online. Apelora does not use the BMC until a person
    /// marks it as trusted again.
    Contradiction,
}

/// The result of a successful commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Committed {
    /// The write was stored.
    Done,
    /// The result of [`Write::Final`] or [`Write::Proof`]: whether a proof was accepted.
    Proof(bool),
    /// The status of the power-off record, after `ReadBack` or `Adopt`.
    ///
    /// `None` if the record does not exist. `Adopt` also returns `None` if the record is already closed.
    Record(Option<RecordStatus>),
}

/// The error of a commit that failed or whose outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CommitError {
    /// Another worker holds the leader lease, or the lease has expired. This worker is no longer the leader.
    Deposed,
    /// A condition of the write is not met. Nothing was written.
    Refused(ReasonCode),
    /// The database's reply was lost. The write may or may not have been committed.
    Unknown,
    /// The database is temporarily unable to run the transaction. Nothing was written.
    Unavailable,
}

/// A row of the audit trail, written in the same transaction as the change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AuditRow {
    /// What happened.
    pub action: AuditAction,
    /// The member that the audit row is about.
    pub member: MemberName,
    /// The fence record that this row is about, if any.
    pub record: Option<RecordId>,
    /// The outcome, if the row is about a power-off or about locks that were taken over.
    pub outcome: Option<RecordOutcome>,
    /// The code that explains the action or its outcome, if any.
    pub reason: Option<ReasonCode>,
    /// Whether a power-off was or may have been sent.
    pub sent: bool,
    /// The kind of proof, if the row says that the member is proven off.
    pub proof: Option<ProofKind>,
}

/// The audit actions that fencing writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AuditAction {
    /// A power-off ended or was refused (`cluster.member.power_off`).
    PowerOff,
    /// A bar ended (`cluster.member.bar`).
    Bar,
    /// A member was proven off (`cluster.member.fenced`).
    Fenced,
    /// The boot of a member that is proven off may be barred (`cluster.member.bar_permitted`).
    BarPermitted,
    /// A person confirmed that a member is off (`cluster.member.confirmed_off`).
    ConfirmedOff,
    /// A member that was proven off came back (`cluster.member.returned`).
    Returned,
    /// A contradicted proof was withdrawn (`cluster.member.proof_withdrawn`).
    ProofWithdrawn,
    /// A proof ended because the member may have run unnoticed (`cluster.member.proof_lapsed`).
    ProofLapsed,
    /// The periodic check of a BMC has a new result (`cluster.bmc.checked`).
    BmcChecked,
    /// A BMC is no longer trusted (`cluster.bmc.distrusted`).
    BmcDistrusted,
    /// sanlock may be told that a member is dead (`cluster.member.lock_takeover_permitted`).
    TakeoverPermitted,
    /// sanlock was told that a member is dead, or that failed (`cluster.member.locks_taken_over`).
    LocksTakenOver,
    /// A member is back without a reboot, and may run instances a second time (`cluster.member.may_run_twice`).
    MayRunTwice,
    /// Such a member has booted, or is proven off (`cluster.member.double_run_ended`).
    DoubleRunEnded,
}

impl AuditAction {
    /// Returns the action's name in the audit trail.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::PowerOff => "cluster.member.power_off",
            Self::Bar => "cluster.member.bar",
            Self::Fenced => "cluster.member.fenced",
            Self::BarPermitted => "cluster.member.bar_permitted",
            Self::ConfirmedOff => "cluster.member.confirmed_off",
            Self::Returned => "cluster.member.returned",
            Self::ProofWithdrawn => "cluster.member.proof_withdrawn",
            Self::ProofLapsed => "cluster.member.proof_lapsed",
            Self::BmcChecked => "cluster.bmc.checked",
            Self::BmcDistrusted => "cluster.bmc.distrusted",
            Self::TakeoverPermitted => "cluster.member.lock_takeover_permitted",
            Self::LocksTakenOver => "cluster.member.locks_taken_over",
            Self::MayRunTwice => "cluster.member.may_run_twice",
            Self::DoubleRunEnded => "cluster.member.double_run_ended",
        }
    }
}
