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

/// Formats a duration for people: `12 s`, `4 min`, `3 h`, `2 days`.
pub fn format_duration(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Formats a number of seconds in two units, rounded up: `48 s`, `3 min 5 s`, `2 h 10 min`, `3 days 4 h`.
pub fn format_downtime(secs: u64) -> String {
    let (total, per_large, large, small) = match secs {
        0..120 => return format!("{secs} s"),
        120..3_600 => (secs, 60, "min", "s"),
        3_600..172_800 => (secs.div_ceil(60), 60, "h", "min"),
        _ => (secs.div_ceil(3_600), 24, "days", "h"),
    };
    match (total / per_large, total % per_large) {
        (whole, 0) => format!("{whole} {large}"),
        (whole, rest) => format!("{whole} {large} {rest} {small}"),
    }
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

    #[test]
    fn a_downtime_is_never_rounded_down() {
        let texts = [119, 120, 185, 3_601, 7_199, 172_801].map(format_downtime);
        assert_eq!(texts, ["119 s", "2 min", "3 min 5 s", "1 h 1 min", "2 h", "2 days 1 h"]);
    }

    #[test]
    fn times_are_told_in_the_unit_that_fits() {
        for (seconds, words) in [
            (0, "0 s"),
            (119, "119 s"),
            (120, "2 min"),
            (7_199, "119 min"),
            (7_200, "2 h"),
            (172_799, "47 h"),
            (172_800, "2 days"),
        ] {
            assert_eq!(format_duration(Duration::from_secs(seconds)), words);
        }
    }
}
