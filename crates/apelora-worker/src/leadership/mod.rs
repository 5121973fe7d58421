//! Leader election, and the work of the elected leader.
//!
//! [`election`] acquires the leader lease. [`leader_loop`] then drives the state machine
//! [`apelora_fencing::Supervisor`], and [`effects`] performs the I/O that the state machine requests. The
//! external systems are behind the traits in [`bmc`], [`cluster`] and [`database`], so that tests can replace
//! them.

mod bmc;
mod bmc_session;
mod cluster;
mod context;
mod database;
mod effects;
mod election;
mod inventory;
mod leader_loop;
mod lease_renewal;
mod member_reports;
mod messages;
mod pass;
mod reporter;
mod status_publisher;
mod term;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use cluster::{ClusterSource, IncusCluster};
pub(crate) use context::WorkerContext;
pub use context::{IdSource, WallClock};
pub(crate) use database::{LeaderLease, StoreDatabase, timed_commit, timed_read, timed_write};
pub(crate) use election::run;
pub(crate) use messages::{LoopMessage, LoopSender};
pub(crate) use pass::PassReading;
pub(crate) use term::LeaderTerm;
