//! Filters, sort orders and pages of queries.

use strum::{EnumString, IntoStaticStr, VariantArray};
use time::PrimitiveDateTime;

use crate::{Cell, NodeColumn};

/// A sort direction. It is displayed as the value of the `sort_dir` query parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, strum::Display)]
pub enum Direction {
    /// Smallest value first.
    #[default]
    #[strum(serialize = "asc")]
    Ascending,
    /// Largest value first.
    #[strum(serialize = "desc")]
    Descending,
}

/// A condition on nodes. All conditions of a query must hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeFilter {
    /// The column equals the given value. Unlike in SQL, a null value matches a null column.
    Equals(NodeColumn, Cell),
    /// The boolean column equals the given value; null counts as false.
    Flag(NodeColumn, bool),
    /// The column is null.
    IsNull(NodeColumn),
    /// The column is not null.
    IsNotNull(NodeColumn),
    /// The column equals one of the given values. An empty list matches no node.
    OneOf(NodeColumn, Vec<Cell>),
    /// The column contains the given text. ASCII letters match in either case.
    Contains(NodeColumn, String),
    /// At least one of the given conditions holds. An empty list matches no node.
    Any(Vec<NodeFilter>),
    /// Each of the given conditions holds. The list must not be empty.
    All(Vec<NodeFilter>),
}

impl NodeFilter {
    /// Matches nodes that the project owns or leases.
    pub fn project(project: &str) -> Self {
        Self::Any(vec![
            Self::Equals(NodeColumn::Owner, project.into()),
            Self::Equals(NodeColumn::Lessee, project.into()),
        ])
    }
}

/// Selects a page of nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeQuery {
    /// The columns to read.
    pub columns: Vec<NodeColumn>,
    /// Conditions; all must hold.
    pub filters: Vec<NodeFilter>,
    /// The sort column and direction. Ties are sorted by `id`, in the same direction. Null counts as the
    /// lowest value.
    pub sort: (NodeColumn, Direction),
    /// The uuid of the last node on the previous page.
    pub marker: Option<String>,
    /// Maximum number of nodes.
    pub limit: u32,
}

impl NodeQuery {
    /// Selects the first `limit` nodes by creation order.
    pub fn new(columns: &[NodeColumn], limit: u32) -> Self {
        Self {
            columns: columns.to_vec(),
            filters: Vec::new(),
            sort: (NodeColumn::Id, Direction::Ascending),
            marker: None,
            limit,
        }
    }
}

/// A sort column of `node_history`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, EnumString, VariantArray, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum HistoryColumn {
    /// The integer primary key.
    Id,
    /// The record's id.
    Uuid,
    /// When the record was created.
    #[default]
    CreatedAt,
    /// When the row was changed; always null for Apelora's own records.
    UpdatedAt,
    /// The host name of the service that wrote the record.
    Conductor,
    /// The kind of event.
    EventType,
    /// `INFO` or `ERROR`.
    Severity,
    /// The event text.
    Event,
    /// The acting user.
    User,
    /// The user's project.
    Project,
    /// The node's provision state.
    State,
    /// The node's target provision state.
    TargetProvisionState,
    /// Seconds since the provision state changed.
    DurationSeconds,
}

impl HistoryColumn {
    /// All sort columns.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The column's name in the database.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Selects a page of one node's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryQuery {
    /// The sort order. Ties are broken by primary key, in the same direction.
    pub sort: (HistoryColumn, Direction),
    /// The uuid of the last record on the previous page.
    pub marker: Option<String>,
    /// Maximum number of history rows to return.
    pub limit: u32,
}

/// Selects a page of the active entries of all nodes, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryQuery {
    /// Only entries on nodes that the given project owns or leases.
    pub project: Option<String>,
    /// Only entries whose scope is below `system`.
    pub below_system: bool,
    /// Planned windows, the earliest start first, instead of active entries.
    pub planned: bool,
    /// Only entries of this type.
    pub entry_type: Option<String>,
    /// Only entries with this reference.
    pub reference: Option<String>,
    /// Only entries whose author has this id or name.
    pub author: Option<String>,
    /// The uuid of the last entry on the previous page.
    pub marker: Option<String>,
    /// Maximum number of entries to accept.
    pub limit: u32,
}

/// Selects a page of the audit trail. All given conditions must hold.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditQuery {
    /// Only rows about the node with this UUID.
    pub node_uuid: Option<String>,
    /// Only rows that were written while the node had this name.
    pub node_name: Option<String>,
    /// Only rows about this cluster member.
    pub member: Option<String>,
    /// The action, such as `maintenance.asserted`.
    pub action: Option<String>,
    /// The outcome: `success`, `failed` or `refused`.
    pub outcome: Option<String>,
    /// The acting user.
    pub user: Option<String>,
    /// Only rows whose evidence contains this text. Depending on the engine, letter case and accents are ignored.
    pub evidence_contains: Option<String>,
    /// The earliest time to include.
    pub from: Option<PrimitiveDateTime>,
    /// The end of the time range (exclusive).
    pub until: Option<PrimitiveDateTime>,
    /// The sort direction; oldest row first by default.
    pub direction: Direction,
    /// The sequence number of the last row on the previous page.
    pub after: Option<i64>,
    /// Maximum number of rows.
    pub limit: u32,
}
