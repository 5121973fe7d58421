//! What the database knows about the configuration. None of it is secret, and no host takes content from it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Role, Version};

/// The time between two reports of a host.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// A host whose latest report is older counts as silent.
pub const REPORT_LIFETIME: Duration = Duration::from_secs(35);

/// No host misses more changes. The limit keeps a forged number from using up all others.
const LEAD_MAX: u64 = 1_000_000;

/// Names the version that counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Head {
    /// [`Version::installation`].
    pub installation: String,
    /// [`Version::number`].
    pub number: u64,
    /// [`Version::digest`].
    pub digest: String,
    /// The hosts by name, for the verdict.
    pub hosts: BTreeMap<String, ListedHost>,
    /// The addresses of the replicated database that have not joined.
    pub awaited: Vec<IpAddr>,
}

/// A host in the [`Head`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedHost {
    /// What it runs.
    pub role: Role,
    /// Whether it is the cluster's member of this name.
    pub is_member: bool,
}

/// What a host's agent says about itself. Hosts of other versions read it, so fields are only added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReport {
    /// The number of the version that it uses.
    pub version: u64,
    /// The version of its program.
    pub program: String,
    /// Whether somebody has changed a shared part in its files.
    pub is_edited: bool,
    /// Whether `apelora-shutdown.service` would not run at its shutdown.
    pub lacks_shutdown_unit: bool,
    /// Whether it is to run a worker, and is still being set up for that.
    pub is_preparing: bool,
    /// Whether the replicated database belongs to another version, so that it runs no server and no worker.
    pub is_standby: bool,
    /// Whether its package is newer than the replicated database, and its agent is ready to upgrade that.
    pub awaits_upgrade: bool,
    /// Why its latest attempt at that has failed.
    pub upgrade_problem: Option<String>,
    /// The addresses that the network lease could use.
    pub addresses: Vec<HostAddress>,
    /// The name that its operating system has.
    pub system_name: String,
    /// Why it cannot do what the configuration asks of it.
    pub problem: Option<String>,
}

/// One of a host's addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAddress {
    /// The index of its device.
    pub device: u32,
    /// The address itself.
    pub ip: IpAddr,
    /// The length of its subnet's prefix.
    pub prefix: u8,
}

/// A stored report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reported {
    /// The time since it was stored.
    pub age: Duration,
    /// The report.
    pub report: HostReport,
}

/// The head with the hosts' latest reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shared {
    /// The head.
    pub head: Head,
    /// The time since the head was stored.
    pub age: Duration,
    /// The reports by host.
    pub reports: BTreeMap<String, Reported>,
}

impl Version {
    /// Returns what the database may know about this version.
    pub fn head(&self) -> Head {
        let roster = self.roster();
        let hosts = roster.hosts.iter().map(|(name, host)| {
            (name.clone(), ListedHost { role: host.role, is_member: host.incus_url.is_some() })
        });
        Head {
            installation: self.installation.clone(),
            number: self.number,
            digest: self.digest.clone(),
            hosts: hosts.collect(),
            awaited: roster.awaited(),
        }
    }
}

impl Head {
    /// Whether this can name `own` or a later version. Otherwise the database was restored, or holds nonsense.
    pub fn may_follow(&self, own: &Version) -> bool {
        self.installation == own.installation
            && self.number.checked_sub(own.number).is_some_and(|lead| lead <= LEAD_MAX)
    }
}

impl Shared {
    /// The report of a host that is not silent.
    pub fn living(&self, host: &str) -> Option<&HostReport> {
        self.reports
            .get(host)
            .filter(|reported| reported.age <= REPORT_LIFETIME)
            .map(|reported| &reported.report)
    }

    /// The number of the newest version that a living host can supply.
    pub fn newest_supplied(&self) -> Option<u64> {
        let workers = self.head.hosts.iter().filter(|(_, host)| host.role == Role::Worker);
        workers.filter_map(|(name, _)| self.living(name)).map(|report| report.version).max()
    }
}
