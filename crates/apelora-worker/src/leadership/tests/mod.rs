//! Tests of the leader loop with the real state machine, on virtual time.

pub(crate) mod fakes;
mod faults;
pub(crate) mod harness;
mod normal_operation;
mod probes;
mod simulated_cluster;
