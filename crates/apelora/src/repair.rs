//! Background task of the server that repairs nodes whose maintenance another service changed.

use std::time::Duration;

use apelora_store::Store;

use crate::cleanup::every;
use crate::config::{Reconcile, ServerSettings};
use crate::system;

/// Interval between scans. If another service clears the flag of a held node, the node can be in service for
/// up to this long.
const PERIOD: Duration = Duration::from_secs(1);

/// Whether this server repairs nodes.
///
/// By default, repair is on if the database is Ironic's. It is off during a rolling upgrade, because the
/// maintenance flag takes precedence over the entries until the upgrade is complete.
pub(crate) fn is_on(store: &Store, settings: &ServerSettings) -> bool {
    match settings.reconcile {
        Reconcile::On => true,
        Reconcile::Off => false,
        Reconcile::Auto => store.is_ironics() && settings.pin_max_microversion.is_none(),
    }
}

/// Repairs nodes each second, forever.
pub(crate) async fn run(store: Store, host: String) {
    let mut due = every(PERIOD);
    let mut fails = false;
    loop {
        due.tick().await;
        match store.repair(&mut || system::stamp(&host)).await {
            Ok(_) if fails => {
                tracing::info!("repairing nodes that another service changed works again");
                fails = false;
            }
            Ok(_) => {}
            Err(error) if !fails => {
                let cause = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
                tracing::warn!(%error, cause, "cannot repair nodes that another service changed; trying again every second");
                fails = true;
            }
            Err(_) => {}
        }
    }
}
