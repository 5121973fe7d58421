//! Builds the reports of a cluster. Hosts are numbered from 1, and cluster ids are single letters.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::{
    Action, Answer, Attempt, Data, Fork, Hold, Node, Order, Position, Record, Report, Survey, View,
    next_action,
};

pub(super) fn host(number: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, number])
}

pub(super) fn hosts(numbers: &[u8]) -> BTreeSet<IpAddr> {
    numbers.iter().copied().map(host).collect()
}

pub(super) fn at(cluster: &str, seqno: i64) -> Position {
    Position { cluster: cluster.to_owned(), seqno }
}

pub(super) fn fork(from: &str, seqno: i64, to: &str) -> Fork {
    Fork { from: at(from, seqno), to: to.to_owned(), is_automatic: false }
}

pub(super) fn view(number: u64, size: usize) -> View {
    View { id: format!("3 uuid {number}"), size }
}

#[derive(Clone)]
pub(super) struct Site {
    pub(super) answers: BTreeMap<IpAddr, Answer>,
    /// What each host's gate would measure.
    pub(super) data: BTreeMap<IpAddr, Data>,
}

impl Site {
    /// The hosts have booted after a power cut, and have these sequence numbers in the cluster `x`.
    pub(super) fn after_power_cut(seqnos: &[i64]) -> Self {
        let all: BTreeSet<_> = (1..).map(host).take(seqnos.len()).collect();
        let report = Report {
            hosts: all.clone(),
            node: Node::Down,
            view: Some(view(10, all.len())),
            series: Some((11, 8)),
            allows_missing_host: true,
            order: None,
            record: Record { has_had_peer: true, ..Record::default() },
        };
        let data = seqnos.iter().map(|&seqno| Data { position: at("x", seqno), is_intact: true });
        Self {
            answers: all.iter().map(|&host| (host, Answer::Report(Box::new(report.clone())))).collect(),
            data: all.iter().copied().zip(data).collect(),
        }
    }

    pub(super) fn report(&mut self, number: u8) -> &mut Report {
        let Some(Answer::Report(report)) = self.answers.get_mut(&host(number)) else { panic!("no report") };
        report
    }

    pub(super) fn answer(&mut self, number: u8, answer: Answer) {
        self.answers.insert(host(number), answer);
    }

    /// Puts a host's data into the cluster `to`, which a recovery has forked from `x`.
    pub(super) fn recovered(&mut self, number: u8, to: &str) {
        self.report(number).record.history.add(fork("x", 5, to));
        self.data.insert(host(number), Data { position: at(to, 1), is_intact: true });
    }

    pub(super) fn order(&mut self, number: u8, lost: &[u8]) {
        self.report(number).order = Some(Order { lost: hosts(lost) });
    }

    pub(super) fn survey(&self, number: u8) -> Survey {
        let mut peers = self.answers.clone();
        let own = peers.remove(&host(number)).unwrap().report().unwrap().clone();
        Survey { address: host(number), own, peers }
    }

    /// Performs one step of a host's agent, and lets its gate measure after a hold.
    pub(super) fn step(&mut self, number: u8, waited: Duration) -> Action {
        let (survey, data) = (self.survey(number), self.data.get(&host(number)).cloned());
        let id = 100 * u64::from(number) + survey.own.record.ended.len() as u64;
        let (action, record) = (next_action(&survey, waited, id), &mut self.report(number).record);
        record.apply(host(number), &action);
        if record.hold == Some(Hold::Requested) {
            record.enter_gate(host(number));
            record.measure(data, survey.own.view);
        }
        action
    }

    /// Runs all agents in turn. Returns the attempt that is bootstrapped, if any is.
    pub(super) fn run(&mut self, waited: Duration) -> Option<Attempt> {
        let numbers = (1..).zip(self.answers.values()).filter(|(_, answer)| answer.report().is_some());
        let numbers: Vec<u8> = numbers.map(|(number, _)| number).collect();
        let mut turns = numbers.iter().cycle().take(10 * numbers.len());
        let &proposer = turns.find(|&&number| self.step(number, waited) == Action::Bootstrap)?;
        self.report(proposer).record.own_attempt(host(proposer)).cloned()
    }
}
