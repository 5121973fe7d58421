//! Formats values as Python does, for the rule language and for Ironic's messages.
//!
//! The rule language compares strings. Other values are converted as by Python's `str`: null is `None`, true
//! is `True`, a list is `['a', 1]`. Credentials and targets are JSON values here.

use std::borrow::Cow;
use std::fmt::Write as _;

use serde_json::{Number, Value};

/// Formats a value like Python's `str`.
pub(crate) fn to_str(value: &Value) -> Cow<'_, str> {
    match value {
        Value::Null => Cow::Borrowed("None"),
        Value::Bool(true) => Cow::Borrowed("True"),
        Value::Bool(false) => Cow::Borrowed("False"),
        Value::String(text) => Cow::Borrowed(text),
        Value::Number(number) => Cow::Owned(format_number(number)),
        Value::Array(_) | Value::Object(_) => Cow::Owned(repr(value)),
    }
}

/// Formats a value like Python's `repr`.
///
/// This form is used for values in a list or mapping, and for the conversion `%(key)r`.
pub fn repr(value: &Value) -> String {
    match value {
        Value::String(text) => repr_text(text),
        Value::Array(items) => format!("[{}]", items.iter().map(repr).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let pairs = fields.iter().map(|(key, item)| format!("{}: {}", repr_text(key), repr(item)));
            format!("{{{}}}", pairs.collect::<Vec<_>>().join(", "))
        }
        other => to_str(other).into_owned(),
    }
}

/// Quotes and escapes a string as Python's `repr` does.
pub fn repr_text(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    let quote = if text.contains('\'') && !text.contains('"') { '"' } else { '\'' };
    out.push(quote);
    for c in text.chars() {
        match c {
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if c == quote => {
                out.push('\\');
                out.push(c);
            }
            c if is_printable(c) => out.push(c),
            // Writing to a String cannot fail.
            c if u32::from(c) <= 0xff => drop(write!(out, "\\x{:02x}", u32::from(c))),
            c if u32::from(c) <= 0xffff => drop(write!(out, "\\u{:04x}", u32::from(c))),
            c => drop(write!(out, "\\U{:08x}", u32::from(c))),
        }
    }
    out.push(quote);
    out
}

/// Whether Python's `repr` writes a character unescaped.
///
/// Control, format and private-use characters are escaped, as are all separators except the space. Unlike in
/// Python, unassigned code points count as printable, which does not matter in practice.
fn is_printable(c: char) -> bool {
    !(c.is_control()
        || (c.is_whitespace() && c != ' ')
        || matches!(u32::from(c),
            0xad | 0x600..=0x605 | 0x61c | 0x6dd | 0x70f | 0x180e | 0x200b..=0x200f | 0x202a..=0x202e
            | 0x2060..=0x206f | 0xe000..=0xf8ff | 0xfeff | 0xfff9..=0xfffb | 0xe_0001..=0xe_007f
            | 0xf_0000..=0x10_ffff))
}

fn format_number(number: &Number) -> String {
    let source = number.to_string();
    if source.contains(['.', 'e', 'E']) {
        return format_float(source.parse().unwrap_or(f64::NAN));
    }
    if source == "-0" { "0".to_owned() } else { source }
}

/// Formats a number like Python's `repr`.
///
/// It uses the shortest digits that parse to the same number, and at least one decimal. It uses an exponent
/// only for magnitudes below 1e-4 or of at least 1e16.
pub(crate) fn format_float(number: f64) -> String {
    if number.is_nan() {
        return "nan".to_owned();
    }
    if number.is_infinite() {
        return if number > 0.0 { "inf" } else { "-inf" }.to_owned();
    }
    let magnitude = number.abs();
    if number == 0.0 || (1e-4..1e16).contains(&magnitude) {
        return format!("{number:?}");
    }
    let scientific = format!("{number:e}");
    match scientific.split_once('e') {
        Some((digits, exponent)) => {
            let (sign, power) =
                exponent.strip_prefix('-').map_or(("+", exponent), |below_one| ("-", below_one));
            format!("{digits}e{sign}{power:0>2}")
        }
        None => scientific,
    }
}

/// Whether a value is true in a Python condition.
pub(crate) fn is_truthy(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        Value::Number(number) => number.to_string().parse::<f64>().is_ok_and(|n| n != 0.0),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_have_pythons_text() {
        for (value, text) in [
            (json!(null), "None"),
            (json!(true), "True"),
            (json!("a'b"), "a'b"),
            (json!(["a'b", "c\"d'", 1, null]), "[\"a'b\", 'c\"d\\'', 1, None]"),
            (json!({"a": ["p1\n"], "b": {}}), "{'a': ['p1\\n'], 'b': {}}"),
            (json!(["\u{0}\u{7f}\u{a0}\u{200b}é"]), "['\\x00\\x7f\\xa0\\u200bé']"),
        ] {
            assert_eq!(to_str(&value), text);
        }
        for (source, text) in [
            ("1.0", "1.0"),
            ("1e3", "1000.0"),
            ("1e16", "1e+16"),
            ("123456789012345680.0", "1.2345678901234568e+17"),
            ("0.0001", "0.0001"),
            ("0.00001", "1e-05"),
            ("-0.0", "-0.0"),
            ("-0", "0"),
            ("1e999", "inf"),
            ("12345678901234567890123", "12345678901234567890123"),
        ] {
            let value: Value = serde_json::from_str(source).unwrap();
            assert_eq!(to_str(&value), text, "{source}");
        }
    }

    #[test]
    fn nothing_zero_and_empty_are_false() {
        for value in [json!(null), json!(false), json!(0), json!(0.0), json!(""), json!([]), json!({})] {
            assert!(!is_truthy(&value), "{value}");
        }
        for value in [json!(true), json!(-1), json!(0.5), json!("False"), json!([0]), json!({"a": null})] {
            assert!(is_truthy(&value), "{value}");
        }
    }
}
