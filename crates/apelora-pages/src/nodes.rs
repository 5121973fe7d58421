//! The Nodes page: search all nodes, and add a hold to several at once.

use std::collections::{BTreeMap, BTreeSet};

use apelora_api::NodeEntry;
use apelora_maintenance::entry_types;
use maud::{Markup, html};
use serde::Deserialize;

use crate::add_holds::ADD_HOLD_URL;
use crate::form::Form;
use crate::headline::Headline;
use crate::hold_text::type_name;
use crate::layout::{Section, Viewer};
use crate::member_state::{Tone, badge};
use crate::node::Node;
use crate::text::{count, matches_search, node_url, query_string, user_text};

/// Maximum number of nodes per page.
const PAGE_SIZE: usize = 100;
/// The number of nodes fetched per API request, if the first did not fill the page of a search.
const SEARCH_BATCH_SIZE: usize = 1_000;
/// The fields that the page shows or searches.
const FIELDS: &str = "uuid,name,owner,lessee,provision_state,power_state,resource_class,description,maintenance,maintenance_reason";

/// A page of the node list of the Bare Metal API.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct NodeList {
    /// The nodes.
    pub nodes: Vec<Node>,
    /// The URL of the next page. `None` if this page is known to be the last.
    #[serde(default)]
    pub next: Option<String>,
}

/// The filters in the URL of the Nodes page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodesQuery {
    /// Search text, matched against the name, UUID, projects, state, resource class, description, reason and
    /// references.
    pub text: String,
    /// `true` selects nodes that are out of service, `false` nodes in service, and an empty string all nodes.
    pub maintenance: String,
    /// The UUID of the last node on the page before.
    pub marker: String,
    /// The references that contain the search text, by the UUID of their node.
    pub references: BTreeMap<String, BTreeSet<String>>,
}

impl NodesQuery {
    /// Parses the query string of the page's URL. Unknown arguments are ignored.
    pub fn parse(query: &str) -> Self {
        let form = Form::parse(query.as_bytes());
        let text = |name| form.get(name).to_owned();
        let maintenance = text("maintenance");
        let is_known = ["true", "false"].contains(&maintenance.as_str());
        Self {
            text: text("text"),
            maintenance: if is_known { maintenance } else { String::new() },
            marker: text("marker"),
            references: BTreeMap::new(),
        }
    }

    /// Makes the search find the nodes of those `holds` whose reference contains the text.
    pub fn add_references(&mut self, holds: &[NodeEntry]) {
        for NodeEntry { node, entry, .. } in holds {
            let reference = entry.reference().filter(|reference| entry_types::is_ticket(reference));
            if let Some(reference) =
                reference.filter(|reference| matches_search(&self.text, [reference].iter()))
            {
                self.references.entry(node.uuid.clone()).or_default().insert(reference.to_owned());
            }
        }
    }

    /// Returns the stored names of the entry types whose display name the search text may refer to.
    pub fn entry_types(&self) -> impl Iterator<Item = &'static str> {
        let words = self.text.split(':').next().unwrap_or_default();
        let names = entry_types::TYPES.iter().map(|entry_type| entry_type.name);
        names.filter(move |name| matches_search(words, [type_name(name)].iter()))
    }

    /// Returns the API URL that lists the nodes after `marker`, sorted by name.
    pub fn api_url(&self, marker: &str) -> String {
        let limit = if marker == self.marker { PAGE_SIZE + 1 } else { SEARCH_BATCH_SIZE }.to_string();
        let pairs = [
            ("fields", FIELDS),
            ("sort_key", "name"),
            ("include_children", "true"),
            ("limit", &limit),
            ("maintenance", &self.maintenance),
            ("marker", marker),
        ];
        format!("/v1/nodes?{}", query_string(&pairs))
    }

    /// Whether the node matches the search text.
    pub fn matches(&self, node: &Node) -> bool {
        let Node { uuid, name, owner, lessee, provision_state, resource_class, description, .. } = node;
        let fields =
            [name, owner, lessee, provision_state, resource_class, description, &node.maintenance_reason];
        self.references.contains_key(uuid)
            || matches_search(&self.text, fields.into_iter().flatten().chain([uuid, &display_reasons(node)]))
    }

    fn page_url(&self, marker: &str) -> String {
        let pairs = [("text", self.text.as_str()), ("maintenance", &self.maintenance), ("marker", marker)];
        format!("{}?{}", Section::Nodes.url(), query_string(&pairs))
    }
}

/// Renders the Nodes page.
///
/// `matching` lists the nodes to show. If they do not fit on one page, only the first page is shown, with a
/// "Next page" link. `may_add` says whether the user may add a hold to a node. `planned` are their planned windows.
pub fn nodes(
    viewer: &Viewer,
    matching: &[Node],
    planned: &[NodeEntry],
    filter: &NodesQuery,
    may_add: impl Fn(&Node) -> bool,
) -> String {
    let visible = &matching[..matching.len().min(PAGE_SIZE)];
    let selectable: Vec<bool> = visible.iter().map(may_add).collect();
    let has_checkboxes = selectable.contains(&true);
    let next_window = |node: &Node| {
        let own = planned.iter().filter(|window| window.node.uuid == node.uuid);
        own.filter_map(|window| window.entry.from()).min().map(|from| viewer.clock().date_and_time(from))
    };
    let table = table(visible, filter, next_window, has_checkboxes.then_some(&selectable[..]));
    let table = html! { section #nodes.card { (table) } };
    let content = html! {
        (headline(visible, is_page_full(matching), filter).render(None))
        (filter_form(filter))
        @if has_checkboxes {
            form #choose.cards action=(ADD_HOLD_URL) {
                div #buttons.actions.sticky {
                    label.tick.scripted { input #choose-all type="checkbox"; "Select all" }
                    button { "Add a hold to the chosen…" }
                }
                (table)
            }
        } @else if !visible.is_empty() { (table) }
        @if !filter.marker.is_empty() || is_page_full(matching) {
            p.actions {
                @if !filter.marker.is_empty() { a.button href=(filter.page_url("")) { "First page" } }
                @if let Some(last) = visible.last().filter(|_| is_page_full(matching)) {
                    a.button href=(filter.page_url(&last.uuid)) { "Next page" }
                }
            }
        }
    };
    viewer.page(Some(Section::Nodes), "Nodes", &content)
}

/// Whether `matching` has more nodes than fit on one page.
pub fn is_page_full(matching: &[Node]) -> bool {
    matching.len() > PAGE_SIZE
}

fn headline(visible: &[Node], has_more: bool, filter: &NodesQuery) -> Headline {
    let is_filtered = *filter != NodesQuery::default();
    let out_of_service = visible.iter().filter(|node| node.maintenance == Some(true)).count();
    let title = match (visible.len(), is_filtered) {
        (0, true) => "No node matches.".to_owned(),
        (0, false) => {
            return Headline::new(Tone::Wait, "There is no node yet.")
                .with_detail("`apelora node create` makes one.");
        }
        (number, _) if has_more => format!("The first {}.", count(number, "node")),
        (number, true) => format!("{} found.", count(number, "node")),
        (number, false) => format!("{}.", count(number, "node")),
    };
    let headline = Headline::new(Tone::Fine, title);
    match out_of_service {
        0 => headline,
        1 => headline.with_detail("1 of them is out of service."),
        _ => headline.with_detail(format!("{out_of_service} of them are out of service.")),
    }
}

fn filter_form(filter: &NodesQuery) -> Markup {
    html! {
        form #filter.card.row role="search" action=(Section::Nodes.url()) {
            label.wide { "Search" input type="search" name="text" value=(filter.text) placeholder="name, project, class, reason, reference"; }
            label { "Show"
                select name="maintenance" {
                    @for (value, text) in [("", "all nodes"), ("true", "out of service"), ("false", "in service")] {
                        option value=(value) selected[filter.maintenance == value] { (text) }
                    }
                }
            }
            button { "Show" }
        }
    }
}

/// Returns the node's maintenance reason, with entry types replaced by their display names.
fn display_reasons(node: &Node) -> String {
    let display = |reason: &str| {
        let (prefix, rest) = reason.split_at(reason.find(": ").unwrap_or(reason.len()));
        entry_types::find(prefix)
            .map_or_else(|| reason.to_owned(), |_| format!("{}{rest}", type_name(prefix)))
    };
    let all = node.maintenance_reason.as_deref().unwrap_or_default();
    all.split("; ").map(display).collect::<Vec<_>>().join("; ")
}

/// Renders a table of nodes. `selectable` says for each node whether it gets a checkbox.
fn table(
    nodes: &[Node],
    filter: &NodesQuery,
    next_window: impl Fn(&Node) -> Option<Markup>,
    selectable: Option<&[bool]>,
) -> Markup {
    html! {
        table.stacked {
            thead { tr {
                @if selectable.is_some() { th { span.unseen { "Choose" } } }
                th { "Node" } th { "Service" } th { "Reason" } th { "Owner" } th { "Lessee" } th { "State" }
            } }
            tbody {
                @for (i, node) in nodes.iter().enumerate() {
                    @let name = node.name.as_deref().unwrap_or(&node.uuid);
                    tr id=(format!("node-{}", node.uuid)) {
                        @if let Some(selectable) = selectable {
                            td.choice { @if selectable[i] { input type="checkbox" name="node" value=(node.uuid) aria-label=(name); } }
                        }
                        th scope="row" { a href=(node_url(&node.uuid)) { (name) } }
                        td data-label="Service" {
                            @if node.maintenance == Some(true) { (badge(Tone::Wait, "out of service")) } @else { (badge(Tone::Fine, "in service")) }
                            @if let Some(from) = next_window(node) { span.below { "window planned for " (from) } }
                        }
                        td.reason data-label="Reason" {
                            @for reference in filter.references.get(&node.uuid).into_iter().flatten() { b { (user_text(reference)) } " " }
                            @if node.maintenance_reason.is_some() { (user_text(&display_reasons(node))) }
                        }
                        td data-label="Owner" { (node.owner.as_deref().unwrap_or_default()) }
                        td data-label="Lessee" { (node.lessee.as_deref().unwrap_or_default()) }
                        td data-label="State" { (node.provision_state.as_deref().unwrap_or_default()) }
                    }
                }
            }
        }
    }
}
