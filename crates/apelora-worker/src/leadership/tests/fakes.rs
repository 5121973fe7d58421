//! Fakes of the external systems: database, cluster, BMCs, and a clock on virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::cluster_view::{
    ClusterView, Healing, HeartbeatTime, LastHeartbeat, ListedMember, ListedStatus, MemberReport,
    NewConnection, SecondView, ViewError,
};
use apelora_fencing::identity::RawIdentity;
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof::{
    PermitRequest, PowerState, Reading, Reported, SendAnswer, SendPermit, SendReport,
};
use apelora_fencing::recovery::{RecoveryRow, StoredRestart};
use apelora_fencing::restart_plan::Instance;
use apelora_fencing::stored_rows::StoredState;
use apelora_fencing::write::{AuditRow, CommitError, Committed, Write};
use apelora_fencing::{BootTime, Clock, Epoch, HolderId, Limits, MemberName, ReasonCode, Ticket};
use apelora_incus::Client;
use apelora_leader::event::{BmcError, Target};
use apelora_leader::recovery::{ListedInstance, Listing, RestartKey};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::cluster_view::ClusterReading;
use crate::leadership::bmc::{BmcConnector, BmcSession};
use crate::leadership::cluster::ClusterSource;
use crate::leadership::database::{AuditedWrite, DatabaseReader, LeaderLease, ReadFuture, WriteFuture};
use crate::leadership::member_reports::ReportRequest;

/// A simulated boot-time clock. It shows tokio's virtual time plus the duration of all simulated suspends.
pub(crate) struct VirtualClock {
    start: Instant,
    suspended_ms: AtomicU64,
}

impl VirtualClock {
    pub(crate) fn new() -> Self {
        Self { start: Instant::now(), suspended_ms: AtomicU64::new(0) }
    }

    /// Simulates a system suspend: advances this clock, but not tokio's timers.
    pub(crate) fn suspend(&self, secs: u64) {
        self.suspended_ms.fetch_add(secs * 1_000, Ordering::Relaxed);
    }
}

impl Clock for VirtualClock {
    fn boot(&self) -> BootTime {
        let suspended = Duration::from_millis(self.suspended_ms.load(Ordering::Relaxed));
        BootTime::new(Duration::from_secs(1_000) + self.start.elapsed() + suspended)
    }
}

/// The faults that a test injects into the fake database.
#[derive(Clone, Debug, Default)]
pub(crate) struct DatabaseFaults {
    /// Delay of every answer.
    pub(crate) delay: Duration,
    /// If true, the database refuses all connections.
    pub(crate) is_down: bool,
    /// How many of the next writes to power-off records will be committed but lose their response.
    pub(crate) lose_answers: u32,
    /// How many of the next writes to fence records will hang before the commit.
    pub(crate) hang_writes: u32,
    /// If true, the task that stores a permit panics right after the commit.
    pub(crate) panic_at_permit: bool,
}

/// A database in memory.
pub(crate) struct FakeDatabase {
    pub(crate) store: Mutex<MemoryStore>,
    pub(crate) faults: Mutex<DatabaseFaults>,
    /// All committed audit rows.
    pub(crate) audit: Mutex<Vec<AuditRow>>,
    pub(crate) statuses: Mutex<Vec<String>>,
    pub(crate) inventory: Mutex<BTreeMap<MemberName, Vec<Instance>>>,
    pub(crate) restarts: Mutex<Vec<RecoveryRow>>,
    /// When each restart was last stored, and when it was first stored as moved.
    restart_times: Mutex<BTreeMap<RestartKey, (Duration, Option<Duration>)>>,
    /// Every version of a restart row, in the order of writing.
    pub(crate) restart_log: Mutex<Vec<RecoveryRow>>,
    pub(crate) in_maintenance: Mutex<BTreeSet<MemberName>>,
    /// The members that the leader last wanted nodes for. Such a request never ends if `hang_nodes` is set.
    pub(crate) node_requests: Mutex<BTreeSet<MemberName>>,
    pub(crate) hang_nodes: Mutex<bool>,
    pub(crate) renewals: AtomicU64,
    /// How many seconds the database's clock is ahead of the test's clock.
    pub(crate) ahead_secs: AtomicU64,
    clock: Arc<VirtualClock>,
    limits: Limits,
}

impl FakeDatabase {
    pub(crate) fn new(clock: Arc<VirtualClock>, limits: Limits) -> Self {
        Self {
            store: Mutex::new(MemoryStore::new(&limits)),
            faults: Mutex::default(),
            audit: Mutex::default(),
            statuses: Mutex::default(),
            inventory: Mutex::default(),
            restarts: Mutex::default(),
            restart_times: Mutex::default(),
            restart_log: Mutex::default(),
            in_maintenance: Mutex::default(),
            node_requests: Mutex::default(),
            hang_nodes: Mutex::default(),
            renewals: AtomicU64::new(0),
            ahead_secs: AtomicU64::new(0),
            clock,
            limits,
        }
    }

    fn now(&self) -> Duration {
        self.clock.boot().since_boot() + Duration::from_secs(self.ahead_secs.load(Ordering::Relaxed))
    }

    async fn answer(&self) -> Result<(), String> {
        let DatabaseFaults { delay, is_down, .. } = self.faults.lock().unwrap().clone();
        sleep(delay.max(Duration::from_millis(2))).await;
        if is_down { Err("connection refused".into()) } else { Ok(()) }
    }

    async fn answer_write(&self) -> Result<(), CommitError> {
        self.answer().await.map_err(|_| CommitError::Unavailable)
    }

    fn deadline(&self, before: BootTime) -> BootTime {
        before + (self.limits.lease_ttl - self.limits.lease_margin)
    }
}

impl DatabaseReader for Arc<FakeDatabase> {
    fn campaign(
        &self,
        holder: HolderId,
        clock: Arc<dyn Clock>,
    ) -> ReadFuture<'_, Option<Arc<dyn LeaderLease>>> {
        async move {
            let before = clock.boot();
            self.answer().await?;
            let epoch = self.store.lock().unwrap().campaign(self.now(), holder);
            let (database, deadline) = (Self::clone(self), Mutex::new(self.deadline(before)));
            let lease =
                |epoch| Arc::new(FakeLease { database, epoch, holder, deadline }) as Arc<dyn LeaderLease>;
            Ok(epoch.map(lease))
        }
        .boxed()
    }

    fn lease_left<'a>(&'a self, _: &'a dyn Clock) -> ReadFuture<'a, Duration> {
        async move {
            self.answer().await?;
            Ok(self.store.lock().unwrap().lease.expires_at.saturating_sub(self.now()))
        }
        .boxed()
    }

    fn enabled(&self) -> ReadFuture<'_, Option<bool>> {
        async move { Ok(self.store.lock().unwrap().enabled) }.boxed()
    }

    fn site(&self) -> ReadFuture<'_, apelora_store::DatabaseSite> {
        async move { Ok(apelora_store::DatabaseSite { host: None, copies: 1, is_donor: false }) }.boxed()
    }

    fn galera_component(&self) -> ReadFuture<'_, Option<apelora_store::GaleraComponent>> {
        async move { Ok(None) }.boxed()
    }

    fn report<'a>(
        &'a self,
        _: HolderId,
        _: Option<&'a apelora_status::worker_report::WorkerReport>,
    ) -> ReadFuture<'a, ()> {
        async move { Ok(()) }.boxed()
    }

    fn persisted(&self) -> ReadFuture<'_, StoredState> {
        async move {
            self.answer().await?;
            Ok(self.store.lock().unwrap().read(self.now()))
        }
        .boxed()
    }

    fn restarts(&self) -> ReadFuture<'_, Vec<StoredRestart>> {
        async move {
            self.answer().await?;
            let times = self.restart_times.lock().unwrap();
            let stored = |row: &RecoveryRow| {
                let (saved_at, moved_at) = times.get(&row.into()).copied().unwrap_or_default();
                StoredRestart {
                    row: row.clone(),
                    age: self.now() - saved_at,
                    moved_age: moved_at.map(|at| self.now() - at),
                }
            };
            Ok(self.restarts.lock().unwrap().iter().map(stored).collect())
        }
        .boxed()
    }

    fn inventory(&self) -> ReadFuture<'_, Vec<Instance>> {
        async move {
            self.answer().await?;
            Ok(self.inventory.lock().unwrap().values().flatten().cloned().collect())
        }
        .boxed()
    }

    fn in_maintenance<'a>(
        &'a self,
        members: &'a BTreeSet<MemberName>,
    ) -> ReadFuture<'a, BTreeSet<MemberName>> {
        async move {
            self.answer().await?;
            Ok(self.in_maintenance.lock().unwrap().intersection(members).cloned().collect())
        }
        .boxed()
    }
}

/// The leader lease in a [`FakeDatabase`].
struct FakeLease {
    database: Arc<FakeDatabase>,
    epoch: Epoch,
    holder: HolderId,
    deadline: Mutex<BootTime>,
}

impl LeaderLease for FakeLease {
    fn epoch(&self) -> Epoch {
        self.epoch
    }

    fn deadline(&self) -> BootTime {
        *self.deadline.lock().unwrap()
    }

    fn commit(&self, write: Write) -> BoxFuture<'_, AuditedWrite<Committed>> {
        async move {
            let database = &self.database;
            let hangs = {
                let mut faults = database.faults.lock().unwrap();
                let hangs = faults.hang_writes > 0 && write.record().is_some();
                faults.hang_writes -= u32::from(hangs);
                hangs
            };
            if hangs {
                std::future::pending::<()>().await;
            }
            if let Err(failure) = database.answer_write().await {
                return (Err(failure), Vec::new());
            }
            let leader = (self.epoch, self.holder);
            let (result, rows) = database.store.lock().unwrap().commit(database.now(), leader, &write);
            database.audit.lock().unwrap().extend(rows.iter().cloned());
            let mut faults = database.faults.lock().unwrap();
            if write.record().is_some() && !matches!(write, Write::ReadBack(_)) && faults.lose_answers > 0 {
                faults.lose_answers -= 1;
                return (Err(CommitError::Unknown), Vec::new());
            }
            (result, rows)
        }
        .boxed()
    }

    fn permit(&self, request: PermitRequest) -> BoxFuture<'_, AuditedWrite<SendPermit>> {
        async move {
            let (result, rows) = self.commit(Write::Permit(request.clone())).await;
            assert!(!self.database.faults.lock().unwrap().panic_at_permit, "requested by the test");
            #[expect(clippy::disallowed_methods, reason = "this is the leader of these tests")]
            let permit = result.map(|_| request.committed());
            (permit, rows)
        }
        .boxed()
    }

    fn renew(&self) -> BoxFuture<'_, Result<BootTime, CommitError>> {
        async move {
            let before = self.database.clock.boot();
            self.database.answer_write().await?;
            self.database.store.lock().unwrap().renew(self.database.now(), self.epoch, self.holder)?;
            self.database.renewals.fetch_add(1, Ordering::Relaxed);
            let deadline = self.database.deadline(before);
            *self.deadline.lock().unwrap() = deadline;
            Ok(deadline)
        }
        .boxed()
    }

    fn publish<'a>(&'a self, status: &'a str, _: Option<apelora_store::TimedSample<'a>>) -> WriteFuture<'a> {
        async move {
            self.database.answer_write().await?;
            self.database.statuses.lock().unwrap().push(status.to_owned());
            Ok(())
        }
        .boxed()
    }

    fn save_inventory<'a>(&'a self, members: &'a BTreeMap<MemberName, Vec<Instance>>) -> WriteFuture<'a> {
        async move {
            self.database.answer_write().await?;
            self.database.inventory.lock().unwrap().extend(members.clone());
            Ok(())
        }
        .boxed()
    }

    fn save_restart<'a>(&'a self, row: &'a RecoveryRow) -> WriteFuture<'a> {
        async move {
            self.database.answer_write().await?;
            let lease = self.database.store.lock().unwrap().lease;
            if (lease.epoch, lease.holder) != (self.epoch, Some(self.holder)) {
                return Err(CommitError::Deposed);
            }
            if !row.may_be_stored(self.database.store.lock().unwrap().enabled) {
                return Err(CommitError::Refused(ReasonCode::DryRun));
            }
            self.database.restart_log.lock().unwrap().push(row.clone());
            let (now, mut times) = (self.database.now(), self.database.restart_times.lock().unwrap());
            let times = times.entry(row.into()).or_default();
            *times = (now, row.moved.then(|| times.1.unwrap_or(now)));
            let mut rows = self.database.restarts.lock().unwrap();
            let key = |row: &RecoveryRow| {
                (row.member.clone(), row.incarnation, row.project.clone(), row.instance.clone())
            };
            match rows.iter_mut().find(|stored| key(stored) == key(row)) {
                Some(stored) => *stored = row.clone(),
                None => rows.push(row.clone()),
            }
            Ok(())
        }
        .boxed()
    }

    fn ensure_nodes<'a>(
        &'a self,
        members: &'a BTreeSet<MemberName>,
    ) -> BoxFuture<'a, Result<Vec<apelora_store::CreatedNode>, CommitError>> {
        async move {
            self.database.node_requests.lock().unwrap().clone_from(members);
            if *self.database.hang_nodes.lock().unwrap() {
                std::future::pending::<()>().await;
            }
            Ok(Vec::new())
        }
        .boxed()
    }

    fn resign(&self) -> BoxFuture<'_, ()> {
        async move {
            if self.database.answer().await.is_ok() {
                let mut store = self.database.store.lock().unwrap();
                if store.lease.epoch == self.epoch && store.lease.holder == Some(self.holder) {
                    store.lease.expires_at = self.database.now().saturating_sub(Duration::from_millis(1));
                }
            }
        }
        .boxed()
    }
}

/// A cluster whose member list the test sets.
pub(crate) struct FakeCluster {
    pub(crate) members: Mutex<BTreeMap<MemberName, ListedStatus>>,
    /// The simulated last heartbeat of each member that is down.
    ///
    /// Each tuple contains a fake heartbeat timestamp and the time when the member was first listed as down.
    /// The fake timestamp increases by one with each outage.
    heartbeats: Mutex<BTreeMap<MemberName, (i64, Option<BootTime>)>>,
    /// If true, no endpoint answers.
    pub(crate) hangs: Mutex<bool>,
    /// If true, listing the instances fails.
    pub(crate) listing_fails: Mutex<bool>,
    /// Overrides one member's status in the second member list only, so that the two lists disagree.
    pub(crate) second_view_override: Mutex<Option<(MemberName, ListedStatus)>>,
    /// The member that the worker runs on.
    pub(crate) own_host: Mutex<Option<MemberName>>,
    /// Number of times that the member list was read.
    pub(crate) reads: AtomicU64,
}

impl FakeCluster {
    pub(crate) fn new(members: &[&str]) -> Self {
        Self {
            members: Mutex::new(members.iter().map(|m| ((*m).into(), ListedStatus::Online)).collect()),
            heartbeats: Mutex::default(),
            hangs: Mutex::new(false),
            listing_fails: Mutex::new(false),
            second_view_override: Mutex::new(None),
            own_host: Mutex::new(None),
            reads: AtomicU64::new(0),
        }
    }

    pub(crate) fn set(&self, member: &str, status: ListedStatus) {
        let is_down = !status.is_alive();
        let before = self.members.lock().unwrap().insert(member.into(), status);
        if is_down && before.is_none_or(|before| before.is_alive()) {
            let mut heartbeats = self.heartbeats.lock().unwrap();
            let last = heartbeats.entry(member.into()).or_default();
            *last = (last.0 + 1, None);
        }
    }

    fn reading(&self, now: BootTime) -> ClusterReading {
        let members = self.members.lock().unwrap().clone();
        let online: Vec<_> =
            members.iter().filter(|(_, s)| **s == ListedStatus::Online).map(|(m, _)| m.clone()).collect();
        let heartbeat = |member: &MemberName| {
            let mut heartbeats = self.heartbeats.lock().unwrap();
            let (at, listed) = heartbeats.get_mut(member)?;
            let ago = Duration::from_secs(30) + now.since(*listed.get_or_insert(now));
            Some(LastHeartbeat { at: HeartbeatTime(*at), age: ago })
        };
        let listed = |(name, status): (MemberName, ListedStatus)| ListedMember {
            heartbeat: heartbeat(&name).filter(|_| status == ListedStatus::Offline),
            ..ListedMember::new(name, status)
        };
        let listed: Vec<_> = members.into_iter().map(listed).collect();
        let view = |responder: &MemberName, listed: Vec<ListedMember>| {
            ClusterView::new(now, responder.clone(), online.first().cloned(), listed)
        };
        let Some(first) = online.first() else {
            return ClusterReading::unreadable(ViewError::Unreadable("nobody is there".into()));
        };
        let mut by_second = listed.clone();
        if let Some((member, status)) = self.second_view_override.lock().unwrap().clone() {
            by_second.iter_mut().filter(|l| l.name == member).for_each(|l| l.status = status.clone());
        }
        let second = online.get(1).and_then(|m| view(m, by_second).ok());
        let second = second.map_or(SecondView::Missing, SecondView::Available);
        let own_host = self.own_host.lock().unwrap().clone();
        ClusterReading {
            view: view(first, listed),
            second,
            healing: Healing::Off,
            shutdown_timeout: None,
            cluster: None,
            former_ids: Vec::new(),
            connection: NewConnection::Works,
            product: None,
            own_host,
        }
    }
}

impl ClusterSource for Arc<FakeCluster> {
    fn read<'a>(&'a self, clock: &'a Arc<dyn Clock>) -> BoxFuture<'a, ClusterReading> {
        async move {
            let now = clock.boot();
            self.reads.fetch_add(1, Ordering::Relaxed);
            if *self.hangs.lock().unwrap() {
                std::future::pending::<()>().await;
            }
            sleep(Duration::from_millis(20)).await;
            self.reading(now)
        }
        .boxed()
    }

    fn instances(&self, _deadline: Instant) -> BoxFuture<'_, Result<Listing, String>> {
        async move {
            sleep(Duration::from_millis(50)).await;
            if *self.listing_fails.lock().unwrap() {
                return Err("the answer is too large".into());
            }
            Ok(Listing::default())
        }
        .boxed()
    }

    fn describe<'a>(&'a self, _instance: &'a apelora_incus::Instance) -> BoxFuture<'a, ListedInstance> {
        unreachable!("this cluster has no client that could return an instance")
    }

    fn member_reports<'a>(
        &'a self,
        _clock: &'a Arc<dyn Clock>,
        _view: &'a ClusterView,
        _request: &'a ReportRequest,
    ) -> BoxFuture<'a, BTreeMap<MemberName, MemberReport>> {
        async move { BTreeMap::new() }.boxed()
    }

    fn clear_member_reports(&self) {}

    fn answers<'a>(&'a self, _member: &'a MemberName) -> BoxFuture<'a, bool> {
        async move { false }.boxed()
    }

    fn client(&self) -> Option<Client> {
        None
    }
}

/// A fault of one BMC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FakeBmcFault {
    #[default]
    None,
    HangsAtOpen,
    HangsAtRead,
    HangsAtSend,
    Refuses,
}

/// Called when a server is switched off.
pub(crate) type PowerOffHook = Box<dyn Fn(&MemberName) + Send>;

/// The servers' BMCs.
pub(crate) struct FakeBmcs {
    pub(crate) power: Mutex<BTreeMap<MemberName, PowerState>>,
    pub(crate) faults: Mutex<BTreeMap<MemberName, FakeBmcFault>>,
    /// Every power-off that was sent, and when.
    pub(crate) sends: Mutex<Vec<(BootTime, MemberName)>>,
    pub(crate) power_off_hook: Mutex<Option<PowerOffHook>>,
    clock: Arc<VirtualClock>,
}

impl FakeBmcs {
    pub(crate) fn new(members: &[&str], clock: Arc<VirtualClock>) -> Self {
        Self {
            power: Mutex::new(members.iter().map(|m| ((*m).into(), PowerState::On)).collect()),
            faults: Mutex::default(),
            sends: Mutex::default(),
            power_off_hook: Mutex::default(),
            clock,
        }
    }

    fn fault(&self, member: &MemberName) -> FakeBmcFault {
        self.faults.lock().unwrap().get(member).copied().unwrap_or_default()
    }

    /// Waits for the BMC's simulated response time, or forever if its current fault equals `hangs`.
    async fn answer(&self, member: &MemberName, hangs: FakeBmcFault) {
        if self.fault(member) == hangs {
            std::future::pending::<()>().await;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

impl BmcConnector for Arc<FakeBmcs> {
    fn open<'a>(
        &'a self,
        ticket: Ticket,
        target: &'a Target,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<Box<dyn BmcSession>, BmcError>> {
        async move {
            self.answer(&target.member, FakeBmcFault::HangsAtOpen).await;
            if self.fault(&target.member) == FakeBmcFault::Refuses {
                let detail = "connection refused".into();
                return Err(BmcError { reason: ReasonCode::BmcUnreachable, transient: true, detail });
            }
            let session = FakeSession { bmcs: Self::clone(self), ticket, target: target.clone() };
            Ok(Box::new(session) as Box<dyn BmcSession>)
        }
        .boxed()
    }
}

/// A session with one of the [`FakeBmcs`].
struct FakeSession {
    bmcs: Arc<FakeBmcs>,
    ticket: Ticket,
    target: Target,
}

impl BmcSession for FakeSession {
    fn read(&mut self, _deadline: Instant) -> BoxFuture<'_, Result<Reported, BmcError>> {
        async move {
            let member = &self.target.member;
            self.bmcs.answer(member, FakeBmcFault::HangsAtRead).await;
            let power = self.bmcs.power.lock().unwrap()[member];
            let identity = RawIdentity::LabName(format!("apelora-{member}"));
            Ok(Reported { identity, power, is_tentative: false, obstacle: None, detail: String::new() })
        }
        .boxed()
    }

    fn power_off<'a>(
        &'a mut self,
        permit: &'a SendPermit,
        reading: &'a Reading,
        clock: &'a dyn Clock,
        _deadline: Instant,
    ) -> BoxFuture<'a, SendReport> {
        async move {
            let began = clock.boot();
            let member = &self.target.member;
            assert_eq!(reading.session(), self.ticket, "a reading of another session");
            assert_eq!(permit.map(), Some(self.target.map), "a permit for another map");
            if !permit.allows(began) {
                let answer = SendAnswer::NotSent(ReasonCode::PermitExpired);
                return SendReport { began, ended: began, answer, retry_after: None, detail: String::new() };
            }
            self.bmcs.sends.lock().unwrap().push((self.bmcs.clock.boot(), member.clone()));
            self.bmcs.answer(member, FakeBmcFault::HangsAtSend).await;
            self.bmcs.power.lock().unwrap().insert(member.clone(), PowerState::Off);
            if let Some(hook) = &*self.bmcs.power_off_hook.lock().unwrap() {
                hook(member);
            }
            SendReport {
                began,
                ended: clock.boot(),
                answer: SendAnswer::Accepted,
                retry_after: None,
                detail: String::new(),
            }
        }
        .boxed()
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }
}
