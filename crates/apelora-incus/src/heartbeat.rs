//! Parses the last heartbeat of an Offline member. Incus reports it only in the text of `message`.

use std::time::Duration;

use time::{Date, Month, PrimitiveDateTime, Time, UtcOffset};

/// The last heartbeat of an Offline member, according to the member that returned the member list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LastHeartbeat {
    /// When the Incus database leader stored the heartbeat, in seconds since 1970 (UTC).
    ///
    /// The value does not change while the member is Offline.
    pub at: i64,
    /// The heartbeat's age, according to the clock of the answering member.
    ///
    /// This can overstate the member's downtime, because it includes periods in which the cluster could not
    /// store any heartbeats.
    pub age: Duration,
}

impl LastHeartbeat {
    /// Parses `No heartbeat for 39.782644253s (2026-11-29 23:50:49.416858846 +0000 UTC)`.
    ///
    /// Incus 6.0.4 writes this form. Newer versions write `No heartbeat for 40s (2026-11-29 23:50:49 +0000)`.
    ///
    /// Returns `None` for any other text, and for a time before 1970. Incus reports such a time (the year 1)
    /// if the member never sent a heartbeat.
    pub(crate) fn parse(message: &str) -> Option<Self> {
        let (ago, at) = message.trim().strip_prefix("No heartbeat for ")?.split_once('(')?;
        let at = parse_timestamp(at.strip_suffix(')')?).filter(|at| *at >= 0)?;
        Some(Self { at, age: parse_duration(ago.trim())? })
    }
}

/// Parses a date, a time and an offset. Ignores the name of the time zone after them.
fn parse_timestamp(text: &str) -> Option<i64> {
    let mut words = text.split_ascii_whitespace();
    let (date, clock, offset) = (words.next()?, words.next()?, words.next()?);

    let [year, month, day] = parse_triple(date, '-')?;
    let date = Date::from_calendar_date(year.into(), Month::try_from(to_u8(month)?).ok()?, to_u8(day)?);

    // Drop fractions of a second, as newer versions of Incus do.
    let [hour, minute, second] = parse_triple(clock.split('.').next()?, ':')?;
    let clock = Time::from_hms(to_u8(hour)?, to_u8(minute)?, to_u8(second)?);

    let (sign, digits) = match offset.split_at_checked(1)? {
        ("+", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let (hours, minutes) = digits.split_at_checked(2)?;
    let part = |text: &str| Some(sign * i8::try_from(number(text)?).ok()?);
    let offset = UtcOffset::from_hms(part(hours)?, part(minutes)?, 0);

    Some(PrimitiveDateTime::new(date.ok()?, clock.ok()?).assume_offset(offset.ok()?).unix_timestamp())
}

fn parse_triple(text: &str, separator: char) -> Option<[u16; 3]> {
    let mut parts = text.split(separator).map(number);
    let triple = [parts.next()??, parts.next()??, parts.next()??];
    parts.next().is_none().then_some(triple)
}

/// Parses a number that consists only of digits. `str::parse` alone would also accept a sign.
fn number(text: &str) -> Option<u16> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

fn to_u8(number: u16) -> Option<u8> {
    u8::try_from(number).ok()
}

/// Parses a Go duration such as `39.782644253s`, `1m3.8s` or `26h3m0.5s`.
fn parse_duration(text: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    let mut rest = text;
    while let Some(end) = rest.find(|c: char| !c.is_ascii_digit() && c != '.') {
        let (value, after) = rest.split_at(end);
        let (unit, after) = after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let seconds = match unit {
            "h" => 3600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 1e-3,
            "µs" => 1e-6,
            "ns" => 1e-9,
            _ => return None,
        };
        let part = Duration::try_from_secs_f64(value.parse::<f64>().ok()? * seconds).ok()?;
        sum = sum.checked_add(part)?;
        rest = after;
    }
    // Leftover text means that a number had no unit.
    (rest.is_empty() && !text.is_empty()).then_some(sum)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use time::OffsetDateTime;

    use super::*;

    fn parsed(message: &str) -> Option<(i64, Duration)> {
        LastHeartbeat::parse(message).map(|last| (last.at, last.age))
    }

    #[test]
    fn both_forms_of_one_heartbeat_have_the_same_time() {
        for (message, ago) in [
            ("No heartbeat for 39.782644253s (2026-11-29 23:50:49.416858846 +0000 UTC)", 39_782_644_253),
            ("No heartbeat for 1m3.8s (2026-11-29 23:50:49.9 +0000 UTC)", 63_800_000_000),
            ("No heartbeat for 26h3m0.5s (2026-11-30 00:50:49.416858846 +0100 CET)", 93_780_500_000_000),
            ("No heartbeat for 40s (2026-11-29 23:50:49 +0000)", 40_000_000_000),
            ("No heartbeat for 1m4s (2026-11-30 05:20:49 +0530)", 64_000_000_000),
            ("No heartbeat for 1h0m0s (2026-11-29 20:20:49 -0330)", 3_600_000_000_000),
            ("No heartbeat for 812.5ms (2026-11-29 23:50:49 +0000 UTC m=+0.5)", 812_500_000),
        ] {
            assert_eq!(parsed(message), Some((1_795_996_249, Duration::from_nanos(ago))), "{message}");
        }
    }

    #[test]
    fn any_other_text_is_no_heartbeat() {
        for message in [
            "",
            "Fully operational",
            "No heartbeat for 40s",
            "No heartbeat for 40s ()",
            "No heartbeat for 40s (2026-11-29 23:50:49)",
            "No heartbeat for 40s (2026-11-29 23:50:49 UTC)",
            "No heartbeat for 40s (2026-11-29 23:50:49 +0000",
            "No heartbeat for 40s (2026-11-31 23:50:49 +0000)",
            "No heartbeat for 40s (2026-13-29 23:50:49 +0000)",
            "No heartbeat for 40s (2026-11-29 24:50:49 +0000)",
            "No heartbeat for 40s (2026-11-29-01 23:50:49 +0000)",
            "No heartbeat for 40s (2026-11-29 23:50:49 +9900)",
            "No heartbeat for 40s (2026-11-29 23:50:49 +-1-1)",
            "No heartbeat for  (2026-11-29 23:50:49 +0000)",
            "No heartbeat for 40 (2026-11-29 23:50:49 +0000)",
            "No heartbeat for -40s (2026-11-29 23:50:49 +0000)",
            "No heartbeat for 40 s (2026-11-29 23:50:49 +0000)",
            "No heartbeat for 4.0.1s (2026-11-29 23:50:49 +0000)",
            "No heartbeat for 40d (2026-11-29 23:50:49 +0000)",
            "No heartbeat for 99999999999999999999h (2026-11-29 23:50:49 +0000)",
            // A member that never sent a heartbeat: Go's zero time and maximum duration.
            "No heartbeat for 2562047h47m16.854775807s (0001-01-01 00:00:00 +0000 UTC)",
        ] {
            assert_eq!(parsed(message), None, "{message}");
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_it_panic(
            ago in "[0-9.hmsnµ-]{0,30}",
            at in "[0-9]{0,5}[-:+. ][0-9]{0,3}[-:+. 0-9A-Z\u{80}-\u{200}]{0,40}",
            text in ".{0,100}",
        ) {
            let _ = LastHeartbeat::parse(&format!("No heartbeat for {ago} ({at})"));
            let _ = LastHeartbeat::parse(&format!("No heartbeat for {text})"));
            let _ = LastHeartbeat::parse(&text);
        }

        #[test]
        fn every_heartbeat_is_read_back(at in 0_i64..253_402_300_800, seconds in 0_u64..1 << 33, offset in -14 * 60..=14 * 60_i32) {
            let local = OffsetDateTime::from_unix_timestamp(at).unwrap();
            let local = local.checked_to_offset(UtcOffset::from_whole_seconds(offset * 60).unwrap());
            // Skip local times beyond the year 9999, which cannot be represented.
            prop_assume!(local.is_some());
            let local = local.unwrap();
            let (date, hour, minute, second) = (local.date(), local.hour(), local.minute(), local.second());
            let sign = if offset < 0 { '-' } else { '+' };
            let (hours, minutes) = (offset.abs() / 60, offset.abs() % 60);
            let message = format!(
                "No heartbeat for {}h{}m{}s ({date} {hour:02}:{minute:02}:{second:02} {sign}{hours:02}{minutes:02})",
                seconds / 3600, seconds / 60 % 60, seconds % 60,
            );
            prop_assert_eq!(parsed(&message), Some((at, Duration::from_secs(seconds))), "{}", message);
        }
    }
}
