//! A host's part in an upgrade, of which `apelora_sharing::upgrade` has the rules.
//!
//! The server and the worker of a host [stand by](standby) while the replicated database belongs to another version.
//! The host's agent then forwards its commands to another server, and switches the database when that is due.

pub mod dry_run;
pub mod standby;

use apelora_sharing::Key;

use crate::local::settings::variable_name;

/// The settings that are gone. An upgrade removes them from the files, and until then they do not fail a start.
pub const REMOVED_SETTINGS: [&str; 2] = [dry_run::NAME, "database_recover_without_host"];

/// Whether `key` is one of the [`REMOVED_SETTINGS`], in any of its files.
pub(crate) fn is_removed(key: &Key) -> bool {
    REMOVED_SETTINGS.iter().any(|removed| match key {
        Key::Setting(name) => name == removed,
        Key::ServerVariable(name) | Key::WorkerVariable(name) => *name == variable_name(removed),
        _ => false,
    })
}

/// The actor of an upgrade in the audit trail.
pub(crate) const ACTOR: &str = "system:upgrade";
