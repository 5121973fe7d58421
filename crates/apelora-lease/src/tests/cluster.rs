//! A cluster in virtual time: real agents with drifting clocks, a network, and a leader with the plainest policy.
//!
//! Each member has one instance. Every step checks that no two copies of it act.

use std::time::Duration;

use super::server::{Server, Trouble};
use super::{FLIGHT, name, roster, secs};
use crate::wire::LEADER;
use crate::{Agent, Message, Orders, Phase, Report, Roster, Round, Seat, Standing, Time, Valve};

const STEP: Duration = Duration::from_millis(250);
const STEPS_PER_TICK: usize = 4;
const STEPS_PER_PASS: usize = 20;
/// How long Incus must miss a member before the leader bars it.
const GRACE: Duration = secs(30);
const BOOT_TIME: Duration = secs(60);

/// Where a member's instance is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub enum Stage {
    Home,
    Proven,
    Moved,
    Started,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub server: Server,
    pub agent: Option<Agent>,
    pub file: Roster,
    /// Whether that file is deleted.
    pub is_removed: bool,
    /// The seat that the host finds for itself.
    pub seat: Option<Seat>,
    /// Whether its agent ends when it is done, and is not started again.
    pub is_stopped: bool,
    pub is_frozen: bool,
    pub is_wished_armed: bool,
    pub stage: Stage,
    /// How often its agent has reset it.
    pub resets: usize,
    pub was_closed: bool,
    /// It is off before this time.
    boots_at: Time,
    /// The speed of its clock, in thousandths.
    rate: u32,
    tick_phase: usize,
    has_copy: bool,
    copy_sent_at: Time,
    online_at: Time,
}

#[derive(Clone, Debug)]
struct Packet {
    due: Time,
    generation: u64,
    from: usize,
    to: usize,
    message: Message,
}

#[derive(Clone, Debug)]
pub struct Cluster {
    pub now: Time,
    pub members: Vec<Member>,
    /// By sender and receiver: whether Incus' packets are lost.
    pub cut_for_incus: Vec<Vec<bool>>,
    /// The same for the agents' datagrams.
    pub cut_for_agents: Vec<Vec<bool>>,
    pub has_database: bool,
    /// How many of a hundred datagrams are lost. As many are late, and as many repeated.
    pub noise: usize,
    /// How often a leader has started a second copy.
    pub starts: usize,
    packets: Vec<Packet>,
    steps: usize,
    random: u64,
}

impl Member {
    fn clock(&self, now: Time) -> Option<Time> {
        now.checked_sub(self.boots_at).map(|uptime| uptime * self.rate / 1000)
    }
}

impl Cluster {
    /// A cluster whose roster is on trial. Its clocks differ by up to a tenth.
    pub fn on_trial(members: usize, seed: u64) -> Self {
        let links = vec![vec![false; members]; members];
        let mut cluster = Self {
            now: Time::ZERO,
            members: Vec::new(),
            cut_for_incus: links.clone(),
            cut_for_agents: links,
            has_database: true,
            noise: 0,
            starts: 0,
            packets: Vec::new(),
            steps: 0,
            random: seed,
        };
        for seat in 0..members {
            let member = Member {
                server: Server { may_incus_run: true, ..Server::default() },
                agent: None,
                file: roster(members, 1, Phase::Trial),
                is_removed: false,
                seat: Some(seat as Seat),
                is_stopped: false,
                is_frozen: false,
                is_wished_armed: true,
                stage: Stage::Home,
                resets: 0,
                was_closed: false,
                boots_at: Time::ZERO,
                rate: [950, 1000, 1045][cluster.below(3)],
                tick_phase: cluster.below(STEPS_PER_TICK),
                has_copy: true,
                copy_sent_at: Time::ZERO,
                online_at: Time::ZERO,
            };
            cluster.members.push(member);
        }
        cluster.run(2);
        cluster
    }

    /// A cluster in which all members are protected.
    pub fn armed(members: usize, seed: u64) -> Self {
        let mut cluster = Self::on_trial(members, seed);
        cluster.publish(1, Phase::On);
        cluster.run(15);
        for _ in 0..cluster.below(STEPS_PER_PASS) {
            cluster.step();
        }
        cluster.assert_protected();
        cluster
    }

    /// A random number, by SplitMix64.
    pub fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    pub fn seats(&self) -> std::ops::Range<usize> {
        0..self.members.len()
    }

    pub fn publish(&mut self, generation: u64, phase: Phase) {
        let file = roster(self.members.len(), generation, phase);
        self.members.iter_mut().for_each(|member| member.file = file.clone());
    }

    /// Cuts the links from `a` to `b` for which `is_cut` holds, and mends the others.
    pub fn cut(&mut self, is_cut: impl Fn(usize, usize) -> bool) {
        let row = |a| self.seats().map(|b| a != b && is_cut(a, b)).collect();
        self.cut_for_agents = self.seats().map(row).collect();
        self.cut_for_incus = self.cut_for_agents.clone();
    }

    pub fn heal(&mut self) {
        self.cut(|_, _| false);
    }

    /// Cuts the member's power for so many seconds.
    pub fn power_off(&mut self, seat: usize, seconds: u64) {
        let member = &mut self.members[seat];
        member.server.boot();
        (member.agent, member.has_copy, member.is_stopped, member.is_frozen) = (None, false, false, false);
        member.boots_at = self.now + secs(seconds);
    }

    pub fn stop_agent(&mut self, seat: usize) {
        self.members[seat].is_stopped = true;
        self.with_agent(seat, |agent, now, _| agent.stop(now));
    }

    pub fn open_by_hand(&mut self, seat: usize) {
        let server = &mut self.members[seat].server;
        (server.valve, server.is_opened_by_hand, server.may_incus_run) = (None, true, true);
        let opening = self.steps as u32;
        self.with_agent(seat, |agent, _, server| {
            agent.on_opening(opening, server);
            agent.on_opened_by_hand();
        });
    }

    pub fn report(&mut self, seat: usize) -> Report {
        self.with_agent(seat, |agent, now, host| agent.report(now, host)).expect("the agent runs")
    }

    pub fn valves(&mut self) -> Vec<Valve> {
        self.seats().map(|seat| self.report(seat).valve).collect()
    }

    /// How many members were reset, and how many others had a closed valve for a time.
    pub fn harm(&self) -> (usize, usize) {
        let reset = self.members.iter().filter(|member| member.resets > 0).count();
        (reset, self.members.iter().filter(|member| member.resets == 0 && member.was_closed).count())
    }

    #[track_caller]
    pub fn assert_protected(&mut self) {
        assert_eq!(self.valves(), vec![Valve::Open; self.members.len()]);
        let round = self.round(0, &Orders::default());
        for seat in self.seats() {
            assert!(round.is_protected(&name(seat)) && self.members[seat].server.may_incus_run, "{round:#?}");
        }
    }

    /// Calls the member's agent, if it runs, and posts what it sends.
    pub fn with_agent<T>(
        &mut self,
        seat: usize,
        call: impl FnOnce(&mut Agent, Time, &mut Server) -> T,
    ) -> Option<T> {
        let member = &mut self.members[seat];
        let now = member.clock(self.now).filter(|_| !member.is_frozen)?;
        let mut result = Some(call(member.agent.as_mut()?, now, &mut member.server));
        if member.server.trouble == Trouble::Dead {
            (member.server.trouble, member.agent, result) = (Trouble::None, None, None);
        }
        for (generation, to, message) in std::mem::take(&mut member.server.sent) {
            self.post(Packet { due: self.now, generation, from: seat, to: to.into(), message });
        }
        result
    }

    fn post(&mut self, packet: Packet) {
        let luck = match self.noise {
            0 => usize::MAX,
            noise => self.below(100) / noise,
        };
        if self.cut_for_agents[packet.from][packet.to] || luck == 0 {
            return;
        }
        if matches!(luck, 1 | 2) {
            let due = packet.due + secs(self.below(90) as u64);
            self.packets.push(Packet { due, ..packet.clone() });
        }
        if luck != 1 {
            self.packets.push(packet);
        }
    }

    fn deliver(&mut self, generation: u64, from: Seat, to: usize, message: &Message) -> Option<Message> {
        self.with_agent(to, |agent, now, server| {
            let has_key = agent.stored().roster.generation == generation;
            has_key.then(|| agent.on_message(now, from, message, server))?
        })?
    }

    /// Asks all agents from the host `asker`.
    pub fn round(&mut self, asker: usize, orders: &Orders) -> Round {
        let roster = self.members[asker].file.clone();
        let mut round = Round::new(&roster);
        for seat in self.seats() {
            let check = Message::Check(0, orders.for_seat(&roster, seat as Seat));
            if !self.cut_for_agents[asker][seat]
                && let Some(Message::Report(_, report)) =
                    self.deliver(roster.generation, LEADER, seat, &check)
                && !self.cut_for_agents[seat][asker]
            {
                round.add(seat as Seat, report);
            }
        }
        round
    }

    pub fn run(&mut self, seconds: u64) {
        (0..seconds as usize * STEPS_PER_TICK).for_each(|_| self.step());
    }

    pub fn step(&mut self) {
        (self.now, self.steps) = (self.now + STEP, self.steps + 1);
        let now = self.now;
        let due: Vec<_> = self.packets.extract_if(.., |packet| packet.due <= now).collect();
        for Packet { generation, from, to, message, .. } in due {
            if let Some(message) = self.deliver(generation, from as Seat, to, &message) {
                self.post(Packet { due: now, generation, from: to, to: from, message });
            }
        }
        for seat in self.seats() {
            if self.steps % STEPS_PER_TICK == self.members[seat].tick_phase {
                self.tick(seat);
            }
            self.watch(seat);
        }
        if self.steps.is_multiple_of(STEPS_PER_PASS) {
            self.lead();
        }
    }

    /// Does what systemd and the agent's program do.
    fn tick(&mut self, seat: usize) {
        let member = &mut self.members[seat];
        let Some(now) = member.clock(self.now).filter(|_| !member.is_frozen) else { return };
        match &mut member.agent {
            Some(agent) if member.is_stopped && agent.is_done(now) => member.agent = None,
            Some(agent) if member.is_removed => agent.on_missing_roster(&mut member.server),
            Some(agent) if agent.stored().roster == member.file && agent.stored().seat == member.seat => {}
            Some(agent) => agent.on_roster(now, &member.file, member.seat, &mut member.server),
            None if member.is_stopped => {}
            None => member.agent = member.server.start_agent(now, &member.file, member.seat),
        }
        self.with_agent(seat, Agent::tick);
        if self.members[seat].server.is_told_to_reboot {
            self.members[seat].resets += 1;
            self.power_off(seat, BOOT_TIME.as_secs());
        }
    }

    fn watch(&mut self, seat: usize) {
        let member = &mut self.members[seat];
        let Some(now) = member.clock(self.now) else { return };
        member.has_copy |= member.server.may_incus_run && member.stage < Stage::Moved;
        member.was_closed |= !member.server.can_send(now);
        if member.has_copy && member.server.can_send(now) {
            assert!(member.stage != Stage::Started, "two copies of {seat}'s instance act at {:?}", self.now);
            member.copy_sent_at = self.now;
        }
    }

    /// Whether the Incus of `a` has that of `b` online.
    fn sees(&self, a: usize, b: usize) -> bool {
        let works = |member: &Member| {
            member.server.may_incus_run
                && member.clock(self.now).is_some_and(|now| member.server.can_send(now))
        };
        works(&self.members[a])
            && works(&self.members[b])
            && !self.cut_for_incus[a][b]
            && !self.cut_for_incus[b][a]
    }

    fn lead(&mut self) {
        let has_majority =
            |a: &usize| 2 * self.seats().filter(|b| self.sees(*a, *b)).count() > self.members.len();
        let Some(leader) = self.seats().find(has_majority).filter(|_| self.has_database) else {
            return self.members.iter_mut().for_each(|member| member.online_at = self.now);
        };
        let round = self.round(leader, &Orders::default());
        let names: Vec<_> = self.seats().map(name).collect();
        let mut bars = Vec::new();
        for (seat, name) in names.iter().enumerate() {
            let (is_online, member) = (self.sees(leader, seat), &mut self.members[seat]);
            match (member.stage, round.standing(name)) {
                _ if is_online => (member.stage, member.online_at) = (Stage::Home, self.now),
                (Stage::Home, Standing::Armed(boot)) if self.now >= member.online_at + GRACE => {
                    bars.push((name.as_str(), boot));
                }
                (Stage::Home, Standing::CutOff) => member.stage = Stage::Proven,
                (Stage::Proven, _) => member.stage = Stage::Moved,
                (Stage::Moved, Standing::CutOff) => {
                    assert!(self.now >= member.copy_sent_at + FLIGHT, "a packet of {name} is under way");
                    member.stage = Stage::Started;
                    self.starts += usize::from(member.has_copy);
                }
                _ => {}
            }
        }
        let wish = |name: &str| Some(self.members[names.iter().position(|it| it == name)?].is_wished_armed);
        let orders = round.orders(wish, &bars);
        self.round(leader, &orders);
    }
}
