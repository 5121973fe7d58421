//! The holds that a change placed or released, for messages to people.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{AuditEvent, CONDUCTOR, MaintenanceAction, Plan};

/// Maximum length of a reason or a note in an event, in characters. A message has no room for more.
const TEXT_MAX_CHARS: usize = 300;

/// A hold was placed or released.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldEvent {
    /// Whether the hold was released. Otherwise it was placed.
    pub released: bool,
    /// The node's name, or its UUID if it has none.
    pub node: String,
    /// The entry's type.
    pub entry_type: String,
    /// The user who placed or released the hold.
    pub user: String,
    /// The beginning of the hold's reason.
    pub reason: Option<String>,
    /// The beginning of the note that was given with the release.
    pub note: Option<String>,
}

impl Plan {
    /// Returns the holds that the plan places or releases. Apelora's own entries are no holds.
    pub fn hold_events(&self) -> Vec<HoldEvent> {
        self.audit().iter().flat_map(hold_events).collect()
    }
}

impl AuditEvent {
    /// Returns the holds that the row places or releases.
    pub fn hold_events(&self) -> Vec<HoldEvent> {
        hold_events(self)
    }
}

fn hold_events(row: &AuditEvent) -> Vec<HoldEvent> {
    let entries = match row.action {
        MaintenanceAction::Asserted | MaintenanceAction::Released => {
            std::slice::from_ref(&row.evidence["entry"])
        }
        MaintenanceAction::NodeDeleted => row.evidence["entries"].as_array().map_or(&[][..], Vec::as_slice),
        _ => &[],
    };
    let text = |value: &Value| value.as_str().map(|text| text.chars().take(TEXT_MAX_CHARS).collect());
    entries
        .iter()
        .filter(|entry| entry["asserted_by"] != CONDUCTOR)
        .map(|entry| HoldEvent {
            released: row.action != MaintenanceAction::Asserted,
            node: row.node_name.clone().unwrap_or_else(|| row.node_uuid.clone()),
            entry_type: text(&entry["type"]).unwrap_or_default(),
            // Apelora starts and ends a window for its author.
            user: text(&entry["asserted_by"])
                .filter(|_| row.actor.user == CONDUCTOR)
                .unwrap_or_else(|| row.actor.user.clone()),
            reason: text(&entry["reason"]),
            note: text(&row.evidence["note"]),
        })
        .collect()
}
