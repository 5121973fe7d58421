//! The Availability page: the downtime of each server and instance.

use apelora_api::{Availability, Downtime, Downtimes, PERIOD_DAYS, WatchedPeriod};
use apelora_fencing::recovery::InstanceId;
use apelora_fencing::time::format_downtime;
use maud::{Markup, html};

use crate::form::Form;
use crate::headline::Headline;
use crate::incidents::{self, AVAILABILITY_URL};
use crate::layout::{Section, Viewer};
use crate::member_state::Tone;
use crate::pager::Pager;
use crate::text::{count, query_string, user_text};
use crate::time_format::PageTime;

/// Maximum number of instances per page.
const PAGE_SIZE: usize = 100;

/// Renders the Availability page. `query` is the query string of its URL.
pub fn availability(viewer: &Viewer, all: &Availability, query: &str) -> String {
    let form = Form::parse(query.as_bytes());
    let days =
        form.get("days").parse().ok().filter(|days| PERIOD_DAYS.contains(days)).unwrap_or(PERIOD_DAYS[0]);
    let url = |days: u16, page: &str| {
        format!("{AVAILABILITY_URL}?{}", query_string(&[("days", &days.to_string()), ("page", page)]))
    };
    let (servers, instances) =
        (Downtimes::worst_first(&all.servers, days), Downtimes::worst_first(&all.instances, days));
    let pager = Pager::new(&instances, PAGE_SIZE, form.get("page").parse().unwrap_or_default());
    let content = html! {
        (headline(viewer.clock(), all, days, &instances).render(None))
        (incidents::tabs(true))
        section #instances.card {
            div.heading {
                h2 { "Instances, in the last " (days) " days" (pager.position()) }
                nav aria-label="Period" {
                    @for choice in PERIOD_DAYS {
                        a href=(url(choice, "")) aria-current=[(choice == days).then_some("true")] { (choice) " days" }
                    }
                }
            }
            (table("Instance", pager.visible))
        }
        (pager.links(|page| url(days, page)))
        section #servers.card { h2 { "Servers, in the last " (days) " days" } (table("Server", &servers)) }
        p.quiet {
            "Each time is an upper limit, from the last sign of life to the first one after it. It is planned while the "
            "server is locked or evacuated. An instance that its owner stops is not down."
        }
    };
    viewer.page(Some(Section::Incidents), "Availability", &content)
}

type Row<'a> = (&'a Downtimes, Downtime);

fn headline(clock: PageTime, all: &Availability, days: u16, instances: &[Row<'_>]) -> Headline {
    let (Some(since), Some(period)) =
        (&all.known_since, all.periods.iter().find(|period| period.days == days))
    else {
        return Headline::new(Tone::Wait, "No downtime is known: no worker has recorded any time yet.");
    };
    let title = match instances.iter().filter(|(_, downtime)| downtime.unplanned_secs > 0).count() {
        0 => "Apelora saw no unplanned downtime of an instance.".to_owned(),
        number => format!("{} had unplanned downtime.", count(number, "instance")),
    };
    let WatchedPeriod { watched_secs, not_watched_secs, unknown_secs, .. } = *period;
    Headline::new(Tone::Fine, title).with_rest(html! {
        p #watched {
            "Of the last " (days) " days, it watched " (format_downtime(watched_secs))
            @if not_watched_secs > 0 { ", and was " b { "not watching for " (format_downtime(not_watched_secs)) } }
            "."
            @if unknown_secs > 0 { " Nothing is known about the time before " (clock.date_and_time(since)) "." }
        }
    })
}

fn table(kind: &str, rows: &[Row<'_>]) -> Markup {
    let time = |secs| html! { @if secs == 0 { span.quiet { "none" } } @else { (format_downtime(secs)) } };
    html! {
        table.stacked.availability {
            thead { tr { th { (kind) } th { "Unplanned" } th { "Planned" } th { "Times down" } } }
            tbody {
                @for (Downtimes { project, name, .. }, downtime) in rows {
                    tr {
                        th scope="row" {
                            @match project {
                                Some(project) => (user_text(&InstanceId::label(project, name))),
                                None => a href=(incidents::list_url(name, "")) { (name) },
                            }
                        }
                        td data-label="Unplanned" { (time(downtime.unplanned_secs)) }
                        td data-label="Planned" { (time(downtime.planned_secs)) }
                        td data-label="Times down" { (downtime.outages) }
                    }
                }
            }
        }
    }
}
