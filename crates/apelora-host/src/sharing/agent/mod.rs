//! The agent: the process on each host that hands the configuration to the others, and installs it here.

mod admission;
mod catch_up;
mod chores;
mod commit;
mod confirmations;
mod database;
mod recovery;
mod requests;
mod switch;
mod tunnel;
mod upgrade;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use apelora_sharing::REPORT_INTERVAL;
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::link::Link;
use super::state::{Joined, State};
use crate::command_error::CommandError;
use crate::local::files::Files;
use crate::{signals, systemd};
use database::Database;

/// The actor in the audit trail if a host takes its shutdown lock in the database, without a server.
pub const SHUTDOWN_ACTOR: &str = "system:shutdown";
/// The pause after a failure to listen or to accept.
const RETRY: Duration = Duration::from_secs(1);

struct Agent {
    files: Files,
    link: Link,
    database: Database,
    joined: watch::Sender<Arc<Joined>>,
    /// Held while the version changes.
    installing: tokio::sync::Mutex<()>,
    /// Held while this agent makes a change.
    changing: tokio::sync::Mutex<()>,
    /// Why the latest version could not be installed.
    problem: Mutex<Option<String>>,
    /// Why the latest chores have failed.
    chore_problem: Mutex<Option<String>>,
    /// The description of a second database, if the latest survey has found one.
    rival: Mutex<Option<String>>,
    standing: watch::Sender<upgrade::Standing>,
    /// Ends the pause of the chores.
    has_changed: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Agent {
    fn joined(&self) -> Arc<Joined> {
        Arc::clone(&self.joined.borrow())
    }

    const fn state(&self) -> State<'_> {
        State(&self.files)
    }

    async fn do_chores(&self) -> Result<(), CommandError> {
        let mut chores = chores::Chores::default();
        while self.joined().host().is_some() {
            let is_reported = chores.run(self).await;
            let pause = if is_reported { REPORT_INTERVAL } else { 2 * RETRY };
            drop(timeout(pause, self.has_changed.notified()).await);
        }
        chores::end(self)
    }
}

/// Runs until a signal comes, or this host is removed.
pub fn run(files: Files) -> Result<(), CommandError> {
    let joined = State(&files).required().map_err(CommandError::usage)?;
    // A relative path of the database means what it means to the services.
    std::env::set_current_dir(files.installation.state_folder())?;
    let agent = Arc::new(Agent {
        link: Link(State(&files).identity()?),
        database: Database::start(&files)?,
        joined: watch::Sender::new(Arc::new(joined)),
        installing: tokio::sync::Mutex::default(),
        changing: tokio::sync::Mutex::default(),
        problem: Mutex::default(),
        chore_problem: Mutex::default(),
        rival: Mutex::default(),
        standing: watch::Sender::default(),
        has_changed: Notify::new(),
        files,
    });
    let Some(host) = agent.joined().host() else { return chores::end(&agent) };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let result = runtime.block_on(async {
        let stop = signals::shutdown_signal()?;
        let listener = TcpListener::bind(host.address).await.map_err(|error| {
            CommandError::escaped(format_args!(
                "the agent cannot listen on {}: {error}. If this host has another address now, join it again with \
                 `apelora host add`. If most hosts have, see 'Move to other addresses' in restore.md",
                host.address
            ))
        })?;
        tracing::info!(address = %host.address, version = agent.joined().version.number, "the agent started");
        tokio::spawn(requests::serve(Arc::clone(&agent), listener));
        tokio::spawn(tunnel::serve(Arc::clone(&agent)));
        tokio::spawn(recovery::run(Arc::clone(&agent)));
        tokio::spawn(confirmations::serve(Arc::clone(&agent)));
        tokio::spawn(upgrade::run(Arc::clone(&agent)));
        let (follower, worker) = (Arc::clone(&agent), Arc::clone(&agent));
        tokio::spawn(async move {
            loop {
                sleep(follower.catch_up().await).await;
            }
        });
        tokio::select! {
            () = systemd::ready_until(stop) => {
                // An installation that is under way is finished.
                drop(agent.installing.lock().await);
                Ok(())
            }
            ended = tokio::spawn(async move { worker.do_chores().await }) => ended.map_err(CommandError::escaped)?,
        }
    });
    runtime.shutdown_background();
    result
}
