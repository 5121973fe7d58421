//! The words of messages about the verdict.

use std::collections::BTreeSet;

use apelora_api::{Finding, Level, Status};

use super::gist::Urgency;
use crate::message::{Content, Severity, Topic, list};

/// Maximum number of findings in a message.
const FINDINGS_MAX: usize = 5;

/// Describes the verdict. `newly_off` are the members whose recovery has just ended.
pub(super) fn describe(status: &Status, topic: Topic, newly_off: &[&String]) -> Content {
    let mut findings: Vec<(&Finding, Urgency)> =
        status.findings.iter().filter_map(|finding| Some((finding, Urgency::of(finding)?))).collect();
    let worst = findings.iter().map(|&(_, urgency)| urgency).max();
    if worst >= Some(Urgency::Handled) {
        // While something is down, risks that pass by themselves would only bury what matters.
        findings.retain(|&(_, urgency)| urgency != Urgency::Passing);
    }
    let members: BTreeSet<&String> = findings
        .iter()
        .filter(|&&(_, urgency)| Some(urgency) == worst)
        .flat_map(|(finding, _)| &finding.members)
        .collect();
    let members: Vec<String> = members.into_iter().cloned().collect();

    let state = match worst {
        None => "All clear",
        Some(Urgency::Passing) if status.level() == Level::Unknown => "No verdict for now",
        Some(Urgency::Passing) => "At risk for now",
        Some(Urgency::NeedsPerson) => "At risk until you act",
        Some(Urgency::Handled) => "Handling a failure",
        Some(Urgency::Urgent) => "You are needed",
    };
    let title = match topic {
        Topic::RecoveryFinished => format!("Recovery of {} has ended. {state}", list(newly_off)),
        _ if members.is_empty() => state.to_owned(),
        _ => format!("{state}: {}", list(&members)),
    };
    let title = if topic == Topic::Reminder { format!("Reminder. {title}") } else { title };

    let mut lines = vec![status.headline.clone()];
    let mut commands = Vec::new();
    for (Finding { sentence, command, .. }, _) in findings.iter().take(FINDINGS_MAX) {
        // The headline may consist of the most urgent finding.
        let mut line = sentence.strip_prefix(&status.headline).unwrap_or(sentence).trim().to_owned();
        if status.headline.contains(&line) {
            line.clear();
        }
        if let Some(command) = command.as_ref().filter(|command| !commands.contains(*command)) {
            if !sentence.contains(command) {
                line = format!("{line} Next: `{command}`").trim_start().to_owned();
            }
            commands.push(command.clone());
        }
        lines.extend(Some(line).filter(|line| !line.is_empty()));
    }
    if findings.len() > FINDINGS_MAX {
        lines.push(format!("`apelora status` shows {} more.", findings.len() - FINDINGS_MAX));
        commands.push("apelora status".to_owned());
    }
    let severity = match worst {
        None | Some(Urgency::Passing) => Severity::Info,
        Some(Urgency::NeedsPerson | Urgency::Handled) => Severity::Warning,
        Some(Urgency::Urgent) => Severity::Critical,
    };
    let needs_person = status.needs_person;
    Content { severity, needs_person, members, commands, ..Content::new(topic, &title, lines) }
}

/// The first message to a new target: what it will get, and the present verdict.
pub(crate) fn greeting(status: &Status, everything: bool) -> Content {
    let mut content = describe(status, Topic::TargetAdded, &[]);
    content.title = format!("Messages are set up. {}", content.title);
    let scope =
        if everything { "every change of the verdict and of the holds" } else { "what needs a person" };
    content.lines.insert(0, format!("From now on, Apelora reports here {scope}."));
    content
}
