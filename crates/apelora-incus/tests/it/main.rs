//! Tests the client with peers that answer like current and earlier versions of Incus, and with wrong answers.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests")]

mod answers;
mod bodies;
mod calls;
mod hardware;
mod hostile;
mod listed;
mod peer;
mod recordings;
mod trust;
mod wait;

use std::time::Duration;

use tokio::time::Instant;

/// A deadline so distant that no test reaches it.
fn later() -> Instant {
    Instant::now() + Duration::from_secs(600)
}
