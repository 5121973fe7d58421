//! The boot-time clock (`CLOCK_BOOTTIME`), which this crate uses instead of the wall clock.

use std::ops::Add;
use std::time::Duration;

/// A time on the worker's boot-time clock (`CLOCK_BOOTTIME`), which also counts during suspend.
///
/// On Linux, `std::time::Instant` stops during suspend. With `Instant`, an expired leader lease could seem
/// valid after the host resumes.
///
/// A `BootTime` can also represent a time before this machine booted, such as the time when an old proof was
/// stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BootTime(Duration);

/// How long before the machine's boot the zero point of [`BootTime`] lies.
const BEFORE_BOOT: Duration = Duration::from_secs(20 * 365 * 86_400);

impl BootTime {
    /// Creates a time from the duration since the machine booted.
    pub const fn new(since_boot: Duration) -> Self {
        Self(BEFORE_BOOT.saturating_add(since_boot))
    }

    /// The duration from the machine's boot to `self`; zero if `self` is earlier than the boot.
    pub const fn since_boot(self) -> Duration {
        self.0.saturating_sub(BEFORE_BOOT)
    }

    /// The time from `earlier` to `self`, saturating at zero.
    pub const fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// Subtracts `duration` from `self`.
    pub const fn earlier(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

impl Add<Duration> for BootTime {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(rhs))
    }
}

/// Reads the boot-time clock. The worker uses the real clock, tests a virtual one.
///
/// The clock must keep advancing while the host is suspended. Otherwise a resumed worker would not notice
/// that its leader lease has expired.
pub trait Clock: Send + Sync {
    /// The current time.
    fn boot(&self) -> BootTime;
}

/// Converts a duration to whole milliseconds.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_the_boot_are_exact() {
        let now = BootTime::new(Duration::from_secs(60));
        let month = Duration::from_secs(30 * 86_400);
        assert_eq!(now.since(now.earlier(month)), month);
        assert_eq!(now.earlier(month).since_boot(), Duration::ZERO);
    }
}
