//! Parses times and durations as people type them.

use apelora_maintenance::json::{format_short, parse_iso, parse_zoned};
use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use time::{OffsetDateTime, PrimitiveDateTime};

pub(crate) use self::period::Period;
use crate::config::parse_duration;

mod period;

const FORMS: &str = "give a time such as 22:00, \"Sat 22:00\", \"tomorrow 06:00\" or \"2026-11-30 16:00\", a duration such as \
                     2h, or ISO 8601 such as 2026-11-30T16:00:00Z. A zone is UTC or a name such as Asia/Kolkata, not an \
                     abbreviation";
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// What a typed time is relative to.
#[derive(Debug, Clone)]
pub(crate) struct TimeContext {
    /// The current time, in UTC.
    pub(crate) now: PrimitiveDateTime,
    /// The zone of times that name none. It is `None` if this host's zone is unknown.
    pub(crate) local: Option<TimeZone>,
}

/// Where a time without a date is looked for.
#[derive(Debug, Clone, Copy)]
enum Direction {
    Future,
    Past,
}

impl TimeContext {
    /// Parses a time, and returns it in UTC and whole seconds.
    ///
    /// A duration counts from `base`. A time of day without a date means its next occurrence from `base` on.
    ///
    /// # Errors
    /// Fails if the text is no time, or is a local time that a change of the clocks skips or repeats.
    pub(crate) fn parse(&self, text: &str, base: PrimitiveDateTime) -> Result<PrimitiveDateTime, String> {
        self.parse_towards(Direction::Future, text, base)
    }

    /// Like [`Self::parse`], but a duration counts back from now, and a time of day means its last occurrence.
    pub(crate) fn parse_past(&self, text: &str) -> Result<PrimitiveDateTime, String> {
        self.parse_towards(Direction::Past, text, self.now)
    }

    fn parse_towards(
        &self,
        direction: Direction,
        text: &str,
        base: PrimitiveDateTime,
    ) -> Result<PrimitiveDateTime, String> {
        let text = text.trim();
        let (duration, sign) = match direction {
            Direction::Future => (text.trim_start_matches("in ").trim_start_matches('+'), 1),
            Direction::Past => (text.trim_end_matches(" ago").trim_start_matches('-'), -1),
        };
        let at = if text.eq_ignore_ascii_case("now") {
            Some(self.now)
        } else if let Ok(duration) = parse_duration(duration) {
            base.checked_add(duration * sign)
        } else if let Some(at) = parse_zoned(&as_iso(text)) {
            Some(at)
        } else {
            self.parse_wall_clock(direction, text, base)?
        };
        at.filter(|at| at.year() > 0)
            .map(PrimitiveDateTime::truncate_to_second)
            .ok_or_else(|| FORMS.to_owned())
    }

    /// Parses `[DAY] [HH:MM[:SS]] [ZONE]`.
    fn parse_wall_clock(
        &self,
        direction: Direction,
        text: &str,
        base: PrimitiveDateTime,
    ) -> Result<Option<PrimitiveDateTime>, String> {
        let mut words: Vec<_> = text.split_whitespace().collect();
        let named = words.last().filter(|_| words.len() > 1).and_then(|word| named_zone(word));
        if named.is_some() {
            words.pop();
        }
        // `4 pm` becomes `4pm`.
        let half = words.pop_if(|word| ["am", "pm"].iter().any(|half| word.eq_ignore_ascii_case(half)));
        let joined = half.and_then(|half| Some(format!("{}{half}", words.pop()?)));
        words.extend(joined.as_deref());
        let (day, time) = match words[..] {
            [day, time] => (Some(day), Some(time)),
            [word] => match word.split_once('T').filter(|(date, _)| date.contains('-')) {
                Some((day, time)) => (Some(day), Some(time)),
                None if parse_time_of_day(word).is_some() => (None, Some(word)),
                None => (Some(word), None),
            },
            _ => return Ok(None),
        };
        let Some(time) = time.map_or(Some(Time::midnight()), parse_time_of_day) else { return Ok(None) };
        let zone = named.or_else(|| self.local.clone()).ok_or(
            "this host's time zone is unknown; set TZ to a zone that exists, or add a zone, as in \"22:00 UTC\" or \"22:00 Europe/Berlin\"",
        )?;
        let date = wall_clock(self.now, &zone).zip(wall_clock(base, &zone));
        match date.and_then(|(now, base)| find_date(direction, day, time, now.date(), base)) {
            Some(date) => to_utc(date.to_datetime(time), &zone),
            None => Ok(None),
        }
    }
}

/// Formats a time of the API for a sentence. Any other text is returned as it is.
pub(crate) fn short_utc(text: &str) -> String {
    parse_iso(text).map_or_else(|| text.to_owned(), format_short)
}

/// Turns `2026-11-30 16:00 +01:00` into ISO 8601.
fn as_iso(text: &str) -> String {
    text.replacen(' ', "T", 1).replace(' ', "")
}

/// Looks up `UTC`, or a zone such as `Europe/Berlin`. Abbreviations such as CST stand for several zones.
fn named_zone(word: &str) -> Option<TimeZone> {
    if word.eq_ignore_ascii_case("utc") || word == "Z" {
        return Some(TimeZone::UTC);
    }
    word.contains('/').then(|| TimeZone::get(word).ok())?
}

/// Parses `16:00`, `16:00:30`, `4pm` or `4:30pm`.
fn parse_time_of_day(text: &str) -> Option<Time> {
    let text = text.to_ascii_lowercase();
    let half =
        [("am", 0), ("pm", 12)].into_iter().find_map(|(name, start)| Some((text.strip_suffix(name)?, start)));
    let is_number = |part: &&str| (1..=2).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
    let parts = half.map_or(&*text, |(clock, _)| clock).split(':');
    let parts = parts.map(|part| Some(part).filter(is_number)?.parse().ok());
    let (hour, minute, second) = match parts.collect::<Option<Vec<i8>>>()?[..] {
        [hour] if half.is_some() => (hour, 0, 0),
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    let hour = half.map_or(Some(hour), |(_, start)| (1..=12).contains(&hour).then_some(hour % 12 + start))?;
    Time::new(hour, minute, second, 0).ok()
}

/// Finds the date that `day` names. A weekday, or no day at all, is the nearest on which `time` lies in `direction`
/// from `base`.
fn find_date(
    direction: Direction,
    day: Option<&str>,
    time: Time,
    today: Date,
    base: DateTime,
) -> Option<Date> {
    let dates = std::iter::successors(Some(base.date()), |date| match direction {
        Direction::Future => date.tomorrow().ok(),
        Direction::Past => date.yesterday().ok(),
    });
    let mut dates = dates.take(8).filter(|date| match direction {
        Direction::Future => date.to_datetime(time) >= base,
        Direction::Past => date.to_datetime(time) <= base,
    });
    match day.map(str::to_lowercase).as_deref() {
        None => dates.next(),
        Some("yesterday") => today.yesterday().ok(),
        Some("today") => Some(today),
        Some("tomorrow") => today.tomorrow().ok(),
        Some(day) => match weekday(day) {
            Some(index) => {
                dates.find(|date| usize::try_from(date.weekday().to_monday_zero_offset()) == Ok(index))
            }
            None => parse_date(day),
        },
    }
}

/// Reads a weekday, of which three letters are enough. Monday is 0.
fn weekday(word: &str) -> Option<usize> {
    WEEKDAYS.iter().position(|name| word.len() >= 3 && name.starts_with(&word.to_lowercase()))
}

/// Parses `2026-11-30`, `2026/11/30` or `30.11.2026`. In `11/12/2026`, countries differ on which is the month.
fn parse_date(text: &str) -> Option<Date> {
    let (year, month, day) = match text.split(['-', '/', '.']).collect::<Vec<_>>()[..] {
        [year, month, day] if year.len() == 4 => (year, month, day),
        [day, month, year] if year.len() == 4 && !text.contains(['-', '/']) => (year, month, day),
        _ => return None,
    };
    Date::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()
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
            ("in 1.5 Hours", datetime!(2026-12-26 17:35:09)),
            ("2H", datetime!(2026-12-26 18:05:09)),
            ("PT1H30M", datetime!(2026-12-26 17:35:09)),
            ("10pm", datetime!(2026-12-26 21:00)),
            ("tomorrow 12:30 AM UTC", datetime!(2026-12-27 00:30)),
            ("1.7.2027 16:00", datetime!(2027-07-01 14:00)),
            ("2027/07/01 4 pm", datetime!(2027-07-01 14:00)),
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
    fn a_search_looks_back() {
        for (text, expected) in [
            ("2h", datetime!(2026-12-26 14:05:09)),
            ("3 days ago", datetime!(2026-12-23 16:05:09)),
            ("09:00", datetime!(2026-12-26 08:00)),
            ("22:00", datetime!(2026-12-25 21:00)),
            ("yesterday", datetime!(2026-12-24 23:00)),
            ("Sat 22:00", datetime!(2026-12-19 21:00)),
            ("2026-07-01 16:00", datetime!(2026-07-01 14:00)),
        ] {
            assert_eq!(context().parse_past(text), Ok(expected), "{text}");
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
            "0.5s",
            "1.500h",
            "1,5h",
            "2h ago",
            "13pm",
            "pm",
            "01/07/2027",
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
