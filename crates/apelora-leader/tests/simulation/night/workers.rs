//! Simulates two workers, which carry out effects with delays, outages and lost answers.

use std::cell::{OnceCell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use apelora_explain::status_builder::{PassNotes, StatusBuilder};
use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof::{SendAnswer, SendPermit, SendReport};
use apelora_fencing::write::{CommitError, Write};
use apelora_fencing::{BootTime, Epoch, HolderId, Limits, MemberName, ReasonCode, RecordId, Ticket, Way};
use apelora_leader::event::{BmcError, Effect, EffectOutcome, Event, Pass, ReadDone, StepDownCause, Target};
use apelora_leader::recovery::RecoveryEvent;
use apelora_leader::supervisor::{Leadership, SupervisorSettings};
use apelora_leader::{NetworkWatch, Recovery, Standby, Supervisor};
use apelora_lease::Round;
use apelora_status::outage::OutageTracker;
use uuid::Uuid;

use super::NEVER;
use super::instance_rules::InstanceRules;
use super::instances::{Guests, Workload};
use super::invariants::Invariants;
use super::network_lease::{LeaseRules, NetworkLease};
use super::recovery_effects::{Operation, RecoveryTables};
use super::rng::Rng;
use super::script::ScriptEvent;
use super::server::BmcAnswer;
use super::site::{Site, ms};
use super::timing::Delays;
use super::verdict::Published;

/// A scheduled event of the simulation.
#[derive(Debug)]
pub(crate) enum Action {
    /// An answer reaches a worker. The answer is dropped if the worker has restarted since it sent the
    /// request.
    Answer(usize, u64, Answer),
    /// A worker renews or acquires the leader lease.
    Lease(usize),
    /// A worker's timer fires. The fields are the worker's index, its election count and the timer's sequence
    /// number.
    Wake(usize, u64, u64),
    /// A scripted event.
    Script(ScriptEvent),
    /// A move or a start takes effect.
    Operation(Box<Operation>),
    /// The agents of the network lease do what is due.
    Agents,
}

/// A pending answer to a worker. Its content is computed at the time of delivery.
#[derive(Debug)]
pub(crate) enum Answer {
    /// A pass, with the time of its request and whether it probes the members.
    Pass(Ticket, BootTime, bool),
    Commit(Ticket, Box<Write>),
    Opened(Ticket),
    /// A reading, with the time of its request and whether its deadline came first.
    Read(Ticket, BootTime, bool),
    Sent(Ticket, SendReport),
    Renew,
    /// A round, with the simulated time at which it began.
    Agents(Ticket, u64, Option<Round>),
    /// An event for the recovery machine. Its content was computed at the time of the request.
    Recovery(Box<RecoveryEvent>),
}

#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) holder: HolderId,
    /// How far the worker's boot-time clock is ahead of the simulated time.
    boot_offset: u64,
    pub(crate) host: Option<MemberName>,
    pub(crate) supervisor: Option<Supervisor>,
    standby: Standby,
    network: NetworkWatch,
    pub(super) recovery: Recovery,
    /// The earliest time for which a timer of the recovery machine is set.
    pub(super) recovery_wake: Option<u64>,
    pub(super) status: StatusBuilder,
    pub(super) epoch: Epoch,
    pub(super) elected_at: u64,
    /// How often this worker has been elected. Used to ignore answers left over from an earlier term.
    pub(super) term: u64,
    wakes: u64,
    /// The time until which the worker is down or suspended.
    pub(crate) away_until: u64,
    sessions: BTreeMap<Ticket, Target>,
    permit: Option<SendPermit>,
    pub(super) barred: bool,
}

pub(crate) struct Night {
    pub(crate) now: u64,
    pub(crate) rng: Rng,
    pub(crate) site: Site,
    pub(crate) store: MemoryStore,
    pub(crate) limits: Limits,
    pub(crate) delays: Delays,
    pub(crate) workers: Vec<Worker>,
    pub(crate) invariants: Invariants,
    queue: BinaryHeap<Reverse<(u64, u64, usize)>>,
    actions: Vec<Option<Action>>,
    /// The time until which the database does not answer.
    pub(crate) db_away_until: u64,
    /// Whether the database can still be read while it is away, because it is only locked.
    pub(crate) db_stays_readable: bool,
    /// Whether the database is Galera on the cluster's network, so that it has no quorum while it is away.
    pub(crate) has_galera: bool,
    /// How far the database's clock is ahead of the simulated time.
    pub(crate) db_offset: u64,
    ids: u128,
    pub(crate) passes: u64,
    pub(super) guests: Guests,
    pub(super) tables: RecoveryTables,
    /// The stored outages. To save time, they are followed only from the first verdict on.
    pub(super) outages: OnceCell<OutageTracker>,
    /// The status document and the worker reports; empty until [`Self::start_publishing`].
    pub(super) published: OnceCell<RefCell<Published>>,
    pub(super) rules: InstanceRules,
    /// `None` unless it was ever switched on.
    pub(super) network_lease: Option<Box<NetworkLease>>,
    pub(super) lease_rules: LeaseRules,
    /// Whether only one server fails, so that nobody may be asked for help.
    pub(super) is_single_fault: bool,
    /// Whether nothing lies, so that nothing excuses a double start.
    pub(super) is_honest: bool,
    /// Whether the workers are started with `--dry-run`.
    pub(super) is_dry_run: bool,
    /// `bmc_require_verified`. Generated nights leave it off, so that they meet swapped BMCs.
    pub(super) verified_only: bool,
    pub(crate) event_log: Option<Vec<String>>,
    /// Whether random delays and lost answers are disabled.
    pub(crate) calm: bool,
}

impl Night {
    pub(crate) fn new(
        mut rng: Rng,
        site: Site,
        workload: Workload,
        own_hosts: bool,
        calm: bool,
        verbose: bool,
    ) -> Self {
        // Boots take up to 280 s here, and a night lasts 1,000 s.
        let boot_time = rng.pick(&[300, 1_200]);
        let limits = Limits::configured(30, 5, boot_time).expect("valid limits");
        let workers = (0..2).map(|i| Worker {
            holder: HolderId(Uuid::from_u128(i as u128 + 1)),
            boot_offset: rng.range(0..1_000_000),
            host: own_hosts.then(|| site.servers[i].name.clone()),
            supervisor: None,
            standby: Standby::default(),
            network: NetworkWatch::default(),
            recovery: Recovery::default(),
            recovery_wake: None,
            status: StatusBuilder::default(),
            epoch: Epoch(0),
            elected_at: 0,
            term: 0,
            wakes: 0,
            away_until: 0,
            sessions: BTreeMap::new(),
            permit: None,
            barred: false,
        });
        let workers = workers.collect();
        let mut night = Self {
            now: 0,
            store: MemoryStore::new(&limits),
            invariants: Invariants::default(),
            limits,
            delays: Delays::HARDWARE,
            workers,
            queue: BinaryHeap::new(),
            actions: Vec::new(),
            db_away_until: 0,
            db_stays_readable: false,
            has_galera: false,
            db_offset: 0,
            ids: 100,
            passes: 0,
            guests: Guests::new(&site, workload, &mut rng),
            tables: RecoveryTables::default(),
            outages: OnceCell::new(),
            published: OnceCell::new(),
            rules: InstanceRules::default(),
            network_lease: None,
            lease_rules: LeaseRules::default(),
            is_single_fault: calm,
            is_honest: false,
            is_dry_run: false,
            verified_only: false,
            event_log: verbose.then(Vec::new),
            calm,
            rng,
            site,
        };
        night.schedule(10, Action::Lease(0));
        night.schedule(20, Action::Lease(1));
        night
    }

    pub(crate) fn log(&mut self, message: impl FnOnce() -> String) {
        if let Some(event_log) = &mut self.event_log {
            event_log.push(format!("{:>9.3} s  {}", self.now as f64 / 1000.0, message()));
        }
    }

    pub(crate) fn schedule(&mut self, time: u64, action: Action) {
        let time = time.max(self.now);
        self.actions.push(Some(action));
        self.queue.push(Reverse((time, self.actions.len() as u64, self.actions.len() - 1)));
    }

    /// Advances the clock to the next scheduled action and returns that action.
    ///
    /// Returns `None` if no action is due before `end`.
    pub(crate) fn step(&mut self, end: u64) -> Option<Action> {
        let Reverse((time, _, index)) = *self.queue.peek()?;
        if time >= end {
            return None;
        }
        self.queue.pop();
        self.advance_to(time);
        self.actions[index].take()
    }

    /// Advances the clock, the servers and their instances. No action may be due before `time`.
    pub(crate) fn advance_to(&mut self, time: u64) {
        self.now = time;
        self.site.advance_to(time);
        self.follow_servers();
        self.send_events();
    }

    pub(super) fn clocks(&self) -> (u64, u64) {
        (self.now, self.now + self.db_offset)
    }

    /// Returns `true` with probability 1/`n`. Always returns `false` if `calm` is set.
    pub(super) fn random_fault(&mut self, n: u64) -> bool {
        !self.calm && self.rng.once_in(n)
    }

    pub(super) fn boot(&self, w: usize) -> BootTime {
        BootTime::new(ms(self.now + self.workers[w].boot_offset))
    }

    pub(crate) fn db_now(&self) -> std::time::Duration {
        ms(self.now + self.db_offset)
    }

    pub(super) fn db_is_up(&self) -> bool {
        self.now >= self.db_away_until
    }

    pub(super) fn db_is_readable(&self) -> bool {
        self.db_is_up() || self.db_stays_readable
    }

    /// Postpones `action` if worker `w` is down or suspended. Otherwise returns `action` for immediate
    /// handling.
    pub(crate) fn defer_if_away(&mut self, w: usize, action: Action) -> Option<Action> {
        let until = self.workers[w].away_until;
        if self.now < until {
            // A worker whose server is off for good returns after all if somebody switches the server on.
            let looks_again = matches!(action, Action::Lease(_)) && until == NEVER;
            self.schedule(if looks_again { self.now + 10_000 } else { until }, action);
            return None;
        }
        Some(action)
    }

    /// Lets a stopped or frozen worker run again. Actions that were postponed until [`NEVER`] become due now.
    pub(crate) fn resume(&mut self, w: usize) {
        self.workers[w].away_until = self.now;
        let due = |Reverse((time, order, index))| {
            Reverse((if time == NEVER { self.now } else { time }, order, index))
        };
        self.queue = std::mem::take(&mut self.queue).into_iter().map(due).collect();
    }

    pub(crate) fn kill(&mut self, w: usize) {
        self.invariants.on_step_down(w, &self.site, &self.store);
        let worker = &mut self.workers[w];
        worker.supervisor = None;
        worker.sessions.clear();
        worker.permit = None;
        worker.status = StatusBuilder::default();
        worker.standby = Standby::default();
        worker.network = NetworkWatch::default();
        worker.term += 1;
        // A new process has a new holder id.
        worker.holder = HolderId(Uuid::from_u128(worker.holder.0.as_u128() + 2));
    }

    pub(crate) fn renew_or_campaign(&mut self, w: usize) {
        let before = self.boot(w);
        let holder = self.workers[w].holder;
        let deadline = self.deadline(before);
        let mut pause = 3_000;
        self.watch_network(w);
        if self.workers[w].supervisor.is_some() {
            if self.db_is_up() {
                self.renew(w);
                pause = 10_000;
            }
        } else if !self.db_is_up() || self.is_barred(w) {
            // It cannot compete.
        } else if let Some(epoch) = self.store.campaign(self.db_now(), holder) {
            self.log(|| format!("worker {w} leads, epoch {}", epoch.0));
            let leadership = Leadership { epoch, holder, deadline };
            let settings = SupervisorSettings {
                own_host: self.workers[w].host.clone(),
                storage_leases: self.site.lease_config(),
                take_over_locks: self.site.takes_over_locks,
                dry_run: self.is_dry_run,
                verified_only: self.verified_only,
                ..SupervisorSettings::default()
            };
            let worker = &mut self.workers[w];
            (worker.epoch, worker.elected_at) = (epoch, self.now);
            worker.term += 1;
            worker.sessions.clear();
            (worker.recovery, worker.recovery_wake) = (Recovery::default(), None);
            let supervisor = Supervisor::elected(before, leadership, self.limits.clone(), settings);
            worker.supervisor = Some(supervisor.with_standby(std::mem::take(&mut worker.standby)));
            self.subscribe(w);
            self.deliver(w, Event::Woke);
            pause = 10_000;
        } else {
            let left = self.store.lease.expires_at.saturating_sub(self.db_now());
            pause = pause.min(left.as_millis() as u64 + 50);
            if Standby::should_watch(left, &self.limits) {
                let (view, ..) = self.site.views(before, self.now, &mut Rng::new(self.now));
                let standby = &mut self.workers[w].standby;
                standby.observe(before, view.as_ref().ok(), &self.limits);
                standby.observe_probes(&self.site.reports(self.now, true));
            }
        }
        self.schedule(self.now + pause, Action::Lease(w));
    }

    /// Collects the evidence about the network that worker `w` has beside its passes.
    fn watch_network(&mut self, w: usize) {
        let (now, has_quorum, worker) = (self.boot(w), self.db_is_up(), &mut self.workers[w]);
        if worker.supervisor.is_none()
            && worker.network.evidence_age(now) >= ms(6_000)
            && let (Ok(view), ..) = self.site.views(now, self.now, &mut Rng::new(self.now))
        {
            worker.network.observe_list(now, &view);
        }
        if self.has_galera {
            worker.network.observe_quorum(now, has_quorum);
        }
    }

    fn deadline(&self, before: BootTime) -> BootTime {
        before + self.limits.lease_ttl.saturating_sub(self.limits.lease_margin)
    }

    fn renew(&mut self, w: usize) {
        if !self.db_is_up() {
            return;
        }
        let deadline = self.deadline(self.boot(w));
        match self.store.renew(self.db_now(), self.workers[w].epoch, self.workers[w].holder) {
            Ok(()) => self.deliver(w, Event::Renewed(deadline)),
            Err(_) => self.deliver(w, Event::Lost),
        }
    }

    /// Whether worker `w` is barred from becoming leader because its own host is Offline.
    fn is_barred(&mut self, w: usize) -> bool {
        let status = |host| self.site.status(self.site.index(host), self.now);
        let is_online = self.workers[w].host.as_ref().is_none_or(|host| status(host).is_alive());
        self.workers[w].barred &= !is_online;
        self.workers[w].barred
    }

    pub(crate) fn deliver(&mut self, w: usize, event: Event) {
        let now = self.boot(w);
        let Some(supervisor) = &mut self.workers[w].supervisor else { return };
        for effect in supervisor.handle_event(now, event) {
            self.execute(w, effect);
        }
        self.deliver_to_recovery(w, RecoveryEvent::Woke);
    }

    pub(super) fn schedule_answer(&mut self, w: usize, after: u64, answer: Answer) {
        let term = self.workers[w].term;
        self.schedule(self.now + after, Action::Answer(w, term, answer));
    }

    fn execute(&mut self, w: usize, effect: Effect) {
        let boot = self.boot(w);
        match effect {
            Effect::StartPass(ticket) => {
                let after = if self.random_fault(40) {
                    self.rng.range(2_000..9_000)
                } else {
                    self.rng.range(self.delays.pass.clone())
                };
                let probes =
                    self.workers[w].supervisor.as_ref().is_some_and(Supervisor::should_probe_members);
                self.schedule_answer(w, after, Answer::Pass(ticket, boot, probes));
            }
            Effect::Commit(ticket, write) => {
                let after =
                    if self.db_is_up() { self.rng.range(self.delays.database.clone()) } else { 3_000 };
                self.schedule_answer(w, after, Answer::Commit(ticket, Box::new(write)));
            }
            Effect::Permit(ticket, request) => {
                let after =
                    if self.db_is_up() { self.rng.range(self.delays.database.clone()) } else { 3_000 };
                self.schedule_answer(w, after, Answer::Commit(ticket, Box::new(Write::Permit(request))));
            }
            Effect::Open(ticket, target, _) => {
                self.workers[w].sessions.insert(ticket, target);
                let after = if self.random_fault(20) {
                    self.rng.range(2_000..6_000)
                } else {
                    self.rng.range(self.delays.bmc_open.clone())
                };
                // The system is looked up by its UUID, which takes two answers.
                let after = after + 2 * self.bmc_delay(w, ticket);
                self.schedule_answer(w, after, Answer::Opened(ticket));
            }
            Effect::Read(ticket, deadline) => {
                let after = if self.random_fault(30) {
                    self.rng.range(1_000..6_000)
                } else {
                    self.rng.range(self.delays.bmc_read.clone())
                };
                let (after, limit) =
                    (after + self.bmc_delay(w, ticket), deadline.since(boot).as_millis() as u64);
                self.schedule_answer(w, after.min(limit), Answer::Read(ticket, boot, after > limit));
            }
            Effect::SendOff(ticket, reading, deadline) => {
                assert_eq!(reading.session(), ticket, "a send follows a reading of its own conversation");
                self.send_off(w, ticket, deadline);
            }
            Effect::Close(ticket) => {
                self.workers[w].sessions.remove(&ticket);
            }
            Effect::AskAgents(ticket, orders) => self.ask_agents(w, ticket, &orders),
            Effect::Renew => {
                let after = self.rng.range(self.delays.database.clone());
                self.schedule_answer(w, after, Answer::Renew);
            }
            Effect::Wake(at) => {
                let worker = &mut self.workers[w];
                worker.wakes += 1;
                let (term, number) = (worker.term, worker.wakes);
                self.schedule(self.now + at.since(boot).as_millis() as u64, Action::Wake(w, term, number));
            }
            Effect::Violation(invariant) => panic!("{invariant:?}"),
            Effect::StepDown(cause) => {
                self.log(|| format!("worker {w} steps down: {cause:?}"));
                self.invariants.on_step_down(w, &self.site, &self.store);
                self.workers[w].supervisor = None;
                self.workers[w].permit = None;
                self.workers[w].barred = cause == StepDownCause::OwnHostOffline;
                self.invariants.count("stepped down");
            }
        }
    }

    fn bmc_delay(&self, w: usize, session: Ticket) -> u64 {
        let n = self.site.index(&self.workers[w].sessions[&session].member);
        self.site.servers[self.site.controlled_server(n)].bmc_delay
    }

    fn send_off(&mut self, w: usize, ticket: Ticket, deadline: BootTime) {
        let (now, boot) = (self.now, self.boot(w));
        let Target { member, mode, .. } = self.workers[w].sessions[&ticket].clone();
        let n = self.site.index(&member);
        let controlled = self.site.controlled_server(n);
        let mut answer = SendAnswer::NotSent(ReasonCode::PermitExpired);
        if self.workers[w].permit.as_ref().is_some_and(|p| p.allows(boot)) {
            let boot_time = self.limits.boot_time.as_millis() as u64;
            self.invariants.check_send(now, n, &self.site, &self.store, boot_time);
            self.check_power_off_is_useful(n);
            answer = self.site.servers[controlled].send_off(now, mode);
        }
        let mut after = match answer {
            SendAnswer::Unanswered => 8_000,
            _ => self.rng.range(self.delays.bmc_send.clone()) + self.bmc_delay(w, ticket),
        };
        if ms(after) > deadline.since(boot) && !matches!(answer, SendAnswer::NotSent(_)) {
            (answer, after) = (SendAnswer::Unanswered, deadline.since(boot).as_millis() as u64);
        }
        self.log(|| format!("worker {w} sends off to {member}: {answer:?}"));
        let retry_after = self.site.servers[controlled].busy.1.filter(|_| answer == SendAnswer::Declined);
        self.invariants.on_answer(&member, (now, self.workers[w].epoch), answer, retry_after);
        let report = SendReport {
            began: boot,
            ended: boot + ms(after),
            answer,
            retry_after: retry_after.map(ms),
            detail: String::new(),
        };
        self.schedule_answer(w, after, Answer::Sent(ticket, report));
    }

    pub(crate) fn on_timer(&mut self, w: usize, term: u64, number: u64) {
        if self.workers[w].term == term && self.workers[w].wakes == number {
            self.deliver(w, Event::Woke);
        }
    }

    pub(crate) fn on_answer(&mut self, w: usize, term: u64, answer: Answer) {
        if self.workers[w].term != term || self.workers[w].supervisor.is_none() {
            return;
        }
        let boot = self.boot(w);
        match answer {
            Answer::Pass(ticket, requested_at, probes) => {
                self.passes += 1;
                let (view, second, healing) = self.site.views(requested_at, self.now, &mut self.rng);
                self.ids += 1;
                view.iter().for_each(|view| self.workers[w].network.observe_list(boot, view));
                let Worker { supervisor, recovery, .. } = &self.workers[w];
                let known = supervisor.as_ref().zip(view.as_ref().ok());
                let stranded = known.map(|(supervisor, view)| recovery.stranded_members(supervisor, view));
                let network_lease = self.lease_input(w, view.as_ref().ok());
                let pass = Pass {
                    ticket,
                    view,
                    second,
                    healing,
                    cluster: None,
                    reports: self.site.reports(self.now, probes),
                    storage_leases: self.site.lease_readings(boot, self.now),
                    network_lease,
                    outage: self.workers[w].network.outage(),
                    shutdown_timeout: self.site.shutdown_timeout,
                    stored: self.db_is_readable().then(|| self.store.read(self.db_now())),
                    map: self.site.map.clone(),
                    former_ids: Vec::new(),
                    connection: self.site.connection(self.now),
                    stranded: stranded.unwrap_or_default(),
                    fresh_id: RecordId(Uuid::from_u128(self.ids)),
                };
                self.invariants.on_pass(w, self.now, &pass, boot.since(requested_at));
                self.workers[w].status.record_pass(&pass, PassNotes::default());
                self.deliver(w, Event::Pass(Box::new(pass)));
                self.store_sample(w);
                if self.is_single_fault {
                    self.check_nobody_is_asked(w);
                }
            }
            Answer::Recovery(event) => {
                self.on_recovery_event(w, &event);
                self.deliver_to_recovery(w, *event);
            }
            Answer::Commit(ticket, write) => self.commit(w, ticket, &write),
            Answer::Opened(ticket) => {
                if let Some(target) = self.workers[w].sessions.get(&ticket).cloned() {
                    let controlled = self.site.controlled_server(self.site.index(&target.member));
                    let result = self.site.servers[controlled].open(self.now);
                    if let Err(error) = &result {
                        self.record_reading(w, &target, &Err(error.clone()));
                    }
                    self.deliver(w, Event::Done(ticket, EffectOutcome::Opened(result)));
                }
            }
            Answer::Read(ticket, began, is_late) => {
                if let Some(target) = self.workers[w].sessions.get(&ticket).cloned() {
                    let n = self.site.index(&target.member);
                    let mut reading = self.site.read_bmc(n, self.now, &mut self.rng);
                    if is_late {
                        let error =
                            BmcError { reason: ReasonCode::Deadline, transient: true, detail: String::new() };
                        reading = Err(error);
                    }
                    self.record_reading(w, &target, &reading);
                    let done = ReadDone { began, ended: boot, result: reading };
                    self.deliver(w, Event::Done(ticket, EffectOutcome::Read(done)));
                }
            }
            Answer::Renew => self.renew(w),
            Answer::Agents(ticket, began, round) => {
                self.on_round(w, began, round.as_ref());
                self.deliver(w, Event::Done(ticket, EffectOutcome::Agents(round)));
            }
            Answer::Sent(ticket, report) => {
                let Worker { supervisor, status, .. } = &mut self.workers[w];
                status.record_send(supervisor.as_ref().expect("a leader"), &report);
                self.deliver(w, Event::Done(ticket, EffectOutcome::Sent(report)));
            }
        }
    }

    fn record_reading(&mut self, w: usize, target: &Target, answer: &BmcAnswer) {
        self.invariants.read(w, self.site.index(&target.member), self.now, answer, &self.site);
        let now = self.boot(w);
        let Worker { supervisor, status, .. } = &mut self.workers[w];
        status.record_reading((now, supervisor.as_ref().expect("a leader")), target, answer.as_ref(), "");
    }

    fn commit(&mut self, w: usize, ticket: Ticket, write: &Write) {
        let (epoch, holder) = (self.workers[w].epoch, self.workers[w].holder);
        let lost = self.random_fault(60);
        let is_applied = self.db_is_up() && !(lost && self.rng.once_in(2));
        let mut result = Err(if lost { CommitError::Unknown } else { CommitError::Unavailable });
        if is_applied {
            let (answer, rows) = self.store.commit(self.db_now(), (epoch, holder), write);
            self.invariants.check_commit(self.clocks(), write, &answer, &rows, &self.site, &self.store);
            if answer.is_ok() {
                self.check_lease_commit(epoch, write, &rows);
            }
            let now = self.boot(w);
            for row in &rows {
                if !lost {
                    self.workers[w].status.record_audit_row(now, row);
                }
                self.log(|| format!("audit: {row:?}"));
            }
            if answer.is_err() || matches!(write, Write::Intent(_) | Write::Permit(_) | Write::Adopt(_)) {
                self.log(|| format!("worker {w} {write:?}: {answer:?}"));
            }
            result = if lost { Err(CommitError::Unknown) } else { answer };
        }
        if let (Write::Permit(_), Err(CommitError::Refused(ReasonCode::DryRun))) = (write, &result) {
            self.invariants.count("a permit was refused after disable");
        }
        if let (Write::Permit(request), Ok(_)) = (write, &result) {
            let (now, is_enabled) = (self.now, self.store.enabled != Some(false));
            self.invariants.check("DRY-RUN", is_enabled, || format!("a permit at {now}"));
            #[expect(clippy::disallowed_methods, reason = "this is the leader of the simulation")]
            let permit = request.clone().committed();
            let is_bar = self.store.records.iter().any(|it| it.id == request.record() && it.way == Way::Bar);
            self.workers[w].permit = (!is_bar).then_some(permit);
        }
        if matches!(write, Write::Final(_)) {
            self.workers[w].permit = None;
        }
        self.deliver(w, Event::Done(ticket, EffectOutcome::Committed(result)));
    }

    /// Whether a power-off record opened before `opened_before` is still open, although some worker is the
    /// leader.
    pub(crate) fn has_stale_record(&self, opened_before: u64) -> bool {
        let led = self.workers.iter().any(|w| w.supervisor.is_some());
        let mut open = self.store.records.iter().filter(|r| r.status.is_open());
        led && open.any(|r| self.invariants.was_opened_before(r.id, opened_before))
    }
}
