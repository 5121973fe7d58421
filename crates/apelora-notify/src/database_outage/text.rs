//! The text of notifications about a database outage.

use std::time::Duration;

use apelora_status::VERSION;
use apelora_status::time::format_duration;

use super::Diagnosis;
use crate::message::{Content, Severity, Topic, list};

const GALERA_STATUS: &str = "apelora-galera status";
const RUNBOOK: &str = "runbooks/site-outage#the-database-is-unavailable";

/// Why an outage is notified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// The agents are about to recover the database.
    Waiting,
    ActionRequired,
    Reminder,
}

/// Describes an outage that `host` has seen for `time`.
pub(super) fn unavailable(host: &str, time: Duration, diagnosis: &Diagnosis, occasion: Occasion) -> Content {
    let needs_person = occasion != Occasion::Waiting;
    let cause = |error: &str| format!("Cause: {}.", error.trim_end_matches('.'));
    let (missing, cause, command) = match diagnosis {
        Diagnosis::Reported(report) => (
            report.missing.as_slice(),
            report.cause.clone(),
            report.command.as_deref().or(needs_person.then_some(GALERA_STATUS)),
        ),
        Diagnosis::Probed { error, missing } => (missing.as_slice(), cause(error), Some(GALERA_STATUS)),
        Diagnosis::Other(error) => (&[][..], cause(error), Some("apelora db status")),
        Diagnosis::NoWorker { problem } => return no_worker(host, time, problem.as_deref(), occasion),
    };
    let is_automatic = matches!(diagnosis, Diagnosis::Reported(report) if report.is_automatic);
    let has_own_command = matches!(diagnosis, Diagnosis::Reported(report) if report.command.is_some());
    let lines = [
        Some(format!(
            "The database has been unavailable on {host} for {}. Failover is not working, unless another host can \
             still use the database.",
            format_duration(time)
        )),
        (!missing.is_empty()).then(|| format!("Missing database hosts: {}.", list(missing))),
        (is_automatic && needs_person).then(|| "The automatic recovery is overdue.".to_owned()),
        (!needs_person).then(|| "No action required yet.".to_owned()),
        Some(cause).filter(|cause| !cause.is_empty()),
        // The agent's cause introduces its own command, with any precondition.
        (command.is_some() && !has_own_command).then(|| format!("Run this on {host}:")),
        command.map(|command| format!("`{command}`")),
    ];
    let title = match occasion {
        Occasion::Waiting => format!("Database unavailable on {host}: waiting for automatic recovery"),
        Occasion::ActionRequired => format!("Database unavailable on {host}: action required"),
        Occasion::Reminder => format!("Reminder. Database unavailable on {host}: action required"),
    };
    Content {
        severity: if needs_person { Severity::Critical } else { Severity::Warning },
        needs_person,
        commands: command.map(str::to_owned).into_iter().collect(),
        runbook: needs_person.then(|| RUNBOOK.to_owned()),
        ..Content::new(Topic::DatabaseUnavailable, &title, lines.into_iter().flatten())
    }
}

/// Describes an upgrade that has left the cluster without a worker for `time`.
fn no_worker(host: &str, time: Duration, problem: Option<&str>, occasion: Occasion) -> Content {
    const COMMAND: &str = "apelora host list";
    let lines = [
        format!(
            "No worker has run for {}, so nothing fails over. {host} has Apelora {VERSION}, and the database belongs to \
             another version.",
            format_duration(time)
        ),
        problem.map_or_else(
            || "Install the same package on all hosts. This shows their versions:".to_owned(),
            |problem| {
                format!(
                    "The upgrade has failed: {}. Fix that, and check the hosts:",
                    problem.trim_end_matches('.')
                )
            },
        ),
        format!("`{COMMAND}`"),
    ];
    let reminder = if occasion == Occasion::Reminder { "Reminder. " } else { "" };
    Content {
        severity: Severity::Critical,
        needs_person: true,
        commands: vec![COMMAND.to_owned()],
        runbook: Some("install#upgrades".to_owned()),
        ..Content::new(
            Topic::DatabaseUnavailable,
            &format!("{reminder}Upgrade unfinished on {host}: action required"),
            lines,
        )
    }
}

/// Describes the end of such a time.
pub(super) fn worker_runs(time: Duration) -> Content {
    let line = format!("A worker runs again, after at least {} without one.", format_duration(time));
    all_clear("A worker runs again", line)
}

/// Describes the end of an outage that `host` saw for `time`.
pub(super) fn available(host: &str, time: Duration) -> Content {
    let line = format!(
        "The database works again on {host}. It was unavailable for at least {}.",
        format_duration(time)
    );
    all_clear(&format!("Database available again on {host}"), line)
}

fn all_clear(title: &str, first_line: String) -> Content {
    const COMMAND: &str = "apelora status";
    let lines =
        [first_line, "To check that the servers are protected, run:".to_owned(), format!("`{COMMAND}`")];
    Content { commands: vec![COMMAND.to_owned()], ..Content::new(Topic::DatabaseAvailable, title, lines) }
}
