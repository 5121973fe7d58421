//! The steps that only a restore has.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fmt, fs};

use apelora_maintenance::Authority;
use apelora_server::user_file::HOST_ACCOUNTS;
use apelora_sharing::Items;
use apelora_store::DatabaseUrl;
use serde::Deserialize;

use super::for_host::Written;
use crate::command_error::CommandError;
use crate::commands::db::{about_targets, with_store};
use crate::commands::setup::apply::Work;
use crate::commands::setup::incus::trust::{IDENTITY_FILES, Identity};
use crate::commands::setup::leave::end_services;
use crate::commands::setup::say;
use crate::local::files::{Files, Readers, at, optional};
use crate::local::programs;
use crate::sharing::https::AUTHORITY_FILE;
use crate::sharing::install::{HEAD_FILE, free_copy_name};
use crate::sharing::root_login;
use crate::sharing::state::{Joined, State};
use crate::system;

pub(in crate::commands::setup) enum Step {
    Files {
        from: PathBuf,
        written: Written,
    },
    /// Replaces the `old` certificate by one with this `name`.
    Trust {
        old: Identity,
        name: String,
    },
    /// Restores this backup. Without one, it only takes the precautions of a restored database. Both disable HA.
    Data(Option<PathBuf>),
    /// Makes the first version of the configuration.
    Begin {
        installation: String,
        not_in_files: Items,
        sources: Vec<PathBuf>,
    },
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Files { from, .. } => {
                write!(f, "Take the settings, accounts and BMCs from {}", from.display())
            }
            Self::Trust { .. } => {
                write!(f, "Have the cluster trust a new certificate, and no longer those of the old workers")
            }
            Self::Data(Some(backup)) => write!(f, "Restore {}, and end the proofs in it", backup.display()),
            Self::Data(None) => write!(f, "End the proofs in the database"),
            Self::Begin { .. } => {
                write!(f, "Share this configuration, in a dry run and with the network lease off")
            }
        }
    }
}

impl Step {
    pub(in crate::commands::setup) fn apply(&self, work: &Work<'_>) -> Result<(), CommandError> {
        let (files, state) = (work.files, State(work.files));
        match self {
            Self::Files { written, .. } => end_services(files).and_then(|()| write_files(files, written)),
            Self::Trust { old, name } => {
                work.connection.replace_trust(files, &work.host()?, (old, name), work.token.as_ref())
            }
            Self::Data(backup) => restore_data(backup.as_deref(), work.host()?.has_sqlite_data),
            Self::Begin { installation, not_in_files, sources } => {
                let joined = work.sharing.begin(
                    files,
                    work.connection,
                    Some(installation.clone()),
                    not_in_files.clone(),
                )?;
                store_head(files, &joined)?;
                state.set_restored_from(sources)?;
                state.arrive()?;
                IDENTITY_FILES.into_iter().try_for_each(|name| state.remove(name))
            }
        }
    }
}

fn write_files(files: &Files, written: &Written) -> Result<(), CommandError> {
    // The package's own files are not worth a copy.
    let is_configured = files.settings()?.items().len() > 1;
    for (path, file) in written {
        let old =
            optional(fs::read(path)).map_err(at(path))?.filter(|old| is_configured && *old != file.content);
        if let Some((old, copy)) = old.zip(free_copy_name(path)) {
            files.write(&copy, &old, Readers::Nobody)?;
            say("", &format!("The old file is kept as {}.", copy.display()))?;
        }
        files.replace(path, &file.content, file.readers)?;
    }
    // A person who has put the copy in place may have lost the owners of these, which later writes keep.
    for path in [HOST_ACCOUNTS, AUTHORITY_FILE, HEAD_FILE].map(|name| files.installation.file(name)) {
        let content = optional(fs::read(&path)).map_err(at(&path))?;
        content.map_or(Ok(()), |content| files.replace(&path, &content, Readers::Services))?;
    }
    Ok(())
}

fn restore_data(backup: Option<&Path>, had_data: bool) -> Result<(), CommandError> {
    #[derive(Deserialize)]
    struct Restored {
        last_row_at: Option<String>,
        kept: Option<String>,
    }
    let mut command = Command::new(programs::own_program()?);
    command.args(["db", if backup.is_some() { "restore" } else { "restored" }]).args(backup);
    command
        .args(["--format", "json", "--log", "warn"])
        .env_remove("APELORA_DATABASE_URL")
        .env_remove("APELORA_CONFIG");
    let answer = programs::output(&mut command, "")?;
    let Restored { last_row_at, kept } = serde_json::from_str(&answer).map_err(std::io::Error::from)?;
    kept.filter(|_| had_data)
        .map_or(Ok(()), |kept| say("", &format!("This host's own data are kept as {kept}.")))?;
    last_row_at.map_or(Ok(()), |at| {
        say("", &format!("The audit trail ends at {at}. Later holds, locks and targets are missing."))
    })
}

/// Names the new version in the database, which an agent would take for another installation's.
fn store_head(files: &Files, joined: &Joined) -> Result<(), CommandError> {
    std::env::set_current_dir(files.installation.state_folder())?;
    let (actor, stamp) = (Authority::service(&root_login::user(&joined.name)), system::stamp(&joined.name));
    let url = DatabaseUrl::parse(&files.settings()?.database_url())?;
    let outline = with_store(Some(&files.server), url, async |store| {
        let outline = store.outline().await?;
        let (old, changes) =
            (outline.head.as_ref().map(|head| head.digest.as_str()), ["is restored from a copy".to_owned()]);
        match store.swap_head(old, &joined.version.head(), &changes, &actor, &stamp).await {
            Ok(true) => Ok(outline),
            Ok(false) => Err(CommandError::escaped("another host still uses the database; run there:")
                .advising("apelora host leave")),
            Err(error) => Err(CommandError::escaped(error)),
        }
    })?;
    say("", &about_targets(&outline))
}
