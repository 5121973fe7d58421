//! The page of one node: why it is out of service, and what happened to it.

use std::collections::BTreeMap;

use apelora_api::{AuditRow, MaintenanceEntry};
use apelora_maintenance::{Scope, entry_types};
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;

use crate::form::{FormAction, HoldPermissions, folded_form, submit, text_field};
use crate::headline::Headline;
use crate::hold_clash::{Clash, is_changeable};
use crate::hold_filter::HoldFilter;
use crate::hold_form::{add_form, amend_form, is_amendable, new_hold, replacement_box};
use crate::hold_text::{
    LEGAL_HOLD_QUESTION, LEGAL_HOLD_RELEASE, POWER_LOCK_RELEASE, author, event_verb, needs_note, period,
    reason, summary, type_name, type_tag,
};
use crate::layout::{Section, Viewer};
use crate::member_state::Tone;
use crate::review::{confirmation_box, needs_confirmation, version_field};
use crate::text::{sentence, user_text, whole_user_text};
use crate::time_format::PageTime;

/// The fields of a node that its page shows. Fields that the user may not see are null or missing.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Node {
    /// The node's UUID.
    pub uuid: String,
    /// The name.
    pub name: Option<String>,
    /// The project that owns it.
    pub owner: Option<String>,
    /// The project that leases the node.
    pub lessee: Option<String>,
    /// The provision state, for example `active`.
    pub provision_state: Option<String>,
    /// The power state as last stored.
    pub power_state: Option<String>,
    /// The driver.
    pub driver: Option<String>,
    /// The node's free-text description.
    pub description: Option<String>,
    /// The resource class.
    pub resource_class: Option<String>,
    /// Whether the node is out of service.
    pub maintenance: Option<bool>,
    /// The reasons why the node is out of service, combined into one string.
    pub maintenance_reason: Option<String>,
}

/// The latest history records of a node, newest first.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct NodeHistory {
    /// The records.
    pub history: Vec<HistoryRecord>,
    /// The references of entries, by UUID. The records do not have them.
    #[serde(skip)]
    references: BTreeMap<String, String>,
}

impl NodeHistory {
    /// Whether a record is about an entry that has ended, so that only the audit trail has its reference.
    pub fn has_ended_entries(&self, present: &[MaintenanceEntry]) -> bool {
        let mut events = self.history.iter().filter_map(|record| EntryEvent::parse(record.event.as_deref()?));
        events.any(|event| present.iter().all(|entry| entry.uuid != event.entry))
    }

    /// Adds the references of the node's `present` entries, and of those in its audit rows.
    #[must_use]
    pub fn with_references(self, present: &[MaintenanceEntry], audit: &[AuditRow]) -> Self {
        let present = present.iter().filter_map(|entry| Some((entry.uuid.as_str(), entry.reference()?)));
        let audited = audit.iter().filter_map(|row| {
            let entry = &row.evidence.as_ref()?["entry"];
            entry["uuid"].as_str().zip(entry["reference"].as_str())
        });
        let references =
            present.chain(audited).map(|(uuid, reference)| (uuid.to_owned(), reference.to_owned()));
        Self { references: references.collect(), ..self }
    }
}

/// A record of a node's history.
#[derive(Clone, Debug, Deserialize)]
pub struct HistoryRecord {
    /// When the event happened, in UTC.
    pub created_at: Option<String>,
    /// What happened.
    pub event: Option<String>,
    /// The user who caused the event. The field is null if the viewer's authority is too low to see the name.
    #[serde(default)]
    pub user: Option<String>,
    /// That user's name, if `user` is an id.
    #[serde(default)]
    pub user_name: Option<String>,
}

/// Renders the page of a node. `entries` are its holds and its planned windows. `history` is `None` if the user
/// may not read the history.
pub fn node(
    viewer: &Viewer,
    node: &Node,
    entries: &[MaintenanceEntry],
    permissions: &HoldPermissions,
    history: Option<&NodeHistory>,
) -> String {
    let clock = viewer.clock();
    let name = node.name.as_deref().unwrap_or(&node.uuid);
    let breadcrumbs = html! { a href=(Section::Nodes.url()) { "Nodes" } " / " (name) };
    let (planned, active): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| entry.is_planned());
    let content = html! {
        (headline(name, &active, permissions).render(Some(breadcrumbs)))
        @if !active.is_empty() {
            section #holds.card { h2 { "Holds" } (holds_table(viewer, &active, "For", permissions)) }
        }
        @if !planned.is_empty() {
            section #planned.card { h2 { "Planned windows" } (holds_table(viewer, &planned, "Begins", permissions)) }
        }
        @if !permissions.add.is_empty() { (add_hold_form(viewer, node, entries, &permissions.add)) }
        div.columns {
            @if let Some(history) = history {
                section #history.card {
                    h2 { "History" }
                    @if history.history.is_empty() { p.quiet { "Nothing yet." } }
                    ol.events {
                        @for record in &history.history { (history_item(clock, record, &history.references)) }
                    }
                }
            }
            section #facts.card {
                h2 { "Node" }
                dl.facts {
                    @for (label, value) in [
                        ("Owner", &node.owner),
                        ("Lessee", &node.lessee),
                        ("State", &node.provision_state),
                        ("Power", &node.power_state),
                        ("Driver", &node.driver),
                        ("Description", &node.description),
                    ] {
                        @if let Some(value) = value { dt { (label) } dd.long { (value) } }
                    }
                    dt { "UUID" } dd { code.long { (node.uuid) } }
                }
            }
        }
    };
    viewer.page(Some(Section::Nodes), name, &content)
}

/// Renders the form that adds a hold of one of the `types`. If the refused one would replace an entry, it asks.
fn add_hold_form(viewer: &Viewer, node: &Node, entries: &[MaintenanceEntry], types: &[&str]) -> Markup {
    let refused = viewer.refused_form(FormAction::Add, None);
    let clash = refused.and_then(|form| Clash::find(viewer, &new_hold(form, viewer), entries));
    let end = html! {
        input type="hidden" name="node" value=(node.uuid);
        @if let Some(Clash { entry, .. }) = clash.filter(|clash| !clash.is_same && is_changeable(clash.entry)) {
            div #existing.whole { (summary(viewer.clock(), entry)) }
            (replacement_box(&[entry], &html! { "Replace the reason and the times of this " (type_name(&entry.entry_type)) "." }))
        }
        (submit(FormAction::Add, "main", "Add"))
    };
    html! { section #add.card { (folded_form("add-hold", "Add a hold", refused, &add_form(viewer, None, types, &end))) } }
}

/// Whether the page offers to release the entry. Fault entries are excluded: Apelora releases them itself.
fn is_releasable(entry: &MaintenanceEntry, permissions: &HoldPermissions) -> bool {
    entry.entry_type != entry_types::FAULT && permissions.may_release(&entry.uuid)
}

fn headline(name: &str, entries: &[&MaintenanceEntry], permissions: &HoldPermissions) -> Headline {
    let mut headline = match entries.len() {
        0 => return Headline::new(Tone::Fine, format!("{name} is in service.")),
        1 => Headline::new(Tone::Wait, format!("{name} is out of service.")),
        all => Headline::new(Tone::Wait, format!("{name} is out of service for {all} reasons."))
            .with_detail("It returns to service when the last one is released."),
    };
    for (entry_type, warning) in [
        (entry_types::LEGAL_HOLD, "It has a legal hold, so its data must be kept."),
        (entry_types::POWER_LOCK, "It has a power lock, so somebody may be working on it."),
    ] {
        if entries.iter().any(|entry| entry.entry_type == entry_type) {
            headline = headline.with_detail(warning);
        }
    }
    match entries.iter().any(|entry| is_releasable(entry, permissions)) {
        true => headline,
        false => headline.with_detail("You cannot release it."),
    }
}

/// Renders holds or planned windows. `when` is the title of the column with their times.
fn holds_table(
    viewer: &Viewer,
    entries: &[&MaintenanceEntry],
    when: &str,
    permissions: &HoldPermissions,
) -> Markup {
    html! {
        table.stacked {
            thead { tr { th { "Type" } th { "Reason" } th { "By" } th { (when) } th { "End" } } }
            tbody {
                @for entry in entries {
                    tr id=(format!("hold-{}", entry.uuid)) {
                        td data-label="Type" { (type_tag(&entry.entry_type)) }
                        td.reason data-label="Reason" {
                            (reason_and_details(entry))
                            @if is_amendable(viewer, entry, permissions) { (amend_form(viewer, entry)) }
                        }
                        td data-label="By" { (author(entry)) }
                        td data-label=(when) { (period(viewer.clock(), entry)) }
                        td.end data-label="End" { (release_cell(viewer, entry, permissions)) }
                    }
                }
            }
        }
    }
}

fn reason_and_details(entry: &MaintenanceEntry) -> Markup {
    // The column with the times stands for these.
    let is_shown =
        |key: &str| (key == "until" && entry.until().is_some()) || (key == "from" && entry.from().is_some());
    html! {
        @if let Some(reference) = entry.reference() {
            @let filter = HoldFilter { reference: reference.to_owned(), planned: entry.is_planned(), ..HoldFilter::default() };
            a href=(filter.url("")) { b { (user_text(reference)) } } " "
        }
        (reason(entry, whole_user_text))
        @for (key, value) in entry.extra.iter().filter(|(key, _)| !is_shown(key)) {
            p.quiet { (whole_user_text(&format!("{}: {}", key.replace('_', " "), display_value(value)))) }
        }
    }
}

/// Renders an entry's release button, or a hint if the user may not release it.
fn release_cell(viewer: &Viewer, entry: &MaintenanceEntry, permissions: &HoldPermissions) -> Markup {
    html! {
        @if entry.entry_type == entry_types::FAULT {
            span.quiet { "ends when the fault is over" }
        } @else if is_releasable(entry, permissions) {
            (release_form(viewer, entry))
        } @else if entry.scope == Scope::System {
            span.quiet { "only an operator releases it" }
        } @else {
            span.quiet { "only the owner or an operator releases it" }
        }
    }
}

/// Renders the release button. A power lock, a legal hold and another user's entry need a second step.
fn release_form(viewer: &Viewer, entry: &MaintenanceEntry) -> Markup {
    let hidden = html! {
        input type="hidden" name="hold" value=(entry.uuid);
        (version_field(entry)) (viewer.page_id_field())
    };
    let (action, label, button) = if entry.is_planned() {
        (FormAction::Cancel, "Cancel the window", "Cancel the window".to_owned())
    } else {
        (FormAction::Release, "Release", format!("Release the {}", type_name(&entry.entry_type)))
    };
    let warning = match entry.entry_type.as_str() {
        entry_types::LEGAL_HOLD => Some((LEGAL_HOLD_RELEASE, LEGAL_HOLD_QUESTION)),
        name if entry_types::locks_power(name) => {
            Some((POWER_LOCK_RELEASE, "How do you know that it is safe?"))
        }
        _ => None,
    };
    let is_foreign = needs_confirmation(entry, viewer);
    if warning.is_none() && !is_foreign {
        return html! { form method="post" { (hidden) (submit(action, "", label)) } };
    }
    let refused = viewer.refused_form(action, Some(&entry.uuid));
    let form = html! {
        form.stack method="post" {
            (hidden)
            @if let Some((warning, question)) = warning {
                p { (warning) }
                @if needs_note(entry, &viewer.name) {
                    @if entry_types::locks_power(&entry.entry_type) { p { (author(entry)) " may be working there." } }
                    (text_field(refused, "note", question, ""))
                }
            }
            @if is_foreign { (confirmation_box(&html! { "Yes, end it, although " b { (author(entry)) } " added it." })) }
            div.actions { (submit(action, "", &button)) }
        }
    };
    folded_form(&format!("release-{}", entry.uuid), label, refused, &form)
}

/// Formats a string without quotes, and any other value as JSON.
fn display_value(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn history_item(clock: PageTime, record: &HistoryRecord, references: &BTreeMap<String, String>) -> Markup {
    let text = record.event.as_deref().unwrap_or_default();
    let text =
        describe_entry_event(text, record.user.as_deref(), references).unwrap_or_else(|| sentence(text));
    html! {
        li {
            span.at { @if let Some(at) = &record.created_at { (clock.time_of_day(at)) } }
            span {
                (user_text(&text))
                @if let Some(user) = record.user_name.as_ref().or(record.user.as_ref()) { span.quiet { " · " (user_text(crate::audit_text::actor(user))) } }
            }
        }
    }
}

/// Rewrites a history event in plain language. Example input:
/// `Maintenance asserted: operator_hold (scope system, entry 5d…): new disk`.
///
/// Returns `None` if `event` does not have that form.
fn describe_entry_event(
    event: &str,
    user: Option<&str>,
    references: &BTreeMap<String, String>,
) -> Option<String> {
    let EntryEvent { action, entry_type, entry, reason } = EntryEvent::parse(event)?;
    let (verb, remark) = action.split_at(action.find(", ").unwrap_or(action.len()));
    let verb = event_verb(verb, entry_type, user);
    let reference = references.get(entry).map(|reference| format!(" ({reference})")).unwrap_or_default();
    Some(sentence(&format!("{} {verb}{remark}{reference}{reason}", type_name(entry_type))))
}

/// The parts of a history event about a maintenance entry.
struct EntryEvent<'a> {
    action: &'a str,
    entry_type: &'a str,
    /// The entry's UUID.
    entry: &'a str,
    /// The reason with its leading colon, or nothing.
    reason: &'a str,
}

impl<'a> EntryEvent<'a> {
    fn parse(event: &'a str) -> Option<Self> {
        let (head, rest) = event.strip_prefix("Maintenance ")?.split_once(" (scope ")?;
        let (action, entry_type) = head.rsplit_once(": ")?;
        let (ids, reason) = rest.split_once(')')?;
        Some(Self { action, entry_type, entry: ids.split_once(", entry ")?.1, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_entries_are_plain() {
        let references = BTreeMap::from([("5e".to_owned(), "CHG-1".to_owned())]);
        let plain = |event: &str| describe_entry_event(event, Some("conductor"), &references);
        assert_eq!(
            plain("Maintenance released: operator_hold (scope system, entry 5e): row C").as_deref(),
            Some("Hold released (CHG-1): row C.")
        );
        assert_eq!(
            plain("Maintenance asserted: hardware_failure (scope system, entry 5d): disk (3): bad")
                .as_deref(),
            Some("Hardware failure added: disk (3): bad.")
        );
        assert_eq!(
            plain("Maintenance released: operator_hold (scope owner, entry 5d)").as_deref(),
            Some("Hold released.")
        );
        assert_eq!(
            plain(
                "Maintenance cancelled with the note \"a: b\": scheduled_window (scope system, entry 5d): c"
            )
            .as_deref(),
            Some("Scheduled window cancelled with the note \"a: b\": c.")
        );
        assert_eq!(
            plain("Maintenance asserted, 40 s late: scheduled_window (scope system, entry 5d)").as_deref(),
            Some("Scheduled window began, 40 s late.")
        );
        for (user, text) in [(Some("conductor"), "ended"), (None, "ended"), (Some("anna"), "released")] {
            let event = "Maintenance released: scheduled_window (scope system, entry 5d)";
            assert_eq!(
                describe_entry_event(event, user, &references),
                Some(format!("Scheduled window {text}."))
            );
        }
        assert_eq!(plain("Node moved to provision state \"active\""), None);
    }
}
