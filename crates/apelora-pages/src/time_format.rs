//! Renders times as relative text, with the absolute time in the tooltip.

use std::time::Duration;

use apelora_maintenance::json::parse_iso;
use apelora_status::time::format_duration;
use maud::{Markup, html};
use time::PrimitiveDateTime;
use time::macros::format_description;

/// The current time in UTC, from which a page computes the ages that it shows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageTime(pub(crate) PrimitiveDateTime);

impl PageTime {
    /// Shows how long ago the ISO 8601 timestamp `at` was, for example `4 min`.
    pub(crate) fn age(self, at: &str) -> Markup {
        match parse_iso(at) {
            // Treat a time in the future, caused by clock skew, as now.
            Some(at) => {
                time_element(at, &format_duration(Duration::try_from(self.0 - at).unwrap_or_default()))
            }
            None => html! { (at) },
        }
    }

    /// Like [`age`](Self::age), but takes the age as a number of seconds.
    pub(crate) fn age_secs(self, secs: f64) -> Markup {
        let age = Duration::try_from_secs_f64(secs).unwrap_or_default();
        match self.checked_sub(age) {
            Some(at) => time_element(at, &format_duration(age)),
            None => html! { (format_duration(age)) },
        }
    }

    /// Shows the time of day, with the date if it was not today.
    pub(crate) fn time_of_day(self, at: &str) -> Markup {
        let Some(at) = parse_iso(at) else { return html! { (at) } };
        let text = if at.date() == self.0.date() {
            at.format(format_description!("[hour]:[minute]:[second]"))
        } else {
            at.format(format_description!("[day padding:none] [month repr:short] [hour]:[minute]:[second]"))
        };
        // `live.js` converts the text to the user's time zone.
        html! { time.clock datetime=(format_iso(at)) title=(format_long(at)) { (text.unwrap_or_default()) } }
    }

    /// Shows a planned time with its date, to the minute.
    pub(crate) fn date_and_time(self, at: &str) -> Markup {
        let Some(at) = parse_iso(at) else { return html! { (at) } };
        let text = if at.year() == self.0.year() {
            at.format(format_description!("[day padding:none] [month repr:short] [hour]:[minute]"))
        } else {
            at.format(format_description!("[day padding:none] [month repr:short] [year] [hour]:[minute]"))
        };
        html! { time.clock.dated datetime=(format_iso(at)) title=(format_long(at)) { (text.unwrap_or_default()) } }
    }

    fn checked_sub(self, age: Duration) -> Option<PrimitiveDateTime> {
        self.0.checked_sub(time::Duration::try_from(age).ok()?)
    }
}

/// Formats a number of seconds, for example as `4 min`. Negative and invalid numbers count as zero.
pub(crate) fn format_secs(secs: f64) -> String {
    format_duration(Duration::try_from_secs_f64(secs).unwrap_or_default())
}

fn time_element(at: PrimitiveDateTime, text: &str) -> Markup {
    html! { time datetime=(format_iso(at)) title=(format_long(at)) { (text) } }
}

fn format_iso(at: PrimitiveDateTime) -> String {
    at.format(format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z")).unwrap_or_default()
}

fn format_long(at: PrimitiveDateTime) -> String {
    let format =
        format_description!("[day padding:none] [month repr:short] [year], [hour]:[minute]:[second] UTC");
    at.format(format).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    const CLOCK: PageTime = PageTime(datetime!(2026-12-17 06:10:00));

    #[test]
    fn times_are_relative_in_the_text_and_absolute_in_the_title() {
        assert_eq!(
            CLOCK.age("2026-12-17T06:06:00+00:00").into_string(),
            r#"<time datetime="2026-12-17T06:06:00Z" title="17 Dec 2026, 06:06:00 UTC">4 min</time>"#
        );
        assert_eq!(CLOCK.age_secs(240.0).into_string(), CLOCK.age("2026-12-17T06:06:00Z").into_string());
        assert!(CLOCK.age("2026-12-17T06:10:09Z").into_string().contains(">0 s<"), "a clock that is ahead");
        assert!(CLOCK.time_of_day("2026-12-17T06:06:22.5Z").into_string().contains(">06:06:22<"));
        assert!(CLOCK.time_of_day("2026-12-16T06:06:22Z").into_string().contains(">16 Dec 06:06:22<"));
        assert!(CLOCK.date_and_time("2026-12-17T23:00:00+01:00").into_string().contains(">17 Dec 22:00<"));
        assert!(CLOCK.date_and_time("2027-01-02T22:00:00Z").into_string().contains(">2 Jan 2027 22:00<"));
    }

    #[test]
    fn numbers_and_texts_that_are_no_times_do_no_harm() {
        assert_eq!(CLOCK.age("<soon>").into_string(), "&lt;soon&gt;");
        for secs in [f64::NAN, f64::INFINITY, -1.0, 1e300, 1e15] {
            assert!(!CLOCK.age_secs(secs).into_string().is_empty());
        }
    }
}
