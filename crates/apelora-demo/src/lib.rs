//! `apelora demo`: runs a complete Apelora deployment on loopback, with temporary data.
//!
//! The `apelora` crate has the command line, and starts the server and the worker against a [`DemoCluster`].

mod cluster;
pub mod control;
pub mod event_log;
pub mod introduction;
mod network_lease;
mod nodes;
mod populate;
mod running;

pub use cluster::DemoCluster;
pub use populate::{PopulateError, populate};
pub use running::{RunningDemo, is_set};
