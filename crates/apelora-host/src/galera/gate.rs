//! The start gate, which systemd runs before each start of MariaDB. If it fails, MariaDB does not start.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use apelora_galera::{Admission, Answer, Backup, Discard, Hold, Position, Record, admit, start};

use super::data_directory::DataDirectory;
use super::peers::{Peers, running_nodes};
use super::private_server::PrivateServer;
use super::{Galera, backup, bootstrap, membership, outage_path, read_or_empty, remove, stop};
use crate::command_error::CommandError;
use crate::config::Installation;
use crate::file_update::write_file;
use crate::local::files::{at, dated};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two polls while no peer is reachable.
const PEER_INTERVAL: Duration = Duration::from_secs(2);
/// How long a hold outlasts the agent. Starting is always safe, but ends this host's part in a recovery.
const AGENT_TIMEOUT: Duration = Duration::from_secs(300);
/// The pause after a failure. systemd retries at once, and each attempt may start a MariaDB.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// The file with the position from which this host last started alone.
pub(super) const STARTED_ALONE: &str = "started-alone";
/// Makes the next start a bootstrap, if it follows within a minute. It is below `/`.
pub(super) const NEW_CLUSTER: &str = "run/apelora-galera.bootstrap";
/// The file through which MariaDB's unit gets the option for a bootstrap, below `/`.
pub(super) const ENVIRONMENT: &str = "run/apelora-galera.env";

/// How MariaDB starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    /// As a new primary component.
    Bootstrap,
    /// As a node that waits for others.
    Join,
}

struct Gate<'a> {
    galera: &'a Galera,
    data: DataDirectory,
    /// Writes a line to MariaDB's journal.
    log: &'a dyn Fn(&str),
}

/// Waits until MariaDB may start, and tells its unit how.
pub fn run(installation: &Installation, log: &dyn Fn(&str)) -> Result<(), CommandError> {
    let [environment, marker] = [ENVIRONMENT, NEW_CLUSTER].map(|path| installation.root().join(path));
    remove(&environment)?;
    let Some(galera) = Galera::find(installation)? else { return Ok(()) };
    let age = marker.metadata().and_then(|file| file.modified()).ok().and_then(|at| at.elapsed().ok());
    remove(&marker)?;
    let result = DataDirectory::find().and_then(|data| {
        membership::link_socket(installation, &data)?;
        if age.is_some_and(|age| age < Duration::from_secs(60)) {
            return galera.update(Record::bootstrap).map(|()| Start::Bootstrap);
        }
        stop::restore_view(&galera, &data)?;
        Gate { galera: &galera, data, log }.pass()
    });
    if let Err(error) = &result {
        let problem = error.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        // The record itself may be the problem.
        drop(galera.update(|record| record.problem = Some(problem)));
        sleep(FAILURE_PAUSE);
    }
    match result? {
        Start::Bootstrap => {
            fs::write(&environment, "_WSREP_NEW_CLUSTER=--wsrep-new-cluster\n").map_err(at(&environment))
        }
        Start::Join => Ok(()),
    }
}

impl Gate<'_> {
    fn pass(&self) -> Result<Start, CommandError> {
        loop {
            let is_held = self.galera.update(|record| {
                record.enter_gate(self.galera.address);
                record.hold.is_some()
            })?;
            if let Some(start) = if is_held { self.hold()? } else { self.admit()? } {
                return Ok(start);
            }
        }
    }

    /// Measures the data and waits for the agent. Returns `None` if the hold has ended without a bootstrap.
    fn hold(&self) -> Result<Option<Start>, CommandError> {
        let data = self.data.measure().unwrap_or_else(|error| {
            (self.log)(&format!("The position is unknown: {error}"));
            None
        });
        let position = data.as_ref().map_or("unknown".to_owned(), |data| data.position.to_string());
        (self.log)(&format!("The Apelora agent holds MariaDB for a recovery. Its position is {position}."));
        let view = self.data.view()?;
        self.galera.update(|record| record.measure(data.clone(), view))?;
        let (mut sign, mut seen_at) = (self.sign_of_agent(), Instant::now());
        loop {
            let record = self.galera.record()?;
            match (&record.hold, record.own_attempt(self.galera.address)) {
                (Some(Hold::Measured(_)), _) => {}
                (Some(Hold::Bootstrapping), Some(attempt)) => {
                    (self.log)(&format!("All participants have consented. Bootstrapping from {position}."));
                    bootstrap::prepare(self.galera, &self.data, attempt, data.as_ref())?;
                    return self.galera.update(|now| {
                        (now.hold == record.hold && now.consent == record.consent).then(|| {
                            now.bootstrap();
                            Start::Bootstrap
                        })
                    });
                }
                _ => return Ok(None),
            }
            if self.sign_of_agent() != sign {
                (sign, seen_at) = (self.sign_of_agent(), Instant::now());
            } else if seen_at.elapsed() > AGENT_TIMEOUT {
                (self.log)("The Apelora agent is not running, so its hold ends.");
                self.galera.update(|record| record.hold = None)?;
            }
            sleep(POLL_INTERVAL);
        }
    }

    fn sign_of_agent(&self) -> Option<SystemTime> {
        fs::metadata(outage_path(&self.galera.installation)).and_then(|file| file.modified()).ok()
    }

    /// Prepares an ordinary start. Returns `None` if the agent has requested a hold meanwhile.
    fn admit(&self) -> Result<Option<Start>, CommandError> {
        let data = self.data.measure().map_err(|error| {
            (self.log)(&error.to_string());
            CommandError::escaped(
                "its data cannot be read. `journalctl -u mariadb` says why, and /usr/share/doc/apelora/three-servers.md \
                 says how to replace damaged data",
            )
        })?;
        let view = self.data.view()?;
        let position = data.as_ref().map(|data| &data.position);
        let start::Start { forget_view, alone_from } = self.decide_start()?;
        let has_looked = self.galera.record()?.has_found_no_cluster(data.as_ref(), view.as_ref());
        let alone_from = alone_from.or(position.filter(|_| has_looked).map(Position::to_string));
        let (peers, began) = (Peers::of(self.galera)?, Instant::now());
        let mut has_logged = false;
        let (discard, needs_backup, must_look) = loop {
            let answers = peers.as_ref().map(|peers| peers.poll_blocking(self.galera.other_hosts()));
            let (answers, record) = (answers.transpose()?.unwrap_or_default(), self.galera.record()?);
            if record.hold.is_some() {
                return Ok(None);
            }
            let mut unreported = self.galera.other_hosts();
            unreported.retain(|host| answers.get(host).and_then(Answer::report).is_none());
            let must_look = alone_from.is_some() && !has_looked && !running_nodes(unreported)?.is_empty();
            let (own, is_last) = (self.galera.address, alone_from.is_some() && !must_look);
            match admit(own, &record, position, view.as_ref(), is_last, &answers, began.elapsed()) {
                Admission::Start { discard, needs_backup } => break (discard, needs_backup, must_look),
                Admission::Diverged(host) => {
                    return Err(CommandError::escaped(format_args!(
                        "this host and {} have been through different recoveries, so their data differ. To back this \
                         host's data up and replace them, run `apelora-galera rejoin` here",
                        peers.map_or_else(|| host.to_string(), |peers| peers.name(host))
                    )));
                }
                Admission::Wait if std::mem::replace(&mut has_logged, true) => sleep(PEER_INTERVAL),
                Admission::Wait => (self.log)("Waiting for the other hosts' agents, on TCP port 7385."),
            }
        };
        if let Some(position) = position.filter(|_| needs_backup) {
            self.back_up(position.clone())?;
        }
        self.data.discard(Discard { view: discard.view || forget_view, ..discard })?;
        let alone_from = alone_from.filter(|_| !discard.flag && !must_look);
        if let Some(position) = &alone_from {
            let path = self.galera.path(STARTED_ALONE);
            write_file(&path, format!("{position}\n").as_bytes(), None).map_err(at(&path))?;
        }
        let view = self.data.view()?;
        self.galera.update(|record| {
            let needed = record.discard();
            let may_start =
                record.hold.is_none() && needed.view <= discard.view && needed.flag <= discard.flag;
            may_start.then(|| {
                record.start(self.galera.address, view);
                record.deferred_start = position.filter(|_| must_look && !discard.flag).cloned();
                if alone_from.is_some() { Start::Bootstrap } else { Start::Join }
            })
        })
    }

    fn decide_start(&self) -> Result<start::Start, CommandError> {
        Ok(start::decide(&start::Facts {
            grastate: &self.data.grastate()?,
            gvwstate: &self.data.gvwstate()?,
            started_alone: read_or_empty(&self.galera.path(STARTED_ALONE))?.trim(),
            hosts: self.galera.hosts.len(),
        }))
    }

    /// Dumps the database. The watchdog deletes the file if the cluster that this node joins has all its commits.
    fn back_up(&self, position: Position) -> Result<(), CommandError> {
        let file = dated(&self.galera.installation.backup_folder(), "before-rejoin-", ".sql.gz");
        (self.log)(&format!(
            "A state transfer could overwrite unreplicated commits. Writing {}.",
            file.display()
        ));
        let server = PrivateServer::without_replication(&self.data)?;
        let dumped = backup::dump_from(&self.galera.installation, &server.socket, "apelora", &file);
        // The problem is reported to other hosts, so it must not change with each attempt's file name.
        server.stop().and(dumped).map_err(|error| {
            (self.log)(&error.to_string());
            CommandError::escaped(
                "its data must be backed up in /var/backups/apelora before it may rejoin, and that fails; see \
                 `journalctl -u mariadb`",
            )
        })?;
        let replaced = self.galera.update(|record| {
            let is_replaced = |old: &Backup| {
                old.position.cluster == position.cluster && old.position.seqno <= position.seqno
            };
            let (replaced, kept): (Vec<_>, _) = record.backups.drain(..).partition(is_replaced);
            record.backups = kept;
            record.backups.push(Backup { position, file });
            replaced
        })?;
        // A file that cannot be deleted only takes up space.
        replaced.iter().for_each(|old| drop(fs::remove_file(&old.file)));
        Ok(())
    }
}
