//! Integration tests of the simulated cluster: fidelity to real Incus recordings, failure handling, and use
//! within a simulated site.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests")]

mod agents;
#[expect(clippy::disallowed_methods, reason = "real clients switch simulated machines")]
mod bmcs;
mod breaking;
mod client;
mod descriptions;
mod hardware;
mod instance_faults;
mod likeness;
mod moves;
mod quorum;
mod recordings;
#[expect(clippy::disallowed_methods, reason = "real clients switch simulated machines")]
mod site;
mod starts;
mod support;
mod timelines;
mod wire;
