//! Reads from a sanlock daemon, with one connection and one timeout for each command.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout_at};

use crate::answer::{self, LockspaceEntry};
use crate::command::{Command, LockspaceName};
use crate::error::SanlockError;
use crate::reading::{DaemonSnapshot, Lockspace, LockspaceHost, Membership, Unreadable};
use crate::text::readable;
use crate::wire::{HEADER_BYTES, Header};

/// The default socket of sanlock, unless SANLOCK_RUN_DIR is set.
pub const DEFAULT_SOCKET: &str = "/run/sanlock/sanlock.sock";

/// Maximum time for a command. The caller's deadline may be shorter.
///
/// The limit is needed because a suspended daemon answers late or never.
pub const CALL_LIMIT: Duration = Duration::from_secs(2);

/// Maximum number of attempts to get consistent answers from `get_hosts` and `host_status`.
///
/// The two answers disagree if a host renews its storage lease in the few milliseconds between them. Renewals
/// are seconds apart, so a retry nearly always succeeds.
const HOST_TRIES: usize = 3;

/// A sanlock daemon on this host, identified by its socket. This handle keeps no connection open.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Daemon {
    socket: PathBuf,
}

/// A complete answer and the process id of the daemon.
struct Answer {
    header: Header,
    bytes: Vec<u8>,
    pid: Option<i32>,
}

/// Checks that all answers come from the same daemon.
#[derive(Default)]
struct SameDaemon(Option<Option<i32>>);

impl SameDaemon {
    fn check(&mut self, answer: Answer) -> Result<Answer, SanlockError> {
        if *self.0.get_or_insert(answer.pid) == answer.pid {
            Ok(answer)
        } else {
            Err(SanlockError::OtherDaemon)
        }
    }
}

impl Daemon {
    /// Creates a client for the daemon at `socket`.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self { socket: socket.into() }
    }

    /// Reads all lockspaces of the daemon by the deadline `by`. Each command takes at most [`CALL_LIMIT`].
    ///
    /// The daemon's own state is read last. If it is healthy then, it was also healthy while the hosts were
    /// read.
    ///
    /// # Errors
    /// Fails if the daemon does not answer or its own state cannot be read. An error that affects only one
    /// lockspace is instead reported in [`DaemonSnapshot::unreadable`].
    pub async fn read(&self, by: Instant) -> Result<DaemonSnapshot, SanlockError> {
        let mut same = SameDaemon::default();
        let list = same.check(self.ask(&Command::Lockspaces, by).await?)?;
        let list = answer::lockspaces(&list.header, &list.bytes).map_err(garbage(&Command::Lockspaces))?;

        let mut read: BTreeMap<String, Result<Vec<LockspaceHost>, SanlockError>> = BTreeMap::new();
        for listed in &list {
            let name = readable(&listed.name);
            let twice = list.iter().filter(|l| l.name == listed.name).count() > 1;
            let hosts = if twice {
                Err(SanlockError::Ambiguous { name: name.clone() })
            } else {
                self.hosts(listed, &name, &mut same, by).await?
            };
            read.insert(name, hosts);
        }

        let status = same.check(self.ask(&Command::Status, by).await?)?;
        let (daemon, now) =
            answer::status(&status.header, &status.bytes, status.pid).map_err(garbage(&Command::Status))?;
        let (lockspaces, unreadable) = assemble(&list, read, now);
        Ok(DaemonSnapshot { daemon, lockspaces, unreadable })
    }

    /// Reads the hosts of a lockspace.
    ///
    /// `Err(_)` means that the daemon could not be queried. `Ok(Err(_))` means that only this lockspace is
    /// unreadable.
    async fn hosts(
        &self,
        listed: &LockspaceEntry,
        readable_name: &str,
        same: &mut SameDaemon,
        by: Instant,
    ) -> Result<Result<Vec<LockspaceHost>, SanlockError>, SanlockError> {
        let name = readable_name.to_owned();
        if listed.membership != Membership::Joined {
            return Ok(Err(SanlockError::NotJoined { name, membership: listed.membership }));
        }
        let asked = std::str::from_utf8(&listed.name).ok().and_then(LockspaceName::new);
        let Some(asked) = asked.filter(|n| n.as_str() == name) else {
            // A lockspace whose name is not valid UTF-8 cannot be one of the configured ones.
            return Ok(Err(SanlockError::NoLockspace { name }));
        };
        for _ in 0..HOST_TRIES {
            match self.hosts_once(&asked, same, by).await {
                Ok(Some(hosts)) => return Ok(Ok(hosts)),
                Ok(None) => {}
                Err(
                    error @ (SanlockError::NoLockspace { .. }
                    | SanlockError::NotReady { .. }
                    | SanlockError::Garbage { .. }
                    | SanlockError::Refused { .. }),
                ) => return Ok(Err(error)),
                Err(error) => return Err(error),
            }
        }
        Ok(Err(SanlockError::Unsteady { name }))
    }

    /// Runs `get_hosts` and `host_status` once. Returns `None` if the storage leases changed between the two
    /// answers.
    async fn hosts_once(
        &self,
        name: &LockspaceName,
        same: &mut SameDaemon,
        by: Instant,
    ) -> Result<Option<Vec<LockspaceHost>>, SanlockError> {
        let command = Command::Hosts(name.clone());
        let states = same.check(self.ask(&command, by).await?)?;
        let states = answer::hosts(&states.header, &states.bytes).map_err(garbage(&command))?;
        let command = Command::HostStatus(name.clone());
        let rows = same.check(self.ask(&command, by).await?)?;
        let rows = answer::host_status(&rows.header, &rows.bytes).map_err(garbage(&command))?;
        Ok(answer::joined(&states, rows))
    }

    /// Sends a command on a new connection.
    async fn ask(&self, command: &Command, by: Instant) -> Result<Answer, SanlockError> {
        let by = by.min(Instant::now() + CALL_LIMIT);
        timeout_at(by, self.converse(command))
            .await
            .unwrap_or_else(|_| Err(SanlockError::Deadline { command: command.clone() }))
    }

    async fn converse(&self, command: &Command) -> Result<Answer, SanlockError> {
        let mut stream = UnixStream::connect(&self.socket).await.map_err(|e| self.unconnected(e.kind()))?;
        let pid = stream.peer_cred().ok().and_then(|peer| peer.pid());
        let broken = |e: io::Error| SanlockError::Io { command: command.clone(), kind: e.kind() };
        stream.write_all(&command.request()).await.map_err(broken)?;
        let most = command.max_answer_bytes();
        let mut bytes = Vec::with_capacity(4096);
        let mut header = None;
        loop {
            let read = (&mut stream).take(64 << 10).read_buf(&mut bytes).await.map_err(broken)?;
            if bytes.len() > most {
                return Err(SanlockError::TooLong { command: command.clone(), most });
            }
            // Check the header as soon as it has arrived, to fail early if the peer is not sanlock.
            if header.is_none() && (bytes.len() >= HEADER_BYTES || read == 0) {
                header = Some(answer::header(command, &bytes)?);
            }
            if let (0, Some(header)) = (read, header) {
                return Ok(Answer { header, bytes, pid });
            }
        }
    }

    fn unconnected(&self, kind: io::ErrorKind) -> SanlockError {
        let socket = self.socket.clone();
        match kind {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => SanlockError::NoSocket { socket },
            io::ErrorKind::ConnectionRefused => SanlockError::NoListener { socket },
            io::ErrorKind::PermissionDenied => SanlockError::Permission { socket },
            io::ErrorKind::WouldBlock => SanlockError::Busy { socket },
            kind => SanlockError::Connect { socket, kind },
        }
    }
}

fn garbage(command: &Command) -> impl FnOnce(crate::decode_error::DecodeError) -> SanlockError {
    let command = command.clone();
    move |problem| SanlockError::Garbage { command, problem }
}

/// Attaches the host lists that were read earlier to the lockspaces in the daemon's final status.
///
/// A lockspace that was added, removed or changed during the reading is reported as unreadable, because the
/// answers about it disagree.
fn assemble(
    list: &[LockspaceEntry],
    mut read: BTreeMap<String, Result<Vec<LockspaceHost>, SanlockError>>,
    now: Vec<Lockspace>,
) -> (Vec<Lockspace>, Vec<Unreadable>) {
    let mut unreadable = Vec::new();
    let mut lockspaces: BTreeMap<String, Lockspace> = BTreeMap::new();
    let mut twice = Vec::new();
    for lockspace in now {
        let name = lockspace.name.clone();
        if lockspaces.insert(name.clone(), lockspace).is_some() {
            twice.push(name);
        }
    }
    for name in twice {
        if lockspaces.remove(&name).is_some() {
            read.insert(name.clone(), Err(SanlockError::Ambiguous { name }));
        }
    }
    let mut whole = Vec::new();
    for (name, hosts) in read {
        let before = list.iter().find(|l| l.name == name.as_bytes());
        let after = lockspaces.remove(&name);
        match (hosts, after) {
            (Err(error), _) => unreadable.push(Unreadable { name, error }),
            (Ok(_), None) => {
                let error = SanlockError::NoLockspace { name: name.clone() };
                unreadable.push(Unreadable { name, error });
            }
            (Ok(hosts), Some(after)) => {
                if after.membership != Membership::Joined {
                    let error = SanlockError::NotJoined { name: name.clone(), membership: after.membership };
                    unreadable.push(Unreadable { name, error });
                } else if before.is_none_or(|b| b.host_id != after.host_id) {
                    let error = SanlockError::Unsteady { name: name.clone() };
                    unreadable.push(Unreadable { name, error });
                } else {
                    whole.push(Lockspace { hosts, ..after });
                }
            }
        }
    }
    // These lockspaces were joined after the list was read. The next reading contains them.
    for name in lockspaces.into_keys() {
        let error = SanlockError::NotReady { name: name.clone() };
        unreadable.push(Unreadable { name, error });
    }
    (whole, unreadable)
}
