//! An in-memory store that defines what each write of the leader does.
//!
//! It checks the preconditions of every [`Write`] and applies its effects. The SQL store loads its locked
//! rows into this store and saves the changes. The exhaustive tests and the simulation use this store
//! directly. Each method call corresponds to one transaction, and its `now` argument is the time on the
//! database's clock.

use std::collections::BTreeMap;
use std::time::Duration;

use uuid::Uuid;

use crate::Way;
use crate::identity::{OwnUuid, SystemUuid};
use crate::ids::{ClusterId, Epoch, HolderId, Incarnation, MemberName, RecordId};
use crate::limits::Limits;
use crate::proof_kind::{NetworkLeaseRule, ProofKind};
use crate::reason::ReasonCode;
use crate::stored_rows::{Boot, BootSign, OpenRecord, SendRow, StoredState, ValveSign};
use crate::write::{
    AuditAction, AuditRow, AuditedRefusal, Check, CheckFinding, CommitError, Committed, Contradiction,
    LockTakeover, NewProof, Observation, ObservedMember, RecordOutcome, Withdrawal, Write,
};

mod double_run;
mod record;
mod row;

pub use row::{DbTime, LeaderLeaseRow, RecordRow, StoredMember, StoredProof};

/// The fencing tables, held in memory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MemoryStore {
    /// The leader lease.
    pub lease: LeaderLeaseRow,
    /// The members.
    pub members: BTreeMap<MemberName, StoredMember>,
    /// The power-off records, oldest first.
    ///
    /// Closed records older than `Limits::loop_guard` no longer affect decisions and may be dropped.
    pub records: Vec<RecordRow>,
    /// When the database lost part of its history, for example by being restored from a backup.
    pub history_gap_at: Option<DbTime>,
    /// The cluster that the database belongs to.
    pub cluster: Option<ClusterId>,
    /// The switch that `apelora enable` and `disable` set; `None` if nobody has used them.
    pub enabled: Option<bool>,
    ttl: Duration,
    loop_guard: Duration,
    boot_time: Duration,
    heartbeat_round: Duration,
}

type CommitResult = Result<Committed, CommitError>;

fn refused(reason: ReasonCode) -> CommitResult {
    Err(CommitError::Refused(reason))
}

impl MemoryStore {
    /// Creates an empty database.
    pub fn new(limits: &Limits) -> Self {
        Self {
            lease: LeaderLeaseRow::default(),
            members: BTreeMap::new(),
            records: Vec::new(),
            history_gap_at: None,
            cluster: None,
            enabled: None,
            ttl: limits.lease_ttl,
            loop_guard: limits.loop_guard,
            boot_time: limits.boot_time,
            heartbeat_round: limits.heartbeat_round,
        }
    }

    /// Acquires the leader lease if it has expired. Returns the new epoch.
    pub fn campaign(&mut self, now: DbTime, holder: HolderId) -> Option<Epoch> {
        if self.lease.holder.is_some() && self.lease.expires_at >= now {
            return None;
        }
        self.lease = LeaderLeaseRow {
            holder: Some(holder),
            epoch: Epoch(self.lease.epoch.0 + 1),
            expires_at: now + self.ttl,
        };
        Some(self.lease.epoch)
    }

    /// Renews the leader lease.
    ///
    /// # Errors
    /// Fails with `Deposed` if the lease has expired, or if `holder` no longer holds it.
    pub fn renew(&mut self, now: DbTime, epoch: Epoch, holder: HolderId) -> Result<(), CommitError> {
        self.check_lease(now, epoch, holder)?;
        self.lease.expires_at = now + self.ttl;
        Ok(())
    }

    fn check_lease(&self, now: DbTime, epoch: Epoch, holder: HolderId) -> Result<(), CommitError> {
        let LeaderLeaseRow { holder: current_holder, epoch: current_epoch, expires_at } = self.lease;
        if current_holder == Some(holder) && current_epoch == epoch && expires_at > now {
            Ok(())
        } else {
            Err(CommitError::Deposed)
        }
    }

    /// Returns the stored state that the leader reads in each pass.
    pub fn read(&self, now: DbTime) -> StoredState {
        let open = self.records.iter().find(|r| r.status.is_open());
        let send = |r: &RecordRow| {
            let age = now.saturating_sub(r.send_at?);
            (age < self.loop_guard).then(|| SendRow {
                member: r.member.clone(),
                uuid: r.uuid,
                age,
                open: r.status.is_open(),
                is_refused: r.is_refused,
            })
        };
        let (mut sends, mut bars) = (Vec::new(), Vec::new());
        for record in &self.records {
            match record.way {
                Way::PowerOff => sends.extend(send(record)),
                Way::Bar => bars.extend(send(record)),
            }
        }
        StoredState {
            members: self.members.iter().map(|(name, m)| (name.clone(), m.row(now))).collect(),
            open: open.map(|r| OpenRecord {
                id: r.id,
                member: r.member.clone(),
                uuid: r.uuid,
                incarnation: r.incarnation,
                status: r.status,
                way: r.way,
                map: r.map,
                epoch: r.epoch,
                holder: r.holder,
            }),
            sends,
            bars,
            history_gap: self.history_gap_at.map(|at| now.saturating_sub(at)),
            cluster: self.cluster.clone(),
            enabled: self.enabled,
        }
    }

    /// Stores a person's confirmation that `member` is off.
    ///
    /// `incarnation` is the value that was displayed to the person. The leader lease is not needed. The
    /// confirmation is withdrawn if the BMC later reads On, unless `although_it_reads_on` is set.
    ///
    /// # Errors
    /// Fails with `seen_online` if the member was Online in the last pass, and with `back_online` if its
    /// incarnation has changed.
    pub fn confirm_off(
        &mut self,
        now: DbTime,
        member: &MemberName,
        incarnation: Incarnation,
        although_it_reads_on: bool,
    ) -> Result<Vec<AuditRow>, ReasonCode> {
        // A refused confirmation must not even create a row.
        let known = self.members.get(member);
        if known.is_some_and(|row| row.online) {
            return Err(ReasonCode::SeenOnline);
        }
        if known.map_or(Incarnation(0), |row| row.incarnation) != incarnation {
            return Err(ReasonCode::BackOnline);
        }
        let row = self.members.entry(member.clone()).or_default();
        let recovery_started = row.valid_proof().is_some_and(|p| p.recovery_started);
        row.proof = Some(StoredProof {
            kind: ProofKind::Person,
            incarnation,
            at: now,
            recovery_started,
            seen_alive: false,
        });
        if !although_it_reads_on {
            row.boot = row.boot.after_confirmation();
        }
        let mut rows =
            vec![audit(AuditAction::ConfirmedOff, member, None), fenced(member, ProofKind::Person, None)];
        self.end_double_runs_of_proven(&mut rows);
        Ok(rows)
    }

    /// Sets whether `member` has a power lock.
    pub fn set_power_locked(&mut self, member: &MemberName, locked: bool) {
        self.members.entry(member.clone()).or_default().power_locked = locked;
    }

    /// Marks `member`'s BMC as trusted again, on a person's request.
    pub fn trust(&mut self, member: &MemberName) {
        if let Some(row) = self.members.get_mut(member) {
            row.distrusted = false;
        }
    }

    /// Declares, on a person's request, that `member` is no longer booting.
    ///
    /// The member may then be switched off. Returns whether the member counted as booting before this call.
    pub fn end_boot(&mut self, member: &MemberName) -> bool {
        let row = self
            .members
            .get_mut(member)
            .filter(|m| matches!(m.boot, Boot::Awaited | Boot::Since(_) | Boot::Paused(_)));
        row.map(|row| row.boot = Boot::Over).is_some()
    }

    /// Commits one write of the leader. Returns the result and the audit rows written with it.
    pub fn commit(
        &mut self,
        now: DbTime,
        (epoch, holder): (Epoch, HolderId),
        write: &Write,
    ) -> (CommitResult, Vec<AuditRow>) {
        if let Err(deposed) = self.check_lease(now, epoch, holder) {
            return (Err(deposed), Vec::new());
        }
        let mut audit_rows = Vec::new();
        let result = match write {
            Write::Observed(observations) => self.store_observations(now, observations, &mut audit_rows),
            Write::BootSigns(signs) => self.store_boot_signs(now, signs),
            Write::ValveSigns(signs) => self.store_valve_signs(now, signs),
            Write::NodeBindings(nodes) => self.bind_nodes(nodes),
            Write::EndShutdownLock { member, age } => {
                if let Some(row) = self.members.get_mut(member) {
                    row.shutdown_lock.take_if(|at| now.saturating_sub(*at) >= *age);
                }
                Ok(Committed::Done)
            }
            Write::Cluster(id) => {
                self.cluster = Some(id.clone());
                Ok(Committed::Done)
            }
            Write::Refused(refusals) => Self::audit_refusals(refusals, &mut audit_rows),
            Write::Intent(intent) => self.open_record(now, epoch, holder, intent),
            Write::Permit(request) => self.store_permit(now, epoch, request.record(), request.map()),
            Write::Adopt(record) => self.adopt(epoch, holder, *record),
            Write::Final(closing) => self.close_record(now, epoch, closing, &mut audit_rows),
            Write::ReadBack(record) => {
                Ok(Committed::Record(self.records.iter().find(|r| r.id == *record).map(|r| r.status)))
            }
            Write::Proof(new) => {
                Ok(Committed::Proof(self.store_proof_without_record(now, new, &mut audit_rows)))
            }
            Write::Withdraw(withdrawal) => {
                self.withdraw(now, withdrawal, &mut audit_rows);
                Ok(Committed::Done)
            }
            Write::Bar { .. } if self.enabled == Some(false) => refused(ReasonCode::DryRun),
            Write::Bar { member, incarnation, .. } => self.change_proof(member, *incarnation, |_| {
                audit_rows.push(audit(AuditAction::BarPermitted, member, None));
            }),
            Write::Checked(checks) => self.store_checks(checks, &mut audit_rows),
            Write::RecoveryStarted { member, incarnation } => {
                self.change_proof(member, *incarnation, |proof| proof.recovery_started = true)
            }
            Write::SeenAlive { member, incarnation, kind } => {
                self.change_proof(member, *incarnation, |proof| proof.seen_alive |= proof.kind == *kind)
            }
            Write::LockTakeover(takeover) => self.audit_takeover(takeover, &mut audit_rows),
            Write::ReturnChecked { member, incarnation, double_run } => {
                let found = double_run.as_ref().map(|found| found.relative_to(now));
                self.store_return_check((member, *incarnation), found, &mut audit_rows)
            }
        };
        self.end_double_runs_of_proven(&mut audit_rows);
        (result, audit_rows)
    }

    fn store_boot_signs(&mut self, now: DbTime, signs: &[(MemberName, BootSign)]) -> CommitResult {
        for (member, sign) in signs {
            if let Some(row) = self.members.get_mut(member).filter(|row| !row.online) {
                row.boot = row.boot.after(*sign, now);
            }
        }
        Ok(Committed::Done)
    }

    fn store_valve_signs(&mut self, now: DbTime, signs: &[(MemberName, ValveSign)]) -> CommitResult {
        for (member, sign) in signs {
            if let Some(row) = self.members.get_mut(member) {
                row.valve_sign = sign.relative_to(now);
            }
        }
        Ok(Committed::Done)
    }

    fn bind_nodes(&mut self, nodes: &[(MemberName, Option<Uuid>)]) -> CommitResult {
        for (member, node) in nodes {
            if let Some(row) = self.members.get_mut(member) {
                row.node = *node;
            }
        }
        Ok(Committed::Done)
    }

    fn audit_refusals(refusals: &[AuditedRefusal], audit_rows: &mut Vec<AuditRow>) -> CommitResult {
        audit_rows.extend(refusals.iter().map(|r| AuditRow {
            outcome: Some(RecordOutcome::Refused),
            reason: r.reasons.first().copied(),
            ..audit(AuditAction::PowerOff, &r.member, None)
        }));
        Ok(Committed::Done)
    }

    fn store_checks(&mut self, checks: &[Check], audit_rows: &mut Vec<AuditRow>) -> CommitResult {
        for check in checks {
            audit_rows.push(AuditRow {
                reason: match check.finding {
                    CheckFinding::Bad(reason) => Some(reason),
                    CheckFinding::Contradiction => Some(ReasonCode::Distrusted),
                    CheckFinding::Good => None,
                },
                ..audit(AuditAction::BmcChecked, &check.member, None)
            });
            if check.finding == CheckFinding::Contradiction {
                self.members.entry(check.member.clone()).or_default().distrusted = true;
                audit_rows.push(audit(AuditAction::BmcDistrusted, &check.member, None));
            }
        }
        Ok(Committed::Done)
    }

    fn audit_takeover(&self, takeover: &LockTakeover, audit_rows: &mut Vec<AuditRow>) -> CommitResult {
        let LockTakeover { member, incarnation, result, .. } = takeover;
        let row = self.members.get(member).filter(|row| row.incarnation == *incarnation);
        let proof = row.and_then(StoredMember::valid_proof);
        let (action, outcome) = match result {
            Some(Ok(())) => (AuditAction::LocksTakenOver, RecordOutcome::Success),
            Some(Err(_)) => (AuditAction::LocksTakenOver, RecordOutcome::Failed),
            None if self.enabled == Some(false) => return refused(ReasonCode::DryRun),
            None if proof
                .is_some_and(|proof| proof.kind.rules().allows_lock_takeover && !proof.seen_alive) =>
            {
                (AuditAction::TakeoverPermitted, RecordOutcome::Success)
            }
            None => return refused(ReasonCode::BackOnline),
        };
        audit_rows.push(AuditRow { outcome: Some(outcome), ..audit(action, member, None) });
        Ok(Committed::Done)
    }

    /// Applies `change` to the member's proof. Refuses if the member has no valid proof for `incarnation`.
    fn change_proof(
        &mut self,
        member: &MemberName,
        incarnation: Incarnation,
        change: impl FnOnce(&mut StoredProof),
    ) -> CommitResult {
        match self.members.get_mut(member) {
            Some(row) if row.valid_proof().is_some() && row.incarnation == incarnation => {
                if let Some(proof) = &mut row.proof {
                    change(proof);
                }
                Ok(Committed::Done)
            }
            _ => refused(ReasonCode::BackOnline),
        }
    }

    fn store_observations(
        &mut self,
        now: DbTime,
        observations: &[Observation],
        audit_rows: &mut Vec<AuditRow>,
    ) -> CommitResult {
        for Observation { member, state } in observations {
            let row = self.members.entry(member.clone()).or_default();
            // The new incarnation invalidates a valid proof.
            let mut start = |row: &mut StoredMember, action| {
                if row.valid_proof().is_some() {
                    audit_rows.push(audit(action, member, None));
                }
                row.start_incarnation(now);
            };
            // Nobody saw the member Online, so what is known about its last life and its boot stays.
            let mut start_unseen = |row: &mut StoredMember, action, heartbeat| {
                let StoredMember { last_online, boot, .. } = *row;
                start(row, action);
                (row.last_online, row.boot, row.online, row.heartbeat) =
                    (last_online, boot, false, heartbeat);
            };
            match state {
                ObservedMember::Away(heartbeat) => {
                    row.online = false;
                    row.heartbeat = heartbeat.or(row.heartbeat);
                }
                ObservedMember::WasBack(heartbeat) => {
                    let known = heartbeat.filter(|_| row.heartbeat.is_some());
                    start_unseen(row, AuditAction::Returned, heartbeat.map(|last| last.at));
                    if let Some(last) = known {
                        let age = last.age + self.heartbeat_round;
                        row.last_online = row.last_online.max(Some(now.saturating_sub(age)));
                        // If the boot began after the last heartbeat, the member is still booting.
                        if !matches!(row.boot, Boot::Since(at) | Boot::Paused(at) if at + last.age > now) {
                            row.boot = Boot::No;
                        }
                    }
                }
                ObservedMember::Unwatched(heartbeat) => {
                    start_unseen(row, AuditAction::ProofLapsed, *heartbeat);
                }
                ObservedMember::Online(details) => {
                    if !row.online || details.hardware.replaces(row.hardware) {
                        start(row, AuditAction::Returned);
                        row.online = true;
                    }
                    let hardware = details.hardware.or_stored(row.hardware);
                    // A firmware update can change the hardware UUID. Keep the member bound to the node that
                    // has its power lock.
                    if row.is_locked() && hardware != row.hardware {
                        row.node = row.node.or(row.hardware.map(SystemUuid::to_uuid));
                    }
                    row.hardware = hardware;
                    row.has_hardware_answer |= details.hardware != OwnUuid::Unread;
                    if !details.leases.is_empty() {
                        row.leases.clone_from(&details.leases);
                    }
                }
            }
        }
        Ok(Committed::Done)
    }

    /// Stores a proof for `incarnation`, unless the member has come back Online in the meantime.
    ///
    /// An existing valid proof, such as a person's confirmation, is never replaced. Returns whether the
    /// member is now proven off.
    fn store_proof(
        &mut self,
        now: DbTime,
        member: &MemberName,
        incarnation: Incarnation,
        kind: ProofKind,
    ) -> bool {
        let Some(row) = self.members.get_mut(member).filter(|m| m.incarnation == incarnation && !m.online)
        else {
            return false;
        };
        if row.valid_proof().is_none() {
            row.proof =
                Some(StoredProof { kind, incarnation, at: now, recovery_started: false, seen_alive: false });
        }
        if kind.rules().includes_off_reading {
            row.boot = row.boot.after(BootSign::ReadsOff, now);
        }
        true
    }

    /// Withdraws the member's current proof if the observation in `withdrawal` contradicts that proof.
    fn withdraw(&mut self, now: DbTime, withdrawal: &Withdrawal, audit_rows: &mut Vec<AuditRow>) {
        let Withdrawal { member, incarnation, contradiction } = withdrawal;
        let Some(row) = self.members.get_mut(member).filter(|m| m.incarnation == *incarnation) else {
            return;
        };
        let Some(proof) = row.valid_proof() else { return };

        let is_contradicted = match contradiction {
            Contradiction::Reads(_) if proof.kind.rules().outlasts_power_on => false,
            Contradiction::Reads(_) => proof.kind.rules().includes_off_reading || row.boot.was_off(),
            Contradiction::NewBoot => true,
            Contradiction::NoValve => proof.kind.rules().network_lease == NetworkLeaseRule::IsBar,
            Contradiction::FellSilent(_) => proof.kind.rules().may_hit_another_server,
        };
        if !is_contradicted {
            return;
        }
        row.proof = None;
        let reason = match contradiction {
            Contradiction::Reads(_) => {
                row.boot = Boot::Since(now);
                ReasonCode::CameBackOn
            }
            Contradiction::NewBoot => {
                row.boot = Boot::Since(now);
                ReasonCode::NewBoot
            }
            Contradiction::NoValve => ReasonCode::OutlivedLease,
            Contradiction::FellSilent(_) => ReasonCode::AnotherFellSilent,
        };
        audit_rows
            .push(AuditRow { reason: Some(reason), ..audit(AuditAction::ProofWithdrawn, member, None) });
        if let Contradiction::FellSilent(other) = contradiction {
            for member in [member, other] {
                self.members.entry(member.clone()).or_default().distrusted = true;
                audit_rows.push(AuditRow {
                    reason: Some(reason),
                    ..audit(AuditAction::BmcDistrusted, member, None)
                });
            }
        }
    }

    fn store_proof_without_record(
        &mut self,
        now: DbTime,
        new: &NewProof,
        audit_rows: &mut Vec<AuditRow>,
    ) -> bool {
        if self.members.get(&new.member).is_some_and(|m| m.valid_proof().is_some()) {
            return true;
        }
        let proven = self.store_proof(now, &new.member, new.incarnation, new.source.kind());
        if proven {
            audit_rows.push(fenced(&new.member, new.source.kind(), None));
        }
        proven
    }
}

fn audit(action: AuditAction, member: &MemberName, record: Option<RecordId>) -> AuditRow {
    AuditRow { action, member: member.clone(), record, outcome: None, reason: None, sent: false, proof: None }
}

fn fenced(member: &MemberName, kind: ProofKind, record: Option<RecordId>) -> AuditRow {
    AuditRow { proof: Some(kind), ..audit(AuditAction::Fenced, member, record) }
}

#[cfg(test)]
mod tests;
