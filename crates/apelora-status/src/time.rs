//! Formats durations for operators.

use std::time::Duration;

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
