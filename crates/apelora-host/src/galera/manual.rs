//! The steps of an operator's commands: `apelora-galera position`, `recover`, `rejoin` and `status`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use apelora_galera::{
    Attempt, Diagnosis, History, Node, Order, Position, Situation, Survey, describe_rival, diagnose,
};

use super::data_directory::DataDirectory;
use super::node::ORDER;
use super::peers::Peers;
use super::{Galera, bootstrap, create_public_directory, private_server};
use crate::command_error::CommandError;
use crate::local::files::at;
use crate::local::programs::{self, MARIADB};
use crate::system;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// For how long an ordered recovery may be blocked before the command gives up. MariaDB's start takes a moment.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(20);
const MANUAL_STEPS: &str =
    "Run `apelora-galera position` on each remaining host, and give the lines to `apelora-galera recover`";

/// Fails if this host has consented to an automatic recovery, which a manual one could duplicate.
pub fn check_consent(galera: &Galera) -> Result<(), CommandError> {
    refuse_consent(galera.record()?.consent.map(|consent| consent.attempt.host))
}

fn refuse_consent(proposer: Option<IpAddr>) -> Result<(), CommandError> {
    proposer.map_or(Ok(()), |proposer| {
        Err(CommandError::escaped(format_args!(
            "this host has consented to an automatic recovery by {proposer}, which may be running the database. See \
             `apelora-galera status`. Add --force only if {proposer} is powered off, or its MariaDB is stopped"
        )))
    })
}

/// Records that another host may be bootstrapped from this stopped node's position.
///
/// The node can then no longer form a primary component from its saved view, or prove anything with it.
pub fn withdraw(galera: &Galera, is_forced: bool) -> Result<(), CommandError> {
    private_server::end_leftover(&DataDirectory::find()?)?;
    if is_forced {
        galera.discard_damaged_record()?;
    }
    galera.update(|record| {
        refuse_consent(record.consent.as_ref().filter(|_| !is_forced).map(|consent| consent.attempt.host))?;
        // The only host has nobody to withdraw for, and must still start alone.
        if galera.hosts.len() > 1 || record.consent.is_some() {
            record.withdraw(galera.address);
        }
        Ok(())
    })?
}

/// Prepares the stopped node for the bootstrap of `apelora-galera recover`.
pub fn prepare_bootstrap(
    galera: &Galera,
    position: Position,
    lost: BTreeSet<IpAddr>,
) -> Result<(), CommandError> {
    let directory = DataDirectory::find()?;
    let data = directory.measure()?;
    let attempt = Attempt {
        id: u64::from_le_bytes(system::random()?),
        host: galera.address,
        position: data.as_ref().map_or(position, |data| data.position.clone()),
        participants: BTreeMap::new(),
        missing: lost,
        is_forced: true,
    };
    bootstrap::prepare(galera, &directory, &attempt, data.as_ref())
}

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
    let no_agent = || CommandError::escaped(format_args!("this host's agent is not running. {MANUAL_STEPS}"));
    let peers = Peers::of(galera)?.ok_or_else(no_agent)?;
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
