//! Form fields for a point in time.
//!
//! The server knows no time zones, and renders and reads such a field in UTC. `live.js` shows it in the
//! browser's zone, and sends the time with a zone. Either way, the label names the zone of the value.

use apelora_maintenance::json::{format_iso, parse_iso};
use maud::{Markup, html};
use time::PrimitiveDateTime;
use time::macros::format_description;

fn parse(value: &str) -> Option<PrimitiveDateTime> {
    parse_iso(value).filter(|_| value.contains('T'))
}

/// Returns a field's value for the API, with its zone. What is no time stays as it is, for the API to judge.
pub(crate) fn with_zone(value: &str) -> String {
    parse(value).map_or_else(|| value.to_owned(), format_iso)
}

/// Renders a field. `value` is empty, an ISO 8601 time, or whatever the user sent instead.
pub(crate) fn time_field(name: &str, label: &str, value: &str, is_required: bool) -> Markup {
    let at = parse(value);
    let has_seconds = at.is_some_and(|at| at.second() != 0);
    let text = at.and_then(|at| {
        if has_seconds {
            at.format(format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]")).ok()
        } else {
            at.format(format_description!("[year]-[month]-[day]T[hour]:[minute]")).ok()
        }
    });
    html! {
        @if value.is_empty() || at.is_some() {
            label.time {
                (label) " (" span.zone { "UTC" } ")"
                input type="datetime-local" name=(name) value=[text] data-at=[at.map(format_iso)]
                    step=[has_seconds.then_some("1")] required[is_required];
            }
        } @else {
            // A field for times would hide the value.
            label.time { (label) " (UTC)" input type="text" name=(name) value=(value); }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_a_zone_is_in_utc() {
        for (value, sent) in [
            ("2026-12-26T22:00", "2026-12-26T22:00:00+00:00"),
            ("2026-12-26T21:00:30.000Z", "2026-12-26T21:00:30+00:00"),
            ("2026-12-27T03:30+05:30", "2026-12-26T22:00:00+00:00"),
            ("2026-12-26", "2026-12-26"),
            ("Tomorrow", "Tomorrow"),
            ("", ""),
        ] {
            assert_eq!(with_zone(value), sent);
        }
    }

    #[test]
    fn a_field_shows_its_value_exactly() {
        for (value, shown) in [
            ("2026-12-26T23:00+01:00", r#"value="2026-12-26T22:00" data-at="2026-12-26T22:00:00+00:00">"#),
            (
                "2026-12-26T22:00:30Z",
                r#"value="2026-12-26T22:00:30" data-at="2026-12-26T22:00:30+00:00" step="1">"#,
            ),
            ("", r#"type="datetime-local" name="until">"#),
            ("soon", r#"type="text" name="until" value="soon">"#),
        ] {
            let field = time_field("until", "Until", value, false).into_string();
            assert!(field.contains(shown), "{field}");
        }
    }
}
