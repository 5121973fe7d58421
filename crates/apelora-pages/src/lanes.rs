//! A timeline of the last 24 hours, with one lane per server and one segment per state.

use std::collections::BTreeMap;

use apelora_api::{Leader, PastState};
use apelora_fencing::condition::MemberState;
use maud::{Markup, html};

use crate::clock::format_secs;
use crate::layout::Section;
use crate::text::{count, segment, server_address};

const DAY_SECS: f64 = 24.0 * 3_600.0;
/// Maximum number of lanes. If there are more servers, those that were running the whole time are omitted
/// first.
const LANES: usize = 12;
/// Minimum width of a segment in seconds, so that short states stay visible.
const MIN_WIDTH_SECS: f64 = 240.0;

/// A segment of a lane: its CSS class, its label, and how many seconds ago it began and ended.
struct Segment {
    class: &'static str,
    word: &'static str,
    began: f64,
    ended: f64,
}

/// Returns the CSS class and label for a state, or `None` if the state is not drawn.
const fn look(state: MemberState) -> Option<(&'static str, &'static str)> {
    match state {
        MemberState::Healthy | MemberState::Unprotected => Some(("fine", "running")),
        MemberState::Evacuated | MemberState::Locked => Some(("work", "planned work")),
        MemberState::Silent | MemberState::Booting | MemberState::BeingSwitchedOff => {
            Some(("wait", "silent"))
        }
        MemberState::NotProvenOff => Some(("wrong", "not proven off")),
        MemberState::ProvenOff | MemberState::RestartingElsewhere => Some(("off", "proven off")),
        MemberState::Unknown | MemberState::NotAMember => None,
    }
}

/// Renders the timeline, or nothing if `states` is empty.
pub(crate) fn card(leader: &Leader, states: &[PastState]) -> Markup {
    // What happened since the last report is not known.
    let known_until = if leader.current { 0.0 } else { leader.status_age_secs.unwrap_or_default() };
    let mut lanes: BTreeMap<&str, Vec<Segment>> = BTreeMap::new();
    for past in states {
        let Some((class, word)) = look(past.state) else { continue };
        let (began, ended) = (past.began_secs.min(DAY_SECS), past.ended_secs.unwrap_or(known_until));
        let lane = lanes.entry(&past.member).or_default();
        match lane.last_mut() {
            // Merge adjacent states that look the same.
            Some(last) if last.class == class && last.ended - began < 1.0 => last.ended = ended,
            _ => lane.push(Segment { class, word, began, ended }),
        }
    }
    let total = lanes.len();
    if total > LANES {
        lanes.retain(|_, pieces| pieces.iter().any(|piece| piece.class != "fine"));
    }
    let hidden = total - lanes.len().min(LANES);
    html! {
        @if total > 0 {
            section #lanes.card {
                h2 { "Last 24 hours" }
                @if !lanes.is_empty() {
                    div.lanes {
                        @for (name, pieces) in lanes.iter().take(LANES) {
                            a.name href=(server_address(name)) { (name) }
                            (lane(name, pieces))
                        }
                        span.axis {
                            @for hours in ["24 h ago", "18 h", "12 h", "6 h", "now"] { span { (hours) } }
                        }
                    }
                    p.key {
                        @for (class, word) in [("fine", "running"), ("wait", "silent"), ("wrong", "not proven off"), ("off", "proven off"), ("work", "planned work")] {
                            span { i.(class) {} (word) }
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
fn lane(name: &str, pieces: &[Segment]) -> Markup {
    let audit = format!("{}?member={}", Section::Audit.address(), segment(name));
    html! {
        svg viewBox=(format!("0 0 {DAY_SECS} 10")) preserveAspectRatio="none" {
            @for Segment { class, word, began, ended } in pieces {
                @let text = format!("{name}: {word}, {}", period(*began, *ended));
                // A short segment is widened to the left, so that the next one does not cover it.
                @let width = (began - ended).max(MIN_WIDTH_SECS);
                @let start = DAY_SECS - ended - width;
                a href=(audit) aria-label=(text) {
                    rect.(class) x=(format!("{start:.0}")) width=(format!("{width:.0}")) height="10" {
                        title { (text) }
                    }
                }
            }
        }
    }
}

fn period(began: f64, ended: f64) -> String {
    if ended < 1.0 {
        return format!("for {}", format_secs(began));
    }
    format!("for {}, until {} ago", format_secs(began - ended), format_secs(ended))
}
