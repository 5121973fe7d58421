//! The Servers page: the verdict, what to do, and all servers.

use std::collections::BTreeMap;

use apelora_api::{
    AuditRow, Finding, FindingCode, Incident, Member, MemberDetail, Members, PastState, ServerStatus, Status,
};
use maud::{Markup, html};

use crate::layout::{Section, Viewer};
use crate::member_state::{self, Tone, badge};
use crate::recent_events;
use crate::server_summary::{bad_health, immovable};
use crate::simulation::{self, SimulatedServer};
use crate::state_timeline::{self, TimelineSpan};
use crate::text::{count, prose, server_url};
use crate::{failure_actions, failure_timeline, network_lease, verdict};

/// Maximum number of failure timelines shown. Further failures appear only on their server's page.
const MAX_TIMELINES: usize = 3;
/// In clusters of at least this size, the servers that matter come first, and the others are small squares.
pub(crate) const DENSE_GRID_MIN: usize = 25;
/// Running servers that lack protection for the same cause are small squares too, if there are this many.
const SAME_CAUSE_MIN: usize = 12;

/// Returns the names of the failed servers that are shown in detail on the Servers page.
pub fn failures<'a>(status: &Status, members: &'a Members) -> Vec<&'a str> {
    let mut failed: Vec<&Member> =
        members.members.iter().filter(|member| member_state::has_failed(status, member)).collect();
    failed.sort_by_key(|member| (!member.condition.needs_person, member.condition.state));
    failed.iter().take(MAX_TIMELINES).map(|member| member.name.as_str()).collect()
}

/// A failed server on the Servers page.
#[derive(Clone, Debug)]
pub struct FailedServer {
    /// The member.
    pub detail: MemberDetail,
    /// Whether the user may give it a power lock.
    pub may_lock: bool,
}

/// The responses that the Servers page shows.
#[derive(Clone, Copy, Debug)]
pub struct ServersPage<'a> {
    /// The verdict.
    pub status: &'a Status,
    /// All members.
    pub members: &'a Members,
    /// The details of each member that [`failures()`] names.
    pub failures: &'a [FailedServer],
    /// The incidents that have not ended.
    pub incidents: &'a [Incident],
    /// The state history of the last 24 hours.
    pub past_states: &'a [PastState],
    /// How much of the state history the user has asked for.
    pub span: Option<TimelineSpan>,
    /// The latest audit rows, newest first. Empty if the user may not read them.
    pub audit_rows: &'a [AuditRow],
    /// The demo servers on which the user can simulate a failure.
    pub simulated: &'a [SimulatedServer],
}

/// Renders the Servers page.
pub fn servers(viewer: &Viewer, page: &ServersPage<'_>) -> String {
    let ServersPage { status, members, .. } = page;
    let clock = viewer.clock();
    let findings: Vec<_> = status.findings.iter().collect();
    let actions = |finding: &Finding| {
        html! { @for failed in page.failures { (failure_actions::render(viewer, finding, &failed.detail, failed.may_lock)) } }
    };
    let is_reported = |server: &&ServerStatus| {
        status.findings_about(&server.name).any(|it| it.code == FindingCode::InstancesAway)
    };
    let content = html! {
        (verdict::headline(status).render(None))
        (verdict::problems_with_actions(&findings, None, &actions))
        @for failed in page.failures { (failure_timeline::card(clock, status, &failed.detail, page.incidents, false)) }
        (server_grid(status, &members.members))
        (verdict::away(status.product, status.servers.iter().filter(is_reported), true))
        (simulation::form(viewer, page.simulated))
        (verdict::notes(&findings, None))
        (state_timeline::card(&members.leader, page.past_states, page.span))
        (recent_events::card(clock, page.audit_rows))
        @if let Some(problem) = &members.leader.problem {
            details #worker-errors { summary { "The worker's errors" } p.quiet { (prose(problem)) } }
        }
    };
    viewer.page(Some(Section::Servers), "Servers", &content)
}

/// Renders a grid with one cell per server. Failed servers come first, and in a large cluster all that have problems.
fn server_grid(status: &Status, members: &[Member]) -> Markup {
    let by_name: BTreeMap<&str, &Member> = members.iter().map(|member| (&*member.name, member)).collect();
    let servers = status.servers.iter().filter_map(|server| Some((server, *by_name.get(&*server.name)?)));
    let is_dense = status.servers.len() >= DENSE_GRID_MIN;
    let (small, mut large): (Vec<_>, Vec<_>) =
        servers.partition(|(server, _)| is_dense && server.protected && bad_health(server).is_none());
    let mut by_cause: BTreeMap<&str, Vec<&ServerStatus>> = BTreeMap::new();
    for (server, member) in &large {
        let is_plain =
            member_state::tone_and_label(status, member).0 == Tone::Fine && bad_health(server).is_none();
        if let Some(cause) = server.why_unprotected.as_deref().filter(|_| is_dense && is_plain) {
            by_cause.entry(cause).or_default().push(server);
        }
    }
    by_cause.retain(|_, group| group.len() >= SAME_CAUSE_MIN);
    large.retain(|(server, _)| !by_cause.values().flatten().any(|grouped| grouped.name == server.name));
    large.sort_by_key(|(_, member)| !member_state::has_failed(status, member));
    let with_immovable: Vec<_> = small.iter().filter(|(server, _)| !server.immovable.is_empty()).collect();
    html! {
        section #fleet {
            h2.unseen { "All servers" }
            @if !large.is_empty() {
                ul.fleet { @for (server, member) in large { li { (cell(status, server, member)) } } }
            }
            @for (cause, group) in &by_cause {
                ul.fleet.small.wait aria-label="Servers that are not protected" { @for server in group { (square(server)) } }
                p.quiet { (group.len()) " servers are online, and not protected: " (prose(cause)) }
            }
            @if !small.is_empty() {
                ul.fleet.small aria-label="Protected servers" { @for (server, _) in &small { (square(server)) } }
                p.quiet { (count(small.len(), "protected server")) }
            }
            @if !with_immovable.is_empty() {
                details #immovable {
                    summary { "Their instances that cannot move" }
                    ul.links {
                        @for (server, _) in with_immovable {
                            li { a href=(server_url(&server.name)) { (server.name) } ": " (immovable(server)) }
                        }
                    }
                }
            }
        }
    }
}

fn square(server: &ServerStatus) -> Markup {
    html! { li { a href=(server_url(&server.name)) title=(server.name) { span { (server.name) } } } }
}

fn cell(status: &Status, server: &ServerStatus, member: &Member) -> Markup {
    let (tone, label) = member_state::tone_and_label(status, member);
    let cell_tone = if tone == Tone::Fine && !server.protected { Tone::Wait } else { tone };
    html! {
        a.(cell_tone.class()).failed[member_state::has_failed(status, member)] href=(server_url(&server.name)) title=(member_state::explanation(member)) {
            span.name { span { (server.name) } (badge(tone, &label)) }
            // The badge of a failed server says more than that it is not protected.
            @if !member_state::has_failed(status, member) {
                // The findings above the grid have the cause.
                span.line { @if server.protected { (verdict::protection(server)) } @else { "Not protected" } }
            }
            span.line.quiet {
                (count(server.instances, "instance"))
                @if !server.immovable.is_empty() { "; " (immovable(server)) }
            }
            @if let Some(lease) = &member.network_lease { span.line { "Self-fencing: " (network_lease::self_fencing(lease)) } }
            @if let Some((tone, health)) = bad_health(server).filter(|_| member.status.is_some()) { span.line { "Hardware health: " (badge(tone, health)) } }
        }
    }
}
