//! The fencing data that a pass reads from the database. Timestamps are converted to ages.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantArray};
use uuid::Uuid;

use crate::Way;
use crate::bmc_map::MapSha;
use crate::cluster_view::MemberReport;
use crate::cluster_view::{ClusterView, HeartbeatTime};
use crate::identity::{OwnUuid, SystemUuid};
use crate::ids::{ClusterId, Epoch, HolderId, Incarnation, MemberName, RecordId};
use crate::proof_kind::ProofKind;
use crate::storage_lease::RecordedLease;

/// The status of a fence record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[derive(Serialize, Deserialize, EnumString, VariantArray, IntoStaticStr, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum RecordStatus {
    /// Open: a power-off is being prepared, nothing was sent.
    Intent,
    /// Open: the permit is committed, so a power-off was or may have been sent.
    Sent,
    /// Final: the member is proven off.
    Fenced,
    /// Final: a power-off was or may have been sent, but the member was not proven off.
    Failed,
    /// Final: no power-off request was sent.
    Refused,
    /// Final: a person confirmed that the member is off before any power-off request was sent.
    Superseded,
}

impl RecordStatus {
    /// All statuses.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The stable name, as stored and shown.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the power-off record is open. Only one record can be open at a time.
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Intent | Self::Sent)
    }
}

/// An open fence record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OpenRecord {
    /// Its id.
    pub id: RecordId,
    /// The member to switch off.
    pub member: MemberName,
    /// The member's hardware UUID in the BMC map.
    pub uuid: Option<SystemUuid>,
    /// The member's incarnation when the record was made.
    pub incarnation: Incarnation,
    /// The record's status, which is `Intent` or `Sent`.
    pub status: RecordStatus,
    /// How the member is stopped.
    pub way: Way,
    /// The version of the BMC map when the record was opened, if the way uses one.
    pub map: Option<MapSha>,
    /// The epoch of the leader that last wrote the record.
    pub epoch: Epoch,
    /// The worker process that made the last write.
    pub holder: HolderId,
}

/// Why a proof no longer counts.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    EnumString,
    IntoStaticStr,
    strum::Display
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum VoidReason {
    /// Later evidence contradicted the proof.
    ///
    /// The BMC read On, the member has booted, or another member fell silent after the power-off, which suggests that the
    /// wrong server was switched off.
    Withdrawn,
    /// A later proof replaced it.
    Replaced,
}

/// What a stored piece of evidence is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[derive(EnumString, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum EvidenceTopic {
    /// The cluster's state that led to the power-off.
    Incus,
    /// An attempt to open a BMC session, or a reading with the wrong hardware UUID.
    Identity,
    /// A reading of the power state, or a failed attempt to read it.
    Power,
    /// The power-off request.
    Send,
    /// A step of a bar.
    Lease,
}

/// A stored proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ProofRow {
    /// The kind of proof.
    pub kind: ProofKind,
    /// The incarnation that the proof is for.
    pub incarnation: Incarnation,
    /// How long ago the proof was stored.
    pub age: Duration,
    /// Whether instances are already being restarted on the basis of this proof.
    pub recovery_started: bool,
    /// Whether the member was seen alive although this proof was valid.
    pub seen_alive: bool,
}

/// The finding that a member is back without a reboot, after instances were taken from it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DoubleRun {
    /// The instances, as `project/name`.
    pub instances: Vec<String>,
    /// Whether the member's uptime shows that it kept running. Otherwise the uptime could not be read.
    pub has_kept_running: bool,
    /// When the member last counted as off, as a timestamp or as an age. A later boot ends the finding.
    pub since: Duration,
}

impl DoubleRun {
    /// Converts `since` from a timestamp to an age, or back.
    #[must_use]
    pub fn relative_to(&self, now: Duration) -> Self {
        Self { since: now.saturating_sub(self.since), ..self.clone() }
    }
}

/// The newest sign of whether a member has a valve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ValveSign {
    /// When it was given, as a timestamp or as an age.
    pub time: Duration,
    /// Whether it shows a life without a known valve. Otherwise it is a renewal of the network lease.
    pub is_missing: bool,
}

impl ValveSign {
    /// A renewal behind a valve.
    pub const fn renewed(time: Duration) -> Self {
        Self { time, is_missing: false }
    }

    /// A boot, a heartbeat after the end of the lease, or an agent's word that it has no valve.
    pub const fn missing(time: Duration) -> Self {
        Self { time, is_missing: true }
    }

    /// Adds `passed` to its age.
    pub fn older_by(self, passed: Duration) -> Self {
        Self { time: self.time + passed, ..self }
    }

    /// Converts a timestamp to an age, or back. A renewal in the future is dropped: the clock was set back.
    pub(crate) fn relative_to(self, now: Duration) -> Option<Self> {
        (self.is_missing || self.time <= now).then(|| Self { time: now.saturating_sub(self.time), ..self })
    }
}

/// Whether a member that is not Online may be booting.
///
/// A booting server looks like a hung server: both are silent while their BMC reads On. A member counts as
/// booting if its power came back without any action by Apelora.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Boot<T> {
    /// There is no sign of a boot.
    #[default]
    No,
    /// The BMC has read Off since the member was last Online. The next On reading counts as the start of a
    /// boot.
    WasOff,
    /// The whole cluster was down and the member is not back yet. The next On reading counts as the start of
    /// a boot.
    Awaited,
    /// The server's power came back. The value says when, either as a timestamp or as an age.
    Since(T),
    /// A boot started at the given time, but the BMC now reads Off again.
    ///
    /// This happens during updates, which restart a server several times.
    Paused(T),
    /// A person said that the member is not booting.
    Over,
}

impl<T> Boot<T> {
    /// Returns the name under which this state is stored in the database.
    pub const fn as_str(&self) -> Option<&'static str> {
        match self {
            Self::No => None,
            Self::WasOff => Some("was_off"),
            Self::Awaited => Some("awaited"),
            Self::Since(_) => Some("since"),
            Self::Paused(_) => Some("paused"),
            Self::Over => Some("over"),
        }
    }

    /// Returns the state after observing `sign`. If `sign` indicates a new boot, that boot starts at `now`.
    pub fn after(self, sign: BootSign, now: T) -> Self {
        match (self, sign) {
            (_, BootSign::PowerCameBack) => Self::Since(now),
            (Self::Since(at) | Self::Paused(at), BootSign::ReadsOff) => Self::Paused(at),
            (Self::Awaited, BootSign::ReadsOff) => Self::Awaited,
            (Self::No | Self::WasOff | Self::Over, BootSign::ReadsOff) => Self::WasOff,
            (_, BootSign::ClusterWasAway) => Self::Awaited,
        }
    }

    /// Returns the state after a person confirms that the member is off.
    ///
    /// The confirmation counts as an Off reading. If the BMC later reads On, the proof is withdrawn.
    pub fn after_confirmation(self) -> Self {
        match self {
            Self::Since(at) | Self::Paused(at) => Self::Paused(at),
            Self::No | Self::WasOff | Self::Awaited | Self::Over => Self::WasOff,
        }
    }

    /// Whether the latest reading of the BMC was Off.
    pub const fn was_off(&self) -> bool {
        matches!(self, Self::WasOff | Self::Paused(_))
    }

    /// Applies `convert` to the start time of the boot.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Boot<U> {
        match self {
            Self::Since(at) => Boot::Since(convert(at)),
            Self::Paused(at) => Boot::Paused(convert(at)),
            Self::No => Boot::No,
            Self::WasOff => Boot::WasOff,
            Self::Awaited => Boot::Awaited,
            Self::Over => Boot::Over,
        }
    }
}

impl Boot<Duration> {
    /// How much longer the member counts as booting; `None` if it does not count as booting now.
    pub fn time_left(self, boot_time: Duration) -> Option<Duration> {
        match self {
            Self::Awaited => Some(boot_time),
            Self::Since(age) | Self::Paused(age) => boot_time.checked_sub(age).filter(|left| !left.is_zero()),
            Self::No | Self::WasOff | Self::Over => None,
        }
    }
}

/// An observation suggesting that a member is booting or about to boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BootSign {
    /// The BMC reads Off.
    ReadsOff,
    /// The server has power again, after its BMC read Off or the whole cluster was down.
    PowerCameBack,
    /// The whole cluster was down at some point after the member's last heartbeat.
    ///
    /// If the member is booting, only an outage after the start of that boot counts.
    ClusterWasAway,
}

/// Whether a proof that was stored for the incarnation `proven` is still valid.
///
/// `proven` must be the member's current incarnation, and the member must not be marked as Online in the
/// database.
pub(crate) fn is_proof_valid(proven: Incarnation, current: Incarnation, online: bool) -> bool {
    proven == current && !online
}

/// The stored state of a member, with ages instead of timestamps.
pub type MemberRow = MemberColumns<Option<ProofRow>>;

/// The stored state of a member. `P` is the type of its optional proof.
///
/// Times are ages in a [`MemberRow`], and timestamps in a [`StoredMember`](crate::memory_store::StoredMember).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MemberColumns<P> {
    /// The current incarnation; 0 if the member was never seen Online.
    pub incarnation: Incarnation,
    /// Whether the member was Online when a leader last read the member list.
    pub online: bool,
    /// When the member's status last changed to Online.
    pub last_online: Option<Duration>,
    /// The latest proof that was not withdrawn. It may belong to an earlier incarnation.
    pub proof: P,
    /// Whether the member's node has a power lock other than its shutdown lock.
    pub power_locked: bool,
    /// When the member took a power lock because it was shutting down; `None` if it has no such lock.
    pub shutdown_lock: Option<Duration>,
    /// Whether an operator holds the member's node with an entry that is no power lock.
    pub has_hold: bool,
    /// Whether the member's node has `disable_power_off` set.
    pub disable_power_off: bool,
    /// Whether the member's entry in the BMC map is distrusted.
    pub distrusted: bool,
    /// The storage leases that the member held while it was Online.
    pub leases: Vec<RecordedLease>,
    /// The hardware UUID most recently reported by the member (not by its BMC).
    pub hardware: Option<SystemUuid>,
    /// Whether the member has answered the request for its hardware UUID, even if with none or with a refusal.
    pub has_hardware_answer: bool,
    /// The member's latest incarnation in which a leader checked that it runs no instance that was taken from it.
    pub checked_return: Incarnation,
    /// The instances that were taken from the member, and may still run on it.
    pub double_run: Option<DoubleRun>,
    /// The time of the member's last heartbeat before it went down. If the cluster later reports a different
    /// time, the member has been up again in the meantime.
    pub heartbeat: Option<HeartbeatTime>,
    /// Whether the member may be booting, and since when.
    pub boot: Boot<Duration>,
    /// The newest sign of whether it has a valve. A bar proves nothing without a renewal.
    pub valve_sign: Option<ValveSign>,
    /// The node that the BMC map assigns to the member.
    ///
    /// While the member has a power lock, it keeps its current node even if the map names a different one.
    pub node: Option<Uuid>,
}

impl<P> MemberColumns<P> {
    /// Whether the member's node has a power lock of any kind.
    pub const fn is_locked(&self) -> bool {
        self.power_locked || self.shutdown_lock.is_some()
    }

    /// The member's shutdown lock, if that is its only power lock.
    pub const fn sole_shutdown_lock(&self) -> Option<Duration> {
        if self.power_locked { None } else { self.shutdown_lock }
    }
}

impl MemberRow {
    /// Whether a power lock forbids a power-off.
    ///
    /// A shutdown lock does so only for `boot_time`, even if it cannot be released because Ironic holds its node.
    pub fn is_kept_on(&self, boot_time: Duration) -> bool {
        self.power_locked || self.shutdown_lock.is_some_and(|age| age < boot_time)
    }

    /// The proof that is valid now.
    pub fn valid_proof(&self) -> Option<&ProofRow> {
        self.proof.as_ref().filter(|proof| is_proof_valid(proof.incarnation, self.incarnation, self.online))
    }

    /// Whether the member is proven off.
    pub fn is_proven_off(&self) -> bool {
        self.valid_proof().is_some()
    }
}

/// A recent power-off request that may have reached the BMC.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SendRow {
    /// The member that the request was meant to switch off.
    pub member: MemberName,
    /// The hardware UUID of the server, used to recognize the member even if it was renamed.
    pub uuid: Option<SystemUuid>,
    /// How long ago the power-off request was sent.
    pub age: Duration,
    /// Whether this power-off is still in progress, that is, its record is open.
    pub open: bool,
    /// Whether the BMC refused the request and left the server on.
    pub is_refused: bool,
}

impl StoredState {
    /// Returns the storage leases recorded for `member`, except those named after another member's hardware.
    ///
    /// Truncated host names can be equal, so swapped host ids may show only in the UUID before them.
    pub fn own_storage_leases(&self, member: &MemberName) -> Vec<RecordedLease> {
        let Some(own) = self.members.get(member) else { return Vec::new() };
        let others =
            self.members.values().filter_map(|row| row.hardware).filter(|uuid| Some(*uuid) != own.hardware);
        own.leases
            .iter()
            .filter(|lease| !others.clone().any(|uuid| lease.is_named_after(uuid)))
            .cloned()
            .collect()
    }

    /// Whether the database belongs to a cluster other than the one that the worker is connected to.
    ///
    /// Clusters are identified by their certificate. If the certificate has changed, the members' hardware
    /// UUIDs can still show that it is the same cluster. Returns `None` while such a UUID is still awaited.
    ///
    /// `former` are the certificates from which the worker has followed the cluster to `connected`.
    pub fn belongs_to_other_cluster(
        &self,
        (connected, former): (&ClusterId, &[ClusterId]),
        view: &ClusterView,
        reports: &BTreeMap<MemberName, MemberReport>,
    ) -> Option<bool> {
        if self.cluster.as_ref().is_none_or(|cluster| cluster == connected) {
            return Some(false);
        }
        let (mut is_awaited, mut is_contradicted) = (false, false);
        for (member, stored) in self.members.iter().filter_map(|(member, row)| Some((member, row.hardware?)))
        {
            match reports.get(member).map(|report| report.hardware).unwrap_or_default() {
                OwnUuid::Known(reported) if reported == stored => return Some(false),
                OwnUuid::Unread => is_awaited |= view.is_alive(member),
                OwnUuid::Known(_) => is_contradicted = true,
                OwnUuid::Missing | OwnUuid::Refused => {}
            }
        }
        // The pinned file may also have the certificates of two different clusters.
        if !is_contradicted && self.cluster.as_ref().is_some_and(|cluster| former.contains(cluster)) {
            return Some(false);
        }
        (!is_awaited).then_some(true)
    }
}

/// Everything that a pass reads from the database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct StoredState {
    /// All members that were ever observed.
    pub members: BTreeMap<MemberName, MemberRow>,
    /// The open record, if there is one.
    pub open: Option<OpenRecord>,
    /// The recent power-offs, covering at least the period `Limits::loop_guard`.
    pub sends: Vec<SendRow>,
    /// The same for the bars that took the place of a power-off.
    pub bars: Vec<SendRow>,
    /// How long ago the database lost part of its history, for example by being restored from a backup.
    pub history_gap: Option<Duration>,
    /// The cluster that this database belongs to.
    pub cluster: Option<ClusterId>,
    /// The switch that `apelora enable` and `disable` set; `None` if nobody has used them.
    pub enabled: Option<bool>,
}
