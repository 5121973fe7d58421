//! Builds the history rows and audit rows of a change.
//!
//! Anyone who may read the node sees its history. Audit rows are for operators.

use serde_json::{Value, json};
use strum::{EnumString, IntoStaticStr};
use time::{Duration, PrimitiveDateTime};
use uuid::Uuid;

use crate::{Authority, Entry, NodeFacts, Scope, Stamp};

/// Column sizes of `node_history`. User and project names are limited in characters, the event text in bytes.
const USER_MAX_CHARS: usize = 64;
const PROJECT_MAX_CHARS: usize = 80;
const EVENT_MAX_BYTES: usize = 65_535;
const TRUNCATION_MARK: &str = " ... [truncated] ... ";
/// A window that starts or ends more than this after its time is recorded as late.
const LATE_AFTER: Duration = Duration::seconds(10);

/// A row of `node_history`, with the lowest scope that may see its user and project.
///
/// Its event type is `maintenance` and its severity `INFO`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryEvent {
    /// The UUID of the history row.
    pub uuid: Uuid,
    /// The time of the change, in UTC and whole seconds.
    pub at: PrimitiveDateTime,
    /// A one-sentence description that names no user or project, at most 65,535 bytes.
    pub event: String,
    /// The user who made the change, truncated to the column size.
    pub user: Option<String>,
    /// The user's project, truncated to the column size.
    pub project: Option<String>,
    /// The host name of the service that made the change.
    pub conductor: String,
    /// The node's `provision_state`.
    pub state: Option<String>,
    /// The node's `target_provision_state`.
    pub target_provision_state: Option<String>,
    /// Seconds since `provision_updated_at`.
    pub duration_seconds: Option<i64>,
    /// The lowest scope that may see `user` and `project`.
    ///
    /// This is the entry's scope or the acting user's scope, whichever is higher.
    pub author_visible_from: Scope,
}

impl HistoryEvent {
    /// The event type of every history row that this crate creates.
    pub const EVENT_TYPE: &'static str = "maintenance";
    /// The severity of every history row that this crate creates.
    pub const SEVERITY: &'static str = "INFO";
}

/// The action in the audit row of a maintenance change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumString, IntoStaticStr)]
pub enum MaintenanceAction {
    /// An entry was created.
    #[strum(serialize = "maintenance.asserted")]
    Asserted,
    /// An entry's reason or extra changed.
    #[strum(serialize = "maintenance.amended")]
    Amended,
    /// An entry was released.
    #[strum(serialize = "maintenance.released")]
    Released,
    /// A window was planned for later.
    #[strum(serialize = "maintenance.planned")]
    Planned,
    /// A window was cancelled before its start.
    #[strum(serialize = "maintenance.cancelled")]
    Cancelled,
    /// A planned window was dropped because it could not start.
    #[strum(serialize = "maintenance.missed")]
    Missed,
    /// Flag and entries were reconciled.
    #[strum(serialize = "maintenance.reconciled")]
    Reconciled,
    /// A hold made Apelora refuse a request.
    #[strum(serialize = "node.request_refused")]
    RequestRefused,
    /// The deletion of a node with entries was passed to Ironic.
    #[strum(serialize = "node.deletion_requested")]
    DeletionRequested,
    /// A node was deleted with its entries.
    #[strum(serialize = "node.deleted")]
    NodeDeleted,
}

impl MaintenanceAction {
    /// The value of `apelora_audit.action`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A row of `apelora_audit`. Audit rows are never redacted, and are kept when the node is deleted.
#[derive(Debug, Clone, PartialEq)]
pub struct AuditEvent {
    /// The row's id.
    pub uuid: Uuid,
    /// The time of the change, in UTC and whole seconds.
    pub at: PrimitiveDateTime,
    /// What happened.
    pub action: MaintenanceAction,
    /// Who did it.
    pub actor: Authority,
    /// The node's uuid.
    pub node_uuid: String,
    /// The node's name at the time of the change.
    pub node_name: Option<String>,
    /// A one-sentence summary of the change.
    pub summary: String,
    /// A JSON object with the details: one entry before and after the change, or all affected entries.
    pub evidence: Value,
}

/// Why a planned window did not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
pub(crate) enum MissedBecause {
    #[strum(serialize = "no server of Apelora could start it before its end")]
    NoServerRan,
    #[strum(serialize = "its project no longer owns or leases the node")]
    ProjectLeft,
    #[strum(serialize = "another window with the same reference is still active")]
    OtherWindow,
    #[strum(serialize = "the node was deleted")]
    NodeDeleted,
}

/// The words that a change adds to its history row and audit row, and the field for the row's evidence.
struct Remark {
    words: String,
    field: (&'static str, Value),
}

impl Remark {
    fn note(note: &str) -> Self {
        Self { words: format!(" with the note \"{note}\""), field: ("note", note.into()) }
    }

    /// Returns `None` if `now` is close enough to the time at which the change was `due`.
    fn late(due: Option<PrimitiveDateTime>, now: PrimitiveDateTime) -> Option<Self> {
        let seconds = Some(now - due?).filter(|delay| *delay > LATE_AFTER)?.whole_seconds();
        Some(Self { words: format!(", {seconds} s late"), field: ("late_seconds", seconds.into()) })
    }
}

/// Collects the history and audit rows of one change.
///
/// Each row's id is derived from the stamp and a sequence number.
pub(crate) struct Recorder<'a> {
    node: &'a NodeFacts,
    stamp: &'a Stamp,
    id_count: usize,
    pub(crate) history: Vec<HistoryEvent>,
    pub(crate) audit: Vec<AuditEvent>,
}

impl<'a> Recorder<'a> {
    pub(crate) fn new(node: &'a NodeFacts, stamp: &'a Stamp) -> Self {
        Self { node, stamp, id_count: 0, history: Vec::new(), audit: Vec::new() }
    }

    pub(crate) fn asserted(&mut self, actor: &Authority, entry: &Entry) {
        self.record(actor, entry, MaintenanceAction::Asserted, "asserted", None);
    }

    pub(crate) fn amended(&mut self, actor: &Authority, before: &Entry, after: &Entry) {
        let times = |entry: &Entry| (entry.planned_start(), entry.planned_end());
        let what =
            if before.reason == after.reason && times(before) != times(after) { "times" } else { "reason" };
        self.history(actor, after, &format!("Maintenance {what} changed"));
        let summary = format!("{} amended on node {}", describe(after), self.node_label());
        let evidence = json!({"entry": entry_json(after), "before": entry_json(before)});
        self.audit(actor, MaintenanceAction::Amended, summary, evidence);
    }

    pub(crate) fn released(&mut self, actor: &Authority, entry: &Entry, note: Option<&str>) {
        self.record(actor, entry, MaintenanceAction::Released, "released", note.map(Remark::note));
    }

    pub(crate) fn planned(&mut self, actor: &Authority, window: &Entry) {
        self.record(actor, window, MaintenanceAction::Planned, "planned", None);
    }

    pub(crate) fn cancelled(&mut self, actor: &Authority, window: &Entry, note: Option<&str>) {
        self.record(actor, window, MaintenanceAction::Cancelled, "cancelled", note.map(Remark::note));
    }

    pub(crate) fn window_started(&mut self, actor: &Authority, window: &Entry) {
        let late = Remark::late(window.planned_start(), self.stamp.at);
        self.record(actor, window, MaintenanceAction::Asserted, "asserted", late);
    }

    pub(crate) fn window_ended(&mut self, actor: &Authority, window: &Entry) {
        let late = Remark::late(window.planned_end(), self.stamp.at);
        self.record(actor, window, MaintenanceAction::Released, "released", late);
    }

    pub(crate) fn missed(&mut self, actor: &Authority, window: &Entry, cause: MissedBecause) {
        let cause: &str = cause.into();
        let remark = Remark { words: format!(" because {cause}"), field: ("cause", cause.into()) };
        self.record(actor, window, MaintenanceAction::Missed, "missed", Some(remark));
    }

    /// Adds the history row and the audit row for a change of one entry.
    fn record(
        &mut self,
        actor: &Authority,
        entry: &Entry,
        action: MaintenanceAction,
        verb: &str,
        remark: Option<Remark>,
    ) {
        let mut evidence = json!({"entry": entry_json(entry)});
        let words = remark.map_or_else(String::new, |Remark { words, field: (key, value) }| {
            evidence[key] = value;
            words
        });
        let public_words = if entry.is_legal_hold() { "" } else { &words };
        self.history(actor, entry, &format!("Maintenance {verb}{public_words}"));
        let summary = format!("{} {verb} on node {}{words}", describe(entry), self.node_label());
        self.audit(actor, action, summary, evidence);
    }

    /// Adds one audit row for the whole reconciliation. The node history, in contrast, gets one event per
    /// step.
    pub(crate) fn reconciled(
        &mut self,
        actor: &Authority,
        repairs: &[String],
        before: &[Entry],
        after: &[Entry],
    ) {
        let summary = format!(
            "flag and entries of node {} reconciled after another service changed the flag: {}",
            self.node_label(),
            repairs.join(", "),
        );
        let evidence = json!({
            "maintenance": self.node.maintenance,
            "maintenance_reason": self.node.maintenance_reason,
            "fault": self.node.fault,
            "entries_before": before.iter().map(entry_json).collect::<Vec<_>>(),
            "entries_after": after.iter().map(entry_json).collect::<Vec<_>>(),
        });
        self.audit(actor, MaintenanceAction::Reconciled, summary, evidence);
    }

    pub(crate) fn node_deleted(&mut self, actor: &Authority, entries: &[Entry]) {
        let summary =
            format!("node {} deleted, {} maintenance entries ended", self.node_label(), entries.len());
        let evidence = json!({
            "owner": self.node.owner,
            "lessee": self.node.lessee,
            "entries": entries.iter().map(entry_json).collect::<Vec<_>>(),
        });
        self.audit(actor, MaintenanceAction::NodeDeleted, summary, evidence);
    }

    /// Adds a history row that ends with the entry's reason.
    pub(crate) fn history(&mut self, actor: &Authority, entry: &Entry, headline: &str) {
        self.history_with(actor, entry, headline, entry.public_reason());
    }

    /// Adds a history row that ends with the given `reason`.
    pub(crate) fn history_with(
        &mut self,
        actor: &Authority,
        entry: &Entry,
        headline: &str,
        reason: Option<&str>,
    ) {
        let Entry { uuid, entry_type, scope, .. } = entry;
        let mut event = format!("{headline}: {entry_type} (scope {scope}, entry {uuid})");
        if let Some(reason) = reason {
            event.push_str(": ");
            event.push_str(reason);
        }
        let since = self.node.provision_updated_at;
        let uuid = self.next_id();
        self.history.push(HistoryEvent {
            uuid,
            at: self.stamp.at,
            event: truncate_middle(event, EVENT_MAX_BYTES),
            user: truncate_non_empty(&actor.user, USER_MAX_CHARS),
            project: truncate_non_empty(&actor.project, PROJECT_MAX_CHARS),
            conductor: self.stamp.host.clone(),
            state: self.node.provision_state.clone(),
            target_provision_state: self.node.target_provision_state.clone(),
            duration_seconds: since.map(|since| (self.stamp.at - since).whole_seconds()),
            author_visible_from: actor.scope.map_or(entry.scope, |scope| scope.max(entry.scope)),
        });
    }

    fn audit(&mut self, actor: &Authority, action: MaintenanceAction, summary: String, evidence: Value) {
        let uuid = self.next_id();
        self.audit.push(AuditEvent {
            uuid,
            at: self.stamp.at,
            action,
            actor: actor.clone(),
            node_uuid: self.node.uuid.clone(),
            node_name: self.node.name.clone(),
            summary,
            evidence,
        });
    }

    /// Returns the id for the next row, derived from the id of the change.
    pub(crate) fn next_id(&mut self) -> Uuid {
        self.id_count += 1;
        self.stamp.derive_id(self.id_count)
    }

    fn node_label(&self) -> &str {
        self.node.name.as_deref().unwrap_or(&self.node.uuid)
    }
}

fn describe(entry: &Entry) -> String {
    let Entry { uuid, entry_type, scope, reference, .. } = entry;
    let reference = if entry.has_reference() { format!(", reference {reference}") } else { String::new() };
    let times = entry.window_times().map(|times| format!(", {times}")).unwrap_or_default();
    format!("maintenance entry {uuid} (type {entry_type}, scope {scope}{reference}{times})")
}

fn entry_json(entry: &Entry) -> Value {
    let mut json = json!({
        "uuid": entry.uuid.to_string(),
        "type": entry.entry_type,
        "reason": entry.reason,
        "scope": entry.scope.as_str(),
        "asserted_by": entry.asserted_by,
        "asserted_by_project": entry.asserted_by_project,
        "asserted_at": crate::json::format_iso(entry.asserted_at),
        "extra": entry.extra.as_deref().map(|text| {
            serde_json::from_str(text).unwrap_or_else(|_| Value::String(text.to_owned()))
        }),
    });
    if let Some(name) = &entry.asserted_by_name {
        json["asserted_by_name"] = name.as_str().into();
    }
    if entry.has_reference() {
        json["reference"] = entry.reference.as_str().into();
    }
    json
}

fn truncate_non_empty(text: &str, max_chars: usize) -> Option<String> {
    (!text.is_empty()).then(|| text.chars().take(max_chars).collect())
}

/// Shortens a long text by replacing its middle with a marker, as Ironic does in its node history.
fn truncate_middle(text: String, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text;
    }
    let keep = (max_bytes - TRUNCATION_MARK.len()) / 2;
    let head = &text[..text.floor_char_boundary(keep)];
    let tail = &text[text.ceil_char_boundary(text.len() - keep)..];
    format!("{head}{TRUNCATION_MARK}{tail}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_event_keeps_both_ends_within_the_column() {
        let text = format!("head{}tail", "ü".repeat(60_000));
        let short = truncate_middle(text, EVENT_MAX_BYTES);
        assert!(short.len() <= EVENT_MAX_BYTES && short.len() > EVENT_MAX_BYTES - 10);
        assert!(short.starts_with("headü") && short.ends_with("ütail") && short.contains(TRUNCATION_MARK));
        assert_eq!(truncate_middle("short".into(), EVENT_MAX_BYTES), "short");
    }
}
