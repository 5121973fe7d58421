//! The server's metrics in the OpenMetrics text format.
//!
//! Each server has its own registry, because a process can run several servers. Labels never contain identities or text
//! from clients.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use apelora_maintenance::{Scope, registry};
use apelora_store::{EntryCount, Retries, Store};
use http::{Method, StatusCode};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, text};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use tokio::sync::Mutex;

use crate::cluster::{ClusterGauges, ClusterMetrics};

/// The media type of [`Metrics::text`].
pub(crate) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Upper bounds of the duration buckets in seconds.
const BUCKETS: [f64; 11] = [0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0];

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    route: Cow<'static, str>,
    method: &'static str,
    status: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RouteLabels {
    route: Cow<'static, str>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    why: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabels {
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EntryLabels {
    r#type: String,
    scope: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ServiceLabels {
    service: &'static str,
}

/// HTTP request metrics, common to all processes that serve HTTP.
#[derive(Debug)]
pub(crate) struct HttpMetrics {
    requests: Family<RequestLabels, Counter>,
    durations: Family<RouteLabels, Histogram, fn() -> Histogram>,
    in_flight: Gauge,
}

impl HttpMetrics {
    fn new(registry: &mut Registry) -> Self {
        let new = Self {
            requests: Family::default(),
            durations: Family::new_with_constructor(|| Histogram::new(BUCKETS)),
            in_flight: Gauge::default(),
        };
        registry.register("http_requests", "Answered requests of the API", new.requests.clone());
        registry.register(
            "http_request_duration_seconds",
            "Time from receiving the request headers to the response",
            new.durations.clone(),
        );
        registry.register("http_requests_in_flight", "Requests in progress", new.in_flight.clone());
        new
    }

    pub(crate) fn answered(
        &self,
        route: Cow<'static, str>,
        method: &Method,
        status: StatusCode,
        took: Duration,
    ) {
        let labels = RequestLabels {
            route: route.clone(),
            method: method_label(method),
            status: status_label(status),
        };
        self.requests.get_or_create(&labels).inc();
        self.durations.get_or_create(&RouteLabels { route }).observe(took.as_secs_f64());
    }

    /// Counts a request as running until the guard is dropped.
    pub(crate) fn track_request(&self) -> InFlightGuard {
        self.in_flight.inc();
        InFlightGuard(self.in_flight.clone())
    }
}

/// The metrics of a gateway.
#[derive(Debug)]
pub(crate) struct GatewayMetrics {
    registry: Registry,
    pub(crate) http: HttpMetrics,
    unanswered: Family<ServiceLabels, Counter>,
}

impl GatewayMetrics {
    pub(crate) fn new() -> Self {
        let mut registry = Registry::with_prefix("apelora");
        let http = HttpMetrics::new(&mut registry);
        let unanswered = Family::default();
        registry.register(
            "gateway_unanswered",
            "Gateway requests that an upstream service did not answer",
            unanswered.clone(),
        );
        let new = Self { registry, http, unanswered };
        for service in ["ironic", "apelora"] {
            drop(new.unanswered.get_or_create(&ServiceLabels { service }));
        }
        new
    }

    /// Counts a request that the given upstream service did not answer.
    pub(crate) fn unanswered(&self, service: &'static str) {
        self.unanswered.get_or_create(&ServiceLabels { service }).inc();
    }

    /// Returns all metrics as text.
    pub(crate) fn text(&self) -> String {
        let mut out = String::new();
        // Writing to memory cannot fail.
        let _ = text::encode(&mut out, &self.registry);
        out
    }
}

/// The metrics of a server.
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) http: HttpMetrics,
    turned_away: Family<ReasonLabels, Counter>,
    auth_failures: Family<ReasonLabels, Counter>,
    undecided: Family<ReasonLabels, Counter>,
    policy_reads: Family<OutcomeLabels, Counter>,
    policy_in_force: Gauge,
    denials: Family<RouteLabels, Counter>,
    panics: Counter,
    refused_machines: Counter,
    holds_without_flag: Gauge,
    entries: Family<EntryLabels, Gauge>,
    cluster: ClusterGauges,
    /// Serializes scrapes, so that one does not update the gauges while another is encoding them.
    scrape: Mutex<()>,
}

impl Metrics {
    pub(crate) fn new(store: Store) -> Self {
        let mut registry = Registry::with_prefix("apelora");
        let new = Self {
            http: HttpMetrics::new(&mut registry),
            turned_away: Family::default(),
            auth_failures: Family::default(),
            undecided: Family::default(),
            policy_reads: Family::default(),
            policy_in_force: Gauge::default(),
            denials: Family::default(),
            panics: Counter::default(),
            refused_machines: Counter::default(),
            holds_without_flag: Gauge::default(),
            entries: Family::default(),
            cluster: ClusterGauges::default(),
            scrape: Mutex::new(()),
            registry: Registry::default(),
        };
        registry.register(
            "http_turned_away",
            "Requests rejected because the server was busy",
            new.turned_away.clone(),
        );
        registry.register("auth_failures", "Requests without valid credentials", new.auth_failures.clone());
        registry.register(
            "auth_undecided",
            "Requests whose sender Keystone could not identify",
            new.undecided.clone(),
        );
        registry.register("policy_reads", "Reloads of changed policy files", new.policy_reads.clone());
        registry.register(
            "policy_in_force",
            "1 while the rules in force are those of the policy files, 0 after the files could not be used",
            new.policy_in_force.clone(),
        );
        new.policy_in_force.set(1);
        registry.register(
            "denials",
            "Requests refused by policy or for lack of authority over an entry",
            new.denials.clone(),
        );
        registry.register("http_panics", "Requests that failed with an internal error", new.panics.clone());
        registry.register(
            "machine_accounts_refused",
            "Refused requests of the accounts in machine_accounts",
            new.refused_machines.clone(),
        );
        registry.register(
            "maintenance_holds_without_flag",
            "Nodes with an entry whose maintenance flag is cleared",
            new.holds_without_flag.clone(),
        );
        registry.register(
            "maintenance_entries",
            "Active maintenance entries by type and scope",
            new.entries.clone(),
        );
        new.cluster.register(&mut registry);
        registry.register_collector(Box::new(StoreMetrics(store)));
        for why in ["queue_full", "queue_wait"] {
            drop(new.turned_away.get_or_create(&ReasonLabels { why }));
        }
        for why in ["keystone_unavailable", "keystone_own_credentials"] {
            drop(new.undecided.get_or_create(&ReasonLabels { why }));
        }
        for outcome in ["swapped", "refused"] {
            drop(new.policy_reads.get_or_create(&OutcomeLabels { outcome }));
        }
        for why in ["unauthorized", "malformed"] {
            drop(new.auth_failures.get_or_create(&ReasonLabels { why }));
        }
        Self { registry, ..new }
    }

    pub(crate) fn answered(
        &self,
        route: Cow<'static, str>,
        method: &Method,
        status: StatusCode,
        took: Duration,
    ) {
        self.http.answered(route.clone(), method, status, took);
        match status {
            StatusCode::FORBIDDEN => {
                self.denials.get_or_create(&RouteLabels { route }).inc();
            }
            StatusCode::UNAUTHORIZED => {
                self.auth_failures.get_or_create(&ReasonLabels { why: "unauthorized" }).inc();
            }
            _ => {}
        }
    }

    pub(crate) fn malformed_credentials(&self) {
        self.auth_failures.get_or_create(&ReasonLabels { why: "malformed" }).inc();
    }

    /// Counts a request whose credentials could not be validated.
    pub(crate) fn undecided(&self, why: &'static str) {
        self.undecided.get_or_create(&ReasonLabels { why }).inc();
    }

    /// Counts a reload of changed policy files. `in_force` says whether the new rules were accepted.
    pub(crate) fn policy_reloaded(&self, in_force: bool) {
        let outcome = if in_force { "swapped" } else { "refused" };
        self.policy_reads.get_or_create(&OutcomeLabels { outcome }).inc();
        self.policy_in_force.set(i64::from(in_force));
    }

    pub(crate) fn rejected(&self, why: &'static str) {
        self.turned_away.get_or_create(&ReasonLabels { why }).inc();
    }

    /// Counts a refused request of a machine account.
    pub(crate) fn refused_machine(&self) {
        self.refused_machines.inc();
    }

    pub(crate) fn set_holds_without_flag(&self, nodes: u64) {
        self.holds_without_flag.set(i64::try_from(nodes).unwrap_or(i64::MAX));
    }

    pub(crate) fn panicked(&self) {
        self.panics.inc();
    }

    /// Returns all metrics as text. If an argument is `None`, its gauges keep their previous values.
    pub(crate) async fn text(
        &self,
        counts: Option<Vec<EntryCount>>,
        cluster: Option<ClusterMetrics>,
    ) -> String {
        let _alone = self.scrape.lock().await;
        if let Some(counts) = counts {
            self.set_entries(counts);
        }
        if let Some(cluster) = cluster {
            self.cluster.set(cluster);
        }
        let mut out = String::new();
        // Writing to memory cannot fail.
        let _ = text::encode(&mut out, &self.registry);
        out
    }

    fn set_entries(&self, counts: Vec<EntryCount>) {
        self.entries.clear();
        for entry_type in registry::TYPES {
            for scope in Scope::ALL {
                let labels =
                    EntryLabels { r#type: entry_type.name.to_owned(), scope: scope.as_str().to_owned() };
                drop(self.entries.get_or_create(&labels));
            }
        }
        for EntryCount { entry_type, scope, count } in counts {
            self.entries.get_or_create(&EntryLabels { r#type: entry_type, scope }).set(count);
        }
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

/// A guard that counts one request as in flight for as long as the guard lives.
#[derive(Debug)]
pub(crate) struct InFlightGuard(Gauge);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Exports the counters that the store keeps.
#[derive(Debug)]
struct StoreMetrics(Store);

impl Collector for StoreMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let health = self.0.health();
        let Retries { deadlock, serialization, lock_wait, duplicate, connection } = health.retries;
        let retries = Family::<ReasonLabels, Counter>::default();
        for (why, count) in [
            ("deadlock", deadlock),
            ("serialization", serialization),
            ("lock_wait", lock_wait),
            ("duplicate", duplicate),
            ("connection", connection),
        ] {
            retries.get_or_create(&ReasonLabels { why }).inc_by(count);
        }
        let mut family =
            |name: &str, help: &str, metric: &dyn DynMetric| metric.write(&mut encoder, name, help);
        family("store_retries", "Transactions that were retried", &retries)?;
        family(
            "store_unanswered_commits",
            "Commits that the database did not answer and that were read back",
            &ConstCounter::new(health.unanswered_commits),
        )?;
        family(
            "store_unknown_commits",
            "Commits with an unknown result",
            &ConstCounter::new(health.unknown_commits),
        )?;
        family(
            "maintenance_flags_raised",
            "Maintenance flags that another service cleared and Apelora set again",
            &ConstCounter::new(health.flags_raised),
        )
    }
}

/// A metric of any type, as a trait object.
trait DynMetric {
    fn write(&self, encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str) -> fmt::Result;
}

impl<M: EncodeMetric> DynMetric for M {
    fn write(&self, encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str) -> fmt::Result {
        let metric = encoder.encode_descriptor(name, help, None, self.metric_type())?;
        self.encode(metric)
    }
}

/// Returns the metric label for an HTTP method. Uncommon methods share one label, to bound cardinality.
fn method_label(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "GET",
        "HEAD" => "HEAD",
        "POST" => "POST",
        "PUT" => "PUT",
        "PATCH" => "PATCH",
        "DELETE" => "DELETE",
        "OPTIONS" => "OPTIONS",
        _ => "other",
    }
}

fn status_label(status: StatusCode) -> &'static str {
    match status.as_u16() / 100 {
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ => "5xx",
    }
}
