//! A place in a text, counted as an editor counts.

use std::fmt;

/// A place in a text. It is shown as `line 3, character 5`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The line, from 1.
    pub line: usize,
    /// The character in the line, from 1.
    pub character: usize,
}

impl Position {
    /// Returns the position of the character that contains the byte `offset`, or of the end of the text.
    pub fn at(text: &str, offset: usize) -> Self {
        let before = &text[..text.floor_char_boundary(offset)];
        let last_line = before.rsplit('\n').next().unwrap_or_default();
        Self { line: before.matches('\n').count() + 1, character: last_line.chars().count() + 1 }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, character {}", self.line, self.character)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_are_counted_and_not_bytes() {
        let text = "a\näöx\n";
        let at = |offset| Position::at(text, offset).to_string();
        assert_eq!(at(0), "line 1, character 1");
        assert_eq!(at(5), "line 2, character 2");
        assert_eq!(at(6), "line 2, character 3");
        assert_eq!(at(99), "line 3, character 1");
    }
}
