//! Finds the user's own hold that a new one would replace. The API amends such a hold without a question.

use apelora_api::{MaintenanceEntry, NewMaintenanceEntry};
use apelora_maintenance::entry_types::{self, SCHEDULED_WINDOW};
use apelora_maintenance::json::parse_iso;
use time::PrimitiveDateTime;

use crate::form::Form;
use crate::hold_text::type_name;
use crate::layout::Viewer;
use crate::review::Versioned as _;

/// An entry of the user that cannot exist beside a new hold.
#[derive(Clone, Copy, Debug)]
pub struct Clash<'a> {
    /// The existing entry.
    pub entry: &'a MaintenanceEntry,
    /// Whether it already has the reason and the times of the new hold.
    pub is_same: bool,
}

impl<'a> Clash<'a> {
    /// Searches the holds and planned windows of a node.
    pub fn find(
        viewer: &Viewer,
        hold: &NewMaintenanceEntry,
        entries: &'a [MaintenanceEntry],
    ) -> Option<Self> {
        let from = time(hold.from.as_deref()).map_or(viewer.now, |from| from.max(viewer.now));
        let until = time(hold.until.as_deref());
        let overlaps = |window: &MaintenanceEntry| {
            let ends_later = time(window.until()).is_none_or(|end| from < end);
            if window.is_planned() {
                ends_later && (until.is_none() || time(window.from()) < until)
            } else {
                ends_later || from == viewer.now
            }
        };
        let entry = entries.iter().find(|entry| {
            viewer.is_author_of(entry)
                && entry.asserted_by_project.as_ref() == Some(&viewer.project)
                && (&entry.entry_type, entry.reference()) == (&hold.entry_type, hold.reference.as_deref())
                && (entry.entry_type != SCHEDULED_WINDOW || overlaps(entry))
        })?;
        let has_same_start = from == time(entry.from()).map_or(viewer.now, |start| start.max(viewer.now));
        let is_same = entry.reason == hold.reason && has_same_start && time(entry.until()) == until;
        Some(Self { entry, is_same })
    }

    /// Whether the user has agreed to replace the entry, in its present version.
    pub fn is_accepted_by(self, form: &Form) -> bool {
        let version = self.entry.version();
        is_changeable(self.entry) && form.get("replace").split_whitespace().any(|it| it == version)
    }

    /// Says why the new hold is refused, and what the user can do.
    pub fn refusal(self, viewer: &Viewer) -> String {
        let what = type_name(&self.entry.entry_type);
        let other_reference =
            if viewer.is_operator { " To keep both, give the new one another reference." } else { "" };
        let exists = format!("A {what} of yours already exists on the node.");
        if !is_changeable(self.entry) {
            format!("{exists}{other_reference}")
        } else if self.entry.entry_type == SCHEDULED_WINDOW {
            format!(
                "The new window overlaps one of yours. To replace that one, tick the box.{other_reference}"
            )
        } else {
            format!("{exists} To replace it, tick the box.{other_reference}")
        }
    }
}

fn time(text: Option<&str>) -> Option<PrimitiveDateTime> {
    text.and_then(parse_iso)
}

/// Whether the entry's author can change it by adding it again.
pub(crate) fn is_changeable(entry: &MaintenanceEntry) -> bool {
    entry_types::is_amendable(&entry.entry_type, entry.reference().is_some_and(entry_types::is_ticket))
}
