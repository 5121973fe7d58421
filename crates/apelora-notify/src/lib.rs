//! Decides which messages people get about the cluster, and when.
//!
//! [`announce()`] compares the verdict, the holds and the list of targets with the [`Memory`] of what was
//! last announced. [`choose`] picks a target's next message, and [`after_attempt`] decides when a delivery is tried
//! again. None does I/O or reads a clock.
//!
//! While the database is unavailable, [`OutageMemory`] decides instead, for each host separately.

mod announce;
mod database_outage;
mod database_recoveries;
mod health;
mod holds;
mod message;
mod proofs;
mod queue;
mod retry;
#[cfg(test)]
mod tests;
mod verdict;
mod windows;

pub use announce::{Announced, Input, Listener, Memory, Outgoing, announce, may_beat};
pub use database_outage::{Diagnosis, OutageMemory};
pub use database_recoveries::Recovery;
pub use holds::HOLD_BATCH;
pub use message::{Content, Message, Severity, Topic};
pub use proofs::{PROOF_BATCH, Proof};
pub use queue::{Choice, VERDICT_MARKS, Waiting, choose, choose_oldest};
pub use retry::{Failure, FailureKind, HEARTBEAT_INTERVAL, NextStep, OUTBOX_RETENTION, after_attempt};
pub use windows::{RunningWindow, WINDOW_WARNING};
