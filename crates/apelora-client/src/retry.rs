//! Decides when a refused request is repeated.

use std::time::Duration;

/// Limits for retries of requests that the server refused temporarily.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Maximum number of attempts, including the first one.
    pub max_attempts: u32,
    /// The pause before the next attempt. The server may ask for a longer one.
    pub pause: Duration,
    /// The retry deadline, measured from the first attempt.
    pub max_elapsed: Duration,
}

impl Default for RetryPolicy {
    /// Five attempts, two seconds apart, within fifteen seconds.
    fn default() -> Self {
        Self { max_attempts: 5, pause: Duration::from_secs(2), max_elapsed: Duration::from_secs(15) }
    }
}

impl RetryPolicy {
    /// Returns the pause before the next attempt, or `None` if no more attempts are allowed.
    ///
    /// `attempts` is the number of attempts so far, `elapsed` the time since the first, and `retry_after` the
    /// delay that the server requested.
    pub(crate) fn next_pause(
        &self,
        attempts: u32,
        elapsed: Duration,
        retry_after: Option<Duration>,
    ) -> Option<Duration> {
        let pause = retry_after.map_or(self.pause, |retry_after| retry_after.max(self.pause));
        let in_time = elapsed.checked_add(pause).is_some_and(|at| at <= self.max_elapsed);
        (attempts < self.max_attempts && in_time).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_are_bounded_in_number_and_in_time() {
        let retry = RetryPolicy::default();
        let seconds = Duration::from_secs;
        assert_eq!(retry.next_pause(1, seconds(0), None), Some(seconds(2)));
        assert_eq!(retry.next_pause(4, seconds(13), None), Some(seconds(2)));
        assert_eq!(retry.next_pause(5, seconds(8), None), None);
        assert_eq!(retry.next_pause(1, seconds(14), None), None);
        assert_eq!(retry.next_pause(1, seconds(0), Some(seconds(5))), Some(seconds(5)));
        assert_eq!(retry.next_pause(1, seconds(0), Some(seconds(1))), Some(seconds(2)));
        assert_eq!(retry.next_pause(1, seconds(0), Some(seconds(16))), None);
        assert_eq!(retry.next_pause(1, seconds(0), Some(Duration::MAX)), None);
    }
}
