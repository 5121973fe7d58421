//! The clock of a simulated cluster. It follows tokio's clock.

use std::time::Duration;

use time::OffsetDateTime;
use time::macros::format_description;
use tokio::time::Instant;

/// A point in time, in nanoseconds since the Unix epoch.
pub(super) type UnixNanos = i64;

pub(super) const SECOND: i64 = 1_000_000_000;
pub(super) const MILLISECOND: i64 = 1_000_000;

/// Converts a duration to nanoseconds.
pub(super) fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX / 4)
}

/// A clock that maps tokio's time to wall-clock time.
#[derive(Debug, Clone, Copy)]
pub(super) struct WallClock {
    started: Instant,
    wall: UnixNanos,
}

impl WallClock {
    pub(super) fn new(started: Instant, wall: Duration) -> Self {
        Self { started, wall: nanos(wall) }
    }

    /// The wall-clock time at the start of the simulation.
    pub(super) fn start(&self) -> UnixNanos {
        self.wall
    }

    pub(super) fn at(&self, instant: Instant) -> UnixNanos {
        self.wall.saturating_add(nanos(instant.saturating_duration_since(self.started)))
    }

    pub(super) fn instant(&self, at: UnixNanos) -> Instant {
        let after = u64::try_from(at.saturating_sub(self.wall)).unwrap_or(0);
        self.started + Duration::from_nanos(after)
    }
}

fn date(at: UnixNanos) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp_nanos(at.into()).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// Formats a time as Incus does in JSON: RFC 3339 with nine fractional digits.
pub(super) fn rfc3339(at: UnixNanos) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:9]Z");
    date(at).format(format).unwrap_or_default()
}

/// Formats a time in Go's default format.
pub(super) fn go_time(at: UnixNanos) -> String {
    let format =
        format_description!("[year]-[month]-[day] [hour]:[minute]:[second].[subsecond digits:9] +0000 UTC");
    date(at).format(format).unwrap_or_default()
}

/// Formats a time like Go with the layout `2006-01-02 15:04:05 -0700`.
pub(super) fn go_time_in_seconds(at: UnixNanos) -> String {
    let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second] +0000");
    date(at).format(format).unwrap_or_default()
}

/// Formats a duration like Go: `39.782644253s`, `1m3.8s`.
pub(super) fn go_duration(duration: i64) -> String {
    let (hours, minutes) = (duration / (3600 * SECOND), duration / (60 * SECOND) % 60);
    let (seconds, fraction) = (duration / SECOND % 60, duration % SECOND);
    let fraction = match format!("{fraction:09}").trim_end_matches('0') {
        "" => String::new(),
        digits => format!(".{digits}"),
    };
    match (hours, minutes) {
        (0, 0) => format!("{seconds}{fraction}s"),
        (0, _) => format!("{minutes}m{seconds}{fraction}s"),
        _ => format!("{hours}h{minutes}m{seconds}{fraction}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::{SECOND, go_duration, go_time, go_time_in_seconds, rfc3339};

    #[test]
    fn times_look_as_recorded() {
        assert_eq!(go_duration(39_782_644_253), "39.782644253s");
        assert_eq!(go_duration(63 * SECOND + 800_000_000), "1m3.8s");
        assert_eq!(go_duration(3600 * SECOND), "1h0m0s");
        let at = 1_796_000_445_068_381_156;
        assert_eq!(go_time(at), "2026-11-30 01:00:45.068381156 +0000 UTC");
        assert_eq!(go_time_in_seconds(at), "2026-11-30 01:00:45 +0000");
        assert_eq!(rfc3339(at), "2026-11-30T01:00:45.068381156Z");
    }
}
