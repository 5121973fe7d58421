//! `apelora db backup`. A backup gets its name only when it is complete and checked, and never replaces a file.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use apelora_store::{DatabaseFile, SchemaMarker, Tables};
use serde_json::json;

use super::checksum;
use super::place::{Job, Place, Unfinished, folder_of, not_ours, saying};
use crate::cli::DbBackupArgs;
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::local::files::{at, dated};
use crate::local::upkeep;
use crate::output::{print, print_message};
use crate::printable::printable;
use crate::system;

/// Begins the name of a backup that is being written.
const UNFINISHED: &str = ".apelora-unfinished-";
/// An unfinished backup that has not changed for this long was left by a killed process.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);
/// What a backup leaves free on the database's own disk, in bytes, so that changes go on.
const RESERVE: u64 = 4 << 20;

pub(super) fn run(args: DbBackupArgs, environment: EnvVars) -> Result<(), CommandError> {
    let job = Job::load(args.database, environment)?;
    let (path, is_installed) = (args.path.as_deref(), job.account.is_some());
    let usual = job.installation.backup_folder();
    let written = match &job.place {
        Place::File(file) => {
            let source = open(&job, file)?;
            let usual = if is_installed { &usual } else { folder_of(file) };
            target(path, usual, "apelora-", ".db")
                .and_then(|(target, _turn)| copy(&source, file, &target).map(|()| target))
        }
        // The daily backups begin with `apelora-`, and only those are deleted in turn.
        Place::Replicated => target(path, &usual, "manual-", ".sql.gz").and_then(|(target, _turn)| {
            crate::galera::backup::dump(&job.installation, &target).map(|()| target)
        }),
    };
    let backup = written.map_err(saying("No backup was made, and earlier ones are unchanged"))?;
    if is_installed && let Err(error) = upkeep::note_backup(&job.installation) {
        print_message(&format!("warning: the status will not know of this backup: {error}"));
    }
    let (name, bytes) = (backup.to_string_lossy(), backup.metadata().map_err(at(&backup))?.len());
    // Rounded up, so that a small backup does not look empty.
    let megabytes = bytes.div_ceil(100_000) as f64 / 10.0;
    let text = format!("Wrote and checked {} ({megabytes:.1} MB).", printable(&name));
    print(job.format, &text, &json!({"file": name, "bytes": bytes}))
}

/// Opens the database as the service's user. Root keeps its own rights for the backup's folder.
fn open(job: &Job, file: &Path) -> Result<DatabaseFile, CommandError> {
    let as_service = || {
        job.account.as_ref().map_or(Ok(()), crate::account::Account::enter)?;
        SchemaMarker::of(file).check()?;
        let hint = "name the database with --config or --database-url";
        file.metadata().map_err(|error| at(file)(format!("{error}; {hint}")))?;
        let source = DatabaseFile::open(file)
            .map_err(|error| at(file)(format!("{error}; run the command as root")))?;
        match source.tables().map_err(at(file))? {
            Tables::Apelora => {
                if !source.has_data().map_err(at(file))? {
                    print_message(
                        "warning: the database has no data, so `db restore` will refuse this backup",
                    );
                }
                Ok(source)
            }
            Tables::Ironic => Err(not_ours(&job.config.database.database_url, "is Ironic's")),
            Tables::Unknown => {
                Err(at(file)(format!("it has no tables of Apelora, so there is nothing to back up; {hint}")))
            }
        }
    };
    std::thread::scope(|scope| scope.spawn(as_service).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Chooses the backup's absolute path. Only the usual folder is created: another may be a disk that is not mounted.
///
/// The returned file keeps other backups into the folder waiting, so that they choose another name.
fn target(
    path: Option<&Path>,
    usual: &Path,
    start: &str,
    extension: &str,
) -> Result<(PathBuf, File), CommandError> {
    if path.is_none() {
        DirBuilder::new().recursive(true).mode(0o700).create(usual).map_err(at(usual))?;
    }
    let path = std::path::absolute(path.unwrap_or(usual))?;
    let is_file =
        !path.is_dir() && path.extension().is_some() && !path.as_os_str().as_encoded_bytes().ends_with(b"/");
    let folder = if is_file { folder_of(&path) } else { &path };
    if !folder.is_dir() {
        return Err(at(folder)(format!(
            "there is no such directory; create or mount it, or name a file with {extension}"
        )));
    }
    let turn = File::open(folder).map_err(at(folder))?;
    // Some network file systems cannot lock a folder.
    let _ = turn.lock();
    let target = if is_file { path.clone() } else { dated(folder, start, extension) };
    require_new(&target).map(|()| (target, turn))
}

fn require_new(path: &Path) -> Result<(), CommandError> {
    match path.symlink_metadata() {
        Ok(_) => Err(at(path)("it exists, and a backup replaces nothing; give its directory, or a new name")),
        Err(_) => Ok(()),
    }
}

fn copy(source: &DatabaseFile, file: &Path, target: &Path) -> Result<(), CommandError> {
    let folder = folder_of(target);
    let left = delete_abandoned(folder);
    check_room(source.size().map_err(at(file))?, file, folder).map_err(|error| match left {
        Some(name) => CommandError::Failed(format!(
            "{error}. Unless another backup is running, delete {}",
            printable(&name)
        )),
        None => error,
    })?;
    let new = Unfinished(folder.join(format!("{UNFINISHED}{}", system::new_id())));
    let written =
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new.0).map_err(at(folder))?;
    source
        .copy_to(&new.0)
        .map_err(|error| at(file)(format!("it cannot be copied to {}: {error}", folder.display())))?;
    written.sync_all().map_err(at(folder))?;
    DatabaseFile::open(&new.0)
        .and_then(|copy| copy.check())
        .map_err(|error| at(file)(format!("its copy in {} fails the check: {error}", folder.display())))?;
    require_new(target)?;
    checksum::write(&new.0, target).map_err(at(folder))?;
    fs::rename(&new.0, target).and_then(|()| File::open(folder)?.sync_all()).map_err(at(target))
}

/// Fails if a backup of `size` bytes would fill the database's own disk.
fn check_room(size: u64, database: &Path, folder: &Path) -> Result<(), CommandError> {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let disk = rustix::fs::statvfs(folder).map_err(at(folder))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if device(database) != device(folder) || free >= size + RESERVE {
        return Ok(());
    }
    Err(at(folder)(format!(
        "the database's own disk has {:.1} MB free, too little for a backup of {:.1} MB and a reserve; delete old \
         backups, or give a directory on another disk",
        free as f64 / 1e6,
        size as f64 / 1e6
    )))
}

/// Returns the path of an unfinished backup that is too young to be deleted, if there is one.
fn delete_abandoned(folder: &Path) -> Option<String> {
    let mut left = None;
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        if !entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
            continue;
        }
        if age() > Some(ABANDONED_AFTER) {
            Unfinished(entry.path()).delete();
        } else if !entry.file_name().to_string_lossy().ends_with("-journal") {
            left = Some(entry.path().display().to_string());
        }
    }
    left
}
