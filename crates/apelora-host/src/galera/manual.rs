//! The steps of an operator's commands: `apelora-galera recover`, `rejoin` and `status`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use apelora_galera::{
    Diagnosis, History, Node, Order, STATUS_COMMAND, Situation, Survey, describe_rival, diagnose,
};

use super::node::{self, ORDER};
use super::peers::{Peers, running_nodes};
use super::{Galera, create_public_directory};
use crate::command_error::CommandError;
use crate::local::files::at;
use crate::local::programs::{self, MARIADB};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// For how long an ordered recovery may be blocked before the command gives up. MariaDB's start takes a moment.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(20);

/// Lets this host accept the data of a cluster that has been through a different recovery. The gate still backs it up.
pub fn rejoin(galera: &Galera) -> Result<(), CommandError> {
    if node::status().is_some_and(|status| status.is_primary()) {
        return Err(CommandError::escaped(
            "the database of this host works; to give up its data, first run:",
        )
        .advising("systemctl stop mariadb"));
    }
    programs::systemctl(&["stop", MARIADB])?;
    galera.discard_damaged_record()?;
    galera.update(|record| (record.history, record.has_withdrawn) = (History::default(), true))?;
    programs::systemctl(&["start", "--no-block", MARIADB])
}

/// The state of this host's database.
pub struct Health {
    /// Whether it is synced with all hosts.
    pub is_healthy: bool,
    /// The state, and then any cause and remedy. They contain text from other hosts.
    pub lines: Vec<String>,
}

/// Finds out whether this host's database is healthy, and what to do if it is not.
pub fn health(galera: &Galera) -> Result<Health, CommandError> {
    let (status, hosts) = (node::status().unwrap_or_default(), galera.hosts.len());
    let (is_healthy, mut lines) = (status.is_healthy(hosts), vec![status.describe(hosts)]);
    match status.remedy() {
        Some(remedy) => lines.push(remedy.to_owned()),
        None if is_healthy => {}
        None => lines.extend(explain(galera, status.is_primary())?),
    }
    Ok(Health { is_healthy, lines })
}

/// Names the missing hosts. Without quorum, that is the agents' diagnosis.
fn explain(galera: &Galera, has_quorum: bool) -> Result<Vec<String>, CommandError> {
    let peers = Peers::of(galera)?;
    let survey = peers.as_ref().map(|peers| survey(galera, peers)).transpose()?.flatten();
    let name = |host: IpAddr| peers.as_ref().map_or_else(|| host.to_string(), |peers| peers.name(host));
    if let Some(survey) = survey.as_ref().filter(|survey| !matches!(survey.own.node, Node::Serving(_))) {
        let Diagnosis { cause, command, .. } = diagnose(survey, &name);
        let command = command.filter(|command| command != STATUS_COMMAND);
        return Ok([cause].into_iter().chain(command.map(|command| format!("  {command}"))).collect());
    }
    let running = running_nodes(galera.other_hosts())?;
    let absent: Vec<_> =
        galera.other_hosts().into_iter().filter(|host| !running.contains(host)).map(name).collect();
    let lines = [
        (!absent.is_empty()).then(|| format!("No database answers on {}.", absent.join(", "))),
        survey.and_then(|survey| survey.rival()).map(|host| format!("{}.", describe_rival(&name(host)))),
        galera.record()?.problem.map(|problem| format!("MariaDB cannot start on this host: {problem}.")),
        (!has_quorum).then(|| {
            "It works again when most hosts are back. This host's agent does not answer, so there is no automatic \
             recovery; see `systemctl status apelora-agent`."
                .to_owned()
        }),
    ];
    Ok(lines.into_iter().flatten().collect())
}

/// Polls all agents. Returns `None` if this host's own agent does not answer.
fn survey(galera: &Galera, peers: &Peers) -> Result<Option<Survey>, CommandError> {
    let mut answers = peers.poll_blocking(galera.hosts.iter().copied())?;
    let own = answers.remove(&galera.address).and_then(|answer| answer.report().cloned());
    Ok(own.map(|own| Survey { address: galera.address, own, peers: answers }))
}

/// Has the agents recover the database without the `lost` hosts. Returns the name of a host on which it works.
///
/// `confirm` receives the names of the lost hosts before anything is changed.
pub fn order(
    galera: &Galera,
    lost: BTreeSet<IpAddr>,
    confirm: &dyn Fn(&[String]) -> Result<(), CommandError>,
    progress: &dyn Fn(&str),
) -> Result<String, CommandError> {
    let no_agent =
        || CommandError::escaped("this host's agent does not answer. Run: systemctl restart apelora-agent");
    let peers = Peers::of(galera)?.ok_or_else(|| {
        CommandError::escaped(
            "this host has no shared configuration, and therefore no agent; finish its setup:",
        )
        .advising("apelora setup")
    })?;
    let check = || {
        check_lost(galera, &lost)?;
        let survey = survey(galera, &peers)?.ok_or_else(no_agent)?;
        match survey.serving().map(|host| peers.name(host)) {
            Some(host) => Err(CommandError::escaped(format_args!(
                "the database works on {host}; nothing is to be recovered"
            ))),
            None => Ok(survey),
        }
    };
    check()?;
    confirm(&Vec::from_iter(lost.iter().map(|host| peers.name(*host))))?;
    // A host may have returned while the operator was thinking.
    if check()?.own.node == Node::Stopped {
        programs::systemctl(&["start", "--no-block", MARIADB])?;
    }
    let _order = publish(galera, &Order { lost }).map_err(at(&galera.path(ORDER)))?;
    progress("Stopping MariaDB on the remaining hosts, and comparing their data.");
    let mut advanced_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL);
        let survey = survey(galera, &peers)?;
        if let Some(Situation::Serving(host)) = survey.as_ref().map(Situation::of) {
            return Ok(peers.name(host));
        }
        let diagnosis = survey.map(|survey| diagnose(&survey, &|host| peers.name(host)));
        match diagnosis {
            Some(Diagnosis { command: None, .. }) => advanced_at = Instant::now(),
            _ if advanced_at.elapsed() < BLOCKED_TIMEOUT => {}
            Some(Diagnosis { cause, command: Some(command), .. }) => {
                return Err(CommandError::Failed(format!(
                    "the database was not recovered. {cause}\n  {command}"
                )));
            }
            None => return Err(no_agent()),
        }
    }
}

/// Fails unless each of the `lost` hosts is another host of the database, whose MariaDB does not answer.
fn check_lost(galera: &Galera, lost: &BTreeSet<IpAddr>) -> Result<(), CommandError> {
    for &host in lost {
        let problem = if host == galera.address {
            "is this host"
        } else if !galera.hosts.contains(&host) {
            "is no host of this database; see `apelora-galera status`"
        } else if !running_nodes([host])?.is_empty() {
            "is not lost, because its database is running. Power it off, or leave it out of --lost"
        } else {
            continue;
        };
        return Err(CommandError::escaped(format_args!("{host} {problem}")));
    }
    Ok(())
}

/// Writes the order, which counts for as long as the returned file stays open.
fn publish(galera: &Galera, order: &Order) -> io::Result<File> {
    let (path, draft) = (galera.path(ORDER), galera.path(&format!(".{ORDER}.new")));
    create_public_directory(&galera.path(""))?;
    let mut file = File::create(&draft)?;
    file.lock()?;
    file.write_all(&serde_json::to_vec(order)?)?;
    fs::rename(draft, path)?;
    Ok(file)
}
