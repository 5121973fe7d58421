//! The rows of the in-memory store, with times on the database's clock.

use std::time::Duration;

use crate::Way;
use crate::bmc_map::MapSha;
use crate::identity::SystemUuid;
use crate::ids::{Epoch, HolderId, Incarnation, MemberName, RecordId};
use crate::proof_kind::ProofKind;
use crate::reason::ReasonCode;
use crate::stored_rows::{Boot, MemberColumns, MemberRow, ProofRow, RecordStatus, is_proof_valid};

/// A time on the database's clock.
pub type DbTime = Duration;

/// The single database row that holds the leader lease. The row is never deleted, and its epoch never
/// decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaderLeaseRow {
    /// The current or last holder.
    pub holder: Option<HolderId>,
    /// A number that increases each time a worker acquires the leader lease.
    pub epoch: Epoch,
    /// When the lease expires.
    pub expires_at: DbTime,
}

/// The record of one power-off.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecordRow {
    /// Its id.
    pub id: RecordId,
    /// The member to switch off.
    pub member: MemberName,
    /// The member's hardware UUID in the BMC map.
    pub uuid: Option<SystemUuid>,
    /// The member's incarnation.
    pub incarnation: Incarnation,
    /// How far the power-off has progressed, or how it ended.
    pub status: RecordStatus,
    /// How the member is stopped.
    pub way: Way,
    /// The version of the BMC map, if the way uses one.
    pub map: Option<MapSha>,
    /// The epoch of the leader that last wrote this record.
    pub epoch: Epoch,
    /// The worker process that made the last write.
    pub holder: HolderId,
    /// When the permit was committed. `None` if no power-off request can have reached the BMC.
    pub send_at: Option<DbTime>,
    /// Whether the record was closed with a reason for which [`ReasonCode::is_refused_request`] holds.
    ///
    /// Such a request is no power-off, so it does not delay the next one by `Limits::loop_guard`.
    pub is_refused: bool,
}

/// A stored proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StoredProof {
    /// The kind of proof.
    pub kind: ProofKind,
    /// The incarnation that the proof is for.
    pub incarnation: Incarnation,
    /// When the proof was stored.
    pub at: DbTime,
    /// Whether instances are already being restarted on the basis of this proof.
    pub recovery_started: bool,
    /// Whether the member was seen alive although this proof was valid.
    pub seen_alive: bool,
}

/// The stored state of a member, with times on the database's clock.
pub type StoredMember = MemberColumns<Option<StoredProof>>;

impl StoredMember {
    /// Converts this state to the [`MemberRow`] used in decisions, turning timestamps into ages.
    pub fn row(&self, now: DbTime) -> MemberRow {
        MemberRow {
            incarnation: self.incarnation,
            online: self.online,
            last_online: self.last_online.map(|at| now.saturating_sub(at)),
            proof: self.proof.map(|p| ProofRow {
                kind: p.kind,
                incarnation: p.incarnation,
                age: now.saturating_sub(p.at),
                recovery_started: p.recovery_started,
                seen_alive: p.seen_alive,
            }),
            power_locked: self.power_locked,
            shutdown_lock: self.shutdown_lock.map(|at| now.saturating_sub(at)),
            has_hold: self.has_hold,
            disable_power_off: self.disable_power_off,
            distrusted: self.distrusted,
            leases: self.leases.clone(),
            hardware: self.hardware,
            has_hardware_answer: self.has_hardware_answer,
            checked_return: self.checked_return,
            double_run: self.double_run.as_ref().map(|found| found.relative_to(now)),
            heartbeat: self.heartbeat,
            node: self.node,
            boot: self.boot.map(|at| now.saturating_sub(at)),
            valve_sign: self.valve_sign.and_then(|sign| sign.relative_to(now)),
        }
    }

    /// Starts a new incarnation, which invalidates the member's proof and boot state.
    ///
    /// The stored hardware UUID is kept until the member reports a different UUID, or reports that it has
    /// none.
    pub(super) fn start_incarnation(&mut self, now: DbTime) {
        self.incarnation = Incarnation(self.incarnation.0 + 1);
        self.last_online = Some(now);
        self.heartbeat = None;
        self.boot = Boot::No;
    }

    /// Ends the finding that instances may run twice, because the member is proven off. Returns whether there was one.
    ///
    /// The proof may be as false as the last one, so the member's next return is checked for those instances too.
    pub(super) fn suspend_double_run(&mut self) -> bool {
        let was_found = self.double_run.take().is_some();
        if was_found {
            self.checked_return = Incarnation(0);
        }
        was_found
    }

    pub(super) fn valid_proof(&self) -> Option<&StoredProof> {
        self.proof.as_ref().filter(|proof| is_proof_valid(proof.incarnation, self.incarnation, self.online))
    }

    /// Returns the reason to refuse a power-off or a bar, or `None` if the stored state allows one.
    pub(super) fn power_off_refusal(
        &self,
        (incarnation, way): (Incarnation, Way),
        now: DbTime,
        boot_time: Duration,
    ) -> Option<ReasonCode> {
        if self.online || self.incarnation != incarnation {
            return Some(ReasonCode::BackOnline);
        }
        if let Some(proof) = self.valid_proof() {
            return Some(proof.kind.refusal());
        }
        let row = self.row(now);
        let (uses_bmc, leader_counts_boot) = match way {
            Way::PowerOff => (true, false),
            // The row has no time for an awaited boot, so the leader counts that for a bar.
            Way::Bar => (false, row.boot == Boot::Awaited),
        };
        let flags = [
            (incarnation == Incarnation(0), ReasonCode::NeverOnline),
            (row.is_kept_on(boot_time), ReasonCode::PowerLocked),
            (self.disable_power_off, ReasonCode::PowerOffDisabled),
            (self.distrusted && uses_bmc, ReasonCode::Distrusted),
            (row.boot.time_left(boot_time).is_some() && !leader_counts_boot, ReasonCode::Booting),
        ];
        flags.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason)
    }
}
