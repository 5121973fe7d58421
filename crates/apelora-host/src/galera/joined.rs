//! Finishes a start once the node is in a primary component. The watchdog calls this every few seconds.

use std::fs;
use std::path::{Path, PathBuf};

use apelora_galera::{Backup, Fork, Node, Position, Record};
use apelora_store::Store;

use super::bootstrap::{audit, store_config};
use super::{Galera, SOCKET, create_public_directory, node, read_or_empty};
use crate::command_error::CommandError;
use crate::file_update::write_public_file;
use crate::local::files::at;
use crate::local::upkeep::{NOTES, UNREPLICATED};
use crate::system::single_thread_runtime;

/// Ends the consent, audits a recovery, and keeps or deletes the start gate's backups.
pub fn settle(galera: &Galera) -> Result<(), CommandError> {
    let record = galera.record()?;
    if !record.is_settled
        && let Some(position) = end_consent(galera, &record)?
    {
        let forks = single_thread_runtime()?.block_on(exchange_recoveries(&record))?;
        let mut history = record.history.clone();
        forks.into_iter().for_each(|fork| history.add(fork));
        let history = history.lineage(&position.cluster);
        let (contained, extra): (Vec<&Backup>, _) =
            record.backups.iter().partition(|backup| history.contains(&position, &backup.position));
        list_unreplicated(galera, &extra)?;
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

/// Records that a clean stop begins. systemd calls this before it signals MariaDB.
pub fn before_stop(galera: &Galera) -> Result<(), CommandError> {
    let record = galera.update(|record| {
        record.is_leaving = true;
        record.clone()
    })?;
    // A node that is the last to leave must be able to start alone, even if the watchdog has not seen it join.
    if record.is_settled { Ok(()) } else { end_consent(galera, &record).map(drop) }
}

/// Returns the node's position if it is serving. `record` was read before this call, so it names the same start.
fn end_consent(galera: &Galera, record: &Record) -> Result<Option<Position>, CommandError> {
    let Some(Node::Serving(position)) = node::query_node() else { return Ok(None) };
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
        Some(Fork { from: Position { cluster: it.old_cluster, seqno: it.old_seqno }, to: it.new_cluster? })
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
