//! The pages before and after a hold is added to several nodes.

use apelora_api::MaintainedNode;
use apelora_maintenance::entry_types::{self, SCHEDULED_WINDOW};
use maud::{Markup, html};

use crate::bulk_report::{self, NodeReport, Outcome};
use crate::form::{Form, FormAction, submit};
use crate::headline::Headline;
use crate::hold_clash::is_changeable;
use crate::hold_filter::HoldFilter;
use crate::hold_form::{add_form, replacement_box};
use crate::layout::{Section, Viewer};
use crate::member_state::Tone;
use crate::text::{count, join, node_name, query_string, user_text};

/// The page that adds a hold to the chosen nodes.
pub(crate) const ADD_HOLD_URL: &str = "/ui/holds/add";

/// The nodes in the URL of the page that adds a hold.
#[derive(Clone, Debug, Default)]
pub struct ChosenNodes {
    /// The nodes that exist.
    pub found: Vec<MaintainedNode>,
    /// The names and UUIDs of no node that the user may see.
    pub missing: Vec<String>,
    /// Whether the user may add a hold to any of the nodes.
    pub may_add: bool,
}

/// Returns the node `uuid` with the name that the page of `form` showed. The node may have been deleted since.
pub fn reviewed_node(form: &Form, uuid: &str) -> MaintainedNode {
    let name = form.get_all(&name_field(uuid)).next().map(str::to_owned);
    MaintainedNode { uuid: uuid.to_owned(), name, owner: None, lessee: None }
}

fn name_field(uuid: &str) -> String {
    format!("name-{uuid}")
}

/// Renders the form that asks for the node that gets a new hold.
pub(crate) fn node_form(typed: &str) -> Markup {
    html! {
        form.card.row action=(ADD_HOLD_URL) {
            label.wide { "Name or UUID of the node" input name="node" value=(typed) required; }
            button.main { "Next…" }
            a.button href=(Section::Nodes.url()) { "Choose from the list" }
        }
    }
}

/// Renders the page that asks for the hold.
pub fn add_holds(viewer: &Viewer, chosen: &ChosenNodes) -> String {
    let names: Vec<_> = chosen.found.iter().map(node_name).collect();
    let headline = match names.len() {
        0 if chosen.missing.is_empty() => Headline::new(Tone::Wait, "No node was chosen."),
        0 => Headline::new(Tone::Wrong, "There is no such node."),
        _ if !chosen.may_add => {
            Headline::new(Tone::Wrong, format!("You may not add a hold to {}.", join(&names)))
        }
        1 => Headline::new(Tone::Wait, format!("Take {} out of service?", names[0])),
        number => Headline::new(Tone::Wait, format!("Take {number} nodes out of service?"))
            .with_detail(join(&names)),
    };
    let headline = headline.with_rest(html! {
        @if !chosen.missing.is_empty() {
            p { "Not found: " @for (i, name) in chosen.missing.iter().enumerate() { @if i > 0 { ", " } b { (user_text(name)) } } "." }
        }
    });
    let content = html! {
        @if names.is_empty() {
            (node_form(chosen.missing.first().map_or("", String::as_str)))
        } @else if chosen.may_add {
            section #add.card { (form(viewer, &Vec::from_iter(&chosen.found), &html! {})) }
        }
    };
    render(viewer, &headline, &content, false)
}

/// Renders the result, with the form again for the nodes that may still get the hold.
pub fn added_holds(viewer: &Viewer, report: &[NodeReport]) -> String {
    let planned = viewer.form.get("type") == SCHEDULED_WINDOW;
    let what = if planned { "window" } else { "hold" };
    let done = report.iter().filter(|it| it.outcome.is_success()).count();
    let headline = match bulk_report::failures(report) {
        None => Headline::new(Tone::Fine, format!("{} got the {what}.", count(done, "node"))),
        Some(failures) => Headline::new(
            Tone::Wrong,
            format!("{done} of {} got the {what}. {failures}", count(report.len(), "node")),
        ),
    };
    let is_open = |it: &&NodeReport| !it.outcome.is_success() && !matches!(it.outcome, Outcome::Missing(_));
    let open: Vec<_> = report.iter().filter(is_open).map(|it| &it.node).collect();
    let clashes = report.iter().filter(is_open).filter_map(|it| it.hold.as_ref());
    let replaceable: Vec<_> = clashes.filter(|entry| is_changeable(entry)).collect();
    let question = replacement_box(
        &replaceable,
        &html! { "Replace the reason and the times of my " (count(replaceable.len(), what)) " above." },
    );
    let content = html! {
        p.actions {
            a href=(Section::Holds.url()) { "All holds" }
            @if planned { a href=(HoldFilter { planned, ..HoldFilter::default() }.url("")) { "All planned windows" } }
        }
        (bulk_report::table(viewer.clock(), report))
        @if !open.is_empty() {
            section #add.card {
                h2 { "Try again for " (user_text(&join(&Vec::from_iter(open.iter().copied().map(node_name))))) }
                (form(viewer, &open, &question))
            }
        }
    };
    render(viewer, &headline, &content, true)
}

/// Renders the form. It names the nodes by UUID, so that a renaming cannot make it act on another one.
fn form(viewer: &Viewer, nodes: &[&MaintainedNode], question: &Markup) -> Markup {
    let types: Vec<_> = entry_types::assertable()
        .filter(|entry_type| viewer.is_operator || !entry_type.system_only)
        .map(|entry_type| entry_type.name)
        .collect();
    let uuids: Vec<_> = nodes.iter().map(|node| ("node", node.uuid.as_str())).collect();
    let end = html! {
        @for node in nodes { input type="hidden" name=(name_field(&node.uuid)) value=(node_name(node)); }
        (question)
        (submit(FormAction::Add, "main", "Add the hold"))
        a.button href=(Section::Nodes.url()) { "Cancel" }
    };
    add_form(viewer, Some(&format!("{ADD_HOLD_URL}?{}", query_string(&uuids))), &types, &end)
}

fn render(viewer: &Viewer, headline: &Headline, content: &Markup, is_result: bool) -> String {
    let breadcrumbs = html! { a href=(Section::Nodes.url()) { "Nodes" } " / Add a hold" };
    viewer.page(Some(Section::Nodes), "Add a hold", &headline.render_step(breadcrumbs, content, is_result))
}
