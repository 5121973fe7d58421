//! A stopwatch that ignores time spent waiting for a CPU, so that busy machines do not fail tests.

use std::fs;
use std::time::Duration;

use tokio::time::Instant;

/// Measures elapsed time, excluding the time that this thread waited for a CPU.
///
/// The excluded time is an estimate of how long the worker processes waited for a CPU.
pub(super) struct Stopwatch {
    began: Instant,
    waited: Duration,
}

impl Stopwatch {
    pub(super) fn start() -> Self {
        Self { began: Instant::now(), waited: waited() }
    }

    /// The elapsed time, minus the time that this thread waited for a CPU.
    pub(super) fn elapsed_without_cpu_wait(&self) -> Duration {
        self.elapsed().saturating_sub(waited().saturating_sub(self.waited))
    }

    /// Whether the machine has spare capacity: this thread spent less than 25 % of the time waiting for a
    /// CPU.
    pub(super) fn has_spare_cpu(&self) -> bool {
        self.elapsed_without_cpu_wait() * 4 > self.elapsed() * 3
    }

    /// The elapsed time, including CPU wait.
    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }
}

/// The total time that this thread has waited for a CPU, or zero if the kernel does not report it.
fn waited() -> Duration {
    // Three numbers: nanoseconds on a processor, nanoseconds of waiting for one, and time slices.
    let text = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let waited = text.split_whitespace().nth(1).and_then(|number| number.parse().ok());
    Duration::from_nanos(waited.unwrap_or_default())
}
