//! Tells the server and the worker whether this host has caught up with the others.

use std::fs::File;
use std::time::{Duration, Instant};

use apelora_sharing::restore::supersedes;
use apelora_sharing::{Gate, Reading};
use apelora_store::Store;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::state::Installed;
use crate::config::Installation;

const INTERVAL: Duration = Duration::from_secs(1);
const DATABASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Watches until the receiver is dropped. On a host that shares nothing, the value is always true.
pub fn watch(installation: Installation, store: Store, mut gate: Gate) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(Installed::read(&installation).is_none());
    let watching = async move {
        let (start, mut presence) = (Instant::now(), None);
        while !sender.is_closed() {
            presence = presence.or_else(|| announce(&installation));
            let is_open = gate.update(start.elapsed(), read(&installation, &store).await);
            if sender.send_replace(is_open) && !is_open {
                tracing::warn!(
                    "this host may have an old version of the configuration, and waits for its agent or the database"
                );
            }
            sleep(INTERVAL).await;
        }
    };
    tokio::spawn(watching);
    receiver
}

async fn read(installation: &Installation, store: &Store) -> Reading {
    let Some(own) = Installed::read(installation) else { return Reading::Current };
    match timeout(DATABASE_TIMEOUT, store.shared_configuration()).await {
        Ok(Ok(Some(shared)))
            if shared.head.installation == own.installation && shared.head.number > own.number =>
        {
            if shared.newest_supplied() > Some(own.number) { Reading::Behind } else { Reading::Unsupplied }
        }
        Ok(Ok(Some(shared))) if supersedes(&shared.head.installation, &own.installation) => Reading::Behind,
        Ok(Ok(_)) => Reading::Current,
        _ => Reading::Unknown,
    }
}

/// Shows the agent that a service runs, for as long as the result is kept.
pub(crate) fn announce(installation: &Installation) -> Option<File> {
    File::open(installation.agent_folder()).ok().filter(|folder| folder.try_lock_shared().is_ok())
}

/// Whether the server or the worker runs. Whoever has stopped both may be restoring the database.
pub(super) fn services_run(installation: &Installation) -> bool {
    File::open(installation.agent_folder()).is_ok_and(|folder| folder.try_lock().is_err())
}
