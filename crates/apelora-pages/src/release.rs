//! The pages for releasing several holds, or cancelling several planned windows. Before and after, they show
//! which nodes return to service, and what holds the others.

use std::collections::{BTreeMap, BTreeSet};

use apelora_api::{MaintainedNode, MaintenanceEntry, NodeEntry};
use apelora_maintenance::entry_types;
use maud::{Markup, html};

use crate::bulk_report::{self, NodeReport};
use crate::form::{FormAction, TextField, submit};
use crate::headline::Headline;
use crate::hold_filter::HoldFilter;
use crate::hold_selection::{HoldSelection, ReviewedHold, SELECTED_MAX, is_releasable};
use crate::hold_text::{
    LEGAL_HOLD_QUESTION, LEGAL_HOLD_RELEASE, POWER_LOCK_RELEASE, author, needs_note, summary,
};
use crate::layout::{Section, Viewer};
use crate::member_state::{Tone, badge};
use crate::review::{confirmation_box, needs_confirmation};
use crate::text::{count, node_link, node_name};
use crate::time_format::PageTime;

/// If more nodes share a row, their names are folded away.
const NAMED_MAX: usize = 5;

/// The responses that the release pages show.
#[derive(Clone, Copy, Debug)]
pub struct ReleasePage<'a> {
    /// The filter of the Holds page on which the user chose.
    pub filter: &'a HoldFilter,
    /// What the user chose.
    pub selection: &'a HoldSelection,
    /// The holds or planned windows that match the filter.
    pub matching: &'a [NodeEntry],
    /// All holds that the user may see.
    pub active: &'a [NodeEntry],
    /// The report of the previous attempt, if all of it was refused.
    pub refused: &'a [NodeReport],
}

/// Nodes that lose the same holds and keep the same holds.
struct Row<'a> {
    nodes: Vec<&'a MaintainedNode>,
    released: Vec<&'a MaintenanceEntry>,
    staying: Vec<&'a MaintenanceEntry>,
}

/// Renders the page that asks before anything is released or cancelled.
pub fn release(viewer: &Viewer, page: &ReleasePage<'_>) -> String {
    let selected = page.selection.among(page.matching);
    let ending: Vec<_> = selected.iter().map(|placed| (&placed.node, &placed.entry)).collect();
    let rows = rows(viewer, page.filter, &ending, page.active);
    let is_planned = page.filter.planned;
    let mut headline = match (selected.len(), is_planned) {
        (0, true) => Headline::new(Tone::Fine, "There is nothing to cancel.")
            .with_detail("No window was chosen, or the chosen ones have begun or were cancelled."),
        (0, false) => Headline::new(Tone::Fine, "There is nothing to release.")
            .with_detail("No hold was chosen, or somebody else has released them."),
        (number, true) => Headline::new(Tone::Wait, format!("Cancel {}?", count(number, "planned window"))),
        (number, false) => Headline::new(
            Tone::Wait,
            format!("Release {}? {}", count(number, "hold"), forecast(number, &rows)),
        ),
    };
    let (allowed, forbidden): (Vec<_>, Vec<_>) =
        page.selection.chosen(page.matching).partition(|placed| is_releasable(placed));
    if !forbidden.is_empty() {
        headline =
            headline.with_detail(format!("Left out, because you cannot end them: {}.", forbidden.len()));
    }
    if allowed.len() > SELECTED_MAX {
        headline = headline
            .with_detail(format!("These are the oldest of {}. Repeat it for the others.", allowed.len()));
    }
    let content = html! {
        (bulk_report::table(viewer.clock(), page.refused))
        @if selected.is_empty() {
            p { a href=(page.filter.url("")) { "Choose others" } }
        } @else {
            (form(viewer, page.filter, &selected, count_nodes(&rows).0))
            @let what = if is_planned { "Window" } else { "Released" };
            (table(viewer.clock(), &rows, is_planned, [what, "returns to service", "stays out of service"]))
        }
    };
    render(viewer, page.filter, &headline, &content, false)
}

/// Renders the result. `active` has the holds of the changed nodes after the release, if they could be read.
pub fn released(
    viewer: &Viewer,
    filter: &HoldFilter,
    report: &[NodeReport],
    active: Option<&[NodeEntry]>,
) -> String {
    let is_planned = filter.planned;
    let changed = report.iter().filter(|it| it.outcome.is_success());
    let ended: Vec<_> = changed.filter_map(|it| Some((&it.node, it.hold.as_ref()?))).collect();
    let rows = active.map(|active| rows(viewer, filter, &ended, active)).unwrap_or_default();
    let (returned, held) = count_nodes(&rows);
    let (verb, noun) = if is_planned { ("Cancelled", "planned window") } else { ("Released", "hold") };
    let failures = bulk_report::failures(report);
    let mut title = match &failures {
        None => format!("{verb} {}.", count(ended.len(), noun)),
        Some(failures) => format!("{verb} {} of {}. {failures}", ended.len(), count(report.len(), noun)),
    };
    if returned > 0 && !is_planned {
        title.push_str(&format!(" {} returned to service.", count(returned, "node")));
    }
    if held > 0 {
        title.push_str(&format!(" {} stayed out of service.", count(held, "node")));
    }
    let tone = match held {
        _ if failures.is_some() => Tone::Wrong,
        0 => Tone::Fine,
        _ => Tone::Wait,
    };
    let without_row = report.iter().filter(|it| rows.is_empty() || !it.outcome.is_success());
    let content = html! {
        p { a href=(filter.cleared().url("")) { @if is_planned { "All planned windows" } @else { "All holds" } } }
        (bulk_report::table(viewer.clock(), without_row))
        @if !rows.is_empty() {
            @let what = if is_planned { "Cancelled" } else { "Released" };
            (table(viewer.clock(), &rows, is_planned, [what, "returned to service", "stayed out of service"]))
        }
    };
    render(viewer, filter, &Headline::new(tone, title), &content, true)
}

fn render(
    viewer: &Viewer,
    filter: &HoldFilter,
    headline: &Headline,
    content: &Markup,
    is_result: bool,
) -> String {
    let (verb, title) =
        if filter.planned { ("Cancel", "Cancel windows") } else { ("Release", "Release holds") };
    let breadcrumbs = html! { a href=(filter.url("")) { "Holds" } " / " (verb) };
    viewer.page(Some(Section::Holds), title, &headline.render_step(breadcrumbs, content, is_result))
}

/// Returns the rows, with those first that need a look: holds that need a note, then nodes that stay held.
fn rows<'a>(
    viewer: &Viewer,
    filter: &HoldFilter,
    ending: &[(&'a MaintainedNode, &'a MaintenanceEntry)],
    active: &'a [NodeEntry],
) -> Vec<Row<'a>> {
    let mut by_node: BTreeMap<_, Row<'a>> = BTreeMap::new();
    for &(node, entry) in ending {
        let empty = || Row { nodes: vec![node], released: Vec::new(), staying: Vec::new() };
        by_node.entry((node_name(node), &node.uuid)).or_insert_with(empty).released.push(entry);
    }
    let released: BTreeSet<_> = ending.iter().map(|(_, entry)| &entry.uuid).collect();
    // Cancelling a window changes nothing about a node's service.
    for NodeEntry { node, entry, .. } in active.iter().filter(|_| !filter.planned) {
        if let Some(row) = by_node.get_mut(&(node_name(node), &node.uuid))
            && !released.contains(&entry.uuid)
        {
            row.staying.push(entry);
        }
    }
    let mut merged: BTreeMap<_, Row<'a>> = BTreeMap::new();
    for row in by_node.into_values() {
        let words = |entries: &[&'a MaintenanceEntry]| {
            let words = entries.iter().copied().map(|entry| {
                let times = (entry.from(), entry.until());
                (&entry.entry_type, entry.reference(), &entry.reason, &entry.asserted_by, times)
            });
            words.collect::<Vec<_>>()
        };
        let key = (words(&row.released), words(&row.staying));
        merged.entry(key).and_modify(|same| same.nodes.extend(&row.nodes)).or_insert(row);
    }
    let mut rows: Vec<_> = merged.into_values().collect();
    rows.sort_by_key(|row| {
        let is_plain = !row.released.iter().any(|entry| needs_note(entry, &viewer.name));
        (is_plain, row.staying.is_empty(), row.nodes.first().copied().map(node_name))
    });
    rows
}

/// Counts the nodes that are in service after the release, and those that are not.
fn count_nodes(rows: &[Row<'_>]) -> (usize, usize) {
    let nodes = |is_free: bool| {
        rows.iter().filter(|row| row.staying.is_empty() == is_free).map(|row| row.nodes.len()).sum()
    };
    (nodes(true), nodes(false))
}

fn forecast(holds: usize, rows: &[Row<'_>]) -> String {
    let (returning, staying) = count_nodes(rows);
    let whose = if holds == 1 { "Its" } else { "Their" };
    let clause = format!("{} return{}", count(returning, "node"), if returning == 1 { "s" } else { "" });
    match (returning, staying) {
        (1, 0) => format!("{whose} node returns to service."),
        (_, 0) => format!("All {returning} nodes return to service."),
        (0, 1) => format!("{whose} node stays out of service."),
        (0, _) => format!("All {staying} nodes stay out of service."),
        (_, 1) => format!("{clause} to service, 1 stays out."),
        _ => format!("{clause} to service, {staying} stay out."),
    }
}

/// Renders the table. The words are the title of the column with the holds, and the two results for a node.
fn table(clock: PageTime, rows: &[Row<'_>], is_planned: bool, [what, free, held]: [&str; 3]) -> Markup {
    html! {
        section #chosen.card {
            table.stacked.release {
                thead { tr { th { "Nodes" } th { (what) } @if !is_planned { th { "Then" } } } }
                tbody {
                    @for row in rows {
                        tr {
                            th scope="row" { (node_names(&row.nodes)) }
                            td data-label=(what) { @for entry in &row.released { (summary(clock, entry)) } }
                            @if !is_planned {
                                td data-label="Then" {
                                    @if row.staying.is_empty() { (badge(Tone::Fine, free)) } @else { (badge(Tone::Wait, held)) }
                                    @for entry in &row.staying { (summary(clock, entry)) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn node_names(nodes: &[&MaintainedNode]) -> Markup {
    let links = html! { @for (i, node) in nodes.iter().enumerate() { @if i > 0 { ", " } (node_link(node)) } };
    html! {
        @if nodes.len() > NAMED_MAX { details { summary { (count(nodes.len(), "node")) } (links) } } @else { (links) }
    }
}

/// Renders the form. It has the number of `returning` nodes, so that `live.js` notices an outdated forecast.
fn form(viewer: &Viewer, filter: &HoldFilter, selected: &[&NodeEntry], returning: usize) -> Markup {
    let (action, button) = if filter.planned {
        (FormAction::Cancel, format!("Cancel {}", count(selected.len(), "window")))
    } else {
        (FormAction::Release, format!("Release {}", count(selected.len(), "hold")))
    };
    let refused = viewer.refused_form(action, None);
    let entries = || selected.iter().map(|placed| &placed.entry);
    let locks = entries().filter(|entry| entry_types::locks_power(&entry.entry_type)).count();
    let legal = entries().filter(|entry| entry.entry_type == entry_types::LEGAL_HOLD).count();
    let has_foreign_lock =
        entries().any(|entry| entry_types::locks_power(&entry.entry_type) && needs_note(entry, &viewer.name));
    let questions =
        [(legal > 0, LEGAL_HOLD_QUESTION), (has_foreign_lock, "How do you know that nobody works there?")];
    let questions: Vec<_> =
        questions.into_iter().filter_map(|(is_asked, text)| is_asked.then_some(text)).collect();
    let foreign: Vec<_> = entries().filter(|entry| needs_confirmation(entry, viewer)).collect();
    let authors: BTreeMap<_, _> = foreign.iter().map(|entry| (&entry.asserted_by, author(entry))).collect();
    let confirmation = html! {
        "Yes, end " (count(foreign.len(), if filter.planned { "window" } else { "hold" })) " that I did not add, by "
        @for (i, author) in authors.values().enumerate() { @if i > 0 { ", " } b { (author) } } "."
    };
    let label = if questions.is_empty() { "Note for the history (optional)" } else { &questions.join(" ") };
    let note = TextField { name: "note", label, is_optional: questions.is_empty(), ..TextField::default() };
    html! {
        section #release.card.grave[!questions.is_empty()] {
            form.row method="post" {
                input type="hidden" name="shown" value=(ReviewedHold::field(selected));
                input type="hidden" name="returning" value=(returning);
                (viewer.page_id_field())
                @for (number, noun, effect) in [(legal, "legal hold", LEGAL_HOLD_RELEASE), (locks, "power lock", POWER_LOCK_RELEASE)] {
                    @if number > 0 { p.whole { b { "This ends " (count(number, noun)) "." } " " (effect) } }
                }
                @if !foreign.is_empty() { (confirmation_box(&confirmation)) }
                (note.render(refused))
                (submit(action, "main", &button))
                a.button href=(filter.url("")) { "Back" }
            }
        }
    }
}
