//! Decides whether the cluster can be recovered, and from which host's data.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::view::excludes_other_primary;
use crate::{Answer, Data, Node, Report, Survey};

/// Why a recovery needs an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// Several hosts are missing, or one of only two.
    TooManyMissing,
    /// The saved views do not prove that the missing host is in no primary component.
    MayBePrimary,
    /// An operator's order does not name this unreachable host.
    NotConfirmed(IpAddr),
    /// This host is running, but has no agent that can take part.
    NoAgent(IpAddr),
    /// An operator has stopped this host's MariaDB.
    Stopped(IpAddr),
    /// This host must not be disturbed, for the given reason.
    Busy(IpAddr, String),
    /// This host has another list of the database's hosts.
    HostsDiffer(IpAddr),
    /// A host has consented to an attempt of this host, whose outcome is unknown.
    UnknownOutcome(IpAddr),
    /// No reachable host has data.
    NoData,
    /// The hosts have been through different recoveries.
    Diverged,
    /// This host is the most advanced, but Galera has invalidated its state.
    NotIntact(IpAddr),
    /// This host is the most advanced, but has a newer MariaDB than another host, which could not copy its data.
    NewerSeries(IpAddr),
}

/// The state of the cluster, as far as one survey shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Situation {
    /// This host is in a primary component.
    Serving(IpAddr),
    /// Nothing may be done.
    Blocked {
        /// The reason.
        blocker: Blocker,
        /// The hosts that are unreachable, or whose position is unknown.
        missing: BTreeSet<IpAddr>,
        /// Whether the reason was found by measuring. MariaDB then stays held, or it would be measured again and again.
        is_measured: bool,
    },
    /// An attempt is open, or a consent to an ended one is about to be dropped.
    InProgress,
    /// A recovery without the `missing` hosts is possible, but not every other host is held and measured yet.
    Measurable {
        /// The hosts to leave out.
        missing: BTreeSet<IpAddr>,
    },
    /// `host` may propose an attempt without the `missing` hosts.
    Ready {
        /// The most advanced host.
        host: IpAddr,
        /// The hosts to leave out.
        missing: BTreeSet<IpAddr>,
    },
}

impl Situation {
    /// Assesses a survey.
    pub fn of(survey: &Survey) -> Self {
        if let Some(host) = survey.serving() {
            return Self::Serving(host);
        }
        let mut missing = survey.order().map_or_else(|| survey.silent(), |order| order.lost.clone());
        match check_participants(survey, &missing) {
            Err(blocker) => return Self::Blocked { blocker, missing, is_measured: false },
            Ok(Consents::Pending) => return Self::InProgress,
            Ok(Consents::None) => {}
        }
        if let Err(blocker) = check_missing(survey, &missing) {
            return Self::Blocked { blocker, missing, is_measured: false };
        }
        if participants(survey, &missing).any(|(_, report)| report.record.measurement().is_none()) {
            return Self::Measurable { missing };
        }
        let without_data: Vec<_> =
            participants(survey, &missing).filter(|(_, report)| data(report).is_none()).collect();
        missing.extend(without_data.into_iter().map(|(host, _)| host));
        match check_missing(survey, &missing).and_then(|()| most_advanced(survey, &missing)) {
            Ok(host) => Self::Ready { host, missing },
            Err(blocker) => Self::Blocked { blocker, missing, is_measured: true },
        }
    }
}

/// Whether any participant is bound by a consent that will end without an operator.
enum Consents {
    None,
    Pending,
}

/// The hosts that have answered and are not left out.
pub(crate) fn participants<'a>(
    survey: &'a Survey,
    missing: &BTreeSet<IpAddr>,
) -> impl Iterator<Item = (IpAddr, &'a Report)> + use<'a> {
    let missing = missing.clone();
    survey.reports().filter(move |(host, _)| !missing.contains(host))
}

/// The measured data of a held host.
pub(crate) fn data(report: &Report) -> Option<&Data> {
    report.record.measurement()?.data.as_ref()
}

/// Checks that every host that is not `missing` can take part.
fn check_participants(survey: &Survey, missing: &BTreeSet<IpAddr>) -> Result<Consents, Blocker> {
    for (&host, answer) in survey.peers.iter().filter(|(host, _)| !missing.contains(host)) {
        match answer {
            Answer::Silent => return Err(Blocker::NotConfirmed(host)),
            Answer::NoAgent => return Err(Blocker::NoAgent(host)),
            Answer::Report(_) => {}
        }
    }
    for (host, report) in participants(survey, missing) {
        match &report.node {
            _ if report.hosts != survey.own.hosts => return Err(Blocker::HostsDiffer(host)),
            Node::Stopped => return Err(Blocker::Stopped(host)),
            Node::Busy(reason) => return Err(Blocker::Busy(host, reason.clone())),
            Node::Down | Node::Serving(_) => {}
        }
    }
    let mut consents = Consents::None;
    for consent in participants(survey, missing).filter_map(|(_, report)| report.record.consent.as_ref()) {
        let (id, proposer) = (consent.attempt.id, consent.attempt.host);
        let record = survey.report(proposer).filter(|_| !missing.contains(&proposer)).map(|it| &it.record);
        let is_open = record.and_then(|it| it.own_attempt(proposer)).is_some_and(|open| open.id == id);
        if is_open || record.is_some_and(|record| record.ended.contains(&id)) {
            consents = Consents::Pending;
        } else if survey.order().is_none() {
            return Err(Blocker::UnknownOutcome(proposer));
        }
    }
    Ok(consents)
}

/// Checks that it is safe to recover without the `missing` hosts.
fn check_missing(survey: &Survey, missing: &BTreeSet<IpAddr>) -> Result<(), Blocker> {
    if missing.is_empty() || survey.order().is_some() {
        return Ok(());
    }
    let views: Vec<_> = participants(survey, missing).map(|(_, report)| report.valid_view()).collect();
    // An acknowledged commit may be on only two hosts. And of two hosts, each could recover without the other.
    if missing.len() > 1 || views.len() < 2 {
        Err(Blocker::TooManyMissing)
    } else if !excludes_other_primary(&views) {
        Err(Blocker::MayBePrimary)
    } else {
        Ok(())
    }
}

/// Chooses the host whose data are the newest. Every host that sees the same reports chooses the same one.
fn most_advanced(survey: &Survey, missing: &BTreeSet<IpAddr>) -> Result<IpAddr, Blocker> {
    let hosts: Vec<_> = participants(survey, missing)
        .filter_map(|(host, report)| Some((host, report, data(report)?)))
        .collect();
    let descends_from_all = |report: &Report, own: &Data| {
        let history = &report.record.history;
        hosts.iter().all(|(_, _, other)| history.descends(&own.position.cluster, &other.position.cluster))
    };
    let cluster = match hosts.iter().find(|(_, report, data)| descends_from_all(report, data)) {
        Some((_, _, data)) => &data.position.cluster,
        None if hosts.is_empty() => return Err(Blocker::NoData),
        None => return Err(Blocker::Diverged),
    };
    let (host, report, data) = hosts
        .iter()
        .filter(|(_, _, data)| data.position.cluster == *cluster)
        .max_by_key(|(host, report, data)| {
            (data.position.seqno, data.is_intact, Reverse(report.series), Reverse(*host))
        })
        .ok_or(Blocker::NoData)?;
    let is_older = |other: &Report| other.series.zip(report.series).is_some_and(|(other, own)| other < own);
    if survey.order().is_some() {
        Ok(*host)
    } else if !data.is_intact {
        Err(Blocker::NotIntact(*host))
    } else if hosts.iter().any(|(_, other, _)| is_older(other)) {
        Err(Blocker::NewerSeries(*host))
    } else {
        Ok(*host)
    }
}
