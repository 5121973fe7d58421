//! Writes JSON text exactly as Ironic does, for API bodies and database columns.
//!
//! Ironic uses the default format of Python's `json.dumps`: the separators `", "` and `": "`, `\uXXXX` for
//! everything outside printable ASCII (surrogate pairs above U+FFFF), and floats in their shortest form. The
//! format matters because clients compare the raw text. JSON in database columns has the same format, because
//! the API returns it unchanged.

use std::io;

use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};
use serde_json::{Map, Value};
use time::format_description::well_known::Iso8601;
use time::{Date, OffsetDateTime, PrimitiveDateTime, UtcOffset};

/// Serialises `value` to text. Maps keep their order.
///
/// # Errors
/// Fails if a map has non-string keys or `Serialize` returns an error, as [`serde_json::to_string`] does.
pub fn to_string<T: Serialize + ?Sized>(value: &T) -> Result<String, serde_json::Error> {
    let mut out = Vec::with_capacity(256);
    write(&mut out, value)?;
    // The formatter writes ASCII only.
    String::from_utf8(out).map_err(|e| serde::ser::Error::custom(e.to_string()))
}

/// Appends the serialised `value` to `out`.
///
/// # Errors
/// Fails in the same cases as [`to_string`].
pub fn write<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<(), serde_json::Error> {
    value.serialize(&mut Serializer::with_formatter(out, PythonFormatter))
}

/// Parses a JSON object. Returns an empty map if `text` is missing or is not an object.
pub(crate) fn parse_object(text: Option<&str>) -> Map<String, Value> {
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// The formatter that imitates Python's `json.dumps`.
struct PythonFormatter;

impl Formatter for PythonFormatter {
    fn begin_array_value<W: io::Write + ?Sized>(&mut self, w: &mut W, first: bool) -> io::Result<()> {
        if first { Ok(()) } else { w.write_all(b", ") }
    }

    fn begin_object_key<W: io::Write + ?Sized>(&mut self, w: &mut W, first: bool) -> io::Result<()> {
        if first { Ok(()) } else { w.write_all(b", ") }
    }

    fn begin_object_value<W: io::Write + ?Sized>(&mut self, w: &mut W) -> io::Result<()> {
        w.write_all(b": ")
    }

    fn write_string_fragment<W: io::Write + ?Sized>(&mut self, w: &mut W, fragment: &str) -> io::Result<()> {
        let mut rest = fragment;
        while let Some(at) = rest.find(|c: char| !(' '..='~').contains(&c)) {
            w.write_all(&rest.as_bytes()[..at])?;
            let mut chars = rest[at..].chars();
            if let Some(c) = chars.next() {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    write!(w, "\\u{unit:04x}")?;
                }
            }
            rest = chars.as_str();
        }
        w.write_all(rest.as_bytes())
    }

    fn write_number_str<W: io::Write + ?Sized>(&mut self, w: &mut W, number: &str) -> io::Result<()> {
        if number.contains(['.', 'e', 'E'])
            && let Ok(value) = number.parse::<f64>()
            && value.is_finite()
        {
            return self.write_f64(w, value);
        }
        w.write_all(number.as_bytes())
    }

    fn write_f64<W: io::Write + ?Sized>(&mut self, w: &mut W, value: f64) -> io::Result<()> {
        // Python's `repr` writes the shortest digits that parse to the same number. It uses positional
        // notation from 1e-4 to below 1e16, else a signed exponent of at least two digits.
        let scientific = format!("{value:e}");
        let exponent: i32 = scientific.split_once('e').and_then(|(_, e)| e.parse().ok()).unwrap_or(0);
        if value == 0.0 || (-4..16).contains(&exponent) {
            return write!(w, "{value:?}");
        }
        let mantissa = scientific.split('e').next().unwrap_or_default();
        let sign = if exponent < 0 { '-' } else { '+' };
        write!(w, "{mantissa}e{sign}{:02}", exponent.abs())
    }
}

/// Formats a UTC time like the Bare Metal API. Microseconds are omitted if they are zero.
pub fn format_iso(at: PrimitiveDateTime) -> String {
    // A list of nodes has hundreds of times, and the library's general formatter is several times slower.
    let mut text = String::with_capacity(32);
    let mut push = |before: &str, number: u32, digits: u32| {
        text.push_str(before);
        for place in (0..digits).rev() {
            text.extend(char::from_digit(number / 10_u32.pow(place) % 10, 10));
        }
    };
    let ((year, month, day), (hour, minute, second, microsecond)) =
        (at.to_calendar_date(), at.as_hms_micro());
    push(if year < 0 { "-" } else { "" }, year.unsigned_abs(), 4);
    for (before, number) in [("-", month.into()), ("-", day), ("T", hour), (":", minute), (":", second)] {
        push(before, u32::from(number), 2);
    }
    if microsecond != 0 {
        push(".", microsecond, 6);
    }
    text + "+00:00"
}

/// Formats a UTC time for a sentence, such as `2026-11-30 16:00 UTC`. Seconds are omitted if they are zero.
pub fn format_short(at: PrimitiveDateTime) -> String {
    let seconds = if at.second() == 0 { String::new() } else { format!(":{:02}", at.second()) };
    format!("{} {:02}:{:02}{seconds} UTC", at.date(), at.hour(), at.minute())
}

/// Parses an ISO 8601 time or date. A time without an offset is taken as UTC, and a date alone as 00:00 on
/// that day.
///
/// Returns `None` for invalid texts and for years outside 1 to 9999, which databases cannot store.
pub fn parse_iso(text: &str) -> Option<PrimitiveDateTime> {
    let text = text.trim();
    let parsed = match OffsetDateTime::parse(text, &Iso8601::DEFAULT) {
        // Late on 9999-12-31, a negative offset gives a UTC time in the year 10000, which is out of range.
        Ok(at) => at.checked_to_offset(UtcOffset::UTC).map(|at| PrimitiveDateTime::new(at.date(), at.time())),
        Err(_) => PrimitiveDateTime::parse(text, &Iso8601::DEFAULT)
            .or_else(|_| Date::parse(text, &Iso8601::DEFAULT).map(Date::midnight))
            .ok(),
    };
    parsed.filter(|at| (1..=9999).contains(&at.year()))
}

/// Parses an ISO 8601 time that names its offset, to whole seconds in UTC. Returns `None` for any other text.
pub fn parse_zoned(text: &str) -> Option<PrimitiveDateTime> {
    OffsetDateTime::parse(text.trim(), &Iso8601::DEFAULT).ok()?;
    parse_iso(text)?.replace_nanosecond(0).ok()
}

/// Ironic's spellings of `false`.
pub const FALSE: [&str; 6] = ["0", "f", "false", "n", "no", "off"];
/// Ironic's spellings of `true`.
pub const TRUE: [&str; 6] = ["1", "on", "t", "true", "y", "yes"];

/// Parses one of Ironic's spellings of a boolean. Case and surrounding spaces are ignored.
pub fn parse_bool(text: &str) -> Option<bool> {
    let matches = |spelling: &&str| text.trim().eq_ignore_ascii_case(spelling);
    if TRUE.iter().any(matches) { Some(true) } else { FALSE.iter().any(matches).then_some(false) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use time::macros::datetime;

    /// Parses `text` as JSON and serialises it again in Ironic's format.
    fn reformat(text: &str) -> String {
        to_string(&serde_json::from_str::<Value>(text).unwrap()).unwrap()
    }

    #[test]
    fn separators_order_and_escapes() {
        assert_eq!(
            reformat(r#"{"b":1,"a":[true,null,{}],"c":[]}"#),
            r#"{"b": 1, "a": [true, null, {}], "c": []}"#
        );
        assert_eq!(
            reformat("\"\u{fc}\u{2603}\u{1f600}\u{7f}\\u0001\\n\\t\\\"\\\\/\""),
            r#""\u00fc\u2603\ud83d\ude00\u007f\u0001\n\t\"\\/""#
        );
    }

    #[test]
    fn numbers_survive() {
        let big = "123456789012345678901234567890";
        assert_eq!(reformat(big), big);
        for (input, expected) in [
            ("1.0", "1.0"),
            ("1.10", "1.1"),
            ("1e2", "100.0"),
            ("1E5", "100000.0"),
            ("1e16", "1e+16"),
            ("1.5e300", "1.5e+300"),
            ("0.0001", "0.0001"),
            ("0.00001", "1e-05"),
            ("123456789012345.6", "123456789012345.6"),
            ("-0.0", "-0.0"),
            ("5e-324", "5e-324"),
        ] {
            assert_eq!(reformat(input), expected, "{input}");
        }
    }

    #[test]
    fn times() {
        assert_eq!(format_iso(datetime!(2026-11-29 23:49:18.299588)), "2026-11-29T23:49:18.299588+00:00");
        assert_eq!(format_iso(datetime!(2026-11-29 23:49:18)), "2026-11-29T23:49:18+00:00");
        assert_eq!(format_iso(datetime!(0001-02-03 04:05:06.000007)), "0001-02-03T04:05:06.000007+00:00");
        assert_eq!(format_iso(datetime!(9999-12-31 00:00:00.0000009)), "9999-12-31T00:00:00+00:00");
    }
}
