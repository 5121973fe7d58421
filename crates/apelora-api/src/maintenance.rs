//! Maintenance entries: `GET /apelora/v1/maintenance`, and those of one node.

use apelora_maintenance::Scope;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::Word;

/// An active reason why a node is out of service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceEntry {
    /// The UUID of the entry.
    #[schema(format = "uuid")]
    pub uuid: String,
    /// One of the registered types.
    #[serde(rename = "type")]
    pub entry_type: String,
    /// The reason, as free text.
    pub reason: Option<String>,
    /// The authority of the user who created the entry: `system`, `owner` or `lessee`.
    #[schema(value_type = String)]
    pub scope: Word<Scope>,
    /// The user who created the entry. Null for readers with a lower authority than the entry's scope.
    pub asserted_by: Option<String>,
    /// The project of the user who created the entry. Empty if there is none. Null for readers with a lower
    /// authority than the entry's scope.
    pub asserted_by_project: Option<String>,
    /// When the entry was created, in UTC.
    #[schema(format = "date-time")]
    pub asserted_at: String,
    /// Additional data of the entry's type.
    #[serde(default)]
    #[schema(value_type = Object)]
    pub extra: Map<String, Value>,
    /// Links to the entry.
    #[serde(default)]
    pub links: Vec<Link>,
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
pub struct PlacedMaintenanceEntries {
    /// The entries of the nodes that the caller may see.
    pub maintenance: Vec<PlacedMaintenanceEntry>,
    /// The URL of the next page, if there may be one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// An active entry with its node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlacedMaintenanceEntry {
    /// The node of the entry.
    pub node: MaintainedNode,
    /// The entry.
    pub entry: MaintenanceEntry,
    /// Whether the entry is below system scope and its project is neither owner nor lessee of the node any more.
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
    /// The project that owns it.
    pub owner: Option<String>,
    /// The project that leases it.
    pub lessee: Option<String>,
}

/// A new maintenance entry. Its scope and user follow from the caller's credentials.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NewMaintenanceEntry {
    /// One of the registered types that are not reserved for the service.
    #[serde(rename = "type")]
    pub entry_type: String,
    /// The reason, as free text of at most 65,535 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Additional data of the entry's type, at most 65,535 bytes as JSON text.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    #[schema(value_type = Option<Object>)]
    pub extra: Map<String, Value>,
}
