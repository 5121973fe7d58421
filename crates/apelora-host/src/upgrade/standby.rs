//! Keeps a server or a worker from running while the database belongs to another version.
//!
//! The process stays, and opens no port. So the unit's state still shows whether the operator wants the service, the
//! boot does not wait for it, and the server's process can notify.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use apelora_status::VERSION;
use apelora_store::{DatabaseUrl, Store, StoreConfig, own_version};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::command_error::CommandError;
use crate::config::Installation;
use crate::galera::Galera;
use crate::outage_notifier::OutageNotifier;
use crate::sharing::gate::announce;
use crate::sharing::state::Installed;
use crate::systemd;

/// The pause between two checks of a service that stands by.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two checks of a service that runs.
const RUNNING_INTERVAL: Duration = Duration::from_secs(5);

/// Returns once the database belongs to this version. It returns at once if no agent would upgrade that database.
pub async fn wait(installation: &Installation, url: &DatabaseUrl, notifier: Option<&mut OutageNotifier>) {
    if !Galera::is_at(installation, url) || Installed::read(installation).is_none() {
        return;
    }
    // The service's own connection reports any error.
    let Ok(store) = Store::connect_to_any_version(&StoreConfig::new(url.clone())).await else { return };
    if store.schema_status().await.is_ok_and(|status| !status.usable) {
        let _presence = announce(installation);
        let text = format!(
            "Standing by: this host has Apelora {VERSION}, and the database belongs to another version"
        );
        warn!("{text}; see `apelora host list`");
        systemd::stand_by(&text);
        let own_turn = async {
            while !store.schema_status().await.is_ok_and(|status| status.usable) {
                sleep(STANDBY_INTERVAL).await;
            }
        };
        match notifier {
            Some(notifier) => tokio::select! {
                () = own_turn => {}
                never = notifier.run_in_standby(&store) => never,
            },
            None => own_turn.await,
        }
        info!("the database belongs to this version now");
    }
    store.close().await;
}

/// Completes when the database has passed to another version. The service must then end with the returned error.
pub async fn replaced(store: &Store) -> CommandError {
    loop {
        sleep(RUNNING_INTERVAL).await;
        if let Ok(Some(version)) = store.active_version().await
            && version != own_version()
        {
            return CommandError::Failed(format!(
                "the database now belongs to Apelora {version}, so this process of {VERSION} ends"
            ));
        }
    }
}

/// The file that the agent keeps locked while it listens at the address of this host's server.
pub(crate) fn forwarding_lock(installation: &Installation) -> PathBuf {
    installation.agent_folder().join("forwarding")
}

/// Whether the agent listens at the address of this host's server, without TLS.
pub(crate) fn is_forwarding(installation: &Installation) -> bool {
    File::open(forwarding_lock(installation)).is_ok_and(|file| file.try_lock_shared().is_err())
}

/// Waits until the agent has given the server's address back.
pub async fn address_is_free(installation: &Installation) {
    // After that, the server's own error names the address.
    for _ in 0..50 {
        if !is_forwarding(installation) {
            return;
        }
        sleep(Duration::from_millis(200)).await;
    }
}
