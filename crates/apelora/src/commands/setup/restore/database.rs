//! Finds out where the data of a lost installation are, and checks them without changing them.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use apelora_status::worker_report::REPORT_LIFETIME;
use apelora_store::{DatabaseUrl, Outline};

use super::copy::ConfigCopy;
use super::refusal;
use crate::cli::SetupArgs;
use crate::command_error::CommandError;
use crate::commands::db::{SQLITE_HEADER, outline_of, with_store};
use crate::commands::setup::plan::Database;
use crate::commands::setup::questions;
use crate::commands::setup::step::list;
use crate::config::without_password;
use crate::local::files::{Files, at};
use crate::local::programs::command;
use crate::local::settings::is_sqlite;
use crate::local::snapshot::is_local_mariadb;
use crate::sharing::draft::Scratch;

/// Where the data are.
pub(super) enum Source {
    /// A backup of an SQLite file.
    File(PathBuf),
    /// A backup of the replicated database.
    Dump(PathBuf),
    /// The URL of a database that somebody else runs, and has restored if needed.
    External(String),
}

impl Source {
    pub(super) const fn backup(&self) -> Option<&PathBuf> {
        match self {
            Self::File(path) | Self::Dump(path) => Some(path),
            Self::External(_) => None,
        }
    }

    pub(super) fn read(
        args: &SetupArgs,
        copy: &ConfigCopy,
        files: &Files,
    ) -> Result<(Self, Outline), CommandError> {
        let named = copy.old.settings.database_url();
        let is_external = !is_sqlite(&named) && !is_local_mariadb(&copy.old.settings);
        let backup = match (&args.backup, questions::database(args)?) {
            (None, Some(Database::Url(url))) if !is_sqlite(&url) => return external(url, copy, files),
            (None, None) if is_external => return external(named, copy, files),
            (None, _) => return Err(refusal("name the backup of the database with --backup FILE")),
            (Some(_), _) if is_external => {
                return Err(refusal(format!(
                    "the copy names the database {}. Restore that with its own tools if needed, and leave --backup out",
                    without_password(&named)
                )));
            }
            (Some(backup), _) => std::path::absolute(backup)?,
        };
        if backup.is_dir() {
            return Err(refusal("--backup is a directory; name one of the backups in it"));
        }
        let mut header = [0; SQLITE_HEADER.len()];
        let is_read =
            apelora_text::open_regular(&backup).map_err(at(&backup))?.read_exact(&mut header).is_ok();

        let unusable = |cause: io::Error| {
            refusal(format!(
                "{}: {cause}. If there is no whole file, restore another backup",
                backup.display()
            ))
        };
        if !is_read || header != *SQLITE_HEADER {
            return Ok((Self::Dump(backup.clone()), of_dump(&backup).map_err(unusable)?));
        }
        if !is_sqlite(&named) || !args.hosts.is_empty() {
            return Err(refusal(
                "the backup is an SQLite file, but the copy or --hosts names a replicated database. Take a backup and a copy \
                 of the same kind; `apelora setup --hosts` replicates the data afterwards",
            ));
        }
        let outline = outline_of(&backup, Scratch::new(files)?.path("backup"))?;
        Ok((Self::File(backup), outline))
    }
}

fn of_dump(path: &Path) -> io::Result<Outline> {
    let mut unpack = command(&["gzip", "--decompress", "--stdout", "--force"]);
    let mut gzip = unpack.stdin(File::open(path)?).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let outline = gzip.stdout.take().map(|dump| {
        let mut dump = BufReader::new(dump);
        match dump.fill_buf()?.starts_with(SQLITE_HEADER) {
            true => Err(io::Error::other(
                "it is a compressed SQLite file, which you must first unpack with gunzip",
            )),
            false => Outline::of_dump(dump),
        }
    });
    // The pipe is closed now, so gzip ends even if the file was not read to its end.
    let is_whole = gzip.wait()?.success();
    outline
        .filter(|outline| is_whole || outline.is_err())
        .unwrap_or_else(|| Err(io::Error::other("it is damaged")))
}

fn external(url: String, copy: &ConfigCopy, files: &Files) -> Result<(Source, Outline), CommandError> {
    // The service's user may not read a file of the copy that the URL names.
    let relocated = copy.relocated(&url);
    let (outline, running) = with_store(
        (relocated == url).then_some(&files.server),
        DatabaseUrl::parse(&relocated)?,
        async |store| Ok((store.outline().await?, store.worker_reports().await?)),
    )?;
    match running.is_empty() {
        true => Ok((Source::External(url), outline)),
        false => Err(refusal(format!(
            "a worker on {} has used the database within the last {} s; run `apelora host leave` there",
            list(running.iter().map(|(_, report)| report.host_name())),
            REPORT_LIFETIME.as_secs()
        ))),
    }
}
