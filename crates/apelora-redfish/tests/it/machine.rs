//! A minimal worker for tests, which connects the real fencing state machine to the Redfish client.
//!
//! One member of a three-member cluster, the victim, goes Offline. The store is in memory and the clock is
//! tokio's. Everything from the guards to the final fence record is decided by the real fencing state
//! machine.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::{Access, BmcMap, MapState};
use apelora_fencing::cluster_view::{
    ClusterView, Healing, ListedMember, ListedStatus, NewConnection, SecondView,
};
use apelora_fencing::event::{BmcError, EffectOutcome, MemberReport, Pass, ReadDone, Target as Mapped};
use apelora_fencing::identity::{OwnUuid, RawIdentity};
use apelora_fencing::ids::HolderId;
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof::{self, SendAnswer, SendPermit};
use apelora_fencing::supervisor::{Leadership, SupervisorSettings};
use apelora_fencing::write::FinalRecord;
use apelora_fencing::{
    BootTime, Effect, Event, Limits, MemberName, ReasonCode, RecordId, Supervisor, Ticket, Write,
};
use apelora_redfish::{
    Conversation, Dial, Endpoint, RedfishError, ReportedUuid, ResetAnswer, SendReport, SystemChoice,
    SystemPath, SystemReading, Target, Trust,
};
use secrecy::SecretString;
use serde_json::{Value, json};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

const VICTIM: &str = "s1";

/// The number of passes before [`VICTIM`] goes Offline.
///
/// The victim is added to the BMC map only after the grace period plus `SPARE_PASSES` passes. This ensures
/// that its BMC is not read before the power-off starts.
const ONLINE_PASSES: u32 = 3;
const SPARE_PASSES: u32 = 3;

/// The result of a fencing run.
pub(crate) enum FenceResult {
    /// A power-off was attempted and its record was closed.
    Record(FinalRecord),
    /// No power-off was started. The variant holds the reason codes of the guards that prevented it.
    NoRecord(Vec<ReasonCode>),
}

/// The open conversation, if any, and its latest reading. They are shared with the task that talks to the
/// BMC.
type SharedConversation = Arc<Mutex<Option<(Conversation, Option<SystemReading>)>>>;

struct Shell {
    machine: Supervisor,
    limits: Limits,
    store: MemoryStore,
    leadership: Leadership,
    zero: Instant,
    map: MapState,
    dial: Arc<dyn Dial>,
    password: SecretString,
    conversations: HashMap<Ticket, SharedConversation>,
    permit: Option<Arc<SendPermit>>,
    wake: Option<BootTime>,
    passes: u32,
    events: mpsc::UnboundedSender<Event>,
    last: Option<FinalRecord>,
}

/// Runs the state machine until the attempt to fence the Offline member ends. `entry` is that member's BMC
/// map entry.
pub(crate) async fn fence(entry: &Value, dial: Arc<dyn Dial>, password: &str, limits: Limits) -> FenceResult {
    let zero = Instant::now();
    let mut store = MemoryStore::new(&limits);
    let holder = HolderId(Uuid::from_u128(1));
    let epoch = store.campaign(Duration::ZERO, holder).unwrap();
    let deadline = BootTime::default() + limits.lease_ttl;
    let leadership = Leadership { epoch, holder, deadline };
    let settings = SupervisorSettings {
        own_host: None,
        single_view: false,
        take_over_locks: false,
        verified_only: false,
        failure_domain_rule: false,
        allow_lab: false,
        dry_run: false,
        dry_run_setting: false,
        leases: apelora_fencing::storage_lease::LeaseConfig::default(),
    };
    let (events, mut incoming) = mpsc::unbounded_channel();
    let map = json!({ "members": { VICTIM: entry } }).to_string();
    let parsed = BmcMap::parse(map.as_bytes(), &[]);
    let mut shell = Shell {
        machine: Supervisor::elected(BootTime::default(), leadership, limits.clone(), settings),
        limits,
        store,
        leadership,
        zero,
        map: parsed.map_or(MapState::Invalid, |map| MapState::Valid(Arc::new(map))),
        dial,
        password: password.into(),
        conversations: HashMap::new(),
        permit: None,
        wake: None,
        passes: 0,
        events,
        last: None,
    };
    let mut next = Some(Event::Woke);
    loop {
        if let Some(event) = next.take() {
            shell.handle(event);
        }
        if let Some(last) = shell.last {
            return FenceResult::Record(last);
        }
        // If no power-off has started after a few passes, none ever will.
        if shell.passes > shell.mapped_from() + SPARE_PASSES && shell.machine.in_progress().is_none() {
            return FenceResult::NoRecord(shell.blocking_reasons());
        }
        let wake = shell.zero + shell.wake.unwrap().since_boot();
        next = Some(tokio::select! {
            event = incoming.recv() => event.unwrap(),
            () = sleep_until(wake) => Event::Woke,
        });
    }
}

impl Shell {
    fn now(&self) -> BootTime {
        BootTime::new(self.zero.elapsed())
    }

    fn at(&self, time: BootTime) -> Instant {
        self.zero + time.since_boot()
    }

    fn mapped_from(&self) -> u32 {
        let grace = self.limits.fence_after.as_secs_f64() / self.limits.pass_interval.as_secs_f64();
        ONLINE_PASSES + grace.ceil() as u32 + SPARE_PASSES
    }

    /// The reason codes of the guards that block the power-off of the Offline member.
    fn blocking_reasons(&self) -> Vec<ReasonCode> {
        let verdicts = self.machine.decision().map(|decision| &decision.verdicts);
        let victim_verdict =
            verdicts.into_iter().flatten().find(|verdict| verdict.member == MemberName::from(VICTIM));
        victim_verdict.map(|verdict| verdict.reasons().into_iter().collect()).unwrap_or_default()
    }

    /// Renews the leader lease and returns its expiry time on the local clock.
    fn renew(&mut self) -> BootTime {
        let now = self.now();
        self.store.renew(now.since_boot(), self.leadership.epoch, self.leadership.holder).unwrap();
        now + (self.limits.lease_ttl - self.limits.lease_margin)
    }

    /// Feeds one event to the state machine, with a freshly renewed leader lease.
    fn handle(&mut self, event: Event) {
        let deadline = self.renew();
        let now = self.now();
        let mut effects = self.machine.handle_event(now, Event::Renewed(deadline));
        effects.extend(self.machine.handle_event(now, event));
        for effect in effects {
            self.execute(effect);
        }
    }

    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::StartPass(ticket) => {
                let pass = self.pass(ticket);
                self.enqueue(Event::Pass(Box::new(pass)));
            }
            Effect::Commit(ticket, write) => self.commit(ticket, &write),
            Effect::Permit(ticket, request) => {
                self.commit(ticket, &Write::Permit(request.clone()));
                #[expect(clippy::disallowed_methods, reason = "this is the leader of the test")]
                let permit = request.committed();
                self.permit = Some(Arc::new(permit));
            }
            Effect::Open(ticket, target, deadline) => self.open(ticket, &target, deadline),
            Effect::Read(ticket, deadline) => self.read(ticket, deadline),
            Effect::SendOff(ticket, _, deadline) => self.send_off(ticket, deadline),
            Effect::Close(ticket) => drop(self.conversations.remove(&ticket)),
            Effect::Renew => {
                let deadline = self.renew();
                self.enqueue(Event::Renewed(deadline));
            }
            Effect::Wake(at) => self.wake = Some(at),
            Effect::StepDown(reason) => panic!("{reason:?}"),
        }
    }

    fn enqueue(&self, event: Event) {
        self.events.send(event).unwrap();
    }

    fn commit(&mut self, ticket: Ticket, write: &Write) {
        let now = self.now().since_boot();
        let (answer, _) = self.store.commit(now, (self.leadership.epoch, self.leadership.holder), write);
        if let (Write::Final(last), Ok(_)) = (write, &answer) {
            self.last = Some(last.clone());
        }
        self.enqueue(Event::Done(ticket, EffectOutcome::Committed(answer)));
    }

    fn pass(&mut self, ticket: Ticket) -> Pass {
        self.passes += 1;
        let victim = if self.passes <= ONLINE_PASSES { "Online" } else { "Offline" };
        let view = |responder: &str| {
            let members = [(VICTIM, victim), ("s2", "Online"), ("s3", "Online")];
            let listed =
                members.map(|(name, code)| ListedMember::new(name.into(), ListedStatus::from_name(code)));
            ClusterView::new(self.now(), responder.into(), Some("s2".into()), listed.into()).unwrap()
        };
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
            leases: Vec::new(),
            stored: Some(self.store.read(self.now().since_boot())),
            map: if self.passes < self.mapped_from() { MapState::Absent } else { self.map.clone() },
            former_ids: Vec::new(),
            connection: NewConnection::Works,
            stranded: std::collections::BTreeSet::new(),
            fresh_id: RecordId(Uuid::from_u128(1000 + u128::from(self.passes))),
        }
    }

    fn open(&mut self, ticket: Ticket, target: &Mapped, deadline: BootTime) {
        let (target, deadline) = (redfish(target), self.at(deadline));
        let (dial, password, events) = (Arc::clone(&self.dial), self.password.clone(), self.events.clone());
        let shared = SharedConversation::default();
        self.conversations.insert(ticket, Arc::clone(&shared));
        tokio::spawn(async move {
            let opened = Conversation::open_with(dial, &target, &password, deadline).await;
            let result = match opened {
                Ok(conversation) => {
                    *shared.lock().await = Some((conversation, None));
                    Ok(())
                }
                Err(error) => Err(bmc_error(&error)),
            };
            drop(events.send(Event::Done(ticket, EffectOutcome::Opened(result))));
        });
    }

    fn read(&self, ticket: Ticket, deadline: BootTime) {
        let (shared, deadline, zero, events) =
            (Arc::clone(&self.conversations[&ticket]), self.at(deadline), self.zero, self.events.clone());
        tokio::spawn(async move {
            let mut shared = shared.lock().await;
            let (conversation, latest) = shared.as_mut().unwrap();
            let began = BootTime::new(zero.elapsed());
            let read = conversation.read(deadline).await;
            let ended = BootTime::new(zero.elapsed());
            let result = read.as_ref().map(report).map_err(bmc_error);
            *latest = read.ok();
            drop(events.send(Event::Done(ticket, EffectOutcome::Read(ReadDone { began, ended, result }))));
        });
    }

    fn send_off(&self, ticket: Ticket, deadline: BootTime) {
        let (shared, deadline, zero, events) =
            (Arc::clone(&self.conversations[&ticket]), self.at(deadline), self.zero, self.events.clone());
        let permit = Arc::clone(self.permit.as_ref().unwrap());
        tokio::spawn(async move {
            let mut shared = shared.lock().await;
            let (conversation, latest) = shared.as_mut().unwrap();
            let mut began = BootTime::new(zero.elapsed());
            let mut may_start = || {
                began = BootTime::new(zero.elapsed());
                permit.allows(began)
            };
            let sent = conversation.force_off(latest.as_ref().unwrap(), &mut may_start, deadline).await;
            let ended = BootTime::new(zero.elapsed());
            let report = proof::SendReport {
                began,
                ended,
                answer: answer(&sent),
                retry_after: None,
                detail: String::new(),
            };
            assert_eq!(report.may_have_been_sent(), sent.may_have_been_sent());
            drop(events.send(Event::Done(ticket, EffectOutcome::Sent(report))));
        });
    }
}

fn redfish(mapped: &Mapped) -> Target {
    let Access::Redfish { address, system, user, ca_file, .. } = &mapped.entry.access else {
        panic!("{mapped:?}")
    };
    Target {
        endpoint: Endpoint::https(&address.to_string()).unwrap(),
        trust: ca_file.as_ref().map_or(Trust::SystemRoots, |file| Trust::CaFile(file.into())),
        user: user.clone(),
        system: match system {
            Some(path) => SystemChoice::Path(SystemPath::parse(path).unwrap()),
            None => SystemChoice::ByUuid(mapped.entry.identity.uuid().unwrap().to_string().parse().unwrap()),
        },
    }
}

fn bmc_error(error: &RedfishError) -> BmcError {
    BmcError { reason: error.reason(), transient: error.is_transient(), detail: error.to_string() }
}

fn report(reported: &SystemReading) -> proof::Reported {
    let identity = match &reported.uuid {
        ReportedUuid::Missing => RawIdentity::Missing,
        ReportedUuid::Malformed => RawIdentity::Text("malformed".to_owned()),
        ReportedUuid::Text(text) => RawIdentity::Text(text.clone()),
    };
    let power = proof::PowerState::from_redfish(reported.power.as_str());
    proof::Reported { identity, power, is_tentative: false, obstacle: None, detail: String::new() }
}

fn answer(sent: &SendReport) -> SendAnswer {
    match sent {
        SendReport::NotSent(error) => SendAnswer::NotSent(error.reason()),
        SendReport::MaybeSent(ResetAnswer::Accepted { .. }) => SendAnswer::Accepted,
        SendReport::MaybeSent(ResetAnswer::Rejected { .. }) => SendAnswer::Declined,
        SendReport::MaybeSent(answer @ (ResetAnswer::Denied { .. } | ResetAnswer::Redirected { .. })) => {
            SendAnswer::Rejected(answer.reason().unwrap())
        }
        SendReport::MaybeSent(ResetAnswer::None(_)) => SendAnswer::Unanswered,
    }
}
