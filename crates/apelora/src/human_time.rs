//! Parses times and durations as people type them.

use apelora_maintenance::json::{parse_iso, parse_zoned};
use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use time::{Duration, OffsetDateTime, PrimitiveDateTime};

const FORMS: &str = "give a time such as 22:00, \"Sat 22:00\", \"tomorrow 06:00\" or \"2026-11-30 16:00\", a duration such as \
                     2h, or ISO 8601 such as 2026-11-30T16:00:00Z";
const UNITS: [(&[&str], i64); 5] = [
    (&["s", "sec", "secs", "second", "seconds"], 1),
    (&["m", "min", "mins", "minute", "minutes"], 60),
    (&["h", "hour", "hours"], 3_600),
    (&["d", "day", "days"], 86_400),
    (&["w", "week", "weeks"], 7 * 86_400),
];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// What a typed time is relative to.
#[derive(Debug, Clone)]
pub(crate) struct TimeContext {
    /// The current time, in UTC.
    pub(crate) now: PrimitiveDateTime,
    /// The zone of times that name none. It is `None` if this host's zone is unknown.
    pub(crate) local: Option<TimeZone>,
}

impl TimeContext {
    /// Parses a time, and returns it in UTC and whole seconds.
    ///
    /// A duration counts from `base`. A time of day without a date means its next occurrence from `base` on.
    ///
    /// # Errors
    /// Fails if the text is no time, or is a local time that a change of the clocks skips or repeats.
    pub(crate) fn parse(&self, text: &str, base: PrimitiveDateTime) -> Result<PrimitiveDateTime, String> {
        let text = text.trim();
        let at = if text.eq_ignore_ascii_case("now") {
            Some(self.now)
        } else if let Ok(duration) = parse_duration(text.trim_start_matches('+')) {
            base.checked_add(duration)
        } else if let Some(at) = parse_zoned(&text.replacen(' ', "T", 1).replace(' ', "")) {
            Some(at)
        } else {
            self.parse_wall_clock(text, base)?
        };
        at.filter(|at| at.year() > 0)
            .map(PrimitiveDateTime::truncate_to_second)
            .ok_or_else(|| FORMS.to_owned())
    }

    /// Parses `[DAY] [HH:MM[:SS]] [ZONE]`.
    fn parse_wall_clock(
        &self,
        text: &str,
        base: PrimitiveDateTime,
    ) -> Result<Option<PrimitiveDateTime>, String> {
        let mut words: Vec<_> = text.split_whitespace().collect();
        let named = words.last().filter(|_| words.len() > 1).and_then(|word| named_zone(word));
        if named.is_some() {
            words.pop();
        }
        let (day, time) = match words[..] {
            [day, time] => (Some(day), Some(time)),
            [word] => match word.split_once('T').filter(|(date, _)| date.contains('-')) {
                Some((day, time)) => (Some(day), Some(time)),
                None if word.contains(':') => (None, Some(word)),
                None => (Some(word), None),
            },
            _ => return Ok(None),
        };
        let Some(time) = time.map_or(Some(Time::midnight()), parse_time_of_day) else { return Ok(None) };
        let zone = named.or_else(|| self.local.clone()).ok_or(
            "this host's time zone is unknown; set TZ, or add a zone, as in \"22:00 UTC\" or \"22:00 Europe/Berlin\"",
        )?;
        let date = wall_clock(self.now, &zone).zip(wall_clock(base, &zone));
        match date.and_then(|(now, base)| find_date(day, time, now.date(), base)) {
            Some(date) => to_utc(date.to_datetime(time), &zone),
            None => Ok(None),
        }
    }
}

/// Parses a duration such as `90d` or `1h30m`. A day has 24 hours.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let total = || {
        let (mut rest, mut seconds) = (text.trim(), None::<i64>);
        while !rest.is_empty() {
            let (number, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
            let (unit, tail) = tail.split_at(tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len()));
            let (_, factor) = UNITS.iter().find(|(names, _)| names.contains(&unit.trim()))?;
            let part = number.parse::<i64>().ok()?.checked_mul(*factor)?;
            seconds = Some(seconds.unwrap_or(0).checked_add(part)?);
            rest = tail;
        }
        seconds
    };
    total().map(Duration::seconds).ok_or_else(|| "give a duration such as 90d, 12h or 1h30m".to_owned())
}

/// Formats a time of the API for a sentence. Any other text is returned as it is.
pub(crate) fn short_utc(text: &str) -> String {
    let Some(at) = parse_iso(text) else { return text.to_owned() };
    let seconds = if at.second() == 0 { String::new() } else { format!(":{:02}", at.second()) };
    format!("{} {:02}:{:02}{seconds} UTC", at.date(), at.hour(), at.minute())
}

/// Looks up `UTC`, or a zone such as `Europe/Berlin`. Abbreviations such as CST stand for several zones.
fn named_zone(word: &str) -> Option<TimeZone> {
    if word.eq_ignore_ascii_case("utc") || word == "Z" {
        return Some(TimeZone::UTC);
    }
    word.contains('/').then(|| TimeZone::get(word).ok())?
}

fn parse_time_of_day(text: &str) -> Option<Time> {
    let is_number = |part: &&str| (1..=2).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
    let parts = text.split(':').map(|part| Some(part).filter(is_number)?.parse().ok());
    match parts.collect::<Option<Vec<i8>>>()?[..] {
        [hour, minute] => Time::new(hour, minute, 0, 0).ok(),
        [hour, minute, second] => Time::new(hour, minute, second, 0).ok(),
        _ => None,
    }
}

/// Finds the date that `day` names. A weekday, or no day at all, is the first on which `time` is not before `base`.
fn find_date(day: Option<&str>, time: Time, today: Date, base: DateTime) -> Option<Date> {
    let coming = std::iter::successors(Some(base.date()), |date| date.tomorrow().ok());
    let mut coming = coming.take(8).filter(|date| date.to_datetime(time) >= base);
    match day.map(str::to_lowercase).as_deref() {
        None => coming.next(),
        Some("today") => Some(today),
        Some("tomorrow") => today.tomorrow().ok(),
        Some(day) => match WEEKDAYS.iter().position(|name| day.len() >= 3 && name.starts_with(day)) {
            Some(index) => {
                coming.find(|date| usize::try_from(date.weekday().to_monday_zero_offset()) == Ok(index))
            }
            None => (day.len() == "2026-11-30".len()).then(|| day.parse().ok())?,
        },
    }
}

fn wall_clock(utc: PrimitiveDateTime, zone: &TimeZone) -> Option<DateTime> {
    Some(zone.to_datetime(Timestamp::from_second(utc.assume_utc().unix_timestamp()).ok()?))
}

fn to_utc(local: DateTime, zone: &TimeZone) -> Result<Option<PrimitiveDateTime>, String> {
    let name = zone.iana_name().unwrap_or("the local time zone");
    let with = |offset: Offset| {
        let (sign, minutes) = (if offset.is_negative() { '-' } else { '+' }, offset.seconds().abs() / 60);
        format!("{local}{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    };
    match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => {
            let seconds = offset.to_timestamp(local).ok().map(Timestamp::as_second);
            let utc = seconds.and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
            Ok(utc.map(|at| PrimitiveDateTime::new(at.date(), at.time())))
        }
        AmbiguousOffset::Gap { before, .. } => Err(format!(
            "{local} does not exist in {name}, because the clocks go forward; choose another time, or give an offset, as in {}",
            with(before)
        )),
        AmbiguousOffset::Fold { before, after } => Err(format!(
            "{local} is ambiguous in {name}, because the clocks go back; give {} for the first, or {} for the second",
            with(before),
            with(after)
        )),
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    /// A Saturday, at 17:05:09 in Central Europe.
    const NOW: PrimitiveDateTime = datetime!(2026-12-26 16:05:09.5);

    fn context() -> TimeContext {
        TimeContext { now: NOW, local: TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok() }
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, expected) in [
            ("now", datetime!(2026-12-26 16:05:09)),
            ("2h", datetime!(2026-12-26 18:05:09)),
            ("+1d 30m", datetime!(2026-12-27 16:35:09)),
            ("22:00", datetime!(2026-12-26 21:00)),
            ("2:00", datetime!(2026-12-27 01:00)),
            ("22:00 utc", datetime!(2026-12-26 22:00)),
            ("today 09:00", datetime!(2026-12-26 08:00)),
            ("Tomorrow 06:00:30", datetime!(2026-12-27 05:00:30)),
            ("Sat 22:00", datetime!(2026-12-26 21:00)),
            ("saturday 09:00", datetime!(2027-01-02 08:00)),
            ("Tue", datetime!(2026-12-28 23:00)),
            ("2027-07-01", datetime!(2027-06-30 22:00)),
            ("2027-07-01 16:00", datetime!(2027-07-01 14:00)),
            ("2027-07-01T16:00", datetime!(2027-07-01 14:00)),
            ("2027-07-01 16:00 UTC", datetime!(2027-07-01 16:00)),
            ("2027-07-01T16:00Z", datetime!(2027-07-01 16:00)),
            ("2027-07-01 16:00 -05:00", datetime!(2027-07-01 21:00)),
            ("2027-07-01T16:00:00.7+05:30", datetime!(2027-07-01 10:30)),
        ] {
            assert_eq!(context().parse(text, NOW), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_end_is_relative_to_the_start() {
        let start = datetime!(2027-01-02 21:00);
        for text in ["4h", "02:00", "Sun 02:00"] {
            assert_eq!(context().parse(text, start), Ok(datetime!(2027-01-03 01:00)), "{text}");
        }
        assert_eq!(context().parse("tomorrow 02:00", start), Ok(datetime!(2026-12-27 01:00)));
    }

    #[test]
    fn a_local_time_at_a_change_of_the_clocks_is_refused_and_the_remedy_works() {
        let twice = context().parse("2027-10-31 02:30", NOW).unwrap_err();
        for (remedy, expected) in [
            ("2027-10-31T02:30:00+02:00", datetime!(2027-10-31 00:30)),
            ("2027-10-31T02:30:00+01:00", datetime!(2027-10-31 01:30)),
        ] {
            assert!(twice.contains("ambiguous") && twice.contains(remedy), "{twice}");
            assert_eq!(context().parse(remedy, NOW), Ok(expected));
        }
        let never = context().parse("2027-03-28T02:30", NOW).unwrap_err();
        assert!(never.contains("does not exist") && never.contains("2027-03-28T02:30:00+01:00"), "{never}");
    }

    #[test]
    fn an_unknown_local_zone_is_not_taken_for_utc() {
        let context = TimeContext { now: NOW, local: None };
        assert!(context.parse("22:00", NOW).unwrap_err().contains("set TZ"));
        assert_eq!(context.parse("22:00 UTC", NOW), Ok(datetime!(2026-12-26 22:00)));
    }

    #[test]
    fn other_text_is_refused() {
        for text in [
            "",
            "soon",
            "90",
            "-2h",
            "2M",
            "25:00",
            "22",
            "22:00 CST",
            "22:00 Mars/Olympus",
            "2027-02-30",
            "26-12-27",
            "12/27/2026",
            "t 22:00",
            "é",
            "99999999w",
            "99999999999999999999d",
            "0000-01-01",
        ] {
            assert_eq!(context().parse(text, NOW), Err(FORMS.to_owned()), "{text}");
        }
    }

    #[test]
    fn sentences_show_seconds_only_if_there_are_any() {
        assert_eq!(short_utc("2026-12-26T23:00:00+01:00"), "2026-12-26 22:00 UTC");
        assert_eq!(short_utc("2026-12-26T22:00:07+00:00"), "2026-12-26 22:00:07 UTC");
        assert_eq!(short_utc("Friday"), "Friday");
    }
}
