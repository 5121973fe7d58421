//! The Servers page: the current situation, all servers, and what would happen if one failed.

use apelora_api::{AuditRow, Leader, LeaderState, Member, MemberDetail, Members, PastState};
use maud::{Markup, html};

use crate::event;
use crate::failure;
use crate::forecast;
use crate::headline::{explanation, headline};
use crate::lanes;
use crate::layout::{Section, Viewer};
use crate::member_state::{self, Tone, state};
use crate::simulation::{self, SimulatedServer};
use crate::text::{count, server_address};

/// Maximum number of failure timelines shown. Further failures appear only on their server's page.
const FAILURES: usize = 3;
/// The cluster size from which the page draws healthy servers as small squares.
const DENSE: usize = 25;

/// Returns the names of the failed servers that are shown in detail on the Servers page.
pub fn failures(members: &Members) -> Vec<&str> {
    let mut failed: Vec<&Member> =
        members.members.iter().filter(|member| member_state::has_failed(member)).collect();
    failed.sort_by_key(|member| (!member.condition.needs_person, member.condition.state));
    failed.iter().take(FAILURES).map(|member| member.name.as_str()).collect()
}

/// Renders the Servers page.
///
/// `failures` has the details of each member returned by [`failures()`]. `past` is the state history of the
/// last 24 hours. `latest` has the latest audit rows, newest first, and is empty if the user may not read the
/// audit trail. `simulated` lists the demo servers on which the user can simulate a failure.
pub fn servers(
    reader: &Viewer,
    members: &Members,
    failures: &[MemberDetail],
    past: &[PastState],
    latest: &[AuditRow],
    simulated: &[SimulatedServer],
) -> String {
    let clock = reader.clock();
    let headline = headline(members);
    let content = html! {
        (headline.show(None))
        (simulation::form(reader, simulated))
        @for detail in failures { (failure::card(clock, detail, false)) }
        (fleet(&members.members))
        (lanes::card(&members.leader, past))
        (forecast::table(members))
        (event::latest(clock, latest))
        p.quiet { (watcher(&members.leader)) }
    };
    reader.page(Some(Section::Servers), "Servers", &content)
}

/// Names the leading worker. The age of its last report is shown only if the report is stale.
fn watcher(leader: &Leader) -> String {
    let is_well =
        leader.current && leader.state.known() == Some(LeaderState::Leading) && leader.problem.is_none();
    match &leader.worker {
        Some(worker) if is_well && leader.dry_run != Some(true) => {
            format!("Worker {worker} watches the servers.")
        }
        _ => leader.sentence.clone(),
    }
}

/// Renders a grid with one cell per server. In a large cluster, servers with problems come first.
fn fleet(members: &[Member]) -> Markup {
    let is_dense = members.len() >= DENSE;
    let (large, small): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| !is_dense || member_state::of(member).0 != Tone::Fine);
    html! {
        section #fleet {
            h2.unseen { "All servers" }
            @if !large.is_empty() {
                ul.fleet { @for member in large { li { (cell(member)) } } }
            }
            @if !small.is_empty() {
                ul.fleet.small aria-label="Running servers" {
                    @for member in &small {
                        li { a href=(server_address(&member.name)) title=(member.name) { span { (member.name) } } }
                    }
                }
                p.quiet { (count(small.len(), "server")) " without problems" }
            }
        }
    }
}

fn cell(member: &Member) -> Markup {
    let (tone, word) = member_state::of(member);
    let counts = member.instances;
    html! {
        a.(tone.class()) href=(server_address(&member.name)) title=(explanation(member)) {
            span.name { span { (member.name) } (state(tone, word)) }
            span.quiet {
                (count(counts.restart + counts.moved + counts.stay, "instance"))
                @if !member_state::is_alive(member) && counts.stay > 0 {
                    ", " (counts.stay) @if counts.stay == 1 { " waits for it" } @else { " wait for it" }
                }
            }
        }
    }
}
