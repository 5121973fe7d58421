//! A machine and its cluster member.

use std::sync::Arc;

use crate::ident::{machine_uuid, uuid_text};
use crate::incus::clock::{At, SECOND, nanos};
use crate::incus::plan::ClusterPlan;
use crate::power::Switch;

/// The uptime of the machines at the start of the simulation.
const UP_BEFORE: i64 = 86_400 * SECOND;

/// The state of a machine's operating system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Os {
    /// Off, without power.
    Off,
    /// Booting.
    Booting {
        /// When the boot will finish.
        ready: At,
    },
    /// Running.
    Up,
    /// Frozen. It does not answer but loses nothing.
    Frozen,
    /// Crashed, with the power on.
    Crashed,
}

/// The role of a member in the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It votes. The leader is a voter.
    Voter,
    /// It replicates the data and can become a voter.
    StandBy,
    /// It neither votes nor replicates.
    Spare,
}

/// A fault of a member's API. There is at most one at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiFault {
    /// It accepts connections but does not answer.
    Silent,
    /// It delays each answer by this time.
    Slow(std::time::Duration),
    /// It answers with this status and a body that is not JSON.
    Garbage(u16),
}

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) switch: Arc<Switch>,
    pub(super) os: Os,
    /// When it lost its power.
    pub(super) off_since: Option<At>,
    /// Whether the Incus daemon runs while the operating system is up.
    pub(super) daemon: bool,
    /// When it was disconnected from the cluster's network.
    pub(super) cut_since: Option<At>,
    /// Whether its API is reachable from outside.
    pub(super) reachable: bool,
    /// How far its wall clock is ahead, in nanoseconds.
    pub(super) skew: i64,
    /// The number of boots.
    pub(super) boots: u32,
    /// When its operating system started.
    pub(super) up_since: At,
    /// How long booting takes, in nanoseconds.
    pub(super) boot_time: i64,
    /// The UUID that its firmware reports.
    pub(super) uuid: String,
    /// When its member starts its instances.
    pub(super) starts_instances: Option<At>,
    pub(super) role: Role,
    /// The `heartbeat` in its database row, by the clock of the leader that wrote it.
    pub(super) heartbeat: At,
    /// Whether the other members have noticed that its daemon runs, in a round of heartbeats.
    pub(super) heard: bool,
    /// Whether it reports nothing about its instances, as if one of them hangs.
    pub(super) mute: bool,
    /// Whether it was removed from the cluster.
    pub(super) removed: bool,
    /// A status override, shown instead of the status derived from heartbeats.
    pub(super) status: Option<String>,
    pub(super) fault: Option<ApiFault>,
    /// The number of received requests.
    pub(super) requests: u64,
    /// The address of its API.
    pub(super) address: String,
}

impl Machine {
    /// Creates a machine that has been running for a while, with a connected member.
    pub(super) fn new(plan: &ClusterPlan, index: usize, name: &str, address: &str, now: At) -> Self {
        Self {
            name: name.to_owned(),
            switch: Arc::new(Switch::new(true)),
            os: Os::Up,
            off_since: None,
            daemon: true,
            cut_since: None,
            reachable: true,
            skew: 0,
            boots: 1,
            up_since: now - UP_BEFORE,
            boot_time: nanos(plan.boot_time),
            uuid: uuid_text(machine_uuid(plan.seed, name)),
            starts_instances: None,
            role: match index {
                0..3 => Role::Voter,
                3..5 => Role::StandBy,
                _ => Role::Spare,
            },
            heartbeat: now,
            heard: true,
            mute: false,
            removed: false,
            status: None,
            fault: None,
            requests: 0,
            address: address.to_owned(),
        }
    }

    /// Whether its daemon runs.
    pub(super) fn serves(&self) -> bool {
        self.os == Os::Up && self.daemon
    }

    /// Whether the other members can reach its daemon.
    pub(super) fn connected(&self) -> bool {
        self.serves() && self.cut_since.is_none()
    }

    /// Whether the other members can reach its daemon and have noticed that it runs.
    ///
    /// They notice it in the first round of heartbeats after it starts.
    pub(super) fn known(&self) -> bool {
        self.connected() && self.heard
    }

    /// The time on its wall clock.
    pub(super) fn clock(&self, now: At) -> At {
        now.saturating_add(self.skew)
    }
}
