//! The watchdog's service. It kills a MariaDB that is stuck, and finishes each start once the node is synced.
//!
//! In Galera 26.4.23, a host that has just joined can send an incomplete state transfer. The receiver then leaves the
//! cluster, but MariaDB keeps running.

use std::fs;
use std::path::{Path, PathBuf};

use apelora_galera::watchdog::{Action, INTERVAL, Watchdog};
use apelora_galera::{Backup, Fork, History, Node, Position, Record};
use apelora_store::Store;

use super::bootstrap::{audit, store_config};
use super::data_directory::DataDirectory;
use super::{Galera, SOCKET, create_public_directory, node, read_or_empty};
use crate::command_error::CommandError;
use crate::file_update::write_public_file;
use crate::local::files::at;
use crate::local::upkeep::{NOTES, UNREPLICATED};
use crate::system::single_thread_runtime;

/// Runs until the process is ended. `log` writes a line to the journal.
pub fn run(galera: &Galera, log: &dyn Fn(&str)) -> Result<(), CommandError> {
    let (data, mut watchdog, mut logged) = (DataDirectory::find()?, Watchdog::default(), None);
    loop {
        std::thread::sleep(INTERVAL);
        let status = node::status().unwrap_or_default();
        match watchdog.poll(&status, &data.grastate()?) {
            Some(Action::Kill(reason)) => {
                log(&format!("Killing MariaDB so that systemd restarts it: {reason}"));
                node::kill();
            }
            Some(Action::Warn) => {
                log(
                    "MariaDB does not answer root's queries, so it is not being watched. See `apelora-galera status`.",
                );
            }
            None => {}
        }
        if status.state() == "Synced" {
            let error = settle(galera, &data, status.size()).err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| error != logged) {
                log(&format!("The start cannot be finished, and that is retried: {error}"));
            }
            logged = error;
        }
    }
}

/// Ends the consent, audits a recovery, and keeps or deletes the start gate's backups. The component has `size` nodes.
fn settle(galera: &Galera, data: &DataDirectory, size: usize) -> Result<(), CommandError> {
    let record = galera.update(|record| {
        record.has_had_peer |= size > 1;
        record.clone()
    })?;
    if !record.is_settled
        && let Some(position) = end_consent(galera, data, &record)?
    {
        let forks = single_thread_runtime()?.block_on(exchange_recoveries(&record))?;
        let mut history = record.history.clone();
        forks.into_iter().for_each(|fork| history.add(fork));
        let history = history.lineage(&position.cluster);
        let backups_that = |test: fn(&History, &Position, &Position) -> bool| {
            Vec::from_iter(record.backups.iter().filter(|backup| test(&history, &position, &backup.position)))
        };
        let contained = backups_that(History::contains);
        list_unreplicated(galera, &backups_that(History::may_have_lost))?;
        galera.update(|now| {
            if now.starts == record.starts && now.hold.is_none() {
                (now.history, now.unaudited, now.is_settled) = (history, None, true);
            }
            now.backups.retain(|backup| !record.backups.contains(backup));
        })?;
        // A file that cannot be deleted only takes up space.
        contained.iter().for_each(|backup| drop(fs::remove_file(&backup.file)));
    }
    list_unreplicated(galera, &[])
}

/// Returns the node's position if it is serving. `record` was read before this call, so it names the same start.
pub(super) fn end_consent(
    galera: &Galera,
    data: &DataDirectory,
    record: &Record,
) -> Result<Option<Position>, CommandError> {
    let Some(Node::Serving(position)) = node::query_node() else { return Ok(None) };
    if record.is_joining {
        data.flush()?;
    }
    galera.update(|now| {
        let is_same_start = now.starts == record.starts && now.hold.is_none();
        (is_same_start && now.consent == record.consent && now.has_withdrawn == record.has_withdrawn).then(
            || {
                now.join(galera.address);
                position
            },
        )
    })
}

/// Writes the pending audit row, and returns the forks in the audit trail, oldest first.
async fn exchange_recoveries(record: &Record) -> Result<Vec<Fork>, CommandError> {
    let store = Store::connect_to_any_version(&store_config(Path::new(SOCKET))?).await?;
    if let Some(attempt) = &record.unaudited {
        audit(&store, attempt, None).await?;
    }
    let recoveries = store.database_recoveries().await?;
    store.close().await;
    let forks = recoveries.into_iter().rev().filter_map(|it| {
        let from = Position { cluster: it.old_cluster, seqno: it.old_seqno };
        Some(Fork { from, to: it.new_cluster?, is_automatic: !it.is_manual })
    });
    Ok(forks.collect())
}

/// Adds backups to the list, and removes the files that an operator has moved or deleted.
fn list_unreplicated(galera: &Galera, added: &[&Backup]) -> Result<(), CommandError> {
    let path = galera.installation.root().join(NOTES).join(UNREPLICATED);
    let before = read_or_empty(&path)?;
    let mut files: Vec<PathBuf> = before.lines().map(PathBuf::from).collect();
    files.extend(added.iter().map(|backup| backup.file.clone()));
    files.sort();
    files.dedup();
    // A file that cannot be looked up may still exist.
    files.retain(|file| file.try_exists().unwrap_or(true));
    let after: String = files.iter().map(|file| format!("{}\n", file.display())).collect();
    if after == before {
        return Ok(());
    }
    let directory = path.parent().unwrap_or(&path);
    create_public_directory(directory)
        .and_then(|()| write_public_file(&path, after.as_bytes()))
        .map_err(at(&path))
}
