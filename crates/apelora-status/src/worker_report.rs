//! What each worker stores about itself, whether or not it leads.
//!
//! The reports show who would lead after a failure. They affect no decision.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::ids::MemberName;
use serde::{Deserialize, Serialize};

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
    /// The instance of the cluster that has one of the host's MAC addresses, as `project/name`. A worker finds it while it leads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Whether the worker was in a dry run when it reported.
    pub dry_run: bool,
    /// Whether it runs with the flag `--dry-run`, which `apelora enable` does not override.
    pub never_acts: bool,
    /// Whether the worker competes for the leader lease.
    pub competes: bool,
    /// Whether the worker gets the member lists that the guards ask for, and can open a new connection.
    pub reads_cluster: bool,
    /// Whether the worker cannot verify the certificate that the cluster presents.
    pub refuses_certificate: bool,
    /// The members for which the worker has an entry in its BMC map, and that entry's passwords.
    pub bmcs: Vec<MemberName>,
    /// The [digest](apelora_fencing::bmc_map::MapEntry::digest) of each entry of its BMC map.
    pub bmc_entries: BTreeMap<MemberName, String>,
    /// The host of the database server that the worker is connected to.
    pub database: Host,
    /// How many Galera servers have the data. It is 1 for any other database.
    pub database_copies: usize,
    /// Whether its Galera node is a donor, so that `database_copies` includes a node that is still joining.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_database_donor: bool,
    /// Whether the operator has named `database` (`APELORA_DATABASE_RUNS_ON`).
    pub is_database_attested: bool,
    /// The members whose agents of the network lease answer the worker; `None` if it has no roster that is in use.
    pub agents: Option<Vec<MemberName>>,
    /// The backups and certificates of its host.
    pub upkeep: crate::upkeep::Upkeep,
}

impl WorkerReport {
    /// The name of its host among Apelora's hosts.
    pub fn host_name(&self) -> &str {
        self.host.member.as_ref().map_or(&self.host.name, MemberName::as_str)
    }
}

/// A host, which may be a member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// Its name or address. An instance of the cluster can be named as `project/name`.
    pub name: String,
    /// The member that it is, if it is one.
    pub member: Option<MemberName>,
}
