//! A test rig for one supervisor. It adds no delays of its own and records every call.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use apelora_fencing::bmc_map::MapState;
use apelora_fencing::cluster_view::{
    ClusterView, Healing, ListedMember, ListedStatus, NewConnection, SecondView, ViewError,
};
use apelora_fencing::identity::RawIdentity;
use apelora_fencing::ids::{ClusterId, Epoch, HolderId};
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof::{PowerState, Reported, SendAnswer, SendReport};
use apelora_fencing::storage_lease::LeaseReading;
use apelora_fencing::write::{AuditAction, AuditRow, CommitError, Committed, Write};
use apelora_fencing::{BootTime, Incarnation, Limits, MemberName, ReasonCode, RecordId, Ticket};
use apelora_leader::Supervisor;
use apelora_leader::event::{BmcError, Effect, EffectOutcome, Event, Pass, ReadDone, StepDownCause};
use apelora_leader::supervisor::{Leadership, SupervisorSettings};
use uuid::Uuid;

use super::server::Server;

/// An operation that the supervisor requested, such as a BMC reading. `at` is in milliseconds since the
/// election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) at: u64,
    pub(crate) kind: &'static str,
    pub(crate) member: String,
}

/// A callback that returns the delay and the result of the n-th reading of a member's BMC.
pub(crate) type ReadCallback = Box<dyn FnMut(&Rig, &str, usize) -> (u64, Result<Reported, BmcError>)>;

/// A callback that can change the database before each commit. It receives the kind of write.
pub(crate) type CommitHook = Box<dyn FnMut(&mut MemoryStore, &'static str)>;

pub(crate) struct Rig {
    pub(crate) supervisor: Supervisor,
    pub(crate) store: MemoryStore,
    pub(crate) limits: Limits,
    pub(crate) names: Vec<MemberName>,
    pub(crate) status: Vec<ListedStatus>,
    /// The simulated server of each member. The status that the cluster reports is kept separately.
    pub(crate) servers: BTreeMap<MemberName, Server>,
    /// The cluster id that each pass reports, if any.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) map: MapState,
    pub(crate) database_leader: Option<MemberName>,
    pub(crate) view: Result<(), ViewError>,
    pub(crate) second: bool,
    pub(crate) now: u64,
    pub(crate) calls: Vec<Call>,
    pub(crate) audit: Vec<(u64, AuditRow)>,
    pub(crate) answers: Option<ReadCallback>,
    pub(crate) send: SendAnswer,
    /// The lease readings at a given time.
    pub(crate) leases: fn(u64) -> Vec<LeaseReading>,
    /// Injected commit failures: the kind of write, the error to return, and whether the write is applied
    /// anyway.
    pub(crate) commit_failures: VecDeque<(&'static str, CommitError, bool)>,
    pub(crate) database: bool,
    pub(crate) renews: bool,
    pub(crate) renewal_interval: u64,
    pub(crate) open_delay: u64,
    /// How long the answer to a power-off request takes.
    pub(crate) send_delay: u64,
    /// How long the answer to the commit of a permit takes.
    pub(crate) permit_delay: u64,
    /// How long a pass takes. A pass sees the database as it was when the pass started.
    pub(crate) pass_delay: u64,
    /// How far each member list is backdated, in milliseconds.
    pub(crate) view_age: u64,
    /// A BMC map that replaces the current one after the next intent.
    pub(crate) map_after_intent: Option<MapState>,
    /// Called before each commit, so that a test can change the database.
    pub(crate) before: Option<CommitHook>,
    queue: VecDeque<(u64, Queued)>,
    wake: Option<u64>,
    leader: (Epoch, HolderId),
    sessions: Vec<(Ticket, MemberName)>,
    reads: usize,
    ids: u128,
    permit: Option<BootTime>,
    pub(crate) stepped_down: Option<StepDownCause>,
}

/// The age of a member's last heartbeat when the cluster first reports the member as Offline.
const HEARTBEAT_AGE: u64 = 20_000;

enum Queued {
    Effect(Effect),
    Answer(Event),
}

/// The value of the boot-time clock when the worker becomes leader, in milliseconds.
pub(super) const START: u64 = 1_000_000;

pub(crate) fn power(member: &str, power: PowerState) -> Result<Reported, BmcError> {
    Ok(Reported {
        identity: RawIdentity::LabName(format!("apelora-{member}")),
        power,
        is_tentative: false,
        obstacle: None,
        detail: String::new(),
    })
}

pub(crate) fn bmc_error(reason: ReasonCode, transient: bool) -> Result<Reported, BmcError> {
    Err(BmcError { reason, transient, detail: String::new() })
}

fn kind(write: &Write) -> &'static str {
    match write {
        Write::Observed(_) => "observed",
        Write::BootSigns(_) => "boots",
        Write::ValveSigns(_) => "valve signs",
        Write::NodeBindings(_) => "bound",
        Write::EndShutdownLock { .. } => "end shutdown",
        Write::Cluster(_) => "cluster",
        Write::Refused(_) => "refused",
        Write::Intent(_) => "intent",
        Write::Permit(_) => "permit",
        Write::Adopt(_) => "adopt",
        Write::Final(_) => "final",
        Write::ReadBack(_) => "read back",
        Write::Proof(_) => "proof",
        Write::Bar { .. } => "bar",
        Write::Withdraw(_) => "withdraw",
        Write::Checked(_) => "checked",
        Write::RecoveryStarted { .. } => "recovery",
        Write::SeenAlive { .. } => "seen alive",
        Write::LockTakeover(_) => "takeover",
        Write::ReturnChecked { .. } => "return",
    }
}

impl Rig {
    pub(crate) fn new(members: usize) -> Self {
        Self::with_settings(members, SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() })
    }

    pub(crate) fn with_settings(members: usize, settings: SupervisorSettings) -> Self {
        // Disable the drill, which most tests do not need. The tests of the drill enable it.
        let never = Duration::from_secs(1 << 30);
        let limits = Limits { drill_pause: never, drill_round: never, ..Limits::PRODUCTION };
        let names: Vec<_> = (0..members).map(|i| MemberName::from(format!("m{i:03}").as_str())).collect();
        let mut store = MemoryStore::new(&limits);
        for name in &names {
            let member = store.members.entry(name.clone()).or_default();
            member.incarnation = Incarnation(1);
            member.online = true;
            member.last_online = Some(Duration::ZERO);
        }
        let mut rig = Self {
            supervisor: Supervisor::elected(
                BootTime::default(),
                Leadership { epoch: Epoch(0), holder: HolderId(Uuid::nil()), deadline: BootTime::default() },
                limits.clone(),
                SupervisorSettings::default(),
            ),
            store,
            limits,
            map: crate::data::lab_map(&names, 0),
            status: vec![ListedStatus::Online; members],
            servers: names.iter().map(|name| (name.clone(), Server::default())).collect(),
            cluster: None,
            database_leader: names.last().cloned(),
            names,
            view: Ok(()),
            second: true,
            now: 0,
            calls: Vec::new(),
            audit: Vec::new(),
            answers: None,
            send: SendAnswer::Accepted,
            leases: |_| Vec::new(),
            commit_failures: VecDeque::new(),
            database: true,
            renews: true,
            renewal_interval: 10_000,
            open_delay: 0,
            send_delay: 0,
            permit_delay: 0,
            pass_delay: 0,
            view_age: 0,
            before: None,
            map_after_intent: None,
            queue: VecDeque::new(),
            wake: None,
            leader: (Epoch(0), HolderId(Uuid::from_u128(1))),
            sessions: Vec::new(),
            reads: 0,
            ids: 10,
            permit: None,
            stepped_down: None,
        };
        rig.elect(settings);
        rig
    }

    /// Changes the limits.
    pub(crate) fn with_limits(mut self, change: impl FnOnce(&mut Limits)) -> Self {
        change(&mut self.limits);
        self.elect(SupervisorSettings { allow_lab: true, ..SupervisorSettings::default() });
        self
    }

    /// Creates a rig in which the drill runs as in production.
    pub(crate) fn with_drill(members: usize) -> Self {
        Self::new(members).with_limits(|l| *l = Limits::PRODUCTION)
    }

    /// Makes another worker process the leader.
    pub(crate) fn elect(&mut self, settings: SupervisorSettings) {
        self.store.lease.expires_at = Duration::ZERO;
        let holder = HolderId(Uuid::from_u128(self.leader.1.0.as_u128() + 1));
        let epoch = self.store.campaign(self.db(), holder).unwrap();
        self.leader = (epoch, holder);
        self.queue.clear();
        self.sessions.clear();
        self.wake = None;
        self.stepped_down = None;
        let leadership = Leadership { epoch, holder, deadline: self.deadline() };
        self.supervisor = Supervisor::elected(self.boot(), leadership, self.limits.clone(), settings);
        self.deliver(Event::Woke);
    }

    fn deadline(&self) -> BootTime {
        self.boot() + self.limits.lease_ttl.saturating_sub(self.limits.lease_margin)
    }

    pub(crate) fn boot(&self) -> BootTime {
        BootTime::new(Duration::from_millis(START + self.now))
    }

    pub(crate) fn db(&self) -> Duration {
        Duration::from_millis(START * 3 + self.now)
    }

    /// Changes a member's status in the cluster, and stops or starts the member's heartbeats accordingly.
    pub(crate) fn set_status(&mut self, member: usize, status: &str) {
        let status = ListedStatus::from_name(status);
        if self.status[member].is_alive() && !status.is_alive() {
            self.server(member).last_heartbeat = START + self.now - HEARTBEAT_AGE;
        }
        self.status[member] = status;
    }

    pub(crate) fn server(&mut self, member: usize) -> &mut Server {
        self.servers.get_mut(&self.names[member]).unwrap()
    }

    /// The times of all calls of one kind.
    pub(crate) fn call_times(&self, kind: &str) -> Vec<u64> {
        self.calls.iter().filter(|c| c.kind == kind).map(|c| c.at).collect()
    }

    /// The audit rows of closed records: outcome, reason, and whether a request was sent.
    pub(crate) fn closed_records(&self) -> Vec<(&'static str, ReasonCode, bool)> {
        let finals = self
            .audit
            .iter()
            .map(|(_, r)| r)
            .filter(|r| r.action == AuditAction::PowerOff && r.record.is_some());
        finals.map(|r| (r.outcome.unwrap().as_str(), r.reason.unwrap(), r.sent)).collect()
    }

    pub(crate) fn is_fenced(&self, member: usize) -> bool {
        let row = &self.store.members[&self.names[member]];
        row.proof.is_some_and(|p| p.incarnation == row.incarnation && !row.online)
    }

    fn deliver(&mut self, event: Event) {
        let boot = self.boot();
        for effect in self.supervisor.handle_event(boot, event) {
            self.queue.push_back((self.now, Queued::Effect(effect)));
        }
    }

    fn answer(&mut self, after: u64, event: Event) {
        self.queue.push_back((self.now + after, Queued::Answer(event)));
    }

    /// Simulates until `end`, in milliseconds after the election.
    pub(crate) fn run(&mut self, end: u64) {
        let mut renewal = self.now;
        for steps in 0.. {
            assert!(steps < 300_000, "the machine turns in a circle at {} ms", self.now);
            let next = self
                .queue
                .iter()
                .enumerate()
                .min_by_key(|(i, (at, _))| (*at, *i))
                .map(|(i, (at, _))| (i, *at));
            let wake = self.wake.unwrap_or(u64::MAX);
            let at = next.map_or(u64::MAX, |(_, at)| at).min(wake).min(if self.renews {
                renewal
            } else {
                u64::MAX
            });
            if at >= end {
                self.now = end;
                return;
            }
            self.now = self.now.max(at);
            if self.renews && at == renewal && next.is_none_or(|(_, t)| t > at) {
                renewal = self.now + self.renewal_interval;
                self.renew();
            } else if let Some((i, t)) = next
                && t == at
            {
                let (_, queued) = self.queue.remove(i).unwrap();
                match queued {
                    Queued::Effect(effect) => self.execute(effect),
                    Queued::Answer(event) => self.deliver(event),
                }
            } else {
                self.wake = None;
                self.deliver(Event::Woke);
            }
        }
    }

    fn renew(&mut self) {
        if self.database && self.store.renew(self.db(), self.leader.0, self.leader.1).is_ok() {
            let deadline = self.deadline();
            self.deliver(Event::Renewed(deadline));
        }
    }

    fn record_call(&mut self, kind: &'static str, member: &str) {
        self.calls.push(Call { at: self.now, kind, member: member.to_owned() });
    }

    fn member_of(&self, ticket: Ticket) -> String {
        self.sessions
            .iter()
            .find(|(t, _)| *t == ticket)
            .map(|(_, m)| m.to_string())
            .expect("an open conversation")
    }

    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::StartPass(ticket) => {
                self.record_call("look", "");
                self.run_pass(ticket);
            }
            Effect::Commit(ticket, write) => self.commit(ticket, &write),
            Effect::Permit(ticket, request) => self.commit(ticket, &Write::Permit(request)),
            Effect::Open(ticket, target, _) => {
                self.record_call("open", target.member.as_str());
                self.sessions.push((ticket, target.member));
                self.answer(self.open_delay, Event::Done(ticket, EffectOutcome::Opened(Ok(()))));
            }
            Effect::Read(ticket, _) => {
                let member = self.member_of(ticket);
                self.record_call("read", &member);
                let mut answers = self.answers.take().expect("a BMC");
                let (delay, result) = answers(self, &member, self.reads);
                self.answers = Some(answers);
                self.reads += 1;
                let ended = self.boot() + Duration::from_millis(delay);
                let done = ReadDone { began: self.boot(), ended, result };
                self.answer(delay, Event::Done(ticket, EffectOutcome::Read(done)));
            }
            Effect::SendOff(ticket, reading, _) => {
                assert_eq!(reading.session(), ticket);
                let member = self.member_of(ticket);
                self.record_call("send", &member);
                assert!(
                    self.permit.is_some_and(|until| self.boot() < until),
                    "a send without a valid permit"
                );
                let began = self.boot();
                let ended = began + Duration::from_millis(self.send_delay);
                let report =
                    SendReport { began, ended, answer: self.send, retry_after: None, detail: String::new() };
                self.answer(self.send_delay, Event::Done(ticket, EffectOutcome::Sent(report)));
            }
            Effect::Close(ticket) => self.sessions.retain(|(t, _)| *t != ticket),
            Effect::AskAgents(..) => panic!("the rig has no network lease"),
            Effect::Renew => {
                self.record_call("renew", "");
                self.renew();
            }
            Effect::Wake(at) => self.wake = Some(at.since_boot().as_millis() as u64 - START),
            Effect::Violation(invariant) => panic!("{invariant:?}"),
            Effect::StepDown(cause) => {
                self.record_call("step down", "");
                self.stepped_down = Some(cause);
            }
        }
    }

    fn lease_readings(&self) -> Vec<LeaseReading> {
        let mut readings = (self.leases)(self.now);
        readings.iter_mut().for_each(|r| r.read_at = self.boot());
        readings
    }

    fn run_pass(&mut self, ticket: Ticket) {
        self.ids += 1;
        let list = |responder: &MemberName| {
            let listed = self.names.iter().zip(&self.status).map(|(n, s)| ListedMember {
                heartbeat: self.servers[n].heartbeat(s, self.now),
                ..ListedMember::new(n.clone(), s.clone())
            });
            let requested_at = self.boot().earlier(Duration::from_millis(self.view_age));
            ClusterView::new(requested_at, responder.clone(), self.database_leader.clone(), listed.collect())
                .unwrap()
        };
        let mut online = self
            .names
            .iter()
            .zip(&self.status)
            .rev()
            .filter(|(_, s)| **s == ListedStatus::Online)
            .map(|(n, _)| n);
        let first = online.next().unwrap_or(&self.names[0]);
        let second = online.next().filter(|_| self.second);
        let reports = self.names.iter().zip(&self.status);
        let reports = reports.map(|(n, s)| (n.clone(), self.servers[n].report(s, self.now))).collect();
        let pass = Pass {
            ticket,
            cluster: self.cluster.clone(),
            reports,
            view: self.view.clone().map(|()| list(first)),
            second: second.map_or(SecondView::Missing, |responder| SecondView::Available(list(responder))),
            healing: Healing::Off,
            storage_leases: self.lease_readings(),
            network_lease: None,
            outage: None,
            shutdown_timeout: None,
            stored: self.database.then(|| self.store.read(self.db())),
            map: self.map.clone(),
            former_ids: Vec::new(),
            connection: NewConnection::Works,
            stranded: BTreeMap::new(),
            fresh_id: RecordId(Uuid::from_u128(self.ids)),
        };
        self.answer(self.pass_delay, Event::Pass(Box::new(pass)));
    }

    fn commit(&mut self, ticket: Ticket, write: &Write) {
        let kind = kind(write);
        self.record_call(kind, "");
        if let Some(before) = &mut self.before {
            before(&mut self.store, kind);
        }
        let failure = self
            .commit_failures
            .front()
            .is_some_and(|(failing, ..)| *failing == kind)
            .then(|| self.commit_failures.pop_front().unwrap());
        let is_applied = failure.as_ref().map_or(self.database, |(_, _, is_applied)| *is_applied);
        let mut answer: Result<Committed, CommitError> = Err(CommitError::Unavailable);
        if is_applied {
            let (result, rows) = self.store.commit(self.db(), self.leader, write);
            answer = result;
            self.audit.extend(rows.into_iter().map(|r| (self.now, r)));
        }
        if let Some((_, error, _)) = failure {
            answer = Err(error);
        }
        if kind == "intent"
            && let Some(map) = self.map_after_intent.take()
        {
            self.map = map;
        }
        if let (Write::Permit(request), Ok(_)) = (write, &answer) {
            self.permit = Some(request.until());
        }
        let delay = if kind == "permit" { self.permit_delay } else { 0 };
        self.answer(delay, Event::Done(ticket, EffectOutcome::Committed(answer)));
    }
}
