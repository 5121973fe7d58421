//! A test harness: workers with a real database and the simulated cluster, on virtual time.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::{BootTime, Clock};
use apelora_lab::site::{Site, SitePlan};
use apelora_maintenance::{Authority, Scope, Stamp};
use apelora_status::document::StatusDocument;
use apelora_store::{AuditQuery, DatabaseUrl, OffConfirmation, OperatorWriteError, Store, StoreConfig};
use apelora_worker::secret::EnvironmentSecrets;
use apelora_worker::{Dependencies, IncusConfig, Notice, WorkerConfig, bind};
use serde_json::Value;
use tempfile::TempDir;
use time::macros::datetime;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use uuid::Uuid;

/// A boot-time clock that follows Tokio's clock.
struct VirtualClock(Instant);

impl Clock for VirtualClock {
    fn boot(&self) -> BootTime {
        BootTime::new(Duration::from_secs(5_000) + self.0.elapsed())
    }
}

/// A background task that advances Tokio's paused clock at a multiple of real time. It stops when dropped.
pub(crate) struct TimeLapse(Arc<AtomicU32>, JoinHandle<()>);

/// Lets the virtual time pass `factor` times as fast as real time.
pub(crate) fn time_lapse(factor: u32) -> TimeLapse {
    let shared = Arc::new(AtomicU32::new(factor));
    let factor = Arc::clone(&shared);
    let running = tokio::spawn(async move {
        loop {
            // Tokio does not advance the virtual time by itself while a blocking task runs.
            let began = std::time::Instant::now();
            tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(2))).await.unwrap();
            let real = began.elapsed().min(Duration::from_millis(10));
            tokio::time::advance(real * factor.load(Ordering::Relaxed)).await;
        }
    });
    TimeLapse(shared, running)
}

impl TimeLapse {
    pub(crate) fn set(&self, factor: u32) {
        self.0.store(factor, Ordering::Relaxed);
    }
}

impl Drop for TimeLapse {
    fn drop(&mut self) {
        self.1.abort();
    }
}

/// Collects all log lines.
#[derive(Clone)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Creates a writer for a test's thread-local subscriber.
    ///
    /// `tracing` caches for the whole process whether a log statement is enabled, so a test without a subscriber could
    /// disable it for the others. The global subscriber installed here logs nothing, but prevents that caching.
    pub(crate) fn new() -> Self {
        static INSTALLED: Once = Once::new();
        INSTALLED.call_once(|| {
            let subscriber = tracing_subscriber::registry().with(dynamic_filter_fn(|_, _| false));
            tracing::subscriber::set_global_default(subscriber).unwrap();
        });
        Self(Arc::default())
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Log {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

/// A simulated site and a database, shared by the workers of a test.
pub(crate) struct Harness {
    pub(crate) site: Site,
    pub(crate) store: Store,
    /// The BMC passwords.
    pub(crate) secrets: BTreeMap<String, String>,
    _folder: TempDir,
    clock: Arc<VirtualClock>,
}

/// A running worker.
pub(crate) struct TestWorker {
    pub(crate) url: String,
    pub(crate) notices: Vec<Notice>,
    receiver: mpsc::UnboundedReceiver<Notice>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

pub(crate) async fn sqlite(path: &Path) -> Store {
    let url = DatabaseUrl::parse(&format!("sqlite://{}", path.display())).unwrap();
    Store::connect(&StoreConfig::new(url)).await.unwrap()
}

pub(crate) fn new_id() -> Uuid {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    Uuid::from_u64_pair(u64::from(std::process::id()), NEXT.fetch_add(1, Ordering::Relaxed))
}

fn operator() -> Authority {
    Authority { scope: Some(Scope::System), user: "anna".into(), name: None, project: "ops".into() }
}

fn stamp() -> Stamp {
    Stamp::new(new_id(), new_id(), datetime!(2026-06-01 02:00:00), "server-1".into())
}

impl Harness {
    pub(crate) async fn start(configure: impl FnOnce(&mut SitePlan)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut plan = SitePlan::new(&["s1", "s2", "s3", "s4"], &folder.path().join("site"));
        plan.cluster.offline_threshold = Duration::from_secs(11);
        configure(&mut plan);
        let site = Site::start(plan).await.unwrap();
        let store = sqlite(&folder.path().join("apelora.db")).await;
        let secrets = site.secrets().clone();
        Self { site, store, secrets, _folder: folder, clock: Arc::new(VirtualClock(Instant::now())) }
    }

    pub(crate) fn config(&self) -> WorkerConfig {
        let mut config = WorkerConfig::new("worker-1");
        config.listen = SocketAddr::from(([127, 0, 0, 1], 0));
        config.incus = IncusConfig {
            urls: self.site.incus_urls(),
            client_cert: Some(self.site.client_cert()),
            client_key: Some(self.site.client_key()),
            server_cert: Some(self.site.server_cert()),
            ..IncusConfig::default()
        };
        config.bmc_map = Some(self.site.bmc_map());
        config
    }

    /// Changes the `members` of the BMC map.
    pub(crate) fn edit_map(&self, configure: impl FnOnce(&mut Value)) {
        let path = self.site.bmc_map();
        let mut map: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        configure(&mut map["members"]);
        std::fs::write(path, map.to_string()).unwrap();
    }

    /// Returns the latest status document.
    pub(crate) async fn latest_status(&self) -> Option<StatusDocument> {
        let row = self.store.leader_status().await.unwrap()?;
        Some(serde_json::from_str(row.document.text()).unwrap())
    }

    /// Waits until the status document meets a condition. Panics after ten minutes.
    pub(crate) async fn wait_for_status(
        &self,
        description: &str,
        predicate: impl Fn(&StatusDocument) -> bool,
    ) -> StatusDocument {
        let polling = async {
            loop {
                if let Some(status) = self.latest_status().await.filter(&predicate) {
                    return status;
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(600), polling)
            .await
            .unwrap_or_else(|_| panic!("never shown: {description}"))
    }

    /// Returns the outcome and the reason code of each audit row that matches `member` and `action`, oldest
    /// first.
    pub(crate) async fn audit_outcomes(&self, member: &str, action: &str) -> Vec<(String, String)> {
        let query = AuditQuery {
            limit: 1_000,
            member: Some(member.into()),
            action: Some(action.into()),
            ..AuditQuery::default()
        };
        let rows = self.store.audit(&query).await.unwrap();
        rows.into_iter().map(|row| (row.outcome.to_string(), row.reason_code.unwrap_or_default())).collect()
    }

    /// Counts the power-offs that reached a BMC, accepted or not.
    pub(crate) fn power_off_requests(&self) -> u32 {
        self.site
            .cluster()
            .members()
            .iter()
            .map(|member| self.site.bmc(member).unwrap().power_off_requests())
            .sum()
    }

    /// Simulates a person's confirmation that a member is off.
    pub(crate) async fn confirm_off(&self, member: &str) {
        let stored = self.store.stored_members().await.unwrap();
        let shown = stored.iter().find(|stored| stored.member.as_str() == member).unwrap().row.incarnation;
        let confirmation = OffConfirmation {
            member: member.into(),
            incarnation: shown,
            reason: "cables pulled".into(),
            although_it_reads_on: true,
            actor: operator(),
        };
        self.store.confirm_off(&confirmation, &stamp()).await.unwrap();
    }

    /// Simulates a person who marks a member's BMC as trusted again.
    pub(crate) async fn trust(&self, member: &str) -> Result<bool, OperatorWriteError> {
        self.store.trust_bmc(&member.into(), &operator(), "recabled", &stamp()).await
    }

    /// Returns the kind of the proof that a member is off, if there is one.
    pub(crate) async fn proof(&self, member: &str) -> Option<ProofKind> {
        let stored = self.store.stored_members().await.unwrap();
        let row = &stored.iter().find(|stored| stored.member.as_str() == member)?.row;
        row.valid_proof().map(|proof| proof.kind)
    }

    /// Starts a worker.
    pub(crate) async fn start_worker(&self, config: WorkerConfig) -> TestWorker {
        let (sender, receiver) = mpsc::unbounded_channel();
        let dependencies = Dependencies {
            store: self.store.clone(),
            clock: Arc::clone(&self.clock) as Arc<dyn Clock>,
            wall_clock: Arc::new(|| Duration::from_secs(1_800_000_000)),
            new_id: Arc::new(new_id),
            secrets: Arc::new(EnvironmentSecrets::new(self.secrets.clone())),
            notices: Some(sender),
        };
        let worker = bind(config, dependencies).await.unwrap();
        let url = worker.url();
        let (stop, stopped) = oneshot::channel::<()>();
        let task = tokio::spawn(worker.serve(async {
            let _ = stopped.await;
        }));
        TestWorker { url, notices: Vec::new(), receiver, stop, task }
    }
}

impl TestWorker {
    /// Waits until the worker emits a notice that matches `predicate`. Panics after ten minutes.
    pub(crate) async fn wait_for(
        &mut self,
        description: &str,
        predicate: impl Fn(&Notice) -> bool,
    ) -> Notice {
        let received = tokio::time::timeout(Duration::from_secs(600), async {
            loop {
                let notice = self.receiver.recv().await.expect("the worker is gone");
                self.notices.push(notice.clone());
                if predicate(&notice) {
                    return notice;
                }
            }
        });
        match received.await {
            Ok(notice) => notice,
            Err(_) => panic!("never told: {description}\n{}", self.notice_text()),
        }
    }

    /// Waits for a notice whose kind is `kind`.
    pub(crate) async fn wait_for_kind(&mut self, kind: &str) -> Notice {
        self.wait_for(kind, |notice| notice.kind() == kind).await
    }

    pub(crate) fn notice_text(&self) -> String {
        self.notices.iter().map(|notice| format!("{notice}\n")).collect()
    }

    /// Sends a `GET` request. Returns the status code and the body.
    pub(crate) async fn get(&self, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(self.url.trim_start_matches("http://")).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: worker\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        let status = answer.split(' ').nth(1).unwrap().parse().unwrap();
        let body = answer.split_once("\r\n\r\n").unwrap().1.to_owned();
        (status, body)
    }

    pub(crate) async fn stop(self) {
        let _ = self.stop.send(());
        self.task.await.unwrap();
    }
}
