//! The page for releasing several holds. It previews which nodes return to service, and why the others do
//! not.

use std::collections::BTreeMap;

use apelora_api::{MaintenanceEntry, NodeEntry, NodeEntryPage};
use apelora_maintenance::entry_types;
use maud::{Markup, html};

use crate::form::{Form, FormAction, submit};
use crate::headline::Headline;
use crate::holds::{author, is_releasable, type_name, type_tag};
use crate::layout::{Section, Viewer};
use crate::member_state::{Tone, badge};
use crate::text::{count, node_url, user_text};
use crate::time_format::PageTime;

/// Maximum number of holds that one form submission can release.
const SELECTED_MAX: usize = 200;

/// Returns the chosen holds that are still active and that the user may release.
///
/// `query` is the page's query string, with one `hold=UUID` per hold.
pub fn selected_holds<'a>(entries: &'a NodeEntryPage, query: &str) -> Vec<&'a NodeEntry> {
    let form = Form::parse(query.as_bytes());
    let is_selected = |placed: &&NodeEntry| form.get_all("hold").any(|uuid| uuid == placed.entry.uuid);
    let matching = entries.maintenance.iter().filter(|placed| is_releasable(placed)).filter(is_selected);
    matching.take(SELECTED_MAX).collect()
}

/// A node's holds, split into those selected for release and those that will remain.
#[derive(Default)]
struct NodeHolds<'a> {
    released: Vec<&'a MaintenanceEntry>,
    staying: Vec<&'a MaintenanceEntry>,
}

/// Renders the page for releasing several holds. `entries` are all holds that the user may see, and `query`
/// is the page's query string.
pub fn release(viewer: &Viewer, entries: &NodeEntryPage, query: &str) -> String {
    let selected = selected_holds(entries, query);
    let mut nodes: BTreeMap<(&str, &str), NodeHolds<'_>> = BTreeMap::new();
    for placed in &entries.maintenance {
        let node = &placed.node;
        if !selected.iter().any(|other| other.node.uuid == node.uuid) {
            continue;
        }
        let holds = nodes.entry((node.name.as_deref().unwrap_or(&node.uuid), &node.uuid)).or_default();
        let is_released = selected.iter().any(|other| other.entry.uuid == placed.entry.uuid);
        if is_released { &mut holds.released } else { &mut holds.staying }.push(&placed.entry);
    }
    let breadcrumbs = html! { a href=(Section::Holds.url()) { "Holds" } " / Release" };
    let content = html! {
        (headline(&selected, &nodes).render(Some(breadcrumbs)))
        @if selected.is_empty() {
            p { a href=(Section::Holds.url()) { "Choose others" } }
        } @else {
            section #chosen.card { (table(viewer.clock(), &nodes)) }
            (release_form(viewer, &selected))
        }
    };
    viewer.page(Some(Section::Holds), "Release holds", &content)
}

fn headline(selected: &[&NodeEntry], nodes: &BTreeMap<(&str, &str), NodeHolds<'_>>) -> Headline {
    if selected.is_empty() {
        return Headline::new(Tone::Fine, "There is nothing to release.")
            .with_detail("No hold was chosen, or somebody else has released them.");
    }
    let staying = nodes.values().filter(|holds| !holds.staying.is_empty()).count();
    let returning = nodes.len() - staying;
    let result = match (returning, staying) {
        (1, 0) => format!("{} node returns to service.", if selected.len() == 1 { "Its" } else { "Their" }),
        (_, 0) => format!("All {returning} nodes return to service."),
        (0, 1) => format!("{} node stays out of service.", if selected.len() == 1 { "Its" } else { "Their" }),
        (0, _) => format!("All {staying} nodes stay out of service."),
        (_, 1) => format!("{} to service, 1 stays out.", returning_clause(returning)),
        _ => format!("{} to service, {staying} stay out.", returning_clause(returning)),
    };
    Headline::new(Tone::Wait, format!("Release {}? {result}", count(selected.len(), "hold")))
}

fn returning_clause(nodes: usize) -> String {
    format!("{} return{}", count(nodes, "node"), if nodes == 1 { "s" } else { "" })
}

fn table(clock: PageTime, nodes: &BTreeMap<(&str, &str), NodeHolds<'_>>) -> Markup {
    html! {
        table.stacked {
            thead { tr { th { "Node" } th { "Released" } th { "Then" } } }
            tbody {
                @for ((name, uuid), holds) in nodes {
                    tr id=(format!("node-{uuid}")) {
                        th scope="row" { a href=(node_url(uuid)) { (name) } }
                        td data-label="Released" { @for entry in &holds.released { (hold_summary(clock, entry)) } }
                        td data-label="Then" {
                            @if holds.staying.is_empty() {
                                (badge(Tone::Fine, "returns to service"))
                            } @else {
                                (badge(Tone::Wait, "stays out of service"))
                                @for entry in &holds.staying { (hold_summary(clock, entry)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn hold_summary(clock: PageTime, entry: &MaintenanceEntry) -> Markup {
    html! {
        p {
            (type_tag(&entry.entry_type)) " " (user_text(entry.reason.as_deref().unwrap_or_default()))
            span.quiet { " · " (author(entry)) ", " (clock.age(&entry.asserted_at)) }
        }
    }
}

fn release_form(viewer: &Viewer, selected: &[&NodeEntry]) -> Markup {
    let refused = viewer.refused_form(FormAction::Release, None);
    let locks = selected.iter().filter(|placed| entry_types::locks_power(&placed.entry.entry_type));
    let has_foreign_lock =
        locks.clone().any(|placed| placed.entry.asserted_by.as_ref() != Some(&viewer.name));
    let note = refused.map_or("", |form| form.get("note"));
    html! {
        section #release.card data-keep[refused.is_some()] {
            form.row method="post" {
                @if locks.count() > 0 {
                    p.whole {
                        "A " (type_name(entry_types::POWER_LOCK)) " is among them. Its server is then switched off if it does not answer."
                    }
                }
                label.wide {
                    @if has_foreign_lock { "How do you know that nobody works there?" } @else { "Note for the history (optional)" }
                    input name="note" value=(note) autocomplete="off" required[has_foreign_lock];
                }
                (submit(FormAction::Release, "main", &format!("Release {}", count(selected.len(), "hold"))))
                a.button href=(Section::Holds.url()) { "Cancel" }
            }
        }
    }
}
