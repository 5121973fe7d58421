//! A value that is mirrored in a [`NotificationFile`].

use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::warn;

use crate::config::Installation;
use crate::local::notification_files::NotificationFile;

/// A value and its JSON file. The default value is stored as no file.
pub(super) struct Stored<T> {
    pub(super) value: T,
    /// What the file holds; `None` if that is unknown.
    on_disk: Option<T>,
    file: NotificationFile,
    installation: Installation,
    /// Whether the latest write failed, which is logged once.
    is_failing: bool,
}

impl<T: Clone + Default + PartialEq + Serialize + DeserializeOwned> Stored<T> {
    /// Reads the file. If it is unreadable, the value is the default.
    pub(super) fn load(file: NotificationFile, installation: &Installation) -> Self {
        // The parser's error is not logged, because it may quote a secret.
        let on_disk = match file.read(installation) {
            Ok(None) => Some(T::default()),
            Ok(Some(json)) => serde_json::from_str(&json).ok(),
            Err(_) => None,
        };
        if on_disk.is_none() {
            warn!(path = %file.path(installation).display(), "the file is unreadable and is ignored");
        }
        let value = on_disk.clone().unwrap_or_default();
        Self { value, on_disk, file, installation: installation.clone(), is_failing: false }
    }

    /// Writes the value if it has changed. Returns whether the file is up to date.
    pub(super) fn save(&mut self) -> bool {
        if self.on_disk.as_ref() == Some(&self.value) {
            return true;
        }
        let json = (self.value != T::default()).then(|| serde_json::to_string(&self.value)).transpose();
        let write = || self.file.store(&self.installation, json?.as_deref());
        let result: std::io::Result<()> = tokio::task::block_in_place(write);
        if let Some(error) = result.as_ref().err().filter(|_| !self.is_failing) {
            let path = self.file.path(&self.installation);
            warn!(
                path = %path.display(),
                %error,
                "the file cannot be written, so a database outage may not be notified after a restart"
            );
        }
        self.is_failing = result.is_err();
        self.on_disk = result.is_ok().then(|| self.value.clone());
        !self.is_failing
    }
}
