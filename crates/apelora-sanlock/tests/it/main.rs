//! Tests the sanlock client against a scripted daemon.
#![cfg(test)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod contract;
mod hostile;
mod newer;
mod peer;
mod recorded;
