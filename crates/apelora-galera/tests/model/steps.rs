//! The transitions: what the hosts do by themselves, the events that disturb them, and the repairs.

use apelora_galera::Action;

use crate::gate::Gate;
use crate::world::{Command, Hosts, Unit, World, address, members};

/// A kind of disturbance. A scenario says which ones happen, and the search tries every time and every host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A commit on a primary component.
    Write,
    /// A power cut on any set of hosts, with or without a commit that only some of them have on disk.
    PowerCut,
    /// A power cut on all hosts, with such a commit on the last host.
    Blackout,
    /// MariaDB's unit stops on one host, alone or as part of a restart.
    Stop,
    /// It stops on any set of hosts at once.
    StopTogether,
    /// MariaDB leaves cleanly on one host, as under 0.4.0.
    Leave,
    Partition,
    KillAgent,
    /// An agent reads some reports long before it acts, or gives up on a bootstrapped MariaDB.
    Delay,
    /// The gate cannot read the position of a crashed node.
    Misread,
    /// An operator runs `recover --force`, and names exactly the hosts that are powered off.
    Order,
    /// The operator interrupts that command.
    Cancel,
}

#[derive(Clone, Copy, Debug)]
pub enum Step {
    Agent(usize),
    Gate(usize, Gate),
    Launch(usize),
    Join(usize),
    RestoreView(usize),
    Settle(usize),
    EndCommand,

    PowerOn(usize),
    Start(usize),
    StartAgent(usize),
    /// The gate ends a hold, because the agent is not running.
    AgentTimeout(usize),
    Heal,

    Write(Hosts),
    PowerCut {
        hosts: Hosts,
        /// Those of them that have flushed a last commit.
        flushed: Option<Hosts>,
    },
    Stop(Hosts),
    Leave(usize),
    /// The only serving node leaves just as these waiting nodes connect.
    Strand {
        host: usize,
        joiners: Hosts,
    },
    Partition(Hosts),
    KillAgent(usize),
    BeginPoll {
        host: usize,
        early: Hosts,
    },
    GiveUp(usize),
    Misread(usize),
    Order(Command),
}

impl World {
    /// The steps that happen sooner or later. Some may change nothing.
    pub fn automatic_steps(&self) -> Vec<Step> {
        let (mut steps, primary) = (Vec::new(), self.in_state(Unit::Primary));
        for (index, host) in self.hosts.iter().enumerate() {
            if host.has_agent && (host.poll.is_some() || self.decide(index, false) != Some(Action::Wait)) {
                steps.push(Step::Agent(index));
            }
            steps.extend(match host.unit {
                Unit::Gate(Gate::Held) if host.record.measurement().is_some() => None,
                Unit::Gate(gate) => Some(Step::Gate(index, gate)),
                Unit::Launching => Some(Step::Launch(index)),
                Unit::Waiting | Unit::NonPrimary if primary & self.side(index) != 0 => {
                    Some(Step::Join(index))
                }
                Unit::Waiting | Unit::NonPrimary if host.view.is_some() => Some(Step::RestoreView(index)),
                Unit::Primary if !host.record.is_settled && host.record.hold.is_none() => {
                    Some(Step::Settle(index))
                }
                _ => None,
            });
        }
        if self.has_command_succeeded() {
            steps.push(Step::EndCommand);
        }
        steps
    }

    /// The steps that end a fault. They may never happen.
    pub fn repairs(&self) -> Vec<Step> {
        let mut steps = Vec::from_iter((self.split != 0).then_some(Step::Heal));
        for (index, host) in self.hosts.iter().enumerate() {
            match host.unit {
                Unit::PoweredOff if host.lost_on.is_none_or(|it| self.may_return_to(it)) => {
                    steps.push(Step::PowerOn(index));
                }
                Unit::Stopped => steps.push(Step::Start(index)),
                Unit::Gate(Gate::Held) if !host.has_agent => steps.push(Step::AgentTimeout(index)),
                _ => {}
            }
            if !host.has_agent && host.unit != Unit::PoweredOff {
                steps.push(Step::StartAgent(index));
            }
        }
        steps
    }

    /// An operator brings the lost hosts back one at a time, while the command's host is reachable.
    fn may_return_to(&self, host: usize) -> bool {
        self.split == 0 && self.hosts[host].has_agent && !self.is_lost_host_returning()
    }

    /// The model assumes that the command then exits before the next fault. Otherwise its order would apply again.
    fn has_command_succeeded(&self) -> bool {
        self.command.is_some_and(|command| self.in_state(Unit::Primary) & self.side(command.host) != 0)
    }

    fn is_lost_host_returning(&self) -> bool {
        self.select(|host| host.lost_on.is_some() && host.unit != Unit::PoweredOff) != 0
    }

    /// The ways in which an event can happen now.
    pub fn event_steps(&self, event: Event) -> Vec<Step> {
        let (off, primary) = (self.in_state(Unit::PoweredOff), self.in_state(Unit::Primary));
        let (on, agents) = (self.all() & !off, self.select(|host| host.has_agent));
        let subsets = |of: Hosts| (1..=of).filter(move |hosts| hosts & !of == 0);
        match event {
            Event::Write if primary != 0 => vec![Step::Write(primary)],
            _ if self.is_lost_host_returning() || self.has_command_succeeded() => Vec::new(),
            Event::PowerCut => subsets(on)
                .flat_map(|hosts| {
                    let by_others = (hosts & primary != 0 && primary & !hosts != 0).then_some(0);
                    let flushed = subsets(hosts & primary).chain(by_others).map(Some);
                    flushed.chain([None]).map(move |flushed| Step::PowerCut { hosts, flushed })
                })
                .collect(),
            Event::Blackout if on != 0 => {
                vec![Step::PowerCut { hosts: on, flushed: members(primary).last().map(|host| 1 << host) }]
            }
            Event::Stop => {
                members(on & !self.in_state(Unit::Stopped)).map(|host| Step::Stop(1 << host)).collect()
            }
            Event::StopTogether => subsets(on & !self.in_state(Unit::Stopped)).map(Step::Stop).collect(),
            Event::Leave => {
                let last = members(primary).filter(|_| primary.count_ones() == 1);
                let strandings = last.flat_map(|host| {
                    subsets(self.in_state(Unit::Waiting) & self.side(host))
                        .map(move |joiners| Step::Strand { host, joiners })
                });
                members(on & !self.in_state(Unit::Stopped)).map(Step::Leave).chain(strandings).collect()
            }
            Event::Partition if self.split == 0 => subsets(self.all() >> 1).map(Step::Partition).collect(),
            Event::KillAgent => members(agents).map(Step::KillAgent).collect(),
            Event::Delay => members(agents & self.select(|host| host.poll.is_none()))
                .flat_map(|host| {
                    let others = self.all() & !(1 << host);
                    // Delaying a complete survey matters only if it leads to an action.
                    let is_idle = self.decide(host, false) == Some(Action::Wait);
                    let gives_up = is_idle && self.decide(host, true) != Some(Action::Wait);
                    let polls = subsets(others).filter(move |&early| early != others || !is_idle);
                    polls
                        .map(move |early| Step::BeginPoll { host, early })
                        .chain(gives_up.then_some(Step::GiveUp(host)))
                })
                .collect(),
            Event::Misread => {
                let crashed = self.select(|host| host.record.hold.is_some() && !host.is_clean);
                members(crashed & self.in_state(Unit::Gate(Gate::Entry))).map(Step::Misread).collect()
            }
            Event::Order if self.command.is_none() => members(agents)
                .filter(|&host| primary & self.side(host) == 0)
                .map(|host| Step::Order(Command { host, lost: off }))
                .collect(),
            Event::Cancel if self.command.is_some() => vec![Step::EndCommand],
            _ => Vec::new(),
        }
    }

    /// Returns the state after a step.
    pub fn after(&self, step: Step) -> Self {
        let mut world = self.clone();
        world.apply(step);
        world.canonicalize();
        world
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Agent(host) => self.act(host, false),
            Step::Gate(host, gate) => self.advance_gate(host, gate),
            Step::Launch(host) => self.launch(host),
            Step::Join(host) => self.join(host),
            Step::RestoreView(host) => self.restore_view(host),
            Step::Settle(host) => self.settle(host),
            Step::EndCommand => self.command = None,
            Step::PowerOn(host) => {
                self.hosts[host].unit = Unit::Gate(Gate::Entry);
                self.hosts[host].has_agent = true;
            }
            Step::Start(host) => self.hosts[host].unit = Unit::Gate(Gate::Entry),
            Step::StartAgent(host) => self.hosts[host].has_agent = true,
            Step::AgentTimeout(host) => {
                self.hosts[host].update(|record| record.hold = None);
                self.hosts[host].unit = Unit::Gate(Gate::Entry);
            }
            Step::Heal => self.split = 0,
            Step::Write(hosts) => self.commit(hosts),
            Step::PowerCut { hosts, flushed } => self.cut_power(hosts, flushed),
            Step::Stop(hosts) => {
                members(hosts).for_each(|host| self.shut_down(host));
                self.reconfigure(0);
            }
            Step::Leave(host) => self.leave(host),
            Step::Strand { host, joiners } => {
                self.leave(host);
                self.strand(joiners);
            }
            Step::Partition(hosts) => {
                self.split = hosts;
                self.reconfigure(0);
            }
            Step::KillAgent(host) => (self.hosts[host].has_agent, self.hosts[host].poll) = (false, None),
            Step::BeginPoll { host, early } => self.begin_poll(host, early),
            Step::GiveUp(host) => self.act(host, true),
            Step::Misread(host) => self.hosts[host].unit = Unit::Gate(self.enter_gate(host, false)),
            Step::Order(command) => {
                self.command = Some(command);
                members(command.lost).for_each(|lost| self.hosts[lost].lost_on = Some(command.host));
            }
        }
    }

    /// Every node receives a commit before Galera answers, but only those that keep their power are sure to flush it.
    fn cut_power(&mut self, hosts: Hosts, flushed: Option<Hosts>) {
        if let Some(flushed) = flushed {
            self.commit(self.in_state(Unit::Primary) & !hosts | flushed);
        }
        for index in members(hosts) {
            let host = &mut self.hosts[index];
            (host.unit, host.has_agent, host.poll) = (Unit::PoweredOff, false, None);
        }
        self.command = self.command.filter(|command| hosts >> command.host & 1 == 0);
        self.reconfigure(0);
    }

    /// The saved view stays, as it can after a power cut: Galera's deletion of the file is not durable.
    fn leave(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let was_primary = host.unit == Unit::Primary;
        if was_primary || host.unit == Unit::NonPrimary {
            host.update(|record| record.is_leaving = true);
        }
        self.shut_down(index);
        self.reconfigure(Hosts::from(was_primary) << index);
    }

    /// Stops MariaDB, which keeps its saved view. A node that is still starting is killed.
    fn shut_down(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.is_clean |= matches!(host.unit, Unit::Primary | Unit::NonPrimary);
        if host.unit == Unit::Primary && !host.record.is_settled && host.record.hold.is_none() {
            host.update(|record| record.join(address(index)));
        }
        host.unit = Unit::Stopped;
    }
}
