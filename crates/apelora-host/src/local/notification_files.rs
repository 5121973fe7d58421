//! The files with which the Apelora server notifies while its database is unavailable.
//!
//! They are in `/var/lib/apelora`, which the worker's group shares, so each has mode 0600. `postrm` names them too.

use std::fs;
use std::io;
use std::path::PathBuf;

use super::files::optional;
use crate::config::Installation;
use crate::file_update::write_private;

/// Maximum size of a file in bytes. Fifty targets with the longest settings fit.
const FILE_MAX: u64 = 16 << 20;

/// One of the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotificationFile {
    /// The copy of the notification targets, with their secrets.
    Targets,
    /// What was notified about the current outage, and the pending deliveries.
    Outage,
}

impl NotificationFile {
    /// The file's path.
    pub fn path(self, installation: &Installation) -> PathBuf {
        installation.state_folder().join(match self {
            Self::Targets => "notification-targets.json",
            Self::Outage => "notification-outage.json",
        })
    }

    /// Returns the content, or `None` if the file does not exist.
    pub fn read(self, installation: &Installation) -> io::Result<Option<String>> {
        let file = apelora_text::open_regular(&self.path(installation));
        optional(file.and_then(|file| apelora_text::read(file, FILE_MAX)))
    }

    /// Replaces the file atomically, or deletes it if `content` is `None`.
    pub fn store(self, installation: &Installation, content: Option<&str>) -> io::Result<()> {
        let path = self.path(installation);
        match content {
            Some(content) => write_private(&path, content.as_bytes()),
            None => optional(fs::remove_file(path)).map(drop),
        }
    }

    /// Deletes both files, for a host that leaves its installation. Stop the server first.
    pub fn remove_all(installation: &Installation) -> io::Result<()> {
        [Self::Targets, Self::Outage].into_iter().try_for_each(|file| file.store(installation, None))
    }
}
