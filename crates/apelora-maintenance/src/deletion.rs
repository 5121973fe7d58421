//! The audit rows for a held node that Ironic deletes.
//!
//! Ironic's transaction removes the entries with the node, and Apelora has no part in it. So Apelora records the
//! entries before Ironic gets the request, and records the deletion when it finds the node gone.

use serde_json::Value;
use uuid::Uuid;

use crate::{AuditEvent, MaintenanceAction, Plan};

/// Returns the row to write before Ironic gets the request. `plan` is that of
/// [`Operation::DeleteNode`](crate::Operation::DeleteNode).
pub fn requested(plan: &Plan) -> Option<AuditEvent> {
    let deleted = plan.audit().iter().find(|row| row.action == MaintenanceAction::NodeDeleted)?;
    Some(AuditEvent {
        action: MaintenanceAction::DeletionRequested,
        summary: format!(
            "deletion of node {} passed to Ironic, with {} maintenance entries",
            label(deleted),
            entry_count(&deleted.evidence)
        ),
        ..deleted.clone()
    })
}

/// Returns the row `node.deleted` for a node that is gone. `trail` has the node's rows, newest first.
///
/// Returns `None` if the deletion is recorded already. It also does if an entry has ended since the last request,
/// unless a door `has_reported` that request's success: Ironic may have refused it, and somebody else may have
/// deleted the node.
///
/// The row has the time of the request, and its id is derived from the request's, so that servers that find the
/// node gone at the same moment cannot both store it.
pub fn completed(trail: &[AuditEvent], has_reported: bool) -> Option<AuditEvent> {
    use MaintenanceAction::{Asserted, DeletionRequested, NodeDeleted, Reconciled, Released};
    let position = trail.iter().position(|row| match row.action {
        DeletionRequested | NodeDeleted => true,
        Released | Reconciled => !has_reported,
        _ => false,
    })?;
    let request = trail.get(position).filter(|row| row.action == DeletionRequested)?;
    let mut evidence = request.evidence.clone();
    // Holds that were placed while Ironic worked on the request have ended too.
    let late = trail.iter().take(position).rev().filter(|row| row.action == Asserted);
    let entries = evidence.get_mut("entries")?.as_array_mut()?;
    entries.extend(late.map(|row| row.evidence["entry"].clone()));
    for released in trail.iter().take(position).filter(|row| row.action == Released) {
        entries.retain(|entry| entry["uuid"] != released.evidence["entry"]["uuid"]);
    }
    Some(AuditEvent {
        uuid: Uuid::new_v5(&request.uuid, NodeDeleted.as_str().as_bytes()),
        action: NodeDeleted,
        summary: format!(
            "node {} deleted by Ironic, {} maintenance entries ended",
            label(request),
            entry_count(&evidence)
        ),
        evidence,
        ..request.clone()
    })
}

fn label(row: &AuditEvent) -> &str {
    row.node_name.as_deref().unwrap_or(&row.node_uuid)
}

fn entry_count(evidence: &Value) -> usize {
    evidence["entries"].as_array().map_or(0, Vec::len)
}
