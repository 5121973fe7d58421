//! Names the characters that look like ASCII, or like nothing, and that no parser takes for it.

use std::fmt;

use crate::Position;

/// A character from a word processor or a web page. It is shown with its position, name and remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LookAlike {
    /// Where the character is.
    pub position: Position,
    character: char,
    name: &'static str,
    remedy: &'static str,
}

/// Returns the look-alike in the line of `position` that is nearest to it. Parsers report an error at the
/// character or a little after it.
pub fn look_alike(text: &str, position: Position) -> Option<LookAlike> {
    let line = text.split('\n').nth(position.line.checked_sub(1)?)?;
    let all = (1..).zip(line.chars()).filter_map(|(number, character)| {
        let (name, remedy) = describe(character)?;
        Some(LookAlike { position: Position { character: number, ..position }, character, name, remedy })
    });
    all.min_by_key(|found| found.position.character.abs_diff(position.character))
}

fn describe(character: char) -> Option<(&'static str, &'static str)> {
    Some(match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "replace it with a plain space"),
        '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => {
            ("a typographic space", "replace it with a plain space")
        }
        '\u{201c}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2033}' | '\u{ff02}' => {
            ("a typographic quote", "replace it with \"")
        }
        '\u{2018}'..='\u{201b}' | '\u{b4}' | '\u{2032}' | '\u{ff07}' => {
            ("a typographic apostrophe", "replace it with '")
        }
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "replace it with -"),
        '\u{ff01}'..='\u{ff5e}' => ("a full-width character", "replace it with the ASCII character"),
        '\u{85}' | '\u{2028}' | '\u{2029}' => ("a Unicode line break", "replace it with a plain line break"),
        crate::decode::MARK => ("a byte-order mark", "delete it"),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' => {
            ("an invisible character", "delete it")
        }
        _ => return None,
    })
}

impl fmt::Display for LookAlike {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { position, character, name, remedy } = self;
        write!(f, "{position} is {name} (U+{:04X}); {remedy}", u32::from(*character))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_look_alike_of_the_line_is_named() {
        let text = "ä = 1\n\u{a0}b = “x”\n";
        let near = |line, character| look_alike(text, Position { line, character }).map(|l| l.to_string());
        assert_eq!(
            near(2, 2).unwrap(),
            "line 2, character 1 is a no-break space (U+00A0); replace it with a plain space"
        );
        assert_eq!(
            near(2, 6).unwrap(),
            "line 2, character 6 is a typographic quote (U+201C); replace it with \""
        );
        assert_eq!([near(0, 0), near(1, 1), near(9, 1)], [None, None, None]);
    }
}
