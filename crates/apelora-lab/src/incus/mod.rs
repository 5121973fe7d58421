//! A simulated Incus 6.0.4 cluster with its HTTP protocol (`tests/data/incus/README.md`).
//!
//! Each member has its own HTTPS listener on loopback and, optionally, a Unix socket.
//!
//! * [`ClusterPlan`] describes the cluster. [`Cluster`] runs it, simulates failures and reports its real
//!   state.
//! * It uses tokio's clock, so tests may pause the time. There are no background tasks: each access first
//!   processes all events that are due.
//! * It answers like the recorded cluster while members fail, including wrong answers. A member is Offline by
//!   the clock of the answering member, or wrongly Offline after an election. Calls hang, a move ignores
//!   locks, and an instance may still run where nobody sees it.
//!
//! It does not simulate virtual networks, images, snapshots, events and Incus' own healing. It only shows the
//! healing setting.

mod api;
mod call;
mod clock;
mod cluster;
mod control;
mod database;
mod endpoint;
mod envelope;
mod event;
mod instance;
mod machine;
mod operation;
mod operator;
mod plan;
mod resources;
mod show;
#[cfg(test)]
mod tests;
mod world;

pub use cluster::{Cluster, ClusterError};
pub use event::{Event, InstanceName, What};
pub use machine::ApiFault;
pub use plan::{ClusterPlan, InstancePlan, Lease, OfflineMessage, PoolPlan};
