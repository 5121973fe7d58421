//! Reads and writes the files of the installation, with the services that may read each.

use std::collections::BTreeMap;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use apelora_text::env_file;
use serde::{Deserialize, Serialize};

use super::settings::{NAMES, Settings};
use crate::account::Account;
use crate::command_error::CommandError;
use crate::config::Installation;
use crate::file_update::{SIZE_MAX, write_file};

/// Who may read a file besides root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Readers {
    Nobody,
    Worker,
    Services,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct StoredFile {
    pub(super) content: Vec<u8>,
    pub(super) readers: Readers,
}

/// The package's files and users.
pub(super) struct Files {
    pub(super) installation: Installation,
    pub(super) server: Account,
    worker: Account,
}

/// Names the file in an error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> CommandError {
    move |error| CommandError::escaped(format_args!("{}: {error}", path.display()))
}

/// Turns the error for a missing file into `None`.
pub(super) fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

impl Files {
    /// Fails unless the package is installed, and this user may change its settings.
    pub(super) fn open(installation: Installation) -> Result<Self, CommandError> {
        let path = installation.file(NAMES[0]);
        let [server, worker] =
            ["apelora", "apelora-worker"].map(|name| Account::find(installation.root(), name));
        match (optional(fs::OpenOptions::new().append(true).open(&path)), server, worker) {
            (Ok(Some(_)), Some(server), Some(worker)) => Ok(Self { installation, server, worker }),
            (Ok(_), ..) => Err(CommandError::escaped(format_args!(
                "the package is not installed: {} or the services' users are missing; run `apt install ./apelora_*.deb`",
                path.display()
            ))),
            (Err(error), ..) => Err(CommandError::escaped(format_args!(
                "{} cannot be changed: {error}; run the command as root",
                path.display()
            ))),
        }
    }

    pub(super) fn settings(&self) -> Result<Settings, CommandError> {
        let [toml, server, worker] = NAMES.map(|name| self.installation.file(name));
        // systemd reads these as they are.
        let raw = |path: &Path| {
            let text = env_file::read_file(path, SIZE_MAX).and_then(|_| fs::read_to_string(path));
            optional(text).map(Option::unwrap_or_default).map_err(at(path))
        };
        let toml = apelora_text::read_file(&toml, SIZE_MAX).map_err(at(&toml))?;
        let settings = Settings { toml, server: raw(&server)?, worker: raw(&worker)? };
        settings.check().map_err(CommandError::usage)?;
        Ok(settings)
    }

    /// Applies `change` to the settings as they are now.
    pub(super) fn change_settings(&self, change: impl FnOnce(&mut Settings)) -> Result<(), CommandError> {
        let before = self.settings()?;
        let mut after = before.clone();
        change(&mut after);
        for (index, (before, after)) in before.texts().into_iter().zip(after.texts()).enumerate() {
            if before != after {
                self.write(&self.installation.file(NAMES[index]), after.as_bytes(), settings_readers(index))?;
            }
        }
        Ok(())
    }

    /// Reads all files in `/etc/apelora` and its folders.
    pub(super) fn read_all(&self) -> Result<BTreeMap<PathBuf, StoredFile>, CommandError> {
        let (mut files, mut folders) = (BTreeMap::new(), vec![self.installation.file("")]);
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(&folder).map_err(at(&folder))? {
                let path = entry.map_err(at(&folder))?.path();
                let Some(metadata) = optional(fs::metadata(&path)).map_err(at(&path))? else { continue };
                if metadata.is_dir() && !path.is_symlink() {
                    folders.push(path);
                } else if metadata.is_file() && metadata.len() <= SIZE_MAX {
                    let content = fs::read(&path).map_err(at(&path))?;
                    files.insert(path, StoredFile { content, readers: self.readers(&metadata) });
                }
            }
        }
        Ok(files)
    }

    fn readers(&self, metadata: &Metadata) -> Readers {
        if metadata.uid() == self.worker.user || metadata.gid() == self.worker.group {
            Readers::Worker
        } else if metadata.uid() == self.server.user
            || metadata.gid() == self.server.group
            || metadata.mode() & 0o004 != 0
        {
            Readers::Services
        } else {
            Readers::Nobody
        }
    }

    /// Replaces a file atomically. One that exists keeps its owner and permissions, unless nobody may read it.
    pub(super) fn write(&self, path: &Path, content: &[u8], readers: Readers) -> Result<(), CommandError> {
        let group = match readers {
            Readers::Nobody => None,
            Readers::Worker => Some(self.worker.group),
            Readers::Services => Some(self.server.group),
        };
        let write = || {
            if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
                fs::create_dir_all(folder)?;
                fs::set_permissions(folder, Permissions::from_mode(0o755))?;
            }
            write_file(path, content, group)
        };
        write().map_err(at(path))
    }
}

/// The readers of the settings file with this index in [`NAMES`].
pub(super) const fn settings_readers(index: usize) -> Readers {
    if index == 0 { Readers::Services } else { Readers::Nobody }
}
