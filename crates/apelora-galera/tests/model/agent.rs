//! The agent, as in `sharing/agent/recovery.rs` of `apelora-host`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use apelora_galera::{Action, Answer, Node, Order, Record, Report, Survey, next_action};

use crate::fingerprint::{Cache, Shared};
use crate::gate::Gate;
use crate::world::{Gtid, Hosts, SavedView, Unit, World, address, members};

thread_local! {
    static ACTIONS: Cache<Action> = Cache::new();
}

/// A compact [`Answer`].
#[derive(Clone, Debug, Hash)]
pub enum Reply {
    Silent,
    NoAgent,
    Report { record: Shared<Record>, state: State, view: Option<SavedView>, order: Option<Hosts> },
}

/// A compact [`Node`].
#[derive(Clone, Copy, Debug, Hash)]
pub enum State {
    Serving(Gtid),
    Down,
    Stopped,
}

/// The replies that an agent has read, by host. It reads the others just before it acts.
#[derive(Debug, Hash)]
pub struct Poll(Vec<Option<Reply>>);

impl Poll {
    pub fn shows(&self, wanted: SavedView) -> bool {
        self.0.iter().any(|reply| matches!(reply, Some(Reply::Report { view, .. }) if *view == Some(wanted)))
    }
}

impl Reply {
    fn answer(&self, size: usize) -> Answer {
        let (record, state, view, order) = match self {
            Self::Silent => return Answer::Silent,
            Self::NoAgent => return Answer::NoAgent,
            Self::Report { record, state, view, order } => (record, state, view, order),
        };
        Answer::Report(Box::new(Report {
            hosts: (0..size).map(address).collect(),
            node: match state {
                State::Serving(gtid) => Node::Serving(gtid.position()),
                State::Down => Node::Down,
                State::Stopped => Node::Stopped,
            },
            view: view.map(SavedView::view),
            series: None,
            allows_missing_host: true,
            order: order.map(|lost| Order { lost: members(lost).map(address).collect() }),
            record: Record::clone(record),
        }))
    }
}

/// The answers of all hosts but `own`.
pub fn peers(own: usize, replies: &[Reply]) -> BTreeMap<IpAddr, Answer> {
    let others = replies.iter().enumerate().filter(|(host, _)| *host != own);
    others.map(|(host, reply)| (address(host), reply.answer(replies.len()))).collect()
}

pub fn survey(host: usize, replies: &[Reply]) -> Survey {
    let Answer::Report(own) = replies[host].answer(replies.len()) else {
        unreachable!("the agent is not running")
    };
    Survey { address: address(host), own: *own, peers: peers(host, replies) }
}

impl World {
    /// What `reader` would read from each host now.
    pub fn replies(&self, reader: usize) -> Vec<Reply> {
        let side = self.side(reader);
        let mut replies = Vec::with_capacity(self.hosts.len());
        for host in &self.hosts {
            let index = replies.len();
            let state = match host.unit {
                Unit::Primary => State::Serving(host.database.gtid),
                Unit::Stopped => State::Stopped,
                _ => State::Down,
            };
            replies.push(if host.unit == Unit::PoweredOff || side >> index & 1 == 0 {
                Reply::Silent
            } else if host.has_agent {
                let order = self.command.filter(|command| command.host == index).map(|command| command.lost);
                Reply::Report { record: host.record.clone(), state, view: host.view, order }
            } else {
                Reply::NoAgent
            });
        }
        replies
    }

    /// Reads the own report and those of `early`, for an action that is stored at any later time.
    pub fn begin_poll(&mut self, host: usize, early: Hosts) {
        let replies = self.replies(host).into_iter().enumerate();
        let read = replies.map(|(peer, reply)| (peer == host || early >> peer & 1 == 1).then_some(reply));
        self.hosts[host].poll = Some(Shared::new(Poll(read.collect())));
    }

    /// Decides the agent's action. Returns `None` if the record has changed since the poll began.
    ///
    /// All waits have elapsed, because the search may delay the step anyway. But an agent that never waited for a
    /// bootstrapped MariaDB to start would kill it forever, so that wait elapses only if `is_impatient`.
    pub fn decide(&self, host: usize, is_impatient: bool) -> Option<Action> {
        let (own, mut replies) = (&self.hosts[host], self.replies(host));
        if let Some(poll) = &own.poll {
            for (reply, early) in replies.iter_mut().zip(&poll.0) {
                early.iter().for_each(|early| reply.clone_from(early));
            }
        }
        if !matches!(&replies[host], Reply::Report { record, .. } if record.is_same(&own.record)) {
            return None;
        }
        let has_waited = is_impatient || own.unit != Unit::Launching;
        let compute = || {
            let waited = if has_waited { Duration::MAX } else { Duration::ZERO };
            let id = own.record.ended.iter().max().map_or(1000 * host as u64, |id| id + 1);
            next_action(&survey(host, &replies), waited, id)
        };
        Some(ACTIONS.with(|cache| cache.get(&(host, has_waited, &replies), compute)))
    }

    /// Completes a survey, and applies its action.
    pub fn act(&mut self, host: usize, is_impatient: bool) {
        let action = self.decide(host, is_impatient);
        let own = &mut self.hosts[host];
        own.poll = None;
        let Some(action) = action else { return };
        own.update(|record| record.apply(address(host), &action));
        if matches!(action, Action::Hold | Action::Restart) && own.is_running() {
            own.unit = Unit::Gate(Gate::Entry);
            self.reconfigure(0);
        }
    }
}
