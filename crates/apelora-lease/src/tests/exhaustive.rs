//! Searches all states of real agents and rounds for one in which two copies of an instance act.
//!
//! One member has an instance, and the others are its peers. No step is ever forced, which covers every partition and
//! every pause of a process. Each request can arrive at any time and again, each answer can be lost, and any
//! agent can restart. No guard restrains the leaders: they bar any boot at any peer. They move the instance after a
//! round has shown the member as cut off, and start it after another that began after the move.
//!
//! A host that gets the roster's file gets the newest one. The second roster has the same members and a new key.

use std::collections::BTreeSet;
use std::collections::hash_map::Entry;

use super::nodes::{Answers, Bounds, Event, Id, Map, Nodes, Version, WATCHED};
use super::secs;
use super::server::Trouble;
use crate::roster::peers_for_proof;
use crate::{Phase, Seat, WAIT};

const MAX_PEERS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Hash)]
enum Stage {
    Watching,
    Proven,
    Moved,
    Started,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Hash)]
struct Peer {
    node: Id,
    /// Its report in the leader's round.
    report: Option<Id>,
    overtaken_answer: Option<Id>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    member: Id,
    peers: [Peer; MAX_PEERS],
    has_old_copy: bool,
    stage: Stage,
    newest_roster: Version,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Member(Event),
    Peer(Event),
    /// A peer handles this request, and the member its answer.
    Exchange(Id),
    Other(&'static str),
}

/// A state that a search must reach, or it has shown nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Goal {
    /// The new copy has started, and the old one runs behind a closed valve.
    Contained,
    KnowsItsBar,
    /// The member has rebooted and started the instance between the proof and the move.
    BackBeforeTheMove,
    /// Its Incus runs again, and the new copy has started.
    BackAfterTheMove,
    ContainedAcrossRosters,
    ProvenInTheSecondRoster,
}

struct Search {
    bounds: Bounds,
    nodes: Nodes,
    proofs: Map<[Option<Id>; MAX_PEERS], Option<u8>>,
    reached: BTreeSet<Goal>,
    next: Vec<(Step, State)>,
}

impl State {
    fn with_peer(mut self, index: usize, change: impl FnOnce(&mut Peer)) -> Self {
        change(&mut self.peers[index]);
        self
    }

    fn with_new_round(self, stage: Stage) -> Self {
        Self { peers: self.peers.map(|peer| Peer { report: None, ..peer }), stage, ..self }
    }
}

impl Search {
    fn peers(&self) -> std::ops::Range<usize> {
        0..self.bounds.members - 1
    }

    fn only(&mut self, node: Id, event: Event) -> Id {
        self.nodes.outcomes(node, event)[0].0
    }

    /// What can happen to any host.
    fn host_events(&self, state: State) -> impl Iterator<Item = Event> + use<> {
        let loss = self.bounds.lost_states.then_some(Event::Start { reboots: false, loses_state: true });
        let roster = self.bounds.roster_changes.then_some(Event::GetsRoster(state.newest_roster));
        [Some(Event::Start { reboots: false, loses_state: false }), loss, roster].into_iter().flatten()
    }

    fn time_step(&mut self, mut state: State) {
        state.member = self.only(state.member, Event::TimePasses);
        for peer in &mut state.peers[self.peers()] {
            peer.node = self.only(peer.node, Event::TimePasses);
            peer.overtaken_answer = peer.overtaken_answer.map(|id| self.nodes.aged_answer(id));
        }
        self.next.push((Step::Other("time passes"), state));
    }

    fn member_step(&mut self, step: Step, state: State, event: Event) {
        let has_old_copy = state.has_old_copy && !matches!(event, Event::Start { reboots: true, .. });
        for &(member, _) in &*self.nodes.outcomes(state.member, event) {
            self.next.push((step, State { member, has_old_copy, ..state }));
        }
    }

    fn member_steps(&mut self, state: State) {
        let own = [
            Event::Tick { is_hindered: false },
            Event::Tick { is_hindered: true },
            Event::Start { reboots: true, loses_state: false },
        ];
        for event in self.host_events(state).chain(own) {
            self.member_step(Step::Member(event), state, event);
        }
    }

    fn peer_steps(&mut self, state: State, index: usize) {
        let (peer, seat) = (state.peers[index], index as Seat + 1);
        for event in self.host_events(state).chain([Event::Bars]) {
            for &(node, _) in &*self.nodes.outcomes(peer.node, event) {
                self.next.push((Step::Peer(event), state.with_peer(index, |peer| peer.node = node)));
            }
        }
        let may_hold = self.bounds.answers == Answers::Overtaken
            && state.peers.iter().all(|peer| peer.overtaken_answer.is_none());
        // A peer repeats its newest answer, so a request that arrives again stands for a late answer too.
        for &ask in &*self.nodes.facts[state.member as usize].asks.clone() {
            let event = Event::Receives(WATCHED, ask);
            for &(node, answer) in &*self.nodes.outcomes(peer.node, event) {
                let asked = state.with_peer(index, |peer| peer.node = node);
                self.next.push((Step::Peer(event), asked));
                let Some(answer) = answer else { continue };
                self.member_step(Step::Exchange(ask), asked, Event::Receives(seat, answer));
                if may_hold {
                    let held = asked.with_peer(index, |peer| peer.overtaken_answer = Some(answer));
                    self.next.push((Step::Peer(event), held));
                }
            }
        }
        if let Some(event) = peer.overtaken_answer.map(|answer| Event::Receives(seat, answer)) {
            self.member_step(Step::Member(event), state, event);
        }
        let is_asked = matches!(state.stage, Stage::Watching | Stage::Moved) && peer.report.is_none();
        if let Some(vote) = self.nodes.facts[peer.node as usize].vote.filter(|_| is_asked) {
            let reported = state.with_peer(index, |peer| peer.report = Some(vote));
            self.next.push((Step::Other("a peer reports"), reported));
        }
    }

    /// The stages only advance, because a former leader may act on what it has learnt at any later time.
    fn leader_steps(&mut self, state: State) {
        let (reports, peers) = (state.peers.map(|peer| peer.report), self.peers());
        let proof = *self.proofs.entry(reports).or_insert_with(|| self.nodes.proof(&reports[peers]));
        if proof == Some(2) {
            self.reached.insert(Goal::ProvenInTheSecondRoster);
        }
        let (what, stage) = match (state.stage, proof) {
            (Stage::Watching, Some(_)) => ("the leader proves the member cut off", Stage::Proven),
            (Stage::Proven, _) => ("a leader moves the instance", Stage::Moved),
            (Stage::Moved, Some(_)) => ("the leader starts the new copy", Stage::Started),
            (stage, _) => ("the leader changes, or begins a new round", stage),
        };
        self.next.push((Step::Other(what), state.with_new_round(stage)));
    }

    /// The watched member need not confirm, nor any other while the rest is a majority: they may be proven off.
    fn roster_steps(&mut self, state: State) {
        let confirms = |peer: &&Peer| self.nodes.facts[peer.node as usize].allows_new_roster;
        let confirmed = state.peers[self.peers()].iter().filter(confirms).count();
        let is_confirmed = confirmed + 1 >= peers_for_proof(self.bounds.members);
        let versions: &[Version] = match state.newest_roster {
            (1, Phase::On) => &[(1, Phase::Releasing)],
            (1, _) if is_confirmed => &[(1, Phase::On), (2, Phase::Trial)],
            (1, _) => &[(1, Phase::On)],
            _ => &[(2, Phase::On)],
        };
        for &newest_roster in versions {
            self.next.push((Step::Other("a person changes the roster"), State { newest_roster, ..state }));
        }
    }

    /// Lets Incus start the instance wherever it can, and sorts the peers.
    fn settle(&mut self, mut state: State) -> State {
        let may_incus_run = self.nodes.facts[state.member as usize].may_incus_run;
        state.has_old_copy |= may_incus_run && state.stage < Stage::Moved;
        for end in self.peers() {
            for index in (0..end).rev() {
                let memories = &self.nodes.facts[state.member as usize].memories;
                if (state.peers[index], memories[index]) <= (state.peers[index + 1], memories[index + 1]) {
                    break;
                }
                state.peers.swap(index, index + 1);
                state.member =
                    self.only(state.member, Event::SwapsPeers(index as Seat + 1, index as Seat + 2));
            }
        }
        state
    }

    /// Notes the goals that `state` reaches. Returns whether two copies act in it.
    fn judge(&mut self, state: State) -> bool {
        let facts = &self.nodes.facts[state.member as usize];
        let has_two_copies = state.stage == Stage::Started && state.has_old_copy;
        let acts = state.has_old_copy && facts.is_heard;
        let is_back = !state.has_old_copy && facts.may_incus_run;
        let goals = [
            (Goal::Contained, has_two_copies),
            (Goal::KnowsItsBar, has_two_copies && facts.is_barred),
            (Goal::BackBeforeTheMove, state.stage == Stage::Moved && acts),
            (Goal::BackAfterTheMove, state.stage == Stage::Started && is_back),
            (Goal::ContainedAcrossRosters, has_two_copies && state.newest_roster.0 == 2),
        ];
        self.reached.extend(goals.into_iter().filter(|(_, is_reached)| *is_reached).map(|(goal, _)| goal));
        has_two_copies && acts
    }

    fn expand(&mut self, state: State) -> Vec<(Step, State)> {
        self.time_step(state);
        self.member_steps(state);
        self.peers().for_each(|index| self.peer_steps(state, index));
        self.leader_steps(state);
        if self.bounds.roster_changes {
            self.roster_steps(state);
        }
        std::mem::take(&mut self.next)
    }

    fn tell(&self, step: Step) -> String {
        let message = |id| self.nodes.messages.get(id);
        match step {
            Step::Member(Event::Receives(_, id)) => format!("the member receives {:?}", message(id)),
            Step::Peer(Event::Receives(_, id)) => format!("a peer receives {:?}", message(id)),
            Step::Exchange(id) => format!("a peer answers {:?}", message(id)),
            Step::Member(event) => format!("the member: {event:?}"),
            Step::Peer(event) => format!("a peer: {event:?}"),
            Step::Other(what) => what.to_owned(),
        }
    }
}

/// Visits all states within `bounds`. Fails with the shortest run in which two copies act, or if a goal is missed.
fn assert_safe(title: &str, bounds: Bounds, goals: &[Goal]) {
    let mut nodes = Nodes::new(bounds);
    let peer = Peer { node: nodes.first(false), ..Peer::default() };
    let first = State {
        member: nodes.first(true),
        peers: [peer; MAX_PEERS],
        has_old_copy: true,
        stage: Stage::Watching,
        newest_roster: (1, Phase::On),
    };
    let mut search =
        Search { bounds, nodes, proofs: Map::default(), reached: BTreeSet::new(), next: Vec::new() };
    let mut seen = Map::from_iter([(first, ())]);
    // Each state with the one before it, and the step between them.
    let mut queue = vec![(first, 0, Step::Other("the lease is switched on"))];
    let (mut at, mut transitions) = (0, 0_u64);
    while let Some(&(state, ..)) = queue.get(at) {
        if search.judge(state) {
            let run = std::iter::successors(Some(at), |at| (*at > 0).then(|| queue[*at].1));
            let mut run: Vec<_> = run.map(|at| search.tell(queue[at].2)).collect();
            run.reverse();
            panic!("{title}: two copies act after\n{}", run.join("\n"));
        }
        for (step, next) in search.expand(state).into_iter().filter(|(_, next)| *next != state) {
            let next = search.settle(next);
            transitions += 1;
            // After the move, a member that has lost its copy never gets one again.
            if next.stage >= Stage::Moved && !next.has_old_copy && state.stage < Stage::Started {
                continue;
            }
            if let Entry::Vacant(entry) = seen.entry(next) {
                entry.insert(());
                queue.push((next, at, step));
            }
        }
        at += 1;
    }
    println!("{title}: {} states, {transitions} transitions", queue.len());
    for goal in [Goal::Contained, Goal::KnowsItsBar].iter().chain(goals) {
        assert!(search.reached.contains(goal), "{title}: no state is {goal:?}");
    }
}

const THREE: Bounds = Bounds {
    members: 3,
    turns: 3,
    reboots: 1,
    step: WAIT,
    answers: Answers::AtOnce,
    troubles: &[],
    roster_changes: false,
    lost_states: false,
};
const LATE: Bounds = Bounds { answers: Answers::Late, ..THREE };
const TROUBLES: &[Trouble] = &[
    Trouble::DiskFails,
    Trouble::DiskFailsLate,
    Trouble::ValveFails,
    Trouble::ValveFailsLate,
    Trouble::DiesAfter(1),
    Trouble::DiesAfter(2),
];
const RETURNS: &[Goal] = &[Goal::BackBeforeTheMove, Goal::BackAfterTheMove];
const ROSTERS: &[Goal] = &[Goal::ContainedAcrossRosters, Goal::ProvenInTheSecondRoster];

#[test]
fn a_member_arms_releases_and_reboots() {
    assert_safe("four turns, late answers", Bounds { turns: 4, reboots: 2, ..LATE }, RETURNS);
}

/// After 48 s, the last packet of a member with a slow clock is still under way.
#[test]
fn clocks_drift_and_packets_take_their_time() {
    assert_safe("steps of 48 s, late answers", Bounds { step: secs(48), ..LATE }, RETURNS);
}

#[test]
fn answers_overtake_each_other() {
    assert_safe("an overtaken answer", Bounds { answers: Answers::Overtaken, ..THREE }, RETURNS);
}

#[test]
fn disks_and_valves_fail_and_agents_die_between_two_calls() {
    assert_safe("troubles", Bounds { troubles: TROUBLES, ..THREE }, RETURNS);
}

#[test]
fn agents_lose_their_state() {
    assert_safe("lost states, late answers", Bounds { lost_states: true, ..LATE }, RETURNS);
}

#[test]
fn the_roster_changes() {
    assert_safe("a new roster", Bounds { roster_changes: true, ..THREE }, ROSTERS);
}

#[test]
fn four_members_need_one_peer_for_a_lease() {
    assert_safe("four members", Bounds { members: 4, ..THREE }, RETURNS);
}

#[test]
fn five_members_need_two_peers_for_a_lease() {
    assert_safe("five members", Bounds { members: 5, ..THREE }, RETURNS);
}

#[test]
#[ignore = "the long form: on demand"]
fn long_form() {
    let searches = [
        ("five turns, late answers", Bounds { turns: 5, reboots: 2, ..LATE }, RETURNS),
        ("steps of 24 s", Bounds { step: secs(24), ..THREE }, RETURNS),
        ("four members, late answers", Bounds { members: 4, ..LATE }, RETURNS),
        ("four members, five turns", Bounds { members: 4, turns: 5, reboots: 2, ..THREE }, RETURNS),
        ("five members, four turns", Bounds { members: 5, turns: 4, ..THREE }, RETURNS),
        ("troubles, four turns", Bounds { troubles: TROUBLES, turns: 4, ..THREE }, RETURNS),
        ("a new roster, lost states", Bounds { roster_changes: true, lost_states: true, ..THREE }, ROSTERS),
    ];
    for (title, bounds, goals) in searches {
        assert_safe(title, bounds, goals);
    }
}
