//! The Availability page: the downtime of each server and instance.

use apelora_api::{Availability, Downtime, Downtimes, PERIOD_DAYS, StillDown, WatchedPeriod};
use apelora_incidents::availability_sentences;
use apelora_status::text::instance_label;
use apelora_status::time::format_downtime;
use maud::{Markup, html};

use crate::form::Form;
use crate::headline::Headline;
use crate::incidents::{self, AVAILABILITY_URL};
use crate::layout::{Section, Viewer};
use crate::member_state::Tone;
use crate::pager::Pager;
use crate::text::{query_string, user_text};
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
        (headline(viewer.clock(), all, days).render(None))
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
            "Each known time is an upper limit, from the last sign of life to the first one after it. It is planned while the "
            "server is locked or evacuated. An instance that its owner stops is not down. One that a failure has left "
            "stopped counts only until Apelora saw that."
        }
        nav.actions aria-label="Export" {
            a.button href={ "/ui/export/availability?format=csv&days=" (days) } download={ "availability-" (days) "-days.csv" } {
                "These " (days) " days as CSV"
            }
        }
    };
    viewer.page(Some(Section::Incidents), "Availability", &content)
}

type Row<'a> = (&'a Downtimes, Downtime);

fn headline(clock: PageTime, all: &Availability, days: u16) -> Headline {
    let (Some(since), Some(period)) =
        (&all.known_since, all.periods.iter().find(|period| period.days == days))
    else {
        return Headline::new(Tone::Wait, "No downtime is known: no worker has recorded any time yet.");
    };
    let WatchedPeriod { watched_secs, not_watched_secs, unknown_secs, .. } = *period;
    Headline::new(tone(all, period), availability_sentences(all, period)).with_rest(html! {
        p #watched {
            "Of the last " (days) " days, Apelora monitored " (format_downtime(watched_secs))
            @if not_watched_secs > 0 { ", and was " b { "not monitoring for " (format_downtime(not_watched_secs)) } }
            "."
            @if unknown_secs > 0 { " Nothing is known about the time before " (clock.date_and_time(since)) "." }
        }
    })
}

/// Green needs a period that was watched throughout, and had no unplanned downtime.
fn tone(all: &Availability, period: &WatchedPeriod) -> Tone {
    let has_failed = |it: &Downtimes| it.within(period.days).unplanned_secs > 0;
    let mut rows = all.instances.iter().chain(&all.servers);
    if rows.clone().any(|it| has_failed(it) && it.still == Some(StillDown::Down)) {
        Tone::Wrong
    } else if period.not_watched_secs > 0 || rows.any(|it| has_failed(it) || it.still.is_some()) {
        Tone::Wait
    } else if period.unknown_secs > 0 {
        Tone::Off
    } else {
        Tone::Fine
    }
}

fn table(kind: &str, rows: &[Row<'_>]) -> Markup {
    let time = |secs| html! { @if secs == 0 { span.quiet title="None is known" { "–" } } @else { (format_downtime(secs)) } };
    html! {
        table.availability {
            thead { tr { th { (kind) } th { "Unplanned" } th { "Planned" } th { "Times" } } }
            tbody {
                @for (one @ Downtimes { project, name, .. }, downtime) in rows {
                    tr {
                        th scope="row" {
                            @match project {
                                Some(project) => (user_text(&instance_label(project, name))),
                                None => a href=(incidents::list_url(name, "")) { (name) },
                            }
                            @if let Some(label) = one.still_label() { br; b { (label) } }
                        }
                        td { (time(downtime.unplanned_secs)) }
                        td { (time(downtime.planned_secs)) }
                        td { (downtime.outages) }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_watched_period_without_a_failure_is_green() {
        for (not_watched_secs, unknown_secs, unplanned_secs, still, expected) in [
            (0, 0, 0, None, Tone::Fine),
            (0, 9, 0, None, Tone::Off),
            (9, 0, 0, None, Tone::Wait),
            (0, 0, 9, None, Tone::Wait),
            (0, 0, 0, Some(StillDown::LeftStopped), Tone::Wait),
            (0, 0, 9, Some(StillDown::Down), Tone::Wrong),
        ] {
            let period = WatchedPeriod { days: 30, watched_secs: 1, not_watched_secs, unknown_secs };
            let periods = vec![Downtime { days: 30, unplanned_secs, ..Downtime::default() }];
            let web = Downtimes { project: None, name: "web".into(), periods, still };
            let all = Availability {
                known_since: None,
                periods: vec![period],
                servers: Vec::new(),
                instances: vec![web],
            };
            assert_eq!(tone(&all, &period), expected, "{all:?}");
        }
    }
}
