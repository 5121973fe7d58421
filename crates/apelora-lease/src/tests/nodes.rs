//! The hosts of the exhaustive search. Each state of a host gets a number, and each event runs on it only once.
//!
//! The clocks always read [`NOW`]. When time passes, all stored times move back instead, until they are so old that
//! more makes no difference. The watched member's clock is a tenth slower than its peers', which is the worst case.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use super::server::{Server, Trouble};
use super::{FLIGHT, name, roster, secs};
use crate::message::{Ask, Order};
use crate::wire::LEADER;
use crate::{Agent, LEASE, Message, Phase, Report, Roster, Round, Seat, Standing, Time, WAIT};

const NOW: Time = secs(1000);
/// The seat of the member with the instance.
pub const WATCHED: Seat = 0;
/// The peers are interchangeable, so they all run in this seat.
const PEER: Seat = 1;

/// A roster's generation and phase.
pub type Version = (u8, Phase);
pub type Id = u32;
pub type Map<K, V> = HashMap<K, V, BuildHasherDefault<Mixer>>;

/// A fast hash. The standard one would take most of the search's time.
#[derive(Default)]
pub struct Mixer(u64);

impl Hasher for Mixer {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(word.into());
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Numbers values in the order of their first appearance.
pub struct Table<T> {
    pub values: Vec<Rc<T>>,
    ids: Map<Rc<T>, Id>,
}

impl<T: Eq + Hash> Table<T> {
    fn new() -> Self {
        Self { values: Vec::new(), ids: Map::default() }
    }

    fn id(&mut self, value: T) -> Id {
        *self.ids.entry(Rc::new(value)).or_insert_with_key(|value| {
            self.values.push(Rc::clone(value));
            self.values.len() as Id - 1
        })
    }

    pub fn get(&self, id: Id) -> Rc<T> {
        Rc::clone(&self.values[id as usize])
    }
}

/// When an answer that is not lost can arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answers {
    AtOnce,
    /// Any number of times, until the peer answers another request or restarts.
    Late,
    /// One answer in each run may also arrive after that.
    Overtaken,
}

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub members: usize,
    /// The member's highest turn in each roster. It begins in the first, and arming, release and boot each take one.
    pub turns: u64,
    /// How often the member reboots.
    pub reboots: u64,
    /// How much time passes at once, by the peers' clocks.
    pub step: Duration,
    pub answers: Answers,
    /// What may go wrong in any event.
    pub troubles: &'static [Trouble],
    pub roster_changes: bool,
    pub lost_states: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    TimePasses,
    Tick {
        is_hindered: bool,
    },
    Start {
        reboots: bool,
        loses_state: bool,
    },
    GetsRoster(Version),
    Receives(Seat, Id),
    /// The order to bar any boot of the watched member.
    Bars,
    SwapsPeers(Seat, Seat),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    seat: Seat,
    server: Server,
    agent: Option<Agent>,
    file: Version,
    /// The requests that are under way, with their generation. None is ever used up.
    asks: BTreeSet<(u64, Ask)>,
}

/// What the search needs to know of a host's state.
pub struct Facts {
    pub asks: Rc<[Id]>,
    /// Sorts the peers by what the agent remembers of them.
    pub memories: Vec<u64>,
    pub may_incus_run: bool,
    /// Whether a packet of the host can still arrive.
    pub is_heard: bool,
    pub is_barred: bool,
    pub allows_new_roster: bool,
    /// Its report, if that would be a proof from all peers. No other report brings a round closer to one.
    pub vote: Option<Id>,
}

/// The states that an event can lead to, each with the reply.
pub type Outcomes = Rc<[(Id, Option<Id>)]>;

pub struct Nodes {
    bounds: Bounds,
    nodes: Table<Node>,
    pub facts: Vec<Facts>,
    pub messages: Table<(u64, Message)>,
    reports: Table<(u64, Report)>,
    outcomes: Map<(Id, Event), Outcomes>,
}

fn slow(time: Duration) -> Duration {
    time * 10 / 11
}

fn oldest_stamp() -> Time {
    NOW - slow(WAIT)
}

fn aged_stamp(stamp: Time, step: Duration) -> Time {
    stamp.saturating_sub(slow(step)).max(oldest_stamp())
}

impl Nodes {
    pub fn new(bounds: Bounds) -> Self {
        let (nodes, messages, reports) = (Table::new(), Table::new(), Table::new());
        Self { bounds, nodes, facts: Vec::new(), messages, reports, outcomes: Map::default() }
    }

    fn roster(&self, (generation, phase): Version) -> Roster {
        roster(self.bounds.members, generation.into(), phase)
    }

    /// A host whose roster has just been switched on, and which a leader wishes to be armed.
    pub fn first(&mut self, is_watched: bool) -> Id {
        let (seat, mut server) = (if is_watched { WATCHED } else { PEER }, Server::default());
        let mut agent = server.start_agent(NOW, &self.roster((1, Phase::Trial)), Some(seat)).unwrap();
        agent.on_roster(NOW, &self.roster((1, Phase::On)), Some(seat), &mut server);
        let order = Order { quote: agent.report(NOW, &server).quote, wish: Some(true), bars: Vec::new() };
        agent.on_message(NOW, LEADER, &Message::Check(0, Some(order)), &mut server);
        self.id(Node { seat, server, agent: Some(agent), file: (1, Phase::On), asks: BTreeSet::new() })
    }

    fn id(&mut self, mut node: Node) -> Id {
        if let Some(agent) = &mut node.agent {
            agent.forget_policy(NOW, WATCHED);
            if self.bounds.answers == Answers::AtOnce {
                agent.forget_replies();
            }
        }
        let id = self.nodes.id(node);
        if id as usize == self.facts.len() {
            let facts = self.facts_of(&self.nodes.get(id));
            self.facts.push(facts);
        }
        id
    }

    fn facts_of(&mut self, node: &Node) -> Facts {
        let agent = node.agent.as_ref();
        let report = agent.map(|agent| (agent.stored().roster.generation, agent.report(NOW, &node.server)));
        let memory = |seat| BuildHasherDefault::<Mixer>::new().hash_one(agent.map(|it| it.memory_of(seat)));
        let ask = |&(generation, ask): &(u64, Ask)| self.messages.id((generation, Message::Ask(ask)));
        let asks = node.asks.iter().map(ask).collect();
        let allows_new_roster = report.as_ref().is_some_and(|(_, report)| report.allows_new_roster());
        let report = report.filter(|_| node.seat == PEER).map(|report| self.reports.id(report));
        Facts {
            asks,
            memories: (1..self.bounds.members).map(memory).collect(),
            may_incus_run: node.server.may_incus_run,
            is_heard: node.server.can_send(NOW - slow(FLIGHT)),
            is_barred: agent.is_some_and(|agent| agent.stored().is_barred),
            allows_new_roster,
            vote: report.filter(|id| self.proof(&vec![Some(*id); self.bounds.members - 1]).is_some()),
        }
    }

    /// The generation in which these reports of the peers prove the watched member cut off.
    pub fn proof(&self, reports: &[Option<Id>]) -> Option<u8> {
        (1..=2).find(|generation| {
            let mut round = Round::new(&self.roster((*generation, Phase::On)));
            for (seat, report) in (1..).zip(reports) {
                let report = report.map(|id| self.reports.get(id));
                if let Some(report) = report.filter(|report| report.0 == u64::from(*generation)) {
                    round.add(seat, report.1.clone());
                }
            }
            round.standing(&name(WATCHED.into())) == Standing::CutOff
        })
    }

    /// The same answer after time has passed.
    pub fn aged_answer(&mut self, id: Id) -> Id {
        let (generation, Message::Answer(mut answer)) = *self.messages.get(id) else { panic!("no answer") };
        answer.ask.stamp = aged_stamp(answer.ask.stamp, self.bounds.step);
        self.messages.id((generation, Message::Answer(answer)))
    }

    pub fn outcomes(&mut self, id: Id, event: Event) -> Outcomes {
        if let Some(known) = self.outcomes.get(&(id, event)) {
            return Rc::clone(known);
        }
        let (before, bounds, mut found) = (self.nodes.get(id), self.bounds, BTreeSet::new());
        for trouble in [Trouble::None].iter().chain(bounds.troubles) {
            for boot in 1..=if event == Event::Bars { bounds.turns } else { 1 } {
                let mut node = Node::clone(&before);
                node.server.trouble = *trouble;
                let mut reply = self.run(&mut node, event, boot);
                if std::mem::take(&mut node.server.trouble) == Trouble::Dead {
                    (node.agent, reply) = (None, None);
                }
                node.post();
                let turn = node.server.disk.as_ref().map_or(0, |stored| stored.turn);
                if turn <= bounds.turns && node.server.kernel <= bounds.reboots {
                    found.insert((self.id(node), reply.map(|reply| self.messages.id(reply))));
                }
            }
        }
        Rc::clone(self.outcomes.entry((id, event)).or_insert(found.into_iter().collect()))
    }

    fn run(&self, node: &mut Node, event: Event, boot: u64) -> Option<(u64, Message)> {
        let (server, seat) = (&mut node.server, Some(node.seat));
        match (event, &mut node.agent) {
            (Event::TimePasses, _) => node.age(self.bounds.step),
            (Event::Start { reboots, loses_state }, agent) => {
                if reboots {
                    server.boot();
                }
                server.disk.take_if(|_| loses_state);
                *agent = server.start_agent(NOW, &self.roster(node.file), seat);
            }
            (Event::GetsRoster(version), agent) => {
                node.file = version;
                if let Some(agent) = agent {
                    agent.on_roster(NOW, &self.roster(version), seat, server);
                }
            }
            (_, None) => {}
            (Event::Tick { is_hindered }, Some(agent)) => {
                agent.set_hindrance(is_hindered.then_some("it is hindered"));
                agent.tick(NOW, server);
            }
            (Event::Receives(from, id), Some(agent)) => {
                let (generation, message) = &*self.messages.get(id);
                if *generation == agent.stored().roster.generation {
                    return agent.on_message(NOW, from, message, server).map(|reply| (*generation, reply));
                }
            }
            (Event::Bars, Some(agent)) => {
                let order =
                    Order { quote: agent.report(NOW, server).quote, wish: None, bars: vec![(WATCHED, boot)] };
                agent.on_message(NOW, LEADER, &Message::Check(0, Some(order)), server);
            }
            (Event::SwapsPeers(a, b), Some(agent)) => agent.swap_peers(a.into(), b.into()),
        }
        None
    }
}

impl Node {
    /// Puts the new requests under way. Each gets an old twin, which alone stands for it after its turn.
    fn post(&mut self) {
        for (generation, _, message) in std::mem::take(&mut self.server.sent) {
            let Message::Ask(ask) = message else { panic!("an agent sends only requests by itself") };
            self.asks.retain(|(_, other)| other.turn == ask.turn || other.stamp == oldest_stamp());
            self.asks.extend([(generation, ask), (generation, Ask { stamp: oldest_stamp(), ..ask })]);
        }
    }

    fn age(&mut self, step: Duration) {
        let stamp = |stamp| aged_stamp(stamp, step);
        let deadline = |deadline: Time| stamp(deadline - LEASE) + LEASE;
        self.server.valve = self.server.valve.map(deadline);
        if let Some(agent) = &mut self.agent {
            agent.map_times(stamp, deadline, |at| at.saturating_sub(step).max(NOW - WAIT));
        }
        let aged = |&(generation, ask): &(u64, Ask)| (generation, Ask { stamp: stamp(ask.stamp), ..ask });
        self.asks = self.asks.iter().map(aged).collect();
    }
}
