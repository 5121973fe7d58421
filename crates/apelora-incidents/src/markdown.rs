//! Writes an incident as Markdown, for a report.

use std::fmt::Write as _;

use apelora_api::{Incident, IncidentDetail, IncidentInstance, IncidentStart};
use apelora_status::foreign_text::quotable;
use apelora_status::text::instance_label;
use apelora_status::time::format_downtime;

use crate::clock::{format_offset, readable};

/// Says which way the durations of an incident may be wrong: `at most` or `at least`.
pub fn limit_word(incident: &Incident) -> &'static str {
    if incident.start == IncidentStart::FirstRecord { "at least" } else { "at most" }
}

/// Formats the downtime of an instance. One that was left stopped has no limit.
pub fn downtime_text(instance: &IncidentInstance) -> Option<String> {
    instance.downtime_secs.filter(|_| !instance.is_left_stopped).map(format_downtime)
}

/// Writes an incident as Markdown with tables. Times are in UTC.
pub fn markdown(detail: &IncidentDetail) -> String {
    let IncidentDetail { incident, steps, instances, records, notes } = detail;
    let mut text = format!(
        "# Failure of {}, {} UTC\n\n{}\n\nIncident {}\n\n## Timeline\n\n| Time (UTC) | After | What happened | By |\n|---|--:|---|---|\n",
        escape(if incident.is_of_cluster() { "the cluster" } else { &incident.member }),
        readable(&incident.began_at),
        escape(&incident.sentence),
        escape(&incident.id),
    );
    for step in steps {
        let actor = escape(step.actor.as_deref().unwrap_or_default());
        let _ = writeln!(
            text,
            "| {} | {} | {} | {actor} |",
            readable(&step.at),
            format_offset(step.after_secs),
            escape(&step.sentence)
        );
    }
    if !instances.is_empty() {
        let _ = writeln!(
            text,
            "\n## Instances\n\n| Instance | Down for {} | Went to | Outcome |\n|---|--:|---|---|",
            limit_word(incident)
        );
    }
    for instance in instances {
        let cells = [
            instance_label(&instance.project, &instance.name),
            downtime_text(instance).unwrap_or_default(),
            instance.moved_to.clone().unwrap_or_default(),
            instance.sentence.clone(),
        ];
        let _ = writeln!(text, "| {} |", cells.map(|cell| escape(&cell)).join(" | "));
    }
    if !records.is_empty() {
        text.push_str("\n## Evidence\n\n| Time (UTC) | Source | Result | Details |\n|---|---|---|---|\n");
    }
    for row in records.iter().flat_map(|record| record.evidence.iter().flatten()) {
        let cells = [readable(&row.at), escape(row.kind.into()), escape(&row.outcome), escape(&row.detail)];
        let _ = writeln!(text, "| {} |", cells.join(" | "));
    }
    text.push_str("\n## Notes\n\n");
    for note in notes {
        let _ = writeln!(text, "- {}", escape(note));
    }
    text
}

/// Makes `text` one line that Markdown shows as it is, without links, mentions or HTML.
fn escape(text: &str) -> String {
    quotable(text).split(' ').map(escape_word).collect::<Vec<_>>().join(" ")
}

fn escape_word(word: &str) -> String {
    // GitHub and GitLab would link an address together with its backslashes.
    if word.contains("://") || word.contains("www.") {
        return format!("`{}`", word.replace('|', "%7C"));
    }
    let mut escaped = String::with_capacity(word.len());
    for c in word.chars() {
        if "\\*_[]<>|~#&$@!".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}
