//! Formats the output of `apelora member list`.
//!
//! The output is the verdict, with the leader and each member's condition. Members that need an operator come
//! first.

use std::collections::BTreeMap;

use apelora_client::api::{Condition, Level, Member, Members, ServerState, Status};
use apelora_fencing::cluster_view::ListedStatus;

use super::{member_work, network_lease, status};
use crate::printable::printable;
use crate::table::hanging_indent;

/// Members in the same condition.
struct Group<'a> {
    members: Vec<&'a str>,
    condition: &'a Condition,
}

/// Formats a paragraph of a section. Wrapped lines are indented further.
fn item(text: &str, max_width: Option<usize>) -> String {
    hanging_indent("  ", text, max_width.map(|max_width| max_width.saturating_sub(2))).replace('\n', "\n  ")
}

/// Formats the member list. `max_width` is the width of the terminal, if there is one.
pub(super) fn render(list: &Members, status: &Status, max_width: Option<usize>) -> String {
    let mut parts =
        vec![format!("{}\n{}", status::opening(status, max_width), printable(&list.leader.sentence))];
    parts.extend(list.leader.problem.as_ref().map(|errors| format!("Errors: {}", printable(errors))));
    parts
        .extend((!status.servers.is_empty()).then(|| status::server_table(&status.servers, true, max_width)));
    let says_more = |member: &&Member| {
        let Condition { state, reason, needs_person, .. } = &member.condition;
        *state != ServerState::Online
            || reason.is_some()
            || *needs_person
            || member.status != Some(ListedStatus::Online)
    };
    // The heading must not contradict the headline, which allows a passing problem some time.
    let (urgent, others): (Vec<_>, Vec<_>) = groups(list.members.iter().filter(says_more))
        .into_iter()
        .partition(|group| status.needs_person && group.condition.needs_person);
    let describe = |group: &Group<'_>| format!("{}: {}", group.members.join(", "), group.condition.sentence);
    let locks = list.members.iter().flat_map(|member| {
        member_work::describe_work_locks(member).map(|lock| format!("{} {lock}", member.name))
    });
    let valves = list.members.iter().filter_map(|member| {
        let valve = member.network_lease.as_ref()?.valve;
        Some((network_lease::reported_valve(valve), member.name.as_str()))
    });
    let mut by_valve = BTreeMap::<_, Vec<_>>::new();
    valves.for_each(|(valve, name)| by_valve.entry(valve).or_default().push(name));
    for (heading, items) in [
        ("Action required:", urgent.iter().map(describe).collect::<Vec<_>>()),
        ("Other states:", others.iter().map(describe).collect()),
        ("Locked for planned maintenance:", locks.collect()),
        (
            "Valves:",
            by_valve.iter().map(|(valve, names)| format!("{}: {valve}.", names.join(", "))).collect(),
        ),
    ] {
        if !items.is_empty() {
            let items: Vec<_> = items.iter().map(|text| item(text, max_width)).collect();
            parts.push(format!("{heading}\n{}", items.join("\n")));
        }
    }
    if let Some(problem) = list.map.as_ref().and_then(|map| map.problem.as_ref()) {
        parts.push(format!("The BMC map is invalid, so nothing is powered off: {}", printable(problem)));
    }
    if status.needs_person && status.level == Level::AtRisk {
        parts.push("`apelora status` says what to do.".to_owned());
    }
    parts.join("\n\n")
}

/// Groups members by condition, starting with the most urgent one.
fn groups<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<Group<'a>> {
    let mut groups: Vec<Group<'a>> = Vec::new();
    for member in members {
        match groups.iter_mut().find(|group| *group.condition == member.condition) {
            Some(group) => group.members.push(&member.name),
            None => groups.push(Group { members: vec![&member.name], condition: &member.condition }),
        }
    }
    groups.sort_by_key(|group| group.condition.state);
    groups
}
