//! A timeline of up to 24 hours, with one lane per server and one segment per state.

use std::collections::BTreeMap;

use apelora_api::{Leader, PastState};
use maud::{Markup, html};

use crate::form::Form;
use crate::layout::Section;
use crate::text::{count, server_url, url_encode};
use crate::time_format::format_secs;

/// Maximum number of lanes in the timeline. Each lane shows one server.
///
/// If there are more servers, those that ran the whole time are omitted.
const MAX_LANES: usize = 12;
/// Minimum width of a segment as a share of its lane, so that short states stay visible.
const MIN_WIDTH: f64 = 1.0 / 360.0;

/// The spans to choose from: the length in minutes, its name, and the labels of the axis before `now`.
const SPANS: [TimelineSpan; 4] = [
    TimelineSpan { minutes: 12, name: "12 minutes", axis: ["12 min", "9 min", "6 min", "3 min"] },
    TimelineSpan { minutes: 60, name: "hour", axis: ["1 h", "45 min", "30 min", "15 min"] },
    TimelineSpan { minutes: 480, name: "8 hours", axis: ["8 h", "6 h", "4 h", "2 h"] },
    TimelineSpan { minutes: 1_440, name: "24 hours", axis: ["24 h", "18 h", "12 h", "6 h"] },
];

/// How far back the timeline reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimelineSpan {
    minutes: u32,
    name: &'static str,
    axis: [&'static str; 4],
}

impl TimelineSpan {
    /// Reads the argument `minutes` of a page's query string.
    pub fn parse(query: &str) -> Option<Self> {
        let minutes = Form::parse(query.as_bytes()).get("minutes").parse().ok();
        SPANS.into_iter().find(|span| Some(span.minutes) == minutes)
    }

    /// Returns the shortest span that holds the latest failure, or without one all of `states`.
    fn fitting(states: &[PastState]) -> Self {
        let is_failure = |past: &&PastState| {
            class_and_label(&past.state).is_some_and(|(class, _)| !matches!(class, "fine" | "work"))
        };
        let began = match states.iter().rfind(is_failure) {
            Some(latest) => {
                let own = states.iter().rev().filter(|past| past.member == latest.member);
                own.skip_while(|past| !is_failure(past)).take_while(is_failure).last()
            }
            None => states.first(),
        };
        let secs = began.map_or(0.0, |past| past.began_secs);
        SPANS.into_iter().find(|span| span.secs() >= secs).unwrap_or(SPANS[SPANS.len() - 1])
    }

    fn secs(self) -> f64 {
        f64::from(self.minutes) * 60.0
    }
}

/// A period in a server's timeline. Its start and end are given in seconds before now.
struct Segment {
    class: &'static str,
    label: &'static str,
    began_secs: f64,
    ended_secs: f64,
}

/// Returns the CSS class and label for a stored state, or `None` if the state is not drawn.
fn class_and_label(state: &str) -> Option<(&'static str, &'static str)> {
    Some(match state {
        "healthy" | "unprotected" => ("fine", "online"),
        "evacuated" | "locked" => ("work", "locked or evacuated"),
        "silent" | "booting" | "being_switched_off" => ("wait", "offline"),
        "not_proven_off" => ("wrong", "not fenced"),
        "proven_off" | "restarting_elsewhere" => ("off", "fenced"),
        _ => return None,
    })
}

/// Renders the timeline, or nothing if `states` is empty.
pub(crate) fn card(leader: &Leader, states: &[PastState], span: Option<TimelineSpan>) -> Markup {
    let span = span.unwrap_or_else(|| TimelineSpan::fitting(states));
    // What happened since the last report is not known.
    let known_until = if leader.current { 0.0 } else { leader.status_age_secs.unwrap_or_default() };
    let mut lanes: BTreeMap<&str, Vec<Segment>> = BTreeMap::new();
    for past in states {
        let Some((class, label)) = class_and_label(&past.state) else { continue };
        let (began_secs, ended_secs) = (past.began_secs, past.ended_secs.unwrap_or(known_until));
        let lane = lanes.entry(&past.member).or_default();
        if ended_secs > span.secs() {
            continue;
        }
        match lane.last_mut() {
            // Merge adjacent states that look the same.
            Some(last) if last.class == class && last.ended_secs - began_secs < 1.0 => {
                last.ended_secs = ended_secs;
            }
            _ => lane.push(Segment { class, label, began_secs, ended_secs }),
        }
    }
    let total = lanes.len();
    if total > MAX_LANES {
        lanes.retain(|_, segments| segments.iter().any(|segment| segment.class != "fine"));
    }
    let hidden = total - lanes.len().min(MAX_LANES);
    html! {
        @if total > 0 {
            section #lanes.card {
                div.heading {
                    h2 { "Last " (span.name) }
                    nav aria-label="Time span" {
                        @for choice in SPANS {
                            a href={ "?minutes=" (choice.minutes) "#lanes" } aria-current=[(choice == span).then_some("true")] {
                                (choice.axis[0])
                            }
                        }
                    }
                }
                @if !lanes.is_empty() {
                    div.lanes {
                        @for (name, segments) in lanes.iter().take(MAX_LANES) {
                            a.name href=(server_url(name)) { (name) }
                            (lane(name, segments, span.secs()))
                        }
                        span.axis {
                            @for (i, label) in span.axis.iter().enumerate() { span { (label) @if i == 0 { " ago" } } }
                            span { "now" }
                        }
                    }
                    p.key {
                        @for (class, label) in [("fine", "online"), ("wait", "offline"), ("wrong", "not fenced"), ("off", "fenced"), ("work", "locked or evacuated")] {
                            span { i.(class) {} (label) }
                        }
                    }
                }
                @if hidden > 0 { p.quiet { (count(hidden, "other server")) " without a lane" } }
            }
        }
    }
}

/// Renders one server's row of the timeline.
///
/// Widths are set through attributes, because the Content Security Policy forbids inline styles.
fn lane(name: &str, segments: &[Segment], span_secs: f64) -> Markup {
    let audit = format!("{}?member={}", Section::Audit.url(), url_encode(name));
    html! {
        svg viewBox=(format!("0 0 {span_secs} 10")) preserveAspectRatio="none" {
            @for Segment { class, label, began_secs, ended_secs } in segments {
                @let text = format!("{name}: {label}, {}", format_period(*began_secs, *ended_secs));
                // A short segment is widened to the left, so that the next one does not cover it.
                @let width = (began_secs.min(span_secs) - ended_secs).max(span_secs * MIN_WIDTH);
                @let start = span_secs - ended_secs - width;
                a href=(audit) aria-label=(text) {
                    rect.(class) x=(format!("{start:.0}")) width=(format!("{width:.0}")) height="10" {
                        title { (text) }
                    }
                }
            }
        }
    }
}

fn format_period(began_secs: f64, ended_secs: f64) -> String {
    if ended_secs < 1.0 {
        return format!("for {}", format_secs(began_secs));
    }
    format!("for {}, until {} ago", format_secs(began_secs - ended_secs), format_secs(ended_secs))
}
