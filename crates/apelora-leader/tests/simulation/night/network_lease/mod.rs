//! Runs the real agents of the network lease, one on each server, and carries their datagrams.
//!
//! The choices have a generator of their own, so that nights without the lease stay what they are.

mod faults;
mod host;
mod people;
mod random;
mod replacement;
mod roster_change;
mod rules;
mod truth;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use apelora_fencing::cluster_view::ClusterView;
use apelora_fencing::network_lease::NetworkLeaseInput;
use apelora_fencing::{MemberName, Ticket};
use apelora_lease::wire::LEADER;
use apelora_lease::{Message, Orders, Phase, Roster, Round};
use apelora_status::document::MemberStatus;
use apelora_status::network_lease::NetworkLeaseStatus;

pub(super) use self::faults::{LeaseFault, inject};
use self::host::{Datagram, Machine, RATES};
use self::people::Opening;
pub(super) use self::random::{honest, with_lies};
pub(super) use self::replacement::Former;
use self::roster_change::{Change, machine_at, server_at};
pub(super) use self::rules::LeaseRules;
use super::NEVER;
use super::rng::Rng;
use super::script::stop_workers_on;
use super::server::Partition;
use super::site::REPLACEMENT;
use super::workers::{Action, Answer, Night};

/// The time between two turns of the agents' loops. All times are in milliseconds.
const TICK: u64 = 700;
/// How long a worker waits for an agent that does not answer.
const ROUND_TIME: u64 = 1_000;
/// How long a round takes in which all answer.
const QUICK_ROUND: Range<u64> = 2..30;

#[derive(Debug)]
pub(crate) struct NetworkLease {
    rng: Rng,
    pub(crate) machines: Vec<Machine>,
    /// The machines that were replaced, and still have power and their links. The key is their id.
    former: BTreeMap<usize, Machine>,
    /// The roster in the shared configuration.
    pub(crate) shared: Arc<Roster>,
    /// The roster's file on each worker's host.
    worker_files: [Arc<Roster>; 2],
    change: Option<Change>,
    opening: Option<Opening>,
    /// The datagrams that are late, with the times of their arrival.
    late: Vec<(u64, Datagram)>,
    /// Whether the agents of a server that has lost only the cluster's network still hear each other.
    pub(crate) has_second_network: bool,
    /// The servers whose agents answer at another address, but not at the one that Incus lists.
    pub(crate) answers_elsewhere: Vec<usize>,
    /// How long every round takes, if that is fixed.
    pub(crate) round_time: Option<u64>,
}

impl Night {
    /// Runs `apelora network-lease enable` for all servers. Their storage is Ceph, which has no locks.
    pub(super) fn enable_network_lease(&mut self, seed: u64) {
        let mut rng = Rng::new(seed.rotate_left(17) ^ 0x1ea5e);
        let all: Vec<_> = (0..self.site.servers.len()).collect();
        let shared = Arc::new(roster_change::roster(&self.site, 1, &all));
        let machine = |n: &usize| {
            let any = rng.range(RATES[0]..RATES[1] + 1);
            Machine::new(*n, rng.pick(&[RATES[0], RATES[1], any, 1_000]), Arc::clone(&shared))
        };
        let machines = all.iter().map(machine).collect();
        self.site.servers.iter_mut().for_each(|server| server.has_gate = true);
        self.guests.has_locks = false;
        self.network_lease = Some(Box::new(NetworkLease {
            machines,
            former: BTreeMap::new(),
            worker_files: [Arc::clone(&shared), Arc::clone(&shared)],
            shared,
            change: Some(Change::new(all, false, self.now)),
            opening: None,
            late: Vec::new(),
            has_second_network: rng.once_in(2),
            answers_elsewhere: Vec::new(),
            round_time: None,
            rng,
        }));
        self.schedule(self.now + TICK, Action::Agents);
    }

    fn with_lease<T>(&mut self, act: impl FnOnce(&mut NetworkLease, &mut Self) -> T) -> T {
        let mut lease = self.network_lease.take().expect("a night with the network lease");
        let result = act(&mut lease, self);
        self.network_lease = Some(lease);
        result
    }

    pub(super) fn tick_agents(&mut self) {
        self.with_lease(NetworkLease::tick);
        self.schedule(self.now + TICK, Action::Agents);
    }

    /// What worker `w` tells its supervisor about the lease in a pass.
    pub(super) fn lease_input(&self, w: usize, view: Option<&ClusterView>) -> Option<NetworkLeaseInput> {
        self.network_lease.as_ref().filter(|it| it.worker_files[w].phase != Phase::Off)?;
        let (recovery, supervisor) = (&self.workers[w].recovery, self.workers[w].supervisor.as_ref()?);
        let plans = view.map(|view| recovery.cut_off_plans(supervisor, view)).unwrap_or_default();
        Some(NetworkLeaseInput { plans })
    }

    /// What the leader says about the lease of server `n`.
    pub(super) fn lease_status(&self, n: usize) -> Option<NetworkLeaseStatus> {
        self.member_status(n)?.network_lease
    }

    /// What the leader says about server `n`.
    pub(super) fn member_status(&self, n: usize) -> Option<MemberStatus> {
        let w = self.leader()?;
        let (worker, at) = (&self.workers[w], self.boot(w));
        let name = &self.site.servers[n].name;
        worker.status.member(at, worker.supervisor.as_ref()?, &worker.recovery, name)
    }

    /// The members whose agents answer worker `w`; `None` if it has no roster in use.
    pub(super) fn answering_agents(&self, w: usize) -> Option<Vec<MemberName>> {
        let lease = self.network_lease.as_ref().filter(|it| it.worker_files[w].phase != Phase::Off)?;
        let roster = &lease.worker_files[w];
        let servers = roster.seats().map(|(seat, _)| server_at(roster, seat));
        Some(
            servers
                .filter(|n| lease.answers(self, Some(w), *n))
                .map(|n| self.site.servers[n].name.clone())
                .collect(),
        )
    }

    /// Carries out a round of worker `w`. The reports are made at once and delivered later.
    pub(super) fn ask_agents(&mut self, w: usize, ticket: Ticket, orders: &Orders) {
        let (after, round) = self.with_lease(|lease, night| {
            let roster = Arc::clone(&lease.worker_files[w]);
            night.check_orders(w, &roster, orders);
            let round = (roster.phase != Phase::Off).then(|| lease.ask(night, Some(w), &roster, orders));
            let is_quick = round.as_ref().is_none_or(Round::is_complete);
            let usual = if is_quick { lease.rng.range(QUICK_ROUND) } else { ROUND_TIME };
            (lease.round_time.unwrap_or(usual), round)
        });
        self.schedule_answer(w, after, Answer::Agents(ticket, self.now, round));
    }
}

impl NetworkLease {
    fn is_unlucky(&mut self, night: &Night, n: u64) -> bool {
        !night.calm && self.rng.once_in(n)
    }

    /// Whether the kernel of server `n` runs.
    fn has_kernel(night: &Night, n: usize) -> bool {
        let server = &night.site.servers[n];
        server.is_up(night.now + server.kernel_lead) && !server.hung
    }

    /// Whether the agent of server `n` handles a datagram now.
    fn listens(&self, night: &Night, n: usize) -> bool {
        let machine = &self.machines[n];
        Self::has_kernel(night, n)
            && machine.on_at == night.site.servers[n].on_at
            && machine.agent.is_some()
            && night.now >= machine.frozen_until
    }

    /// Whether datagrams pass between server `n` and the other servers.
    fn has_link(&self, night: &Night, n: usize) -> bool {
        let partition = night.site.servers[n].partition;
        night.now >= self.machines[n].blocked_until
            && partition.is_none_or(|cut| cut == Partition::Cluster && self.has_second_network)
    }

    /// Whether the agent of server `n` answers worker `w`, or else a command.
    fn answers(&self, night: &Night, w: Option<usize>, n: usize) -> bool {
        let host = w.and_then(|w| night.workers[w].host.as_ref()).map(|host| night.site.index(host));
        let is_reached = match host {
            Some(host) => host == n || (self.has_link(night, host) && self.has_link(night, n)),
            None => {
                night.now >= self.machines[n].blocked_until
                    && matches!(night.site.servers[n].partition, None | Some(Partition::Cluster))
            }
        };
        is_reached && self.listens(night, n) && night.now >= self.machines[n].hidden_until
    }

    fn tick(&mut self, night: &mut Night) {
        let now = night.now;
        self.carry_change_on(night);
        self.carry_opening_on(night);
        for w in 0..self.worker_files.len() {
            if !Arc::ptr_eq(&self.worker_files[w], &self.shared) && self.rng.once_in(2) {
                self.worker_files[w] = Arc::clone(&self.shared);
            }
        }
        let mut due: Vec<_> = self.late.extract_if(.., |(at, _)| *at <= now).map(|(_, it)| it).collect();
        for n in 0..self.machines.len() {
            if !Self::has_kernel(night, n) {
                continue;
            }
            let (server, machine) = (&night.site.servers[n], &mut self.machines[n]);
            if machine.on_at != server.on_at {
                machine.start_kernel(now, server.on_at);
                // Whoever has switched it on has repaired the agent.
                machine.dead_until = Some(machine.dead_until).filter(|until| *until < NEVER).unwrap_or(0);
            }
            if !Arc::ptr_eq(&machine.file, &self.shared) && server.answers(now) && self.rng.once_in(2) {
                machine.file = Arc::clone(&self.shared);
            }
            machine.tick(now);
            self.settle(night, n, &mut due);
        }
        self.tick_former(night, &mut due);
        self.deliver(night, due);
        night.note_witnesses(self);
        for worker in &mut night.workers {
            // A worker behind a closed valve reaches neither its database nor the cluster.
            if worker
                .host
                .as_ref()
                .is_some_and(|host| night.site.servers[night.site.index(host)].is_shut(now))
            {
                worker.away_until = worker.away_until.max(now + TICK + 1);
            }
        }
    }

    /// Hands each datagram to its agent, and then the answers.
    fn deliver(&mut self, night: &mut Night, mut due: Vec<Datagram>) {
        while let Some(datagram) = due.pop() {
            let n = datagram.to % REPLACEMENT;
            if self.machines[n].host.id != datagram.to {
                self.deliver_to_former(night, &datagram, &mut due);
            } else if self.listens(night, n)
                && self.has_link(night, n)
                && night.now >= self.machines[n].deaf_until
            {
                self.machines[n].receive(night.now, &datagram);
                self.settle(night, n, &mut due);
            }
        }
    }

    /// Applies to server `n` what its agent has done. The datagrams that arrive at once go to `due`.
    fn settle(&mut self, night: &mut Night, n: usize, due: &mut Vec<Datagram>) {
        let now = night.now;
        while let Some(datagram) = self.machines[n].host.sent.pop() {
            if !self.has_link(night, n) {
                continue;
            }
            match if night.calm { u64::MAX } else { self.rng.range(0..400) } {
                0..8 => {}
                8..12 => self.late.push((now + self.rng.range(1..9_000), datagram)),
                12 => {
                    self.late.push((now + self.rng.range(1..120_000), datagram.clone()));
                    due.push(datagram);
                }
                _ => due.push(datagram),
            }
        }
        let (server, host) = (&mut night.site.servers[n], &mut self.machines[n].host);
        let was_shut = server.is_shut(now);
        (server.valve_closes_at, server.is_incus_held) = (host.closes_at(), !host.may_incus_run);
        if was_shut && !server.is_shut(now) {
            server.reconnected_at = now;
            night.on_valve_opened(n);
        }
        if std::mem::take(&mut host.must_reboot) {
            night.check_reboot(n, host.disk.as_ref().expect("an agent has a state"));
            let server = &mut night.site.servers[n];
            server.off_since = now;
            server.boot(now);
            let (name, up_at) = (server.name.clone(), now + server.boot_duration);
            stop_workers_on(night, n);
            for worker in night.workers.iter_mut().filter(|worker| worker.host.as_ref() == Some(&name)) {
                worker.away_until = up_at;
            }
        }
    }

    /// Asks all agents of `roster`, as worker `w` or else as a command.
    fn ask(&mut self, night: &mut Night, w: Option<usize>, roster: &Roster, orders: &Orders) -> Round {
        let mut asked = roster.clone();
        for &n in &self.answers_elsewhere {
            asked.members[n].addresses.push([198, 51, 100, 1].into());
        }
        let (mut round, mut due) = (Round::new(&asked), Vec::new());
        for (seat, _) in roster.seats() {
            let (n, generation) = (server_at(roster, seat), roster.generation);
            let message = Message::Check(0, orders.for_seat(roster, seat));
            if machine_at(roster, seat) != self.machines[n].host.id {
                let former = self.former.get_mut(&machine_at(roster, seat));
                if let Some(Message::Report(_, report)) =
                    former.and_then(|it| it.handle(night.now, (generation, LEADER), &message))
                {
                    round.add_from(asked.members[usize::from(seat)].addresses[0], seat, report);
                }
                continue;
            }
            if !self.answers(night, w, n) {
                continue;
            }
            if self.is_unlucky(night, 150) {
                let at = night.now + self.rng.range(1..9_000);
                self.late
                    .push((at, Datagram { generation, from: None, to: machine_at(roster, seat), message }));
                continue;
            }
            if let Some(Message::Report(_, report)) =
                self.machines[n].handle(night.now, (generation, LEADER), &message)
                && !self.is_unlucky(night, 150)
            {
                let unanswered = usize::from(self.answers_elsewhere.contains(&n));
                for source in &asked.members[usize::from(seat)].addresses[unanswered..] {
                    round.add_from(*source, seat, report.clone());
                }
            }
            self.settle(night, n, &mut due);
        }
        self.deliver(night, due);
        round
    }
}
