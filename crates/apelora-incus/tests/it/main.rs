//! Tests the client against stub servers that imitate several versions of Incus or send invalid answers.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests")]

mod answers;
mod bodies;
mod calls;
mod hardware;
mod hostile;
mod instances;
mod lxd;
mod peer;
mod placement;
mod recordings;
mod summary;
mod trust;
mod wait;

use std::time::Duration;

use tokio::time::Instant;

/// A deadline so distant that no test reaches it.
fn far_deadline() -> Instant {
    Instant::now() + Duration::from_secs(600)
}
