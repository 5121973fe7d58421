//! The checks that a scenario can make.

use std::time::Duration;

use crate::condition::Condition;
use crate::phrase::{Captures, Phrase, Servers};
use crate::step::Command;

/// What a scenario checks: the state of the site, or what a real process says.
#[derive(Debug, Clone)]
pub enum Check {
    Site(Condition),
    Member(Servers, MemberState),
    /// The verdict contains this text, or does not.
    Verdict {
        text: String,
        says: bool,
    },
    PersonNeeded(bool),
    Says {
        worker: Option<usize>,
        text: String,
    },
    Metrics {
        worker: usize,
        text: String,
    },
    Ready {
        worker: usize,
        ready: bool,
    },
    Command {
        command: Command,
        says: bool,
        text: String,
    },
    ExitCode {
        command: Command,
        code: u64,
        /// Whether the command must exit with `code`, or with any other.
        is_expected: bool,
    },
}

/// A state of a member of the network lease.
#[derive(Debug, Clone, Copy)]
pub enum MemberState {
    Armed,
    Released,
    Closed,
    Sending,
    Barred,
    RebootedItself,
}

/// The sentence patterns that a scenario can use as checks, each with its parser.
pub(crate) const CHECKS: &[Phrase<Check>] = &[
    ("SERVER is on", |f| site(Condition::Power { servers: f.servers[0].clone(), on: true })),
    ("SERVER is off", |f| site(Condition::Power { servers: f.servers[0].clone(), on: false })),
    ("SERVER is switched off", |f| site(Condition::SwitchedOff { servers: f.servers[0].clone(), times: 1 })),
    ("SERVER is switched off again", |f| {
        site(Condition::SwitchedOff { servers: f.servers[0].clone(), times: 2 })
    }),
    ("SERVER is sent a power-off", |f| site(Condition::Sent(f.servers[0].clone()))),
    ("INSTANCE runs on SERVER", |f| {
        site(Condition::RunsOn { instance: f.names[0].clone(), server: f.servers[0].single()? })
    }),
    ("INSTANCE runs on another server than SERVER", |f| {
        site(Condition::RunsElsewhere { instance: f.names[0].clone(), server: f.servers[0].single()? })
    }),
    ("INSTANCE runs", |f| site(Condition::Runs { instance: f.names[0].clone(), runs: true })),
    ("INSTANCE does not run", |f| site(Condition::Runs { instance: f.names[0].clone(), runs: false })),
    ("every instance runs", |_| site(Condition::AllRun)),
    ("INSTANCE started before INSTANCE", |f| started_before(f, Duration::ZERO)),
    ("INSTANCE started at least N s before INSTANCE", |f| started_before(f, f.seconds())),
    ("all starts happened within N s", |f| site(Condition::StartedTogether(f.seconds()))),
    ("the cluster lists SERVER as VALUE", |f| {
        let status = f.text();
        if !STATUSES.contains(&status.as_str()) {
            return Err(format!("`{status}` is no status of Incus; write one of: {}", STATUSES.join(", ")));
        }
        site(Condition::Listed { servers: f.servers[0].clone(), status })
    }),
    ("SERVER is armed", |f| member(f, MemberState::Armed)),
    ("SERVER is released", |f| member(f, MemberState::Released)),
    ("SERVER has a closed valve", |f| member(f, MemberState::Closed)),
    ("SERVER has no closed valve", |f| member(f, MemberState::Sending)),
    ("SERVER was barred", |f| member(f, MemberState::Barred)),
    ("SERVER has rebooted itself", |f| member(f, MemberState::RebootedItself)),
    ("the verdict says TEXT", |f| Ok(Check::Verdict { text: f.text(), says: true })),
    ("the verdict does not say TEXT", |f| Ok(Check::Verdict { text: f.text(), says: false })),
    ("a person is needed", |_| Ok(Check::PersonNeeded(true))),
    ("no person is needed", |_| Ok(Check::PersonNeeded(false))),
    ("WORKER says TEXT", |f| Ok(Check::Says { worker: Some(f.workers[0]), text: f.text() })),
    ("a worker says TEXT", |f| Ok(Check::Says { worker: None, text: f.text() })),
    ("the metrics of WORKER have TEXT", |f| Ok(Check::Metrics { worker: f.workers[0], text: f.text() })),
    ("WORKER is ready", |f| Ok(Check::Ready { worker: f.workers[0], ready: true })),
    ("WORKER is not ready", |f| Ok(Check::Ready { worker: f.workers[0], ready: false })),
    ("apelora COMMAND does not say TEXT", |f| command_check(f, false, false)),
    ("apelora COMMAND says TEXT", |f| command_check(f, false, true)),
    ("apelora COMMAND does not exit with N", |f| Ok(exit_code_check(f, false))),
    ("apelora COMMAND exits with N", |f| Ok(exit_code_check(f, true))),
    ("as a tenant apelora COMMAND does not say TEXT", |f| command_check(f, true, false)),
    ("as a tenant apelora COMMAND says TEXT", |f| command_check(f, true, true)),
];

fn site(condition: Condition) -> Result<Check, String> {
    Ok(Check::Site(condition))
}

fn member(captures: &Captures, state: MemberState) -> Result<Check, String> {
    Ok(Check::Member(captures.servers[0].clone(), state))
}

fn started_before(captures: &Captures, gap: Duration) -> Result<Check, String> {
    site(Condition::StartedBefore {
        first: captures.names[0].clone(),
        second: captures.names[1].clone(),
        gap,
    })
}

fn exit_code_check(found: &Captures, is_expected: bool) -> Check {
    let command = Command { tenant: false, arguments: found.command.clone() };
    Check::ExitCode { command, code: found.numbers[0], is_expected }
}

fn command_check(captures: &Captures, tenant: bool, says: bool) -> Result<Check, String> {
    let command = Command { tenant, arguments: captures.command.clone() };
    Ok(Check::Command { command, says, text: captures.text() })
}

/// The statuses that Incus gives its members. With any other word, a `never` line could not fail.
const STATUSES: [&str; 6] = ["Online", "Offline", "Blocked", "Evacuated", "Evacuating", "Restoring"];
