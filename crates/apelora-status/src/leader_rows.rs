//! The database rows that identify the leader and hold its status document.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use apelora_fencing::ids::{Epoch, HolderId};

use crate::document::StatusDocument;

/// The leader lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseState {
    /// The last holder. `None` before the first leader, and after a restore from a backup.
    pub holder: Option<HolderId>,
    /// The host name of the worker that last acquired the leader lease.
    pub host: String,
    /// The latest leader's epoch; 0 if no worker has led yet.
    pub epoch: Epoch,
    /// The remaining time; `None` if the lease has expired.
    pub expires_in: Option<Duration>,
    /// The switch that `apelora enable` and `disable` set; `None` if nobody has used them.
    pub enabled: Option<bool>,
}

/// The last published status document.
#[derive(Debug, Clone, PartialEq)]
pub struct StatusRow {
    /// The age of the document.
    pub age: Duration,
    /// The id of the worker process that published the document.
    pub holder: HolderId,
    /// The epoch of the leader that published the document.
    pub epoch: Epoch,
    /// The document, which all readers share until the leader replaces it.
    pub document: Arc<PublishedDocument>,
}

/// The text of a status document, which is parsed at most once.
#[derive(Debug, PartialEq)]
pub struct PublishedDocument {
    text: String,
    parsed: OnceLock<Option<StatusDocument>>,
}

impl PublishedDocument {
    /// Wraps what was passed to the store's `LeaderHandle::publish`.
    pub fn new(text: String) -> Arc<Self> {
        Arc::new(Self { text, parsed: OnceLock::new() })
    }

    /// The JSON.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The document, unless another version has written it.
    pub fn parsed(&self) -> Option<&StatusDocument> {
        let parse = || serde_json::from_str::<StatusDocument>(&self.text).ok();
        self.parsed.get_or_init(|| parse().filter(|document| document.version == crate::VERSION)).as_ref()
    }
}
