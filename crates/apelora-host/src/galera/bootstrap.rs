//! Prepares this host's stopped node for a bootstrap, and audits the recovery.

use std::path::Path;

use apelora_galera::{Attempt, Data, Node};
use apelora_store::{DatabaseRecovery, DatabaseUrl, Store, StoreConfig};

use super::data_directory::DataDirectory;
use super::private_server::PrivateServer;
use super::{Galera, node};
use crate::command_error::CommandError;
use crate::system;

/// Makes the data fit to be bootstrapped. It is safe to repeat after a kill.
///
/// If commits may be lost, the cluster gets a new id, so that no other node can rejoin incrementally on a diverged
/// history. The precautions of `apelora db restored --after-failover` are then committed before any worker can connect.
pub(super) fn prepare(
    galera: &Galera,
    directory: &DataDirectory,
    attempt: &Attempt,
    data: Option<&Data>,
) -> Result<(), CommandError> {
    let is_complete = attempt.missing.is_empty() && data.is_some_and(|data| data.is_intact);
    if !is_complete || galera.record()?.needs_precautions {
        galera.update(|record| record.needs_precautions = true)?;
        let server = PrivateServer::as_new_cluster(directory)?;
        let Node::Serving(new) = Node::of_status(&node::status_after(&server.socket, "")?) else {
            return Err(CommandError::escaped("MariaDB did not form a cluster with a new id"));
        };
        take_precautions(&server.socket, attempt, &new.cluster)?;
        server.stop()?;
        galera.update(|record| record.fork(attempt.fork(new.cluster)))?;
    } else {
        galera.update(|record| record.unaudited = Some(attempt.clone()))?;
    }
    directory.allow_bootstrap()
}

fn take_precautions(socket: &Path, attempt: &Attempt, new_cluster: &str) -> Result<(), CommandError> {
    let config = store_config(socket)?;
    system::single_thread_runtime()?.block_on(async {
        let store = Store::connect_to_any_version(&config).await?;
        store.record_failover(&system::stamp(&system::host_name())).await?;
        audit(&store, attempt, Some(new_cluster)).await?;
        store.close().await;
        Ok(())
    })
}

/// Writes the audit row of a recovery, unless it exists.
pub(super) async fn audit(
    store: &Store,
    attempt: &Attempt,
    new_cluster: Option<&str>,
) -> Result<(), CommandError> {
    let recovery = DatabaseRecovery {
        // An attempt that is repeated after a kill gives the cluster another id.
        id: new_cluster.map_or_else(|| format!("{:016x}", attempt.id), str::to_owned),
        host: attempt.host.to_string(),
        is_manual: attempt.is_forced,
        missing: attempt.missing.iter().map(ToString::to_string).collect(),
        old_cluster: attempt.position.cluster.clone(),
        old_seqno: attempt.position.seqno,
        new_cluster: new_cluster.map(str::to_owned),
    };
    Ok(store.record_database_recovery(&recovery, &system::stamp(&system::host_name())).await?)
}

/// Root's connection to the database `apelora` through a socket.
pub(super) fn store_config(socket: &Path) -> Result<StoreConfig, CommandError> {
    let url = format!("mysql://root@localhost/apelora?socket={}", socket.display());
    Ok(StoreConfig::new(DatabaseUrl::parse(&url)?))
}
