//! The checks that a scenario can make.

use std::time::Duration;

use super::phrase::{Captures, Phrase, Servers};
use super::step::Command;

/// A condition that a scenario checks.
#[derive(Debug, Clone)]
pub(super) enum Check {
    Power { servers: Servers, on: bool },
    SwitchedOff { servers: Servers, times: usize },
    Sent(Servers),
    RunsOn { instance: String, server: String },
    RunsElsewhere { instance: String, server: String },
    Runs { instance: String, runs: bool },
    AllRun,
    StartedBefore { first: String, second: String, gap: Duration },
    StartedTogether(Duration),
    Listed { servers: Servers, status: String },
    Says { worker: Option<usize>, text: String },
    Metrics { worker: usize, text: String },
    Ready { worker: usize, ready: bool },
    Command { command: Command, says: bool, text: String },
}

/// The sentence patterns that a scenario can use as checks, each with its parser.
pub(super) const CHECKS: &[Phrase<Check>] = &[
    ("SERVER is on", |f| Ok(Check::Power { servers: f.servers[0].clone(), on: true })),
    ("SERVER is off", |f| Ok(Check::Power { servers: f.servers[0].clone(), on: false })),
    ("SERVER is switched off", |f| Ok(Check::SwitchedOff { servers: f.servers[0].clone(), times: 1 })),
    ("SERVER is switched off again", |f| Ok(Check::SwitchedOff { servers: f.servers[0].clone(), times: 2 })),
    ("SERVER is sent a power-off", |f| Ok(Check::Sent(f.servers[0].clone()))),
    ("INSTANCE runs on SERVER", |f| {
        Ok(Check::RunsOn { instance: f.names[0].clone(), server: f.servers[0].single()? })
    }),
    ("INSTANCE runs on another server than SERVER", |f| {
        Ok(Check::RunsElsewhere { instance: f.names[0].clone(), server: f.servers[0].single()? })
    }),
    ("INSTANCE runs", |f| Ok(Check::Runs { instance: f.names[0].clone(), runs: true })),
    ("INSTANCE does not run", |f| Ok(Check::Runs { instance: f.names[0].clone(), runs: false })),
    ("every instance runs", |_| Ok(Check::AllRun)),
    ("INSTANCE started before INSTANCE", |f| started_before(f, Duration::ZERO)),
    ("INSTANCE started at least N s before INSTANCE", |f| started_before(f, f.seconds())),
    ("all starts happened within N s", |f| Ok(Check::StartedTogether(f.seconds()))),
    ("the cluster lists SERVER as VALUE", |f| {
        Ok(Check::Listed { servers: f.servers[0].clone(), status: f.texts[0].clone() })
    }),
    ("WORKER says TEXT", |f| Ok(Check::Says { worker: Some(f.workers[0]), text: f.texts[0].clone() })),
    ("a worker says TEXT", |f| Ok(Check::Says { worker: None, text: f.texts[0].clone() })),
    ("the metrics of WORKER have TEXT", |f| {
        Ok(Check::Metrics { worker: f.workers[0], text: f.texts[0].clone() })
    }),
    ("WORKER is ready", |f| Ok(Check::Ready { worker: f.workers[0], ready: true })),
    ("WORKER is not ready", |f| Ok(Check::Ready { worker: f.workers[0], ready: false })),
    ("apelora COMMAND does not say TEXT", |f| command_check(f, false, false)),
    ("apelora COMMAND says TEXT", |f| command_check(f, false, true)),
    ("as a tenant apelora COMMAND does not say TEXT", |f| command_check(f, true, false)),
    ("as a tenant apelora COMMAND says TEXT", |f| command_check(f, true, true)),
];

fn started_before(captures: &Captures, gap: Duration) -> Result<Check, String> {
    Ok(Check::StartedBefore { first: captures.names[0].clone(), second: captures.names[1].clone(), gap })
}

fn command_check(captures: &Captures, tenant: bool, says: bool) -> Result<Check, String> {
    let command = Command { tenant, arguments: captures.command.clone() };
    Ok(Check::Command { command, says, text: captures.texts[0].clone() })
}
