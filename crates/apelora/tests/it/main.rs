//! Integration tests that run the package's programs and check their output and exit codes.

// Test helpers may panic, just like tests.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod accounts;
mod adopt;
mod audit;
mod backup;
mod bmc;
mod bulk_outcomes;
mod certificate_renewal;
mod cluster;
mod command;
mod completion;
mod db;
#[cfg(feature = "demo")]
mod demo;
#[cfg(feature = "demo")]
mod demo_cluster;
mod disk;
#[cfg(feature = "demo")]
mod documents;

mod failures;
mod fence;
mod graph;
mod holds;
mod installed;
mod lease;
mod lease_program;
mod limits;
mod long_lists;
mod maintenance;
mod manual_holds;
mod manual_references;
mod members;
mod move_back;
mod network_lease;
mod nights;
mod nodes;
mod outage_notifications;
mod policy;
mod refusals;
mod report;
mod running;
mod safety_core;
mod server;
mod settings;
mod status;
mod switch;
mod terminal;
mod terminology;
mod work;
mod worker;
