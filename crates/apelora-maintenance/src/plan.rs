//! Computes the effect of a change to a node's entries. The store writes the result.

mod add;
mod windows;

use serde_json::{Map, Value};
use time::PrimitiveDateTime;
use uuid::Uuid;

use crate::audit_history::Recorder;
use crate::entry_types::{FAULT, LEGACY};
use crate::{
    AuditEvent, Authority, Blocker, BlockerReason, Denial, EXTRA_MAX_BYTES, Entry, FaultKind, HistoryEvent,
    LEGACY_REASON_MAX_CHARS, LockedNode, MIGRATION, MaintenanceAction, NOTE_MAX_BYTES, Operation,
    REASON_MAX_BYTES, Scope, Stamp, TextProblem, combined_reason, json,
};
pub use windows::miss_window_of_deleted_node;

/// Everything that an accepted change writes. Only [`plan`] creates one.
///
/// The store writes the plan as it is. The store must apply the deletions before the insertions, because an
/// entry may be replaced by one with the same unique key.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    insert: Vec<Entry>,
    amend: Vec<Amendment>,
    delete: Vec<Uuid>,
    entries: Vec<Entry>,
    planned_insert: Vec<Entry>,
    planned_delete: Vec<Uuid>,
    reason: Option<String>,
    fault: Option<String>,
    history: Vec<HistoryEvent>,
    audit: Vec<AuditEvent>,
    outcome: Outcome,
}

/// New values for an entry's mutable columns. All other columns never change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Amendment {
    /// The entry's id.
    pub uuid: Uuid,
    /// The new reason.
    pub reason: Option<String>,
    /// The new value of `extra`.
    pub extra: Option<String>,
    /// The new value of [`Entry::automatic_end`].
    pub automatic_end: Option<PrimitiveDateTime>,
}

/// The result of the requested operation. It excludes any changes made by reconciling the node beforehand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// There was nothing to do.
    Unchanged,
    /// This entry was created.
    Asserted(Entry),
    /// This entry was changed in place.
    Amended(Entry),
    /// These entries were released.
    Released(Vec<Entry>),
    /// This window was planned for later.
    Planned(Entry),
    /// This window was cancelled before its start.
    Cancelled(Entry),
}

impl Plan {
    /// The entries to insert. The store must apply the deletions first.
    pub fn insertions(&self) -> &[Entry] {
        &self.insert
    }

    /// The updates to existing entries.
    pub fn amendments(&self) -> &[Amendment] {
        &self.amend
    }

    /// The ids of the entries to delete.
    pub fn deletions(&self) -> &[Uuid] {
        &self.delete
    }

    /// The planned windows to insert. An amended window is deleted first, then inserted again.
    pub fn planned_insertions(&self) -> &[Entry] {
        &self.planned_insert
    }

    /// The ids of the planned windows to delete.
    pub fn planned_deletions(&self) -> &[Uuid] {
        &self.planned_delete
    }

    /// The new value of `nodes.maintenance`. It is `true` if the node will have any entry.
    pub fn flag(&self) -> bool {
        !self.entries.is_empty()
    }

    /// The new value of `nodes.maintenance_reason`.
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// The new value of `nodes.fault`.
    pub fn fault(&self) -> Option<&str> {
        self.fault.as_deref()
    }

    /// Rows to insert into `node_history`.
    pub fn history(&self) -> &[HistoryEvent] {
        &self.history
    }

    /// Rows to insert into `apelora_audit`.
    pub fn audit(&self) -> &[AuditEvent] {
        &self.audit
    }

    /// The active entries after the change, in order.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The result of the operation.
    pub fn outcome(&self) -> &Outcome {
        &self.outcome
    }

    /// What the reconciliation repaired, in one sentence. Returns `None` if flag and entries agreed.
    pub fn repair_summary(&self) -> Option<&str> {
        self.audit
            .iter()
            .find(|event| event.action == MaintenanceAction::Reconciled)
            .map(|e| e.summary.as_str())
    }

    /// Removes the history and audit rows from the plan. This avoids flooding those tables when another
    /// service keeps changing the flag back.
    #[must_use]
    pub fn without_records(mut self) -> Self {
        self.history.clear();
        self.audit.clear();
        self
    }

    /// Adds to the plan's audit row the number of earlier repairs that were not audited.
    #[must_use]
    pub fn with_unrecorded_count(mut self, repairs: u32) -> Self {
        let event = self.audit.iter_mut().find(|event| event.action == MaintenanceAction::Reconciled);
        if let Some(event) = event.filter(|_| repairs > 0) {
            event.summary.push_str(&format!("; {repairs} earlier repairs like this one were not recorded"));
            event.evidence["repairs_without_row"] = repairs.into();
        }
        self
    }

    /// Whether the plan changes the entries, the planned windows, the flag, the reason or the fault.
    pub fn modifies(&self, locked: &LockedNode) -> bool {
        self.flag() != locked.node.maintenance
            || self.reason != locked.node.maintenance_reason
            || self.fault != locked.node.fault
            || self.entries != locked.entries
            || !self.planned_insert.is_empty()
            || !self.planned_delete.is_empty()
    }
}

/// Plans one change to a locked node, or denies it.
///
/// Flag and entries are reconciled first, in case an older service has changed the flag.
///
/// `may_release` says whether policy allows `actor` to release an entry. It is called for each entry to be
/// released, with two exceptions:
///
/// * Operations that release all entries do not call it for the `legacy` entry.
/// * [`Operation::ReleaseFault`] and [`Operation::AdvanceWindows`] never call it.
///
/// This function is pure, so it can be called again when a transaction is retried.
///
/// # Errors
/// Returns a [`Denial`] if the change is not allowed. Nothing may be written in that case.
pub fn plan(
    operation: &Operation,
    locked: &LockedNode,
    actor: &Authority,
    may_release: &mut dyn FnMut(&Entry) -> bool,
    stamp: &Stamp,
) -> Result<Plan, Denial> {
    let migration = Authority::service(MIGRATION);
    let mut draft = Draft::new(locked, &migration, stamp);
    draft.reconcile();
    draft.actor = actor;
    let outcome = match operation {
        Operation::Set { reason } => draft.set(reason.as_deref().map(truncate_legacy_reason))?,
        Operation::SetFlag => draft.set_flag(),
        Operation::ReleaseAll => draft.release_all(may_release)?,
        Operation::Add(new) => draft.add(new)?,
        Operation::Release { entry, note } => draft.release(*entry, note.as_deref(), may_release)?,
        Operation::AssertFault { kind, reason, extra } => {
            draft.assert_fault(*kind, reason.as_deref(), extra)?
        }
        Operation::ReleaseFault { fence_record } => draft.release_fault(fence_record.as_deref()),
        Operation::AdvanceWindows => {
            draft.advance_windows();
            Outcome::Unchanged
        }
        Operation::Reconcile => Outcome::Unchanged,
        Operation::DeleteNode => draft.delete_node(may_release)?,
    };
    Ok(draft.finish(outcome))
}

/// The state of the node while the plan is built.
struct Draft<'a> {
    locked: &'a LockedNode,
    /// The authority to which changes are attributed.
    ///
    /// This is [`MIGRATION`] while flag and entries are reconciled, and the requester's authority afterwards.
    actor: &'a Authority,
    stamp: &'a Stamp,
    entries: Vec<Entry>,
    planned: Vec<Entry>,
    fault: Option<String>,
    recorder: Recorder<'a>,
}

impl<'a> Draft<'a> {
    fn new(locked: &'a LockedNode, actor: &'a Authority, stamp: &'a Stamp) -> Self {
        let recorder = Recorder::new(&locked.node, stamp);
        Self {
            locked,
            actor,
            stamp,
            entries: locked.entries.clone(),
            planned: locked.planned.clone(),
            fault: locked.node.fault.clone(),
            recorder,
        }
    }

    /// Reconciles flag and entries.
    ///
    /// Older services are unaware of entries and change only `maintenance`, `maintenance_reason` and `fault`:
    ///
    /// * The flag was cleared: `legacy` and `fault` entries are released. If other entries remain, the flag
    ///   is set again.
    /// * The fault was cleared: the fault entry is released.
    /// * A fault was set: the fault entry is created, or updated with the new kind and reason.
    /// * The flag is set without an entry, or the reason differs from the one computed from the entries: the
    ///   legacy entry is created, or updated with that reason.
    fn reconcile(&mut self) {
        let node = &self.locked.node;
        let mut repairs = Vec::new();
        if !node.maintenance {
            // Clear the fault with the flag, as Ironic does. A leftover fault would let Ironic's power
            // failure recovery clear the flag again later.
            self.fault = None;
        }
        let (flag_cleared, fault_cleared) = (!node.maintenance, self.fault.is_none());
        let (released, remaining): (Vec<_>, Vec<_>) = self
            .entries
            .drain(..)
            .partition(|e| (flag_cleared && e.is_reserved()) || (fault_cleared && e.has_type(FAULT)));
        self.entries = remaining;
        for entry in &released {
            self.recorder.history(self.actor, entry, "Maintenance released by another service");
            repairs.push(format!("{} entry ended", entry.entry_type));
        }
        if flag_cleared {
            if !self.entries.is_empty() {
                let types: Vec<_> = self.entries.iter().map(|e| e.entry_type.as_str()).collect();
                repairs.push(format!("flag set again for {}", types.join(", ")));
            }
        } else {
            let reason = node.maintenance_reason.as_deref().map(truncate_legacy_reason);
            let is_new_reason = node.maintenance_reason != combined_reason(&self.locked.entries);
            let old_kind = self.entries.iter().find(|e| e.has_type(FAULT)).map(|e| e.extra_text("fault"));
            match self.fault.clone() {
                Some(kind) if old_kind != Some(Some(kind.clone())) => {
                    repairs.push(self.adopt_fault(&kind, reason.filter(|_| is_new_reason)).to_owned());
                }
                _ if is_new_reason || self.entries.is_empty() => {
                    repairs.extend(self.adopt_flag(reason).map(str::to_owned));
                }
                _ => {}
            }
        }
        if !repairs.is_empty() {
            self.recorder.reconciled(self.actor, &repairs, &self.locked.entries, &self.entries);
        }
    }

    /// Creates or updates the fault entry for a fault that another service set. Returns a description of the
    /// change.
    fn adopt_fault(&mut self, kind: &str, reason: Option<String>) -> &'static str {
        if let Some(entry) = self.entries.iter_mut().find(|e| e.has_type(FAULT)) {
            entry.extra = Some(fault_extra(kind, &json::parse_object(entry.extra.as_deref())));
            entry.reason = reason.or_else(|| entry.reason.take());
            let entry = entry.clone();
            self.recorder.history_with(self.actor, &entry, "Fault changed by another service", Some(kind));
            return "fault kind copied from the node";
        }
        let extra = fault_extra(kind, &Map::new());
        self.adopt(FAULT, reason, Some(extra));
        "fault entry made for the fault"
    }

    /// Creates or updates the legacy entry after another service set the flag. Returns a description of the
    /// change, if any.
    fn adopt_flag(&mut self, reason: Option<String>) -> Option<&'static str> {
        let Some(entry) = self.entries.iter_mut().find(|e| e.has_type(LEGACY)) else {
            self.adopt(LEGACY, reason, None);
            return Some("legacy entry made for the flag");
        };
        if entry.reason == reason {
            return None;
        }
        entry.reason = reason;
        let entry = entry.clone();
        self.recorder.history(self.actor, &entry, "Maintenance reason changed by another service");
        Some("reason copied to the legacy entry")
    }

    /// Creates an entry for a flag or fault that another service set.
    ///
    /// It does not use the id `Stamp::entry`, which is reserved for the entry that the request itself
    /// creates.
    fn adopt(&mut self, entry_type: &str, reason: Option<String>, extra: Option<String>) {
        let uuid = self.recorder.next_id();
        let entry = self.new_entry(uuid, entry_type, reason, Scope::System, extra);
        self.recorder.history(self.actor, &entry, "Maintenance asserted by another service");
        self.insert(entry);
    }

    fn set(&mut self, reason: Option<String>) -> Result<Outcome, Denial> {
        check_text("reason", reason.as_deref(), usize::MAX)?;
        match self.entries.iter_mut().find(|e| e.has_type(LEGACY)) {
            None => Ok(self.assert(LEGACY, reason, self.actor.scope.unwrap_or(Scope::Lessee), None)),
            Some(entry) if entry.reason == reason => Ok(Outcome::Unchanged),
            Some(entry) => {
                let before = entry.clone();
                entry.reason = reason;
                let after = entry.clone();
                self.recorder.amended(self.actor, &before, &after);
                Ok(Outcome::Amended(after))
            }
        }
    }

    fn set_flag(&mut self) -> Outcome {
        if self.entries.iter().any(|e| e.has_type(LEGACY)) {
            return Outcome::Unchanged;
        }
        self.assert(LEGACY, None, self.actor.scope.unwrap_or(Scope::Lessee), None)
    }

    fn release(
        &mut self,
        uuid: Uuid,
        note: Option<&str>,
        may_release: &mut dyn FnMut(&Entry) -> bool,
    ) -> Result<Outcome, Denial> {
        // A note without letters and digits counts as missing.
        let note = note.map(str::trim).filter(|note| note.chars().any(char::is_alphanumeric));
        check_text("note", note, NOTE_MAX_BYTES)?;
        let mut all = self.entries.iter().chain(&self.planned);
        let entry = all.find(|e| e.uuid == uuid).ok_or(Denial::NoSuchEntry(uuid))?;
        if let Some(blocker) = find_blocker(self.actor, entry, note, may_release) {
            return Err(Denial::Blocked(vec![blocker]));
        }
        Ok(match self.planned.iter().position(|e| e.uuid == uuid) {
            Some(index) => self.cancel_window(index, note),
            None => self.release_matching(note, |e| e.uuid == uuid),
        })
    }

    fn release_all(&mut self, may_release: &mut dyn FnMut(&Entry) -> bool) -> Result<Outcome, Denial> {
        self.check_release_all(may_release)?;
        // Ironic clears the fault together with the flag, even a fault without an entry.
        self.fault = None;
        Ok(self.release_matching(None, |_| true))
    }

    fn delete_node(&mut self, may_release: &mut dyn FnMut(&Entry) -> bool) -> Result<Outcome, Denial> {
        self.check_release_all(may_release)?;
        // A planned window never starts without its node.
        let blockers: Vec<_> = self
            .planned
            .iter()
            .filter_map(|window| find_blocker(self.actor, window, None, may_release))
            .collect();
        if !blockers.is_empty() {
            return Err(Denial::Blocked(blockers));
        }
        let released = std::mem::take(&mut self.entries);
        self.fault = None;
        // The node's history is deleted with the node. The audit trail stays.
        self.recorder.history.clear();
        self.recorder.node_deleted(self.actor, &released);
        Ok(Outcome::Released(released))
    }

    fn assert_fault(
        &mut self,
        kind: FaultKind,
        reason: Option<&str>,
        extra: &Map<String, Value>,
    ) -> Result<Outcome, Denial> {
        let extra = fault_extra(kind.as_str(), extra);
        check_text("reason", reason, REASON_MAX_BYTES)?;
        check_text("extra", Some(&extra), EXTRA_MAX_BYTES)?;
        self.fault = Some(kind.as_str().to_owned());
        let Some(entry) = self.entries.iter_mut().find(|e| e.has_type(FAULT)) else {
            return Ok(self.assert(FAULT, reason.map(str::to_owned), Scope::System, Some(extra)));
        };
        let before = entry.clone();
        entry.reason = reason.map(str::to_owned);
        entry.extra = Some(extra);
        let after = entry.clone();
        if before == after {
            return Ok(Outcome::Unchanged);
        }
        self.recorder.amended(self.actor, &before, &after);
        Ok(Outcome::Amended(after))
    }

    fn release_fault(&mut self, fence_record: Option<&str>) -> Outcome {
        self.release_matching(None, |e| {
            e.has_type(FAULT)
                && fence_record
                    .is_none_or(|expected| e.extra_text("fence_record").as_deref() == Some(expected))
        })
    }

    /// Checks that the caller may release all entries at once. Skips the `legacy` entry.
    ///
    /// Always fails if the node has a power lock or a hold with a reference. These must be released by their
    /// ids, because a user who clears the flag or deletes the node might not know of the work behind them.
    fn check_release_all(&self, may_release: &mut dyn FnMut(&Entry) -> bool) -> Result<(), Denial> {
        let blockers: Vec<_> = self
            .entries
            .iter()
            .filter(|e| !e.has_type(LEGACY))
            .filter_map(|e| {
                find_blocker(self.actor, e, None, may_release).or_else(|| Blocker::deliberate(e, self.actor))
            })
            .collect();
        if blockers.is_empty() { Ok(()) } else { Err(Denial::Blocked(blockers)) }
    }

    /// Creates the entry that the operation requested, with its history and audit rows.
    fn assert(
        &mut self,
        entry_type: &str,
        reason: Option<String>,
        scope: Scope,
        extra: Option<String>,
    ) -> Outcome {
        let entry = self.new_entry(self.stamp.entry, entry_type, reason, scope, extra);
        self.assert_entry(entry)
    }

    fn assert_entry(&mut self, entry: Entry) -> Outcome {
        self.recorder.asserted(self.actor, &entry);
        self.insert(entry.clone());
        Outcome::Asserted(entry)
    }

    fn new_entry(
        &self,
        uuid: Uuid,
        entry_type: &str,
        reason: Option<String>,
        scope: Scope,
        extra: Option<String>,
    ) -> Entry {
        Entry {
            uuid,
            entry_type: entry_type.to_owned(),
            reason,
            scope,
            asserted_by: self.actor.user.clone(),
            asserted_by_name: self.actor.name.clone(),
            asserted_by_project: self.actor.project.clone(),
            asserted_at: self.stamp.at,
            extra,
            reference: String::new(),
        }
    }

    /// Inserts an entry in `asserted_at` order, after entries with the same time. The store uses the same
    /// order.
    fn insert(&mut self, entry: Entry) {
        let index = self.entries.partition_point(|e| e.asserted_at <= entry.asserted_at);
        self.entries.insert(index, entry);
    }

    /// Releases the entries that match `predicate`. Does not check that the actor may release them.
    fn release_matching(&mut self, note: Option<&str>, predicate: impl Fn(&Entry) -> bool) -> Outcome {
        let (released, remaining): (Vec<_>, Vec<_>) = self.entries.drain(..).partition(predicate);
        self.entries = remaining;
        for entry in &released {
            if entry.has_type(FAULT) {
                self.fault = None;
            }
            self.recorder.released(self.actor, entry, note);
        }
        if released.is_empty() { Outcome::Unchanged } else { Outcome::Released(released) }
    }

    fn finish(self, outcome: Outcome) -> Plan {
        let (before, planned_before) = (&self.locked.entries, &self.locked.planned);
        let find_previous = |e: &Entry| before.iter().find(|b| b.uuid == e.uuid);
        Plan {
            insert: self.entries.iter().filter(|e| find_previous(e).is_none()).cloned().collect(),
            amend: self
                .entries
                .iter()
                .filter(|e| find_previous(e).is_some_and(|b| b != *e))
                .map(|e| Amendment {
                    uuid: e.uuid,
                    reason: e.reason.clone(),
                    extra: e.extra.clone(),
                    automatic_end: e.automatic_end(),
                })
                .collect(),
            delete: before
                .iter()
                .filter(|b| self.entries.iter().all(|e| e.uuid != b.uuid))
                .map(|b| b.uuid)
                .collect(),
            planned_insert: self.planned.iter().filter(|e| !planned_before.contains(e)).cloned().collect(),
            planned_delete: planned_before
                .iter()
                .filter(|b| !self.planned.contains(b))
                .map(|b| b.uuid)
                .collect(),
            reason: combined_reason(&self.entries),
            entries: self.entries,
            fault: self.fault,
            history: self.recorder.history,
            audit: self.recorder.audit,
            outcome,
        }
    }
}

/// Returns why the caller may not release `entry`, or `None` if the release is allowed.
///
/// Checks the policy, then the minimum authority, then whether a note is needed.
fn find_blocker(
    actor: &Authority,
    entry: &Entry,
    note: Option<&str>,
    may_release: &mut dyn FnMut(&Entry) -> bool,
) -> Option<Blocker> {
    if !may_release(entry) {
        return Some(Blocker::new(entry, BlockerReason::Policy));
    }
    if let Err(refusal) = actor.check_floor(entry) {
        return Some(Blocker::floor(entry, refusal));
    }
    Blocker::deliberate(entry, actor).filter(|_| note.is_none() && entry.needs_note_from(&actor.user))
}

fn check_text(field: &'static str, text: Option<&str>, max_bytes: usize) -> Result<(), Denial> {
    let Some(text) = text else { return Ok(()) };
    let problem = if text.len() > max_bytes {
        TextProblem::LongerThan(max_bytes)
    } else if text.contains('\0') {
        TextProblem::Nul
    } else {
        return Ok(());
    };
    Err(Denial::BadText { field, problem })
}

fn truncate_legacy_reason(reason: &str) -> String {
    reason.chars().take(LEGACY_REASON_MAX_CHARS).collect()
}

/// Builds the `extra` of a fault entry: the key `fault` first, then `other_keys`.
fn fault_extra(kind: &str, other_keys: &Map<String, Value>) -> String {
    let mut extra = Map::new();
    extra.insert("fault".to_owned(), Value::from(kind));
    extra.extend(other_keys.iter().filter(|(k, _)| *k != "fault").map(|(k, v)| (k.clone(), v.clone())));
    json::to_string(&extra).unwrap_or_else(|_| "{}".to_owned())
}
