//! The page of one incident: what it cost, its steps, its evidence, and the text for a report.

use apelora_api::{Finding, Incident, IncidentDetail, IncidentInstance, IncidentStep, Status};
use apelora_incidents::{downtime_text, format_offset, limit_word, markdown};
use apelora_status::text::instance_label;
use maud::{Markup, html};

use crate::headline::Headline;
use crate::layout::{Section, Viewer};
use crate::member_state::{Tone, badge};
use crate::text::{names, server_url, shell_quote, url_encode, user_text, whole_user_text};
use crate::time_format::PageTime;
use crate::{failure_timeline, incidents, verdict};

/// Renders the page of an incident. While it lasts, the page also has what `status` says about its server.
pub fn incident(viewer: &Viewer, detail: &IncidentDetail, status: Option<&Status>) -> String {
    let IncidentDetail { incident, steps, instances, records, notes } = detail;
    let (clock, member) = (viewer.clock(), &incident.member);
    let tone = incidents::tone(incident);
    let findings: Vec<&Finding> = match status.filter(|_| tone == Tone::Wrong) {
        Some(status) if incident.is_of_cluster() => {
            status.findings.iter().filter(|it| it.needs_person).collect()
        }
        Some(status) => status.findings_about(member).collect(),
        None => Vec::new(),
    };
    let is_unsettled = incident.is_of_cluster() || instances.iter().any(|it| it.is_left_stopped);
    let tone = if tone == Tone::Fine && is_unsettled { Tone::Off } else { tone };
    let has_moved = |name: &String| instances.iter().any(|it| instance_label(&it.project, &it.name) == *name);
    let server =
        status.and_then(|status| status.server(member)).filter(|server| server.away.iter().any(has_moved));
    let breadcrumbs = html! { a href=(Section::Incidents.url()) { "Incidents" } " / " (incident.id) };
    let content = html! {
        (Headline::new(tone, incident.sentence.as_str()).render(Some(breadcrumbs)))
        (verdict::problems(&findings, None))
        (summary(clock, detail))
        @if !instances.is_empty() { (instance_card(incident, instances)) }
        section #steps.card {
            h2 { "Timeline" }
            ol.timeline { @for step in steps { (step_item(clock, step)) } }
            @for note in notes { p.quiet { (note) } }
        }
        @if let Some(status) = status { (verdict::away(status.product, server.into_iter(), false)) }
        @if !records.is_empty() { section #records.card { h2 { "Evidence" } (failure_timeline::records(clock, records)) } }
        section #report.card {
            details #markdown {
                summary { "As Markdown, for a report" }
                p.quiet { "One click selects it. The same: " code { "apelora incident show " (shell_quote(&incident.id)) " --format markdown" } }
                pre.report tabindex="0" { (markdown(detail)) }
            }
            p.links {
                a href={ "/ui/export/incidents/" (url_encode(&incident.id)) } { "As JSON" } " "
                @if incident.is_of_cluster() {
                    a href=(Section::Audit.url()) { "The audit trail" }
                } @else {
                    a href={ (Section::Audit.url()) "?member=" (url_encode(member)) } { "The audit trail of " (member) }
                }
            }
        }
    };
    viewer.page(Some(Section::Incidents), &format!("Incident {}", incident.id), &content)
}

fn summary(clock: PageTime, IncidentDetail { incident, steps, .. }: &IncidentDetail) -> Markup {
    let distinct = |field: fn(&IncidentStep) -> Option<&String>| {
        let mut all: Vec<_> = steps.iter().filter_map(field).collect();
        all.sort();
        all.dedup();
        all
    };
    let (told, acted) = (distinct(|step| step.target.as_ref()), distinct(|step| step.actor.as_ref()));
    html! {
        section #summary.card {
            h2.unseen { "Summary" }
            dl.summary {
                div { dt { "Server" } dd { (incidents::subject(incident)) } }
                div { dt { "State" } dd { (badge(incidents::tone(incident), incident.state.label())) } }
                div { dt { "Began" } dd { (clock.date_and_time(&incident.began_at)) } }
                @if let Some(at) = &incident.returned_at { div { dt { "Until" } dd { (clock.date_and_time(at)) } } }
                div { dt { "Notified" } dd { @if told.is_empty() { span.quiet { "none recorded" } } @else { (names(&told)) } } }
                div { dt { "Acted" } dd { @if acted.is_empty() { span.quiet { "no user in Apelora" } } @else { (names(&acted)) } } }
            }
        }
    }
}

fn instance_card(incident: &Incident, instances: &[IncidentInstance]) -> Markup {
    let longest =
        instances.iter().filter_map(|instance| instance.downtime_secs).max().unwrap_or_default().max(1);
    html! {
        section #instances.card {
            h2 { "Instances" }
            table.stacked.downtimes {
                thead { tr { th { "Instance" } th colspan="2" { "Down for " (limit_word(incident)) } th { "Went to" } th { "Outcome" } } }
                tbody {
                    @for instance in instances {
                        tr {
                            th scope="row" { (user_text(&instance_label(&instance.project, &instance.name))) }
                            td.amount data-label={ "Down for " (limit_word(incident)) } { (downtime_text(instance).unwrap_or_default()) }
                            td.gauge {
                                @if let Some(secs) = instance.downtime_secs.filter(|_| !instance.is_left_stopped) {
                                    svg viewBox={ "0 0 " (longest) " 1" } preserveAspectRatio="none" aria-hidden="true" {
                                        rect.wrong[instance.is_down] width=(secs) height="1" {}
                                    }
                                }
                            }
                            td data-label="Went to" { @if let Some(to) = &instance.moved_to { a href=(server_url(to)) { (to) } } }
                            td.long data-label="Outcome" {
                                @if instance.is_down { (badge(Tone::Wrong, "Down")) " " }
                                (whole_user_text(&instance.sentence))
                            }
                        }
                    }
                }
            }
        }
    }
}

fn step_item(clock: PageTime, step: &IncidentStep) -> Markup {
    let is_milestone =
        ["last_answer", "cluster.member.fenced", "restarted", "back"].contains(&step.kind.as_str());
    html! {
        li.milestone[is_milestone] {
            span.at { (clock.time_of_day(&step.at)) }
            span.offset { (format_offset(step.after_secs)) }
            span.what {
                (user_text(&step.sentence))
                @if let Some(actor) = &step.actor { " " span.tag { (user_text(actor)) } }
            }
        }
    }
}
