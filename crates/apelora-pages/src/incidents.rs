//! The Incidents page: the failures of servers, newest first.

use apelora_api::{Incident, IncidentState, Incidents};
use apelora_status::time::format_downtime;
use maud::{Markup, html};

use crate::form::Form;
use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::member_state::{Tone, badge};
use crate::text::{count, query_string, server_url, url_encode};
use crate::time_format::PageTime;

/// Maximum number of incidents per page.
const PAGE_SIZE: &str = "50";
/// The address of the Availability page.
pub(crate) const AVAILABILITY_URL: &str = "/ui/availability";

/// The address of an incident's page. With the name of a server instead of an id, it leads to the latest incident.
pub fn incident_url(id: &str) -> String {
    format!("{}/{}", Section::Incidents.url(), url_encode(id))
}

/// The arguments in the URL of the Incidents page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IncidentFilter {
    member: String,
    /// The id of the last incident of the page before.
    marker: String,
}

impl IncidentFilter {
    /// Parses the query string of the page's URL. Unknown arguments are ignored.
    pub fn parse(query: &str) -> Self {
        let form = Form::parse(query.as_bytes());
        Self { member: form.get("member").to_owned(), marker: form.get("marker").to_owned() }
    }

    /// The API URL that returns the incidents of the page.
    pub fn api_url(&self) -> String {
        let pairs = [("member", &*self.member), ("marker", &self.marker), ("limit", PAGE_SIZE)];
        format!("/apelora/v1/incidents?{}", query_string(&pairs))
    }
}

/// The address of the incidents of `member`, or of all if that is empty, after `marker`.
pub(crate) fn list_url(member: &str, marker: &str) -> String {
    format!("{}?{}", Section::Incidents.url(), query_string(&[("member", member), ("marker", marker)]))
}

/// Renders the Incidents page.
pub fn incidents(viewer: &Viewer, page: &Incidents, filter: &IncidentFilter) -> String {
    let content = html! {
        (headline(page, filter).render(None))
        (tabs(false))
        @if !page.incidents.is_empty() { section #incidents.card { (table(viewer.clock(), &page.incidents)) } }
        @if page.next.is_some() || *filter != IncidentFilter::default() {
            nav.actions aria-label="More" {
                @if let Some(last) = page.incidents.last().filter(|_| page.next.is_some()) {
                    a.button href=(list_url(&filter.member, &last.id)) { "Older" }
                }
                @if *filter != IncidentFilter::default() { a.button href=(Section::Incidents.url()) { "All incidents" } }
            }
        }
    };
    viewer.page(Some(Section::Incidents), "Incidents", &content)
}

fn headline(page: &Incidents, filter: &IncidentFilter) -> Headline {
    let of = if filter.member.is_empty() { String::new() } else { format!(" of {}", filter.member) };
    let calm = if page.not_watched_secs.is_some() { Tone::Wait } else { Tone::Fine };
    let headline = match page.incidents.iter().filter(|incident| tone(incident) == Tone::Wrong).count() {
        _ if !filter.marker.is_empty() => return Headline::new(Tone::Off, format!("Older incidents{of}")),
        0 if page.not_watched_since.is_some() => Headline::new(Tone::Wrong, "The cluster is not monitored.")
            .with_detail("An incident may be going on. The Servers page says what is wrong."),
        _ if page.incidents.is_empty() => Headline::new(calm, format!("No incident{of} is recorded."))
            .with_detail(
                "An incident begins when a server or the cluster stops answering outside planned maintenance.",
            ),
        0 if page.next.is_some() => {
            Headline::new(calm, format!("None of the latest incidents{of} is going on."))
        }
        0 => Headline::new(calm, format!("No incident{of} is going on.")),
        1 => Headline::new(Tone::Wrong, format!("1 incident{of} is going on.")),
        open => Headline::new(Tone::Wrong, format!("{}{of} are going on.", count(open, "incident"))),
    };
    match page.not_watched_secs.map(format_downtime) {
        Some(time) => headline.with_detail(format!(
            "Apelora was not monitoring for {time} of the last 30 days, so an incident may be missing."
        )),
        None => headline,
    }
}

/// Names what has failed, with a link to a server.
pub(crate) fn subject(incident: &Incident) -> Markup {
    html! {
        @if incident.is_of_cluster() { "The cluster" } @else { a href=(server_url(&incident.member)) { (incident.member) } }
    }
}

/// Renders the links between the incidents and the availability.
pub(crate) fn tabs(is_availability: bool) -> Markup {
    html! {
        nav #tabs.tabs aria-label="Incidents and availability" {
            a href=(Section::Incidents.url()) aria-current=[(!is_availability).then_some("page")] { "Incidents" }
            a href=(AVAILABILITY_URL) aria-current=[is_availability.then_some("page")] { "Availability" }
        }
    }
}

/// Returns the tone of an incident's state.
pub(crate) const fn tone(incident: &Incident) -> Tone {
    match incident.state {
        IncidentState::ServerAway | IncidentState::ClusterAway | IncidentState::InstancesDown => Tone::Wrong,
        IncidentState::Ended => Tone::Fine,
        IncidentState::Unknown => Tone::Off,
    }
}

/// Renders the card with the latest incidents of a server.
pub(crate) fn card(clock: PageTime, member: &str, incidents: &[Incident]) -> Markup {
    html! {
        @if !incidents.is_empty() {
            section #incidents.card {
                h2 { "Its latest incidents" }
                (table(clock, incidents))
                p { a href=(list_url(member, "")) { "All its incidents" } }
            }
        }
    }
}

fn table(clock: PageTime, incidents: &[Incident]) -> Markup {
    html! {
        table.stacked {
            thead { tr {
                th { "Began" } th { "Server" } th { "State" } th { "Outage" } th { "Instances down" } th { "Longest downtime" }
            } }
            tbody {
                @for incident in incidents {
                    tr id={ "incident-" (url_encode(&incident.id)) } {
                        th scope="row" { a href=(incident_url(&incident.id)) { (clock.date_and_time(&incident.began_at)) } }
                        td data-label="Server" { (subject(incident)) }
                        td data-label="State" { (badge(tone(incident), incident.state.label())) }
                        td data-label="Outage" { @if let Some(secs) = incident.away_secs { (format_downtime(secs)) } }
                        td data-label="Instances down" { @if let Some(down) = incident.instances_down { (down) } @else { span.quiet { "unknown" } } }
                        td data-label="Longest downtime" {
                            @if let Some(secs) = incident.longest_downtime_secs { (format_downtime(secs)) }
                        }
                    }
                }
            }
        }
    }
}
