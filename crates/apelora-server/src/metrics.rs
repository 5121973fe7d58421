//! The server's metrics in the OpenMetrics text format.
//!
//! Each server has its own registry, because a process can run several servers. Labels never contain identities or text
//! from clients.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use apelora_store::{EntryCount, Retries, Store};
use http::{Method, StatusCode};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, text};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};
use tokio::sync::Mutex;

use crate::cluster::{ClusterGauges, ClusterSnapshot};
use crate::entry_gauges::EntryGauges;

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

/// Creates a metric and registers it.
pub(crate) fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

/// Returns all metrics of a registry as text.
fn encode(registry: &Registry) -> String {
    let mut out = String::new();
    // Writing to memory cannot fail.
    let _ = text::encode(&mut out, registry);
    out
}

/// A family of Prometheus counters, keyed by a single `(name, value)` label.
type CounterFamily = Family<[(&'static str, &'static str); 1], Counter>;

/// A counter with one label.
#[derive(Debug)]
pub(crate) struct LabelledCounter {
    family: CounterFamily,
    label: &'static str,
}

impl LabelledCounter {
    /// Creates a counter with a zero-valued series for each label value in `values`.
    ///
    /// Without the initial zero, alerts would miss the first increment.
    fn new(family: CounterFamily, label: &'static str, values: &[&'static str]) -> Self {
        for value in values {
            drop(family.get_or_create(&[(label, *value)]));
        }
        Self { family, label }
    }

    /// Increments the series whose label has this value.
    pub(crate) fn inc(&self, value: &'static str) {
        self.family.get_or_create(&[(self.label, value)]).inc();
    }
}

/// HTTP request metrics, common to all processes that serve HTTP.
#[derive(Debug)]
pub(crate) struct HttpMetrics {
    requests: Family<RequestLabels, Counter>,
    durations: Family<RouteLabels, Histogram>,
    in_flight: Gauge,
}

impl HttpMetrics {
    fn new(registry: &mut Registry) -> Self {
        let requests = register(registry, "http_requests", "Answered requests of the API");
        let durations: Family<_, _> = Family::new_with_constructor(|| Histogram::new(BUCKETS));
        let help = "Time from receiving the request headers to the response";
        registry.register("http_request_duration_seconds", help, durations.clone());
        let in_flight = register(registry, "http_requests_in_flight", "Requests in progress");
        Self { requests, durations, in_flight }
    }

    pub(crate) fn record_response(
        &self,
        route: Cow<'static, str>,
        method: &Method,
        status: StatusCode,
        elapsed: Duration,
    ) {
        let labels = RequestLabels {
            route: route.clone(),
            method: method_label(method),
            status: status_label(status),
        };
        self.requests.get_or_create(&labels).inc();
        self.durations.get_or_create(&RouteLabels { route }).observe(elapsed.as_secs_f64());
    }

    /// Counts a request as running until the returned value is dropped.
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
    /// Requests without a response, by upstream service.
    pub(crate) unanswered: LabelledCounter,
}

impl GatewayMetrics {
    pub(crate) fn new() -> Self {
        let mut registry = Registry::with_prefix("apelora");
        let http = HttpMetrics::new(&mut registry);
        let help = "Gateway requests that an upstream service did not answer";
        let unanswered = register(&mut registry, "gateway_unanswered", help);
        let unanswered = LabelledCounter::new(unanswered, "service", &["ironic", "apelora"]);
        Self { registry, http, unanswered }
    }

    /// Returns all metrics as text.
    pub(crate) fn text(&self) -> String {
        encode(&self.registry)
    }
}

/// The metrics of a server.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) http: HttpMetrics,
    pub(crate) rejections: LabelledCounter,
    pub(crate) auth_failures: LabelledCounter,
    /// Counts requests for which it was not possible to check the credentials.
    pub(crate) undecided: LabelledCounter,
    policy_reads: LabelledCounter,
    policy_in_force: Gauge,
    denials: Family<RouteLabels, Counter>,
    pub(crate) panics: Counter,
    pub(crate) machine_account_refusals: Counter,
    pub(crate) holds_without_flag: Gauge,
    entries: EntryGauges,
    cluster: ClusterGauges,
    /// Serializes scrapes, so that one does not update the gauges while another is encoding them.
    scrape_lock: Mutex<()>,
}

impl Metrics {
    pub(crate) fn new(store: Store) -> Self {
        let mut registry = Registry::with_prefix("apelora");
        let mut metrics = Self {
            http: HttpMetrics::new(&mut registry),
            rejections: LabelledCounter::new(
                register(&mut registry, "http_turned_away", "Requests rejected because the server was busy"),
                "why",
                &["queue_full", "queue_wait"],
            ),
            auth_failures: LabelledCounter::new(
                register(&mut registry, "auth_failures", "Requests without valid credentials"),
                "why",
                &["unauthorized", "malformed"],
            ),
            undecided: LabelledCounter::new(
                register(
                    &mut registry,
                    "auth_undecided",
                    "Requests whose sender Keystone could not identify",
                ),
                "why",
                &["keystone_unavailable", "keystone_own_credentials"],
            ),
            policy_reads: LabelledCounter::new(
                register(&mut registry, "policy_reads", "Reloads of changed policy files"),
                "outcome",
                &["swapped", "refused"],
            ),
            policy_in_force: register(
                &mut registry,
                "policy_in_force",
                "1 while the rules in force are those of the policy files, 0 after the files could not be used",
            ),
            denials: register(
                &mut registry,
                "denials",
                "Requests refused by policy or for lack of authority over an entry",
            ),
            panics: register(&mut registry, "http_panics", "Requests that failed with an internal error"),
            machine_account_refusals: register(
                &mut registry,
                "machine_accounts_refused",
                "Refused requests of the accounts in machine_accounts",
            ),
            holds_without_flag: register(
                &mut registry,
                "maintenance_holds_without_flag",
                "Nodes with an entry whose maintenance flag is cleared",
            ),
            entries: EntryGauges::new(&mut registry),
            cluster: ClusterGauges::new(&mut registry),
            scrape_lock: Mutex::new(()),
            registry,
        };
        metrics.policy_in_force.set(1);
        metrics.registry.register_collector(Box::new(StoreMetrics(store)));
        metrics
    }

    pub(crate) fn record_response(
        &self,
        route: Cow<'static, str>,
        method: &Method,
        status: StatusCode,
        elapsed: Duration,
    ) {
        self.http.record_response(route.clone(), method, status, elapsed);
        if status == StatusCode::FORBIDDEN {
            self.denials.get_or_create(&RouteLabels { route }).inc();
        } else if status == StatusCode::UNAUTHORIZED {
            self.auth_failures.inc("unauthorized");
        }
    }

    /// Counts a reload of changed policy files. `in_force` says whether the new rules were accepted.
    pub(crate) fn policy_reloaded(&self, in_force: bool) {
        self.policy_reads.inc(if in_force { "swapped" } else { "refused" });
        self.policy_in_force.set(i64::from(in_force));
    }

    /// Returns all metrics as text. If an argument is `None`, its gauges keep their previous values.
    pub(crate) async fn text(
        &self,
        counts: Option<Vec<EntryCount>>,
        cluster: Option<ClusterSnapshot>,
    ) -> String {
        let _guard = self.scrape_lock.lock().await;
        if let Some(counts) = counts {
            self.entries.set(counts);
        }
        if let Some(cluster) = cluster {
            self.cluster.set(&cluster);
        }
        encode(&self.registry)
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
        let retries = CounterFamily::default();
        for (reason, count) in [
            ("deadlock", deadlock),
            ("serialization", serialization),
            ("lock_wait", lock_wait),
            ("duplicate", duplicate),
            ("connection", connection),
        ] {
            retries.get_or_create(&[("why", reason)]).inc_by(count);
        }
        let mut family = |name: &str, help: &str, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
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

/// Returns the metric label for an HTTP method. Uncommon methods share one label, to bound cardinality.
fn method_label(method: &Method) -> &'static str {
    const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
    METHODS.into_iter().find(|name| *name == method.as_str()).unwrap_or("other")
}

fn status_label(status: StatusCode) -> &'static str {
    match status.as_u16() / 100 {
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ => "5xx",
    }
}
