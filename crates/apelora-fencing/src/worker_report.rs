//! What each worker stores about itself, whether or not it leads.
//!
//! The reports show who would lead after a failure. They affect no decision. Fields may be added.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::MemberName;

/// The time between two reports of a worker.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// A worker whose latest report is older counts as gone.
pub const REPORT_LIFETIME: Duration = Duration::from_secs(35);

/// A worker's report about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerReport {
    /// The host that the worker runs on.
    pub host: Host,
    /// Whether the worker runs with `--dry-run`.
    pub dry_run: bool,
    /// Whether the worker competes for the leader lease, and reads the cluster as well as a leader must.
    pub may_lead: bool,
    /// The members for which the worker has an entry in its BMC map, and that entry's passwords.
    pub bmcs: Vec<MemberName>,
    /// The host of the database server that the worker is connected to.
    pub database: Host,
    /// How many Galera servers have the data. It is 1 for any other database.
    pub database_copies: usize,
    /// The operator's assurance that the database survives its host (`APELORA_DATABASE_FAILS_OVER`).
    pub database_fails_over: bool,
}

/// A host, which may be a member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// Its name or address.
    pub name: String,
    /// The member that it is, if it is one.
    pub member: Option<MemberName>,
}
