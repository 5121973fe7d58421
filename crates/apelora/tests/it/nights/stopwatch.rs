//! Measures elapsed time excluding CPU wait, so that scenario time limits also work on a busy machine.

use std::fs;
use std::time::Duration;

use tokio::time::Instant;

/// Measures elapsed time, excluding the time that this thread waited for a CPU.
///
/// Each scenario runs on its own thread, whose CPU wait approximates that of the scenario's workers.
pub(super) struct Stopwatch {
    began: Instant,
    waited: Duration,
}

impl Stopwatch {
    pub(super) fn start() -> Self {
        Self { began: Instant::now(), waited: waited() }
    }

    /// The elapsed time, excluding CPU wait.
    pub(super) fn counted(&self) -> Duration {
        self.elapsed().saturating_sub(waited().saturating_sub(self.waited))
    }

    /// Whether this thread waited for a processor for less than a quarter of the time.
    pub(super) fn keeps_up(&self) -> bool {
        self.counted() * 4 > self.elapsed() * 3
    }

    /// The elapsed time, including CPU wait.
    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }
}

/// The total time that this thread has waited for a CPU. Zero if the kernel does not report it.
fn waited() -> Duration {
    // Three numbers: nanoseconds on a processor, nanoseconds of waiting for one, and time slices.
    let text = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let waited = text.split_whitespace().nth(1).and_then(|number| number.parse().ok());
    Duration::from_nanos(waited.unwrap_or_default())
}
