//! Maintenance entries and the maintenance flag.
//!
//! Source: docs/maintenance.md, *Entries*.

use apelora_api::{
    EntryFilter, MaintenanceEntries, MaintenanceEntry, NewMaintenanceEntry, NodeEntry, NodeEntryPage,
};
use apelora_http::Method;
use serde_json::json;

use crate::client::{ApiCall, Page, Query, node_path, segment};
use crate::{Client, ClientError, Refusal};

/// The feature name used in the error message when the server has no typed entries.
const ENTRIES: &str = "a list of typed maintenance entries";
/// No entry has this UUID.
const NIL_UUID: &str = "00000000-0000-0000-0000-000000000000";

impl Page for NodeEntryPage {
    type Item = NodeEntry;

    const HAS_ENTRIES: bool = true;

    fn into_parts(self) -> (Vec<NodeEntry>, bool) {
        (self.maintenance, self.next.is_some())
    }

    fn marker(item: &NodeEntry) -> Option<&str> {
        Some(&item.entry.uuid)
    }
}

/// What the release of an entry may need.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReleaseOptions<'a> {
    /// Why it is right to release a legal hold, or another user's power lock.
    pub note: Option<&'a str>,
    /// Whether to release even the last power lock of a member that is offline and not fenced.
    pub switch_off: bool,
}

impl Client {
    /// Reads the active maintenance entries of a node, oldest first. `node` is the node's name or uuid.
    pub async fn entries(&self, node: &str) -> Result<Vec<MaintenanceEntry>, ClientError> {
        let call = ApiCall::new(Method::Get, maintenance_path(node)?).requires_typed_maintenance(ENTRIES);
        Ok(self.call_json::<MaintenanceEntries>(&call).await?.maintenance)
    }

    /// Reads the windows of a node that have not started, the earliest first.
    pub async fn planned_windows(&self, node: &str) -> Result<Vec<MaintenanceEntry>, ClientError> {
        let path = format!("{}?planned=true", maintenance_path(node)?);
        let call = ApiCall::new(Method::Get, path).requires_typed_maintenance(ENTRIES);
        Ok(self.call_json::<MaintenanceEntries>(&call).await?.maintenance)
    }

    /// Reads the entries that pass `filter`, of all nodes that the user may see.
    pub async fn entries_of_all_nodes(&self, filter: &EntryFilter) -> Result<Vec<NodeEntry>, ClientError> {
        let mut query = Query::default();
        for (name, value) in filter.pairs() {
            query.push(name, value);
        }
        self.pages::<NodeEntryPage>("/apelora/v1/maintenance", &query).await
    }

    /// Fails if a replicated database cannot confirm the stored entries. A release that finds none may be a repeat.
    ///
    /// Policy may forbid the list that confirms them. Then this releases an entry that `node` cannot have, because
    /// the server confirms that 404 too.
    pub async fn confirm_entries(&self, node: Option<&str>) -> Result<(), ClientError> {
        let call = ApiCall::new(Method::Get, "/apelora/v1/maintenance?limit=1&confirmed=true".to_owned());
        match (self.call(&call).await, node) {
            (Err(ClientError::Refused(Refusal { status: 403, .. })), Some(node)) => {
                match self
                    .remove_entry(node, NIL_UUID, ReleaseOptions { note: None, switch_off: false })
                    .await
                {
                    Err(ClientError::Refused(Refusal { status: 403 | 404, .. })) => Ok(()),
                    other => other,
                }
            }
            (answer, _) => answer.map(drop),
        }
    }

    /// Creates `entry` on `node`, or plans it if it is a window that starts later.
    ///
    /// If the caller repeats this for their own power lock, window or hold with a ticket, the server amends
    /// it instead. Fields that `entry` omits then keep their values.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. The status is 409 if the node has such an entry already,
    /// and the caller cannot amend it. The client does not retry such a conflict.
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

    /// Releases a maintenance entry, or cancels a planned window, by its uuid.
    ///
    /// `note` says why the release is safe. A note is required for a legal hold, and for another user's
    /// power lock.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. The status is 403 if the caller may not release the
    /// entry, or if a required note is missing. It is 409 for the last power lock of an offline member.
    pub async fn remove_entry(
        &self,
        node: &str,
        entry: &str,
        options: ReleaseOptions<'_>,
    ) -> Result<(), ClientError> {
        let query =
            Query::new([("note", options.note), ("switch_off", options.switch_off.then_some("true"))]);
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
