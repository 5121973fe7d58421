//! JSON files that people edit: comments and trailing commas are allowed, duplicate keys are not.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;

use apelora_text::{Position, look_alike};
use serde::de::{Deserialize, DeserializeOwned, Error as _, MapAccess, Visitor};

/// Parses one JSON file. The error message has the position of the invalid value, and the path to it.
pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let text = apelora_text::decode(bytes).map_err(|error| error.to_string())?;
    let plain = plain_json(&text)?;
    let describe = |path: String, error: &serde_json::Error| {
        let (position, problem) = locate(&text, &plain, error);
        match look_alike(&text, position).filter(|_| !error.is_data()) {
            // The parser has not seen what is in a comment.
            Some(found) if !is_blanked(&text, &plain, found.position) => found.to_string(),
            _ if error.is_data() && path != "." => format!("{position}, {path}: {problem}"),
            _ => format!("{position}: {problem}"),
        }
    };
    let mut json = serde_json::Deserializer::from_str(&plain);
    let value = serde_path_to_error::deserialize(&mut json)
        .map_err(|error| describe(error.path().to_string(), error.inner()))?;
    json.end().map_err(|error| describe(String::new(), &error))?;
    Ok(value)
}

/// Overwrites comments (`//`, `/* */`, `#`), trailing commas and the marks of pasting with spaces. Every other byte
/// keeps its offset.
///
/// # Errors
/// Fails at a `/` that begins no comment. The message quotes nothing else.
pub fn plain_json(text: &str) -> Result<String, String> {
    let text = &apelora_text::without_paste_marks(text);
    let mut bytes = text.as_bytes().to_vec();
    if json_strip_comments::strip_slice(&mut bytes).is_err() {
        // The slash is the last byte that was overwritten.
        let slash = bytes.iter().zip(text.as_bytes()).rposition(|(now, before)| now != before);
        let position = Position::at(text, slash.unwrap_or_default());
        return Err(format!(
            "{position}: a comment begins with //, /* or #, and a value needs double quotes"
        ));
    }
    String::from_utf8(bytes).map_err(|error| error.to_string())
}

/// Reads a whole number, also if it is written as `1.0` or `"1"`.
pub(crate) fn whole_number(value: &serde_json::Value) -> Option<u64> {
    let text = value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned());
    text.strip_suffix(".0").unwrap_or(&text).parse().ok()
}

/// Returns the position in `text` of an error in `plain`, which is its [`plain_json`], and the problem.
///
/// The problem quotes keys and values only if `error.is_data()`.
pub fn locate(text: &str, plain: &str, error: &serde_json::Error) -> (Position, String) {
    // `plain` has fewer lines if a comment has several.
    let line_start: usize =
        plain.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let offset = (line_start + error.column()).saturating_sub(1);
    let message = error.to_string();
    let problem = message.rsplit_once(" at line ").map_or(&*message, |(problem, _)| problem);
    let hint = match plain.as_bytes().get(offset) {
        _ if error.is_data() => "",
        _ if error.is_eof() => "; the file is empty, or a brace, a quote or a comment is not closed",
        Some(b'\'') => "; write double quotes",
        Some(b'\n') => "; a quote is not closed",
        _ => "",
    };
    (Position::at(text, offset), format!("{problem}{hint}"))
}

/// Whether the character at `position` in `text` is missing from `plain`.
fn is_blanked(text: &str, plain: &str, position: Position) -> bool {
    let line_start: usize = text.split_inclusive('\n').take(position.line - 1).map(str::len).sum();
    let character = text[line_start..].char_indices().nth(position.character - 1);
    character.is_some_and(|(at, _)| plain.as_bytes().get(line_start + at) == Some(&b' '))
}

/// A visitor that collects the entries of a JSON object in file order.
///
/// A duplicate key is an error here, whereas `serde_json` would silently keep the last value.
pub struct UniqueKeys<T> {
    expecting: &'static str,
    key_prefix: &'static str,
    value: PhantomData<T>,
}

impl<T> UniqueKeys<T> {
    /// Creates the visitor. Both arguments are used only in error messages.
    ///
    /// `expecting` describes the expected object. `key_prefix` is printed before the name of a duplicate key.
    pub const fn new(expecting: &'static str, key_prefix: &'static str) -> Self {
        Self { expecting, key_prefix, value: PhantomData }
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for UniqueKeys<T> {
    type Value = Vec<(String, T)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expecting)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        let mut keys = BTreeSet::new();
        while let Some(key) = map.next_key::<String>()? {
            if !keys.insert(key.clone()) {
                return Err(A::Error::custom(format_args!("{}`{key}` is there twice", self.key_prefix)));
            }
            entries.push((key, map.next_value()?));
        }
        Ok(entries)
    }
}
