//! Describes a simulated site.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::incus::{ClusterPlan, InstancePlan};

/// The configuration of a simulated site: an Incus cluster with its machines and BMCs.
#[derive(Debug, Clone)]
pub struct SitePlan {
    /// The site's members. This list overrides `cluster.members`.
    pub members: Vec<MemberPlan>,
    /// The Incus cluster's configuration: pools, instances, timings, storage leases and socket directory.
    pub cluster: ClusterPlan,
    /// The projects to which the worker's client certificate is restricted. `None` means no restriction.
    pub restricted_to: Option<Vec<String>>,
    /// Members whose BMC map entries, including the UUIDs, are deliberately mixed up.
    ///
    /// Each listed member gets the next member's entry, and the last member gets the first member's.
    pub rotated: Vec<String>,
    /// The folder for the worker's files. It is created if it does not exist.
    pub folder: PathBuf,
}

/// The configuration of a simulated cluster member and its machine.
#[derive(Debug, Clone)]
pub struct MemberPlan {
    /// The member's name.
    pub name: String,
    /// The kind of the member's BMC.
    pub bmc: BmcKind,
    /// Whether a Redfish BMC has its self-signed factory certificate, which the BMC map pins.
    ///
    /// Otherwise its certificate is issued by the site's CA.
    pub factory_certificate: bool,
    /// Whether the BMC also loses its power if the machine loses mains power.
    ///
    /// If not, the BMC stays reachable and reports Off.
    pub bmc_needs_mains: bool,
    /// How long this machine takes to boot. `None` uses the cluster's default.
    pub boot_time: Option<Duration>,
}

impl MemberPlan {
    /// Describes a machine whose BMC still works without mains power.
    #[must_use]
    pub fn new(name: &str, bmc: BmcKind) -> Self {
        Self {
            name: name.to_owned(),
            bmc,
            factory_certificate: false,
            bmc_needs_mains: false,
            boot_time: None,
        }
    }
}

/// The kind of a BMC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BmcKind {
    /// Redfish over HTTPS.
    Redfish,
    /// IPMI 2.0 over UDP.
    Ipmi,
    /// A simulated MAAS that manages only this machine and controls its power over IPMI.
    Maas,
}

impl SitePlan {
    /// Describes a site with the given `members` and no instances.
    ///
    /// The BMCs alternate between Redfish and IPMI. The offline threshold is 20 s.
    #[must_use]
    pub fn new(members: &[&str], folder: &Path) -> Self {
        let kinds = [BmcKind::Redfish, BmcKind::Ipmi].into_iter().cycle();
        Self {
            members: members.iter().zip(kinds).map(|(name, bmc)| MemberPlan::new(name, bmc)).collect(),
            cluster: ClusterPlan::new(members),
            restricted_to: None,
            rotated: Vec::new(),
            folder: folder.to_owned(),
        }
    }

    /// Describes the site of the demo.
    ///
    /// It has the members `s1` to `s4` and ten instances in two projects. The instances cover every reason
    /// why an instance can or cannot be restarted on another member. The offline threshold is the shortest
    /// that Incus accepts, so that users do not wait longer than necessary.
    #[must_use]
    pub fn demo(folder: &Path) -> Self {
        let mut plan = Self::new(&["s1", "s2", "s3", "s4"], folder);
        plan.cluster.offline_threshold = Duration::from_secs(11);
        plan.cluster.instances = vec![
            InstancePlan::new("default", "web1", "s1").memory(1024),
            InstancePlan::new("default", "web2", "s2").memory(1024),
            InstancePlan::new("shop", "db1", "s1").virtual_machine().autostart(true).memory(4096),
            InstancePlan::new("shop", "db2", "s3").virtual_machine().autostart(true).memory(4096),
            InstancePlan::new("shop", "queue", "s3").memory(512),
            InstancePlan::new("default", "batch", "s3").autostart(false).memory(2048),
            InstancePlan::new("default", "cache", "s3").on_pool("local").memory(512),
            InstancePlan::new("default", "licence", "s3").virtual_machine().with_local_device().memory(512),
            InstancePlan::new("default", "build", "s3").ephemeral().memory(512),
            InstancePlan::new("shop", "reports", "s4").evacuate("stop").memory(1024),
        ];
        plan
    }

    /// Sets the instances.
    #[must_use]
    pub fn with_instances(mut self, instances: &[InstancePlan]) -> Self {
        self.cluster.instances = instances.to_vec();
        self
    }

    /// Sets the same kind of BMC for all members.
    #[must_use]
    pub fn with_bmc_kind(mut self, bmc: BmcKind) -> Self {
        for member in &mut self.members {
            member.bmc = bmc;
        }
        self
    }
}
