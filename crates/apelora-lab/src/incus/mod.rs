//! A simulated Incus 6.0.4 cluster with its HTTP protocol (`tests/data/incus/README.md`).
//!
//! Each member has its own HTTPS listener on loopback and, optionally, a Unix socket.
//!
//! * [`ClusterPlan`] describes the cluster. [`Cluster`] runs it, simulates failures and reports its real
//!   state.
//! * It uses tokio's clock, so tests may pause the time. No timers drive the simulation: each access first
//!   processes all events that are due.
//! * It reproduces how real Incus behaves during failures, including misleading answers. Each member uses its
//!   own clock to decide who is Offline, and healthy members can appear Offline after an election. Calls can
//!   hang, moving an instance ignores storage locks, and an instance can keep running on an unreachable member.
//!
//! Virtual networks, images, snapshots, events and Incus' automatic healing are not simulated. The API reports
//! `cluster.healing_threshold`, but the setting has no effect.

mod api;
mod clock;
mod cluster;
mod cluster_state;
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
mod request;
mod resources;
mod responses;
#[cfg(test)]
mod tests;

pub use cluster::{Cluster, ClusterError};
pub use event::{ClusterEvent, EventKind, InstanceName};
pub use machine::ApiFault;
pub use plan::{ClusterPlan, InstancePlan, OfflineMessage, PoolPlan, VolumeLocking};
