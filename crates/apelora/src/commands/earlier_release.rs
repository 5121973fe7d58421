//! Tells a release that is repeated from one that is mistyped.

use apelora_client::api::AuditRow;
use apelora_client::{AuditCursor, AuditSearch, Client, ClientError};
use apelora_maintenance::MaintenanceAction;
use apelora_maintenance::entry_types::is_ticket;

/// Selects the holds to release. Without `reference`, it selects the holds that name no ticket.
pub(super) struct Matching {
    pub(super) reference: Option<String>,
    pub(super) reason: Option<String>,
    pub(super) entry_type: Option<String>,
}

impl Matching {
    pub(super) fn includes(&self, reference: Option<&str>, reason: Option<&str>, entry_type: &str) -> bool {
        let has_reference = match self.reference.as_deref() {
            Some(wanted) => reference == Some(wanted),
            None => !reference.is_some_and(is_ticket),
        };
        has_reference
            && self.reason.as_deref().is_none_or(|wanted| reason == Some(wanted))
            && self.entry_type.as_deref().is_none_or(|wanted| wanted == entry_type)
    }

    /// Whether such a hold has ended on `node`, or on any node. `false` if the caller may not know.
    pub(super) async fn has_ended(&self, client: &Client, node: Option<&str>) -> Result<bool, ClientError> {
        let found = match (self.is_in_audit_trail(client, node).await, node) {
            (Err(error), Some(node)) if is_hidden(&error) => self.is_in_history(client, node).await,
            (found, _) => found,
        };
        found.or_else(|error| if is_hidden(&error) { Ok(false) } else { Err(error) })
    }

    async fn is_in_audit_trail(&self, client: &Client, node: Option<&str>) -> Result<bool, ClientError> {
        use MaintenanceAction::{Cancelled, Missed, Released};
        for action in [Released, Cancelled, Missed] {
            let search = AuditSearch {
                node: node.map(str::to_owned),
                action: Some(action.as_str().to_owned()),
                reference: self.reference.clone(),
                newest_first: true,
                ..AuditSearch::default()
            };
            // A reference has few rows, and a search for more would read the whole trail.
            let limit = self.reference.as_ref().map(|_| 1);
            let (mut cursor, mut limit) = (Some(AuditCursor::default()), limit);
            while let Some(at) = cursor {
                let page = client.audit(&search, &at, limit.take()).await?;
                let mut entries = page.rows.iter().flat_map(AuditRow::entries);
                if entries.any(|entry| {
                    let entry_type = entry["type"].as_str().unwrap_or_default();
                    self.includes(entry["reference"].as_str(), entry["reason"].as_str(), entry_type)
                }) {
                    return Ok(true);
                }
                cursor = page.next;
            }
        }
        Ok(false)
    }

    /// A node's history has no references, but its tenants may read it.
    async fn is_in_history(&self, client: &Client, node: &str) -> Result<bool, ClientError> {
        let is_release = |event: &str| {
            let (entry_type, rest) =
                event.strip_prefix("Maintenance released")?.split_once(": ")?.1.split_once(" (")?;
            Some(self.includes(None, rest.split_once("): ").map(|(_, reason)| reason), entry_type))
        };
        Ok(client
            .history(node)
            .await?
            .iter()
            .any(|record| record.event.as_deref().and_then(is_release) == Some(true)))
    }
}

/// Whether the server does not show this to the caller.
fn is_hidden(error: &ClientError) -> bool {
    match error {
        ClientError::Refused(refusal) => refusal.status < 500,
        other => matches!(other, ClientError::NotServed(_)),
    }
}
