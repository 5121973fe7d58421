//! The data that a sanlock daemon reports.

use std::fmt;

use crate::error::SanlockError;

/// The state of a host, as the daemon reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostState {
    /// The daemon has not watched the host long enough to know its state.
    Unknown,
    /// The host's lease is released or was never used.
    Free,
    /// The host keeps renewing its lease timestamp.
    Live,
    /// The host's timestamp has not changed for more than eight I/O timeouts.
    Fail,
    /// The host's timestamp has not changed for eight I/O timeouts plus the watchdog timeout.
    ///
    /// The local daemon infers this state from the elapsed time.
    Dead,
}

/// Whether the local host belongs to a lockspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Membership {
    /// This host has joined the lockspace (sanlock's list `spaces`).
    Joined,
    /// This host is joining the lockspace (sanlock's list `add`).
    Joining,
    /// This host is leaving the lockspace (sanlock's list `rem`).
    Leaving,
}

impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joined => "in",
            Self::Joining => "joining",
            Self::Leaving => "leaving",
        })
    }
}

/// The status of the daemon.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DaemonStatus {
    /// The daemon's host name (`our_host_name`). Unless one is configured, sanlock generates a new name at
    /// each start.
    pub name: String,
    /// The daemon's process id, if the operating system reports it.
    pub pid: Option<i32>,
    /// The daemon's monotonic clock at its last answer, in seconds.
    pub monotime: u64,
    /// Whether the local daemon uses a watchdog. The setting of other hosts is not visible.
    pub use_watchdog: bool,
    /// How long a watchdog takes to reset its host, in seconds. sanlock requires the same value on all hosts.
    pub watchdog_timeout: u64,
    /// The daemon's version, such as `3.8.5`.
    pub version: String,
}

/// A host of a lockspace.
///
/// All times except `timestamp` are seconds of the daemon's monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LockspaceHost {
    /// The host id, from 1 to 2000. It selects the host's lease slot in the lockspace.
    pub host_id: u64,
    /// The state that the daemon reports. The value is `None` if the host has released its storage lease.
    pub state: Option<HostState>,
    /// The owner's host id, as written in the storage lease.
    pub owner_id: u64,
    /// How many times this host id has joined the lockspace.
    pub generation: u64,
    /// The time of the storage lease's last renewal, in seconds on its holder's clock. The value is 0 if the
    /// holder has released the lease.
    pub timestamp: u64,
    /// When the local sanlock daemon last read this storage lease.
    pub last_check: u64,
    /// When the local sanlock daemon last saw a new `timestamp` in this lease.
    pub last_live: u64,
    /// The I/O timeout in the lease, in seconds.
    pub io_timeout: u64,
    /// The host name stored in the storage lease. Bytes that are not valid text are escaped.
    pub owner_name: String,
    /// Whether the lease never expires, so that no watchdog resets its holder.
    pub no_timeout: bool,
    /// Whether the lease was declared dead with `set_host`; `None` if the daemon is too old to report that.
    pub declared_dead: Option<bool>,
}

/// A lockspace that the local host has joined.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lockspace {
    /// Its name.
    pub name: String,
    /// This host's id in the lockspace.
    pub host_id: u64,
    /// This host's generation: how many times its host id has joined the lockspace.
    pub host_generation: u64,
    /// This host's I/O timeout in seconds.
    pub io_timeout: u64,
    /// Whether the local host has joined, is joining or is leaving.
    pub membership: Membership,
    /// `space_dead`: the local host has lost its storage lease.
    pub space_dead: bool,
    /// `killing_pids`: the daemon is killing the processes that use the lease.
    pub killing_pids: bool,
    /// `renew_fail`: the local host has failed to renew its storage lease.
    pub renew_fail: bool,
    /// `corrupt_result`: the error code for a corrupt lease, or 0 if there is none.
    pub corrupt_result: i64,
    /// `renewal_last_result`: the result of the local host's last lease renewal. 1 means success.
    pub renewal_last_result: i64,
    /// When the local host last renewed its storage lease, in seconds of the daemon's monotonic clock.
    pub renewal_last_success: u64,
    /// `no_timeout` or `no_watchdog`: no watchdog resets a host that stops renewing in this lockspace.
    pub no_watchdog: bool,
    /// Whether the daemon reports an on-disk format in which no host can be declared dead.
    pub has_old_format: bool,
    /// All hosts that have ever held a storage lease in this lockspace, ordered by host id.
    pub hosts: Vec<LockspaceHost>,
}

/// A lockspace that could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// The lockspace's name.
    pub name: String,
    /// Why the lockspace could not be read.
    pub error: SanlockError,
}

/// A snapshot of a sanlock daemon and its lockspaces.
///
/// The daemon's clock is read after the host data, so the computed age of that data is never too low.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaemonSnapshot {
    /// The status of the sanlock daemon itself.
    pub daemon: DaemonStatus,
    /// The lockspaces that were read completely.
    pub lockspaces: Vec<Lockspace>,
    /// The lockspaces that could not be read.
    pub unreadable: Vec<Unreadable>,
}
