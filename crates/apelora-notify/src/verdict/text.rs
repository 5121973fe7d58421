//! The words of messages about the verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use apelora_api::{Advice, Finding, Level, Status};
use apelora_status::time::format_duration;

use super::gist::{Concern, Urgency};
use crate::message::{Content, Severity, Topic, list};

/// Maximum number of findings in a message.
const FINDINGS_MAX: usize = 5;

/// Describes the verdict.
///
/// `newly_off` are the members whose recovery has just ended. `standing` are the earlier calls for a person that
/// `status` does not show.
pub(super) fn describe(
    status: &Status,
    topic: Topic,
    newly_off: &[&String],
    standing: &[Concern],
) -> Content {
    let mut findings: Vec<(&Finding, Urgency)> =
        status.findings.iter().filter_map(|finding| Some((finding, Urgency::of(finding)?))).collect();
    let worst_finding = findings.iter().map(|&(_, urgency)| urgency).max();
    let worst = worst_finding.max(standing.iter().map(|call| call.urgency).max());
    if worst_finding >= Some(Urgency::Handled) {
        // While something is down, risks that pass by themselves would only bury what matters.
        findings.retain(|&(_, urgency)| urgency != Urgency::Passing);
    }
    let called_to: BTreeSet<&String> =
        standing.iter().map(|call| &call.member).filter(|member| !member.is_empty()).collect();
    let mut members: BTreeSet<&String> = findings
        .iter()
        .filter(|&&(_, urgency)| Some(urgency) == worst)
        .flat_map(|(finding, _)| &finding.members)
        .collect();
    if worst > worst_finding {
        members.clone_from(&called_to);
    }
    let members: Vec<String> = members.into_iter().cloned().collect();

    let state = match worst {
        None => "All clear",
        Some(Urgency::Passing) if status.level == Level::Unknown => "Status unknown",
        Some(Urgency::Passing) => "At risk for now",
        Some(Urgency::NeedsPerson) if !status.has_cluster() => STILL_TO_DO,
        Some(Urgency::NeedsPerson) => "At risk, action required",
        Some(Urgency::Handled) => "Failure detected",
        Some(Urgency::Urgent) => "Action required",
    };
    let title = match topic {
        Topic::RecoveryFinished => format!("Failover of {} has ended. {state}", list(newly_off)),
        _ if members.is_empty() => state.to_owned(),
        _ => format!("{state}: {}", list(&members)),
    };
    let title = if topic == Topic::Reminder { format!("Reminder. {title}") } else { title };

    let mut lines: Vec<String> = status.opening().into_iter().map(str::to_owned).collect();
    let mut commands = Vec::new();
    for (finding, _) in findings.iter().take(FINDINGS_MAX) {
        let Advice { text, command, .. } = finding.instructions();
        // The headline may consist of the most urgent finding.
        if !status.headline.contains(&text) {
            lines.push(text);
        }
        // Advice leads up to its command, even if an earlier finding has the same.
        if let Some(command) =
            command.filter(|command| finding.advice.is_some() || !commands.contains(command))
        {
            lines.push(format!("`{command}`"));
            commands.push(command);
        }
    }
    if findings.len() > FINDINGS_MAX {
        lines.push(format!("`apelora status` shows {} more.", findings.len() - FINDINGS_MAX));
    }
    if !called_to.is_empty() {
        let names: Vec<&String> = called_to.into_iter().collect();
        lines.push(format!("Action is still required for {}, as notified before.", list(&names)));
    } else if !standing.is_empty() {
        lines.push("Action is still required, as notified before.".to_owned());
    }
    // No line quotes a reason that a user gave, so these commands are Apelora's own.
    for command in lines.iter().flat_map(|line| quoted_commands(line)) {
        if !commands.contains(&command) {
            commands.push(command);
        }
    }
    let severity = match worst {
        None | Some(Urgency::Passing) => Severity::Info,
        Some(Urgency::NeedsPerson | Urgency::Handled) => Severity::Warning,
        Some(Urgency::Urgent) => Severity::Critical,
    };
    let needs_person = status.needs_person || !standing.is_empty();
    let recovered = newly_off.iter().map(ToString::to_string).collect();
    let first_call = findings.iter().find(|(finding, _)| finding.needs_person);
    let runbook = first_call.and_then(|(finding, _)| finding.runbook()).map(str::to_owned);
    Content {
        severity,
        needs_person,
        members,
        recovered,
        commands,
        runbook,
        ..Content::new(topic, &title, lines)
    }
}

/// Describes an outage of the database that has lasted for `time`, and has just ended.
pub(super) fn stall(status: &Status, time: Duration) -> Content {
    let (time, command) = (format_duration(Duration::from_secs(time.as_secs())), "apelora incident list");
    let has_lease = status.servers.iter().any(|server| server.network_lease.is_some());
    let valves =
        "If the servers' network failed, armed servers may have isolated themselves and their instances.";
    let lines = [
        Some(format!("Apelora could not use its database for {time}, so it monitored nothing.")),
        has_lease.then(|| valves.to_owned()),
        Some(format!("Another notification follows if something stays wrong. Next: `{command}`")),
    ];
    Content {
        severity: Severity::Warning,
        commands: vec![command.to_owned()],
        ..Content::new(
            Topic::RecoveryMissed,
            &format!("Not monitored for {time}"),
            lines.into_iter().flatten(),
        )
    }
}

/// Returns the commands that stand between backticks in `line`.
fn quoted_commands(line: &str) -> impl Iterator<Item = String> {
    line.split("`apelora ").skip(1).filter_map(|rest| Some(format!("apelora {}", rest.split_once('`')?.0)))
}

const STILL_TO_DO: &str = "Still to do";

/// A first target is usually added while protection is not enabled yet, and that is no alarm.
fn greeting_title(content: &Content, level: Level) -> String {
    let is_routine = content.needs_person && content.severity == Severity::Warning && level != Level::Down;
    let state = match content.members.as_slice() {
        _ if !is_routine => content.title.clone(),
        [] => STILL_TO_DO.to_owned(),
        members => format!("{STILL_TO_DO}: {}", list(members)),
    };
    format!("Notifications are set up. {state}")
}

/// Turns the description of a verdict into the first message to a new target.
pub(super) fn greeting(mut content: Content, status: &Status, is_current: bool, everything: bool) -> Content {
    content.topic = Topic::TargetAdded;
    if !is_current {
        content
            .lines
            .push("This is the latest notified status. `apelora status` shows the current one.".to_owned());
        content.commands.push("apelora status".to_owned());
    }
    content.title = greeting_title(&content, status.level);
    let scope = match (everything, status.has_cluster()) {
        (true, true) => "every change of the status and of the holds",
        (true, false) => "every change of the holds",
        (false, _) => "what requires action",
    };
    content.lines.insert(0, format!("From now on, Apelora reports here {scope}."));
    content
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_message_is_an_alarm_only_if_something_is_down() {
        for (title, severity, level, expected) in [
            ("At risk, action required: s1", Severity::Warning, Level::AtRisk, "Still to do: s1"),
            ("Failure detected: s1", Severity::Warning, Level::Down, "Failure detected: s1"),
            ("Action required: s1", Severity::Critical, Level::Down, "Action required: s1"),
        ] {
            let (members, content) = (vec!["s1".to_owned()], Content::new(Topic::VerdictChanged, title, []));
            let content = Content { severity, needs_person: true, members, ..content };
            assert_eq!(greeting_title(&content, level), format!("Notifications are set up. {expected}"));
        }
    }
}
