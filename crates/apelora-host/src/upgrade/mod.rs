//! A host's part in an upgrade, of which `apelora_sharing::upgrade` has the rules.
//!
//! The server and the worker of a host [stand by](standby) while the replicated database belongs to another version.
//! The host's agent then forwards its commands to another server, and switches the database when that is due.

pub mod dry_run;
pub mod standby;

/// The actor of an upgrade in the audit trail.
pub(crate) const ACTOR: &str = "system:upgrade";
