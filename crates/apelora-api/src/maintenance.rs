//! Types for the maintenance entries of one node and of all nodes (`GET /apelora/v1/maintenance`).

use apelora_maintenance::Scope;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

use crate::OpenEnum;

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
    pub scope: OpenEnum<Scope>,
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
}
