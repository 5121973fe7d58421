//! The Instances page: where each instance runs, and where it would go.

use std::collections::{BTreeMap, BTreeSet};

use apelora_api::{Activity, Instances, PlacedInstance, Status};
use maud::{Markup, html};

use crate::form::{Form, folded_filter};
use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::member_state::{Tone, badge};
use crate::pager::Pager;
use crate::text::{count, join, matches_search, prose, query_string, server_url};
use crate::verdict;

/// Maximum number of instances per page.
const PAGE_SIZE: usize = 100;
/// The choices of the filter `show`, each as query value and label.
const CHOICES: [(&str, &str); 3] =
    [("", "all instances"), ("unprotected", "not protected"), ("down", "down")];

/// The filters in the URL of the Instances page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstanceFilter {
    /// Search text, matched against `project/name` and the server.
    text: String,
    /// The exact name of a server.
    member: String,
    /// One of [`CHOICES`].
    show: String,
    /// The number of the page, counted from 1. 0 also means the first.
    page: usize,
}

impl InstanceFilter {
    /// Parses the query string of the page's URL. Unknown arguments are ignored.
    pub fn parse(query: &str) -> Self {
        let form = Form::parse(query.as_bytes());
        let text = |name| form.get(name).to_owned();
        Self {
            text: text("text"),
            member: text("member"),
            show: text("show"),
            page: form.get("page").parse().unwrap_or_default(),
        }
    }

    fn matches(&self, instance: &PlacedInstance) -> bool {
        let is_shown = match self.show.as_str() {
            "unprotected" => !instance.protected,
            "down" => instance.is_down(),
            _ => true,
        };
        let full_name = format!("{}/{}", instance.project, instance.name);
        is_shown
            && (self.member.is_empty() || self.member == instance.member)
            && matches_search(&self.text, [&full_name, &instance.member].into_iter())
    }

    /// Returns the matching instances. Those that are down come first.
    fn apply<'a>(&self, all: &'a Instances) -> Vec<&'a PlacedInstance> {
        let mut matching: Vec<_> = all.instances.iter().filter(|instance| self.matches(instance)).collect();
        matching.sort_by_key(|instance| !instance.is_down());
        matching
    }

    /// The address of a page of the list. `page` is empty for the first.
    fn url(&self, page: &str) -> String {
        let pairs = [("text", &*self.text), ("member", &self.member), ("show", &self.show), ("page", page)];
        format!("{}?{}", Section::Instances.url(), query_string(&pairs))
    }
}

/// Renders the Instances page.
pub fn instances(viewer: &Viewer, status: &Status, all: &Instances, filter: &InstanceFilter) -> String {
    let matching = filter.apply(all);
    let pager = Pager::new(&matching, PAGE_SIZE, filter.page);
    let content = html! {
        (headline(status, all).render(None))
        (folded_filter(*filter != InstanceFilter { page: filter.page, ..InstanceFilter::default() }, &filter_form(filter)))
        @if !matching.is_empty() {
            section #instances.card {
                h2 { (count(matching.len(), "instance")) (pager.position()) }
                (table(status, all, pager.visible, true))
                (causes(status, pager.visible))
            }
        } @else if !all.instances.is_empty() {
            p { "No instance matches. " a href=(Section::Instances.url()) { "Show all" } }
        }
        (pager.links(|page| filter.url(page)))
    };
    viewer.page(Some(Section::Instances), "Instances", &content)
}

fn headline(status: &Status, all: &Instances) -> Headline {
    let number = |test: fn(&PlacedInstance) -> bool| all.instances.iter().filter(|one| test(one)).count();
    let (total, protected) = (all.instances.len(), number(|instance| instance.protected));
    let of_all = |number: usize, state: &str| {
        format!(
            "{number} of {} {} {state}.",
            count(total, "instance"),
            if number == 1 { "is" } else { "are" }
        )
    };
    match number(PlacedInstance::is_down) {
        _ if total == 0 => Headline::new(Tone::Wait, "No instance is known."),
        _ if !all.current => {
            Headline::new(Tone::Wrong, "This is the last known state, and it may be outdated.")
        }
        0 => Headline::new(verdict::tone(status), of_all(protected, "protected"))
            .with_detail("If its server fails, a protected instance moves to another one automatically."),
        down => Headline::new(verdict::tone(status), of_all(down, "down")),
    }
}

fn filter_form(filter: &InstanceFilter) -> Markup {
    html! {
        form #filter.card.row role="search" action=(Section::Instances.url()) {
            label.wide { "Search" input type="search" name="text" value=(filter.text) placeholder="name, project, server"; }
            label { "Only on the server" input name="member" value=(filter.member); }
            label { "Show"
                select name="show" {
                    @for (value, text) in CHOICES { option value=(value) selected[filter.show == value] { (text) } }
                }
            }
            button { "Show" }
        }
    }
}

/// Renders the card with the instances that are on the server `name` now.
pub(crate) fn card(status: &Status, all: &Instances, name: &str) -> Markup {
    let filter = InstanceFilter { member: name.to_owned(), ..InstanceFilter::default() };
    let matching = filter.apply(all);
    html! {
        section #instances.card {
            h2 { "Its instances" }
            @match matching.chunks(PAGE_SIZE).next() {
                Some(visible) => (table(status, all, visible, false)),
                None => p.quiet { @if all.current { "No instance is on it." } @else { "Unknown." } },
            }
            @if matching.len() > PAGE_SIZE { p { a href=(filter.url("")) { "All " (matching.len()) " instances" } } }
        }
    }
}

fn table(status: &Status, all: &Instances, instances: &[&PlacedInstance], has_servers: bool) -> Markup {
    html! {
        table.stacked {
            thead { tr {
                th { "Instance" } th { "Project" } @if has_servers { th { "Server" } } th { "State" } th { "After a failure" }
            } }
            tbody {
                @for instance in instances {
                    tr {
                        th scope="row" { (instance.name) }
                        td data-label="Project" { (instance.project) }
                        @if has_servers { td data-label="Server" { a href=(server_url(&instance.member)) { (instance.member) } } }
                        td data-label="State" { (activity(status, instance)) }
                        td.long data-label="After a failure" {
                            @if all.current { (outlook(status, instance)) } @else { span.quiet { "not known" } }
                        }
                    }
                }
            }
        }
    }
}

fn activity(status: &Status, instance: &PlacedInstance) -> Markup {
    match instance.activity {
        Activity::Running => badge(Tone::Fine, "Running"),
        Activity::Stopped => badge(Tone::Off, "Stopped"),
        Activity::Down if status.server(&instance.member).is_some_and(|server| server.planned_work) => {
            badge(Tone::Wait, "Down")
        }
        Activity::Down => badge(Tone::Wrong, "Down"),
        Activity::Error => badge(Tone::Wrong, "Error"),
        Activity::Unknown => badge(Tone::Wait, "Unknown"),
    }
}

/// Returns why the instance's server is not protected, if only that keeps the instance from moving.
fn server_cause<'a>(status: &'a Status, instance: &PlacedInstance) -> Option<&'a str> {
    let cause = status.server(&instance.member)?.why_unprotected.as_deref()?;
    (!instance.protected
        && !instance.is_down()
        && instance.target.is_some()
        && instance.sentence.contains(cause))
    .then_some(cause)
}

/// Says once for each cause why servers are not protected, instead of in the row of each instance.
fn causes(status: &Status, instances: &[&PlacedInstance]) -> Markup {
    let mut servers: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for instance in instances {
        if let Some(cause) = server_cause(status, instance) {
            servers.entry(cause).or_default().insert(&instance.member);
        }
    }
    html! {
        @for (cause, servers) in servers {
            p.quiet { "Not protected: " (join(&Vec::from_iter(servers))) ". For each, " (prose(cause)) "." }
        }
    }
}

/// Says where an instance would go, or why it would not.
fn outlook(status: &Status, instance: &PlacedInstance) -> Markup {
    html! {
        @match &instance.target {
            _ if instance.is_down() => (prose(&instance.sentence)),
            Some(target) if instance.protected => { "Moves to " a href=(server_url(target)) { (target) } }
            Some(target) if server_cause(status, instance).is_some() => {
                "Not protected; its target is " a href=(server_url(target)) { (target) }
                @if instance.left_stopped { ", where it stays stopped" }
            }
            Some(target) if instance.left_stopped && instance.activity == Activity::Running => {
                "Moves to " a href=(server_url(target)) { (target) } " and " b { "stays stopped" }
            }
            None => { b { "Stays." } " " (prose(&instance.sentence)) }
            _ => (prose(&instance.sentence)),
        }
    }
}
