//! Reads from a sanlock daemon, with one connection and one timeout for each command.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout_at};

use crate::answer::{self, LockspaceEntry};
use crate::command::{Command, LockspaceName};
use crate::decode_error::DecodeError;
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

/// The hosts of one lockspace, or the reason why that lockspace is unreadable.
type HostsResult = Result<Vec<LockspaceHost>, SanlockError>;

/// Runs the commands of one snapshot, and checks that the same process answers them all.
struct SnapshotReader<'a> {
    socket: &'a Path,
    by: Instant,
    /// The process id from the first answer. `Some(None)` means that the system did not report one.
    pid: Option<Option<i32>>,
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
        let mut reader = SnapshotReader { socket: &self.socket, by, pid: None };
        let list = reader.ask(Command::Lockspaces, answer::lockspaces).await?;

        let mut read = BTreeMap::new();
        for listed in &list {
            let name = readable(&listed.name);
            let twice = list.iter().filter(|l| l.name == listed.name).count() > 1;
            let hosts = if twice {
                Err(SanlockError::Ambiguous { name: name.clone() })
            } else {
                reader.hosts(listed, name.clone()).await?
            };
            read.insert(name, hosts);
        }

        let pid = reader.pid.flatten();
        let (daemon, now) =
            reader.ask(Command::Status, |header, bytes| answer::status(header, bytes, pid)).await?;
        let (lockspaces, unreadable) = assemble(&list, read, now);
        Ok(DaemonSnapshot { daemon, lockspaces, unreadable })
    }
}

impl SnapshotReader<'_> {
    /// Reads the hosts of a lockspace.
    ///
    /// `Err(_)` means that the daemon could not be queried. `Ok(Err(_))` means that only this lockspace is
    /// unreadable.
    async fn hosts(&mut self, listed: &LockspaceEntry, name: String) -> Result<HostsResult, SanlockError> {
        if listed.membership != Membership::Joined {
            return Ok(Err(SanlockError::NotJoined { name, membership: listed.membership }));
        }
        let asked = std::str::from_utf8(&listed.name).ok().and_then(LockspaceName::new);
        let Some(asked) = asked.filter(|n| n.as_str() == name) else {
            // A lockspace whose name is not valid UTF-8 cannot be one of the configured ones.
            return Ok(Err(SanlockError::NoLockspace { name }));
        };
        for _ in 0..HOST_TRIES {
            match self.hosts_once(&asked).await {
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
    async fn hosts_once(&mut self, name: &LockspaceName) -> Result<Option<Vec<LockspaceHost>>, SanlockError> {
        let states = self.ask(Command::Hosts(name.clone()), answer::hosts).await?;
        let rows = self.ask(Command::HostStatus(name.clone()), answer::host_status).await?;
        Ok(answer::joined(&states, rows))
    }

    /// Sends a command on a new connection and decodes the answer.
    async fn ask<T>(
        &mut self,
        command: Command,
        decode: impl FnOnce(&Header, &[u8]) -> Result<T, DecodeError>,
    ) -> Result<T, SanlockError> {
        let by = self.by.min(Instant::now() + CALL_LIMIT);
        let answer = timeout_at(by, self.converse(&command)).await;
        let answer = answer.map_err(|_| SanlockError::Deadline { command: command.clone() })??;
        if *self.pid.get_or_insert(answer.pid) != answer.pid {
            return Err(SanlockError::OtherDaemon);
        }
        decode(&answer.header, &answer.bytes).map_err(|problem| SanlockError::Garbage { command, problem })
    }

    async fn converse(&self, command: &Command) -> Result<Answer, SanlockError> {
        let mut stream = UnixStream::connect(self.socket).await.map_err(|e| self.unconnected(e.kind()))?;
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
        let socket = self.socket.to_owned();
        match kind {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => SanlockError::NoSocket { socket },
            io::ErrorKind::ConnectionRefused => SanlockError::NoListener { socket },
            io::ErrorKind::PermissionDenied => SanlockError::Permission { socket },
            io::ErrorKind::WouldBlock => SanlockError::Busy { socket },
            kind => SanlockError::Connect { socket, kind },
        }
    }
}

/// Attaches the host lists that were read earlier to the lockspaces in the daemon's final status.
///
/// A lockspace that was added, removed or changed during the reading is reported as unreadable, because the
/// answers about it disagree.
fn assemble(
    list: &[LockspaceEntry],
    mut read: BTreeMap<String, HostsResult>,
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
        let error = match (hosts, lockspaces.remove(&name)) {
            (Err(error), _) => error,
            (Ok(_), None) => SanlockError::NoLockspace { name: name.clone() },
            (Ok(_), Some(after)) if after.membership != Membership::Joined => {
                SanlockError::NotJoined { name: name.clone(), membership: after.membership }
            }
            (Ok(hosts), Some(after)) if before.is_some_and(|entry| entry.host_id == after.host_id) => {
                whole.push(Lockspace { hosts, ..after });
                continue;
            }
            (Ok(_), Some(_)) => SanlockError::Unsteady { name: name.clone() },
        };
        unreadable.push(Unreadable { name, error });
    }
    // These lockspaces were joined after the list was read. The next reading contains them.
    for name in lockspaces.into_keys() {
        let error = SanlockError::NotReady { name: name.clone() };
        unreadable.push(Unreadable { name, error });
    }
    (whole, unreadable)
}
