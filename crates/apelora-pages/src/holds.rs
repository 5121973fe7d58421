//! The Holds page: the maintenance entries of all nodes.

use apelora_api::{MaintenanceEntry, NodeEntry, NodeEntryPage};
use apelora_maintenance::{Scope, entry_types};
use maud::{Markup, html};
use std::collections::BTreeSet;

use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::member_state::Tone;
use crate::text::{LIST_TEXT_MAX, count, matches_search, node_url, truncate, user_name, user_text};
use crate::time_format::PageTime;

/// Maximum number of rows shown. Users must filter to see the rest.
const MAX_ROWS: usize = 200;
/// The choices for the minimum-age filter, in days.
const AGE_CHOICES: [i64; 4] = [1, 10, 30, 90];

/// The page that releases the chosen holds.
const RELEASE_URL: &str = "/ui/holds/release";

/// The filters in the URL of the Holds page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HoldFilter {
    /// Search text, matched against the node, reason, user, projects and extra data.
    pub text: String,
    /// The type of maintenance entry to show. An empty string shows all types.
    pub entry_type: String,
    /// Shows only the holds that the given user created.
    pub user: String,
    /// The minimum age in days.
    pub days: Option<i64>,
}

impl HoldFilter {
    /// Parses the query string of the page's URL. Unknown arguments are ignored.
    pub fn parse(query: &str) -> Self {
        let mut filter = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let value = value.trim();
            match name.as_ref() {
                "text" => filter.text = value.to_owned(),
                "type" => filter.entry_type = value.to_owned(),
                "user" => filter.user = value.to_owned(),
                "days" => filter.days = value.parse().ok(),
                _ => {}
            }
        }
        filter
    }

    fn matches(&self, clock: PageTime, placed: &NodeEntry) -> bool {
        let NodeEntry { node, entry, .. } = placed;
        let is_old = |days| clock.days_since(&entry.asserted_at).is_none_or(|age| age >= days);
        let node_fields = [&node.name, &node.owner, &node.lessee].into_iter().flatten().chain([&node.uuid]);
        let entry_fields =
            [&entry.reason, &entry.asserted_by, &entry.asserted_by_project].into_iter().flatten();
        let fields =
            node_fields.chain(entry_fields).cloned().chain(entry.extra.values().map(ToString::to_string));
        (self.entry_type.is_empty() || self.entry_type == entry.entry_type)
            && (self.user.is_empty() || entry.asserted_by.as_ref() == Some(&self.user))
            && self.days.is_none_or(is_old)
            && matches_search(&self.text, fields)
    }
}

/// Renders the Holds page. `entries` contains only the oldest holds if the API truncated the list.
pub fn holds(viewer: &Viewer, entries: &NodeEntryPage, filter: &HoldFilter) -> String {
    let clock = viewer.clock();
    // The API returns the oldest first. People look for the newest.
    let matching: Vec<_> =
        entries.maintenance.iter().rev().filter(|placed| filter.matches(clock, placed)).collect();
    let (stale, others): (Vec<_>, Vec<_>) =
        matching.iter().take(MAX_ROWS).copied().partition(|placed| placed.stale);
    let content = html! {
        (headline(entries).render(None))
        (filter_form(viewer, filter))
        @if matching.is_empty() && *filter != HoldFilter::default() {
            p { "No hold matches. " a href=(Section::Holds.url()) { "Show all" } }
        }
        @if !stale.is_empty() {
            section #stale.card {
                h2 { "Without an owner " span.quiet { (stale.len()) } }
                p.quiet { "Their project neither owns nor leases the node any more. Only an operator can release them." }
                (selectable_table(clock, &stale))
            }
        }
        @if !others.is_empty() {
            section #others.card {
                h2 { @if stale.is_empty() { "Holds" } @else { "Others" } " " span.quiet { (others.len()) } }
                (selectable_table(clock, &others))
            }
        }
        @if entries.next.is_some() {
            p { "There are too many holds for this page. Only the oldest " (entries.maintenance.len()) " were searched." }
        }
        @if matching.len() > MAX_ROWS {
            p { "These are the newest " (MAX_ROWS) " of " (matching.len()) " that were found. Search to find the others." }
        }
    };
    viewer.page(Some(Section::Holds), "Holds", &content)
}

fn headline(entries: &NodeEntryPage) -> Headline {
    let nodes: BTreeSet<_> = entries.maintenance.iter().map(|placed| &placed.node.uuid).collect();
    let stale = entries.maintenance.iter().filter(|placed| placed.stale).count();
    let at_least = if entries.next.is_some() { "At least " } else { "" };
    let out_of_service = match nodes.len() {
        0 => return Headline::new(Tone::Fine, "All nodes are in service."),
        1 => format!("{at_least}1 node is out of service."),
        nodes => format!("{at_least}{nodes} nodes are out of service."),
    };
    match stale {
        0 => Headline::new(Tone::Fine, out_of_service)
            .with_detail("A node returns to service when its last hold is released."),
        1 => Headline::new(Tone::Wait, format!("{out_of_service} 1 hold has no owner any more.")),
        stale => Headline::new(Tone::Wait, format!("{out_of_service} {stale} holds have no owner any more.")),
    }
}

fn filter_form(viewer: &Viewer, filter: &HoldFilter) -> Markup {
    html! {
        form #filter.card.row role="search" action=(Section::Holds.url()) {
            label.wide { "Search" input type="search" name="text" value=(filter.text) placeholder="node, reason, ticket, person"; }
            label { "Type"
                select name="type" {
                    option value="" { "all types" }
                    @for entry_type in entry_types::TYPES {
                        option value=(entry_type.name) selected[filter.entry_type == entry_type.name] { (type_name(entry_type.name)) }
                    }
                }
            }
            label { "Held by"
                select name="user" {
                    option value="" { "anybody" }
                    @if !viewer.name.is_empty() {
                        option value=(viewer.name) selected[filter.user == viewer.name] { "me" }
                    }
                    @if !filter.user.is_empty() && filter.user != viewer.name {
                        option value=(filter.user) selected { (filter.user) }
                    }
                }
            }
            label { "Older than"
                select name="days" {
                    option value="" { "any age" }
                    @for days in AGE_CHOICES {
                        option value=(days) selected[filter.days == Some(days)] { (count(usize::try_from(days).unwrap_or_default(), "day")) }
                    }
                }
            }
            button { "Show" }
        }
    }
}

/// Whether the page offers to release the hold. Fault entries are excluded: Apelora releases them itself.
pub(crate) fn is_releasable(placed: &NodeEntry) -> bool {
    placed.releasable && placed.entry.entry_type != entry_types::FAULT
}

/// Renders a table of holds in which the user can select the ones they may release.
fn selectable_table(clock: PageTime, rows: &[&NodeEntry]) -> Markup {
    let releasable = rows.iter().any(|placed| is_releasable(placed));
    html! {
        @if releasable {
            form action=(RELEASE_URL) {
                (table(clock, rows, true))
                div.actions {
                    button { "Release the chosen…" }
                    span.quiet { "First you see which nodes stay out of service, and why." }
                }
            }
        } @else { (table(clock, rows, false)) }
    }
}

fn table(clock: PageTime, rows: &[&NodeEntry], has_checkboxes: bool) -> Markup {
    html! {
        table.stacked {
            thead { tr { @if has_checkboxes { th { span.unseen { "Choose" } } } th { "Node" } th { "Type" } th { "Reason" } th { "By" } th { "For" } } }
            tbody {
                @for placed in rows {
                    @let NodeEntry { node, entry, .. } = placed;
                    @let name = node.name.as_deref().unwrap_or(&node.uuid);
                    tr id=(format!("hold-{}", entry.uuid)) {
                        @if has_checkboxes {
                            td.choice {
                                @if is_releasable(placed) {
                                    input type="checkbox" name="hold" value=(entry.uuid)
                                        aria-label=(format!("{name}: {}", type_name(&entry.entry_type)));
                                }
                            }
                        }
                        th scope="row" { a href=(node_url(&node.uuid)) { (name) } }
                        td data-label="Type" { (type_tag(&entry.entry_type)) }
                        td.reason data-label="Reason" { (truncate(entry.reason.as_deref().unwrap_or_default(), LIST_TEXT_MAX)) }
                        td data-label="By" { (author(entry)) }
                        td data-label="For" { (clock.age(&entry.asserted_at)) }
                    }
                }
            }
        }
    }
}

/// Returns the display name of an entry type.
pub(crate) fn type_name(entry_type: &str) -> String {
    match entry_type {
        entry_types::OPERATOR_HOLD => "hold".to_owned(),
        entry_types::LEGACY => "maintenance flag".to_owned(),
        other => other.replace('_', " "),
    }
}

/// Shows an entry type in its colour.
pub(crate) fn type_tag(entry_type: &str) -> Markup {
    let tone = match entry_type {
        entry_types::FAULT | entry_types::HARDWARE_FAILURE => Tone::Wrong,
        _ => Tone::Wait,
    };
    html! { span.tag.(tone.class()) { (type_name(entry_type)) } }
}

/// Shows who created a maintenance entry.
///
/// If the API hides the name from this viewer, shows the author's role instead, such as "an operator".
pub(crate) fn author(entry: &MaintenanceEntry) -> Markup {
    let scope = entry.scope.known();
    html! {
        @match (&entry.asserted_by, scope) {
            _ if entry.entry_type == entry_types::FAULT => span.quiet { "Apelora" },
            (Some(user), scope) => {
                (user_text(user_name(user)))
                @if let Some(scope @ (Scope::Owner | Scope::Lessee)) = scope { " " span.tag { (scope) } }
            }
            (None, Some(Scope::System)) => span.quiet { "an operator" },
            (None, Some(Scope::Owner)) => span.quiet { "the owner" },
            (None, _) => span.quiet { "somebody else" },
        }
    }
}
