//! Reads and writes the files of the installation, with the services that may read each.

use std::collections::BTreeMap;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use super::settings::{NAMES, Settings};
use crate::account::Account;
use crate::command_error::CommandError;
use crate::config::Installation;
use crate::file_update::{SIZE_MAX, Staged, stage_file, stage_replacement};
use crate::system;

/// Who may read a file besides root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readers {
    Nobody,
    Worker,
    Services,
}

#[derive(Clone, PartialEq, Eq)]
pub struct StoredFile {
    pub content: Vec<u8>,
    pub readers: Readers,
}

/// The package's files and users.
pub struct Files {
    pub installation: Installation,
    pub server: Account,
    pub(crate) worker: Account,
}

/// Names the file in an error.
pub fn at<E: std::fmt::Display>(path: &Path) -> impl Fn(E) -> CommandError {
    move |error| CommandError::escaped(format_args!("{}: {error}", path.display()))
}

/// Turns the error for a missing file into `None`.
pub fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Returns a path that does not exist yet, with the present time between `start` and `end`.
pub fn dated(folder: &Path, start: &str, end: &str) -> PathBuf {
    loop {
        let now = system::now();
        let ((year, month, day), (hour, minute, second)) = (now.to_calendar_date(), now.as_hms());
        let month = u8::from(month);
        let path =
            folder.join(format!("{start}{year}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z{end}"));
        if path.symlink_metadata().is_err() {
            return path;
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
}

impl Files {
    /// Fails unless the package is installed, and this user may change its settings.
    pub fn open(installation: Installation) -> Result<Self, CommandError> {
        Self::open_with(installation, fs::OpenOptions::new().append(true))
    }

    /// Like [`Self::open`], for a command that changes nothing. Its unit may not allow that.
    pub fn open_to_read(installation: Installation) -> Result<Self, CommandError> {
        Self::open_with(installation, fs::OpenOptions::new().read(true))
    }

    fn open_with(installation: Installation, access: &fs::OpenOptions) -> Result<Self, CommandError> {
        let path = installation.file(NAMES[0]);
        let [server, worker] =
            ["apelora", "apelora-worker"].map(|name| Account::find(installation.root(), name));
        match (optional(access.open(&path)), server, worker) {
            (Ok(Some(_)), Some(server), Some(worker)) => Ok(Self { installation, server, worker }),
            (Ok(_), ..) => Err(CommandError::escaped(format_args!(
                "the package is not installed: {} or the services' users are missing; run:",
                path.display()
            ))
            .advising("apt install ./apelora_*.deb")),
            (Err(error), ..) => Err(CommandError::escaped(format_args!(
                "{} cannot be changed: {error}; run the command as root",
                path.display()
            ))),
        }
    }

    pub fn settings(&self) -> Result<Settings, CommandError> {
        Settings::read(&self.installation)
    }

    /// Applies `change` to the settings as they are now.
    pub fn change_settings(&self, change: impl FnOnce(&mut Settings)) -> Result<(), CommandError> {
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
    pub(crate) fn read_all(&self) -> Result<BTreeMap<PathBuf, StoredFile>, CommandError> {
        self.read_folder(self.installation.file(""))
    }

    /// Like `read_all`, for a copy of that folder.
    pub fn read_folder(&self, top: PathBuf) -> Result<BTreeMap<PathBuf, StoredFile>, CommandError> {
        let (mut files, mut folders) = (BTreeMap::new(), vec![top]);
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(&folder).map_err(at(&folder))? {
                let path = entry.map_err(at(&folder))?.path();
                let Some(metadata) = optional(fs::metadata(&path)).map_err(at(&path))? else { continue };
                if metadata.is_dir() && !path.is_symlink() {
                    folders.push(path);
                } else if metadata.is_file() && metadata.len() <= SIZE_MAX {
                    // Another process may have staged this file, and renamed it just now.
                    let Some(content) = optional(fs::read(&path)).map_err(at(&path))? else { continue };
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
    pub fn write(&self, path: &Path, content: &[u8], readers: Readers) -> Result<(), CommandError> {
        self.stage(path, content, readers)?.commit().map_err(at(path))
    }

    /// Like [`Self::write`], but a file that exists gets the owner and permissions of a new one.
    pub fn replace(&self, path: &Path, content: &[u8], readers: Readers) -> Result<(), CommandError> {
        match self.group(readers).filter(|_| path.exists()) {
            Some(group) => stage_replacement(path, content, group).and_then(Staged::commit).map_err(at(path)),
            None => self.write(path, content, readers),
        }
    }

    const fn group(&self, readers: Readers) -> Option<u32> {
        match readers {
            Readers::Nobody => None,
            Readers::Worker => Some(self.worker.group),
            Readers::Services => Some(self.server.group),
        }
    }

    /// Prepares [`Self::write`].
    pub(crate) fn stage(
        &self,
        path: &Path,
        content: &[u8],
        readers: Readers,
    ) -> Result<Staged, CommandError> {
        let write = || {
            if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
                fs::create_dir_all(folder)?;
                fs::set_permissions(folder, Permissions::from_mode(0o755))?;
            }
            stage_file(path, content, self.group(readers))
        };
        write().map_err(at(path))
    }
}

/// The readers of the settings file with this index in [`NAMES`].
pub const fn settings_readers(index: usize) -> Readers {
    if index == 0 { Readers::Services } else { Readers::Nobody }
}
