//! Integration tests of a worker with a real database and simulated cluster and BMCs.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bmc_checks;
mod evacuation;
mod harness;
mod network_lease;
mod person_confirms;
mod power_off;
mod standby;
