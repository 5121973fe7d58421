//! Tests of recovery against a simulated cluster, in virtual time and without a network.

mod external_changes;
mod faults;
mod harness;
mod leader_killed;
mod moved_and_not_started;
mod normal_operation;
mod random_faults;
mod with_database;
