//! Reads storage leases from the sanlock daemon of this host, and declares them dead.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use apelora_fencing::Clock;
use apelora_fencing::storage_lease::{
    HostRow, HostState, LeaseConfig, LeaseReading, Observer, RecordedLease, TakeoverLimit,
};
use apelora_fencing_config::hosts_file::LeaseConfigError;
use apelora_fencing_config::parse_hosts_file;
use apelora_sanlock::{Daemon, DaemonStatus, Lockspace, LockspaceHost, Membership, SanlockError};
use tokio::time::Instant;

/// Maximum size of the file `APELORA_SANLOCK_HOSTS`, in bytes.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Where the worker reads storage leases from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseSource {
    /// The worker reads no storage leases, so they never prove a member off.
    None,
    /// The worker reads storage leases from the sanlock daemon at the given Unix socket. The daemon must have
    /// joined the lockspaces.
    Sanlock(PathBuf),
}

/// Storage leases read at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseReadings {
    /// The lockspaces that could be read completely.
    pub readings: Vec<LeaseReading>,
    /// The errors for lockspaces that could not be read.
    pub problems: Vec<LeaseProblem>,
}

/// Why one or all lockspaces could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseProblem {
    /// The lockspace; absent if the daemon did not answer.
    pub lockspace: Option<String>,
    /// The error, with its remedy.
    pub error: SanlockError,
}

impl LeaseSource {
    /// Reads all lockspaces, giving up at `deadline`. A partly read lockspace counts as unreadable.
    pub async fn read(&self, clock: &dyn Clock, deadline: Instant) -> LeaseReadings {
        let Self::Sanlock(socket) = self else { return LeaseReadings::default() };
        let read_at = clock.boot();
        let reading = match Daemon::new(socket).read(deadline).await {
            Ok(reading) => reading,
            Err(error) => {
                let problems = vec![LeaseProblem { lockspace: None, error }];
                return LeaseReadings { readings: Vec::new(), problems };
            }
        };
        let problems = reading.unreadable.into_iter();
        let problems = problems.map(|u| LeaseProblem { lockspace: Some(u.name), error: u.error }).collect();
        let daemon = reading.daemon;
        let readings = reading.lockspaces.into_iter().map(|lockspace| LeaseReading {
            read_at,
            daemon: daemon_run_id(&daemon, &lockspace),
            observer: observer(&daemon, &lockspace),
            hosts: lockspace.hosts.iter().map(|host| host_row(&daemon, &lockspace, host)).collect(),
            lockspace: lockspace.name,
        });
        LeaseReadings { readings: readings.collect(), problems }
    }

    /// Tells sanlock that `lease` is dead, unless it was renewed after `timestamp`.
    pub(crate) async fn declare_dead(&self, lease: &RecordedLease, timestamp: u64) -> Result<(), String> {
        let Self::Sanlock(socket) = self else { return Err("APELORA_SANLOCK_HOSTS is not set".to_owned()) };
        let daemon = Daemon::new(socket);
        let result =
            daemon.declare_dead(&lease.lockspace, lease.host_id, (lease.generation, timestamp)).await;
        result.map_err(|error| error.to_string())
    }
}

impl LeaseReadings {
    /// Returns the problem of each configured lockspace that could not be read.
    pub fn problems_by_lockspace(&self, config: &LeaseConfig) -> BTreeMap<String, String> {
        let problem = |lockspace: &String| {
            let applies = |p: &&LeaseProblem| p.lockspace.as_ref().is_none_or(|l| l == lockspace);
            self.problems.iter().find(applies).map(|p| p.error.to_string())
        };
        config.lockspaces.iter().filter_map(|l| Some((l.clone(), problem(l)?))).collect()
    }
}

/// Returns an id that changes whenever the sanlock daemon restarts or rejoins the lockspace.
///
/// Earlier readings of the storage leases then no longer count. The daemon's name alone would not do, because
/// it can stay the same across restarts.
fn daemon_run_id(daemon: &DaemonStatus, lockspace: &Lockspace) -> String {
    let pid = daemon.pid.map_or_else(|| "unknown".to_owned(), |pid| pid.to_string());
    format!(
        "{}, process {pid}, host {} generation {}",
        daemon.name, lockspace.host_id, lockspace.host_generation
    )
}

fn observer(daemon: &DaemonStatus, lockspace: &Lockspace) -> Observer {
    Observer {
        host_id: lockspace.host_id,
        monotime: daemon.monotime,
        io_timeout: lockspace.io_timeout,
        joined: lockspace.membership == Membership::Joined,
        space_dead: lockspace.space_dead,
        killing_pids: lockspace.killing_pids,
        renew_fail: lockspace.renew_fail,
        corrupt_result: lockspace.corrupt_result,
        renewal_last_result: lockspace.renewal_last_result,
        renewal_last_success: lockspace.renewal_last_success,
        // A daemon that does not show the claim could later pass it off as a dead lease.
        takeover_limit: match lockspace.hosts.iter().all(|host| host.declared_dead.is_some()) {
            true if lockspace.no_watchdog || lockspace.hosts.iter().any(|host| host.no_timeout) => {
                Some(TakeoverLimit::Unguarded)
            }
            true => lockspace.has_old_format.then_some(TakeoverLimit::OldFormat),
            false => Some(TakeoverLimit::OldDaemon),
        },
    }
}

fn host_row(daemon: &DaemonStatus, lockspace: &Lockspace, host: &LockspaceHost) -> HostRow {
    HostRow {
        host_id: host.host_id,
        state: host.state.map(|state| match state {
            apelora_sanlock::HostState::Unknown => HostState::Unknown,
            apelora_sanlock::HostState::Free => HostState::Free,
            apelora_sanlock::HostState::Live => HostState::Live,
            apelora_sanlock::HostState::Fail => HostState::Fail,
            apelora_sanlock::HostState::Dead => HostState::Dead,
        }),
        owner_id: host.owner_id,
        generation: host.generation,
        timestamp: host.timestamp,
        last_check: host.last_check,
        last_live: host.last_live,
        io_timeout: host.io_timeout,
        owner_name: host.owner_name.clone(),
        watchdog_timeout: daemon.watchdog_timeout,
        is_unguarded: lockspace.no_watchdog || host.no_timeout,
        is_declared_dead: host.declared_dead == Some(true),
    }
}

/// Why the file named by `APELORA_SANLOCK_HOSTS` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LeaseHostsError {
    /// The file cannot be read.
    #[error(
        "APELORA_SANLOCK_HOSTS: {path} cannot be read: {error}; correct the path or its permissions, or unset it"
    )]
    Read {
        /// The path of the hosts file.
        path: PathBuf,
        /// The I/O error.
        error: io::Error,
    },
    /// The file's content is invalid.
    #[error(
        "APELORA_SANLOCK_HOSTS: {path}: {error}; correct the file (docs/storage-leases.md), or unset the setting"
    )]
    Invalid {
        /// The path of the hosts file.
        path: PathBuf,
        /// What is wrong.
        error: LeaseConfigError,
    },
}

/// Loads the file named by `APELORA_SANLOCK_HOSTS`.
///
/// # Errors
/// Fails if the file cannot be read or its content is invalid.
pub fn load_hosts(path: &Path) -> Result<LeaseConfig, LeaseHostsError> {
    let bytes = read_file(path).map_err(|error| LeaseHostsError::Read { path: path.into(), error })?;
    parse_hosts_file(&bytes).map_err(|error| LeaseHostsError::Invalid { path: path.into(), error })
}

/// Reads a file, up to a size limit. Rejects pipes and devices, because reading them might never end.
fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    apelora_text::read_bytes(apelora_text::open_regular(path)?, MAX_FILE_BYTES, &mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod sanlock_daemon_tests;
#[cfg(test)]
mod tests;
