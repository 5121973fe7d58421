//! `apelora host`: lists, adds, replaces and removes the hosts that share the configuration.

use std::io::{self, IsTerminal as _};
use std::net::SocketAddr;
use std::process::Command;
use std::slice;
use std::time::{Duration, Instant};

use apelora_fencing_config::parse_bmc_map;
use apelora_sharing::{HostReport, Role, Wish};
use apelora_status::Product;
use apelora_status::foreign_text::shell_quote;
use serde::Serialize;
use serde_json::json;

use super::network_lease::{advice, moved_hosts, removal};
use super::setup;
use crate::cli::HostCommand;
use crate::command_error::CommandError;
use crate::config::{EnvVars, Installation};
use crate::local::files::Files;
use crate::local::programs;
use crate::local::snapshot::map_file;
use crate::output::{Format, print, print_line, print_message, terminal_width};
use crate::printable::printable;
use crate::sharing::https::Https;
use crate::sharing::link::{Agents, LONG};
use crate::sharing::protocol::{Change, Invited, Refusal, Request};
use crate::sharing::state::{Joined, State};
use crate::table::{Fit, Table};

/// How long a host may take to install MariaDB and to copy the data.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(900);

/// A row of `host list`.
#[derive(Serialize)]
struct Listed {
    name: String,
    address: SocketAddr,
    role: Role,
    version: Option<u64>,
    program: Option<String>,
    state: String,
}

pub(super) fn run(command: HostCommand, environment: &EnvVars) -> Result<(), CommandError> {
    if let HostCommand::Leave { yes, output } = command {
        return setup::leave(yes, output.format, environment);
    }
    let files = Files::open(Installation::new(environment))?;
    Agents::refresh_own(&files)?;
    let joined = State(&files).required()?;
    let agents = Agents::new(&files, &joined)?;
    let is_server = |name: &str| {
        has_bmc(&files, &joined, name)
            || joined.version.roster().hosts.get(name).is_some_and(|it| it.incus_url.is_some())
    };
    match command {
        HostCommand::List(output) => list(&agents, output.format),
        HostCommand::Add { name, replace, worker, output } => {
            let (product, members) = setup::members(&files, environment)?;
            let left = gone(replace.as_slice(), members.as_deref());
            check_seats(&agents, replace.iter().filter(|old| !left.contains(old)))?;
            add(
                &files,
                &agents,
                (&name, product, &members.unwrap_or_default()),
                Wish { worker, replaces: replace },
                output.format,
            )?;
            left.iter()
                .filter(|old| is_server(old))
                .for_each(|old| print_message(&printable(&about_node(old))));
            Ok(())
        }
        HostCommand::Remove { names, yes } => {
            let (product, members) = setup::members(&files, environment)?;
            let (client, gone) = (product.command(), gone(&names, members.as_deref()));
            // Another machine has taken the name of such a host.
            let moved = moved_hosts(&joined.version.roster().hosts, setup::member_urls(&files, environment)?);
            // The BMC entry of a replaced host would let a failure of its successor power off the old machine.
            let unmapped: Vec<_> = names
                .iter()
                .filter(|name| gone.contains(name) || moved.contains_key(*name))
                .cloned()
                .collect();
            check_seats(&agents, names.iter().filter(|name| !unmapped.contains(name)))?;
            change(&agents, Change::Remove { names: names.clone(), gone: unmapped.clone() }, yes)?;
            advice::after_removal(&joined.version, &names).iter().try_for_each(|line| print_line(line))?;
            gone.iter().filter(|name| is_server(name)).try_for_each(|name| print_line(&about_node(name)))?;
            let mut kept =
                names.iter().filter(|name| !unmapped.contains(name) && has_bmc(&files, &joined, name));
            kept.try_for_each(|name| {
                print_line(&format!(
                    "{name} may still be in the cluster, so its BMC entry stays. After `{client} cluster remove {name}`, repeat this command."
                ))
            })
        }
        HostCommand::Replace { old, new, yes } => {
            let (_, members) = setup::members(&files, environment)?;
            let is_gone = members.is_some_and(|members| !members.contains(&old));
            let advice =
                advice::after_removal(&joined.version, &Vec::from_iter(is_gone.then(|| old.clone())));
            let node = (is_gone && is_server(&old)).then(|| about_node(&old));
            change(&agents, Change::Replace { old, new: new.clone(), is_gone }, yes)?;
            advice.iter().chain(&node).try_for_each(|line| print_line(line))?;
            wait_for_worker(&files, &new)
        }
        HostCommand::Rename { old, new, yes } => {
            check_rename(&files, &agents, (&old, &new), environment)?;
            rename(&agents, &old, &new, yes)
        }
        HostCommand::Leave { .. } => unreachable!("it needs no agent, and has returned above"),
        HostCommand::Promote { names, yes } => promote(&files, &agents, &names, yes),
    }
}

/// Refuses a name that is not the server's own, because it would give one server the BMC of another.
fn check_rename(
    files: &Files,
    agents: &Agents<'_>,
    (old, new): (&str, &str),
    environment: &EnvVars,
) -> Result<(), CommandError> {
    let refuse = |cause: String| Err(CommandError::escaped(format_args!("nothing was changed: {cause}")));
    let host = agents.joined.version.roster().hosts.remove_entry(old);
    let url = host.as_ref().and_then(|(_, host)| host.incus_url.as_ref());
    if url.is_some() || has_bmc(files, agents.joined, old) {
        let members = setup::member_urls(files, environment)?;
        match members.get(new) {
            _ if members.is_empty() => {
                return refuse(
                    "this host cannot read the cluster's members; run the command on one of them".to_owned(),
                );
            }
            _ if members.contains_key(old) => {
                return refuse(format!("the cluster still has {old}; rename it there first"));
            }
            None => return refuse(format!("the cluster has no member {new}; give the name that it lists")),
            Some(other) if url.is_some_and(|url| url != other) => {
                return refuse(format!(
                    "{new} has another address than {old} had. If it is another server, run `apelora host add {new} --replace {old}`"
                ));
            }
            Some(_) => {}
        }
    }
    if let Some(Err(cause)) = agents.ask_all::<HostReport>(host, Request::Refresh)?.remove(old) {
        return refuse(format!("{old} must run for this, but {cause}"));
    }
    Ok(())
}

fn rename(agents: &Agents<'_>, old: &str, new: &str, is_confirmed: bool) -> Result<(), CommandError> {
    let change = Change::Rename { old: old.to_owned(), new: new.to_owned() };
    if !agents.change(change.clone(), true)?.changes.is_empty() {
        print_line(&format!("This renames {old} to {new}. It keeps its role, its BMC and its passwords."))?;
        setup::confirm(is_confirmed)?;
    }
    print_line(&agents.change(change, false)?.sentence())?;
    if let Some(omissions) = Https::of(agents.joined).and_then(|https| https.omissions(new)) {
        print_message(&printable(&omissions));
    }
    advice::after_rename(&agents.joined.version, old, new).iter().try_for_each(|line| print_line(line))
}

/// Says what is left of a server that has gone for good.
fn about_node(name: &str) -> String {
    format!(
        "The node of {name} stays, with its holds and history. If the server is gone for good, `apelora node delete {}` deletes it.",
        shell_quote(name)
    )
}

/// Returns those of `names` that have left the cluster: none, if its `members` cannot be read.
fn gone(names: &[String], members: Option<&[String]>) -> Vec<String> {
    names.iter().filter(|name| members.is_some_and(|members| !members.contains(name))).cloned().collect()
}

/// Refuses to remove a running member of the network lease. It would never learn of a change of the roster.
fn check_seats<'a>(agents: &Agents<'_>, names: impl Iterator<Item = &'a String>) -> Result<(), CommandError> {
    let (version, mut roster) = (&agents.joined.version, agents.joined.version.roster());
    let seated = names
        .filter(|name| advice::has_seat(version, name))
        .filter_map(|name| roster.hosts.remove_entry(name));
    match agents
        .ask_all::<HostReport>(seated, Request::Refresh)?
        .into_iter()
        .find(|(_, answer)| answer.is_ok())
    {
        None => Ok(()),
        Some((name, _)) => Err(CommandError::escaped(format_args!(
            "nothing was changed: {name} runs, and is a member of the network lease; disable the lease, or \
             first run:"
        ))
        .advising(format_args!("incus cluster remove {name}"))),
    }
}

pub(super) fn has_bmc(files: &Files, joined: &Joined, member: &str) -> bool {
    let map = map_file(&files.installation, joined.version.items());
    map.and_then(|(_, map)| parse_bmc_map(&map, &[]).ok())
        .is_some_and(|map| map.get(&member.into()).is_some())
}

fn list(agents: &Agents<'_>, format: Format) -> Result<(), CommandError> {
    let (roster, own) = (agents.joined.version.roster(), agents.joined.version.number);
    let reports = agents.ask_all::<HostReport>(roster.hosts.clone(), Request::Refresh)?;
    let newest = reports.values().flatten().map(|report| report.version).fold(own, u64::max);
    let row = |(name, answer): (String, Result<HostReport, Refusal>)| {
        let state = match &answer {
            Err(cause) => cause.to_string(),
            Ok(HostReport { problem: Some(problem), .. }) => problem.clone(),
            Ok(HostReport { upgrade_problem: Some(problem), .. }) => problem.clone(),
            Ok(report) if report.awaits_upgrade => "waits for the upgrade".to_owned(),
            Ok(report) if report.is_standby => "stands by until it has the package in use".to_owned(),
            Ok(report) if report.version < newest => "behind".to_owned(),
            Ok(report) if report.is_preparing => "being set up".to_owned(),
            Ok(report) if report.is_edited => "edited".to_owned(),
            Ok(_) => "current".to_owned(),
        };
        let (host, (version, program)) =
            (&roster.hosts[&name], answer.ok().map(|it| (it.version, it.program)).unzip());
        Listed { address: host.address, role: host.role, version, program, state, name }
    };
    let hosts: Vec<_> = reports.into_iter().map(row).collect();
    let mut text = Table::new(&hosts)
        .column("Name", Fit::Full, |host| &host.name)
        .column("Address", Fit::Full, |host| host.address)
        .column("Role", Fit::Full, |host| if host.role == Role::Worker { "worker" } else { "member" })
        .optional("Configuration", Fit::Full, |host| host.version)
        .optional("Program", Fit::Full, |host| host.program.as_ref())
        .column("State", Fit::Wrap, |host| &host.state)
        .render(terminal_width());
    for address in roster.awaited() {
        text += &format!("\nThe database's host {address} has not joined.");
    }
    print(format, &text, &json!({"version": newest, "hosts": hosts, "awaited": roster.awaited()}))
}

fn add(
    files: &Files,
    agents: &Agents<'_>,
    (name, product, members): (&str, Product, &[String]),
    wish: Wish,
    format: Format,
) -> Result<(), CommandError> {
    let mut roster = agents.joined.version.roster();
    let answers = agents.ask_all::<HostReport>(roster.hosts.remove_entry(name), Request::Refresh)?;
    if answers.values().any(Result::is_ok) {
        return Err(CommandError::escaped(format_args!("{name} has joined already; see:"))
            .advising("apelora host list"));
    }
    let version = &agents.joined.version;
    let is_member = (!members.is_empty()).then(|| members.iter().any(|member| member == name));
    let Invited { token, mut notes } =
        agents.ask(&Request::Invite { name: name.to_owned(), wish }, &[], LONG)?;
    notes.extend(advice::for_newcomer(version, name).filter(|_| is_member != Some(false)));
    match is_member {
        Some(true) if !has_bmc(files, agents.joined, name) => {
            let is_asked = io::stdin().is_terminal() && format == Format::Text;
            if !is_asked
                || !Command::new(programs::own_program()?)
                    .args(["bmc", "add", "--", name])
                    .status()?
                    .success()
            {
                print_message(&printable(&format!(
                    "{name} has no BMC yet: `apelora bmc add {name}` adds it."
                )));
                notes.extend(advice::offer(product, members.len()).filter(|_| !advice::is_on(version)));
            }
        }
        Some(false) => print_message(&printable(&format!(
            "The cluster has no member {name}. If the server is to be one, join it to {} before you use the token.",
            product.name()
        ))),
        _ => {}
    }
    notes.iter().for_each(|note| print_message(&printable(note)));
    let text = format!("On {}, within an hour:\n  apelora setup --join {token}", printable(name));
    print(format, &text, &json!({"name": name, "token": token}))
}

/// Says what a change does, asks, and makes it.
fn change(agents: &Agents<'_>, change: Change, is_confirmed: bool) -> Result<(), CommandError> {
    let trial = agents.change(change.clone(), true)?;
    if !trial.changes.is_empty() {
        print_line(&format!("This {}.", trial.changes.join("; ")))?;
        setup::confirm(is_confirmed)?;
    }
    match &change {
        Change::Remove { names, .. } => removal::release(&agents.joined.version, names),
        Change::Replace { old, is_gone: true, .. } => {
            removal::release(&agents.joined.version, slice::from_ref(old));
        }
        _ => {}
    }
    let changed = agents.change(change, false)?;
    changed.notes.iter().chain([&changed.sentence()]).try_for_each(|line| print_line(line))
}

fn promote(
    files: &Files,
    agents: &Agents<'_>,
    names: &[String],
    is_confirmed: bool,
) -> Result<(), CommandError> {
    let (mut roster, items) = (agents.joined.version.roster(), agents.joined.version.items());
    if names.iter().all(|name| roster.workers().any(|(worker, _)| worker == name)) {
        return names.iter().try_for_each(|name| wait_for_worker(files, name));
    }
    for name in names {
        agents.change(Change::Promote(name.clone()), true)?;
        if items.contains_key(&apelora_sharing::Key::DatabaseHosts) {
            roster.promote(name, apelora_sharing::Database::Replicated).map_err(CommandError::escaped)?;
        }
    }
    print_line(&format!("This gives {} a worker, a server, and all passwords.", names.join(", ")))?;
    match roster.database_hosts.len() {
        0 => {}
        count if count % 2 == 0 => print_line(&format!(
            "The database will have {count} hosts, and survive no more failures than with one less."
        ))?,
        count => print_line(&format!("The database will have {count} hosts."))?,
    }
    setup::confirm(is_confirmed)?;
    for name in names {
        Agents::refresh_own(files)?;
        print_line(
            &Agents::new(files, &State(files).required()?)?
                .change(Change::Promote(name.clone()), false)?
                .sentence(),
        )?;
        wait_for_worker(files, name)?;
    }
    Ok(())
}

/// Waits while a host's agent sets it up. Two hosts must not join the database at once.
fn wait_for_worker(files: &Files, name: &str) -> Result<(), CommandError> {
    let (joined, start) = (State(files).required()?, Instant::now());
    let (agents, host) = (Agents::new(files, &joined)?, joined.version.roster().hosts.remove_entry(name));
    let mut is_announced = false;
    while start.elapsed() < PROMOTION_TIMEOUT {
        match agents.ask_all::<HostReport>(host.clone(), Request::Refresh)?.remove(name) {
            Some(Ok(HostReport { problem: Some(problem), .. })) => {
                return Err(CommandError::escaped(format_args!(
                    "{name}: {problem}; fix that, and run there:"
                ))
                .advising("apelora setup"));
            }
            Some(Ok(report)) if report.version >= joined.version.number && !report.is_preparing => {
                return print_line(&format!("{name} runs a worker."));
            }
            _ if !std::mem::replace(&mut is_announced, true) => {
                print_message(&printable(&format!("Waiting for {name}, which sets itself up.")));
            }
            _ => std::thread::sleep(Duration::from_secs(2)),
        }
    }
    Err(CommandError::escaped(format_args!("{name} is not ready yet; see there:"))
        .advising("journalctl -u apelora-setup"))
}
