//! Cluster metrics for alerts, read from the database.
//!
//! The metrics endpoint needs no authentication, so the metrics contain numbers only and no names.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use apelora_fencing::ReasonCode;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::condition;
use super::snapshot::ClusterSnapshot;
use crate::app::App;
use crate::error::ApiError;

impl App {
    /// Reads the cluster metrics.
    ///
    /// # Errors
    /// Fails only on a database error.
    pub(crate) async fn cluster_metrics(&self) -> Result<ClusterMetrics, ApiError> {
        Ok(ClusterMetrics::of(&self.snapshot().await?))
    }
}

/// The values of one scrape.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClusterMetrics {
    leads: bool,
    status_age: Option<Duration>,
    unproven: usize,
    locked_offline: usize,
    overdue: usize,
    fenced: usize,
    distrusted: usize,
    other_hardware: usize,
    restarts_wait: usize,
}

impl ClusterMetrics {
    /// Computes the metrics from a snapshot.
    ///
    /// If the leader's report is stale, no member is counted as Offline. A separate metric shows the report's
    /// age.
    fn of(snapshot: &ClusterSnapshot) -> Self {
        let names = snapshot.names();
        let count = |holds: &dyn Fn(&apelora_fencing::MemberName) -> bool| {
            names.iter().filter(|name| holds(name)).count()
        };
        let fenced = |name: &_| snapshot.stored(name).is_some_and(|stored| stored.row.is_fenced());
        let unproven = |name: &_| {
            snapshot.is_current() && snapshot.cluster_status(name) == Some("Offline") && !fenced(name)
        };
        let locks =
            |name: &_| snapshot.node(name).map(|node| node.power_locks.as_slice()).unwrap_or_default();
        Self {
            leads: snapshot.leads(),
            status_age: snapshot.report_age(),
            unproven: count(&unproven),
            locked_offline: count(&|name| unproven(name) && !locks(name).is_empty()),
            overdue: count(&|name| {
                locks(name).iter().filter_map(|lock| lock.entry.until()).any(|until| snapshot.is_past(until))
            }),
            fenced: count(&fenced),
            distrusted: count(&|name| snapshot.stored(name).is_some_and(|stored| stored.row.distrusted)),
            other_hardware: count(&|name| {
                let guards = snapshot.verdict(name).into_iter().flat_map(|verdict| &verdict.guards);
                let mismatch = ReasonCode::HardwareMismatch.as_str();
                snapshot.is_current()
                    && guards.filter_map(|g| g.reason.as_deref()).any(|reason| reason == mismatch)
            }),
            restarts_wait: count(&|name| {
                snapshot.is_current() && condition::restarts_wait(&condition::of(snapshot, name))
            }),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct NoLabels {}

/// The Prometheus gauges for the cluster metrics.
#[derive(Debug, Default)]
pub(crate) struct ClusterGauges {
    leads: Gauge,
    /// The age of the leader's report. Absent before the first report.
    status_age: Family<NoLabels, Gauge<f64, AtomicU64>>,
    unproven: Gauge,
    locked_offline: Gauge,
    overdue: Gauge,
    fenced: Gauge,
    distrusted: Gauge,
    other_hardware: Gauge,
    restarts_wait: Gauge,
}

impl ClusterGauges {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register(
            "cluster_leader",
            "1 while some worker holds the leader lease by the database's clock, else 0",
            self.leads.clone(),
        );
        registry.register_with_unit(
            "cluster_status_age",
            "Time since a leader published its status; missing before the first one",
            Unit::Seconds,
            self.status_age.clone(),
        );
        registry.register(
            "cluster_members_unproven",
            "Members that are Offline in the current pass and not proven off",
            self.unproven.clone(),
        );
        registry.register(
            "cluster_members_locked_offline",
            "Members that are Offline in the current pass, not proven off, and kept on by a power lock",
            self.locked_offline.clone(),
        );
        registry.register(
            "cluster_members_work_overdue",
            "Members with a power lock that is past its planned end",
            self.overdue.clone(),
        );
        registry.register("cluster_members_fenced", "Members that are proven off", self.fenced.clone());
        registry.register(
            "cluster_members_distrusted",
            "Members whose entry of the BMC map is distrusted until a person clears it",
            self.distrusted.clone(),
        );
        registry.register(
            "cluster_members_other_hardware",
            "Members whose own hardware UUID is not the one that the BMC map names",
            self.other_hardware.clone(),
        );
        registry.register(
            "cluster_members_restarts_wait",
            "Members that are proven off and whose instances do not restart until a person does something",
            self.restarts_wait.clone(),
        );
    }

    pub(crate) fn set(&self, metrics: ClusterMetrics) {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.leads.set(metrics.leads.into());
        self.status_age.clear();
        if let Some(age) = metrics.status_age {
            self.status_age.get_or_create(&NoLabels {}).set(age.as_secs_f64());
        }
        self.unproven.set(number(metrics.unproven));
        self.locked_offline.set(number(metrics.locked_offline));
        self.overdue.set(number(metrics.overdue));
        self.fenced.set(number(metrics.fenced));
        self.distrusted.set(number(metrics.distrusted));
        self.other_hardware.set(number(metrics.other_hardware));
        self.restarts_wait.set(number(metrics.restarts_wait));
    }
}
