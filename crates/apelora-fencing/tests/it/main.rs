//! Integration tests of the fencing crate.
#![allow(missing_docs, reason = "a test binary")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "helpers of tests, which clippy does not see as tests"
)]

mod cluster_identity;
#[allow(dead_code, reason = "shared with the tests of apelora-leader")]
mod data;
mod docs;

mod guards;
mod leases;
mod monotone;
mod replay;
