//! Talks to a sanlock daemon, with one connection and one timeout for each command.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout_at};

use crate::answer::{self, LockspaceEntry};
use crate::command::{DaemonCommand, DeadHost, LockspaceName};
use crate::decode_error::DecodeError;
use crate::error::SanlockError;
use crate::snapshot::{DaemonSnapshot, Lockspace, LockspaceHost, Membership, Unreadable};
use crate::text::escape_name;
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
const HOST_ATTEMPTS: usize = 3;

/// A sanlock daemon on this host, identified by its socket. This handle keeps no connection open.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Daemon {
    socket: PathBuf,
}

/// A complete answer and the process id of the daemon.
struct RawAnswer {
    header: Header,
    bytes: Vec<u8>,
    pid: Option<i32>,
}

/// The hosts of one lockspace, or the reason why that lockspace is unreadable.
type HostsResult = Result<Vec<LockspaceHost>, SanlockError>;

/// Runs the commands of one snapshot, and checks that the same process answers them all.
struct SnapshotReader<'a> {
    socket: &'a Path,
    deadline: Instant,
    /// The id of the process that answered the first command. `Some(None)` if the OS did not report it.
    pid: Option<Option<i32>>,
}

impl Daemon {
    /// Creates a client for the daemon at `socket`.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self { socket: socket.into() }
    }

    /// Reads all lockspaces of the daemon by `deadline`. Each command takes at most [`CALL_LIMIT`].
    ///
    /// The daemon's own state is read last: a daemon that is healthy at the end was healthy throughout.
    ///
    /// # Errors
    /// Fails if the daemon does not answer or its own state cannot be read. An error that affects only one
    /// lockspace is instead reported in [`DaemonSnapshot::unreadable`].
    pub async fn read(&self, deadline: Instant) -> Result<DaemonSnapshot, SanlockError> {
        let mut reader = SnapshotReader { socket: &self.socket, deadline, pid: None };
        let list = reader.query(DaemonCommand::Lockspaces, answer::lockspaces).await?;

        let mut hosts_by_name = BTreeMap::new();
        for entry in &list {
            let name = escape_name(&entry.name);
            let is_duplicate = list.iter().filter(|l| l.name == entry.name).count() > 1;
            let hosts = if is_duplicate {
                Err(SanlockError::Ambiguous { name: name.clone() })
            } else {
                reader.hosts(entry, name.clone()).await?
            };
            hosts_by_name.insert(name, hosts);
        }

        let pid = reader.pid.flatten();
        let (daemon, current) =
            reader.query(DaemonCommand::Status, |header, bytes| answer::status(header, bytes, pid)).await?;
        let (lockspaces, unreadable) = assemble(&list, hosts_by_name, current);
        Ok(DaemonSnapshot { daemon, lockspaces, unreadable })
    }

    /// Tells sanlock that one generation of a host is dead, which frees its locks at once.
    ///
    /// sanlock does not check this claim. A host that is alive loses its lease, and its watchdog resets it.
    ///
    /// # Errors
    /// Fails if the lease has another generation or timestamp than the caller saw, or is this host's own.
    /// After [`SanlockError::Deadline`] or [`SanlockError::Io`], the claim may have been written all the same.
    pub async fn declare_dead(
        &self,
        name: &str,
        host_id: u64,
        (generation, timestamp): (u64, u64),
    ) -> Result<(), SanlockError> {
        let deadline = Instant::now() + 2 * CALL_LIMIT;
        let mut reader = SnapshotReader { socket: &self.socket, deadline, pid: None };
        let list = reader.query(DaemonCommand::Lockspaces, answer::lockspaces).await?;
        let entry = list.into_iter().find(|entry| entry.name == name.as_bytes());
        let entry = entry.ok_or_else(|| SanlockError::NoLockspace { name: name.to_owned() })?;
        // sanlock refuses a generation below the lease's, but overwrites the lease's with a higher one.
        let hosts = reader.hosts(&entry, name.to_owned()).await??;
        let lease = hosts.iter().find(|host| {
            (host.host_id, host.generation, host.timestamp) == (host_id, generation, timestamp)
                && host_id != entry.host_id
        });
        let lease = lease.ok_or_else(|| SanlockError::LeaseChanged { name: name.to_owned(), host_id })?;
        let io_timeout = u32::try_from(lease.io_timeout).unwrap_or(u32::MAX);
        let host = DeadHost { lockspace: entry.description, io_timeout, host_id, generation };
        let command = DaemonCommand::DeclareDead(host);
        // The daemon reads the lease and writes it, each within the I/O timeout.
        let deadline = Instant::now() + 2 * Duration::from_secs(lease.io_timeout) + CALL_LIMIT;
        let answer = timeout_at(deadline, reader.exchange(&command)).await;
        answer.map_err(|_| SanlockError::Deadline { command })?.map(drop)
    }
}

impl SnapshotReader<'_> {
    /// Reads the hosts of a lockspace.
    ///
    /// `Err(_)` means that the daemon could not be queried. `Ok(Err(_))` means that only this lockspace is
    /// unreadable.
    async fn hosts(&mut self, entry: &LockspaceEntry, name: String) -> Result<HostsResult, SanlockError> {
        if entry.membership != Membership::Joined {
            return Ok(Err(SanlockError::NotJoined { name, membership: entry.membership }));
        }
        let valid_name = std::str::from_utf8(&entry.name).ok().and_then(LockspaceName::new);
        let Some(valid_name) = valid_name.filter(|n| n.as_str() == name) else {
            // A lockspace whose name is empty or needs escaping cannot be one of the configured ones.
            return Ok(Err(SanlockError::NoLockspace { name }));
        };
        for _ in 0..HOST_ATTEMPTS {
            match self.hosts_once(&valid_name).await {
                Ok(Some(hosts)) => return Ok(Ok(hosts)),
                Ok(None) => {}
                Err(
                    error @ (SanlockError::NoLockspace { .. }
                    | SanlockError::NotReady { .. }
                    | SanlockError::Malformed { .. }
                    | SanlockError::Refused { .. }),
                ) => return Ok(Err(error)),
                Err(error) => return Err(error),
            }
        }
        Ok(Err(SanlockError::Inconsistent { name }))
    }

    /// Runs `get_hosts` and `host_status` once. Returns `None` if the storage leases changed between the two
    /// answers.
    async fn hosts_once(&mut self, name: &LockspaceName) -> Result<Option<Vec<LockspaceHost>>, SanlockError> {
        let states = self.query(DaemonCommand::Hosts(name.clone()), answer::hosts).await?;
        let rows = self.query(DaemonCommand::HostStatus(name.clone()), answer::host_status).await?;
        Ok(answer::merge_hosts(&states, rows))
    }

    /// Sends a command on a new connection and decodes the answer.
    async fn query<T>(
        &mut self,
        command: DaemonCommand,
        decode: impl FnOnce(&Header, &[u8]) -> Result<T, DecodeError>,
    ) -> Result<T, SanlockError> {
        let deadline = self.deadline.min(Instant::now() + CALL_LIMIT);
        let answer = timeout_at(deadline, self.exchange(&command)).await;
        let answer = answer.map_err(|_| SanlockError::Deadline { command: command.clone() })??;
        if *self.pid.get_or_insert(answer.pid) != answer.pid {
            return Err(SanlockError::OtherDaemon);
        }
        decode(&answer.header, &answer.bytes).map_err(|problem| SanlockError::Malformed { command, problem })
    }

    async fn exchange(&self, command: &DaemonCommand) -> Result<RawAnswer, SanlockError> {
        let mut stream = UnixStream::connect(self.socket).await.map_err(|e| self.connect_error(e.kind()))?;
        let pid = stream.peer_cred().ok().and_then(|peer| peer.pid());
        let io_error = |e: io::Error| SanlockError::Io { command: command.clone(), kind: e.kind() };
        stream.write_all(&command.request()).await.map_err(io_error)?;
        let limit = command.max_answer_bytes();
        let mut bytes = Vec::with_capacity(4096);
        let mut header = None;
        loop {
            let read = (&mut stream).take(64 << 10).read_buf(&mut bytes).await.map_err(io_error)?;
            if bytes.len() > limit {
                return Err(SanlockError::TooLong { command: command.clone(), limit });
            }
            // Check the header as soon as it has arrived, to fail early if the peer is not sanlock.
            if header.is_none() && (bytes.len() >= HEADER_BYTES || read == 0) {
                header = Some(answer::header(command, &bytes)?);
            }
            // After a write, the daemon keeps the connection open.
            let is_whole = read == 0 || matches!(command, DaemonCommand::DeclareDead(_));
            if let Some(header) = header.filter(|_| is_whole) {
                return Ok(RawAnswer { header, bytes, pid });
            }
        }
    }

    fn connect_error(&self, kind: io::ErrorKind) -> SanlockError {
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

/// Fills in the hosts of each lockspace in `current`. `hosts_by_name` is keyed by lockspace name.
///
/// A lockspace that was added, removed or changed while the daemon was being queried is reported as
/// unreadable.
fn assemble(
    list: &[LockspaceEntry],
    mut hosts_by_name: BTreeMap<String, HostsResult>,
    current: Vec<Lockspace>,
) -> (Vec<Lockspace>, Vec<Unreadable>) {
    let mut unreadable = Vec::new();
    let mut lockspaces: BTreeMap<String, Lockspace> = BTreeMap::new();
    let mut duplicates = Vec::new();
    for lockspace in current {
        let name = lockspace.name.clone();
        if lockspaces.insert(name.clone(), lockspace).is_some() {
            duplicates.push(name);
        }
    }
    for name in duplicates {
        if lockspaces.remove(&name).is_some() {
            hosts_by_name.insert(name.clone(), Err(SanlockError::Ambiguous { name }));
        }
    }
    let mut complete = Vec::new();
    for (name, hosts) in hosts_by_name {
        let before = list.iter().find(|l| l.name == name.as_bytes());
        let error = match (hosts, lockspaces.remove(&name)) {
            (Err(error), _) => error,
            (Ok(_), None) => SanlockError::NoLockspace { name: name.clone() },
            (Ok(_), Some(after)) if after.membership != Membership::Joined => {
                SanlockError::NotJoined { name: name.clone(), membership: after.membership }
            }
            (Ok(hosts), Some(after)) if before.is_some_and(|entry| entry.host_id == after.host_id) => {
                complete.push(Lockspace { hosts, ..after });
                continue;
            }
            (Ok(_), Some(_)) => SanlockError::Inconsistent { name: name.clone() },
        };
        unreadable.push(Unreadable { name, error });
    }
    // These lockspaces were joined after the list was read. The next reading contains them.
    for name in lockspaces.into_keys() {
        let error = SanlockError::NotReady { name: name.clone() };
        unreadable.push(Unreadable { name, error });
    }
    (complete, unreadable)
}
