//! The writes that open, permit, adopt and close a fence record.

use super::{CommitResult, DbTime, MemoryStore, RecordRow, audit, fenced, refused};
use crate::bmc_map::MapSha;
use crate::stored_rows::RecordStatus;
use crate::write::{AuditRow, Committed, FinalRecord, Intent, Means, RecordOutcome};
use crate::{Epoch, HolderId, ReasonCode, RecordId, Way};

impl MemoryStore {
    pub(super) fn open_record(
        &mut self,
        now: DbTime,
        epoch: Epoch,
        holder: HolderId,
        intent: &Intent,
    ) -> CommitResult {
        if self.records.iter().any(|r| r.status.is_open()) {
            return refused(ReasonCode::AnotherInProgress);
        }
        let Some(row) = self.members.get(&intent.member) else { return refused(ReasonCode::NeverOnline) };
        let (way, map) = intent.means.way_and_map();
        if let Some(reason) = row.power_off_refusal((intent.incarnation, way), now, self.boot_time) {
            return refused(reason);
        }
        if let (Some(reported), Some(mapped)) = (row.hardware, intent.uuid)
            && !reported.could_be(mapped)
            && intent.cloned_uuid != Some(reported)
        {
            return refused(ReasonCode::HardwareMismatch);
        }
        let blocks_power_off = |at: DbTime| {
            now.saturating_sub(at) < self.loop_guard && row.last_online.is_none_or(|online| online <= at)
        };
        let is_same_server =
            |r: &&RecordRow| r.member == intent.member || (r.uuid.is_some() && r.uuid == intent.uuid);
        // A power-off and a bar for one failure count once.
        let is_loop = |r: &&RecordRow| match (intent.means, r.way) {
            (Means::Bmc(..), Way::PowerOff) => true,
            (Means::Bmc(..), Way::Bar) => false,
            (Means::Bar { boot_age, .. }, Way::PowerOff | Way::Bar) => {
                boot_age.zip(r.send_at).is_some_and(|(age, at)| at + age < now)
            }
        };
        let power_offs = self.records.iter().filter(is_same_server).filter(|r| !r.is_refused).filter(is_loop);
        if power_offs.filter_map(|r| r.send_at).any(blocks_power_off) {
            return refused(ReasonCode::PoweredOffRecently);
        }
        if self.history_gap_at.is_some_and(blocks_power_off) {
            return refused(ReasonCode::HistoryLost);
        }
        self.records.push(RecordRow {
            id: intent.record,
            member: intent.member.clone(),
            uuid: intent.uuid,
            incarnation: intent.incarnation,
            status: RecordStatus::Intent,
            way,
            map,
            epoch,
            holder,
            send_at: None,
            is_refused: false,
        });
        Ok(Committed::Done)
    }

    fn open_record_mut(&mut self, epoch: Epoch, record: RecordId) -> Option<&mut RecordRow> {
        self.records.iter_mut().find(|r| r.id == record && r.status.is_open() && r.epoch == epoch)
    }

    pub(super) fn store_permit(
        &mut self,
        now: DbTime,
        epoch: Epoch,
        record: RecordId,
        map: Option<MapSha>,
    ) -> CommitResult {
        let Some(row) =
            self.open_record_mut(epoch, record).filter(|r| r.status == RecordStatus::Intent).cloned()
        else {
            return refused(ReasonCode::LeaderChanged);
        };
        if self.enabled == Some(false) {
            return refused(ReasonCode::DryRun);
        }
        if row.map != map {
            return refused(ReasonCode::MappingChanged);
        }
        let member = self.members.get(&row.member);
        if let Some(reason) =
            member.and_then(|m| m.power_off_refusal((row.incarnation, row.way), now, self.boot_time))
        {
            return refused(reason);
        }
        if let Some(row) = self.open_record_mut(epoch, record) {
            row.status = RecordStatus::Sent;
            row.send_at = Some(now);
        }
        Ok(Committed::Done)
    }

    pub(super) fn adopt(&mut self, epoch: Epoch, holder: HolderId, record: RecordId) -> CommitResult {
        let Some(row) = self.records.iter_mut().find(|r| r.id == record && r.status.is_open()) else {
            return Ok(Committed::Record(None));
        };
        row.epoch = epoch;
        row.holder = holder;
        Ok(Committed::Record(Some(row.status)))
    }

    pub(super) fn close_record(
        &mut self,
        now: DbTime,
        epoch: Epoch,
        closing: &FinalRecord,
        audit_rows: &mut Vec<AuditRow>,
    ) -> CommitResult {
        let Some(record) = self.open_record_mut(epoch, closing.record).cloned() else {
            return refused(ReasonCode::LeaderChanged);
        };
        let (mut outcome, mut reason) = (closing.outcome, closing.reason);
        let kind = record
            .way
            .has_succeeded(reason, closing.proof.is_some())
            .then(|| record.way.proof())
            .filter(|kind| self.store_proof(now, &record.member, record.incarnation, *kind));
        let proven = kind.is_some();
        if outcome == RecordOutcome::Success && !proven {
            outcome = if closing.sent { RecordOutcome::Failed } else { RecordOutcome::Refused };
            reason = ReasonCode::BackOnline;
        }
        if let Some(row) = self.open_record_mut(epoch, closing.record) {
            row.status = match (outcome, reason) {
                (RecordOutcome::Success, _) => RecordStatus::Fenced,
                (RecordOutcome::Failed, _) => RecordStatus::Failed,
                (RecordOutcome::Refused, ReasonCode::PersonConfirmed) => RecordStatus::Superseded,
                (RecordOutcome::Refused, _) => RecordStatus::Refused,
            };
            row.is_refused = reason.is_refused_request();
            if !closing.sent {
                row.send_at = None;
            }
        }
        audit_rows.push(AuditRow {
            outcome: Some(outcome),
            reason: Some(reason),
            sent: closing.sent,
            ..audit(record.way.audit_action(), &record.member, Some(closing.record))
        });
        audit_rows.extend(kind.map(|kind| fenced(&record.member, kind, Some(closing.record))));
        Ok(Committed::Proof(proven))
    }
}
