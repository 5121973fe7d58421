//! Errors from talking to the sanlock daemon.

use std::io;
use std::path::PathBuf;

use crate::command::DaemonCommand;
use crate::decode_error::DecodeError;
use crate::snapshot::Membership;

/// Why the daemon or a lockspace could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SanlockError {
    /// The socket does not exist.
    #[error(
        "no sanlock daemon at {socket}: the socket does not exist; start the daemon (systemctl start sanlock) on this host, \
         or correct APELORA_SANLOCK_SOCKET (its folder is the daemon's SANLOCK_RUN_DIR)"
    )]
    NoSocket {
        /// The path of the socket.
        socket: PathBuf,
    },
    /// No process is listening on the socket.
    #[error(
        "no sanlock daemon at {socket}: the socket is there and nobody listens; the daemon has ended, start it \
         (systemctl start sanlock) and see its log for why"
    )]
    NoListener {
        /// The path of the sanlock socket.
        socket: PathBuf,
    },
    /// This user may not use the socket.
    #[error(
        "{socket} may not be used by this user: add the user to the group `sanlock` (usermod -aG sanlock USER; or \
         SupplementaryGroups=sanlock in its systemd unit) and start again"
    )]
    Permission {
        /// The path of the sanlock daemon's socket.
        socket: PathBuf,
    },
    /// The daemon does not accept connections.
    #[error(
        "the sanlock daemon at {socket} takes no connections: it is stopped, or stuck in I/O; see `sanlock client status`"
    )]
    Busy {
        /// The path of the sanlock daemon's socket.
        socket: PathBuf,
    },
    /// The connection failed for another reason.
    #[error("no connection to {socket}: {kind}")]
    Connect {
        /// The path of the sanlock daemon's socket.
        socket: PathBuf,
        /// The operating system's error.
        kind: io::ErrorKind,
    },
    /// The connection broke.
    #[error("the connection broke during `{command}`: {kind}; the daemon may have ended")]
    Io {
        /// The command that was sent to the daemon.
        command: DaemonCommand,
        /// The operating system's error.
        kind: io::ErrorKind,
    },
    /// There was no complete answer in time.
    #[error(
        "no whole answer to `{command}` in time: the daemon is stopped, or stuck in I/O to its storage; see \
         `sanlock client status`"
    )]
    Deadline {
        /// The sanlock command that timed out.
        command: DaemonCommand,
    },
    /// The answer is too long.
    #[error(
        "the answer to `{command}` is longer than the {limit} bytes that it can have; is this sanlock's socket?"
    )]
    TooLong {
        /// The command that was sent to the daemon.
        command: DaemonCommand,
        /// The maximum length in bytes.
        limit: usize,
    },
    /// The daemon uses another version of the protocol.
    #[error(
        "the daemon speaks version {major}.{minor} of its protocol, and this program version 0: use a program that fits \
         the daemon (sanlock 3.8 speaks version 0)"
    )]
    Version {
        /// The daemon's major protocol version.
        major: u32,
        /// The daemon's minor protocol version.
        minor: u32,
    },
    /// The answer is invalid.
    #[error(
        "the answer to `{command}` cannot be understood: {problem}; is this sanlock's socket, \
         and of a version that this program knows?"
    )]
    Malformed {
        /// The command whose answer is malformed.
        command: DaemonCommand,
        /// What is wrong with the answer.
        problem: DecodeError,
    },
    /// The daemon refused the command.
    #[error("the daemon answers `{command}` with error {result}")]
    Refused {
        /// The refused command.
        command: DaemonCommand,
        /// The daemon's error number, which is negative.
        result: i32,
    },
    /// The daemon has not joined the lockspace.
    #[error(
        "this host's sanlock has not joined lockspace `{name}`: start the lockspace here (for a shared volume group: \
         vgchange --lockstart), or run the worker on a host that has"
    )]
    NoLockspace {
        /// The lockspace's name.
        name: String,
    },
    /// The daemon is joining or leaving the lockspace.
    #[error(
        "this host's sanlock is {membership} lockspace `{name}`: until that has ended, it sees no other host"
    )]
    NotJoined {
        /// The lockspace's name.
        name: String,
        /// Whether the daemon is joining or leaving the lockspace.
        membership: Membership,
    },
    /// The daemon has joined the lockspace but has not checked its hosts yet.
    #[error(
        "this host's sanlock has just joined lockspace `{name}` and has not looked at its hosts yet; ask again"
    )]
    NotReady {
        /// The lockspace's name.
        name: String,
    },
    /// Two lockspaces have the same name.
    #[error("the daemon has two lockspaces `{name}`: its answers about them are ambiguous")]
    Ambiguous {
        /// The duplicate name.
        name: String,
    },
    /// The daemon's answers about a lockspace disagree.
    ///
    /// Either `get_hosts` and `host_status` differed in every attempt, or this host's id changed.
    #[error("the answers about the hosts of lockspace `{name}` keep contradicting each other; ask again")]
    Inconsistent {
        /// The lockspace's name.
        name: String,
    },
    /// The lease that was to be declared dead is not as the caller saw it.
    #[error("the lease of host {host_id} in lockspace `{name}` has changed, or is this host's own")]
    LeaseChanged {
        /// The lockspace's name.
        name: String,
        /// The host id.
        host_id: u64,
    },
    /// The sanlock daemon was restarted in the middle of a reading.
    #[error("the daemon was restarted while it was asked; ask again")]
    OtherDaemon,
}
