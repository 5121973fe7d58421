//! Maintenance entries of a node, and the maintenance flag.
//!
//! Source: docs/maintenance.md, *Entries*.

use apelora_api::{MaintenanceEntries, MaintenanceEntry, NewMaintenanceEntry};
use apelora_http::Method;
use serde_json::json;

use crate::client::{Call, Query, decode, node_path, segment};
use crate::{Client, ClientError};

/// The name of the feature that an older server lacks, for the error.
const ENTRIES: &str = "a list of typed maintenance entries";

impl Client {
    /// Reads the active entries of a node, oldest first. `node` is its name or uuid.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn entries(&self, node: &str) -> Result<Vec<MaintenanceEntry>, ClientError> {
        let call = Call::new(Method::Get, path(node)?).needs_entries(ENTRIES);
        Ok(decode::<MaintenanceEntries>(&self.call(&call).await?)?.maintenance)
    }

    /// Asserts an entry.
    ///
    /// If the caller already has a power lock on the node, asserting another updates the existing lock.
    /// Omitted fields keep their values.
    ///
    /// # Errors
    /// [`ClientError`]. 409 if the caller's project already has an entry of this type and scope. This is not
    /// retried.
    pub async fn add_entry(
        &self,
        node: &str,
        new: &NewMaintenanceEntry,
    ) -> Result<MaintenanceEntry, ClientError> {
        let call = Call::new(Method::Post, path(node)?).json(new)?.needs_entries("a typed maintenance entry");
        decode(&self.call(&call).await?)
    }

    /// Releases an entry by its uuid.
    ///
    /// `note` says why that is safe. It is required for another user's power lock.
    ///
    /// # Errors
    /// [`ClientError`]. 403 if the caller may not release it, or not without a note.
    pub async fn remove_entry(&self, node: &str, entry: &str, note: Option<&str>) -> Result<(), ClientError> {
        let mut query = Query::default();
        if let Some(note) = note {
            query.push("note", note);
        }
        let path = format!("{}/{}{}", path(node)?, segment("the entry", entry)?, query.text());
        let call = Call::new(Method::Delete, path).needs_entries("the release of one maintenance entry");
        self.call(&call).await.map(drop)
    }

    /// Releases all entries of a node atomically. Works with every API version and server.
    ///
    /// # Errors
    /// [`ClientError`]. 403 names all entries that the caller may not release.
    pub async fn clear_maintenance(&self, node: &str) -> Result<(), ClientError> {
        self.call(&Call::new(Method::Delete, path(node)?)).await.map(drop)
    }

    /// Sets the maintenance flag of a node. Works with every API version and server.
    ///
    /// It creates the node's `legacy` entry or changes its reason.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn set_maintenance(&self, node: &str, reason: Option<&str>) -> Result<(), ClientError> {
        let call = Call::new(Method::Put, path(node)?).json(&json!({"reason": reason}))?;
        self.call(&call).await.map(drop)
    }
}

fn path(node: &str) -> Result<String, ClientError> {
    Ok(format!("{}/maintenance", node_path(node)?))
}
