//! Formats the output of `apelora member list`.
//!
//! The output starts with a one-sentence summary. Members that need an operator are listed first, then other
//! unhealthy members, then healthy ones.

use apelora_client::api::{Condition, Member, Members};
use apelora_fencing::condition::MemberState;
use apelora_fencing::status::MapCondition;

use super::member_work;
use crate::printable::printable;
use crate::table::hanging_indent;

/// Members in the same condition.
struct Group<'a> {
    members: Vec<&'a str>,
    condition: &'a Condition,
}

impl Group<'_> {
    /// Formats the group as the member names, a colon and their condition's explanation. Wrapped lines are
    /// indented.
    fn render(&self, max_width: Option<usize>) -> String {
        let text = format!("{}: {}.", self.members.join(", "), self.condition.sentence);
        let lines = hanging_indent("  ", &text, max_width.map(|max_width| max_width.saturating_sub(2)));
        lines.replace('\n', "\n  ")
    }
}

/// Formats the member list. `max_width` is the width of the terminal, if there is one.
pub(super) fn render(list: &Members, max_width: Option<usize>) -> String {
    let title = hanging_indent("", &printable(&apelora_pages::headline(list).title), max_width);
    let mut text = format!("{title}\n{}\n", printable(&list.leader.sentence));
    if let Some(map) = &list.map {
        if let Some(problem) = &map.problem {
            text.push_str(&format!(
                "The BMC map is invalid, so nothing is switched off: {}\n",
                printable(problem)
            ));
        }
        if map.condition == MapCondition::None {
            text.push_str("There is no BMC map: nothing is ever switched off.\n");
        }
    }
    let is_healthy =
        |condition: &Condition| condition.state == MemberState::Healthy && !condition.needs_person;
    let healthy: Vec<_> = list.members.iter().filter(|member| is_healthy(&member.condition)).collect();
    // A healthy member is listed here too if its sentence says more, as for one that is Blocked.
    let others: Vec<_> = list
        .members
        .iter()
        .filter(|member| member.condition.sentence != MemberState::Healthy.as_str())
        .collect();
    let (urgent, others): (Vec<_>, Vec<_>) =
        groups(&others).into_iter().partition(|group| group.condition.needs_person);
    for (heading, groups) in [("Somebody is needed:", urgent), ("In progress, no action needed:", others)] {
        if !groups.is_empty() {
            let lines: Vec<_> = groups.iter().map(|group| group.render(max_width)).collect();
            text.push_str(&format!("\n{heading}\n{}\n", lines.join("\n")));
        }
    }
    let mut locked = Vec::new();
    for member in &list.members {
        for lock in member.work_locks() {
            locked.push(hanging_indent(
                "  ",
                &format!("{} {}", member.name, member_work::describe_lock(lock)),
                max_width,
            ));
        }
    }
    if !locked.is_empty() {
        text.push_str(&format!("\nLocked for planned work:\n{}\n", locked.join("\n")));
    }
    if !healthy.is_empty() {
        let names: Vec<_> = healthy.iter().map(|member| member.name.as_str()).collect();
        text.push('\n');
        text.push_str(&hanging_indent(
            "",
            &format!("{} healthy: {}", healthy.len(), names.join(", ")),
            max_width,
        ));
    }
    text.trim_end().to_owned()
}

/// Groups members by condition, starting with the most urgent one.
fn groups<'a>(members: &[&'a Member]) -> Vec<Group<'a>> {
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
