//! Parses the `key=value` text of a state record.

use crate::decode_error::DecodeError;

/// A sanlock state record's key-value pairs, in order. Unknown keys are ignored, because keys vary between
/// sanlock versions.
#[derive(Debug)]
pub(crate) struct Pairs<'a>(Vec<(&'a [u8], &'a [u8])>);

impl<'a> Pairs<'a> {
    /// Parses pairs separated by spaces.
    ///
    /// If `free_text_key` names a key, that key's value is free text and extends to the end of the record.
    pub(crate) fn parse(text: &'a [u8], free_text_key: Option<&'static str>) -> Result<Self, DecodeError> {
        let (text, tail) = match free_text_key {
            None => (text, None),
            Some(key) => {
                let marker = format!(" {key}=");
                let at = text.windows(marker.len()).position(|w| w == marker.as_bytes());
                let at = at.ok_or(DecodeError::Missing(key))?;
                (&text[..at], Some((key.as_bytes(), &text[at + marker.len()..])))
            }
        };
        let pairs = text.split(|b| *b == b' ').map(|pair| {
            let at = pair.iter().position(|b| *b == b'=').filter(|at| *at > 0).ok_or(DecodeError::Pairs)?;
            Ok((&pair[..at], &pair[at + 1..]))
        });
        Ok(Self(pairs.chain(tail.map(Ok)).collect::<Result<_, _>>()?))
    }

    /// Returns the value of a key that must occur exactly once.
    pub(crate) fn bytes(&self, key: &'static str) -> Result<&'a [u8], DecodeError> {
        let mut values = self.0.iter().filter(|(k, _)| *k == key.as_bytes()).map(|(_, v)| *v);
        let value = values.next().ok_or(DecodeError::Missing(key))?;
        if values.next().is_some() {
            return Err(DecodeError::Twice(key));
        }
        Ok(value)
    }

    /// Parses the value of a key that only some versions of sanlock have.
    pub(crate) fn optional<T>(
        &self,
        key: &'static str,
        parse: fn(&Self, &'static str) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        self.0.iter().any(|(k, _)| *k == key.as_bytes()).then(|| parse(self, key)).transpose()
    }

    /// Parses a value such as `0x00050000`.
    pub(crate) fn hexadecimal(&self, key: &'static str) -> Result<u64, DecodeError> {
        let digits = std::str::from_utf8(self.bytes(key)?).ok().and_then(|text| text.strip_prefix("0x"));
        digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()).ok_or(DecodeError::Value(key))
    }

    /// Parses the value of `key` as an unsigned integer.
    pub(crate) fn unsigned(&self, key: &'static str) -> Result<u64, DecodeError> {
        let digits = self.bytes(key)?;
        number(digits).ok_or(DecodeError::Value(key))
    }

    /// Parses an I/O timeout in seconds.
    ///
    /// The field is 16 bits wide in a storage lease. A larger value is rejected, as it would make every lease
    /// seem fresh.
    pub(crate) fn io_timeout(&self) -> Result<u64, DecodeError> {
        const KEY: &str = "io_timeout";
        u16::try_from(self.unsigned(KEY)?).map(u64::from).map_err(|_| DecodeError::Value(KEY))
    }

    /// Parses a number that may be negative.
    pub(crate) fn signed(&self, key: &'static str) -> Result<i64, DecodeError> {
        let text = self.bytes(key)?;
        let (negative, digits) = text.strip_prefix(b"-").map_or((false, text), |digits| (true, digits));
        let value = number(digits).and_then(|n| i64::try_from(n).ok()).ok_or(DecodeError::Value(key))?;
        Ok(if negative { -value } else { value })
    }

    /// Parses a numeric flag. Any non-zero value is true.
    pub(crate) fn is_set(&self, key: &'static str) -> Result<bool, DecodeError> {
        self.signed(key).map(|n| n != 0)
    }
}

/// Parses a number that consists only of digits. `str::parse` alone would also accept a plus sign.
fn number(digits: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(digits).ok()?;
    digits.bytes().all(|b| b.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// Converts a name to a string. Invalid bytes, control characters and backslashes are escaped, so that
/// distinct names stay distinct.
pub(crate) fn escape_name(name: &[u8]) -> String {
    match std::str::from_utf8(name) {
        Ok(text) if !text.contains(|c: char| c.is_control() || c == '\\') => text.to_owned(),
        _ => name.escape_ascii().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_strict() {
        let pairs = Pairs::parse(b"a=1 b=-90 c=x=y d=", None).unwrap();
        assert_eq!(pairs.unsigned("a"), Ok(1));
        assert_eq!(pairs.signed("b"), Ok(-90));
        assert_eq!(pairs.unsigned("b"), Err(DecodeError::Value("b")));
        assert_eq!(pairs.bytes("c"), Ok(&b"x=y"[..]));
        assert_eq!(pairs.unsigned("d"), Err(DecodeError::Value("d")));
        assert_eq!(pairs.unsigned("e"), Err(DecodeError::Missing("e")));
        for text in ["a", "a=1  b=2", "=1", "a=1 ", ""] {
            assert_eq!(Pairs::parse(text.as_bytes(), None).unwrap_err(), DecodeError::Pairs, "{text:?}");
        }
        let twice = Pairs::parse(b"a=1 a=1", None).unwrap();
        assert_eq!(twice.unsigned("a"), Err(DecodeError::Twice("a")));
        for number in ["+1", "18446744073709551616", "0x1", "--1", "1-"] {
            let text = format!("n={number}");
            let pairs = Pairs::parse(text.as_bytes(), None).unwrap();
            assert_eq!(pairs.unsigned("n"), Err(DecodeError::Value("n")), "{number}");
            assert_eq!(pairs.signed("n"), Err(DecodeError::Value("n")), "{number}");
        }
    }

    #[test]
    fn the_last_key_takes_the_rest() {
        let pairs = Pairs::parse(b"timestamp=7 owner_name=a b timestamp=9", Some("owner_name")).unwrap();
        assert_eq!(pairs.unsigned("timestamp"), Ok(7));
        assert_eq!(pairs.bytes("owner_name"), Ok(&b"a b timestamp=9"[..]));
        assert_eq!(Pairs::parse(b"a=1", Some("owner_name")).unwrap_err(), DecodeError::Missing("owner_name"));
    }

    #[test]
    fn names_that_are_no_text_stay_apart() {
        assert_eq!(escape_name("member-01 ü".as_bytes()), "member-01 ü");
        assert_eq!(escape_name(b"a\xff"), "a\\xff");
        assert_eq!(escape_name(br"a\xff"), r"a\\xff");
        assert_eq!(escape_name(b"a\nb"), "a\\nb");
    }
}
