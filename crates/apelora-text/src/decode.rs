//! Turns the bytes of a text file into text.

use std::io;

use crate::Position;

/// The byte-order mark.
pub(crate) const MARK: char = '\u{feff}';

/// Why bytes are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The bytes are in another encoding, such as Latin-1.
    #[error("{0} is not valid UTF-8; save the file as UTF-8")]
    NotUtf8(Position),
    /// The bytes begin as UTF-16, and do not go on like that.
    #[error("the file begins as UTF-16, but {0} is not valid UTF-16; save the file as UTF-8")]
    NotUtf16(Position),
    /// The bytes are binary data or UTF-32, or UTF-16 was appended to UTF-8.
    #[error("{0} is a zero byte, so the file is not text or mixes encodings; save the file as UTF-8")]
    ZeroByte(Position),
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-8, or UTF-16 in either byte order. Without a byte-order mark, UTF-16 is recognised if its first
/// character is ASCII.
///
/// CRLF and CR become `\n`. A byte-order mark is dropped at the start of every line, because it ends up there
/// when files are concatenated. The result is allocated once, so no copy of a secret is left in freed memory.
///
/// # Errors
/// Fails at the first character that is invalid or zero.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        _ => {
            let characters = bytes.utf8_chunks().flat_map(|chunk| {
                chunk.valid().chars().map(Some).chain(chunk.invalid().first().map(|_| None))
            });
            normalize(characters, bytes.len(), TextError::NotUtf8)
        }
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, odd) = bytes.as_chunks::<2>();
    let characters = char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok);
    normalize(characters.chain(odd.first().map(|_| None)), pairs.len() * 3, TextError::NotUtf16)
}

/// Collects `characters`, in which `None` stands for an invalid one.
fn normalize(
    characters: impl Iterator<Item = Option<char>>,
    capacity: usize,
    invalid: fn(Position) -> TextError,
) -> Result<String, TextError> {
    let mut text = String::with_capacity(capacity);
    let mut after_return = false;
    for character in characters {
        match character {
            None => return Err(invalid(Position::at(&text, text.len()))),
            Some('\0') => return Err(TextError::ZeroByte(Position::at(&text, text.len()))),
            Some('\n') if after_return => {}
            Some('\r') => text.push('\n'),
            Some(MARK) if text.is_empty() || text.ends_with('\n') => {}
            Some(character) => text.push(character),
        }
        after_return = character == Some('\r');
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn little(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    fn big(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_be_bytes).collect()
    }

    proptest! {
        #[test]
        fn every_way_to_save_a_text_gives_that_text(text in "[ -~][ -~\näß€😀]{0,40}") {
            for line_end in ["\n", "\r\n", "\r"] {
                for mark in ["", "\u{feff}"] {
                    let saved = format!("{mark}{}", text.replace('\n', line_end));
                    for bytes in [little(&saved), big(&saved), saved.into_bytes()] {
                        prop_assert_eq!(decode(&bytes), Ok(text.clone()));
                    }
                }
            }
        }
    }

    #[test]
    fn a_mark_is_dropped_only_where_a_file_began() {
        let joined = "\u{feff}\u{feff}a\r\n\u{feff}b\u{feff}c\n";
        assert_eq!(decode(joined.as_bytes()).unwrap(), "a\nb\u{feff}c\n");
        assert_eq!(decode(&little(joined)).unwrap(), "a\nb\u{feff}c\n");
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn an_error_gives_the_position_and_no_content() {
        let at = |line, character| Position { line, character };
        assert_eq!(
            decode(b"secret\r\n# B\xfcro").unwrap_err().to_string(),
            "line 2, character 4 is not valid UTF-8; save the file as UTF-8"
        );
        assert_eq!(decode(&[&little("\u{feff}a\nb")[..], b"x"].concat()), Err(TextError::NotUtf16(at(2, 2))));
        assert_eq!(decode(b"\xff\xfea\0\0\xd8b\0"), Err(TextError::NotUtf16(at(1, 2))));
        assert_eq!(decode(&[b"ab\n", &little("cd")[..]].concat()), Err(TextError::ZeroByte(at(2, 2))));
        // UTF-32
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(TextError::ZeroByte(at(1, 1))));
    }
}
