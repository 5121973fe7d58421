//! Makes the text of other people and programs fit to be quoted in Apelora's sentences.

/// Returns `text` as one line that cannot reverse the words around it, or look like a command from Apelora.
///
/// Pages and messages show what stands between backticks as a command.
pub fn quotable(text: &str) -> String {
    let replace = |c: char| match c {
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => None,
        '`' => Some('\''),
        _ if c.is_control() || matches!(c, '\u{2028}' | '\u{2029}') => Some(' '),
        _ => Some(c),
    };
    text.chars().filter_map(replace).collect()
}

/// Quotes an argument for a shell if necessary.
pub fn shell_quote(text: impl std::fmt::Display) -> String {
    let text = text.to_string();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) && !text.starts_with('-') {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
