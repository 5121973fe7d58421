//! The deadline of a client's request.
//!
//! If the database is slow or has lost quorum, a request may run into several timeouts in a row. The deadline
//! limits the total time that the client waits.

use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    static DEADLINE: Instant;
}

/// Runs `work` with a deadline. A database access that is still pending at the deadline fails.
///
/// The deadline does not apply to tasks that `work` spawns.
pub async fn with_deadline<T>(deadline: Instant, work: impl Future<Output = T>) -> T {
    DEADLINE.scope(deadline, work).await
}

/// Returns the deadline of the current request, if it has one.
pub(crate) fn current() -> Option<Instant> {
    DEADLINE.try_with(|deadline| *deadline).ok()
}

/// Returns `timeout`, or the time until the deadline if that is shorter.
pub(crate) fn cap_timeout(timeout: Option<Duration>) -> Option<Duration> {
    let remaining = current().map(|deadline| deadline.saturating_duration_since(Instant::now()));
    timeout.into_iter().chain(remaining).min()
}
