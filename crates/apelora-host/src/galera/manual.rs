//! The steps of an operator's commands: `apelora-galera recover`, `rejoin` and `status`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use apelora_galera::{Diagnosis, History, Node, Order, Situation, Survey, describe_rival, diagnose};

use super::node::ORDER;
use super::peers::{Peers, is_any_node_running};
use super::{Galera, create_public_directory};
use crate::command_error::CommandError;
use crate::local::files::at;
use crate::local::programs::{self, MARIADB};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// For how long an ordered recovery may be blocked before the command gives up. MariaDB's start takes a moment.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(20);

/// Lets this host accept the data of a cluster that has been through a different recovery. The gate still backs it up.
pub fn forget_history(galera: &Galera) -> Result<(), CommandError> {
    galera.discard_damaged_record()?;
    galera.update(|record| (record.history, record.has_withdrawn) = (History::default(), true))
}

/// Explains why this host has no database, or that there is a second one. Without an agent, only the start gate's problem is known.
pub fn explain(galera: &Galera) -> Result<Option<Diagnosis>, CommandError> {
    let survey = Peers::of(galera)?.map(|peers| Ok::<_, CommandError>((survey(galera, &peers)?, peers)));
    if let Some((Some(survey), peers)) = survey.transpose()? {
        if !matches!(survey.own.node, Node::Serving(_)) {
            return Ok(Some(diagnose(&survey, &|host| peers.name(host))));
        }
        let cause = survey.rival().map(|host| format!("{}.", describe_rival(&peers.name(host))));
        return Ok(cause.map(|cause| Diagnosis { missing: Vec::new(), cause, command: None }));
    }
    Ok(galera.record()?.problem.map(|problem| Diagnosis {
        missing: Vec::new(),
        cause: format!("MariaDB cannot start on this host: {problem}."),
        command: None,
    }))
}

/// Polls all agents. Returns `None` if this host's own agent does not answer.
fn survey(galera: &Galera, peers: &Peers) -> Result<Option<Survey>, CommandError> {
    let mut answers = peers.poll_blocking(galera.hosts.iter().copied())?;
    let own = answers.remove(&galera.address).and_then(|answer| answer.report().cloned());
    Ok(own.map(|own| Survey { address: galera.address, own, peers: answers }))
}

/// Has the agents recover the database without the `lost` hosts. Returns the name of a host on which it works.
pub fn order(
    galera: &Galera,
    lost: BTreeSet<IpAddr>,
    progress: &dyn Fn(&str),
) -> Result<String, CommandError> {
    check_lost(galera, &lost)?;
    let no_agent =
        || CommandError::escaped("this host's agent does not answer. Run: systemctl restart apelora-agent");
    let peers = Peers::of(galera)?.ok_or_else(|| {
        CommandError::escaped(
            "this host has no shared configuration, and therefore no agent. Finish `apelora setup`",
        )
    })?;
    let first = survey(galera, &peers)?.ok_or_else(no_agent)?;
    if let Some(host) = first.serving() {
        return Err(CommandError::escaped(format_args!(
            "the database works on {}; nothing is to be recovered",
            peers.name(host)
        )));
    }
    if first.own.node == Node::Stopped {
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
        } else if is_any_node_running([host])? {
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
