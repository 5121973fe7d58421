//! Literal values in rules, and their conversion to strings for comparison.

use crate::python_format;

/// A value that Python reads as a literal.
#[derive(Debug)]
pub(crate) enum Literal {
    Text(String),
    Bytes(Vec<u8>),
    /// An integer, in decimal notation.
    Int(String),
    Float(f64),
    /// `None`, `True`, `False` or `Ellipsis`.
    Constant(&'static str),
    List(Vec<Literal>),
    Tuple(Vec<Literal>),
    EmptyDict,
}

impl Literal {
    /// Formats the literal like Python's `str`.
    pub(crate) fn into_string(self) -> String {
        match self {
            Self::Text(text) => text,
            other => other.repr(),
        }
    }

    fn repr(self) -> String {
        match self {
            Self::Text(text) => python_format::repr_text(&text),
            // Python writes every non-ASCII byte as \xNN. `repr_text` escapes only unprintable characters, so
            // the printable ones are escaped here.
            Self::Bytes(bytes) => {
                let text: String = bytes.iter().map(|byte| char::from(*byte)).collect();
                let out: String = python_format::repr_text(&text)
                    .chars()
                    .map(|c| if c.is_ascii() { c.to_string() } else { format!("\\x{:02x}", u32::from(c)) })
                    .collect();
                format!("b{out}")
            }
            Self::Int(digits) => digits,
            Self::Float(number) => python_format::format_float(number),
            Self::Constant(name) => name.to_owned(),
            Self::List(items) => format!("[{}]", join_reprs(items)),
            Self::Tuple(items) if items.len() == 1 => format!("({},)", join_reprs(items)),
            Self::Tuple(items) => format!("({})", join_reprs(items)),
            Self::EmptyDict => "{}".to_owned(),
        }
    }
}

fn join_reprs(items: Vec<Literal>) -> String {
    items.into_iter().map(Literal::repr).collect::<Vec<_>>().join(", ")
}

/// Parses the escape after a backslash. An unknown escape keeps its backslash.
pub(crate) fn parse_escape(
    chars: &mut std::str::Chars<'_>,
    out: &mut String,
    bytes: bool,
) -> Result<(), &'static str> {
    let code = chars.next().ok_or("a text is not closed")?;
    let unescaped = match code {
        '\\' | '\'' | '"' => code,
        'n' => '\n',
        't' => '\t',
        'r' => '\r',
        'a' => '\u{7}',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'v' => '\u{b}',
        'x' => parse_hex_escape(chars, 2)?,
        'u' if !bytes => parse_hex_escape(chars, 4)?,
        'U' if !bytes => parse_hex_escape(chars, 8)?,
        'N' if !bytes => return Err("characters by name are not supported"),
        '0'..='7' => parse_octal_escape(chars, code, bytes)?,
        other => {
            out.push('\\');
            other
        }
    };
    out.push(unescaped);
    Ok(())
}

fn parse_hex_escape(chars: &mut std::str::Chars<'_>, digits: usize) -> Result<char, &'static str> {
    let source = chars.as_str();
    let code = source.get(..digits).filter(|code| code.chars().all(|c| c.is_ascii_hexdigit()));
    let value = code.and_then(|code| u32::from_str_radix(code, 16).ok()).and_then(char::from_u32);
    *chars = source.get(digits..).unwrap_or("").chars();
    value.ok_or("an escape names no character")
}

fn parse_octal_escape(
    chars: &mut std::str::Chars<'_>,
    first: char,
    bytes: bool,
) -> Result<char, &'static str> {
    let mut value = first.to_digit(8).unwrap_or(0);
    for _ in 0..2 {
        let Some(digit) = chars.clone().next().and_then(|c| c.to_digit(8)) else { break };
        value = value * 8 + digit;
        chars.next();
    }
    // In a bytes literal, Python keeps only the low eight bits of an octal escape.
    char::from_u32(if bytes { value & 0xff } else { value }).ok_or("an escape names no character")
}
