//! The two clocks, and the kernel's name for this boot.

use std::time::Duration;

use apelora_lease::Time;
use rustix::time::{ClockId, clock_gettime};

use crate::Result;

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[expect(clippy::disallowed_methods, reason = "the one place where this program reads a clock")]
fn read(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}

/// The clock of the lease. It is never stepped, and runs during a suspend.
pub fn now() -> Time {
    read(ClockId::Boottime)
}

/// A reading of both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// The time since 1970.
    pub wall: Duration,
    pub now: Time,
}

impl Moment {
    /// Reads the wall clock first, so that a pause between the two readings brings a deadline closer.
    pub fn read() -> Self {
        let wall = read(ClockId::Realtime);
        Self { wall, now: now() }
    }

    /// Whether the wall clock was stepped since `earlier`.
    pub fn is_stepped_since(self, earlier: Self) -> bool {
        (self.wall + earlier.now).abs_diff(earlier.wall + self.now) > Duration::from_millis(500)
    }
}

pub fn boot_id() -> Result<String> {
    match std::fs::read_to_string(BOOT_ID) {
        Ok(id) => Ok(id.trim().to_owned()),
        Err(error) => Err(format!("Cannot read {BOOT_ID}: {error}. Mount /proc.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_in_either_direction_is_noticed() {
        let at = |wall, now| Moment { wall: Duration::from_secs(wall), now: Duration::from_secs(now) };
        assert!(!at(1010, 20).is_stepped_since(at(1000, 10)));
        assert!(at(1011, 20).is_stepped_since(at(1000, 10)));
        assert!(at(5, 20).is_stepped_since(at(1000, 10)));
    }
}
