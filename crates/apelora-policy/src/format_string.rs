//! The right-hand side of a check: a format string whose `%(key)s` placeholders take values from the target.
//!
//! The syntax is Python's `%` formatting with a mapping, including numeric conversions and padding. A format
//! string that would fail for every target is rejected when the rule is loaded.

use std::borrow::Cow;

use serde_json::Value;

use crate::python_format;
use crate::target::{PolicyTarget, TargetValue};

/// Maximum width or precision of a placeholder. Without it, `%(key)999999999s` would allocate a gigabyte.
const MAX_WIDTH: usize = 1_000;

/// The parsed text after the colon of a policy check, such as `%(node.owner)s`.
#[derive(Debug, Clone)]
pub(crate) struct FormatString {
    parts: Vec<FormatPart>,
}

#[derive(Debug, Clone)]
enum FormatPart {
    Text(String),
    Field(Placeholder),
}

#[derive(Debug, Clone, Default)]
struct Placeholder {
    key: String,
    conversion: Conversion,
    left_align: bool,
    plus_sign: bool,
    space_sign: bool,
    zero_pad: bool,
    alternate: bool,
    width: usize,
    precision: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Conversion {
    #[default]
    Str,
    Repr,
    Decimal,
    Hex,
    UpperHex,
    Octal,
}

/// Why the format string after the colon of a policy check is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FormatError {
    /// The string ends in the middle of a `%` conversion.
    #[error("it ends within a conversion that begins with '%'")]
    Incomplete,
    /// `%(` has no closing parenthesis.
    #[error("'%(' is not closed with ')'")]
    OpenKey,
    /// This conversion letter is unknown or not supported.
    #[error("'%' is followed by the unknown conversion '{0}'")]
    Conversion(char),
    /// The width or precision is `*` or above the limit.
    #[error("a width or precision is '*' or over {MAX_WIDTH}")]
    Width,
    /// A placeholder has no `(key)`. A lone `%s` or `%r` is reported as `WholeTarget` instead.
    #[error("'%' is not followed by a '(key)'")]
    MissingKey,
    /// The only placeholder is a `%s` or `%r` without a key.
    ///
    /// Python accepts this and substitutes the whole target dictionary, so the policy check could never
    /// match.
    #[error("'%' is not followed by a '(key)'")]
    WholeTarget,
}

/// A numeric placeholder such as `%(key)d` refers to a value that is not a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NotANumber;

impl FormatString {
    pub(crate) fn parse(source: &str) -> Result<Self, FormatError> {
        let mut parts = Vec::new();
        let mut text = String::new();
        let mut rest = source;
        let (mut fields, mut keyless) = (0, 0);
        while let Some((before, after)) = rest.split_once('%') {
            text.push_str(before);
            if let Some(after) = after.strip_prefix('%') {
                text.push('%');
                rest = after;
                continue;
            }
            if !text.is_empty() {
                parts.push(FormatPart::Text(std::mem::take(&mut text)));
            }
            fields += 1;
            keyless += usize::from(!after.starts_with('('));
            let (field, after) = Placeholder::parse(after)?;
            parts.push(FormatPart::Field(field));
            rest = after;
        }
        if keyless > 0 {
            return Err(if fields == 1 { FormatError::WholeTarget } else { FormatError::MissingKey });
        }
        text.push_str(rest);
        if !text.is_empty() {
            parts.push(FormatPart::Text(text));
        }
        Ok(Self { parts })
    }

    /// Returns the string if it has no placeholders.
    pub(crate) fn constant(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [] => Some(""),
            [FormatPart::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// The keys of all placeholders.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            FormatPart::Text(_) => None,
            FormatPart::Field(field) => Some(field.key.as_str()),
        })
    }

    /// Inserts the target's values. Returns `None` if a key is missing.
    ///
    /// Inserted text is not parsed again.
    ///
    /// # Errors
    /// Fails if a numeric conversion such as `%(key)d` gets a value that is not a number.
    pub(crate) fn fill<'t>(&'t self, target: &PolicyTarget<'t>) -> Result<Option<Cow<'t, str>>, NotANumber> {
        if let [part] = self.parts.as_slice() {
            return part.fill(target);
        }
        let mut out = String::new();
        for part in &self.parts {
            let Some(text) = part.fill(target)? else { return Ok(None) };
            out.push_str(&text);
        }
        Ok(Some(Cow::Owned(out)))
    }
}

impl FormatPart {
    fn fill<'t>(&'t self, target: &PolicyTarget<'t>) -> Result<Option<Cow<'t, str>>, NotANumber> {
        match self {
            Self::Text(text) => Ok(Some(Cow::Borrowed(text))),
            Self::Field(field) => target.get(&field.key).map(|value| field.convert(value)).transpose(),
        }
    }
}

impl Placeholder {
    /// Parses the conversion after a `%`. Also returns the remaining text.
    fn parse(source: &str) -> Result<(Self, &str), FormatError> {
        let mut field = Self::default();
        let has_key = source.starts_with('(');
        let mut rest = source;
        if let Some(inner) = source.strip_prefix('(') {
            let end = find_closing_paren(inner).ok_or(FormatError::OpenKey)?;
            field.key = inner[..end].to_owned();
            rest = &inner[end + 1..];
        }
        loop {
            match rest.chars().next() {
                Some('-') => field.left_align = true,
                Some('+') => field.plus_sign = true,
                Some(' ') => field.space_sign = true,
                Some('0') => field.zero_pad = true,
                Some('#') => field.alternate = true,
                _ => break,
            }
            rest = &rest[1..];
        }
        (field.width, rest) = parse_width(rest)?;
        if let Some(after) = rest.strip_prefix('.') {
            let (precision, after) = parse_width(after)?;
            field.precision = Some(precision);
            rest = after;
        }
        rest = rest.strip_prefix(['h', 'l', 'L']).unwrap_or(rest);
        let letter = rest.chars().next().ok_or(FormatError::Incomplete)?;
        field.conversion = match letter {
            's' => Conversion::Str,
            'r' => Conversion::Repr,
            'd' | 'i' | 'u' => Conversion::Decimal,
            'x' => Conversion::Hex,
            'X' => Conversion::UpperHex,
            'o' => Conversion::Octal,
            other => return Err(FormatError::Conversion(other)),
        };
        if !has_key && !matches!(field.conversion, Conversion::Str | Conversion::Repr) {
            return Err(FormatError::MissingKey);
        }
        Ok((field, &rest[letter.len_utf8()..]))
    }

    fn convert<'t>(&self, value: TargetValue<'t>) -> Result<Cow<'t, str>, NotANumber> {
        let text = match (self.conversion, value) {
            (Conversion::Str, TargetValue::Text(text)) => Cow::Borrowed(text),
            (Conversion::Str, TargetValue::Value(value)) => python_format::to_str(value),
            (Conversion::Repr, TargetValue::Text(text)) => Cow::Owned(python_format::repr_text(text)),
            (Conversion::Repr, TargetValue::Value(value)) => Cow::Owned(python_format::repr(value)),
            (Conversion::Str | Conversion::Repr, TargetValue::Null) => Cow::Borrowed("None"),
            _ => return self.format_number(value).map(|number| Cow::Owned(self.pad(number, true))),
        };
        if self.width == 0 && self.precision.is_none() {
            return Ok(text);
        }
        let truncated: String = text.chars().take(self.precision.unwrap_or(usize::MAX)).collect();
        Ok(Cow::Owned(self.pad((String::new(), truncated), false)))
    }

    /// Formats a number. Returns two parts: the sign and radix prefix, and the digits.
    fn format_number(&self, value: TargetValue<'_>) -> Result<(String, String), NotANumber> {
        let integer = to_integer(value, self.conversion == Conversion::Decimal)?;
        let magnitude = integer.unsigned_abs();
        let (prefix, digits) = match self.conversion {
            Conversion::Hex => ("0x", format!("{magnitude:x}")),
            Conversion::UpperHex => ("0X", format!("{magnitude:X}")),
            Conversion::Octal => ("0o", format!("{magnitude:o}")),
            _ => ("", magnitude.to_string()),
        };
        let sign = match (integer < 0, self.plus_sign, self.space_sign) {
            (true, _, _) => "-",
            (false, true, _) => "+",
            (false, false, true) => " ",
            (false, false, false) => "",
        };
        let prefix = if self.alternate { prefix } else { "" };
        Ok((format!("{sign}{prefix}"), format!("{digits:0>width$}", width = self.precision.unwrap_or(0))))
    }

    fn pad(&self, (head, body): (String, String), numeric: bool) -> String {
        let padding = self.width.saturating_sub(head.chars().count() + body.chars().count());
        if self.left_align {
            format!("{head}{body}{}", " ".repeat(padding))
        } else if self.zero_pad && numeric {
            format!("{head}{}{body}", "0".repeat(padding))
        } else {
            format!("{}{head}{body}", " ".repeat(padding))
        }
    }
}

/// Returns the index of the matching `)`. `inner` is the text after the opening `(` and may contain nested
/// pairs.
fn find_closing_paren(inner: &str) -> Option<usize> {
    let mut depth = 1_usize;
    for (index, c) in inner.char_indices() {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Some(index);
        }
    }
    None
}

/// Parses leading digits as a number. Returns the number (zero without digits) and the remaining text.
fn parse_width(source: &str) -> Result<(usize, &str), FormatError> {
    let end = source.find(|c: char| !c.is_ascii_digit()).unwrap_or(source.len());
    let (digits, rest) = source.split_at(end);
    if rest.starts_with('*') {
        return Err(FormatError::Width);
    }
    if digits.is_empty() {
        return Ok((0, rest));
    }
    match digits.parse() {
        Ok(value) if value <= MAX_WIDTH => Ok((value, rest)),
        _ => Err(FormatError::Width),
    }
}

/// Converts a value to an integer.
///
/// As in Python, decimal conversions truncate a float, and the other conversions reject it.
fn to_integer(value: TargetValue<'_>, truncate: bool) -> Result<i128, NotANumber> {
    let TargetValue::Value(value) = value else { return Err(NotANumber) };
    match value {
        Value::Bool(flag) => Ok(i128::from(*flag)),
        Value::Number(number) => {
            let text = number.to_string();
            if let Ok(integer) = text.parse() {
                return Ok(integer);
            }
            match text.parse::<f64>() {
                // Float formatting is exact, so this yields the exact integer part.
                Ok(float) if truncate => format!("{:.0}", float.trunc()).parse().map_err(|_| NotANumber),
                _ => Err(NotANumber),
            }
        }
        _ => Err(NotANumber),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(format: &str, values: &Value) -> Option<String> {
        let format = FormatString::parse(format).unwrap();
        format.fill(&PolicyTarget::values(values.as_object().unwrap())).unwrap().map(Cow::into_owned)
    }

    #[test]
    fn values_are_inserted() {
        let values = json!({"a": "p1", "n": 42, "neg": -5, "f": 1.9, "t": true, "": "e", "(x)": "y", "nil": null, "huge": 1e22});
        for (format, text) in [
            ("%(a)s", "p1"),
            ("x%(a)sy%%", "xp1y%"),
            ("%%(a)s", "%(a)s"),
            ("%()s%((x))s", "ey"),
            ("%(nil)s", "None"),
            ("%(a)5s|%(a)-4s|%(a).1s|%(a)05s", "   p1|p1  |p|   p1"),
            ("%(a)r", "'p1'"),
            ("%(n)d %(n)5d %(n)-5d| %(n)05d %(n)+d %(n).4d", "42    42 42   | 00042 +42 0042"),
            ("%(neg)05d % (neg)d", "-0005"),
            ("%(n)x %(n)#X %(n)#o %(n)ld", "2a 0X2A 0o52 42"),
            ("%(f)d %(f)i %(t)d", "1 1 1"),
            ("%(huge)d", "10000000000000000000000"),
        ] {
            if format.contains("% (") {
                assert_eq!(FormatString::parse(format).unwrap_err(), FormatError::Conversion('('));
                continue;
            }
            assert_eq!(render(format, &values).as_deref(), Some(text), "{format}");
        }
        assert_eq!(render("%(missing)s", &values), None);
        assert_eq!(render("x%(a)s%(missing)s", &values), None);
    }

    #[test]
    fn what_is_no_number_is_not_converted() {
        let values = json!({"a": "1", "nil": null, "f": 1.5, "big": 1e300, "text": "1e3"});
        for format in ["%(a)d", "%(nil)d", "%(f)x", "%(big)d", "%(text)d"] {
            let format = FormatString::parse(format).unwrap();
            assert_eq!(format.fill(&PolicyTarget::values(values.as_object().unwrap())), Err(NotANumber));
        }
    }

    #[test]
    fn broken_formats_are_refused() {
        for (format, error) in [
            ("100%", FormatError::Incomplete),
            ("%(x", FormatError::OpenKey),
            ("%((x)s", FormatError::OpenKey),
            ("%(x)", FormatError::Incomplete),
            ("%(x)z", FormatError::Conversion('z')),
            ("%(x)é", FormatError::Conversion('é')),
            ("%(x)*d", FormatError::Width),
            ("%(x)999999999s", FormatError::Width),
            ("%(x).1001s", FormatError::Width),
            ("%(x)99999999999999999999999s", FormatError::Width),
            ("%s", FormatError::WholeTarget),
            ("x%5rx", FormatError::WholeTarget),
            ("%d", FormatError::MissingKey),
            ("%s%s", FormatError::MissingKey),
            ("%(a)s%s", FormatError::MissingKey),
        ] {
            assert_eq!(FormatString::parse(format).err(), Some(error), "{format}");
        }
    }
}
