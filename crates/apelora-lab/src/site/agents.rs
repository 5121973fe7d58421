//! Runs the real agents of the network lease on the machines of a simulated site.
//!
//! Their datagrams are passed on in memory, and their valves cut the simulated machines off.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use apelora_lease::agent::{Found, Stored};
use apelora_lease::roster::{DEFAULT_PORT, Key, Member};
use apelora_lease::wire::LEADER;
use apelora_lease::{Agent, Host, Message, Orders, OwnHindrance, Phase, Roster, Round, Seat, Time, Valve};
use apelora_status::text::hindrance_text;
use tokio::time::Instant;

use crate::incus::{Cluster, ClusterError};
use crate::site::Site;

/// Something that has happened on a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentEvent {
    /// Its valve has a new state.
    Valve(Valve),
    /// Its agent has rebooted it.
    Reboot,
}

/// The agents of all members of a site.
pub struct LeaseAgents {
    cluster: Arc<dyn AsRef<Cluster> + Send + Sync>,
    roster: Roster,
    started: Instant,
    /// By seat.
    members: Mutex<Vec<SimulatedMember>>,
}

impl AsRef<Cluster> for Site {
    fn as_ref(&self) -> &Cluster {
        self.cluster()
    }
}

struct SimulatedMember {
    name: String,
    /// The machine's boot in which `agent` was started.
    boot: u32,
    agent: Option<Agent>,
    host: SimulatedHost,
    /// The state of the valve in the latest event.
    valve: Valve,
}

/// What an agent has done to its machine.
#[derive(Default)]
struct SimulatedHost {
    stored: Option<Stored>,
    outbox: Vec<(Seat, Message)>,
    deadline: Option<Time>,
    starts_incus: bool,
    reboots: bool,
}

impl Host for SimulatedHost {
    fn store(&mut self, stored: &Stored) -> bool {
        self.stored = Some(stored.clone());
        true
    }

    fn send(&mut self, _: &Roster, to: Seat, message: Message) {
        self.outbox.push((to, message));
    }

    fn hold_valve(&mut self, _: &Roster, deadline: Time) -> bool {
        self.deadline = Some(deadline);
        true
    }

    fn remove_valve(&mut self) -> bool {
        self.deadline = None;
        true
    }

    fn let_incus_start(&mut self) {
        self.starts_incus = true;
    }

    fn reboot(&mut self) {
        self.reboots = true;
    }

    fn hindrance_text(&self, hindrance: OwnHindrance) -> &'static str {
        hindrance_text(hindrance)
    }
}

impl SimulatedMember {
    fn runs(&self, cluster: &Cluster) -> bool {
        cluster.is_alive(&self.name).unwrap_or(false)
            && cluster.boots(&self.name).is_ok_and(|it| it == self.boot)
    }

    /// Whether datagrams get to its agent and back. They pass a closed valve.
    fn is_reachable(&self, cluster: &Cluster) -> bool {
        self.runs(cluster) && cluster.is_plugged_in(&self.name).unwrap_or(false)
    }

    fn receive(&mut self, now: Time, from: Seat, message: &Message) -> Option<Message> {
        self.agent.as_mut()?.on_message(now, from, message, &mut self.host)
    }
}

impl LeaseAgents {
    /// Enrols `members` in a new roster, and switches it on. They arm when a leader wishes it.
    ///
    /// # Errors
    /// Fails if a member is unknown.
    pub fn start(
        cluster: Arc<impl AsRef<Cluster> + Send + Sync + 'static>,
        members: &[&str],
    ) -> Result<Self, ClusterError> {
        // Nothing is ever sent to these addresses, or signed with this key.
        let member = |(n, name): (u8, &&str)| Member {
            name: (*name).to_owned(),
            addresses: vec![[192, 0, 2, n].into()],
        };
        let trial = Roster {
            generation: 1,
            phase: Phase::Trial,
            port: DEFAULT_PORT,
            key: Key([0; 32]),
            members: (1..=u8::MAX).zip(members).map(member).collect(),
            open_ports: Vec::new(),
        };
        let roster = Roster { phase: Phase::On, ..trial.clone() };
        let mut members = Vec::new();
        for (seat, Member { name, .. }) in roster.seats() {
            (*cluster).as_ref().gate_incus(name)?;
            let (boot, mut host) = ((*cluster).as_ref().boots(name)?, SimulatedHost::default());
            let found = Found { kernel: boot.to_string(), may_incus_run: true, ..Found::default() };
            let mut agent = Agent::start(Time::ZERO, found, Some((&trial, Some(seat))), &mut host);
            if let Some(agent) = &mut agent {
                agent.on_roster(Time::ZERO, &roster, Some(seat), &mut host);
            }
            members.push(SimulatedMember { name: name.clone(), boot, agent, host, valve: Valve::Released });
        }
        Ok(Self { cluster, roster, started: Instant::now(), members: Mutex::new(members) })
    }

    /// The roster.
    #[must_use]
    pub const fn roster(&self) -> &Roster {
        &self.roster
    }

    fn lock(&self) -> (MutexGuard<'_, Vec<SimulatedMember>>, Time) {
        (self.members.lock().unwrap_or_else(PoisonError::into_inner), self.started.elapsed())
    }

    /// Asks all agents that can be reached for their reports, as a leader does.
    #[must_use]
    pub fn ask(&self, orders: &Orders) -> Round {
        let ((mut members, now), mut round) = (self.lock(), Round::new(&self.roster));
        for ((seat, _), member) in self.roster.seats().zip(members.iter_mut()) {
            let check = Message::Check(0, orders.for_seat(&self.roster, seat));
            if member.is_reachable((*self.cluster).as_ref())
                && let Some(Message::Report(_, report)) = member.receive(now, LEADER, &check)
            {
                round.add(seat, report);
            }
        }
        round
    }

    /// Lets all agents do what is due, and returns what has happened. Call this several times a second.
    ///
    /// # Errors
    /// Fails if a member has been removed from the cluster.
    pub fn tick(&self) -> Result<Vec<(String, AgentEvent)>, ClusterError> {
        let ((mut members, now), cluster) = (self.lock(), (*self.cluster).as_ref());
        for ((seat, _), member) in self.roster.seats().zip(members.iter_mut()) {
            let boot = cluster.boots(&member.name)?;
            if boot != member.boot {
                // Only the disk outlasts a boot.
                let stored = member.host.stored.take();
                let found = Found { stored: stored.clone(), kernel: boot.to_string(), ..Found::default() };
                (member.boot, member.host) = (boot, SimulatedHost { stored, ..SimulatedHost::default() });
                member.agent = Agent::start(now, found, Some((&self.roster, Some(seat))), &mut member.host);
            }
            let runs = member.runs(cluster);
            if let Some(agent) = member.agent.as_mut().filter(|_| runs) {
                agent.tick(now, &mut member.host);
            }
        }
        for (from, _) in self.roster.seats() {
            self.deliver(&mut members, now, from);
        }
        let mut events = Vec::new();
        for member in members.iter_mut() {
            events.extend(apply(member, cluster, now)?.map(|event| (member.name.clone(), event)));
        }
        Ok(events)
    }

    /// Delivers the requests of one agent, and their answers.
    fn deliver(&self, members: &mut [SimulatedMember], now: Time, from: Seat) {
        let (sender, cluster) = (usize::from(from), (*self.cluster).as_ref());
        for (to, message) in std::mem::take(&mut members[sender].host.outbox) {
            let receiver = usize::from(to);
            if members[sender].is_reachable(cluster)
                && members[receiver].is_reachable(cluster)
                && let Some(answer) = members[receiver].receive(now, from, &message)
            {
                members[sender].receive(now, to, &answer);
            }
        }
    }
}

/// Does to the machine what its agent has asked for.
fn apply(
    member: &mut SimulatedMember,
    cluster: &Cluster,
    now: Time,
) -> Result<Option<AgentEvent>, ClusterError> {
    cluster.set_valve_closed(&member.name, member.host.deadline.is_some_and(|deadline| now >= deadline))?;
    if std::mem::take(&mut member.host.starts_incus) {
        cluster.let_incus_start(&member.name)?;
    }
    if std::mem::take(&mut member.host.reboots) {
        cluster.reboot(&member.name)?;
        return Ok(Some(AgentEvent::Reboot));
    }
    let valve = member.agent.as_ref().filter(|_| member.runs(cluster)).map(|agent| agent.valve(now));
    Ok(valve.filter(|valve| std::mem::replace(&mut member.valve, *valve) != *valve).map(AgentEvent::Valve))
}
