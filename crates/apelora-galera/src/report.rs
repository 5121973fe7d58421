//! What the hosts report to each other. Hosts of different versions exchange these types, so only add fields.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{Attempt, Position, Record, Status, View};

/// The state of a host's MariaDB.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Node {
    /// It is in a primary component, and has that component's data.
    Serving(Position),
    /// Its unit is running or starting, but it is not serving.
    Down,
    /// Its unit is stopped. Only an operator does that.
    Stopped,
    /// It must not be disturbed, or its state is unknown. The text says why, as a clause.
    Busy(String),
}

impl Node {
    /// Interprets the status of a MariaDB that answers.
    pub fn of_status(status: &Status) -> Self {
        let state = status.state();
        if status.is_primary() && ["Synced", "Donor/Desynced", "Joined"].contains(&state) {
            status.position().map_or_else(|| Self::Busy("its position is unknown".to_owned()), Self::Serving)
        } else if status.is_unreplicated() {
            Self::Busy("MariaDB is running without replication".to_owned())
        } else if state == "Inconsistent" {
            Self::Busy("Galera has found the data to be inconsistent".to_owned())
        } else {
            Self::Down
        }
    }

    /// Interprets the unit's `ActiveState`, if MariaDB does not answer. It opens its socket only in a primary component.
    pub fn of_unit(active_state: &str) -> Self {
        match active_state {
            "activating" | "deactivating" => Self::Down,
            "inactive" | "failed" => Self::Stopped,
            _ => Self::Busy("MariaDB does not answer root's queries".to_owned()),
        }
    }
}

/// An operator's confirmation that some hosts are powered off. It lasts while the operator's command runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Order {
    /// The hosts to recover without.
    pub lost: BTreeSet<IpAddr>,
}

/// One host's state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    /// The database's hosts, according to this host.
    pub hosts: BTreeSet<IpAddr>,
    /// The state of MariaDB.
    pub node: Node,
    /// The view in `gvwstate.dat`. It can change until MariaDB is held.
    pub view: Option<View>,
    /// The first two numbers of MariaDB's version.
    pub series: Option<(u32, u32)>,
    /// Always true. An agent of 0.4.0 reads no report without it.
    pub allows_missing_host: bool,
    /// The order of a command that is running on this host.
    pub order: Option<Order>,
    /// The durable state.
    pub record: Record,
}

impl Report {
    /// The saved view, if it may be relied on. Only that of a held host is final.
    pub fn valid_view(&self) -> Option<&View> {
        let view = self.record.measurement().map_or(self.view.as_ref(), |measured| measured.view.as_ref());
        view.filter(|view| self.record.is_valid(view))
    }
}

/// The result of polling a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// Its agent has answered.
    Report(Box<Report>),
    /// The host is running, but its agent is not, or is unreachable while its Galera port is open.
    NoAgent,
    /// The host is unreachable.
    Silent,
}

impl Answer {
    /// The report, if there is one.
    pub fn report(&self) -> Option<&Report> {
        match self {
            Self::Report(report) => Some(report),
            Self::NoAgent | Self::Silent => None,
        }
    }
}

/// The result of one poll of all the database's hosts.
#[derive(Clone, Debug)]
pub struct Survey {
    /// This host's address.
    pub address: IpAddr,
    /// This host's report.
    pub own: Report,
    /// The answer of every other host in [`Report::hosts`].
    pub peers: BTreeMap<IpAddr, Answer>,
}

impl Survey {
    /// The reports of all hosts that have answered, including this one, in the order of their addresses.
    pub fn reports(&self) -> impl Iterator<Item = (IpAddr, &Report)> {
        self.own.hosts.iter().filter_map(|&host| Some((host, self.report(host)?)))
    }

    /// The report of one host.
    pub fn report(&self, host: IpAddr) -> Option<&Report> {
        if host == self.address { Some(&self.own) } else { self.peers.get(&host)?.report() }
    }

    /// The hosts that are unreachable.
    pub fn silent(&self) -> BTreeSet<IpAddr> {
        self.peers.iter().filter(|(_, answer)| **answer == Answer::Silent).map(|(host, _)| *host).collect()
    }

    /// A host that is in a primary component.
    pub fn serving(&self) -> Option<IpAddr> {
        self.reports().find(|(_, report)| matches!(report.node, Node::Serving(_))).map(|(host, _)| host)
    }

    /// A host that is serving another cluster than this one is. Only a forced recovery can cause that.
    pub fn rival(&self) -> Option<IpAddr> {
        let Node::Serving(own) = &self.own.node else { return None };
        let is_rival =
            |report: &Report| matches!(&report.node, Node::Serving(it) if it.cluster != own.cluster);
        self.reports().find(|(_, report)| is_rival(report)).map(|(host, _)| host)
    }

    /// The operator's order. If there are several, all hosts that see them choose the same one.
    pub fn order(&self) -> Option<&Order> {
        self.reports().find_map(|(_, report)| report.order.as_ref())
    }

    /// The attempts that their proposers have not ended.
    pub fn open_attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.reports().filter_map(|(host, report)| report.record.own_attempt(host))
    }
}
