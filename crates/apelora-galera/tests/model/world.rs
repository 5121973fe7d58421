//! The state of all hosts and of the network.

use std::net::IpAddr;

use apelora_galera::{AttemptId, Backup, Data, Fork, Position, Record, View};

use crate::agent::Poll;
use crate::fingerprint::Shared;
use crate::gate::Gate;

/// A set of hosts, one bit each.
pub type Hosts = u8;
/// A set of commits, one bit each.
pub type Commits = u8;

pub fn members(hosts: Hosts) -> impl Iterator<Item = usize> {
    (0..Hosts::BITS - hosts.leading_zeros())
        .map(|host| host as usize)
        .filter(move |host| hosts >> host & 1 == 1)
}

pub fn address(host: usize) -> IpAddr {
    IpAddr::from([10, 0, 0, host as u8])
}

/// A compact [`Position`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Gtid {
    pub cluster: u8,
    pub seqno: u8,
}

impl Gtid {
    pub fn position(self) -> Position {
        Position { cluster: format!("c{}", self.cluster), seqno: self.seqno.into() }
    }
}

/// What a state transfer copies.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct Database {
    pub gtid: Gtid,
    pub commits: Commits,
    /// The commits that were on a missing host when the precautions were committed.
    pub written_off: Commits,
    /// Those of them that an operator has given up by a forced recovery.
    pub given_up: Commits,
}

/// A primary component, as saved in `gvwstate.dat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SavedView {
    pub members: Hosts,
    /// Exceeds that of each member's previous view.
    pub number: u8,
    /// Distinguishes views with the same members and number.
    pub generation: u8,
}

impl SavedView {
    pub fn view(self) -> View {
        View {
            id: format!("{:b}.{} {}", self.members, self.generation, self.number),
            size: self.members.count_ones() as usize,
        }
    }
}

/// The state of MariaDB's systemd unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unit {
    PoweredOff,
    /// An operator has stopped it.
    Stopped,
    Gate(Gate),
    /// The gate has chosen a bootstrap, and MariaDB is about to start.
    Launching,
    /// MariaDB waits for its first primary component.
    Waiting,
    /// MariaDB has joined a component whose only serving node left at that moment. It never serves.
    Stranded,
    Primary,
    /// MariaDB has lost its quorum.
    NonPrimary,
}

#[derive(Clone, Debug, Hash)]
pub struct Host {
    pub unit: Unit,
    pub record: Shared<Record>,
    pub database: Database,
    /// Whether `grastate.dat` names the cluster.
    pub is_intact: bool,
    /// Whether `grastate.dat` has the sequence number.
    pub is_clean: bool,
    pub safe_to_bootstrap: bool,
    pub view: Option<SavedView>,
    pub started_alone: Option<Gtid>,
    /// The commits in the backups that a finding names.
    pub reported: Commits,
    /// The commits in the backups that are kept without a finding.
    pub unreported: Commits,
    pub has_agent: bool,
    /// A survey that the agent has begun.
    pub poll: Option<Shared<Poll>>,
    /// The host on which an operator has declared this one lost, until this one has passed its gate.
    pub lost_on: Option<usize>,
}

impl Host {
    pub fn update(&mut self, change: impl FnOnce(&mut Record)) {
        let mut record = Record::clone(&self.record);
        change(&mut record);
        self.record = Shared::new(record);
    }

    pub fn data(&self) -> Data {
        Data { position: self.database.gtid.position(), is_intact: self.is_intact }
    }

    pub fn is_running(&self) -> bool {
        matches!(self.unit, Unit::Waiting | Unit::Stranded | Unit::Primary | Unit::NonPrimary)
    }

    /// A backup of the database. The file's name is its content.
    pub fn backup(&self) -> Backup {
        Backup { position: self.database.gtid.position(), file: self.database.commits.to_string().into() }
    }

    /// The commits in the database, and in the backups that a finding names or may yet name.
    pub fn noticed(&self) -> Commits {
        self.record.backups.iter().fold(self.database.commits | self.reported, |all, it| all | content(it))
    }

    /// The commits in the database and in all backups.
    pub fn stored(&self) -> Commits {
        self.noticed() | self.unreported
    }
}

pub fn content(backup: &Backup) -> Commits {
    backup.file.to_string_lossy().parse().unwrap_or_default()
}

/// A running `apelora-galera recover --force`.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Command {
    pub host: usize,
    pub lost: Hosts,
}

#[derive(Clone, Debug, Hash)]
pub struct World {
    pub hosts: Vec<Host>,
    /// The hosts on one side of a partition.
    pub split: Hosts,
    pub command: Option<Command>,
    pub committed: Commits,
    /// The commits that were confirmed, and so acknowledged to a user.
    pub acknowledged: Commits,
    /// For each cluster id, the fork in the audit row of the recovery that created it.
    pub origins: Shared<Vec<Option<Fork>>>,
    /// The number of events so far.
    pub events: usize,
    /// An invariant that the last step has broken.
    pub violation: Option<&'static str>,
}

impl World {
    /// A healthy cluster.
    pub fn new(size: usize) -> Self {
        let record = Record { is_settled: true, has_had_peer: true, ..Record::default() };
        let host = Host {
            unit: Unit::Primary,
            record: Shared::new(record),
            database: Database::default(),
            is_intact: true,
            is_clean: false,
            safe_to_bootstrap: false,
            view: Some(SavedView { members: (1 << size) - 1, number: 0, generation: 0 }),
            started_alone: None,
            reported: 0,
            unreported: 0,
            has_agent: true,
            poll: None,
            lost_on: None,
        };
        Self {
            hosts: vec![host; size],
            split: 0,
            command: None,
            committed: 0,
            acknowledged: 0,
            origins: Shared::new(vec![None]),
            events: 0,
            violation: None,
        }
    }

    pub fn all(&self) -> Hosts {
        (1 << self.hosts.len()) - 1
    }

    pub fn select(&self, is_wanted: impl Fn(&Host) -> bool) -> Hosts {
        let (mut selected, mut bit) = (0, 1);
        for host in &self.hosts {
            selected |= if is_wanted(host) { bit } else { 0 };
            bit <<= 1;
        }
        selected
    }

    pub fn in_state(&self, unit: Unit) -> Hosts {
        self.select(|host| host.unit == unit)
    }

    /// The hosts on the same side of the partition as `host`.
    pub fn side(&self, host: usize) -> Hosts {
        if self.split >> host & 1 == 1 { self.split } else { self.all() & !self.split }
    }

    /// Reduces the counters to what the consents can observe of them, so that equivalent states are equal.
    pub fn canonicalize(&mut self) {
        let has_counted = self.select(|host| host.record.starts != 0 || !host.record.ended.is_empty()) != 0;
        if !has_counted || self.select(|host| host.poll.is_some()) != 0 {
            return;
        }
        let before: Vec<_> = self.hosts.iter().map(|host| host.record.clone()).collect();
        let has_started = self.select(|host| host.record.starts != 0) != 0;
        let is_named = |id: &AttemptId| {
            before.iter().any(|it| it.consent.as_ref().is_some_and(|it| it.attempt.id == *id))
        };
        for host in &mut self.hosts {
            let old = &host.record;
            if old.starts == 0 && !(has_started && old.consent.is_some()) && old.ended.iter().all(is_named) {
                continue;
            }
            host.update(|record| {
                record.starts = 0;
                record.ended.retain(is_named);
                for (peer, starts) in record.consent.iter_mut().flat_map(|it| &mut it.attempt.participants) {
                    let is_current =
                        (0..before.len()).any(|it| address(it) == *peer && before[it].starts == *starts);
                    *starts = if is_current { 0 } else { u64::MAX };
                }
            });
        }
    }
}
