//! Escapes untrusted text, so that printing it cannot control the terminal or reorder the surrounding text.

use std::borrow::Cow;

/// Escapes control characters, line breaks and invisible characters that change the writing direction.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.chars().any(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if needs_escape(c) { escaped.extend(c.escape_default()) } else { escaped.push(c) }
    }
    Cow::Owned(escaped)
}

/// Escapes the same characters as [`printable`] in JSON text, without changing its meaning.
///
/// These characters occur only inside JSON strings, where escapes are allowed. Line breaks between values are
/// kept.
pub fn printable_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        if c != '\n' && needs_escape(c) {
            let mut units = [0; 2];
            for unit in c.encode_utf16(&mut units) {
                escaped.push_str(&format!("\\u{unit:04x}"));
            }
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Strips the fractional seconds from an API timestamp, for text output.
pub fn whole_seconds(time: &str) -> String {
    match time.split_once('.') {
        Some((whole, rest)) => {
            format!("{whole}{}", rest.trim_start_matches(|c: char| c.is_ascii_digit()))
        }
        None => time.to_owned(),
    }
}

/// Shortens an API timestamp for a column whose heading says that it is in UTC.
pub fn short_time(time: &str) -> String {
    whole_seconds(time).trim_end_matches("+00:00").replace('T', " ")
}

fn needs_escape(c: char) -> bool {
    // Unicode's bidirectional controls, line and paragraph separators, and zero-width characters that can hide text.
    // Source: Unicode Technical Report 36, section 2.
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_steers_the_terminal() {
        assert_eq!(printable("disk 3, Größe \u{1f4a5}"), "disk 3, Größe \u{1f4a5}");
        assert_eq!(printable("a\u{1b}[31mb\r\n\t\u{9b}2J"), r"a\u{1b}[31mb\r\n\t\u{9b}2J");
        assert_eq!(printable("x\u{202e}y\u{2066}\u{200b}"), r"x\u{202e}y\u{2066}\u{200b}");
    }

    #[test]
    fn json_stays_the_same_json() {
        let value = serde_json::json!({"a\u{202e}": ["\u{1b}[2J\n\u{7f}\u{9b}", "\u{e0041}"]});
        let escaped = printable_json(&format!("{value:#}"));
        assert!(escaped.chars().all(|c| c == '\n' || !needs_escape(c)), "{escaped}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), value);
    }

    #[test]
    fn times_are_shown_to_the_second() {
        assert_eq!(whole_seconds("2026-11-30T10:11:52.785000+00:00"), "2026-11-30T10:11:52+00:00");
        assert_eq!(whole_seconds("2026-11-30T10:11:52+00:00"), "2026-11-30T10:11:52+00:00");
    }
}
