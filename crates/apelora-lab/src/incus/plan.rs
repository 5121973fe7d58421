//! Describes a simulated cluster.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

/// The description of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterPlan {
    /// The address on which all members listen. In a simulated site, the BMCs use it too.
    pub address: IpAddr,
    /// The members in the order in which they joined. The first one is the first database leader.
    pub members: Vec<String>,
    /// The Incus setting `cluster.offline_threshold`, which must exceed 10 s. The heartbeat interval is half
    /// the threshold.
    pub offline_threshold: Duration,
    /// `cluster.healing_threshold` in seconds. The API reports this value, but healing is not simulated.
    pub healing_threshold: Option<u64>,
    /// The cluster's storage pools.
    pub pools: Vec<PoolPlan>,
    /// The cluster's instances.
    pub instances: Vec<InstancePlan>,
    /// The time between powering a machine on and its Incus API becoming available.
    pub boot_time: Duration,
    /// Whether the shared storage prevents two hosts from using a volume at once.
    pub volume_locking: VolumeLocking,
    /// The wall-clock time at which the simulation starts, as a duration since the Unix epoch.
    pub wall_clock: Duration,
    /// The folder for Unix sockets named `MEMBER.socket`. The folder must exist.
    pub sockets: Option<PathBuf>,
    /// The seed for all ids. Each cluster needs a different seed.
    pub seed: u64,
    /// The format of an Offline member's `message`.
    pub offline_message: OfflineMessage,
}

impl ClusterPlan {
    /// Describes a cluster with the given `members` and Incus' defaults.
    ///
    /// It has an offline threshold of 20 s, no healing, a local pool `local`, a shared pool `shared`, and no
    /// instances. Machines boot in 20 s. Storage leases are exclusive and expire as soon as their holder
    /// loses power.
    #[must_use]
    pub fn new(members: &[&str]) -> Self {
        Self {
            address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            members: members.iter().map(|name| (*name).to_owned()).collect(),
            offline_threshold: Duration::from_secs(20),
            healing_threshold: None,
            pools: vec![PoolPlan::new("local", "dir"), PoolPlan::new("shared", "lvmcluster")],
            instances: Vec::new(),
            boot_time: Duration::from_secs(20),
            volume_locking: VolumeLocking::Exclusive(Duration::ZERO),
            // 2026-11-30T00:00:00Z
            wall_clock: Duration::from_secs(1_795_996_800),
            sockets: None,
            seed: 0,
            offline_message: OfflineMessage::Nanoseconds,
        }
    }
}

/// The format of an Offline member's `message` in the member list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OfflineMessage {
    /// `No heartbeat for 39.782644253s (2026-11-29 23:50:49.416858846 +0000 UTC)`, as in Incus 6.0.4.
    Nanoseconds,
    /// `No heartbeat for 40s (2026-11-29 23:50:49 +0000)`, as in newer versions.
    Seconds,
    /// The bare message `No heartbeat`, from which no time can be parsed.
    Unreadable,
}

/// A storage pool.
#[derive(Debug, Clone)]
pub struct PoolPlan {
    /// Its name.
    pub name: String,
    /// The pool's storage driver. It determines whether the pool [is shared](Self::is_shared).
    pub driver: String,
}

impl PoolPlan {
    /// Creates the description of a storage pool.
    #[must_use]
    pub fn new(name: &str, driver: &str) -> Self {
        Self { name: name.to_owned(), driver: driver.to_owned() }
    }

    /// Whether its volumes are available on every member.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        matches!(self.driver.as_str(), "lvmcluster" | "ceph" | "linstor" | "truenas")
    }
}

/// Whether shared storage prevents two hosts from using a volume at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeLocking {
    /// Only one host at a time can use a volume. When a host loses power, its storage leases expire after the
    /// given delay.
    Exclusive(Duration),
    /// Several hosts can use a volume at the same time, so an instance can run twice.
    Shared,
}

/// Describes an instance. By default, the instance is running when the simulation starts.
#[derive(Debug, Clone)]
pub struct InstancePlan {
    /// Its project.
    pub project: String,
    /// Its name, unique in the project.
    pub name: String,
    /// The member that hosts the instance.
    pub member: String,
    /// The pool of its root disk.
    pub pool: String,
    /// Whether it is a virtual machine.
    pub virtual_machine: bool,
    /// The value of the Incus setting `boot.autostart`, if set.
    pub autostart: Option<bool>,
    /// The value of the Incus setting `cluster.evacuate`, if set.
    pub evacuate: Option<String>,
    /// Whether the instance is ephemeral, that is, deleted when it stops.
    pub ephemeral: bool,
    /// Whether the instance uses a USB device attached to its host.
    pub local_device: bool,
    /// Whether the instance has a backup.
    pub backup: bool,
    /// `limits.memory` in MiB.
    pub memory: Option<u32>,
    /// Whether the instance is running when the simulation starts.
    pub running: bool,
}

impl InstancePlan {
    /// Describes a running container on the pool `shared`.
    #[must_use]
    pub fn new(project: &str, name: &str, member: &str) -> Self {
        Self {
            project: project.to_owned(),
            name: name.to_owned(),
            member: member.to_owned(),
            pool: "shared".to_owned(),
            virtual_machine: false,
            autostart: None,
            evacuate: None,
            ephemeral: false,
            local_device: false,
            backup: false,
            memory: None,
            running: true,
        }
    }

    /// Puts the root disk on `pool`.
    #[must_use]
    pub fn on_pool(self, pool: &str) -> Self {
        Self { pool: pool.to_owned(), ..self }
    }

    /// Makes the instance a virtual machine instead of a container.
    #[must_use]
    pub fn virtual_machine(self) -> Self {
        Self { virtual_machine: true, ..self }
    }

    /// Sets `boot.autostart`.
    #[must_use]
    pub fn autostart(self, autostart: bool) -> Self {
        Self { autostart: Some(autostart), ..self }
    }

    /// Sets `cluster.evacuate`.
    #[must_use]
    pub fn evacuate(self, mode: &str) -> Self {
        Self { evacuate: Some(mode.to_owned()), ..self }
    }

    /// Makes the instance ephemeral, so that it is deleted when it stops.
    #[must_use]
    pub fn ephemeral(self) -> Self {
        Self { ephemeral: true, ..self }
    }

    /// Adds a host USB device, which ties the instance to its member.
    #[must_use]
    pub fn with_local_device(self) -> Self {
        Self { local_device: true, ..self }
    }

    /// Adds a backup.
    #[must_use]
    pub fn with_backup(self) -> Self {
        Self { backup: true, ..self }
    }

    /// Sets `limits.memory` in MiB.
    #[must_use]
    pub fn memory(self, mebibytes: u32) -> Self {
        Self { memory: Some(mebibytes), ..self }
    }

    /// Leaves the instance stopped when the simulation starts.
    #[must_use]
    pub fn stopped(self) -> Self {
        Self { running: false, ..self }
    }
}
