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
