//! Waits until most hosts have this host's commits on disk. [`is_confirmed`] has the rule.
//!
//! The other hosts' agents answer with their ordinary report, so every version can confirm.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apelora_galera::is_confirmed;
use tokio::net::UnixListener;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::peers::Peers;
use super::{Galera, SOCKET, STATE_DIRECTORY, create_public_directory, node, remove};
use crate::command_error::CommandError;
use crate::config::Installation;
use crate::local::files::{Files, at};
use crate::system::single_thread_runtime;

/// Waits for all commits that Galera has ordered. The node's position can otherwise still be below the caller's commit.
const CAUSAL_READ: &str = "SET SESSION wsrep_sync_wait = 1; SELECT 1 FROM mysql.db LIMIT 0;";
const TIMEOUT: Duration = Duration::from_secs(4);
/// The first and the longest pause between two requests to a host that has not confirmed yet.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The Unix socket on which the agent confirms changes to this host's server.
pub fn socket(installation: &Installation) -> PathBuf {
    installation.root().join(STATE_DIRECTORY).join("confirm.sock")
}

/// Opens the [`socket`] for root and the server's group.
pub(crate) fn listen(files: &Files) -> Result<UnixListener, CommandError> {
    let path = socket(&files.installation);
    remove(&path)?;
    let bind = || {
        create_public_directory(&files.installation.root().join(STATE_DIRECTORY))?;
        let listener = UnixListener::bind(&path)?;
        std::os::unix::fs::chown(&path, None, Some(files.server.group))?;
        fs::set_permissions(&path, Permissions::from_mode(0o660)).map(|()| listener)
    };
    bind().map_err(at(&path))
}

/// Succeeds once every earlier commit may be acknowledged. It is for a command that has changed the database itself.
pub fn confirm_blocking(galera: &Galera) -> Result<(), CommandError> {
    let peers = Peers::of(galera)?;
    single_thread_runtime()?.block_on(confirm(galera, peers.as_ref()))
}

/// Succeeds once every commit from before this call may be acknowledged.
pub(crate) async fn confirm(galera: &Galera, peers: Option<&Peers>) -> Result<(), CommandError> {
    timeout(TIMEOUT, collect(galera, peers)).await.ok().flatten().ok_or_else(|| {
        CommandError::escaped(
            "the outcome is unknown: the change was made, but too few database hosts have confirmed it, so a \
             server failure could undo it; see the hosts' agents:",
        )
        .advising("apelora host list")
    })
}

async fn collect(galera: &Galera, peers: Option<&Peers>) -> Option<()> {
    let position = spawn_blocking(|| node::status_after(Path::new(SOCKET), CAUSAL_READ).ok()?.position())
        .await
        .ok()??;
    let own_report = async || {
        let galera = galera.clone();
        spawn_blocking(move || galera.report(false)).await.ok()?.ok()
    };
    // Each host is polled on its own, so that a dead one delays nothing.
    let poll = |peers: Peers, host, pause| async move {
        sleep(pause).await;
        (peers.report(host).await, peers, host, pause)
    };
    let hosts = galera.other_hosts().into_iter();
    let mut polls: JoinSet<_> =
        hosts.filter_map(|host| Some(poll(peers?.clone(), host, Duration::ZERO))).collect();
    let (mut own, mut reports) = (own_report().await?, BTreeMap::new());
    while !is_confirmed(&position, &own, reports.values()) {
        let (report, peers, host, pause) = polls.join_next().await?.ok()?;
        polls.spawn(poll(peers, host, (2 * pause).clamp(PAUSE_MIN, PAUSE_MAX)));
        // The component may have changed.
        if report.as_ref().map_or(pause == PAUSE_MAX, |report| report.view != own.view) {
            own = own_report().await?;
        }
        reports.extend(report.map(|report| (host, report)));
    }
    Some(())
}
