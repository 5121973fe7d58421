//! The page for releasing several holds. It previews which nodes return to service, and why the others do
//! not.

use std::collections::BTreeMap;

use apelora_api::{MaintenanceEntry, PlacedMaintenanceEntries, PlacedMaintenanceEntry};
use apelora_maintenance::registry;
use maud::{Markup, html};

use crate::clock::PageTime;
use crate::form::{Form, FormAction, submit};
use crate::headline::Headline;
use crate::holds::{author, is_releasable, type_name, type_tag};
use crate::layout::{Section, Viewer};
use crate::member_state::{Tone, state};
use crate::text::{IN_LIST, count, node_address, short};

/// Maximum number of holds that are released at once.
const CHOSEN_MAX: usize = 200;

/// Returns the chosen holds that are still active and that the user may release.
///
/// `query` is the page's query string, with one `hold=UUID` per hold.
pub fn chosen<'a>(entries: &'a PlacedMaintenanceEntries, query: &str) -> Vec<&'a PlacedMaintenanceEntry> {
    let form = Form::parse(query.as_bytes());
    let is_chosen = |placed: &&PlacedMaintenanceEntry| form.all("hold").any(|uuid| uuid == placed.entry.uuid);
    let found = entries.maintenance.iter().filter(|placed| is_releasable(placed)).filter(is_chosen);
    found.take(CHOSEN_MAX).collect()
}

/// A node's holds, split into those selected for release and those that will remain.
#[derive(Default)]
struct NodeHolds<'a> {
    released: Vec<&'a MaintenanceEntry>,
    staying: Vec<&'a MaintenanceEntry>,
}

/// Renders the page for releasing several holds. `entries` are all holds that the user may see, and `query`
/// is the page's query string.
pub fn release(reader: &Viewer, entries: &PlacedMaintenanceEntries, query: &str) -> String {
    let chosen = chosen(entries, query);
    let mut nodes: BTreeMap<(&str, &str), NodeHolds<'_>> = BTreeMap::new();
    for placed in &entries.maintenance {
        let node = &placed.node;
        if !chosen.iter().any(|other| other.node.uuid == node.uuid) {
            continue;
        }
        let of_node = nodes.entry((node.name.as_deref().unwrap_or(&node.uuid), &node.uuid)).or_default();
        let is_released = chosen.iter().any(|other| other.entry.uuid == placed.entry.uuid);
        if is_released { &mut of_node.released } else { &mut of_node.staying }.push(&placed.entry);
    }
    let trail = html! { a href=(Section::Holds.address()) { "Holds" } " / Release" };
    let content = html! {
        (headline(&chosen, &nodes).show(Some(trail)))
        @if chosen.is_empty() {
            p { a href=(Section::Holds.address()) { "Choose others" } }
        } @else {
            section #chosen.card { (table(reader.clock(), &nodes)) }
            (form(reader, &chosen))
        }
    };
    reader.page(Some(Section::Holds), "Release holds", &content)
}

fn headline(chosen: &[&PlacedMaintenanceEntry], nodes: &BTreeMap<(&str, &str), NodeHolds<'_>>) -> Headline {
    if chosen.is_empty() {
        return Headline::new(Tone::Fine, "There is nothing to release.")
            .with("No hold was chosen, or somebody else has released them.");
    }
    let staying = nodes.values().filter(|of_node| !of_node.staying.is_empty()).count();
    let returning = nodes.len() - staying;
    let result = match (returning, staying) {
        (1, 0) => format!("{} node returns to service.", if chosen.len() == 1 { "Its" } else { "Their" }),
        (_, 0) => format!("All {returning} nodes return to service."),
        (0, 1) => format!("{} node stays out of service.", if chosen.len() == 1 { "Its" } else { "Their" }),
        (0, _) => format!("All {staying} nodes stay out of service."),
        (_, 1) => format!("{} to service, 1 stays out.", returns(returning)),
        _ => format!("{} to service, {staying} stay out.", returns(returning)),
    };
    Headline::new(Tone::Wait, format!("Release {}? {result}", count(chosen.len(), "hold")))
}

fn returns(nodes: usize) -> String {
    format!("{} return{}", count(nodes, "node"), if nodes == 1 { "s" } else { "" })
}

fn table(clock: PageTime, nodes: &BTreeMap<(&str, &str), NodeHolds<'_>>) -> Markup {
    html! {
        table.stacked {
            thead { tr { th { "Node" } th { "Released" } th { "Then" } } }
            tbody {
                @for ((name, uuid), of_node) in nodes {
                    tr id=(format!("node-{uuid}")) {
                        th scope="row" { a href=(node_address(uuid)) { (name) } }
                        td data-label="Released" { @for entry in &of_node.released { (line(clock, entry)) } }
                        td data-label="Then" {
                            @if of_node.staying.is_empty() {
                                (state(Tone::Fine, "returns to service"))
                            } @else {
                                (state(Tone::Wait, "stays out of service"))
                                @for entry in &of_node.staying { (line(clock, entry)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn line(clock: PageTime, entry: &MaintenanceEntry) -> Markup {
    html! {
        p {
            (type_tag(&entry.entry_type)) " " bdi { (short(entry.reason.as_deref().unwrap_or_default(), IN_LIST)) }
            span.quiet { " " (author(entry)) ", " (clock.age(&entry.asserted_at)) }
        }
    }
}

fn form(reader: &Viewer, chosen: &[&PlacedMaintenanceEntry]) -> Markup {
    let refused = reader.refused(FormAction::Release, None);
    let locks = chosen.iter().filter(|placed| registry::locks_power(&placed.entry.entry_type));
    let foreign = locks.clone().any(|placed| placed.entry.asserted_by.as_ref() != Some(&reader.name));
    let note = refused.map_or("", |form| form.get("note"));
    html! {
        section #release.card data-keep[refused.is_some()] {
            form.row method="post" {
                @if locks.count() > 0 {
                    p.whole {
                        "A " (type_name(registry::POWER_LOCK)) " is among them. Its server is then switched off if it does not answer."
                    }
                }
                label.wide {
                    @if foreign { "How do you know that nobody works there?" } @else { "Note for the history (optional)" }
                    input name="note" value=(note) autocomplete="off" required[foreign];
                }
                (submit(FormAction::Release, "main", &format!("Release {}", count(chosen.len(), "hold"))))
                a.button href=(Section::Holds.address()) { "Cancel" }
            }
        }
    }
}
