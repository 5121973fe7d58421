//! Types for the maintenance entries of one node and of all nodes (`GET /apelora/v1/maintenance`).

use apelora_maintenance::Scope;
use apelora_maintenance::entry_types::SCHEDULED_WINDOW;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// An active maintenance entry: one reason why a node is out of service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceEntry {
    /// The UUID of the entry.
    #[schema(format = "uuid")]
    pub uuid: String,
    /// The entry's type, for example `operator_hold`.
    #[serde(rename = "type")]
    pub entry_type: String,
    /// The reason, as free text.
    pub reason: Option<String>,
    /// The authority of the user who created the entry: `system`, `owner` or `lessee`.
    #[schema(value_type = String)]
    pub scope: Scope,
    /// The user who created the entry. Null if the caller's authority is lower than the entry's scope.
    pub asserted_by: Option<String>,
    /// The project of the user who created the entry. Empty if there is none. Null if the caller's authority
    /// is lower than the entry's scope.
    pub asserted_by_project: Option<String>,
    /// When the entry was created, in UTC.
    #[schema(format = "date-time")]
    pub asserted_at: String,
    /// Additional data, whose meaning depends on the entry's type.
    #[serde(default)]
    #[schema(value_type = Object)]
    pub extra: Map<String, Value>,
    /// Links to the entry.
    #[serde(default)]
    pub links: Vec<Link>,
    /// The ticket or change that the hold belongs to. Empty if there is none. Since typed API 1.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// Whether this is a window that has not started. Since typed API 1.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned: Option<bool>,
    /// Whether the time in `extra.until` has passed. Since typed API 1.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue: Option<bool>,
    /// Whether the caller is the entry's author. Since typed API 1.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own: Option<bool>,
    /// The author's name, if `asserted_by` is an id. Absent if it is unknown, or the id is hidden. Since typed API 1.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asserted_by_name: Option<String>,
}

impl MaintenanceEntry {
    /// The author's name, or else the id. `None` if the caller may not know.
    pub fn author(&self) -> Option<&str> {
        self.asserted_by_name.as_deref().or(self.asserted_by.as_deref())
    }

    /// The entry's reference, if it has one.
    pub fn reference(&self) -> Option<&str> {
        self.reference.as_deref().filter(|reference| !reference.is_empty())
    }

    /// When a window starts, in ISO 8601.
    pub fn from(&self) -> Option<&str> {
        self.extra.get("from")?.as_str().filter(|_| self.entry_type == SCHEDULED_WINDOW)
    }

    /// The planned end, in ISO 8601.
    pub fn until(&self) -> Option<&str> {
        self.extra.get("until")?.as_str()
    }

    /// Whether this is a window that has not started.
    pub fn is_planned(&self) -> bool {
        self.planned == Some(true)
    }

    /// Whether the planned end has passed.
    pub fn is_overdue(&self) -> bool {
        self.overdue == Some(true)
    }
}

/// The filters of `GET /apelora/v1/maintenance`. An entry must pass all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryFilter {
    /// Only entries whose project no longer owns or leases the node.
    pub stale: bool,
    /// Planned windows instead of active entries.
    pub planned: bool,
    /// Only entries whose planned end has passed.
    pub overdue: bool,
    /// Only entries of this type.
    pub entry_type: Option<String>,
    /// Only entries with exactly this reference.
    pub reference: Option<String>,
    /// Only entries whose author has exactly this id or name.
    pub author: Option<String>,
    /// Only entries whose reason, reference or node name contains this text, in any letter case.
    pub text: Option<String>,
    /// Only entries asserted before this time, in ISO 8601.
    pub before: Option<String>,
    /// Only entries asserted at or after this time, in ISO 8601.
    pub since: Option<String>,
}

impl EntryFilter {
    /// Returns the query parameters of the filters that are set.
    pub fn pairs(&self) -> Vec<(&'static str, &str)> {
        let switch = |is_on: bool| is_on.then_some("true");
        [
            ("stale", switch(self.stale)),
            ("planned", switch(self.planned)),
            ("overdue", switch(self.overdue)),
            ("type", self.entry_type.as_deref()),
            ("reference", self.reference.as_deref()),
            ("author", self.author.as_deref()),
            ("text", self.text.as_deref()),
            ("before", self.before.as_deref()),
            ("since", self.since.as_deref()),
        ]
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
    }
}

/// A link to a resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Link {
    /// The URL.
    pub href: String,
    /// How the linked resource relates to this one.
    pub rel: String,
}

/// The active entries of a node, oldest first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceEntries {
    /// The entries.
    pub maintenance: Vec<MaintenanceEntry>,
}

/// A page of the active entries of all nodes, oldest first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = PlacedMaintenanceEntries)]
pub struct NodeEntryPage {
    /// The entries of the nodes that the caller may see.
    pub maintenance: Vec<NodeEntry>,
    /// The URL of the next page. Absent if this page is known to be the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// An active entry with its node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = PlacedMaintenanceEntry)]
pub struct NodeEntry {
    /// The node of the entry.
    pub node: MaintainedNode,
    /// The entry.
    pub entry: MaintenanceEntry,
    /// Whether a former owner or lessee of the node created the entry. Always false if the entry has system
    /// scope.
    pub stale: bool,
    /// Whether the caller may release the entry.
    #[serde(default)]
    pub releasable: bool,
}

/// The node of a maintenance entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MaintainedNode {
    /// The UUID of the node.
    #[schema(format = "uuid")]
    pub uuid: String,
    /// The name of the node.
    pub name: Option<String>,
    /// The project that owns the node.
    pub owner: Option<String>,
    /// The project that leases the node.
    pub lessee: Option<String>,
}

/// A new maintenance entry. Its scope and user follow from the caller's credentials.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NewMaintenanceEntry {
    /// The entry's type. It must be a registered type that is not reserved for Apelora itself.
    #[serde(rename = "type")]
    pub entry_type: String,
    /// The reason, as free text of at most 65,535 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Additional type-specific data, at most 65,535 bytes when encoded as JSON.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Option<Object>)]
    pub extra: Map<String, Value>,
    /// The ticket or change that the hold belongs to, at most 128 characters. It needs system scope. Without
    /// one, a plain `maintenance unset` can release the hold, unless it is a power lock. Since typed API 1.1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// When a `scheduled_window` starts, with a time zone. The default is now. Since typed API 1.1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = "date-time")]
    pub from: Option<String>,
    /// The planned end, with a time zone. A window ends then; other holds become overdue. Since typed API 1.1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = "date-time")]
    pub until: Option<String>,
    /// The UUID of the caller's window that gets these times. With only `from`, it keeps its length. Since typed API 1.1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = "uuid")]
    pub moves: Option<String>,
}
