//! A test harness: workers with fake dependencies, and helpers to inspect them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::proof::PowerState;
use apelora_fencing::stored_rows::{MemberRow, RecordStatus};
use apelora_fencing::write::{AuditAction, RecordOutcome};
use apelora_fencing::{Clock, MemberName};
use apelora_status::document;
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use uuid::Uuid;

use super::fakes::{FakeBmcs, FakeCluster, FakeDatabase, VirtualClock};
use crate::bmc_map::MapFile;
use crate::config::WorkerConfig;
use crate::hardware_health::HardwareHealth;
use crate::health::Health;
use crate::leadership::{self, WorkerContext};
use crate::metrics::Metrics;
use crate::notice::{Notice, NoticeSender};
use crate::storage_leases::LeaseSource;

pub(crate) const MEMBERS: [&str; 5] = ["s1", "s2", "s3", "s4", "s5"];

/// Fake external systems, shared by the workers of a test.
pub(crate) struct Harness {
    pub(crate) clock: Arc<VirtualClock>,
    pub(crate) database: Arc<FakeDatabase>,
    pub(crate) cluster: Arc<FakeCluster>,
    pub(crate) bmcs: Arc<FakeBmcs>,
    ids: Arc<AtomicU64>,
    folder: TempDir,
}

/// A running worker.
pub(crate) struct TestWorker {
    pub(crate) context: Arc<WorkerContext>,
    pub(crate) task: JoinHandle<()>,
    pub(crate) stop: watch::Sender<bool>,
    receiver: mpsc::UnboundedReceiver<Notice>,
    notices: Vec<Notice>,
}

impl Harness {
    pub(crate) fn new() -> Self {
        let clock = Arc::new(VirtualClock::new());
        let limits = WorkerConfig::new("w").limits;
        let harness = Self {
            database: Arc::new(FakeDatabase::new(Arc::clone(&clock), limits)),
            cluster: Arc::new(FakeCluster::new(&MEMBERS)),
            bmcs: Arc::new(FakeBmcs::new(&MEMBERS, Arc::clone(&clock))),
            ids: Arc::new(AtomicU64::new(1)),
            folder: tempfile::tempdir().unwrap(),
            clock,
        };
        harness.write_valid_map();
        harness
    }

    fn map_path(&self) -> PathBuf {
        self.folder.path().join("map.json")
    }

    pub(crate) fn write_map(&self, text: &str) {
        std::fs::write(self.map_path(), text).unwrap();
    }

    /// Writes a BMC map that names all members.
    pub(crate) fn write_valid_map(&self) {
        let entry = |m: &&str| format!(r#""{m}": {{"provider": "lima", "address": "apelora-{m}"}}"#);
        let entries: Vec<_> = MEMBERS.iter().map(entry).collect();
        self.write_map(&format!(r#"{{"members": {{{}}}}}"#, entries.join(", ")));
    }

    /// Creates the dependencies of a worker, and the receiver of its notices.
    pub(crate) fn context(
        &self,
        configure: impl FnOnce(&mut WorkerContext),
    ) -> (Arc<WorkerContext>, mpsc::UnboundedReceiver<Notice>) {
        let mut config = WorkerConfig::new("worker");
        config.providers.allow_lab = true;
        let (sender, receiver) = mpsc::unbounded_channel();
        let ids = Arc::clone(&self.ids);
        let mut context = WorkerContext {
            config,
            clock: Arc::clone(&self.clock) as Arc<dyn Clock>,
            wall_clock: Arc::new(|| Duration::from_secs(1_800_000_000)),
            new_id: Arc::new(move || Uuid::from_u128(u128::from(ids.fetch_add(1, Ordering::Relaxed)))),
            database: Box::new(Arc::clone(&self.database)),
            cluster: Box::new(Arc::clone(&self.cluster)),
            network: std::sync::Mutex::default(),
            bmcs: Box::new(Arc::clone(&self.bmcs)),
            bmc_map: MapFile::new(Some(self.map_path()), Vec::new()),
            hardware_health: HardwareHealth::default(),
            storage_leases: LeaseSource::None,
            notices: NoticeSender::new(Some(sender)),
            metrics: Metrics::new(),
            health: Health::default(),
        };
        configure(&mut context);
        (Arc::new(context), receiver)
    }

    /// Starts a worker.
    pub(crate) fn start(&self) -> TestWorker {
        self.start_with(|_| {})
    }

    /// Starts a worker after `configure` has modified its dependencies.
    pub(crate) fn start_with(&self, configure: impl FnOnce(&mut WorkerContext)) -> TestWorker {
        let (context, receiver) = self.context(configure);
        let (stop, stopped) = watch::channel(false);
        let task = tokio::spawn(leadership::run(Arc::clone(&context), stopped));
        TestWorker { context, task, stop, receiver, notices: Vec::new() }
    }

    /// Waits until a condition holds. Panics after `secs` seconds.
    pub(crate) async fn wait_until(&self, secs: u64, description: &str, predicate: impl Fn(&Self) -> bool) {
        for _ in 0..secs * 10 {
            if predicate(self) {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
        panic!("not within {secs} s: {description}");
    }

    /// Counts the members that are stored as Online.
    pub(crate) fn online_count(&self) -> usize {
        self.database.store.lock().unwrap().members.values().filter(|m| m.online).count()
    }

    /// Makes the cluster report a member as Offline.
    pub(crate) fn fail(&self, member: &str) {
        self.cluster.set(member, ListedStatus::Offline);
    }

    /// Switches a member on and reports it as Online.
    pub(crate) fn heal(&self, member: &str) {
        self.bmcs.power.lock().unwrap().insert(member.into(), PowerState::On);
        self.cluster.set(member, ListedStatus::Online);
    }

    /// Does what `apelora enable` or `disable` does.
    pub(crate) fn set_enabled(&self, enabled: bool) {
        self.database.store.lock().unwrap().enabled = Some(enabled);
    }

    pub(crate) fn power_off_count(&self) -> usize {
        self.bmcs.sends.lock().unwrap().len()
    }

    pub(crate) fn is_fenced(&self, member: &str) -> bool {
        let now = Duration::from_secs(0);
        let member: MemberName = member.into();
        self.database
            .store
            .lock()
            .unwrap()
            .read(now)
            .members
            .get(&member)
            .is_some_and(MemberRow::is_proven_off)
    }

    pub(crate) fn open_records(&self) -> usize {
        let store = self.database.store.lock().unwrap();
        store.records.iter().filter(|r| matches!(r.status, RecordStatus::Intent | RecordStatus::Sent)).count()
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.database.store.lock().unwrap().lease.epoch.0
    }

    /// Returns the latest status document.
    pub(crate) fn status(&self) -> document::StatusDocument {
        let statuses = self.database.statuses.lock().unwrap();
        serde_json::from_str(statuses.last().expect("nothing was published")).unwrap()
    }

    /// Counts the audit rows of `cluster.member.power_off` whose outcome is `outcome`.
    pub(crate) fn audit_count(&self, outcome: RecordOutcome) -> usize {
        let rows = self.database.audit.lock().unwrap();
        rows.iter().filter(|r| r.action == AuditAction::PowerOff && r.outcome == Some(outcome)).count()
    }
}

impl TestWorker {
    /// Returns all notices since the start.
    pub(crate) fn notices(&mut self) -> &[Notice] {
        while let Ok(notice) = self.receiver.try_recv() {
            self.notices.push(notice);
        }
        &self.notices
    }

    /// Returns the kinds of all notices since the start.
    pub(crate) fn notice_kinds(&mut self) -> Vec<&'static str> {
        self.notices().iter().map(Notice::kind).collect()
    }

    /// Returns the value of a metric.
    pub(crate) fn metric(&self, series: &str) -> u64 {
        let text = self.context.metrics.text();
        let line = text.lines().find(|l| l.strip_prefix(series).is_some_and(|rest| rest.starts_with(' ')));
        line.unwrap_or_else(|| panic!("no {series}")).rsplit(' ').next().unwrap().parse().unwrap()
    }

    /// Checks that the power-off counter of each outcome equals the number of its audit rows.
    pub(crate) fn assert_metrics_match(&self, harness: &Harness) {
        for outcome in [RecordOutcome::Success, RecordOutcome::Failed, RecordOutcome::Refused] {
            let series = format!("apelora_bmc_power_offs_total{{outcome=\"{}\"}}", outcome.as_str());
            assert_eq!(self.metric(&series), harness.audit_count(outcome) as u64, "{series}");
        }
    }

    /// Stops the worker abruptly, as if its process had been killed.
    pub(crate) async fn kill(self) {
        self.task.abort();
        let _ = self.task.await;
    }
}

/// Advances virtual time at a multiple of real time, until dropped. For tests with real sockets.
pub(crate) struct TimeLapse(Arc<AtomicU64>, JoinHandle<()>);

/// Lets the virtual time pass `factor` times as fast as real time.
pub(crate) fn time_lapse(factor: u64) -> TimeLapse {
    let shared = Arc::new(AtomicU64::new(factor));
    let factor = Arc::clone(&shared);
    let running = tokio::spawn(async move {
        loop {
            // Tokio does not advance the virtual time by itself while a blocking task runs.
            let began = std::time::Instant::now();
            tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(2))).await.unwrap();
            let factor = u32::try_from(factor.load(Ordering::Relaxed)).unwrap();
            // A request needs many turns of the runtime, so a busy machine must not make each turn cost much more.
            let step = began.elapsed().min(Duration::from_millis(10)) * factor;
            tokio::time::advance(step.min(Duration::from_millis(40))).await;
        }
    });
    TimeLapse(shared, running)
}

impl TimeLapse {
    pub(crate) fn set(&self, factor: u64) {
        self.0.store(factor, Ordering::Relaxed);
    }
}

impl Drop for TimeLapse {
    fn drop(&mut self) {
        self.1.abort();
    }
}

/// Waits in virtual time.
pub(crate) async fn wait_secs(secs: u64) {
    sleep(Duration::from_secs(secs)).await;
}
