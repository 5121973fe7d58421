//! Checks the two rules about instances against the simulated truth, independently of the recovery machine.
//!
//! * TWICE: no instance runs on two servers, unless [a lie](super::excuses) has caused that.
//! * DOWN: at the end, an instance that should run does run, or the status names it and asks for a person.
//!   After a single fault, nobody is ever asked (ASKED).
//! * TWICE-TOLD: if a server is back with a copy of an instance that was moved away, that is stored.
//! * SEND-USEFUL: a server that answers is not switched off if none of its running instances can move.

use std::collections::{BTreeMap, BTreeSet};

use apelora_api::Condition;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::recovery::RestartStep;
use apelora_leader::recovery::{RecoveryEvent, RestartKey};
use apelora_status::instance::InstanceStatus;

use super::excuses::Excuse;
use super::instances::{Guest, Workload};
use super::recovery_effects::SLOWEST_LIST;
use super::server::BmcBehaviour;
use super::site::ms;
use super::workers::Night;

/// How long a leader may need to store that a member has answered, in milliseconds.
const TIME_TO_STORE: u64 = 15_000;

/// How long a server may answer before every leader must have found out, in milliseconds.
const TIME_TO_PROBE: u64 = 3_000;

/// The limits in which Incus shows nothing that tells an instance from one that its owner has stopped.
pub(super) const LOOKS_STOPPED: [&str; 2] = [
    "limit: somebody else's start failed before the move was seen",
    "limit: started after the last stored list, and cannot move",
];

/// A probe that a proven-off member answered.
#[derive(Clone, Copy, Debug)]
struct SignOfLife {
    /// The database's time of the proof that it contradicts.
    proof: std::time::Duration,
    worker: (usize, u64),
    at: u64,
    /// Whether the leader had the time and the database to tell its successors.
    is_common_knowledge: bool,
}

#[derive(Debug, Default)]
pub(crate) struct InstanceRules {
    /// For each instance that was moved while it ran, the excuse of that move.
    left_running: BTreeMap<usize, Excuse>,
    /// The second copies that were already judged and still run: instance and server.
    judged: BTreeSet<(usize, usize)>,
    /// Since when each server has answered probes.
    answers_since: Vec<Option<u64>>,
    /// Probes that went unanswered after a person confirmed the server off.
    ///
    /// Each is the server, the time of the confirmation, and the worker with its term.
    unanswered: BTreeSet<(usize, std::time::Duration, (usize, u64))>,
    /// The moves and starts whose worker waits for the answer: instance, worker and term.
    awaited: BTreeSet<(usize, usize, u64)>,
    signs_of_life: BTreeMap<usize, SignOfLife>,
    /// Instances that a person stopped while a restart was under way, or had failed to start them.
    pub(super) stopped_in_restart: BTreeSet<usize>,
    /// Instances that were moved after a stop that no list had shown.
    unseen_stops: BTreeSet<usize>,
    /// When a person last stopped each instance.
    pub(super) stopped_at: BTreeMap<usize, u64>,
    /// When each instance was restarted.
    restarted_at: BTreeMap<usize, u64>,
}

impl InstanceRules {
    /// Whether a worker waits for the end of a move or start of instance `g`.
    pub(super) fn is_awaited(&self, g: usize) -> bool {
        self.awaited.iter().any(|(other, ..)| *other == g)
    }
}

impl Night {
    /// Notes what worker `w` is about to learn.
    pub(super) fn on_recovery_event(&mut self, w: usize, event: &RecoveryEvent) {
        let worker = (w, self.workers[w].term);
        match event {
            RecoveryEvent::OperationEnded(key, _) => {
                self.rules.awaited.remove(&(self.guests.index(&key.instance), w, worker.1));
            }
            RecoveryEvent::Probed(member, answers) => {
                let n = self.site.index(member);
                let Some(proof) = self.store.members[member].proof else { return };
                // A person's word outweighs answers that have never stopped.
                if proof.kind == ProofKind::Person && !self.rules.unanswered.contains(&(n, proof.at, worker))
                {
                    self.rules.unanswered.extend((!answers).then_some((n, proof.at, worker)));
                    return;
                }
                let signs = &mut self.rules.signs_of_life;
                match signs.get_mut(&n).filter(|sign| sign.proof == proof.at) {
                    Some(sign) => {
                        sign.is_common_knowledge |= sign.worker == worker
                            && self.now >= sign.at.max(self.db_away_until) + TIME_TO_STORE;
                    }
                    None if *answers => {
                        signs.insert(
                            n,
                            SignOfLife { proof: proof.at, worker, at: self.now, is_common_knowledge: false },
                        );
                        self.invariants.count("a proven-off member answered");
                    }
                    None => {}
                }
            }
            _ => {}
        }
    }

    /// Checks a request of worker `w` for instance `g`. Returns the excuse if the instance runs elsewhere.
    pub(super) fn check_request(&mut self, w: usize, key: &RestartKey, g: usize, is_start: bool) -> Excuse {
        let (now, id) = (self.now, &key.instance);
        let is_only = self.rules.awaited.insert((g, w, self.workers[w].term));
        self.invariants.check("ONE-REQUEST", is_only, || format!("{id} at {now}"));
        let step = self.tables.restarts.get(key).map(|(row, _, _)| row.step);
        // After a jump of the database's clock, a leader can be deposed without knowing it yet.
        let is_deposed = self.store.lease.epoch != self.workers[w].epoch;
        let expected = if is_start { RestartStep::Starting } else { RestartStep::Moving };
        self.invariants.check("STORED-FIRST", step == Some(expected) || is_deposed, || {
            format!("{id} at {now}: {step:?}")
        });
        let is_dry_run =
            self.workers[w].supervisor.as_ref().is_some_and(apelora_leader::Supervisor::is_dry_run);
        self.invariants.check("DRY-RUN", !is_dry_run, || format!("{id} at {now}"));
        // On Incus 7.7, it is the move that waits for a storage lock.
        if is_start || (self.site.is_incus_7_7 && self.guests.has_locks) {
            self.invariants.restarted.entry(key.member.clone()).or_insert(now);
        }
        let guest = &self.guests.all[g];
        let copies = guest.runs_on.iter().copied().filter(|n| !is_start || *n != guest.location);
        let copies: Vec<_> = copies.filter(|n| !self.lease_rules.superseded.contains_key(&(g, *n))).collect();
        let excuses: Vec<_> = copies.into_iter().map(|n| self.excuse(w, n, g)).collect();
        excuses.iter().copied().min().flatten()
    }

    /// Returns why worker `w` may believe that instance `g` does not run on server `n`, although it does.
    pub(super) fn excuse(&self, w: usize, n: usize, g: usize) -> Excuse {
        // A copy that a known limit has caused stays, whatever happens to the other copy later.
        if self.rules.judged.contains(&(g, n)) {
            return Some("limit: restarted again after it had run twice");
        }
        let proof = self.store.members[&self.site.servers[n].name].proof?;
        let sign = self.rules.signs_of_life.get(&n).filter(|sign| sign.proof == proof.at);
        if sign.is_some_and(|sign| sign.is_common_knowledge || sign.worker == (w, self.workers[w].term)) {
            return None;
        }
        let answers = self.rules.answers_since[n].is_some_and(|since| self.now > since + TIME_TO_PROBE);
        if (answers && proof.kind != ProofKind::Person) || self.has_second_witness(n, g) {
            return None;
        }
        self.invariants.excuse(self.now, n, &self.site, &self.store)
    }

    /// Notes that a restart that had ended is taken up again. A slow list may predate a recent stop.
    pub(super) fn on_resumed(&mut self, key: &RestartKey) {
        let g = self.guests.index(&key.instance);
        if self.rules.stopped_at.get(&g).is_some_and(|at| self.now <= at + 2 * SLOWEST_LIST) {
            self.rules.stopped_in_restart.insert(g);
        }
    }

    /// Checks SEND-USEFUL for server `n`, if the leader can know its instances and has no reason to think it off.
    pub(super) fn check_power_off_is_useful(&mut self, n: usize) {
        let (server, now) = (&self.site.servers[n], self.now);
        let own = || self.guests.all.iter().filter(|guest| guest.location == n);
        let ends_only =
            own().any(Guest::runs_at_its_location) && own().all(|guest| !guest.settings.shared_storage);
        let answers = self.rules.answers_since[n].is_some_and(|since| now > since + 30_000);
        let is_plain = answers
            && server.on_at == 0
            && self.site.controlled_server(n) == n
            && server.reads_off_until == 0
            && server.power_off_requests == 0
            && server.bmc != BmcBehaviour::Flickers
            && self.tables.restarts.keys().all(|key| key.member != server.name)
            && self.guests.starts.iter().all(|(g, _)| self.guests.all[*g].location != n);
        self.invariants
            .check("SEND-USEFUL", !(ends_only && is_plain), || format!("{} at {now}", server.name));
    }

    /// Returns the servers that break TWICE-TOLD now.
    pub(super) fn untold_second_copies(&self) -> Vec<usize> {
        let has_copy = |n: usize| {
            let mut taken = self.tables.restarts.iter().filter(|(key, (row, _, _))| {
                key.member == self.site.servers[n].name && (row.moved || row.step == RestartStep::Done)
            });
            taken.any(|(key, _)| {
                let guest = &self.guests.all[self.guests.index(&key.instance)];
                guest.location != n && guest.runs_on.contains(&n)
            })
        };
        let is_told = |n: usize| self.store.members[&self.site.servers[n].name].double_run.is_some();
        let is_back = |n: usize| self.site.is_connected(n) && self.site.status(n, self.now).is_alive();
        let is_watched = self.leader().is_some() && self.site.is_readable(self.now);
        (0..self.site.servers.len())
            .filter(|n| is_watched && is_back(*n) && has_copy(*n) && !is_told(*n))
            .collect()
    }

    /// Notes a move that takes effect.
    pub(super) fn on_moved(&mut self, g: usize, to: usize, excuse: Excuse) {
        let guest = &self.guests.all[g];
        if guest.runs_at_its_location() && guest.location != to {
            self.rules.left_running.insert(g, excuse);
        }
        if !guest.is_wanted && self.tables.stored_settings(&guest.id).is_some_and(|stored| stored.was_running)
        {
            self.rules.unseen_stops.insert(g);
        }
    }

    /// Checks a start that a worker requested and that has succeeded.
    pub(super) fn on_restarted(&mut self, key: &RestartKey, g: usize, was_wanted: bool, excuse: Excuse) {
        let (now, id) = (self.now, &key.instance);
        self.invariants.count("restarted");
        if self.site.is_connected(self.site.index(&key.member)) {
            self.invariants.count("started after its old server came back");
        }
        if self.tables.restarts[key].0.tried.len() > 1 {
            self.invariants.count("started on a later target");
        }
        let may_start = was_wanted
            || std::mem::take(&mut self.guests.all[g].is_parked)
            || self.rules.stopped_in_restart.contains(&g);
        // A start that fails at the target's boot clears the last power state as a stop does.
        let back_at = self.site.servers[self.guests.all[g].location].beats_since;
        let is_ambiguous =
            self.rules.unseen_stops.remove(&g) && back_at > self.rules.stopped_at.get(&g).copied();
        if !may_start && is_ambiguous {
            self.invariants.count("limit: restarted after an unseen stop, because its target failed too");
        }
        self.invariants.check("STOPPED", may_start || is_ambiguous, || format!("{id} at {now}"));
        if self.is_single_fault && self.guests.workload == Workload::Plain {
            self.check_order(g);
        }
        self.rules.restarted_at.insert(g, now);
        self.check_copies(g, excuse);
    }

    /// Checks that every instance of a higher priority has started before `g`, and that its delay is over.
    fn check_order(&mut self, g: usize) {
        let guest = &self.guests.all[g];
        for (other, earlier) in self.guests.all.iter().enumerate() {
            let is_over = match self.rules.restarted_at.get(&other) {
                Some(at) => ms(self.now - at) >= earlier.settings.delay,
                None => other == g || !earlier.is_wanted || !earlier.runs_on.is_empty(),
            };
            let is_earlier = earlier.settings.priority > guest.settings.priority;
            self.invariants
                .check("ORDER", is_over || !is_earlier, || format!("{} before {}", guest.id, earlier.id));
        }
    }

    /// Applies power changes to the instances, and checks those that Incus has started at a boot.
    pub(super) fn follow_servers(&mut self) {
        self.rules.answers_since.resize(self.site.servers.len(), None);
        for (since, server) in self.rules.answers_since.iter_mut().zip(&self.site.servers) {
            let answers = self.site.capabilities.probes_members && server.answers(self.now);
            *since = answers.then(|| since.unwrap_or(self.now));
        }
        let started = self.guests.follow_servers(&self.site, self.now);
        self.rules.judged.retain(|(g, n)| self.guests.all[*g].runs_on.contains(n));
        self.lease_rules.superseded.retain(|(g, n), _| self.guests.all[*g].runs_on.contains(n));
        for g in started {
            self.check_copies(g, self.rules.left_running.get(&g).copied().flatten());
        }
    }

    /// Checks that an instance that has just started runs only once. Every start comes through here.
    pub(super) fn check_copies(&mut self, g: usize, excuse: Excuse) {
        let guest = &self.guests.all[g];
        let others = guest.runs_on.iter().copied().filter(|n| *n != guest.location);
        let (acting, shut): (Vec<_>, Vec<_>) = others.partition(|n| self.acts(g, *n));
        for n in shut {
            self.invariants.count("started while a copy was behind a closed valve");
            if self.has_second_witness(n, g) {
                self.invariants.count("a closed valve made a false Off harmless");
            }
            self.lease_rules.superseded.entry((g, n)).or_insert(excuse);
        }
        let new: Vec<_> = acting.into_iter().filter(|n| self.rules.judged.insert((g, *n))).collect();
        if let Some(n) = new.first() {
            self.judge_copy(g, *n, excuse);
        }
    }

    /// Reports that instance `g` acts on server `n` although it was started elsewhere.
    pub(super) fn judge_copy(&mut self, g: usize, n: usize, excuse: Excuse) {
        self.rules.judged.insert((g, n));
        let (guest, now) = (&self.guests.all[g], self.now);
        match excuse.or_else(|| self.hand_excuse(n)).filter(|_| !self.is_honest) {
            Some(limit) => self.invariants.count(limit),
            None => self
                .invariants
                .check("TWICE", false, || format!("{} on {:?} at {now}", guest.id, guest.runs_on)),
        }
    }

    /// Returns the leader's condition and instances of member `n`, as the status document has them.
    pub(super) fn status(&self, w: usize, n: usize) -> Option<(Condition, Vec<InstanceStatus>)> {
        let (worker, name) = (&self.workers[w], &self.site.servers[n].name);
        let at = self.boot(w);
        let status = worker.status.member(at, worker.supervisor.as_ref()?, &worker.recovery, name)?;
        Some((Condition::new(name, &status.condition, &status.instances), status.instances))
    }

    pub(super) fn leader(&self) -> Option<usize> {
        (0..self.workers.len())
            .find(|w| self.workers[*w].supervisor.is_some() && self.workers[*w].away_until <= self.now)
    }

    /// Whether every worker is away, or runs on a server that has lost the cluster.
    pub(super) fn has_no_worker(&self) -> bool {
        // A worker that stepped down waits until its server is Online, which an evacuated server never is.
        let is_cut_off = |host| {
            let n = self.site.index(host);
            !self.site.is_connected(n) || self.site.servers[n].evacuated
        };
        self.workers
            .iter()
            .all(|worker| worker.away_until > self.now || worker.host.as_ref().is_some_and(is_cut_off))
    }

    /// Checks that the status asks for nobody because of a member that is down.
    pub(super) fn check_nobody_is_asked(&mut self, w: usize) {
        // A barred server that has rebooted and still lacks its network does need a person.
        let is_first_boot = self.lease_rules.reboots.is_empty();
        for n in (0..self.site.servers.len()).filter(|n| is_first_boot && !self.site.is_connected(*n)) {
            let condition =
                self.status(w, n).map(|(condition, _)| condition).filter(|condition| condition.needs_person);
            let now = self.now;
            self.invariants.check("ASKED", condition.is_none(), || format!("at {now}: {condition:?}"));
        }
    }

    /// Returns the instances that should run and do not. Those on a hung server or behind a closed valve do no
    /// work, so they count.
    pub(super) fn instances_down(&self) -> Vec<usize> {
        let works = |n: &usize| !self.site.servers[*n].hung && !self.site.servers[*n].is_shut(self.now);
        let is_down =
            |guest: &Guest| guest.is_wanted && (guest.is_in_error || !guest.runs_on.iter().any(works));
        (0..self.guests.all.len()).filter(|g| is_down(&self.guests.all[*g])).collect()
    }

    /// Returns the known limit that makes instance `g` look as if its owner had stopped it.
    pub(super) fn looks_stopped(&self, g: usize) -> Excuse {
        let guest = &self.guests.all[g];
        let rows: Vec<_> = self
            .tables
            .restarts
            .iter()
            .filter(|(key, _)| key.instance == guest.id)
            .map(|(_, (row, _, _))| row)
            .collect();
        // An instance that counts as stopped stays on an evacuated server, and gets no row.
        let is_parked = self.site.servers[guest.location].evacuated;
        if self.is_single_fault || (rows.is_empty() && !is_parked) || rows.iter().any(|row| row.start) {
            return None;
        }
        if !guest.settings.was_running {
            return (!rows.is_empty()).then_some(LOOKS_STOPPED[0]);
        }
        let is_unseen = rows.iter().all(|row| !row.moved && row.target.is_none())
            && self.tables.stored_settings(&guest.id).is_some_and(|stored| !stored.was_running);
        is_unseen.then_some(LOOKS_STOPPED[1])
    }

    /// Describes each instance that is down while the status asks for no person because of it.
    ///
    /// Returns `None` if no worker leads.
    pub(super) fn instances_down_in_silence(&self) -> Option<Vec<String>> {
        let (mut down, w) = (self.instances_down(), self.leader()?);
        down.retain(|g| self.looks_stopped(*g).is_none());
        if down.is_empty() {
            return Some(Vec::new());
        }
        let statuses: Vec<_> =
            (0..self.site.servers.len()).filter_map(|n| Some((n, self.status(w, n)?))).collect();
        let listings = |g: usize| {
            let name = &*self.guests.all[g].id.name;
            statuses.iter().filter_map(move |(n, (condition, all))| {
                Some((*n, condition, all.iter().find(|status| status.name == name)?))
            })
        };
        let worker = &self.workers[w];
        let supervisor = worker.supervisor.as_ref()?;
        // While no restart can begin, the call for a person concerns all instances of the member.
        let is_stuck = |n: usize| {
            let name = &self.site.servers[n].name;
            !self.site.is_readable(self.now)
                || !self.site.is_connected(n)
                    && (!self.store.read(self.db_now()).members[name].is_proven_off()
                        || worker.recovery.obstacle(self.boot(w), supervisor, name).is_some())
        };
        down.retain(|g| {
            !listings(*g)
                .any(|(n, condition, status)| condition.needs_person && (status.needs_person || is_stuck(n)))
        });
        // An instance that was created after the last list cannot be named while the cluster is unreadable.
        let is_called = |g: &usize| {
            statuses
                .iter()
                .any(|(n, (condition, _))| *n == self.guests.all[*g].location && condition.needs_person)
        };
        down.retain(|g| self.site.is_readable(self.now) || !is_called(g));
        let describe = |g: usize| {
            let said: Vec<_> =
                listings(g).map(|(_, condition, status)| (&condition.sentence, status.sentence())).collect();
            format!("{} on s{:02}: {said:?}", self.guests.all[g].id, self.guests.all[g].location)
        };
        Some(down.into_iter().map(describe).collect())
    }
}
