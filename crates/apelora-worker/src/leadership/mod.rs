//! Leader election, and the work of the elected leader.
//!
//! [`election`] acquires the leader lease. [`leader_loop`] then drives the state machines
//! [`apelora_leader::Supervisor`] and [`apelora_leader::Recovery`], and [`effects`] performs their I/O. The
//! external systems are behind the traits in [`bmc`], [`cluster`] and [`database`], so that tests can replace
//! them.

mod address_book;
mod backups;
mod bmc;
mod bmc_session;
mod catalog;
mod cluster;
mod connector;
mod context;
mod database;
mod effects;
mod election;
mod leader_loop;
mod lease_renewal;
mod member_reports;
mod messages;
mod network_watch;
mod new_connection;
mod node_keeper;
mod pass;
mod probe;
mod reporter;
mod self_report;
mod status_publisher;
mod status_snapshot;
mod subscription;
mod term;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use cluster::{ClusterSource, IncusCluster};
pub(crate) use context::WorkerContext;
pub use context::{IdSource, WallClock};
pub(crate) use database::{StoreDatabase, timed_commit, timed_read, timed_write};
pub(crate) use election::run;
#[cfg(test)]
pub(crate) use member_reports::ReportRequest;
pub(crate) use messages::LoopMessage;
pub(crate) use pass::active_roster;

pub(crate) use term::LeaderTerm;
