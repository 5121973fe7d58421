//! The words and tags for a maintenance entry, which several pages show.

use apelora_api::MaintenanceEntry;
use apelora_maintenance::{CONDUCTOR, Scope, entry_types};
use maud::{Markup, html};

use crate::member_state::{Tone, badge};
use crate::text::{user_name, user_text};
use crate::time_format::PageTime;

/// What a power lock does, as a sentence.
pub(crate) const POWER_LOCK_EFFECT: &str = "A power lock keeps Apelora from powering off the server. If a server of \
    the cluster is fenced all the same, its instances can fail over. Beside Ironic, the lock also refuses other \
    people's power and provisioning requests.";
/// What follows from releasing a power lock.
pub(crate) const POWER_LOCK_RELEASE: &str = "Without any power lock, others can power-cycle and provision the server \
    again. A server of the cluster can then be powered off if it does not answer, even while it boots.";
/// What follows from releasing a legal hold.
pub(crate) const LEGAL_HOLD_RELEASE: &str =
    "Without any legal hold, the node can be cleaned or deleted, which destroys its data.";
/// The question whose answer is the note for releasing a legal hold.
pub(crate) const LEGAL_HOLD_QUESTION: &str = "Who has lifted the legal hold, and why?";

/// Returns the display name of an entry type.
pub(crate) fn type_name(entry_type: &str) -> String {
    match entry_type {
        entry_types::OPERATOR_HOLD => "hold".to_owned(),
        entry_types::LEGACY => "maintenance flag".to_owned(),
        other => other.replace('_', " "),
    }
}

/// Returns the display form of the verb in an audit row or a history event. `user` is `None` if the API hides it.
pub(crate) fn event_verb<'a>(stored: &'a str, entry_type: &str, user: Option<&str>) -> &'a str {
    let is_by_clock =
        entry_type == entry_types::SCHEDULED_WINDOW && user.is_none_or(|user| user == CONDUCTOR);
    match stored {
        "asserted" if is_by_clock => "began",
        "released" if is_by_clock => "ended",
        "asserted" => "added",
        "amended" | "reason changed" | "times changed" => "changed",
        other => other,
    }
}

/// Shows an entry type in its colour. A legal hold and a power lock also have a sign of their own.
pub(crate) fn type_tag(entry_type: &str) -> Markup {
    let class = match entry_type {
        entry_types::FAULT | entry_types::HARDWARE_FAILURE => Tone::Wrong.class(),
        entry_types::LEGAL_HOLD => "legal",
        entry_types::POWER_LOCK => "power",
        _ => Tone::Wait.class(),
    };
    html! { span.tag.(class) { (type_name(entry_type)) } }
}

/// Shows who created a maintenance entry.
///
/// If the API hides the name from this viewer, shows the author's role instead, such as "an operator".
pub(crate) fn author(entry: &MaintenanceEntry) -> Markup {
    html! {
        @match (entry.author(), entry.scope) {
            // Beside Ironic, the faults that Ironic has found have its name.
            _ if entry.entry_type == entry_types::FAULT => span.quiet { (entry.asserted_by_name.as_deref().unwrap_or("Apelora")) },
            (Some(user), scope) => {
                (user_text(user_name(user)))
                @if scope != Scope::System { " " span.tag { (scope) } }
            }
            (None, Scope::System) => span.quiet { "an operator" },
            (None, Scope::Owner) => span.quiet { "the owner" },
            (None, _) => span.quiet { "somebody else" },
        }
    }
}

/// Shows an entry's reason by means of `render`, or that the API hides it.
pub(crate) fn reason(entry: &MaintenanceEntry, render: fn(&str) -> Markup) -> Markup {
    // Every legal hold has a reference, so the API has removed it.
    let is_hidden = entry.entry_type == entry_types::LEGAL_HOLD && entry.reference().is_none();
    html! {
        @if is_hidden {
            span.quiet { "only operators see the reason" }
        } @else if let Some(reason) = &entry.reason {
            (render(reason))
        }
    }
}

/// Shows when a planned window begins and ends, or for how long a hold has been there and when it should end.
pub(crate) fn period(clock: PageTime, entry: &MaintenanceEntry) -> Markup {
    html! {
        @match entry.from().filter(|_| entry.is_planned()) {
            Some(from) => (clock.date_and_time(from)),
            None => (clock.age(&entry.asserted_at)),
        }
        @if entry.is_overdue() { " " (badge(Tone::Wrong, "Overdue")) }
        @if let Some(until) = entry.until() { span.below.quiet { "until " (clock.date_and_time(until)) } }
    }
}

/// Shows an entry in one paragraph.
pub(crate) fn summary(clock: PageTime, entry: &MaintenanceEntry) -> Markup {
    html! {
        p {
            (type_tag(&entry.entry_type)) " "
            @if let Some(reference) = entry.reference() { b { (user_text(reference)) } " " }
            (reason(entry, user_text))
            span.quiet { " · " (author(entry)) ", " (period(clock, entry)) }
        }
    }
}

/// Whether `user` must give a note to release the entry.
pub(crate) fn needs_note(entry: &MaintenanceEntry, user: &str) -> bool {
    entry.entry_type == entry_types::LEGAL_HOLD
        || (entry_types::locks_power(&entry.entry_type) && entry.asserted_by.as_deref() != Some(user))
}
