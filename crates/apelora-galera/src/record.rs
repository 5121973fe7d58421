//! The durable state of one host, and its transitions.
//!
//! Hosts send their records to each other, and keep them across upgrades, so only add fields.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::{Action, Discard, Fork, History, Position, View};

/// How many ended attempts a host remembers. A consent to an older one ends only by a join or an operator's order.
const ENDED_KEPT: usize = 32;

/// A random number that identifies an attempt.
pub type AttemptId = u64;

/// The data of a stopped node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Data {
    /// Its last commit.
    pub position: Position,
    /// False if Galera has invalidated `grastate.dat`, as it does during a schema change or after an inconsistency.
    pub is_intact: bool,
}

/// What the start gate has read while MariaDB was stopped.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Measurement {
    /// `None` if the node has no data, or if they cannot be read.
    pub data: Option<Data>,
    /// `None` if the node has left its last view, or has discarded it.
    pub view: Option<View>,
}

/// The agent's stop of MariaDB. In every state but `Requested`, MariaDB is not running and cannot start.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    /// The agent kills MariaDB until the start gate takes over.
    Requested,
    /// The start gate is reading the position.
    Measuring,
    /// The start gate is waiting for the agent.
    Measured(Measurement),
    /// All participants have consented, and the start gate is bootstrapping this node.
    Bootstrapping,
}

/// One host's proposal to bootstrap the cluster from its own data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attempt {
    /// Identifies this attempt.
    pub id: AttemptId,
    /// The proposer.
    pub host: IpAddr,
    /// The proposer's position.
    pub position: Position,
    /// The hosts that must consent, including the proposer, each with its [`Record::starts`].
    pub participants: BTreeMap<IpAddr, u64>,
    /// The hosts that are left out.
    pub missing: BTreeSet<IpAddr>,
    /// Whether an operator has ordered it.
    pub is_forced: bool,
}

impl Attempt {
    /// The fork by which this attempt has given the cluster the new id `to`.
    pub fn fork(&self, to: String) -> Fork {
        Fork { from: self.position.clone(), to, is_automatic: !self.is_forced }
    }
}

/// A host's promise to take part in no other bootstrap. It never expires.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Consent {
    /// The attempt that the host has consented to.
    pub attempt: Attempt,
    /// Whether the host is the proposer, and has started MariaDB for this attempt.
    pub is_bootstrapped: bool,
}

/// A backup that was made before a start, because a state transfer could have overwritten unreplicated commits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Backup {
    /// The position of the data in the backup.
    pub position: Position,
    /// The path of the dump.
    pub file: PathBuf,
}

/// Everything that a host must remember about recoveries. Each change is on disk before any other host can see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// How often the start gate has let MariaDB start.
    pub starts: u64,
    /// The agent's stop of MariaDB.
    pub hold: Option<Hold>,
    /// The pending consent. A proposer consents to its own attempt.
    pub consent: Option<Consent>,
    /// This host's attempts that can never bootstrap again, oldest first.
    pub ended: Vec<AttemptId>,
    /// Whether the saved view and `safe_to_bootstrap` are void, because another node may have been bootstrapped.
    pub has_withdrawn: bool,
    /// Whether the saved view is void, because a clean leave has begun. Galera's deletion of the file is not durable.
    pub is_leaving: bool,
    /// The text of `gvwstate.dat` while an isolated MariaDB shuts down, until it is back in that file.
    pub kept_view: Option<String>,
    /// Whether MariaDB has started, but has not been seen serving since.
    pub is_joining: bool,
    /// The saved view that MariaDB was started with.
    pub view_at_start: Option<View>,
    /// The position from which the node was entitled to start alone, if it was started to look for a cluster first.
    pub deferred_start: Option<Position>,
    /// Whether the data may have a new cluster id, but not yet the precautions of `apelora db restored`.
    pub needs_precautions: bool,
    /// The recoveries that have changed the cluster's id.
    pub history: History,
    /// Whether the audit row, the history and the backups have been dealt with since the last start.
    pub is_settled: bool,
    /// The attempt that has bootstrapped this node, until it has an audit row.
    pub unaudited: Option<Attempt>,
    /// The backups that are kept until the node has joined a cluster.
    pub backups: Vec<Backup>,
    /// Whether the database has had a second host since `apelora setup` or a forced recovery.
    pub has_had_peer: bool,
    /// Why the start gate has last refused to start MariaDB.
    pub problem: Option<String>,
}

impl Record {
    /// The attempt that this host, whose address is `own`, has proposed and not ended.
    pub fn own_attempt(&self, own: IpAddr) -> Option<&Attempt> {
        self.consent.as_ref().map(|consent| &consent.attempt).filter(|attempt| attempt.host == own)
    }

    /// The start gate's measurement, if MariaDB is being held.
    pub const fn measurement(&self) -> Option<&Measurement> {
        match &self.hold {
            Some(Hold::Measured(measurement)) => Some(measurement),
            _ => None,
        }
    }

    /// Whether the view from `gvwstate.dat` may be relied on.
    pub fn is_valid(&self, saved: &View) -> bool {
        !self.discard().view && !self.is_unproven(saved)
    }

    /// Whether the node has saved this view while joining, so that the component may have no node with the data.
    ///
    /// If the last serving node shuts down just as others connect, Galera marks it as `safe_to_bootstrap`, and also
    /// leaves the joiners in a primary component, which never serves. Their view proves nothing, and restoring it would
    /// create a second primary component.
    pub fn is_unproven(&self, saved: &View) -> bool {
        self.is_joining && self.view_at_start.as_ref() != Some(saved)
    }

    /// Whether the node, which was the last to shut down, has looked for a primary component and found none.
    ///
    /// A peer without an agent does not show whether its node is serving or only waiting. An ordinary start finds that
    /// out, but erases the position in `grastate.dat`. A node that has met a cluster has saved a view, or has begun a
    /// state transfer, which invalidates its data.
    pub fn has_found_no_cluster(&self, data: Option<&Data>, saved_view: Option<&View>) -> bool {
        let is_unchanged =
            |data: &Data| data.is_intact && self.deferred_start.as_ref() == Some(&data.position);
        self.is_joining && saved_view.is_none() && data.is_some_and(is_unchanged)
    }

    /// What must be deleted from Galera's files before MariaDB starts without a bootstrap.
    pub const fn discard(&self) -> Discard {
        let is_bound = self.has_withdrawn || self.consent.is_some() || self.needs_precautions;
        Discard { view: is_bound || self.is_leaving, flag: is_bound }
    }

    /// Applies the agent's action. The record must be the one that the action was decided on.
    pub fn apply(&mut self, own: IpAddr, action: &Action) {
        match action {
            Action::Wait | Action::Restart => {}
            Action::Hold => (self.hold, self.problem) = (Some(Hold::Requested), None),
            Action::Release => self.hold = None,
            Action::Consent(attempt) => {
                self.consent = Some(Consent { attempt: attempt.clone(), is_bootstrapped: false });
                (self.has_withdrawn, self.problem) = (true, None);
            }
            Action::EndConsent => self.end_consent(own),
            Action::Bootstrap => self.hold = Some(Hold::Bootstrapping),
        }
    }

    /// Records that the start gate has begun, which means that MariaDB is not running.
    ///
    /// A permission to bootstrap does not outlive the gate that it was given to. After a reboot, an operator may have
    /// recovered the cluster without this host, so the agent must see the consents again.
    pub fn enter_gate(&mut self, own: IpAddr) {
        if self.consent.as_ref().is_some_and(|consent| consent.is_bootstrapped) {
            self.end_consent(own);
        }
        self.hold = self.hold.as_ref().map(|_| Hold::Measuring);
    }

    /// Stores the start gate's measurement, unless the agent has released the hold.
    pub fn measure(&mut self, data: Option<Data>, saved_view: Option<View>) {
        let view = saved_view.filter(|view| self.is_valid(view));
        self.hold = self.hold.as_ref().map(|_| Hold::Measured(Measurement { data, view }));
    }

    /// Records a start without a bootstrap, after [`Self::discard`] was applied to Galera's files. `view` is what
    /// `gvwstate.dat` still has.
    pub fn start(&mut self, own: IpAddr, view: Option<View>) {
        if self.own_attempt(own).is_some() {
            self.end_consent(own);
        }
        self.has_withdrawn = false;
        self.count_start(view);
    }

    /// Records that the data have a new cluster id and the precautions.
    pub fn fork(&mut self, fork: Fork) {
        self.history.add(fork);
        self.needs_precautions = false;
    }

    /// Records a start with a bootstrap.
    pub fn bootstrap(&mut self) {
        if let Some(consent) = &mut self.consent {
            consent.is_bootstrapped = true;
        }
        self.has_had_peer = self.consent.as_ref().is_some_and(|consent| !consent.attempt.is_forced);
        self.count_start(None);
    }

    /// Records that the node is synced with a primary component.
    ///
    /// This ends a consent. If its attempt commits, every primary component descends from that attempt.
    pub fn join(&mut self, own: IpAddr) {
        self.end_consent(own);
        (self.has_withdrawn, self.needs_precautions, self.is_joining) = (false, false, false);
    }

    fn count_start(&mut self, view: Option<View>) {
        (self.is_joining, self.view_at_start, self.deferred_start) = (true, view, None);
        (self.hold, self.problem) = (None, None);
        (self.is_leaving, self.is_settled) = (false, false);
        self.starts += 1;
    }

    /// Drops the consent. For the proposer, this stores the abort that the other participants wait for.
    fn end_consent(&mut self, own: IpAddr) {
        self.ended.extend(self.own_attempt(own).map(|attempt| attempt.id));
        self.ended.drain(..self.ended.len().saturating_sub(ENDED_KEPT));
        self.consent = None;
    }
}
