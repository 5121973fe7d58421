//! Overlooks what a copy from a chat or a web page adds to a file, where that has only one meaning.
//!
//! The added bytes become spaces. Every other byte keeps its offset, so a file can be edited in place.

/// The spaces that a word processor or a web page puts between words.
pub(crate) const NO_BREAK_SPACES: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];

/// Blanks the lines that begin or end a block of code in Markdown.
pub fn without_fences(text: &str) -> String {
    let is_fence = |line: &str| {
        let language = line.trim().strip_prefix("```").map(|rest| rest.trim_start_matches('`').trim_start());
        language.is_some_and(|name| name.chars().all(|c| c.is_ascii_alphanumeric()))
    };
    let blank = |line: &str| {
        line.bytes().map(|byte| if byte.is_ascii_whitespace() { char::from(byte) } else { ' ' }).collect()
    };
    text.split_inclusive('\n')
        .map(|line| if is_fence(line) { blank(line) } else { line.to_owned() })
        .collect()
}

/// For JSON and TOML: blanks fences, and no-break spaces outside quotes.
pub fn without_paste_marks(text: &str) -> String {
    let (mut plain, mut quote, mut is_escaped) = (String::with_capacity(text.len()), None, false);
    for c in without_fences(text).chars() {
        match (c, quote) {
            ('\n', _) => quote = None,
            _ if is_escaped => {}
            ('"' | '\'', None) => quote = Some(c),
            (_, Some(open)) if c == open => quote = None,
            _ => {}
        }
        is_escaped = !is_escaped && c == '\\' && quote == Some('"');
        if quote.is_none() && NO_BREAK_SPACES.contains(&c) {
            plain.extend(std::iter::repeat_n(' ', c.len_utf8()));
        } else {
            plain.push(c);
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fences_and_spaces_outside_values_are_blanked() {
        assert_eq!(without_fences("```toml\na = '```'\n```"), "       \na = '```'\n   ");
        let text = "a\u{a0}= \"b\u{a0}\\\"\u{a0}\"\u{a0}# it's\nc =\u{a0}'\\'\u{a0}";
        assert_eq!(without_paste_marks(text), "a  = \"b\u{a0}\\\"\u{a0}\"  # it's\nc =  '\\'  ");
    }
}
