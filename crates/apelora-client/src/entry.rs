//! Maintenance entries and the maintenance flag.
//!
//! Source: docs/maintenance.md, *Entries*.

use apelora_api::{MaintenanceEntries, MaintenanceEntry, NewMaintenanceEntry, NodeEntry, NodeEntryPage};
use apelora_http::Method;
use serde_json::json;

use crate::client::{ApiCall, Page, Query, node_path, segment};
use crate::{Client, ClientError};

/// The feature name used in the error message when the server is too old for typed entries.
const ENTRIES: &str = "a list of typed maintenance entries";

impl Page for NodeEntryPage {
    type Item = NodeEntry;

    fn into_parts(self) -> (Vec<NodeEntry>, bool) {
        (self.maintenance, self.next.is_some())
    }

    fn marker(item: &NodeEntry) -> Option<&str> {
        Some(&item.entry.uuid)
    }
}

impl Client {
    /// Reads the active maintenance entries of a node, oldest first. `node` is the node's name or uuid.
    pub async fn entries(&self, node: &str) -> Result<Vec<MaintenanceEntry>, ClientError> {
        let call = ApiCall::new(Method::Get, maintenance_path(node)?).requires_typed_maintenance(ENTRIES);
        Ok(self.call_json::<MaintenanceEntries>(&call).await?.maintenance)
    }

    /// Reads the active entries of all nodes that the user may see.
    ///
    /// If `stale_only` is set, returns only the entries whose project no longer owns or leases the node.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. The error is [`ClientError::Unsupported`] if the
    /// server does not offer this endpoint.
    pub async fn entries_of_all_nodes(&self, stale_only: bool) -> Result<Vec<NodeEntry>, ClientError> {
        let query = Query::new([("stale", stale_only.then_some("true"))]);
        let entries = self.pages::<NodeEntryPage>("/apelora/v1/maintenance", &query).await;
        entries.map_err(|error| error.unsupported_if_404("a list of the entries of all nodes"))
    }

    /// Creates `entry` on `node`.
    ///
    /// If `entry` is a power lock and the caller already has one on the node, the server updates that lock
    /// instead. Fields that `entry` omits then keep their values.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. The status is 409 if the caller's project already has
    /// an entry of the same type and scope. The client does not retry such a conflict.
    pub async fn add_entry(
        &self,
        node: &str,
        entry: &NewMaintenanceEntry,
    ) -> Result<MaintenanceEntry, ClientError> {
        let call = ApiCall::new(Method::Post, maintenance_path(node)?)
            .json(entry)?
            .requires_typed_maintenance("a typed maintenance entry");
        self.call_json(&call).await
    }

    /// Releases a maintenance entry by its uuid.
    ///
    /// `note` says why the release is safe. A note is required to release another user's power lock.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. The status is 403 if the caller may not release the
    /// entry, or if a required note is missing.
    pub async fn remove_entry(&self, node: &str, entry: &str, note: Option<&str>) -> Result<(), ClientError> {
        let query = Query::new([("note", note)]);
        let path = format!("{}/{}{}", maintenance_path(node)?, segment("the entry", entry)?, query.as_str());
        let call = ApiCall::new(Method::Delete, path)
            .requires_typed_maintenance("the release of one maintenance entry");
        self.call(&call).await.map(drop)
    }

    /// Releases all maintenance entries of a node atomically. This call works with every API version and
    /// server.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. A 403 error names all entries that the caller may not
    /// release.
    pub async fn clear_maintenance(&self, node: &str) -> Result<(), ClientError> {
        self.call(&ApiCall::new(Method::Delete, maintenance_path(node)?)).await.map(drop)
    }

    /// Sets the maintenance flag of a node. This call works with every API version and server.
    ///
    /// Apelora creates a `legacy` entry for the node, or updates the reason of the existing one.
    pub async fn set_maintenance(&self, node: &str, reason: Option<&str>) -> Result<(), ClientError> {
        let call = ApiCall::new(Method::Put, maintenance_path(node)?).json(&json!({"reason": reason}))?;
        self.call(&call).await.map(drop)
    }
}

fn maintenance_path(node: &str) -> Result<String, ClientError> {
    Ok(format!("{}/maintenance", node_path(node)?))
}
