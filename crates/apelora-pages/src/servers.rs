//! The Servers page: the current situation, all servers, and what would happen if one failed.

use apelora_api::{AuditRow, Leader, LeaderState, Member, MemberDetail, Members, PastState};
use maud::{Markup, html};

use crate::audit_text;
use crate::failure_forecast;
use crate::failure_timeline;
use crate::headline::{explanation, headline};
use crate::layout::{Section, Viewer};
use crate::member_state::{self, Tone, badge};
use crate::simulation::{self, SimulatedServer};
use crate::state_timeline;
use crate::text::{count, server_url};

/// Maximum number of failure timelines shown. Further failures appear only on their server's page.
const MAX_TIMELINES: usize = 3;
/// In clusters of at least this size, healthy servers are drawn as small squares.
const DENSE_GRID_MIN: usize = 25;

/// Returns the names of the failed servers that are shown in detail on the Servers page.
pub fn failures(members: &Members) -> Vec<&str> {
    let mut failed: Vec<&Member> =
        members.members.iter().filter(|member| member_state::has_failed(member)).collect();
    failed.sort_by_key(|member| (!member.condition.needs_person, member.condition.state));
    failed.iter().take(MAX_TIMELINES).map(|member| member.name.as_str()).collect()
}

/// Renders the Servers page.
///
/// * `failures`: the details of each member that [`failures()`] names.
/// * `past_states`: the state history of the last 24 hours.
/// * `audit_rows`: the latest audit rows, newest first. Empty if the user may not read them.
/// * `simulated`: the demo servers on which the user can simulate a failure.
pub fn servers(
    viewer: &Viewer,
    members: &Members,
    failures: &[MemberDetail],
    past_states: &[PastState],
    audit_rows: &[AuditRow],
    simulated: &[SimulatedServer],
) -> String {
    let clock = viewer.clock();
    let headline = headline(members);
    let content = html! {
        (headline.render(None))
        (simulation::form(viewer, simulated))
        @for detail in failures { (failure_timeline::card(clock, detail, false)) }
        (server_grid(&members.members))
        (state_timeline::card(&members.leader, past_states))
        (failure_forecast::table(members))
        (audit_text::recent_events(clock, audit_rows))
        p.quiet { (leader_summary(&members.leader)) }
    };
    viewer.page(Some(Section::Servers), "Servers", &content)
}

/// Returns a sentence that names the leader. If the leader is not working normally, returns the API's
/// explanation instead.
fn leader_summary(leader: &Leader) -> String {
    let is_healthy =
        leader.current && leader.state.known() == Some(LeaderState::Leading) && leader.problem.is_none();
    match &leader.worker {
        Some(worker) if is_healthy && leader.dry_run != Some(true) => {
            format!("Worker {worker} watches the servers.")
        }
        _ => leader.sentence.clone(),
    }
}

/// Renders a grid with one cell per server. In a large cluster, servers with problems come first.
fn server_grid(members: &[Member]) -> Markup {
    let is_dense = members.len() >= DENSE_GRID_MIN;
    let (large, small): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| !is_dense || member_state::tone_and_label(member).0 != Tone::Fine);
    html! {
        section #fleet {
            h2.unseen { "All servers" }
            @if !large.is_empty() {
                ul.fleet { @for member in large { li { (cell(member)) } } }
            }
            @if !small.is_empty() {
                ul.fleet.small aria-label="Running servers" {
                    @for member in &small {
                        li { a href=(server_url(&member.name)) title=(member.name) { span { (member.name) } } }
                    }
                }
                p.quiet { (count(small.len(), "server")) " without problems" }
            }
        }
    }
}

fn cell(member: &Member) -> Markup {
    let (tone, label) = member_state::tone_and_label(member);
    let counts = member.instances;
    html! {
        a.(tone.class()) href=(server_url(&member.name)) title=(explanation(member)) {
            span.name { span { (member.name) } (badge(tone, label)) }
            span.quiet {
                (count(counts.restart + counts.moved + counts.stay, "instance"))
                @if !member_state::is_alive(member) && counts.stay > 0 {
                    ", " (counts.stay) @if counts.stay == 1 { " waits for it" } @else { " wait for it" }
                }
            }
        }
    }
}
