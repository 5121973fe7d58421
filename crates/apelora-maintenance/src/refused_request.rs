//! The audit row for a request that a hold made Apelora refuse.

use serde::Serialize;
use serde_json::json;

use crate::{AuditEvent, Authority, Entry, MaintenanceAction, NodeFacts, Stamp};

/// Maximum number of holds that a row names.
const HOLDS_MAX: usize = 20;
/// The targets of Ironic's power and provisioning requests. A row names no other, because the caller chooses the text.
const TARGETS: [&str; 19] = [
    "active",
    "adopt",
    "clean",
    "deleted",
    "deploy",
    "inspect",
    "manage",
    "power off",
    "power on",
    "provide",
    "rebooting",
    "rebuild",
    "rescue",
    "service",
    "soft power off",
    "soft rebooting",
    "undeploy",
    "unhold",
    "unrescue",
];

/// A refused request. Equal ones are repeats, which share an audit row.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RefusedRequest {
    actor: Authority,
    node_uuid: String,
    node_name: Option<String>,
    request: &'static str,
    target: Option<&'static str>,
    holds: Vec<RefusingHold>,
}

/// A hold as the row names it. Its reason is in the row that placed it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize)]
struct RefusingHold {
    uuid: String,
    #[serde(rename = "type")]
    entry_type: String,
    asserted_by: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    asserted_by_name: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    reference: String,
}

impl RefusedRequest {
    /// Describes the refusal of `request`, which is a stable word such as `power` or `delete_node`.
    pub fn new<'a>(
        actor: &Authority,
        node: &NodeFacts,
        request: &'static str,
        holds: impl IntoIterator<Item = &'a Entry>,
    ) -> Self {
        let hold = |entry: &Entry| RefusingHold {
            uuid: entry.uuid.to_string(),
            entry_type: entry.entry_type.clone(),
            asserted_by: entry.asserted_by.clone(),
            asserted_by_name: entry.asserted_by_name.clone(),
            reference: entry.reference.clone(),
        };
        Self {
            actor: actor.clone(),
            node_uuid: node.uuid.clone(),
            node_name: node.name.clone(),
            request,
            target: None,
            holds: holds.into_iter().take(HOLDS_MAX).map(hold).collect(),
        }
    }

    /// Adds the state that the request asked for, if it is one of Ironic's.
    #[must_use]
    pub fn with_target(self, target: Option<&str>) -> Self {
        Self { target: TARGETS.into_iter().find(|known| Some(*known) == target), ..self }
    }

    /// Returns the row that stands for `count` such requests.
    pub fn audit_event(&self, count: u64, stamp: &Stamp) -> AuditEvent {
        let Self { actor, node_uuid, node_name, request, target, holds } = self;
        let describe = |hold: &RefusingHold| {
            let words = [hold.entry_type.as_str(), &hold.reference].join(" ");
            format!("{} of {}", words.trim_end(), hold.asserted_by_name.as_ref().unwrap_or(&hold.asserted_by))
        };
        let summary = format!(
            "request {request}{} of {} on node {} refused{}: {}",
            target.map(|target| format!(" ({target})")).unwrap_or_default(),
            actor.label(),
            node_name.as_ref().unwrap_or(node_uuid),
            if count > 1 { format!(" {count} times") } else { String::new() },
            holds.iter().map(describe).collect::<Vec<_>>().join(", "),
        );
        AuditEvent {
            uuid: stamp.change,
            at: stamp.at,
            action: MaintenanceAction::RequestRefused,
            actor: actor.clone(),
            node_uuid: node_uuid.clone(),
            node_name: node_name.clone(),
            summary,
            evidence: json!({"request": request, "target": target, "requests": count, "entries": holds}),
        }
    }
}
