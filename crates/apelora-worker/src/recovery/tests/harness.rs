//! A test harness: workers with the simulated Incus cluster, connected in memory.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use apelora_api::Condition;
use apelora_fencing::proof::PowerState;
use apelora_fencing::recovery::{RecoveryRow, RestartStep};
use apelora_fencing::{Clock, MemberName};
use apelora_http::{Cause, ClientIdentity, Dial, Dialed, Dialing, Endpoint};
use apelora_lab::https::TlsIdentity;
use apelora_lab::incus::{self, ClusterPlan, EventKind, InstancePlan, ReportedUptime};
use apelora_status::instance::InstanceStatus;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::task::AbortHandle;

use crate::cluster_trust::ClusterTrust;
use crate::config::{ClusterAccess, IncusConfig};
use crate::leadership::tests::harness::{Harness, MEMBERS, TestWorker, wait_secs};
use crate::leadership::{ClusterSource, IncusCluster};

/// The MAC address of the worker's host.
pub(super) const WORKER_MAC: &str = "10:66:6a:00:00:01";

/// Describes an instance of the project `default` that runs on `member`.
pub(super) fn plan(name: &str, member: &str) -> InstancePlan {
    InstancePlan::new("default", name, member)
}

/// A [`Harness`] whose workers connect to the Incus simulator of `apelora-lab`.
pub(super) struct RecoveryHarness {
    pub(super) harness: Harness,
    pub(super) cluster: Arc<incus::Cluster>,
    /// The pools that the settings of new workers name as shared.
    pub(super) shared_pools: Vec<String>,
    /// How long each new connection takes.
    pub(super) connect_time: Arc<Mutex<Duration>>,
    identity: Arc<ClientIdentity>,
    client: Vec<u8>,
    folder: TempDir,
}

impl RecoveryHarness {
    pub(super) async fn new(instances: &[InstancePlan]) -> Self {
        Self::with_plan(instances, |_| {}).await
    }

    pub(super) async fn with_plan(
        instances: &[InstancePlan],
        configure: impl FnOnce(&mut ClusterPlan),
    ) -> Self {
        let mut plan = ClusterPlan::new(&MEMBERS);
        plan.offline_threshold = Duration::from_secs(11);
        plan.instances = instances.to_vec();
        configure(&mut plan);
        let cluster = Arc::new(incus::Cluster::start(plan).await.unwrap());
        let client = TlsIdentity::client("apelora").unwrap();
        cluster.trust(client.der(), None);
        let folder = tempfile::tempdir().unwrap();
        let pinned = folder.path().join("cluster.crt");
        std::fs::write(&pinned, cluster.certificate_pem()).unwrap();
        let identity =
            ClientIdentity::from_pem(client.pem().as_bytes(), client.key_pem().as_bytes()).unwrap();
        let harness = Harness::new();
        let hook_cluster = Arc::clone(&cluster);
        *harness.bmcs.power_off_hook.lock().unwrap() =
            Some(Box::new(move |member: &MemberName| hook_cluster.lose_power(member.as_str()).unwrap()));
        Self {
            harness,
            cluster,
            shared_pools: Vec::new(),
            connect_time: Arc::default(),
            identity: Arc::new(identity),
            client: client.der().to_vec(),
            folder,
        }
    }

    pub(super) fn incus_config(&self) -> IncusConfig {
        IncusConfig {
            urls: self.cluster.urls().to_vec(),
            server_cert: Some(self.folder.path().join("cluster.crt")),
            daemon_folder: Some(self.folder.path().join("incus")),
            state_folder: Some(self.folder.path().join("state")),
            healing_off: true,
            shared_pools: self.shared_pools.clone(),
            ..IncusConfig::default()
        }
    }

    pub(super) fn endpoints(&self) -> Box<dyn ClusterSource> {
        self.first_endpoints(usize::MAX)
    }

    /// A connection to the cluster whose settings name only `count` members.
    pub(super) fn first_endpoints(&self, count: usize) -> Box<dyn ClusterSource> {
        let config = self.incus_config();
        let endpoint = |url: &String| apelora_incus::endpoint(url).unwrap();
        let endpoints = config.urls.iter().take(count).map(endpoint).collect();
        let access = ClusterAccess {
            endpoints,
            trust: ClusterTrust::load(&config).unwrap(),
            identity: Some(Arc::clone(&self.identity)),
        };
        let dial = Arc::new(MemoryDial(Arc::clone(&self.cluster), Arc::clone(&self.connect_time)));
        let cluster = IncusCluster::new(dial, &config, access, vec!["worker".into()]);
        Box::new(cluster.with_mac_addresses(vec![WORKER_MAC.to_owned()]))
    }

    /// Starts a worker.
    pub(super) fn start_worker(&self) -> TestWorker {
        self.harness.start_with(|context| context.cluster = self.endpoints())
    }

    /// Starts a worker and waits until it has stored the inventory.
    pub(super) async fn start_settled_worker(&self) -> TestWorker {
        let worker = self.start_worker();
        self.harness
            .wait_until(60, "the inventory", |harness| {
                harness.database.inventory.lock().unwrap().len() == MEMBERS.len()
            })
            .await;
        wait_secs(5).await;
        worker
    }

    /// Crashes a member and waits until it is proven off.
    pub(super) async fn fence(&self, member: &str) {
        self.cluster.crash(member).unwrap();
        self.harness.wait_until(120, "the proof", |harness| harness.is_fenced(member)).await;
    }

    /// Cuts a member's power and waits until it is proven off. Unlike a crash, that works if nothing can restart.
    pub(super) async fn cut_power(&self, member: &str) {
        self.harness.bmcs.power.lock().unwrap().insert(member.into(), PowerState::Off);
        self.cluster.lose_power(member).unwrap();
        self.harness.wait_until(120, "the proof", |harness| harness.is_fenced(member)).await;
    }

    /// Simulates a person's confirmation that a member is off.
    pub(super) fn confirm_off(&self, member: &str) {
        let mut store = self.harness.database.store.lock().unwrap();
        let now = self.harness.clock.boot().since_boot();
        let incarnation = store.read(now).members[&member.into()].incarnation;
        store.confirm_off(now, &member.into(), incarnation, true).unwrap();
    }

    /// Restricts the worker's certificate to the Incus projects in `projects`.
    pub(super) fn restrict(&self, projects: &[&str]) {
        self.cluster.trust(&self.client, Some(projects));
    }

    /// Switches a member on, so that it begins to boot.
    pub(super) fn heal(&self, member: &str) {
        self.harness.bmcs.power.lock().unwrap().insert(member.into(), PowerState::On);
        self.cluster.heal(member).unwrap();
    }

    /// Switches a member on, and makes it report an uptime that shows no boot.
    pub(super) fn heal_without_sign_of_boot(&self, member: &str) {
        self.cluster.set_reported_uptime(member, ReportedUptime::Fixed(Duration::from_secs(86_400))).unwrap();
        self.heal(member);
    }

    /// Returns all stored restarts.
    pub(super) fn rows(&self) -> Vec<RecoveryRow> {
        self.harness.database.restarts.lock().unwrap().clone()
    }

    /// Returns the latest stored restart of an instance.
    pub(super) fn row(&self, project: &str, name: &str) -> RecoveryRow {
        let rows = self.rows();
        let row =
            rows.iter().rev().find(|row| (row.project.as_str(), row.instance.as_str()) == (project, name));
        row.unwrap_or_else(|| panic!("{project}/{name} in {rows:?}")).clone()
    }

    pub(super) async fn wait_ended(&self, secs: u64, count: usize) {
        let has_ended = |harness: &Harness| {
            let rows = harness.database.restarts.lock().unwrap();
            rows.iter().filter(|row| row.step.is_final()).count() >= count
        };
        for _ in 0..secs * 10 {
            if has_ended(&self.harness) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("not ended within {secs} s: {:?}", self.rows());
    }

    /// Returns the members on which an instance really runs.
    pub(super) fn running_on(&self, project: &str, name: &str) -> Vec<String> {
        self.cluster.running_on(project, name)
    }

    /// Returns how many times an instance was moved and how many times it was started.
    pub(super) fn move_and_start_counts(&self, project: &str, name: &str) -> (usize, usize) {
        let (mut moved, mut started) = (0, 0);
        for event in self.cluster.events() {
            match event.kind {
                EventKind::Moved { instance, .. }
                    if (instance.project.as_str(), instance.name.as_str()) == (project, name) =>
                {
                    moved += 1;
                }
                EventKind::Started { instance, .. }
                    if (instance.project.as_str(), instance.name.as_str()) == (project, name) =>
                {
                    started += 1;
                }
                _ => {}
            }
        }
        (moved, started)
    }

    /// Checks that no instance ever ran on two members at once.
    pub(super) fn assert_never_twice(&self) {
        assert_eq!(self.cluster.ran_twice(), []);
    }

    /// Returns a member's condition in the status document.
    pub(super) fn condition(&self, member: &str) -> Condition {
        let members = self.harness.status().members;
        let status = members.into_iter().find(|status| status.member.as_str() == member).unwrap();
        Condition::new(&status.member, &status.condition, &status.instances)
    }

    /// Returns an instance's entry in the status document.
    pub(super) fn instance_status(&self, member: &str, project: &str, name: &str) -> InstanceStatus {
        let status = self.harness.status();
        let member_status = status.members.iter().find(|m| m.member.as_str() == member).unwrap();
        let found =
            member_status.instances.iter().find(|i| (i.project.as_str(), i.name.as_str()) == (project, name));
        found.unwrap_or_else(|| panic!("{project}/{name} in {:?}", member_status.instances)).clone()
    }

    /// Checks that an instance was restarted on another member.
    pub(super) fn assert_restarted(&self, project: &str, name: &str, from: &str) {
        let row = self.row(project, name);
        assert_eq!((row.step, row.start), (RestartStep::Done, true), "{row:?}");
        let target = row.target.unwrap().as_str().to_owned();
        assert_ne!(target, from);
        assert_eq!(self.running_on(project, name), [target], "{project}/{name}");
        self.assert_never_twice();
    }
}

/// Opens in-memory connections to the members of the simulated cluster, each after a delay.
struct MemoryDial(Arc<incus::Cluster>, Arc<Mutex<Duration>>);

impl Dial for MemoryDial {
    fn dial<'a>(&'a self, endpoint: &'a Endpoint, _deadline: tokio::time::Instant) -> Dialing<'a> {
        let url = format!("https://{}", endpoint.to_string().trim_start_matches("https://"));
        let index = self.0.urls().iter().position(|known| *known == url).unwrap_or_else(|| panic!("{url}"));
        let (cluster, member) = (Arc::clone(&self.0), self.0.members()[index].clone());
        if cluster.refuses_connections(&member).unwrap() {
            let refused = Cause::Connect { to: url, error: io::ErrorKind::ConnectionRefused.into() };
            return Box::pin(async move { Err(refused) });
        }
        let (near, far) = duplex(1 << 16);
        let serving = tokio::spawn(async move { drop(cluster.serve(&member, far).await) });
        let io = Box::new(MemoryStream(near, serving.abort_handle()));
        let delay = *self.1.lock().unwrap();
        Box::pin(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            Ok(Dialed { io, peer: None })
        })
    }
}

/// An in-memory connection. Dropping it also aborts the task on the member's side.
struct MemoryStream(DuplexStream, AbortHandle);

impl Drop for MemoryStream {
    fn drop(&mut self) {
        self.1.abort();
    }
}

impl AsyncRead for MemoryStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for MemoryStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
