//! Positions in a cluster's sequence of commits, and the recoveries that have forked that sequence.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How many forks a host remembers.
const FORKS_KEPT: usize = 32;

/// A Galera global transaction id: the last commit that a node has.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The cluster's state UUID.
    pub cluster: String,
    /// The sequence number of the commit, or -1 if there is none.
    pub seqno: i64,
}

impl Position {
    /// Parses `UUID:SEQNO`.
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster, seqno) = text.split_once(':')?;
        let is_id = cluster.len() == 36 && cluster.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f' | '-'));
        let seqno = seqno.parse().ok().filter(|_| is_id && !seqno.starts_with('+'))?;
        Some(Self { cluster: cluster.to_owned(), seqno })
    }

    /// Reads `grastate.dat`. The sequence number is -1 unless MariaDB has shut down cleanly.
    pub fn of_grastate(grastate: &str) -> Option<Self> {
        let field = |name| grastate.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        Self::parse(&format!("{}:{}", field("uuid:")?, field("seqno:")?))
    }

    /// Whether this is a real position. A node without data has the nil UUID or the number -1.
    pub fn is_defined(&self) -> bool {
        self.seqno >= 0 && self.cluster.contains(|c| !matches!(c, '0' | '-'))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.cluster, self.seqno)
    }
}

/// A recovery that gave the cluster a new id, because a missing host may have had later commits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fork {
    /// The last commit that the new cluster shares with the old one.
    pub from: Position,
    /// The id of the new cluster.
    pub to: String,
    /// Whether the agents decided on it, so that no acknowledged commit was left behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_automatic: bool,
}

/// The forks that a host knows of, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct History(Vec<Fork>);

impl History {
    /// Adds a fork, unless it is known.
    pub fn add(&mut self, fork: Fork) {
        if !self.is_recovered(&fork.to) {
            self.0.push(fork);
        }
        self.0.drain(..self.0.len().saturating_sub(FORKS_KEPT));
    }

    /// Keeps only the forks that have led to `cluster`. A restored backup brings the audit rows of others.
    #[must_use]
    pub fn lineage(&self, cluster: &str) -> Self {
        let clusters =
            std::iter::once(cluster).chain(self.ancestry(cluster).map(|from| from.cluster.as_str()));
        let mut forks: Vec<_> =
            clusters.filter_map(|to| self.0.iter().find(|fork| fork.to == to)).cloned().collect();
        forks.reverse();
        Self(forks)
    }

    /// Whether `cluster` was created by a recovery.
    pub fn is_recovered(&self, cluster: &str) -> bool {
        self.origin(cluster).is_some()
    }

    /// Whether a recovery has replaced `cluster`.
    pub fn is_superseded(&self, cluster: &str) -> bool {
        self.0.iter().any(|fork| fork.from.cluster == cluster)
    }

    /// The cluster that the last recovery has created.
    pub(crate) fn latest(&self) -> Option<&str> {
        self.0.last().map(|fork| fork.to.as_str())
    }

    /// Whether `cluster` is `ancestor`, or was derived from it by recoveries.
    pub fn descends(&self, cluster: &str, ancestor: &str) -> bool {
        cluster == ancestor || self.ancestry(cluster).any(|from| from.cluster == ancestor)
    }

    /// Whether a node at `newer` has every commit of a node at `older`.
    pub fn contains(&self, newer: &Position, older: &Position) -> bool {
        let mut known = std::iter::once(newer).chain(self.ancestry(&newer.cluster));
        known.any(|position| position.cluster == older.cluster && position.seqno >= older.seqno)
    }

    /// Whether a backup of a node at `older` can have acknowledged commits that a node at `newer` lacks.
    ///
    /// Only an automatic recovery rules that out for the commits that it has left behind.
    pub fn may_have_lost(&self, newer: &Position, older: &Position) -> bool {
        let is_harmless = |fork: &Fork| fork.is_automatic && fork.from.cluster == older.cluster;
        !self.contains(newer, older) && !self.lineage(&newer.cluster).0.iter().any(is_harmless)
    }

    fn origin(&self, cluster: &str) -> Option<&Position> {
        self.0.iter().find(|fork| fork.to == cluster).map(|fork| &fork.from)
    }

    /// The positions at which the ancestors of `cluster` were forked, nearest first.
    fn ancestry(&self, cluster: &str) -> impl Iterator<Item = &Position> {
        // The limit ends a cycle in a damaged record.
        std::iter::successors(self.origin(cluster), |from| self.origin(&from.cluster)).take(self.0.len())
    }
}
