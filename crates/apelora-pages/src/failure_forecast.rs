//! Renders the forecast: what would happen if a running server failed now.

use apelora_api::{Member, Members};
use apelora_fencing::condition::MemberState;
use apelora_fencing::status::MapCondition;
use maud::{Markup, html};
use std::collections::BTreeMap;

use crate::member_state::{Tone, badge, is_alive, is_only_shutting_down};
use crate::text::{join, prose, sentence, server_url, url_encode};

/// Maximum number of servers that the forecast lists without collapsing any group.
const MAX_EXPANDED_ROWS: usize = 12;

/// Returns the reason, if any, why Apelora would not switch `member` off if the member failed now.
fn obstacle(members: &Members, member: &Member) -> Option<String> {
    if members.map.as_ref().is_none_or(|map| map.condition == MapCondition::None) {
        return Some("there is no BMC map".to_owned());
    }
    if members.map.as_ref().is_some_and(|map| map.condition == MapCondition::Invalid) {
        return Some("the BMC map is invalid".to_owned());
    }
    if members.leader.dry_run == Some(true) {
        return Some("the worker runs with `--dry-run`".to_owned());
    }
    if member.provider.is_none() {
        return Some("the BMC map does not name its controller".to_owned());
    }
    if is_only_shutting_down(member) {
        return Some("it has begun a clean shutdown".to_owned());
    }
    if member.has_work_lock() || member.held {
        let authors: Vec<_> = member.work_locks().map(|lock| lock.asserted_by.as_str()).collect();
        return Some(if authors.is_empty() {
            "a power lock keeps it on".to_owned()
        } else {
            format!("power lock by {}", join(&authors))
        });
    }
    if member.condition.state == MemberState::Unprotected {
        let reason = member.condition.sentence.trim_start_matches("running, but ");
        return Some(reason.trim_start_matches("if it fails, ").to_owned());
    }
    if let Some(reason) = member.check.as_ref().and_then(|check| check.reason.as_ref()) {
        return Some(reason.sentence.clone().unwrap_or_else(|| reason.code.to_string()));
    }
    let statuses = || members.members.iter().filter_map(|member| member.status.as_ref());
    let (total, silent) =
        (statuses().count(), statuses().filter(|status| status.counts_offline()).count() + 1);
    // If half or more of the servers are silent, the network may be at fault, so none is switched off.
    (2 * silent >= total).then(|| format!("{silent} of {total} servers would be silent, so a person decides"))
}

/// Renders the failure forecast for each running server. Servers that Apelora would not switch off come
/// first.
pub(crate) fn table(members: &Members) -> Markup {
    let mut groups: BTreeMap<Option<String>, Vec<&Member>> = BTreeMap::new();
    for member in members.members.iter().filter(|member| is_alive(member)) {
        groups.entry(obstacle(members, member)).or_default().push(member);
    }
    let total: usize = groups.values().map(Vec::len).sum();
    let is_open = |servers: &[&Member]| total <= MAX_EXPANDED_ROWS || servers.len() <= MAX_EXPANDED_ROWS / 4;
    // `None` sorts first.
    let (open, collapsed): (Vec<_>, Vec<_>) = groups.iter().rev().partition(|(_, servers)| is_open(servers));
    html! {
        @if total > 0 {
            section #prospect.card {
                h2 { "If a server failed now" }
                @if !open.is_empty() { (rows_table(&open)) }
                @for group in &collapsed {
                    details id=(format!("prospect-{}", url_encode(group.0.as_deref().unwrap_or_default()))) {
                        summary {
                            (group.1.len())
                            @match group.0 {
                                None => " would be switched off, and their instances restart elsewhere",
                                Some(reason) => { " would not be switched off: " (prose(reason)) }
                            }
                        }
                        (rows_table(std::slice::from_ref(group)))
                    }
                }
            }
        }
    }
}

fn rows_table(groups: &[(&Option<String>, &Vec<&Member>)]) -> Markup {
    html! {
        table.stacked {
            thead { tr { th { "Server" } th { "Would be switched off" } th { "Move elsewhere" } th { "Wait for its return" } } }
            tbody {
                @for (obstacle, member) in groups.iter().flat_map(|(reason, servers)| servers.iter().map(move |member| (reason, member))) {
                    tr {
                        th scope="row" { a href=(server_url(&member.name)) { (member.name) } }
                        td data-label="Switched off" {
                            @match obstacle {
                                None => (badge(Tone::Fine, "Yes")),
                                Some(reason) => { (badge(Tone::Wait, "No")) " " span.quiet { (prose(&sentence(reason))) } }
                            }
                        }
                        td data-label="Move elsewhere" { (instance_count(member.instances.restart + member.instances.moved)) }
                        td data-label="Wait for it" { (instance_count(member.instances.stay)) }
                    }
                }
            }
        }
    }
}

fn instance_count(number: usize) -> Markup {
    html! { @if number == 0 { span.quiet { "none" } } @else { (number) } }
}
