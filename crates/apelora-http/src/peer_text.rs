//! Formats untrusted text from a peer for error messages.

/// Puts a text on one line, without control characters and with at most `max_chars` characters.
#[must_use]
pub fn one_line(text: &str, max_chars: usize) -> String {
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    let text = text.trim();
    match text.char_indices().nth(max_chars) {
        None => text.chars().map(printable).collect(),
        Some(_) => text.chars().take(max_chars.saturating_sub(1)).map(printable).chain(['…']).collect(),
    }
}

/// Formats a peer's message as the suffix ` (message)`. Returns an empty string for `None`.
#[must_use]
pub fn in_brackets(message: &Option<String>) -> String {
    message.as_ref().map_or_else(String::new, |message| format!(" ({message})"))
}
