//! What a change did to holds and windows, for messages to people.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::entry_types::{LEGAL_HOLD, SCHEDULED_WINDOW, is_ticket};
use crate::{AuditEvent, CONDUCTOR, MaintenanceAction, Plan, json};

/// Maximum length of a reason or a note in an event, in characters. A message has no room for more.
const TEXT_MAX_CHARS: usize = 300;

/// A hold was placed or released, or the plans for a window changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldEvent {
    /// What happened.
    #[serde(flatten)]
    pub change: HoldChange,
    /// The node's name, or its UUID if it has none.
    pub node: String,
    /// The entry's type.
    pub entry_type: String,
    /// The entry's id.
    #[serde(default)]
    pub uuid: String,
    /// The entry's reference, if it names a ticket. `None` for a legal hold.
    #[serde(default)]
    pub reference: Option<String>,
    /// Whether a window has started or ended by itself.
    #[serde(default)]
    pub is_automatic: bool,
    /// The name of the user who made the change, or who planned it.
    pub user: String,
    /// The beginning of the hold's reason. `None` for a legal hold, because anybody may read a message.
    pub reason: Option<String>,
    /// The beginning of the note that was given with the release. `None` for a legal hold.
    pub note: Option<String>,
    /// When a window starts and ends, in words. `None` once it is over.
    #[serde(default)]
    pub times: Option<String>,
}

/// What happened to a hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum HoldChange {
    /// The hold was placed or released.
    Entry {
        /// Whether it was released.
        released: bool,
    },
    /// The plans for a window changed.
    Window {
        /// How they changed.
        window: WindowChange,
    },
}

/// How the plans for a window changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WindowChange {
    /// It was planned for later.
    Planned,
    /// It got other times.
    Moved,
    /// It was cancelled before its start.
    Cancelled,
    /// It could not start.
    Missed,
}

impl Plan {
    /// Returns what the plan does to holds and windows. Apelora's own entries are no holds.
    pub fn hold_events(&self) -> Vec<HoldEvent> {
        self.audit().iter().flat_map(AuditEvent::hold_events).collect()
    }
}

impl AuditEvent {
    /// Returns what the row says about holds and windows.
    pub fn hold_events(&self) -> Vec<HoldEvent> {
        let Some(change) = self.hold_change() else { return Vec::new() };
        let entries = match self.evidence["entries"].as_array() {
            Some(entries) => entries.as_slice(),
            None => std::slice::from_ref(&self.evidence["entry"]),
        };
        let holds = entries.iter().filter(|entry| entry["asserted_by"] != CONDUCTOR);
        holds.map(|entry| self.hold_event(change, entry)).collect()
    }

    fn hold_change(&self) -> Option<HoldChange> {
        let window = match self.action {
            MaintenanceAction::Asserted => return Some(HoldChange::Entry { released: false }),
            MaintenanceAction::Released | MaintenanceAction::NodeDeleted => {
                return Some(HoldChange::Entry { released: true });
            }
            MaintenanceAction::Planned => WindowChange::Planned,
            MaintenanceAction::Cancelled => WindowChange::Cancelled,
            MaintenanceAction::Missed => WindowChange::Missed,
            MaintenanceAction::Amended
                if window_times(&self.evidence["entry"]) != window_times(&self.evidence["before"]) =>
            {
                WindowChange::Moved
            }
            _ => return None,
        };
        Some(HoldChange::Window { window })
    }

    fn hold_event(&self, change: HoldChange, entry: &Value) -> HoldEvent {
        let text = |value: &Value| value.as_str().map(|text| text.chars().take(TEXT_MAX_CHARS).collect());
        let public_text = |value: &Value| text(value).filter(|_| entry["type"] != LEGAL_HOLD);
        let author = text(&entry["asserted_by_name"]).or_else(|| text(&entry["asserted_by"]));
        let is_automatic = self.actor.user == CONDUCTOR;
        HoldEvent {
            change,
            node: self.node_name.clone().unwrap_or_else(|| self.node_uuid.clone()),
            entry_type: text(&entry["type"]).unwrap_or_default(),
            uuid: text(&entry["uuid"]).unwrap_or_default(),
            reference: public_text(&entry["reference"]).filter(|reference: &String| is_ticket(reference)),
            is_automatic,
            user: author.filter(|_| is_automatic).unwrap_or_else(|| self.actor.label().to_owned()),
            reason: public_text(&entry["reason"]),
            note: public_text(&self.evidence["note"]),
            times: window_times(entry).filter(|_| change != HoldChange::Entry { released: true }),
        }
    }
}

fn window_times(entry: &Value) -> Option<String> {
    let time = |key: &str| entry["extra"][key].as_str().and_then(json::parse_iso).map(json::format_short);
    let (from, until) = time("from").zip(time("until")).filter(|_| entry["type"] == SCHEDULED_WINDOW)?;
    Some(format!("from {from} until {until}"))
}
