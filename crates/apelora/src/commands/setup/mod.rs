//! `apelora setup`: makes a host with the package into a working part of an installation.
//!
//! It reads the state of the [`host`] and of the cluster, [`plan`]s the missing steps, asks, and [applies](apply) them.

mod apply;
mod files;
mod host;
mod incus;
mod join_file;
mod plan;
mod programs;
mod questions;
mod settings;
mod step;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use apelora_client::api::{Level, Status};

use crate::cli::SetupArgs;
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation};
use crate::output::{print_raw, terminal_width};
use crate::table::hanging_indent;
use apply::Work;
use files::{Files, at};
use host::{Host, Services, Unfinished};
use incus::{Cluster, Connection};
use join_file::JoinFile;
use step::{Plan, Step, list};

/// Maximum size of a join file in bytes.
const JOIN_FILE_MAX: u64 = 64 << 20;
/// How long setup waits for a verdict that is not about the start of the worker.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(45);
/// The findings that pass once a worker has started.
const STARTING: [&str; 4] = ["no_leader", "leader_changes", "not_listed_yet", "not_checked_yet"];

pub(super) fn run(args: &SetupArgs, environment: &EnvVars) -> Result<(), CommandError> {
    let files = Files::open(Installation::new(environment))?;
    let folder = files.installation.file("");
    let lock = File::open(&folder).map_err(at(&folder))?;
    lock.try_lock()
        .map_err(|_| CommandError::escaped("another `apelora setup` runs on this host; wait for it"))?;

    let host = Host::read(&files, Services::read()?, environment)?;
    let connection = Connection::new(&host, args.outside.is_some(), &args.incus_url)?;
    let (cluster, plan) = match &args.join {
        Some(path) => (Cluster::default(), plan_join(path, &host, &connection)?),
        None => plan_first_host(args, &host, &connection)?,
    };
    apply::check_network(&plan.steps)?;
    announce(&cluster, &plan)?;
    if args.dry_run {
        return Ok(());
    }
    let next = next_steps(args, &host, &cluster, &plan);
    let has = |wanted: fn(&Step) -> bool| plan.steps.iter().any(wanted);
    let restarts = has(|step| matches!(step, Step::StartServices));
    if !plan.steps.is_empty() {
        questions::confirm(args)?;
        let token =
            args.outside.as_deref().filter(|_| cluster.needs_token).map(questions::token).transpose()?;
        let admin =
            has(|step| matches!(step, Step::AddAdministrator(_))).then(|| questions::administrator(args));
        let unfinished =
            Unfinished { was_live: host.is_live(), ..host.unfinished.clone().unwrap_or_default() };
        let admin = admin.transpose()?;
        let mut work = Work { files: &files, connection: &connection, environment, token, admin, unfinished };
        if restarts {
            work.note_unfinished()?;
        }
        carry_out(&mut work, &plan.steps)?;
    }
    show_verdict(restarts, args.join.is_some())?;
    next.iter().try_for_each(|line| print_raw("\n").and(say("", line)))
}

/// Rewrites the join file after a change of `file`. Returns how to spread that change, if the host has a join file.
pub(super) fn refresh_join_file(file: &Path, environment: &EnvVars) -> Result<Option<String>, CommandError> {
    let installation = Installation::new(environment);
    let path = JoinFile::path(&installation);
    if !file.starts_with(installation.file("")) || !path.exists() {
        return Ok(None);
    }
    apply::write_join_file(&Files::open(installation)?, environment)?;
    Ok(Some(format!(
        "This counts on this host only. Copy {} to the others, and run `apelora setup --join join.json` there.",
        path.display()
    )))
}

fn plan_first_host(
    args: &SetupArgs,
    host: &Host,
    connection: &Connection,
) -> Result<(Cluster, Plan), CommandError> {
    let database = questions::database(args)?;
    let cluster = connection.survey(host)?;
    if cluster.needs_token && args.outside.is_none() {
        return Err(CommandError::escaped(
            "this host runs no Incus, and reaches no cluster that trusts it. Run the command on a member of the cluster, \
             or add --outside",
        ));
    }
    let plan =
        plan::first_host(host, &cluster, database, args.admin.as_deref()).map_err(CommandError::escaped)?;
    Ok((cluster, plan))
}

fn plan_join(path: &Path, host: &Host, connection: &Connection) -> Result<Plan, CommandError> {
    let text = apelora_text::read_file(path, JOIN_FILE_MAX).map_err(at(path))?;
    let refuse = |problem: &str| CommandError::escaped(format_args!("{}: {problem}", path.display()));
    let file = JoinFile::parse(&text).map_err(|problem| refuse(&problem))?;
    let missing: Vec<_> =
        file.left_out(&host.installation).into_iter().filter(|path| !path.exists()).collect();
    if !missing.is_empty() {
        return Err(refuse(&format!(
            "it carries only files in /etc/apelora; copy these from the other host too, with their owners and \
             permissions: {}",
            list(missing.iter().map(|path| path.display()))
        )));
    }
    // A host outside the cluster may run an Incus of its own.
    let member = connection.local_view()?.and_then(Result::ok).map(|view| view.server);
    let is_for = |present: &String| {
        let former = connection.former_certificates(present);
        former.iter().chain([present]).any(|fingerprint| file.is_for(fingerprint, &host.installation))
    };
    if member.as_ref().is_some_and(|member| !is_for(&member.certificate_fingerprint)) {
        return Err(refuse(
            "it is for another cluster than this host's, or the cluster's certificate has changed; run `apelora setup` on \
             the first host of this cluster, and copy its join file",
        ));
    }
    file.plan(host, member.as_ref().map(|member| member.name.as_str())).map_err(CommandError::escaped)
}

/// Prints a paragraph, which may contain other people's text.
fn say(prefix: &str, text: &str) -> Result<(), CommandError> {
    print_raw(&format!("{}\n", hanging_indent(prefix, text, terminal_width())))
}

fn announce(cluster: &Cluster, plan: &Plan) -> Result<(), CommandError> {
    for line in plan::describe(cluster).iter().chain(&plan.notes) {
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
                "{error}\nThe setup is not finished{state}. Mend the cause and repeat the command: it goes on from here.{}",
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
    let passes = |code: &str| STARTING.contains(&code) || has_joined && code == "only_worker";
    let is_starting = || {
        let answer = programs::answer(Command::new(&program).args(["status", "--format", "json"]));
        serde_json::from_str::<Status>(&answer).is_ok_and(|status| {
            status.level() != Level::Unknown && status.findings.iter().any(|finding| passes(&finding.code))
        })
    };
    while has_restarted && start.elapsed() < VERDICT_TIMEOUT && is_starting() {
        std::thread::sleep(Duration::from_secs(1));
    }
    // The verdict's exit code is not that of setup: a new installation protects nothing yet.
    Command::new(&program).arg("status").status()?;
    Ok(())
}

fn next_steps(args: &SetupArgs, host: &Host, cluster: &Cluster, plan: &Plan) -> Vec<String> {
    let join_file = JoinFile::path(&host.installation);
    if let Some(copy) = &args.join {
        let is_copy = copy.canonicalize().ok() != join_file.canonicalize().ok();
        return Vec::from_iter(
            is_copy.then(|| format!("Delete {}: it holds all keys and passwords.", copy.display())),
        );
    }
    let mut lines = Vec::new();
    for step in &plan.steps {
        match step {
            Step::Write { path, .. } if *path == host.map_file() => {
                lines.push("Next, run `apelora bmc add`.".to_owned());
            }
            Step::CreateGalera(hosts) => {
                let name = |address| {
                    let server = cluster.servers.iter().find(|server| server.address == Some(address));
                    server.map_or_else(|| address.to_string(), |server| server.name.clone())
                };
                lines.push(format!(
                    "Apelora will run on {}. When the BMCs are added, copy {} to the others, and run `apelora setup \
                     --join join.json` there, one after the other.",
                    list(hosts.iter().copied().map(name)),
                    join_file.display()
                ));
            }
            _ => {}
        }
    }
    lines
}
