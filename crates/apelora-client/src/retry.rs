//! Decides when a refused request is repeated.

use std::time::Duration;

/// Limits for retries of requests that the server refused temporarily.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retry {
    /// Maximum number of attempts, including the first one.
    pub tries: u32,
    /// The pause before the next attempt. The server may ask for a longer one.
    pub pause: Duration,
    /// The retry deadline, measured from the first attempt.
    pub within: Duration,
}

impl Default for Retry {
    /// Five attempts, two seconds apart, within fifteen seconds.
    fn default() -> Self {
        Self { tries: 5, pause: Duration::from_secs(2), within: Duration::from_secs(15) }
    }
}

impl Retry {
    /// Returns the pause before the next attempt, or `None` if no more attempts are allowed.
    ///
    /// `made` is the number of attempts so far, `since` the time since the first, and `asked` the delay that
    /// the server requested.
    pub(crate) fn next(&self, made: u32, since: Duration, asked: Option<Duration>) -> Option<Duration> {
        let pause = asked.map_or(self.pause, |asked| asked.max(self.pause));
        let in_time = since.checked_add(pause).is_some_and(|at| at <= self.within);
        (made < self.tries && in_time).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_are_bounded_in_number_and_in_time() {
        let retry = Retry::default();
        let seconds = Duration::from_secs;
        assert_eq!(retry.next(1, seconds(0), None), Some(seconds(2)));
        assert_eq!(retry.next(4, seconds(13), None), Some(seconds(2)));
        assert_eq!(retry.next(5, seconds(8), None), None);
        assert_eq!(retry.next(1, seconds(14), None), None);
        assert_eq!(retry.next(1, seconds(0), Some(seconds(5))), Some(seconds(5)));
        assert_eq!(retry.next(1, seconds(0), Some(seconds(1))), Some(seconds(2)));
        assert_eq!(retry.next(1, seconds(0), Some(seconds(16))), None);
        assert_eq!(retry.next(1, seconds(0), Some(Duration::MAX)), None);
    }
}
