//! Reads `--from` and `--until` together, and refuses them if their zone or their week is doubtful.

use apelora_maintenance::json::format_short;
use jiff::Timestamp;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use time::{Duration, PrimitiveDateTime};

use super::{Direction, TimeContext, as_iso, named_zone, parse_duration, parse_time_of_day, weekday};

/// For this long after a time of day, a start without a date may still mean it.
const JUST_PASSED: Duration = Duration::HOUR;

/// The start and the end of a hold, in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) from: Option<PrimitiveDateTime>,
    pub(crate) until: Option<PrimitiveDateTime>,
}

impl TimeContext {
    /// Parses `--from` and `--until`. Without `from`, `until` counts from `start`.
    ///
    /// # Errors
    /// Fails if a text is no time, if the times have two readings, or if the end is not after the start and now.
    pub(crate) fn period(
        &self,
        from: Option<&str>,
        until: Option<&str>,
        start: PrimitiveDateTime,
    ) -> Result<Period, String> {
        let period = self.read(from, until, start)?;
        let other = self.in_zone_of(from, until);
        if let Some(second) = other.read(from, until, start).ok().filter(|second| *second != period) {
            let readings = [
                ("the other in local time", self.options(period)),
                ("both in that zone", other.options(second)),
            ];
            return Err(two_readings("only one of --from and --until has a zone", readings));
        }
        for (name, bound) in [("--from", period.from), ("now", Some(self.now))] {
            if let Some((until, bound)) = period.until.zip(bound).filter(|(until, bound)| until <= bound) {
                let (until, bound) = (format_short(until), format_short(bound));
                return Err(format!("--until: {until} is not after {name} ({bound}); give a later time"));
            }
        }
        Ok(period)
    }

    /// Refuses a start without a date that has only just passed. `period` has the next such time.
    pub(crate) fn check_passed_start(
        &self,
        from: Option<&str>,
        until: Option<&str>,
        period: Period,
    ) -> Result<(), String> {
        let Some(earlier) = from.and_then(|from| self.just_passed(from, until, period)) else {
            return Ok(());
        };
        let named = self.in_zone_of(from, until);
        let readings = [("at once", named.options(earlier)), ("next time", named.options(period))];
        Err(two_readings("--from has no date, and has just passed", readings))
    }

    /// Refuses a new end such as `+2h`, which could count from the window's `start` or from its `old` end.
    pub(crate) fn check_new_end(
        &self,
        until: &str,
        start: PrimitiveDateTime,
        old: PrimitiveDateTime,
    ) -> Result<(), String> {
        let Some(Ok(duration)) = until.trim().strip_prefix('+').map(parse_duration) else { return Ok(()) };
        let options =
            |base: PrimitiveDateTime| self.options(Period { from: None, until: base.checked_add(duration) });
        let first = if start > self.now { "from the start" } else { "from now" };
        Err(two_readings(
            "--until has no date",
            [(first, options(start)), ("from the old end", options(old))],
        ))
    }

    /// The same context in the zone that one of the times names, if one does.
    fn in_zone_of(&self, from: Option<&str>, until: Option<&str>) -> Self {
        let named = [from, until].into_iter().flatten().find_map(zone_in);
        Self { now: self.now, local: named.or_else(|| self.local.clone()) }
    }

    /// Refuses a new start that could also be meant relative to the window's `old` one: a duration, a time of day or a
    /// weekday.
    pub(crate) fn check_new_start(&self, from: &str, old: PrimitiveDateTime) -> Result<(), String> {
        let second = match (parse_duration(from.trim_start_matches('+')), from.split_whitespace().next()) {
            (Ok(duration), _) => old.checked_add(duration),
            (_, Some(word)) if parse_time_of_day(word).is_some() => {
                self.parse(from, old - Duration::hours(12)).ok()
            }
            (_, Some(word)) if weekday(word).is_some() => self.parse(from, old - Duration::WEEK / 2).ok(),
            _ => None,
        };
        let first = self.parse(from, self.now).ok();
        if second.is_none_or(|second| second <= self.now) || first == second {
            return Ok(());
        }
        let options = |from| self.options(Period { from, until: None });
        Err(two_readings(
            "--from has no date",
            [("from now", options(first)), ("from the old start", options(second))],
        ))
    }

    /// Says what the clocks of this host show at the times of `period`. `None` if there is nothing to say.
    pub(crate) fn in_local_time(&self, period: Period) -> Option<String> {
        let times = [("from", period.from), ("until", period.until)].into_iter();
        let times: Vec<_> =
            times.filter_map(|(word, at)| Some(format!("{word} {}", self.show(at?, "%a", "%Z")?))).collect();
        (!times.is_empty()).then(|| format!("In local time: {}.", times.join(" ")))
    }

    fn read(
        &self,
        from: Option<&str>,
        until: Option<&str>,
        start: PrimitiveDateTime,
    ) -> Result<Period, String> {
        let parse = |flag: &str, text: Option<&str>, base| {
            text.map(|text| self.parse(text, base))
                .transpose()
                .map_err(|problem| format!("{flag}: {problem}"))
        };
        let from = parse("--from", from, self.now)?;
        Ok(Period { from, until: parse("--until", until, from.unwrap_or(start))? })
    }

    /// Returns the period that began a day or a week before `period`, if the user may mean that one.
    fn just_passed(&self, from: &str, until: Option<&str>, period: Period) -> Option<Period> {
        let start = self.parse_wall_clock(Direction::Past, from, self.now).ok()??;
        let earlier = Period { from: Some(start), ..self.read(None, until, start).ok()? };
        let (age, gap) = (self.now - start, period.from? - start);
        let is_last_night = gap > 2 * Duration::DAY && age < Duration::DAY && earlier.until.is_some();
        let is_over = earlier.until.is_some_and(|until| until <= self.now);
        (gap.is_positive() && !is_over && (age < JUST_PASSED || is_last_night)).then_some(earlier)
    }

    /// Returns options that mean `period` and nothing else.
    fn options(&self, period: Period) -> String {
        let times = [("--from", period.from), ("--until", period.until)].into_iter();
        let option =
            |(flag, at): (&str, Option<_>)| Some(format!("{flag} \"{}\"", self.show(at?, "", "%:z")?));
        times.filter_map(option).collect::<Vec<_>>().join(" ")
    }

    /// Formats a time in the local zone, between two more fields of `strftime`.
    fn show(&self, at: PrimitiveDateTime, before: &str, after: &str) -> Option<String> {
        let zoned = Timestamp::from_second(at.assume_utc().unix_timestamp())
            .ok()?
            .to_zoned_datetime(self.local.clone()?);
        let clock = if zoned.second() == 0 { "%R" } else { "%T" };
        Some(zoned.strftime(format!("{before} %F {clock} {after}").trim()).to_string())
    }
}

/// The zone or the offset that a typed time names.
fn zone_in(text: &str) -> Option<TimeZone> {
    let offset = || Pieces::parse(&as_iso(text.trim())).ok()?.to_numeric_offset().map(TimeZone::fixed);
    named_zone(text.split_whitespace().last()?).or_else(offset)
}

fn two_readings(cause: &str, readings: [(&str, String); 2]) -> String {
    let [first, second] = readings.map(|(meaning, options)| format!("{options} ({meaning})"));
    format!("{cause}, so nothing was changed. Give {first}, or {second}")
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    /// A Saturday, at 17:05 in Central Europe.
    const NOW: PrimitiveDateTime = datetime!(2026-12-26 16:05);

    fn context() -> TimeContext {
        TimeContext { now: NOW, local: TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok() }
    }

    fn period(from: &str, until: &str) -> Result<Period, String> {
        let period = context().period(Some(from), Some(until), NOW)?;
        context().check_passed_start(Some(from), Some(until), period).map(|()| period)
    }

    /// Follows each advice of a refusal, and returns the periods that result.
    fn readings(from: &str, until: &str) -> Vec<[PrimitiveDateTime; 2]> {
        let follow = |line: &str| {
            let parts: Vec<_> = line.split('"').collect();
            let Period { from, until } = period(parts[1], parts[3]).unwrap();
            [from.unwrap(), until.unwrap()]
        };
        period(from, until).unwrap_err().split("), or ").map(follow).collect()
    }

    #[test]
    fn a_zone_on_only_one_time_is_refused_with_both_readings() {
        let start = datetime!(2027-07-05 22:00);
        for from in ["2027-07-05 22:00 UTC", "2027-07-05T22:00Z", "2027-07-05 22:00 +00:00"] {
            let ends = [datetime!(2027-07-06 00:00), datetime!(2027-07-06 02:00)];
            assert_eq!(readings(from, "02:00"), ends.map(|end| [start, end]), "{from}");
        }
        let starts = [datetime!(2027-07-05 20:00), start];
        assert_eq!(
            readings("2027-07-05 22:00", "02:00 UTC"),
            starts.map(|start| [start, datetime!(2027-07-06 02:00)])
        );
    }

    #[test]
    fn a_start_that_has_just_passed_is_refused_with_both_readings() {
        for (from, hour, days) in [("Sat 17:00", 16, 7), ("17:00", 16, 1), ("sat 14:00 UTC", 14, 7)] {
            let start = datetime!(2026-12-26 00:00) + Duration::hours(hour);
            let starts = [start, start + Duration::days(days)];
            assert_eq!(
                readings(from, "4h"),
                starts.map(|start| [start, start + Duration::hours(4)]),
                "{from}"
            );
        }
        assert_eq!(
            readings("Fri 22:00", "Sun 22:00")[0],
            [datetime!(2026-12-25 21:00), datetime!(2026-12-27 21:00)]
        );
    }

    #[test]
    fn times_with_one_reading_pass() {
        for (from, until, start) in [
            ("22:00 UTC", "4h", datetime!(2026-12-26 22:00)),
            ("22:00 UTC", "2026-12-27 03:00 +01:00", datetime!(2026-12-26 22:00)),
            ("2026-12-26T22:00+01:00", "02:00", datetime!(2026-12-26 21:00)),
            ("2h", "02:00 UTC", datetime!(2026-12-26 18:05)),
            ("09:00", "18:00", datetime!(2026-12-27 08:00)),
            ("Sat 09:00", "4h", datetime!(2027-01-02 08:00)),
            ("Mon 08:00", "Sun 18:00", datetime!(2026-12-28 07:00)),
            ("today 17:00", "4h", datetime!(2026-12-26 16:00)),
            ("17:05", "4h", NOW),
        ] {
            assert_eq!(period(from, until).map(|period| period.from), Ok(Some(start)), "{from} {until}");
        }
    }

    #[test]
    fn a_new_start_needs_a_day_unless_it_has_one_reading() {
        let check = |from, old| context().check_new_start(from, old);
        let sunday = datetime!(2027-01-03 21:00);
        for (from, readings) in [
            ("21:00", ["2026-12-26 21:00", "2027-01-03 21:00"]),
            ("1d", ["2026-12-27 17:05", "2027-01-04 22:00"]),
            ("Sat 21:00", ["2026-12-26 21:00", "2027-01-02 21:00"]),
            ("monday", ["2026-12-28 00:00", "2027-01-04 00:00"]),
        ] {
            let refusal = check(from, sunday).unwrap_err();
            assert!(readings.iter().all(|reading| refusal.contains(reading)), "{refusal}");
        }
        for (from, old) in [
            ("now", sunday),
            ("in 1d", sunday),
            ("Sun 22:00", datetime!(2026-12-26 21:00)),
            ("tomorrow 21:00", sunday),
            ("21:00", datetime!(2026-12-26 21:00)),
        ] {
            assert_eq!(check(from, old), Ok(()), "{from}");
        }
    }

    #[test]
    fn a_new_end_with_a_plus_is_refused_with_both_readings() {
        let check = |until| context().check_new_end(until, NOW, NOW + Duration::hours(5));
        let refusal = check("+2h").unwrap_err();
        assert!(refusal.contains("2026-12-26 19:05") && refusal.contains("2026-12-27 00:05"), "{refusal}");
        assert_eq!((check("2h"), check("in 2h")), (Ok(()), Ok(())));
    }

    #[test]
    fn the_answer_has_the_weekday_and_the_local_zone() {
        let text = context().in_local_time(period("2027-03-27 22:00 UTC", "4h").unwrap());
        assert_eq!(
            text.unwrap(),
            "In local time: from Sat 2027-03-27 23:00 CET until Sun 2027-03-28 04:00 CEST."
        );
    }
}
