//! Form fields for a point in time.
//!
//! The server knows no time zones, and renders and reads such a field in UTC. `live.js` shows it in the
//! browser's zone, and sends the time with a zone. Either way, the label names the zone of the value.

use apelora_maintenance::json::{format_iso, parse_iso};
use maud::{Markup, html};
use time::PrimitiveDateTime;
use time::macros::format_description;

use crate::form::{FieldError, Form, field_problem};

/// Returns the time in the field `name`, or `None` if the field is empty.
pub(crate) fn time_in(form: &Form, name: &str) -> Result<Option<PrimitiveDateTime>, FieldError> {
    let invalid = || FieldError::new(name, "this is not a time. Write it like 2026-11-30T22:00");
    Some(form.get(name))
        .filter(|value| !value.is_empty())
        .map(|value| parse(value).ok_or_else(invalid))
        .transpose()
}

fn parse(value: &str) -> Option<PrimitiveDateTime> {
    parse_iso(value).filter(|_| value.contains('T'))
}

/// Returns a field's value for the API, with its zone. What is no time stays as it is, for the API to judge.
pub(crate) fn with_zone(value: &str) -> String {
    parse(value).map_or_else(|| value.to_owned(), format_iso)
}

/// Renders a field. It has the `stored` ISO 8601 time, or whatever the user sent in a `refused` form.
pub(crate) fn time_field(
    refused: Option<&Form>,
    name: &str,
    label: &str,
    stored: &str,
    is_required: bool,
) -> Markup {
    let (value, problem) =
        (refused.map_or(stored, |form| form.get(name)), field_problem(refused, name, label));
    let at = parse(value);
    let has_seconds = at.is_some_and(|at| at.second() != 0);
    let text = at.and_then(|at| {
        if has_seconds {
            at.format(format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]")).ok()
        } else {
            at.format(format_description!("[year]-[month]-[day]T[hour]:[minute]")).ok()
        }
    });
    // A field for times would hide any other value.
    let is_time = value.is_empty() || at.is_some();
    html! {
        label.time {
            (label) " (" @if is_time { span.zone { "UTC" } } @else { "UTC" } ")"
            input type=(if is_time { "datetime-local" } else { "text" }) name=(name)
                value=[text.as_deref().or((!is_time).then_some(value))] data-at=[at.map(format_iso)]
                step=[has_seconds.then_some("1")] required[is_required]
                aria-invalid=[problem.as_ref().map(|_| "true")] autofocus[problem.is_some()];
            (problem.unwrap_or_default())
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
            let field = time_field(None, "until", "Until", value, false).into_string();
            assert!(field.contains(shown), "{field}");
        }
    }
}
