//! Rows that queries return: history, audit trail and entries.

use apelora_fencing::write::RecordOutcome;
use apelora_maintenance::{Entry, Scope};
use time::PrimitiveDateTime;

/// A row of `node_history`. Ironic may have written it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryRecord {
    /// The record's id.
    pub uuid: String,
    /// When the record was created, in UTC.
    pub created_at: Option<PrimitiveDateTime>,
    /// When the record was changed, in UTC; always null for Apelora's own records.
    pub updated_at: Option<PrimitiveDateTime>,
    /// The host name of the service that wrote the record.
    pub conductor: Option<String>,
    /// The event type; `maintenance` for changes of entries.
    pub event_type: Option<String>,
    /// `INFO` or `ERROR`.
    pub severity: Option<String>,
    /// The event text.
    pub event: Option<String>,
    /// The acting user; at most 64 characters.
    pub user: Option<String>,
    /// That user's name, if `user` is an id and the name is known.
    pub user_name: Option<String>,
    /// The user's project; at most 80 characters.
    pub project: Option<String>,
    /// The node's provision state.
    pub state: Option<String>,
    /// The node's target provision state.
    pub target_provision_state: Option<String>,
    /// Whole seconds since the provision state changed.
    pub duration_seconds: Option<i64>,
    /// The lowest scope that may see `user` and `project`; `None` if everybody may.
    pub author_visible_from: Option<Scope>,
}

/// A row of `apelora_audit`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditRecord {
    /// The sequence number of the row.
    pub seq: i64,
    /// The uuid of the row.
    pub uuid: String,
    /// When the action happened, in UTC.
    pub at: PrimitiveDateTime,
    /// The acting user.
    pub user: String,
    /// That user's name, if `user` is an id and the name is known.
    pub user_name: Option<String>,
    /// The user's project; empty if there is none.
    pub project: String,
    /// The scope of the user's authority; empty if there is none.
    pub scope: String,
    /// The leader epoch, if a worker acted.
    pub epoch: Option<i64>,
    /// The action, such as `maintenance.asserted`.
    pub action: String,
    /// The outcome: `success`, `failed` or `refused`.
    pub outcome: RecordOutcome,
    /// The code that explains `outcome`, if any.
    pub reason_code: Option<String>,
    /// The node's uuid.
    pub node_uuid: Option<String>,
    /// The node's name when the row was written.
    pub node_name: Option<String>,
    /// The cluster member.
    pub member: Option<String>,
    /// The hardware UUID of the server.
    pub hardware_uuid: Option<String>,
    /// A summary in one sentence.
    pub summary: String,
    /// Details, as the text of a JSON object.
    pub evidence: String,
}

/// The node to which an entry belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryNode {
    /// The node's uuid.
    pub uuid: String,
    /// The node's name, if it has one.
    pub name: Option<String>,
    /// The project that owns the node.
    pub owner: Option<String>,
    /// The project that leases the node.
    pub lessee: Option<String>,
}

/// An active entry with its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryWithNode {
    /// The node.
    pub node: EntryNode,
    /// The entry.
    pub entry: Entry,
}

/// The number of active entries of one type and scope, for metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryCount {
    /// The entry type.
    pub entry_type: String,
    /// The entry scope, as stored.
    pub scope: String,
    /// The number of entries.
    pub count: i64,
    /// How many of them are past their planned end.
    pub overdue: i64,
    /// The age of the oldest of them, in seconds.
    pub oldest_seconds: i64,
}
