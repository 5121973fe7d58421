//! Prometheus metrics of a worker, in the OpenMetrics text format (`docs/metrics.md`).
//!
//! Each worker has its own registry. Power-offs, refusals and proofs are counted from committed audit rows only, so metrics
//! and audit trail agree. Labels contain member names and reason codes, never addresses or free text.

mod label;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use apelora_fencing::bmc_map::{MapState, Provider};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::storage_lease::LeaseReading;
use apelora_fencing::write::{AuditAction, AuditRow, RecordOutcome};
use apelora_fencing::{Epoch, MemberName, ReasonCode, Way};
use apelora_status::document::MemberStatus;
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry, Unit};
use strum::VariantNames as _;

use crate::shared_state::lock;
pub(crate) use label::{BmcOperation, PassResult, RenewalResult, RestartOutcome};

/// The content type of [`Metrics::text`].
pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Histogram buckets for one BMC request, in seconds.
const REQUEST_BUCKETS: [f64; 9] = [0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 20.0];
/// Histogram buckets for the time from a power-off request to its proof, in seconds.
const OFF_BUCKETS: [f64; 8] = [1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 45.0, 60.0];
/// Histogram buckets for the time from a proof until an instance runs again, in seconds.
///
/// The range allows for a dead host's storage lease, which takes about 140 s to expire.
const RESTART_BUCKETS: [f64; 9] = [5.0, 10.0, 20.0, 40.0, 80.0, 160.0, 320.0, 640.0, 1800.0];

/// Names and values of the labels of a series.
type Labels<const N: usize> = [(&'static str, &'static str); N];
/// A label whose value is the name of a member or a lockspace.
type NameLabel = [(&'static str, String); 1];
/// The labels `member` and `state`.
type ValveLabels = [(&'static str, String); 2];

/// All metrics of one worker.
pub(crate) struct Metrics {
    registry: Registry,
    power_offs: Family<Labels<1>, Counter>,
    requests: Family<Labels<3>, Counter>,
    request_seconds: Family<Labels<2>, Histogram, fn() -> Histogram>,
    off_seconds: Histogram,
    refusals: Family<Labels<1>, Counter>,
    proofs: Family<Labels<1>, Counter>,
    withdrawn: Family<Labels<1>, Counter>,
    open_records: Gauge,
    mapped: Gauge,
    mapping_valid: Gauge,
    check_success: Family<NameLabel, Gauge>,
    check_time: Family<NameLabel, Gauge>,
    certificate_expiry: Family<NameLabel, Gauge>,
    leader: Gauge,
    epoch: Gauge,
    renewals: Family<Labels<1>, Counter>,
    passes: Family<Labels<1>, Counter>,
    observer_age: Family<NameLabel, Gauge>,
    bars: Family<Labels<1>, Counter>,
    armed: Family<NameLabel, Gauge>,
    valves: Family<ValveLabels, Gauge>,
    /// Labels that currently have a series.
    labels: Mutex<ActiveLabels>,
    recoveries: Family<Labels<1>, Counter>,
    may_run_twice: Counter,
    restart_seconds: Histogram,
}

/// Label values of the current gauge series, tracked so that stale series can be removed.
#[derive(Default)]
struct ActiveLabels {
    members: BTreeSet<String>,
    lockspaces: BTreeSet<String>,
    valves: BTreeSet<ValveLabels>,
}

/// Registers a new metric and returns a handle to it. All clones of the handle update the same value.
fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

/// Registers a metric whose unit is seconds.
fn register_seconds<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register_with_unit(name, help, Unit::Seconds, metric.clone());
    metric
}

/// Creates a counter at 0 for each value of `label`.
fn create_counters(family: &Family<Labels<1>, Counter>, label: &'static str, values: &[&'static str]) {
    for &value in values {
        drop(family.get_or_create(&[(label, value)]));
    }
}

/// Sets a gauge to an unsigned value, capped at `i64::MAX`.
fn set_gauge(gauge: &Gauge, value: impl TryInto<i64>) {
    gauge.set(value.try_into().unwrap_or(i64::MAX));
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut registry = Registry::with_prefix("apelora");
        let r = &mut registry;
        let metrics = Self {
            power_offs: register(r, "bmc_power_offs", "Audited power-offs by outcome"),
            requests: register(r, "bmc_requests", "Requests to BMCs by result"),
            request_seconds: register_seconds(
                r,
                "bmc_request_duration",
                "Time that a request to a BMC took",
                Family::new_with_constructor(|| Histogram::new(REQUEST_BUCKETS)),
            ),
            off_seconds: register_seconds(
                r,
                "bmc_power_off_duration",
                "Time from a power-off request to the proof that it worked",
                Histogram::new(OFF_BUCKETS),
            ),
            refusals: register(r, "fence_refusals", "Audited refusals to fence a member, by reason"),
            proofs: register(r, "fence_proofs", "Stored proofs that a member is off, by kind"),
            withdrawn: register(
                r,
                "fence_proofs_withdrawn",
                "Withdrawn proofs that a member is off, by what contradicted them",
            ),
            open_records: register(r, "fence_open_records", "Power-offs and bars in progress"),
            mapped: register(r, "fence_mapped_members", "Members that the BMC map names"),
            mapping_valid: register(
                r,
                "fence_mapping_valid",
                "1 when the BMC map is valid or none is configured, 0 when it is refused as a whole",
            ),
            check_success: register(
                r,
                "bmc_check_success",
                "1 when the latest idle reading of the member's BMC found the mapped server, else 0",
            ),
            check_time: register_seconds(
                r,
                "bmc_last_check_timestamp",
                "When the member's BMC was last read in idle time, as Unix time",
                Family::default(),
            ),
            certificate_expiry: register_seconds(
                r,
                "bmc_certificate_end_timestamp",
                "When the certificate of the member's BMC expires, as Unix time; absent if it is pinned",
                Family::default(),
            ),
            leader: register(r, "supervisor_leader", "1 while this worker leads, else 0"),
            epoch: register(r, "supervisor_lease_epoch", "Epoch of this worker's latest leadership"),
            renewals: register(r, "supervisor_lease_renewals", "Renewals of the leader lease by result"),
            passes: register(r, "supervisor_passes", "Passes of this worker by what could be read"),
            observer_age: register_seconds(
                r,
                "sanlock_observer_age",
                "Time since the storage lease observer's own lease was last renewed",
                Family::default(),
            ),
            bars: register(
                r,
                "network_lease_bars",
                "Audited bars that took the place of a power-off, by outcome",
            ),
            armed: register(r, "network_lease_armed", "1 while the member's network lease is armed, else 0"),
            valves: register(r, "network_lease_valve", "1 for the state of the member's valve"),
            recoveries: register(r, "recovery_instances", "Instances of fenced members by restart outcome"),
            may_run_twice: register(
                r,
                "recovery_may_run_twice",
                "Warnings that instances may run on two servers at once",
            ),
            restart_seconds: register_seconds(
                r,
                "recovery_restart_duration",
                "Time from the proof that a member is off until an instance of it runs on another server",
                Histogram::new(RESTART_BUCKETS),
            ),
            labels: Mutex::default(),
            registry,
        };
        metrics.create_series();
        metrics
    }

    /// Initialises to 0 every time series whose label values are known in advance.
    fn create_series(&self) {
        let outcomes = [RecordOutcome::Success, RecordOutcome::Failed, RecordOutcome::Refused];
        let withdrawals = [
            ReasonCode::CameBackOn,
            ReasonCode::AnotherFellSilent,
            ReasonCode::NewBoot,
            ReasonCode::OutlivedLease,
        ];
        let refusals: Vec<_> = ReasonCode::ALL.iter().map(|reason| reason.as_str()).collect();
        create_counters(&self.power_offs, "outcome", &outcomes.map(RecordOutcome::as_str));
        create_counters(&self.bars, "outcome", &outcomes.map(RecordOutcome::as_str));
        create_counters(&self.refusals, "reason", &refusals);
        let proof_kinds: Vec<_> = ProofKind::ALL.iter().map(|kind| kind.as_str()).collect();
        create_counters(&self.proofs, "kind", &proof_kinds);
        create_counters(&self.withdrawn, "reason", &withdrawals.map(ReasonCode::as_str));
        create_counters(&self.recoveries, "outcome", RestartOutcome::VARIANTS);
        create_counters(&self.renewals, "result", RenewalResult::VARIANTS);
        create_counters(&self.passes, "result", PassResult::VARIANTS);
        for provider in
            [Provider::Redfish, Provider::Ipmi, Provider::Maas, Provider::Lima].map(Provider::as_str)
        {
            for &operation in BmcOperation::VARIANTS {
                let (provider, operation) = (("provider", provider), ("operation", operation));
                drop(self.request_seconds.get_or_create(&[provider, operation]));
                drop(self.requests.get_or_create(&[provider, operation, ("result", "ok")]));
            }
        }
        self.mapping_valid.set(1);
    }

    /// Updates the counters for a committed audit row.
    pub(crate) fn record_audit_row(&self, row: &AuditRow) {
        let way = Way::ALL.iter().find(|way| way.audit_action() == row.action);
        if let Some((way, outcome)) = way.zip(row.outcome) {
            let counter = match way {
                Way::PowerOff => &self.power_offs,
                Way::Bar => &self.bars,
            };
            counter.get_or_create(&[("outcome", outcome.as_str())]).inc();
        }
        match (row.action, row.outcome) {
            (AuditAction::PowerOff, Some(RecordOutcome::Refused)) => {
                if let Some(reason) = row.reason {
                    self.refusals.get_or_create(&[("reason", reason.as_str())]).inc();
                }
            }
            (AuditAction::Fenced, _) => {
                if let Some(kind) = row.proof {
                    self.proofs.get_or_create(&[("kind", kind.as_str())]).inc();
                }
            }
            (AuditAction::ProofWithdrawn, _) => {
                if let Some(reason) = row.reason {
                    self.withdrawn.get_or_create(&[("reason", reason.as_str())]).inc();
                }
            }
            _ => {}
        }
    }

    /// Sets the gauges of the members' network leases, and removes all others.
    pub(crate) fn set_valves(&self, members: &[MemberStatus]) {
        let mut valves = BTreeSet::new();
        for status in members {
            let Some(lease) = &status.network_lease else { continue };
            let member = ("member", status.member.as_str().to_owned());
            let state = lease.valve.as_ref().and_then(|valve| serde_json::to_value(valve).ok());
            let state = state.as_ref().and_then(serde_json::Value::as_str).unwrap_or("unknown");
            let labels = [member.clone(), ("state", state.to_owned())];
            self.armed.get_or_create(&[member]).set(i64::from(lease.unarmed.is_none()));
            self.valves.get_or_create(&labels).set(1);
            valves.insert(labels);
        }
        let mut labels = lock(&self.labels);
        for stale in labels.valves.difference(&valves) {
            self.valves.remove(stale);
            if valves.iter().all(|[member, _]| *member != stale[0]) {
                self.armed.remove(&[stale[0].clone()]);
            }
        }
        labels.valves = valves;
    }

    /// Counts a BMC request and its duration. `failure` is `None` if it succeeded.
    pub(crate) fn record_bmc_request(
        &self,
        provider: Provider,
        operation: BmcOperation,
        failure: Option<ReasonCode>,
        duration: Duration,
    ) {
        let (provider, operation) = (("provider", provider.as_str()), ("operation", operation.into()));
        let result = ("result", failure.map_or("ok", ReasonCode::as_str));
        self.requests.get_or_create(&[provider, operation, result]).inc();
        self.request_seconds.get_or_create(&[provider, operation]).observe(duration.as_secs_f64());
    }

    /// Records the time from a power-off request to its proof.
    pub(crate) fn observe_power_off_duration(&self, duration: Duration) {
        self.off_seconds.observe(duration.as_secs_f64());
    }

    /// Sets the gauge of power-offs in progress.
    pub(crate) fn set_open_records(&self, count: usize) {
        set_gauge(&self.open_records, count);
    }

    /// Sets the gauges of the BMC map. Removes the BMC check gauges of members that are not in the map.
    pub(crate) fn set_map(&self, map: &MapState) {
        let members = match map {
            MapState::Valid(map) => map.len(),
            MapState::Absent | MapState::Invalid => 0,
        };
        set_gauge(&self.mapped, members);
        self.mapping_valid.set(i64::from(!matches!(map, MapState::Invalid)));
        match map {
            MapState::Valid(map) => self.retain_checks(|member| map.get(&member.into()).is_some()),
            MapState::Absent => self.retain_checks(|_| false),
            // Keep the gauges: once corrected, the map may name the same members.
            MapState::Invalid => {}
        }
    }

    /// Removes a member's BMC gauges if `should_keep` returns false. Stale gauges would raise false alerts.
    fn retain_checks(&self, should_keep: impl Fn(&str) -> bool) {
        lock(&self.labels).members.retain(|member| {
            let keep = should_keep(member);
            if !keep {
                let label = [("member", member.clone())];
                self.check_success.remove(&label);
                self.check_time.remove(&label);
                self.certificate_expiry.remove(&label);
            }
            keep
        });
    }

    /// Records the result and time of a BMC check. `at` counts from the Unix epoch.
    pub(crate) fn record_bmc_check(&self, member: &MemberName, passed: bool, at: Duration) {
        let label = [("member", member.as_str().to_owned())];
        lock(&self.labels).members.insert(member.as_str().to_owned());
        self.check_success.get_or_create(&label).set(i64::from(passed));
        set_gauge(&self.check_time.get_or_create(&label), at.as_secs());
    }

    /// Sets when the certificate of a member's BMC expires, in seconds since the Unix epoch. `None` removes
    /// the gauge.
    pub(crate) fn set_certificate_expiry(&self, member: &MemberName, expiry: Option<i64>) {
        let label = [("member", member.as_str().to_owned())];
        match expiry {
            Some(expiry) => {
                let mut labels = lock(&self.labels);
                labels.members.insert(member.as_str().to_owned());
                self.certificate_expiry.get_or_create(&label).set(expiry);
            }
            None => _ = self.certificate_expiry.remove(&label),
        }
    }

    /// When the certificate that a member's BMC has presented to this leader expires.
    pub(crate) fn certificate_expiry(&self, member: &MemberName) -> Option<i64> {
        Some(self.certificate_expiry.get(&[("member", member.as_str().to_owned())])?.get())
    }

    /// Updates the leadership gauges. If `epoch` is `None` (not leading), also resets the cluster gauges.
    pub(crate) fn set_leader(&self, epoch: Option<Epoch>) {
        self.leader.set(i64::from(epoch.is_some()));
        match epoch {
            Some(epoch) => set_gauge(&self.epoch, epoch.0),
            None => {
                self.set_open_records(0);
                self.set_map(&MapState::Absent);
                self.set_leases(&[]);
                self.set_valves(&[]);
            }
        }
    }

    /// Counts a renewal of the leader lease.
    pub(crate) fn record_renewal(&self, result: RenewalResult) {
        self.renewals.get_or_create(&[("result", result.into())]).inc();
    }

    /// Counts a pass.
    pub(crate) fn record_pass(&self, result: PassResult) {
        self.passes.get_or_create(&[("result", result.into())]).inc();
    }

    /// Sets, for each lockspace, the time since this host last renewed its own storage lease.
    ///
    /// Removes the gauges of lockspaces that are not in `readings`.
    pub(crate) fn set_leases(&self, readings: &[LeaseReading]) {
        let lockspaces: BTreeSet<_> = readings.iter().map(|reading| reading.lockspace.clone()).collect();
        let mut labels = lock(&self.labels);
        for lockspace in labels.lockspaces.difference(&lockspaces) {
            self.observer_age.remove(&[("lockspace", lockspace.clone())]);
        }
        labels.lockspaces = lockspaces;
        drop(labels);
        for reading in readings {
            let observer = &reading.observer;
            let age = observer.monotime.saturating_sub(observer.renewal_last_success);
            let label = [("lockspace", reading.lockspace.clone())];
            set_gauge(&self.observer_age.get_or_create(&label), age);
        }
    }

    /// Counts a warning that an instance might be running on two servers at once.
    pub(crate) fn record_may_run_twice(&self) {
        self.may_run_twice.inc();
    }

    /// Counts a finished instance restart, labelled with its outcome.
    pub(crate) fn record_restart(&self, outcome: RestartOutcome) {
        self.recoveries.get_or_create(&[("outcome", outcome.into())]).inc();
    }

    /// Records the time from a proof until an instance runs again.
    pub(crate) fn observe_restart_duration(&self, duration: Duration) {
        self.restart_seconds.observe(duration.as_secs_f64());
    }

    /// Encodes all metrics as text.
    pub(crate) fn text(&self) -> String {
        let mut out = String::new();
        let _ = text::encode(&mut out, &self.registry);
        out
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn row(action: AuditAction, outcome: Option<RecordOutcome>, reason: Option<ReasonCode>) -> AuditRow {
        AuditRow {
            action,
            member: "s1".into(),
            record: None,
            outcome,
            reason,
            sent: false,
            proof: (action == AuditAction::Fenced).then_some(ProofKind::PowerOff),
        }
    }

    #[test]
    fn every_outcome_is_there_from_the_start_and_has_a_help() {
        let text = Metrics::new().text();
        for line in [
            "apelora_bmc_power_offs_total{outcome=\"success\"} 0",
            "apelora_bmc_power_offs_total{outcome=\"failed\"} 0",
            "apelora_bmc_power_offs_total{outcome=\"refused\"} 0",
            "apelora_fence_proofs_total{kind=\"lease-dead\"} 0",
            "apelora_fence_refusals_total{reason=\"not_minority\"} 0",
            "apelora_supervisor_leader 0",
            "# HELP apelora_bmc_power_offs Audited power-offs by outcome.",
            "# TYPE apelora_bmc_request_duration_seconds histogram",
        ] {
            assert!(text.contains(line), "{line} in\n{text}");
        }
        let names: Vec<_> = text.lines().filter_map(|l| l.strip_prefix("# TYPE ")).collect();
        for name in names.iter().filter_map(|l| l.split(' ').next()) {
            assert!(text.contains(&format!("# HELP {name} ")), "{name}");
        }
    }

    /// Outdated gauges are removed, because they would raise false alerts.
    #[test]
    fn stale_gauges_are_removed() {
        let map = |members: &[&str]| {
            let entries: Vec<_> = members
                .iter()
                .map(|m| format!(r#""{m}": {{"provider": "lima", "address": "apelora-{m}"}}"#))
                .collect();
            let text = format!(r#"{{"members": {{{}}}}}"#, entries.join(", "));
            MapState::Valid(std::sync::Arc::new(
                apelora_fencing_config::parse_bmc_map(text.as_bytes(), &[]).unwrap(),
            ))
        };
        let metrics = Metrics::new();
        metrics.set_leader(Some(Epoch(7)));
        metrics.set_map(&map(&["s1", "s2"]));
        metrics.record_bmc_check(&"s1".into(), true, Duration::from_secs(9));
        metrics.record_bmc_check(&"s2".into(), false, Duration::from_secs(9));
        metrics.set_certificate_expiry(&"s1".into(), Some(99));
        metrics.set_certificate_expiry(&"s2".into(), Some(99));
        metrics.set_open_records(1);
        let has = |text: &str| metrics.text().contains(text);
        assert!(has(r#"check_success{member="s1"} 1"#) && has(r#"check_success{member="s2"} 0"#));
        metrics.set_map(&MapState::Invalid);
        assert!(has(r#"member="s2""#) && has("apelora_fence_mapping_valid 0"));
        metrics.set_map(&map(&["s1"]));
        assert!(has(r#"certificate_end_timestamp_seconds{member="s1"} 99"#));
        metrics.set_certificate_expiry(&"s1".into(), None);
        assert!(!has("certificate_end_timestamp_seconds{"));
        assert!(has(r#"check_success{member="s1"} 1"#) && !has(r#"member="s2""#));
        metrics.set_map(&MapState::Invalid);
        metrics.set_leader(None);
        assert!(
            !has("member=") && has("apelora_fence_open_records 0") && has("apelora_fence_mapping_valid 1")
        );
        assert!(has("apelora_supervisor_lease_epoch 7"));
    }

    #[test]
    fn power_offs_are_counted_from_audit_rows() {
        let metrics = Metrics::new();
        let rows = [
            row(AuditAction::PowerOff, Some(RecordOutcome::Success), Some(ReasonCode::PoweredOff)),
            row(AuditAction::Fenced, None, None),
            row(AuditAction::PowerOff, Some(RecordOutcome::Refused), Some(ReasonCode::NotMinority)),
            row(AuditAction::Returned, None, None),
        ];
        rows.iter().for_each(|row| metrics.record_audit_row(row));
        let text = metrics.text();
        for line in [
            "apelora_bmc_power_offs_total{outcome=\"success\"} 1",
            "apelora_bmc_power_offs_total{outcome=\"refused\"} 1",
            "apelora_bmc_power_offs_total{outcome=\"failed\"} 0",
            "apelora_fence_refusals_total{reason=\"not_minority\"} 1",
            "apelora_fence_proofs_total{kind=\"power-off\"} 1",
        ] {
            assert!(text.contains(line), "{line} in\n{text}");
        }
    }
}
