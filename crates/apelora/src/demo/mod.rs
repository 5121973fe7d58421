//! `apelora demo`: runs a complete Apelora deployment on loopback, with temporary data.

mod cluster;
pub(crate) mod control;
pub(crate) mod event_log;
mod network_lease;
mod nodes;
mod populate;

pub(crate) use cluster::DemoCluster;
pub(crate) use populate::populate;
