//! Integration tests of the leader's machines.
#![allow(missing_docs, reason = "a test binary")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests, which clippy does not see as tests"
)]

#[allow(dead_code, reason = "shared with the other test programs")]
#[path = "../../../apelora-fencing/tests/it/data.rs"]
mod data;
mod protocol;
