//! The database rows that identify the leader and hold its status document.

use std::time::Duration;

use apelora_fencing::ids::{Epoch, HolderId};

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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusRow {
    /// The age of the document.
    pub age: Duration,
    /// The id of the worker process that published the document.
    pub holder: HolderId,
    /// The epoch of the leader that published the document.
    pub epoch: Epoch,
    /// The document, as passed to the store's `LeaderHandle::publish`.
    pub document: String,
}
