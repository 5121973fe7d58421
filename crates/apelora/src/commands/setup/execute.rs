//! Shows a plan, asks, carries it out, and says what comes next.

use std::process::Command;
use std::time::{Duration, Instant};

use apelora_client::api::{Level, Passing, Status};

use super::apply::{self, Work};
use super::incus::{Cluster, Connection};
use super::join_token::Joining;
use super::step::{Plan, Step};
use super::{plan, questions, restore, say, sharing, systems};
use crate::cli::SetupArgs;
use crate::command_error::CommandError;
use crate::commands::host::has_bmc;
use crate::commands::network_lease::advice;
use crate::config::EnvVars;
use crate::local::files::Files;
use crate::local::host::{Host, Unfinished};
use crate::local::programs;
use crate::local::snapshot::Snapshot;
use crate::output::print_raw;
use crate::sharing::state::State;

/// How long setup waits for a verdict that is not about the start of the worker.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(45);

/// Announces the plan, asks, and carries it out.
pub(super) fn execute(
    args: &SetupArgs,
    (files, host, connection): (&Files, &Host, &Connection),
    cluster: &Cluster,
    plan: &Plan,
    joining: Option<Joining>,
    environment: &EnvVars,
) -> Result<(), CommandError> {
    apply::check_network(&plan.steps)?;
    let outside = args.outside.as_deref().filter(|_| cluster.needs_token);
    // A dry run asks for no token, but checks one that is given.
    outside.filter(|given| !given.is_empty()).map(questions::token).transpose()?;
    announce(host, cluster, plan)?;
    if args.dry_run {
        return Ok(());
    }
    let has = |wanted: fn(&Step) -> bool| plan.steps.iter().any(wanted);
    let restarts = has(|step| matches!(step, Step::StartServices));
    let begins_sharing = has(|step| matches!(step, Step::BeginSharing | Step::Restore(_)));
    let next = next_steps(args, host, plan);
    if !plan.steps.is_empty() {
        super::confirm(args.yes)?;
        let token = outside.map(questions::token).transpose()?;
        let admin =
            has(|step| matches!(step, Step::AddAdministrator(_))).then(|| questions::administrator(args));
        let unfinished = Unfinished {
            was_live: host.is_live(),
            begins_sharing,
            ..host.unfinished.clone().unwrap_or_default()
        };
        let before = Snapshot::read(files)?.items().unwrap_or_default();
        let member = cluster.servers.iter().find(|it| Some(&it.name) == cluster.own.as_ref()).cloned();
        let sharing = sharing::Work { address: args.address, joining, member, before };
        let admin = admin.transpose()?;
        let mut work = Work { files, connection, environment, token, admin, unfinished, sharing };
        if restarts {
            work.note_unfinished()?;
        }
        carry_out(&mut work, &plan.steps)?;
    }
    let has_begun = begins_sharing
        || args.restore.is_some()
        || host.unfinished.as_ref().is_some_and(|unfinished| unfinished.begins_sharing)
        || are_tokens_pending(files);
    let invited = if has_begun { invite_others(files, cluster) } else { Ok(Vec::new()) };
    let is_invited = has_begun && invited.is_ok();
    let invitations = invited
        .unwrap_or_else(|error| vec![format!("No other host can join this one by a token now: {error}.")]);
    show_verdict(restarts, args.join.is_some())?;
    if !invitations.is_empty() {
        // A token must not be wrapped.
        print_raw(
            &invitations
                .iter()
                .map(|line| format!("\n{}", crate::printable::printable(line)))
                .chain(["\n".into()])
                .collect::<String>(),
        )?;
    }
    if is_invited {
        State(files).set_tokens_pending(false)?;
    }
    next.iter()
        .chain(&lease_advice(args, files, connection, host))
        .try_for_each(|line| print_raw("\n").and(say("", line)))
}

/// Offers the network lease if a member has no BMC, or says how this host gets into it.
fn lease_advice(args: &SetupArgs, files: &Files, connection: &Connection, host: &Host) -> Option<String> {
    let joined = State(files).joined().ok()??;
    if advice::is_on(&joined.version) {
        let is_new = args.join.is_some() || !advice::has_seat(&joined.version, &joined.name);
        let is_member = joined.host()?.incus_url.is_some();
        return advice::for_newcomer(&joined.version, &joined.name).filter(|_| is_new && is_member);
    }
    let Cluster { product, servers, .. } = connection.survey(host).ok()?;
    advice::offer(product, servers.len())
        .filter(|_| servers.iter().any(|server| !has_bmc(files, &joined, &server.name)))
}

/// Has the first version stored in the database, and returns how the other hosts join.
fn invite_others(files: &Files, cluster: &Cluster) -> Result<Vec<String>, CommandError> {
    let warning = sharing::record_first_version(files)?;
    Ok(warning.into_iter().chain(sharing::invitations(files, &cluster.servers)?).collect())
}

/// Whether an earlier run ended before it printed the tokens, and no other host has joined since.
fn are_tokens_pending(files: &Files) -> bool {
    State(files).are_tokens_pending()
        && State(files).joined().is_ok_and(|joined| joined.is_some_and(|joined| joined.is_alone()))
}

fn announce(host: &Host, cluster: &Cluster, plan: &Plan) -> Result<(), CommandError> {
    let system = systems::note(host.installation.root());
    for line in system.iter().chain(&plan::describe(cluster)).chain(&plan.notes) {
        say("", line)?;
        print_raw("\n")?;
    }
    say("", if plan.steps.is_empty() { "Nothing needs to be changed." } else { "These steps are needed:" })?;
    for (number, step) in (1..).zip(&plan.steps) {
        say(&format!("{number:3}. "), &format!("{step}."))?;
    }
    print_raw("\n")
}

fn carry_out(work: &mut Work<'_>, steps: &[Step]) -> Result<(), CommandError> {
    for (index, step) in steps.iter().enumerate() {
        say(&format!("[{}/{}] ", index + 1, steps.len()), &step.to_string())?;
        work.apply(step).map_err(|error| {
            let is_stopped = steps[..index].iter().any(|step| matches!(step, Step::StopServices { .. }));
            let source = work.unfinished.moving_from.as_ref();
            let state = if is_stopped || source.is_some() { ", and Apelora is stopped on this host" } else { "" };
            let way_back = source.map(|url| format!("\nOr go back to the old database: apelora setup --database-url {url}"));
            CommandError::Failed(format!(
                "{error}\nThe setup is not finished{state}. Fix the cause and repeat the command: it goes on from here.{}",
                way_back.unwrap_or_default()
            ))
        })?;
    }
    print_raw("\n")
}

/// Runs `apelora status`. After a restart it first waits for the worker's first look at the cluster.
fn show_verdict(has_restarted: bool, has_joined: bool) -> Result<(), CommandError> {
    let program = std::env::current_exe()?;
    let start = Instant::now();
    let passes = |when| when == Passing::AtStart || has_joined && when == Passing::AtJoin;
    let is_starting = || {
        let answer = programs::answer(Command::new(&program).args(["status", "--format", "json"]));
        serde_json::from_str::<Status>(&answer).is_ok_and(|status| {
            status.level != Level::Unknown && status.findings.iter().any(|finding| passes(finding.passing()))
        })
    };
    while has_restarted && start.elapsed() < VERDICT_TIMEOUT && is_starting() {
        std::thread::sleep(Duration::from_secs(1));
    }
    // The verdict's exit code is not that of setup: a new installation protects nothing yet.
    Command::new(&program).arg("status").status()?;
    Ok(())
}

fn next_steps(args: &SetupArgs, host: &Host, plan: &Plan) -> Option<String> {
    if args.restore.is_some() {
        return Some(restore::NEXT_STEPS.to_owned());
    }
    let makes_map = |step: &Step| matches!(step, Step::Write { path, .. } if *path == host.map_file());
    (args.join.is_none() && plan.steps.iter().any(makes_map))
        .then(|| "`apelora bmc add` adds the servers' BMCs, if they have any.".to_owned())
}

#[cfg(test)]
mod tests;
