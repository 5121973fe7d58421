//! The steps that the writes of the leader share: lock, decide, store members and proofs, audit.
//!
//! [`apelora_fencing::memory_store`] defines what each write means. A write is first applied to that in-memory
//! store, and the resulting changes are then written to the database.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::ids::{Incarnation, MemberName, RecordId};
use apelora_fencing::memory_store::{LeaderLeaseRow, MemoryStore, StoredMember};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::write::{
    AuditAction, AuditRow, CommitError, Committed, Contradiction, FinalRecord, NewProof, ObservedMember,
    Write,
};
use apelora_fencing::{ReasonCode, Way};
use apelora_maintenance::{Authority, CONDUCTOR};
use serde_json::{Value, json};

use super::audit_rows::{self, AuditDetails, LeaderIdentity};
use super::fault_entry::{FaultEntryTask, PlannedFaultEntry};
use super::fence_record::{self, StoredRecord};
use super::fencing_write::{FencingWrite, StoredWrite};
use super::member::{self, FaultProgress, FaultState, MemberMap};
use super::proof::{self, StoredProofRow};
use super::transaction::{IdGenerator, LeaderAbort, LeaderTx};
use super::{LeaderConfig, member_node, shutdown_lock};
use crate::engine::{DbError, DbTime};
use crate::table::{audit, change_feed};

/// One write in progress.
pub(super) struct WriteSteps<'a, 'b> {
    pub(super) tx: &'a mut LeaderTx<'b>,
    ids: &'a mut IdGenerator,
    write: &'a Write,
    pub(super) identity: &'a LeaderIdentity,
    pub(super) config: &'a LeaderConfig,
    /// The member rows that this transaction has locked, as they were before the write.
    pub(super) members: MemberMap,
    /// The fence record as it was before the write. This transaction has locked its row.
    pub(super) record: Option<StoredRecord>,
    /// An in-memory store, loaded with the rows that the write affects.
    pub(super) model: MemoryStore,
    /// The audit events of the write.
    pub(super) events: Vec<AuditRow>,
    /// The changes to `fault` entries that this write causes.
    fault_tasks: BTreeMap<MemberName, FaultEntryTask>,
}

/// The data about a new proof that goes into the proof table and the audit trail.
pub(super) struct ProofBasis {
    kind: ProofKind,
    incarnation: Incarnation,
    record: Option<RecordId>,
    hardware_uuid: Option<String>,
    evidence: Value,
}

impl ProofBasis {
    /// Collects the data to store for a proof that has no fence record.
    pub(super) fn from_source(new: &NewProof) -> Self {
        let (evidence, hardware_uuid) = audit_rows::source_json(&new.source);
        let (kind, incarnation) = (new.source.kind(), new.incarnation);
        Self { kind, incarnation, record: None, hardware_uuid, evidence }
    }

    /// Collects the data to store for the proof of a fence record. `now` is when the fence record is closed.
    pub(super) fn from_record(record: &StoredRecord, final_record: &FinalRecord, now: DbTime) -> Self {
        let row = &record.row;
        let mut evidence = final_record.proof.as_ref().map_or(Value::Null, audit_rows::power_off_json);
        match (row.way, &mut evidence) {
            (Way::Bar, _) => {
                evidence =
                    json!({ "provider": row.provider, "target": row.target, "sent": final_record.sent });
            }
            (Way::PowerOff, Value::Object(evidence)) => {
                let off = audit_rows::off_times(record, final_record, now);
                evidence.insert("provider".to_owned(), row.provider.as_str().into());
                evidence.insert("target".to_owned(), row.target.as_str().into());
                evidence.insert("mapping_sha256".to_owned(), row.mapping_sha256.as_str().into());
                evidence
                    .insert("first_off_at".to_owned(), audit_rows::time_json(off.map(|(first, _)| first)));
                evidence
                    .insert("second_off_at".to_owned(), audit_rows::time_json(off.map(|(_, second)| second)));
                evidence.insert("sent".to_owned(), final_record.sent.into());
            }
            (Way::PowerOff, _) => {}
        }
        Self {
            kind: row.way.proof(),
            incarnation: row.incarnation,
            record: Some(final_record.record),
            hardware_uuid: row.hardware_uuid.clone(),
            evidence,
        }
    }
}

impl<'a, 'b> WriteSteps<'a, 'b> {
    pub(super) fn new(
        tx: &'a mut LeaderTx<'b>,
        ids: &'a mut IdGenerator,
        FencingWrite { write, identity, config }: &FencingWrite<'a>,
    ) -> Self {
        let mut model = MemoryStore::new(&config.limits);
        let (epoch, holder) = identity.author();
        model.lease =
            LeaderLeaseRow { holder: Some(holder), epoch, expires_at: tx.expires_at().as_duration() };
        model.enabled = tx.enabled();
        Self {
            tx,
            ids,
            write,
            identity,
            config,
            members: BTreeMap::new(),
            record: None,
            model,
            events: Vec::new(),
            fault_tasks: BTreeMap::new(),
        }
    }

    /// Locks and reads the rows of the given members, skipping members that have no row.
    pub(super) async fn lock_members(
        &mut self,
        names: impl IntoIterator<Item = &MemberName>,
    ) -> Result<(), DbError> {
        self.members = member::lock(self.tx, &names.into_iter().cloned().collect()).await?;
        Ok(())
    }

    /// Locks the member's row, then the row of fence record `id`. Refuses the write if there is no such
    /// record.
    pub(super) async fn lock_member_and_record(&mut self, id: RecordId) -> Result<StoredRecord, LeaderAbort> {
        // The member of a record never changes, so it can be read without a lock.
        if let Some(record) = fence_record::read(self.tx.conn(), id).await? {
            self.lock_members([&record.row.member]).await?;
            self.record = fence_record::lock(self.tx, id).await?;
        }
        self.record.clone().ok_or(LeaderAbort::Refused(CommitError::Refused(ReasonCode::LeaderChanged)))
    }

    /// Loads the member's power locks and `disable_power_off` from the database.
    ///
    /// Also locks the node's row, so that nobody can change them during this transaction.
    pub(super) async fn lock_node_guards(&mut self, member: &MemberName) -> Result<(), DbError> {
        if let Some(row) = self.members.get_mut(member) {
            let types = &self.config.power_locking_types;
            member_node::lock_guards(self.tx, member, row, types).await?;
        }
        Ok(())
    }

    /// Ends the member's shutdown lock, if the applied write has ended it in the in-memory store.
    pub(super) async fn store_shutdown_end(&mut self, name: &MemberName) -> Result<(), DbError> {
        if let Some(old) = self.members.get(name).filter(|old| old.model.shutdown_lock.is_some())
            && self.model.members.get(name).is_some_and(|new| new.shutdown_lock.is_none())
        {
            let stamp = self.ids.stamp(self.tx.now(), &self.config.host);
            shutdown_lock::end(self.tx, name, old, &Authority::service(CONDUCTOR), &stamp, true).await?;
        }
        Ok(())
    }

    /// Applies the write to an in-memory copy of the rows, then saves the changes.
    ///
    /// Only members and proofs are saved. `basis` is required for writes that can create a proof.
    pub(super) async fn apply(&mut self, basis: Option<&ProofBasis>) -> Result<Committed, LeaderAbort> {
        self.model.members = self.members.iter().map(|(name, m)| (name.clone(), m.model.clone())).collect();
        self.model.records.extend(self.record.iter().map(StoredRecord::to_model));
        let now = self.tx.now().as_duration();
        let (committed, events) = self.model.commit(now, self.identity.author(), self.write);
        let committed = committed.map_err(LeaderAbort::Refused)?;
        self.events = events;
        self.store_members().await?;
        self.store_proofs(basis).await?;
        Ok(committed)
    }

    /// Stores new and changed members.
    async fn store_members(&mut self) -> Result<(), DbError> {
        // The proof and the shutdown lock are stored separately.
        let columns =
            |member: &StoredMember| StoredMember { shutdown_lock: None, proof: None, ..member.clone() };
        for (name, new) in &self.model.members {
            match self.members.get(name) {
                None => member::insert(self.tx, name, new).await?,
                Some(old) if columns(&old.model) != columns(new) => {
                    member::update(self.tx, name, new).await?;
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Saves this write's changes to proofs, and queues the resulting changes to `fault` entries.
    async fn store_proofs(&mut self, basis: Option<&ProofBasis>) -> Result<(), DbError> {
        for (name, new) in &self.model.members {
            let Some(old) = self.members.get(name) else { continue };
            let fault = &old.fault;
            match (&old.proof, &new.proof) {
                (Some(old_proof), None) => {
                    proof::withdraw(self.tx, old_proof).await?;
                    if fault.state == Some(FaultState::Due) {
                        let progress = FaultProgress { state: None, ..fault.clone() };
                        member::set_fault_progress(self.tx, name, &progress).await?;
                    }
                }
                (Some(old_proof), Some(new_proof))
                    if old_proof.at.as_duration() == new_proof.at && old_proof.kind == new_proof.kind =>
                {
                    if new_proof.recovery_started && !old_proof.recovery_started {
                        proof::start_recovery(self.tx, old_proof).await?;
                    }
                    if new_proof.seen_alive && !old_proof.was_seen_alive()? {
                        proof::set_seen_alive(self.tx, old_proof).await?;
                    }
                }
                (old_proof, Some(new_proof)) => {
                    let id = self.ids.next();
                    let record = basis.and_then(|basis| basis.record);
                    let row = proof::NewProofRow {
                        id,
                        member: name,
                        incarnation: new_proof.incarnation,
                        kind: new_proof.kind,
                        record,
                        evidence: basis.map_or(&Value::Null, |basis| &basis.evidence),
                        recovery_started: new_proof.recovery_started,
                    };
                    proof::store(self.tx, &row, old_proof.as_ref()).await?;
                    if fault.incarnation != Some(new_proof.incarnation) {
                        let task = FaultEntryTask::Assert {
                            reference: record.map_or(id, |record| record.0).to_string(),
                            incarnation: new_proof.incarnation,
                            kind: new_proof.kind,
                        };
                        self.fault_tasks.insert(name.clone(), task);
                    }
                }
                (_, None) => {}
            }
            if new.incarnation > old.model.incarnation && !self.is_unwatched(name) {
                match (fault.state, &fault.reference) {
                    (Some(FaultState::Asserted | FaultState::ReleaseDue), Some(reference)) => {
                        let task = FaultEntryTask::Release { reference: reference.clone() };
                        self.fault_tasks.insert(name.clone(), task);
                    }
                    (Some(FaultState::Due), _) => {
                        let progress = FaultProgress { reference: None, state: None, ..fault.clone() };
                        member::set_fault_progress(self.tx, name, &progress).await?;
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Whether this write ends the member's incarnation without any sign that it was back.
    fn is_unwatched(&self, member: &MemberName) -> bool {
        let Write::Observed(observations) = self.write else { return false };
        observations.iter().any(|o| o.member == *member && matches!(o.state, ObservedMember::Unwatched(_)))
    }

    /// Updates the `fault` entries, and appends to the audit trail and the change feed.
    ///
    /// `details` is called once for each audit event, in order.
    pub(super) async fn finish_with(
        self,
        committed: Committed,
        mut details: impl FnMut(&Self, &AuditRow) -> AuditDetails + Send,
    ) -> Result<StoredWrite, LeaderAbort> {
        let details: Vec<AuditDetails> = self.events.iter().map(|event| details(&self, event)).collect();
        let mut entries = BTreeMap::new();
        for (name, task) in &self.fault_tasks {
            let stamp = self.ids.stamp(self.tx.now(), &self.config.host);
            let before = self.members.get(name).cloned().unwrap_or_default();
            entries.insert(name, PlannedFaultEntry::plan(self.tx, name, &before, task, stamp).await?);
        }
        let warnings = entries.values_mut().filter_map(|entry| entry.warning.take()).collect();
        let at = self.tx.now().utc_seconds();
        let mut rows = Vec::with_capacity(self.events.len());
        for (event, mut details) in
            self.events.iter().zip(details).filter(|(_, details)| !details.is_left_out)
        {
            if let Some(entry) = entries.get(&event.member) {
                details.node = entry.node_names();
            }
            rows.push(self.identity.row(self.ids.next(), at, event, details));
        }
        audit::insert_rows(self.tx.conn(), rows).await?;
        // The first row of the change feed has the change id of the transaction.
        let mut id = Some(self.ids.change_id());
        let mut members: BTreeSet<&MemberName> = self.model.members.keys().collect();
        members.extend(self.events.iter().map(|event| &event.member));
        members.extend(self.record.iter().map(|record| &record.row.member));
        for member in members {
            let id = id.take().unwrap_or_else(|| self.ids.next());
            change_feed::insert(self.tx.conn(), id, change_feed::MEMBER, member.as_str(), at).await?;
        }
        for (member, entry) in entries {
            entry.store(self.tx, member).await?;
        }
        Ok(StoredWrite { committed, audit: self.events, warnings })
    }

    /// Like [`Self::finish_with`], but each audit row gets its default summary and no specific evidence.
    pub(super) async fn finish(self, committed: Committed) -> Result<StoredWrite, LeaderAbort> {
        self.finish_with(committed, |_, event| AuditDetails::new(event, json!({}))).await
    }

    /// Returns the latest proof that `event.member` had before this write.
    fn latest_proof(&self, event: &AuditRow) -> Option<&StoredProofRow> {
        self.members.get(&event.member)?.proof.as_ref()
    }

    /// Returns the audit details for a new proof, or for the finding that it ends.
    pub(super) fn new_proof_details(&self, event: &AuditRow, basis: &ProofBasis) -> AuditDetails {
        if event.action == AuditAction::DoubleRunEnded {
            return AuditDetails::new(event, json!({ "kind": basis.kind.as_str() }));
        }
        // An existing proof of the same incarnation, such as an operator's confirmation, stays valid.
        let existing = self.latest_proof(event).filter(|proof| proof.incarnation == basis.incarnation);
        let mut evidence = basis.evidence.clone();
        if let Value::Object(evidence) = &mut evidence {
            evidence.insert("kind".to_owned(), basis.kind.as_str().into());
            evidence.insert("incarnation".to_owned(), basis.incarnation.0.into());
            evidence.insert("record".to_owned(), basis.record.map(|r| r.0.to_string()).into());
            evidence.insert("stood_already".to_owned(), existing.map(|proof| proof.kind.as_str()).into());
        }
        AuditDetails {
            summary: audit_rows::fenced_summary(&event.member, basis.kind),
            evidence,
            hardware_uuid: basis.hardware_uuid.clone(),
            ..AuditDetails::default()
        }
    }

    /// Returns the audit details for a proof that is no longer valid.
    ///
    /// The member came back, or the proof lapsed or was contradicted.
    pub(super) fn ended_proof_details(
        &self,
        event: &AuditRow,
        contradiction: Option<&Contradiction>,
    ) -> AuditDetails {
        let latest = self.latest_proof(event);
        let (read, fell_silent) = match contradiction {
            Some(Contradiction::Reads(power)) => (Some(power.as_str()), None),
            Some(Contradiction::FellSilent(other)) => (None, Some(other.as_str())),
            Some(Contradiction::NewBoot | Contradiction::NoValve) | None => (None, None),
        };
        let evidence = json!({
            "proof": latest.map(|p| p.id.to_string()),
            "kind": latest.map(|p| p.kind.as_str()),
            "record": latest.and_then(|p| p.record).map(|r| r.0.to_string()),
            "incarnation": latest.map(|p| p.incarnation.0),
            "proven_at": audit_rows::time_json(latest.map(|p| p.at)),
            "recovery_started": latest.map(|p| p.recovery_started),
            "read": read,
            "fell_silent": fell_silent,
        });
        AuditDetails::new(event, evidence)
    }
}
