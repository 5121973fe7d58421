//! The decisions about the replicated database, a MariaDB Galera cluster. Nothing here does I/O.
//!
//! A Galera cluster accepts writes only in its *primary component*. If it has none, one node must be *bootstrapped*.
//! Bootstrapping two nodes splits the database, and bootstrapping an outdated node loses commits.
//!
//! # Automatic recovery
//!
//! Three processes on each host share one durable [`Record`]:
//!
//! * The **agent** polls every host's [`Report`], and applies the result of [`next_action`] to its own record. It never
//!   starts or stops the MariaDB unit, so it cannot undo an operator's stop.
//! * The **start gate** runs before each start of MariaDB, as part of its unit. While the record has a [`Hold`], it
//!   keeps MariaDB from starting. Otherwise it follows [`admit`].
//! * The **watchdog** calls [`Record::join`] once the node is synced with a primary component.
//!
//! A recovery has four steps:
//!
//! 1. Each agent stores a hold and kills MariaDB. systemd restarts the unit, whose gate measures the position.
//! 2. The most advanced host proposes an [`Attempt`].
//! 3. Every other participant stores its consent.
//! 4. The proposer sees all consents, and lets its gate bootstrap. The others then release their holds, and join.
//!
//! # Why there are never two primary components
//!
//! * A participant consents only if its MariaDB has not started since the report on which the attempt is based. So no
//!   participant is in a primary component when the attempt commits.
//! * Consent is exclusive, and discards the two things from which a node can form a primary component by itself: its
//!   saved view and its `safe_to_bootstrap` flag.
//! * A missing host is left out only if the participants prove that it is in no primary component: see
//!   [`View`]. Only an operator's [`Order`] replaces that proof.
//! * Without an order, the participants are most of the hosts, so two attempts always share one.
//!
//! # Why no acknowledged change is lost
//!
//! A user's change [is on two disks](is_confirmed) before it is acknowledged, and an automatic recovery leaves at most
//! one host out. The leader's writes and shutdown locks are not confirmed; the precautions of a recovery cover them.
//!
//! A recovery without some host gives the cluster a new id, so that host can only rejoin by a full state transfer.
//! Before any start, a host backs its data up unless a running peer is known to [contain](History::contains) it.

mod action;
mod admission;
mod confirmation;
mod diagnosis;
mod position;
mod record;
mod report;
mod situation;
pub mod start;
mod status;
mod view;
pub mod watchdog;

pub use action::{ALL_HOSTS_WAIT, Action, BOOTSTRAP_WAIT, MISSING_HOST_WAIT, next_action};
pub use admission::{Admission, Discard, PEER_WAIT, admit};
pub use confirmation::is_confirmed;
pub use diagnosis::{Diagnosis, STATUS_COMMAND, describe_rival, diagnose};
pub use position::{Fork, History, Position};
pub use record::{Attempt, AttemptId, Backup, Consent, Data, Hold, Measurement, Record};
pub use report::{Answer, Node, Order, Report, Survey};
pub use situation::{Blocker, Situation};
pub use status::Status;
pub use view::View;

#[cfg(test)]
mod tests;
