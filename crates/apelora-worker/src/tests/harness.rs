//! Runs the supervisor with real BMC providers until one member is switched off.
//!
//! The cluster has three members, of which `s1` goes Offline. The simulated clock stands still during BMC
//! requests. Between them it skips to the next wake-up, so a scenario of several minutes takes milliseconds.
//! [`fence_in_virtual_time`] follows tokio's paused clock instead, so that BMCs can be slow.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use apelora_fencing::bmc_map::{BmcMap, MapState};
use apelora_fencing::cluster_view::MemberReport;
use apelora_fencing::cluster_view::{
    ClusterView, Healing, ListedMember, ListedStatus, NewConnection, SecondView,
};
use apelora_fencing::decision_input::BmcPause;
use apelora_fencing::identity::{ByteOrder, MappedIdentity, OwnUuid, RawIdentity};
use apelora_fencing::ids::HolderId;
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof::{PowerState, Reported, SendPermit, SendReport};
use apelora_fencing::write::{FinalRecord, RecordOutcome};
use apelora_fencing::{BootTime, Clock, Limits, MemberName, ReasonCode, RecordId, Ticket, Write};
use apelora_leader::event::{EffectOutcome, Pass, ReadDone};
use apelora_leader::supervisor::{Leadership, SupervisorSettings};
use apelora_leader::{Effect, Event, Supervisor};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use crate::Providers;
use crate::provider::ProviderSession;

const VICTIM: &str = "s1";

/// Number of initial passes in which all members are Online.
const ONLINE_PASSES: u32 = 3;
/// How many passes after the end of the grace period the test provides the BMC map.
///
/// Providing the map this late ensures that only the power-off opens a BMC session.
const SPARE_PASSES: u32 = 3;

/// A [`Clock`] whose time the test sets manually, unless it has followed tokio's clock since some instant.
#[derive(Default)]
pub(super) struct ManualClock(AtomicU64, Option<Instant>);

impl ManualClock {
    pub(super) fn set(&self, to: BootTime) {
        self.0.store(u64::try_from(to.since_boot().as_nanos()).unwrap(), Ordering::SeqCst);
    }

    pub(super) fn advance(&self, duration: Duration) {
        self.set(self.boot() + duration);
    }
}

impl Clock for ManualClock {
    fn boot(&self) -> BootTime {
        let set = Duration::from_nanos(self.0.load(Ordering::SeqCst));
        BootTime::new(self.1.map_or(set, |zero| zero.elapsed()))
    }
}

/// Result of a power-off.
pub(super) struct PowerOffResult {
    pub(super) record: FinalRecord,
    pub(super) sends: Vec<SendReport>,
    /// The pause before the member's BMC is used again.
    pub(super) pause: Option<BmcPause>,
}

/// Returns the outcome of a power-off, its reason, and whether the request was sent.
pub(super) fn outcome_of(end: &PowerOffResult) -> (RecordOutcome, ReasonCode, bool) {
    (end.record.outcome, end.record.reason, end.record.sent)
}

/// An event during a power-off, to which a test may react.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PowerOffEvent {
    /// A power-off was sent.
    Sent,
    /// Opening a BMC session or reading the BMC failed.
    BmcFailed,
}

/// A request to a BMC in flight. It has the session, and gives it back.
type Request<'a> = LocalBoxFuture<'a, (Ticket, Option<ProviderSession>, EffectOutcome)>;

struct PowerOffRun<'a> {
    /// If `None`, no BMC is contacted and every session reads On.
    providers: Option<&'a Providers>,
    clock: Arc<ManualClock>,
    supervisor: Supervisor,
    limits: Limits,
    store: MemoryStore,
    leadership: Leadership,
    map: Arc<BmcMap>,
    sessions: BTreeMap<Ticket, ProviderSession>,
    requests: FuturesUnordered<Request<'a>>,
    permit: Option<Rc<SendPermit>>,
    wake_at: BootTime,
    passes: u32,
    events: VecDeque<Event>,
    sends: Vec<SendReport>,
    record: Option<FinalRecord>,
    on_event: Box<dyn FnMut(PowerOffEvent) + 'a>,
    /// How long to sleep in real time before each advance of the simulated clock. Applies only after a
    /// power-off was sent.
    pace: Duration,
}

/// Switches off `s1` and runs one more pass.
pub(super) async fn fence(providers: &Providers, map: &Arc<BmcMap>) -> PowerOffResult {
    fence_with_events(providers, map, |_| ()).await
}

/// Like [`fence`], but also calls `on_event` for each event.
pub(super) async fn fence_with_events<'a>(
    providers: &'a Providers,
    map: &Arc<BmcMap>,
    on_event: impl FnMut(PowerOffEvent) + 'a,
) -> PowerOffResult {
    PowerOffRun { on_event: Box::new(on_event), ..PowerOffRun::new(Some(providers), map, Arc::default()) }
        .run()
        .await
}

/// Like [`fence`], but pauses in real time to let the BMC act. Each pause lasts `pace`.
pub(super) async fn fence_in_real_time(
    providers: &Providers,
    map: &Arc<BmcMap>,
    pace: Duration,
) -> PowerOffResult {
    PowerOffRun { pace, ..PowerOffRun::new(Some(providers), map, Arc::default()) }.run().await
}

/// Like [`fence`], in a test whose tokio clock is paused. Passes go on while a BMC is asked.
pub(super) async fn fence_in_virtual_time(providers: &Providers, map: &Arc<BmcMap>) -> PowerOffResult {
    let clock = ManualClock(AtomicU64::default(), Some(Instant::now()));
    PowerOffRun::new(Some(providers), map, Arc::new(clock)).run().await
}

/// Runs the supervisor until it holds a permit for `s1`, and returns that permit.
pub(super) async fn permit(map: &Arc<BmcMap>, clock: &Arc<ManualClock>) -> SendPermit {
    let mut run = PowerOffRun::new(None, map, Arc::clone(clock));
    loop {
        run.step().await;
        if let Some(permit) = run.permit.take() {
            assert!(permit.allows(clock.boot()));
            return Rc::into_inner(permit).unwrap();
        }
    }
}

impl<'a> PowerOffRun<'a> {
    fn new(providers: Option<&'a Providers>, map: &Arc<BmcMap>, clock: Arc<ManualClock>) -> Self {
        let limits = Limits::PRODUCTION;
        let mut store = MemoryStore::new(&limits);
        let holder = HolderId(Uuid::from_u128(1));
        let epoch = store.campaign(clock.boot().since_boot(), holder).unwrap();
        let leadership = Leadership { epoch, holder, deadline: clock.boot() + limits.lease_ttl };
        let settings = SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() };
        Self {
            providers,
            supervisor: Supervisor::elected(clock.boot(), leadership, limits.clone(), settings),
            wake_at: clock.boot(),
            clock,
            limits,
            store,
            leadership,
            map: Arc::clone(map),
            sessions: BTreeMap::new(),
            requests: FuturesUnordered::new(),
            permit: None,
            passes: 0,
            events: VecDeque::new(),
            sends: Vec::new(),
            record: None,
            on_event: Box::new(|_| ()),
            pace: Duration::ZERO,
        }
    }

    async fn run(mut self) -> PowerOffResult {
        while self.record.is_none() {
            self.step().await;
        }
        let ended_in = self.passes;
        while self.passes < ended_in + 2 || !self.events.is_empty() {
            self.step().await;
        }
        let members = &self.supervisor.world().unwrap().members;
        let pause = members.iter().find(|m| m.name == MemberName::from(VICTIM)).unwrap().bmc_pause;
        PowerOffResult { record: self.record.unwrap(), sends: self.sends, pause }
    }

    fn instant(&self, time: BootTime) -> Instant {
        Instant::now() + time.since(self.clock.boot())
    }

    async fn step(&mut self) {
        assert!(self.passes < 100, "nothing came of it: {:?}", self.supervisor.decision());
        let event = match self.events.pop_front() {
            Some(event) => event,
            None if self.clock.1.is_some() => {
                let wake_at = self.instant(self.wake_at);
                tokio::select! {
                    Some(ended) = self.requests.next() => return self.end_request(ended),
                    () = sleep_until(wake_at) => Event::Woke,
                }
            }
            None => {
                if !self.sends.is_empty() {
                    tokio::time::sleep(self.pace).await;
                }
                self.clock.set(self.wake_at.max(self.clock.boot()));
                Event::Woke
            }
        };
        let now = self.clock.boot();
        self.store.renew(now.since_boot(), self.leadership.epoch, self.leadership.holder).unwrap();
        let deadline = now + (self.limits.lease_ttl - self.limits.lease_margin);
        let mut effects = self.supervisor.handle_event(now, Event::Renewed(deadline));
        effects.extend(self.supervisor.handle_event(now, event));
        for effect in effects {
            self.execute(effect).await;
        }
    }

    async fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::StartPass(ticket) => {
                let pass = self.pass(ticket);
                self.events.push_back(Event::Pass(Box::new(pass)));
            }
            Effect::Commit(ticket, write) => self.commit(ticket, &write),
            Effect::Permit(ticket, request) => {
                self.commit(ticket, &Write::Permit(request.clone()));
                #[expect(clippy::disallowed_methods, reason = "this is the leader of these tests")]
                let permit = request.committed();
                self.permit = Some(Rc::new(permit));
            }
            Effect::Open(ticket, target, deadline) => {
                let (deadline, providers) = (self.instant(deadline), self.providers);
                self.request(async move {
                    let opened = match providers {
                        None => Ok(None),
                        Some(providers) => providers.open(ticket, &target, deadline).await.map(Some),
                    };
                    match opened {
                        Ok(session) => (ticket, session, EffectOutcome::Opened(Ok(()))),
                        Err(error) => (ticket, None, EffectOutcome::Opened(Err(error))),
                    }
                })
                .await;
            }
            Effect::Read(ticket, deadline) => {
                let (deadline, clock, running) =
                    (self.instant(deadline), Arc::clone(&self.clock), self.running_victim());
                let mut session = self.sessions.remove(&ticket);
                self.request(async move {
                    let began = clock.boot();
                    let result = match &mut session {
                        Some(session) => session.read(deadline).await,
                        None => Ok(running),
                    };
                    clock.advance(Duration::from_millis(1));
                    (ticket, session, EffectOutcome::Read(ReadDone { began, ended: clock.boot(), result }))
                })
                .await;
            }
            Effect::SendOff(ticket, reading, deadline) => {
                let (deadline, clock) = (self.instant(deadline), Arc::clone(&self.clock));
                let (permit, mut session) =
                    (self.permit.clone().unwrap(), self.sessions.remove(&ticket).unwrap());
                self.request(async move {
                    let report = session.force_off(&permit, &reading, &*clock, deadline).await;
                    (ticket, Some(session), EffectOutcome::Sent(report))
                })
                .await;
            }
            Effect::Close(ticket) => {
                if let Some(session) = self.sessions.remove(&ticket) {
                    session.close().await;
                }
            }
            Effect::AskAgents(..) => unreachable!("the network lease is off"),
            Effect::Renew => {}
            Effect::Wake(instant) => self.wake_at = instant,
            Effect::StepDown(_) | Effect::Violation(_) => panic!("{effect:?}"),
        }
    }

    async fn request(
        &mut self,
        request: impl Future<Output = (Ticket, Option<ProviderSession>, EffectOutcome)> + 'a,
    ) {
        match self.clock.1 {
            Some(_) => self.requests.push(Box::pin(request)),
            None => self.end_request(request.await),
        }
    }

    fn end_request(&mut self, (ticket, session, outcome): (Ticket, Option<ProviderSession>, EffectOutcome)) {
        self.sessions.extend(session.map(|session| (ticket, session)));
        match &outcome {
            EffectOutcome::Opened(Err(_)) | EffectOutcome::Read(ReadDone { result: Err(_), .. }) => {
                (self.on_event)(PowerOffEvent::BmcFailed);
            }
            EffectOutcome::Sent(report) => {
                self.sends.push(report.clone());
                (self.on_event)(PowerOffEvent::Sent);
            }
            _ => {}
        }
        self.done(ticket, outcome);
    }

    /// The reading of a run without providers.
    fn running_victim(&self) -> Reported {
        let identity = match &self.map.get(&VICTIM.into()).unwrap().identity {
            MappedIdentity::Exact(uuid) => RawIdentity::Text(uuid.to_string()),
            MappedIdentity::AnyOrder(uuid) => RawIdentity::Guid(uuid.encoded(ByteOrder::Rfc4122)),
            MappedIdentity::LabName(name) => RawIdentity::LabName(name.clone()),
        };
        Reported {
            identity,
            power: PowerState::On,
            is_tentative: false,
            obstacle: None,
            detail: String::new(),
        }
    }

    fn done(&mut self, ticket: Ticket, outcome: EffectOutcome) {
        self.events.push_back(Event::Done(ticket, outcome));
    }

    fn commit(&mut self, ticket: Ticket, write: &Write) {
        let now = self.clock.boot().since_boot();
        let (answer, _) = self.store.commit(now, (self.leadership.epoch, self.leadership.holder), write);
        if let (Write::Final(record), Ok(_)) = (write, &answer) {
            self.record = Some(record.clone());
        }
        self.done(ticket, EffectOutcome::Committed(answer));
    }

    fn pass(&mut self, ticket: Ticket) -> Pass {
        self.passes += 1;
        let now = self.clock.boot();
        let victim = if self.passes <= ONLINE_PASSES { "Online" } else { "Offline" };
        let view = |responder: &str| {
            let members = [(VICTIM, victim), ("s2", "Online"), ("s3", "Online")];
            let listed =
                members.map(|(name, status)| ListedMember::new(name.into(), ListedStatus::from_name(status)));
            ClusterView::new(now, responder.into(), Some("s2".into()), listed.into()).unwrap()
        };
        let grace = self.limits.fence_after.as_secs_f64() / self.limits.pass_interval.as_secs_f64();
        let mapped_from = ONLINE_PASSES + grace.ceil() as u32 + SPARE_PASSES;
        let map = MapState::Valid(Arc::clone(&self.map));
        Pass {
            ticket,
            view: Ok(view("s2")),
            second: SecondView::Available(view("s3")),
            healing: Healing::Off,
            shutdown_timeout: None,
            cluster: None,
            reports: BTreeMap::from([(
                VICTIM.into(),
                MemberReport { hardware: OwnUuid::Refused, ..MemberReport::default() },
            )]),
            storage_leases: Vec::new(),
            network_lease: None,
            outage: None,
            stored: Some(self.store.read(now.since_boot())),
            map: if self.passes < mapped_from { MapState::Absent } else { map },
            former_ids: Vec::new(),
            connection: NewConnection::Works,
            stranded: BTreeMap::new(),
            fresh_id: RecordId(Uuid::from_u128(1000 + u128::from(self.passes))),
        }
    }
}
