//! Cluster metrics for alerts, read from the database.
//!
//! The metrics endpoint needs no authentication, so the metrics contain numbers only and no names.

use std::sync::atomic::AtomicU64;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::{MemberName, ReasonCode};
use apelora_status::condition::ServerState;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::snapshot::ClusterSnapshot;

/// A gauge that counts the members for which `matches` returns true.
struct MemberGauge {
    name: &'static str,
    help: &'static str,
    matches: fn(&ClusterSnapshot, &MemberName) -> bool,
}

const MEMBER_GAUGES: [MemberGauge; 9] = [
    MemberGauge {
        name: "cluster_members_unproven",
        help: "Members that are Offline in the current pass and not fenced, unless only a shutdown lock keeps them on",
        matches: is_unproven,
    },
    MemberGauge {
        name: "cluster_members_locked_offline",
        help: "Members that are Offline in the current pass, not fenced, and kept on by a user's power lock",
        matches: |snapshot, name| is_unproven(snapshot, name) && !snapshot.power_locks(name).is_empty(),
    },
    MemberGauge {
        name: "cluster_members_work_overdue",
        help: "Members with a power lock that is past its planned end",
        matches: |snapshot, name| snapshot.power_locks(name).iter().any(|lock| snapshot.is_overdue(lock)),
    },
    MemberGauge { name: "cluster_members_fenced", help: "Members that are fenced", matches: is_fenced },
    MemberGauge {
        name: "cluster_members_distrusted",
        help: "Members whose entry of the BMC map is distrusted until an administrator clears it",
        matches: |snapshot, name| snapshot.stored_member(name).is_some_and(|stored| stored.row.distrusted),
    },
    MemberGauge {
        name: "cluster_members_other_hardware",
        help: "Members whose own hardware UUID is not the one that the BMC map names",
        matches: has_hardware_mismatch,
    },
    MemberGauge {
        name: "cluster_members_restarts_wait",
        help: "Members that are fenced and whose instances do not restart until an operator acts",
        matches: |snapshot, name| {
            let condition = snapshot.cluster.condition(name);
            snapshot.cluster.is_current() && condition.fenced().is_some() && condition.needs_person
        },
    },
    MemberGauge {
        name: "cluster_members_still_running",
        help: "Members that are Offline but still run, and are left on for a limited time",
        matches: |snapshot, name| {
            snapshot.cluster.condition(name).reason_code() == Some(ReasonCode::StillRuns)
        },
    },
    MemberGauge {
        name: "cluster_members_boot_awaited",
        help: "Members that may be booting and whose instances are down meanwhile",
        matches: |snapshot, name| {
            let condition = snapshot.cluster.condition(name);
            let is_rebooting = snapshot.stored_member(name).is_some_and(|stored| {
                stored.row.shutdown_lock.is_some() && !stored.row.online && !stored.row.is_proven_off()
            });
            (condition.state() == ServerState::Booting || is_rebooting) && condition.needs_person
        },
    },
];

fn is_fenced(snapshot: &ClusterSnapshot, name: &MemberName) -> bool {
    snapshot.stored_member(name).is_some_and(|stored| stored.row.is_proven_off())
}

/// Whether the member is Offline but not proven off. A clean shutdown is planned, and does not count.
///
/// If the leader's report is stale, no member counts as Offline. A separate metric shows the report's age.
fn is_unproven(snapshot: &ClusterSnapshot, name: &MemberName) -> bool {
    snapshot.cluster.is_current()
        && snapshot.cluster.cluster_status(name) == Some(ListedStatus::Offline)
        && !is_fenced(snapshot, name)
        && snapshot.stored_member(name).is_none_or(|stored| stored.row.sole_shutdown_lock().is_none())
}

fn has_hardware_mismatch(snapshot: &ClusterSnapshot, name: &MemberName) -> bool {
    snapshot.cluster.is_current()
        && snapshot
            .cluster
            .verdict(name)
            .is_some_and(|status| status.is_refused(ReasonCode::HardwareMismatch))
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NoLabels {}

/// The Prometheus gauges for the cluster metrics.
#[derive(Debug, Default)]
pub(crate) struct ClusterGauges {
    exists: Gauge,
    has_leader: Gauge,
    /// The age of the leader's report. Absent before the first report.
    status_age: Family<NoLabels, Gauge<f64, AtomicU64>>,
    /// The age of the last good backup. Absent if none is known.
    backup_age: Family<NoLabels, Gauge<f64, AtomicU64>>,
    /// The exit code of `apelora status`.
    verdict: Gauge,
    needs_person: Gauge,
    servers: Gauge,
    protected: Gauge,
    instances_down: Gauge,
    /// One gauge for each row of [`MEMBER_GAUGES`].
    members: [Gauge; MEMBER_GAUGES.len()],
}

impl ClusterGauges {
    /// Creates the gauges and registers them.
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let gauges = Self::default();
        let help = "1 if the installation has ever had a worker or a cluster, 0 if it only keeps holds";
        registry.register("cluster_exists", help, gauges.exists.clone());
        let help = "1 while some worker holds the leader lease by the database's clock, else 0";
        registry.register("cluster_leader", help, gauges.has_leader.clone());
        let help = "Time since a leader published its status; missing before the first one";
        registry.register_with_unit("cluster_status_age", help, Unit::Seconds, gauges.status_age.clone());
        let help = "Time since Apelora wrote a good backup on a running host; missing if it knows none";
        registry.register_with_unit("backup_age", help, Unit::Seconds, gauges.backup_age.clone());
        let help =
            "The status, as the exit code of `apelora status`: 0 protected, 1 at risk, 2 down, 3 unknown";
        registry.register("cluster_verdict", help, gauges.verdict.clone());
        let help = "Whether a finding of the status's own level lasts until an operator acts: 1 or 0";
        registry.register("cluster_needs_person", help, gauges.needs_person.clone());
        registry.register("cluster_members", "Members of the cluster", gauges.servers.clone());
        let help = "Members whose movable instances would run again automatically if the member failed now";
        registry.register("cluster_members_protected", help, gauges.protected.clone());
        let help = "Instances that should run and do not";
        registry.register("cluster_instances_down", help, gauges.instances_down.clone());
        for (definition, gauge) in MEMBER_GAUGES.iter().zip(&gauges.members) {
            registry.register(definition.name, definition.help, gauge.clone());
        }
        gauges
    }

    /// Updates all gauges from a snapshot.
    pub(crate) fn set(&self, snapshot: &ClusterSnapshot) {
        self.has_leader.set(snapshot.cluster.has_leader().into());
        self.status_age.clear();
        if let Some(age) = snapshot.cluster.report_age() {
            self.status_age.get_or_create(&NoLabels {}).set(age.as_secs_f64());
        }
        self.backup_age.clear();
        if let Some(age) = snapshot.judge(apelora_verdict::backup_age) {
            self.backup_age.get_or_create(&NoLabels {}).set(age.as_secs_f64());
        }
        let to_i64 = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let status = snapshot.status();
        self.exists.set(status.has_cluster().into());
        self.verdict.set(status.level.exit_code().into());
        let mut worst = status.findings.iter().filter(|finding| finding.level == status.level);
        self.needs_person.set(worst.any(|finding| finding.needs_person).into());
        self.servers.set(to_i64(status.servers.len()));
        self.protected.set(to_i64(status.protected));
        self.instances_down.set(to_i64(status.down.len()));
        let names = snapshot.cluster.member_names();
        for (MemberGauge { matches, .. }, gauge) in MEMBER_GAUGES.iter().zip(&self.members) {
            let count = names.iter().filter(|name| matches(snapshot, name)).count();
            gauge.set(to_i64(count));
        }
    }
}
