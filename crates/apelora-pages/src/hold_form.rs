//! The forms that add a hold or change one, and the requests that they stand for.

use apelora_api::{MaintenanceEntry, NewMaintenanceEntry};
use apelora_maintenance::entry_types::{self, LEGAL_HOLD, OPERATOR_HOLD, POWER_LOCK, SCHEDULED_WINDOW};
use apelora_maintenance::json::parse_iso;
use maud::{Markup, html};

use crate::form::{Form, FormAction, HoldPermissions, TextField, folded_form, submit, text_field};
use crate::hold_clash::is_changeable;
use crate::hold_text::{POWER_LOCK_EFFECT, type_name};
use crate::layout::Viewer;
use crate::review::{Versioned as _, version_field};
use crate::time_field::{time_field, with_zone};

/// What each type does, for the form.
const EFFECTS: [(&str, &str); 3] = [
    (
        SCHEDULED_WINDOW,
        "A scheduled window begins and ends by itself; without From, it begins now. Ironic then powers on a server \
         that was on before, so work on hardware also needs a power lock. Any other hold stays until somebody \
         releases it, and is only marked as overdue after Until.",
    ),
    (POWER_LOCK, POWER_LOCK_EFFECT),
    (LEGAL_HOLD, "A legal hold needs a reference and has no end. Owners and lessees do not see its text."),
];

/// Returns the request for a form that adds a hold. An operator's hold without a reference gets its type's default.
pub fn new_hold(form: &Form, viewer: &Viewer) -> NewMaintenanceEntry {
    let mut hold = typed_hold(form);
    if hold.reference.is_none() && viewer.is_operator {
        hold.reference = entry_types::default_reference(&hold.entry_type).map(str::to_owned);
    }
    hold
}

/// Reads the fields of a form. Empty ones are left out.
fn typed_hold(form: &Form) -> NewMaintenanceEntry {
    let given = |name| Some(form.get(name)).filter(|text| !text.is_empty());
    NewMaintenanceEntry {
        entry_type: form.get("type").to_owned(),
        reason: given("reason").map(str::to_owned),
        reference: given("reference").map(str::to_owned),
        from: given("from").map(with_zone),
        until: given("until").map(with_zone),
        ..NewMaintenanceEntry::default()
    }
}

/// Returns the request for a form that changes `entry`.
pub fn amended_hold(form: &Form, entry: &MaintenanceEntry) -> NewMaintenanceEntry {
    let mut hold = NewMaintenanceEntry {
        entry_type: entry.entry_type.clone(),
        reference: entry.reference().map(str::to_owned),
        moves: entry.from().map(|_| entry.uuid.clone()),
        ..typed_hold(form)
    };
    // A text field drops line breaks. They stay in a reason that the user did not edit.
    if let Some(reason) = &entry.reason
        && reason.replace(['\r', '\n'], "").trim() == form.get("reason")
    {
        hold.reason = Some(reason.clone());
    }
    hold
}

/// Whether the new times of the planned window `entry` reach into another window of its author and reference.
pub fn meets_other_window(
    hold: &NewMaintenanceEntry,
    entry: &MaintenanceEntry,
    all: &[MaintenanceEntry],
) -> bool {
    let time = |text: Option<&str>| text.and_then(parse_iso);
    let Some((from, until)) = time(hold.from.as_deref()).zip(time(hold.until.as_deref())) else {
        return false;
    };
    all.iter().any(|other| {
        other.uuid != entry.uuid
            && (other.reference(), &other.asserted_by) == (entry.reference(), &entry.asserted_by)
            && time(other.from())
                .zip(time(other.until()))
                .is_some_and(|(start, end)| start < until && from < end)
    })
}

/// Renders the form for a new hold of one of the `types`, with the values of a refused submission.
///
/// It posts to `url`, or else to its page. `end` follows the fields, and has the button.
pub(crate) fn add_form(viewer: &Viewer, url: Option<&str>, types: &[&str], end: &Markup) -> Markup {
    let refused = viewer.refused_form(FormAction::Add, None);
    let selected_type = refused.map_or(OPERATOR_HOLD, |form| form.get("type"));
    // Only operators may give references, and only they may add legal holds.
    let has_reference = types.contains(&LEGAL_HOLD);
    let placeholder = "change, ticket or case";
    let reference = TextField {
        name: "reference",
        label: "Reference",
        placeholder,
        is_optional: true,
        ..TextField::default()
    };
    html! {
        form.row method="post" action=[url] {
            (viewer.page_id_field())
            label { "Type"
                select name="type" {
                    @for entry_type in types { option value=(entry_type) selected[*entry_type == selected_type] { (type_name(entry_type)) } }
                }
            }
            (text_field(refused, "reason", "Reason", "what is going on"))
            @if has_reference {
                (reference.render(refused))
            }
            div.whole {}
            (time_field(refused, "from", "From, for a window", "", false))
            (time_field(refused, "until", "Until", "", false))
            (end)
        }
        ul.hints.quiet {
            @for (entry_type, effect) in EFFECTS { @if types.contains(&entry_type) { li { (effect) } } }
        }
    }
}

/// Renders the box with which the user agrees that a new hold replaces `entries`. Renders nothing if there are none.
pub(crate) fn replacement_box(entries: &[&MaintenanceEntry], label: &Markup) -> Markup {
    let versions: Vec<_> = entries.iter().map(|entry| entry.version()).collect();
    html! {
        @if !entries.is_empty() {
            label.tick.whole { input type="checkbox" name="replace" value=(versions.join(" ")); span { (label) } }
        }
    }
}

/// Whether the viewer can change the entry by adding it again.
pub(crate) fn is_amendable(viewer: &Viewer, entry: &MaintenanceEntry, permissions: &HoldPermissions) -> bool {
    viewer.is_author_of(entry) && permissions.add.contains(&entry.entry_type.as_str()) && is_changeable(entry)
}

/// Renders the folded form that changes the reason and the times of the viewer's own entry.
pub(crate) fn amend_form(viewer: &Viewer, entry: &MaintenanceEntry) -> Markup {
    let refused = viewer.refused_form(FormAction::Amend, Some(&entry.uuid));
    let value = entry.reason.as_deref().unwrap_or_default();
    let form = html! {
        form.stack method="post" {
            input type="hidden" name="hold" value=(entry.uuid);
            (version_field(entry)) (viewer.page_id_field())
            (TextField { name: "reason", label: "New reason", value, ..TextField::default() }.render(refused))
            @if entry.is_planned() { (time_field(refused, "from", "New start", entry.from().unwrap_or_default(), true)) }
            @if entry.entry_type != LEGAL_HOLD {
                // The API keeps an end that is left out, so an empty field could not remove it.
                (time_field(refused, "until", "New end", entry.until().unwrap_or_default(), entry.until().is_some()))
            }
            div.actions { (submit(FormAction::Amend, "", "Save")) }
        }
    };
    folded_form(&format!("amend-{}", entry.uuid), "Change", refused, &form)
}
