//! Parses the left-hand side of a generic check: a literal, or the path of a credential.
//!
//! A Python literal (`'text'`, `True`, `None`, a number, a list) is compared by its string form. Everything
//! else is a dotted path into the credentials.
//!
//! Invalid Python syntax is rejected when the file is loaded, whereas oslo.policy fails only at request time.
//! A few valid but pointless expressions are rejected too: calls with keyword arguments, keyword operators
//! such as `in`, complex numbers and sets.

use crate::literal::{Literal, parse_escape};

/// Maximum nesting of brackets.
const MAX_DEPTH: usize = 32;

/// The parsed left-hand side of a policy check (the part before the colon).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LeftSide {
    /// The text of a literal.
    Literal(String),
    /// A dotted path to a value in the credentials, split at the dots.
    Path(Vec<String>),
}

/// Parses the part of a policy check before the colon.
///
/// # Errors
/// Returns a description of the syntax error if `source` is invalid.
pub(crate) fn parse(source: &str) -> Result<LeftSide, &'static str> {
    let mut parser = PythonParser { rest: source, depth: 0 };
    let value = parser.top_level()?;
    // Python ignores a comment at the end.
    if !parser.rest.is_empty() && !parser.rest.starts_with('#') {
        return Err("it is not an expression");
    }
    Ok(match value {
        PythonExpr::Literal(literal) => LeftSide::Literal(literal.into_string()),
        PythonExpr::Other => LeftSide::Path(source.split('.').map(str::to_owned).collect()),
    })
}

/// A parsed subexpression.
#[derive(Debug)]
enum PythonExpr {
    Literal(Literal),
    /// An expression that is not a literal: a name, an operator or a call.
    Other,
}

struct PythonParser<'a> {
    rest: &'a str,
    depth: usize,
}

/// Python's reserved words, except for `True`, `False` and `None`.
///
/// The left-hand side of a check must not contain them.
const KEYWORDS: [&str; 32] = [
    "and", "as", "assert", "async", "await", "break", "class", "continue", "def", "del", "elif", "else",
    "except", "finally", "for", "from", "global", "if", "import", "in", "is", "lambda", "nonlocal", "not",
    "or", "pass", "raise", "return", "try", "while", "with", "yield",
];

/// Python's binary operators, in matching order: `**` must come before `*`, and `//` before `/`.
const OPERATORS: [&str; 19] =
    ["**", "//", "<<", ">>", "==", "!=", "<=", ">=", "+", "-", "*", "/", "%", "@", "&", "|", "^", "<", ">"];

impl<'a> PythonParser<'a> {
    fn eat(&mut self, text: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(text) else { return false };
        self.rest = rest;
        true
    }

    /// Consumes and returns the leading characters that satisfy `accept`.
    fn eat_while(&mut self, accept: impl Fn(char) -> bool) -> &'a str {
        let (prefix, rest) = self.rest.split_at(self.rest.find(|c| !accept(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        prefix
    }

    /// Parses the outermost expression. As in Python, commas make it a tuple even without parentheses.
    fn top_level(&mut self) -> Result<PythonExpr, &'static str> {
        let (items, commas) = self.items("")?;
        match (items.len(), commas) {
            (0, _) => Err("it is empty"),
            (1, 0) => items.into_iter().next().ok_or("it is empty"),
            _ => Ok(collection(items, Literal::Tuple)),
        }
    }

    /// Parses comma-separated expressions up to `close`. Returns them and the number of commas.
    fn items(&mut self, close: &str) -> Result<(Vec<PythonExpr>, usize), &'static str> {
        let mut items = Vec::new();
        let mut commas = 0;
        loop {
            let at_end = self.rest.is_empty()
                || self.rest.starts_with('#')
                || (!close.is_empty() && self.rest.starts_with(close));
            if at_end {
                return Ok((items, commas));
            }
            items.push(self.expression()?);
            if !self.eat(",") {
                return Ok((items, commas));
            }
            commas += 1;
        }
    }

    /// Parses operands with operators between them.
    fn expression(&mut self) -> Result<PythonExpr, &'static str> {
        let mut value = self.unary()?;
        while OPERATORS.iter().any(|operator| self.eat(operator)) {
            self.unary()?;
            value = PythonExpr::Other;
        }
        Ok(value)
    }

    /// Parses an operand with its unary signs. As in Python, `-1` is a literal but `--1` is not.
    fn unary(&mut self) -> Result<PythonExpr, &'static str> {
        let signs = self.eat_while(|c| matches!(c, '+' | '-' | '~'));
        Ok(match (signs, self.operand()?) {
            ("", value) => value,
            ("+", PythonExpr::Literal(number @ (Literal::Int(_) | Literal::Float(_)))) => {
                PythonExpr::Literal(number)
            }
            ("-", PythonExpr::Literal(Literal::Int(digits))) => {
                let zero = digits == "0";
                PythonExpr::Literal(Literal::Int(if zero { digits } else { format!("-{digits}") }))
            }
            ("-", PythonExpr::Literal(Literal::Float(number))) => {
                PythonExpr::Literal(Literal::Float(-number))
            }
            _ => PythonExpr::Other,
        })
    }

    /// Parses a name, a literal or a bracketed expression, with its attributes, calls and subscripts.
    fn operand(&mut self) -> Result<PythonExpr, &'static str> {
        let mut value = self.atom()?;
        loop {
            if self.eat(".") {
                match self.name() {
                    "" => return Err("a '.' is not followed by a name"),
                    name if is_keyword(name) || constant(name).is_some() => {
                        return Err("it contains a word that Python reserves");
                    }
                    _ => {}
                }
            } else if self.eat("(") {
                self.bracket_items(")")?;
            } else if self.eat("[") {
                if self.bracket_items("]")?.is_empty() {
                    return Err("a '[' is not followed by an index");
                }
            } else {
                return Ok(value);
            }
            value = PythonExpr::Other;
        }
    }

    fn bracket_items(&mut self, close: &str) -> Result<Vec<PythonExpr>, &'static str> {
        self.bracket(close).map(|(items, _)| items)
    }

    fn bracket(&mut self, close: &str) -> Result<(Vec<PythonExpr>, usize), &'static str> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err("its brackets nest too deeply");
        }
        let content = self.items(close)?;
        if !self.eat(close) {
            return Err("a bracket is not closed");
        }
        self.depth -= 1;
        Ok(content)
    }

    fn atom(&mut self) -> Result<PythonExpr, &'static str> {
        let Some(first) = self.rest.chars().next() else { return Err("an operand is missing") };
        match first {
            '\'' | '"' => self.string_literals(""),
            '[' if self.eat("[") => Ok(collection(self.bracket_items("]")?, Literal::List)),
            '(' if self.eat("(") => {
                let (items, commas) = self.bracket(")")?;
                if items.len() == 1 && commas == 0 {
                    return items.into_iter().next().ok_or("a bracket is empty");
                }
                if items.is_empty() && commas > 0 {
                    return Err("a comma stands alone");
                }
                Ok(collection(items, Literal::Tuple))
            }
            '{' if self.eat("{}") => Ok(PythonExpr::Literal(Literal::EmptyDict)),
            '{' => Err("sets are not supported"),
            '.' if self.eat("...") => Ok(PythonExpr::Literal(Literal::Constant("Ellipsis"))),
            '0'..='9' | '.' => self.number().map(PythonExpr::Literal),
            c if is_name_start(c) => {
                let name = self.name();
                if self.rest.starts_with(['\'', '"']) {
                    return self.string_literals(name);
                }
                if is_keyword(name) {
                    return Err("it is a word that Python reserves");
                }
                Ok(constant(name)
                    .map_or(PythonExpr::Other, |word| PythonExpr::Literal(Literal::Constant(word))))
            }
            _ => Err("it contains a character that has no meaning there"),
        }
    }

    fn name(&mut self) -> &'a str {
        if self.rest.starts_with(is_name_start) { self.eat_while(is_name_char) } else { "" }
    }

    /// Parses and concatenates adjacent string literals. `first_prefix` is the prefix of the first, such as
    /// `r`.
    fn string_literals(&mut self, first_prefix: &str) -> Result<PythonExpr, &'static str> {
        let mut prefix = first_prefix.to_ascii_lowercase();
        let mut text = String::new();
        let mut bytes = Vec::new();
        let (mut parts, mut byte_parts, mut is_f_string) = (0, 0, false);
        loop {
            let raw = prefix.contains('r');
            parts += 1;
            match prefix.as_str() {
                "" | "u" | "r" => text.push_str(&self.string_literal(raw, false)?),
                "b" | "br" | "rb" => {
                    byte_parts += 1;
                    let part = self.string_literal(raw, true)?;
                    for c in part.chars() {
                        bytes.push(u8::try_from(u32::from(c)).map_err(|_| "bytes must be ASCII")?);
                    }
                }
                "f" | "fr" | "rf" => {
                    is_f_string = true;
                    if self.string_literal(raw, false)?.contains(['{', '}']) {
                        return Err("text templates are not supported");
                    }
                }
                _ => return Err("a text has an unknown prefix"),
            }
            let next_prefix = self.name().to_ascii_lowercase();
            if self.rest.starts_with(['\'', '"']) {
                prefix = next_prefix;
            } else if next_prefix.is_empty() {
                break;
            } else {
                return Err("a text is followed by a name");
            }
        }
        match byte_parts {
            _ if byte_parts > 0 && byte_parts < parts => Err("bytes and text cannot be joined"),
            0 if is_f_string => Ok(PythonExpr::Other),
            0 => Ok(PythonExpr::Literal(Literal::Text(text))),
            _ => Ok(PythonExpr::Literal(Literal::Bytes(bytes))),
        }
    }

    /// Parses a quoted string and resolves its escapes.
    fn string_literal(&mut self, raw: bool, bytes: bool) -> Result<String, &'static str> {
        let mut chars = self.rest.chars();
        let Some(quote) = chars.next() else { return Err("a text is not closed") };
        let mut out = String::new();
        loop {
            match chars.next() {
                None => return Err("a text is not closed"),
                Some(c) if c == quote => break,
                Some('\\') if raw => {
                    out.push('\\');
                    out.push(chars.next().ok_or("a text is not closed")?);
                }
                Some('\\') => parse_escape(&mut chars, &mut out, bytes)?,
                Some(c) if bytes && !c.is_ascii() => return Err("bytes must be ASCII"),
                Some(c) => out.push(c),
            }
        }
        self.rest = chars.as_str();
        if out.is_empty() && self.rest.starts_with(quote) {
            return Err("texts in triple quotes are not supported");
        }
        Ok(out)
    }

    fn number(&mut self) -> Result<Literal, &'static str> {
        let radix = match self.rest.get(..2) {
            Some("0x" | "0X") => 16,
            Some("0o" | "0O") => 8,
            Some("0b" | "0B") => 2,
            _ => 10,
        };
        if radix != 10 {
            let digits = &self.eat_while(is_name_char)[2..];
            let digits = digits.strip_prefix('_').unwrap_or(digits);
            let value = u128::from_str_radix(&strip_underscores(digits)?, radix);
            return value.map(|value| Literal::Int(value.to_string())).map_err(|_| "a number is malformed");
        }
        let mut is_int = true;
        let mut text = strip_underscores_or_empty(self.digits())?;
        if self.eat(".") {
            is_int = false;
            text.push('.');
            text.push_str(&strip_underscores_or_empty(self.digits())?);
        }
        if self.rest.starts_with(['e', 'E']) {
            is_int = false;
            self.rest = &self.rest[1..];
            text.push('e');
            if self.rest.starts_with(['+', '-']) {
                text.push_str(&self.rest[..1]);
                self.rest = &self.rest[1..];
            }
            text.push_str(&strip_underscores(self.digits())?);
        }
        if self.rest.chars().next().is_some_and(is_name_char) {
            return Err("a number is followed by a letter");
        }
        if !is_int {
            return text.parse().map(Literal::Float).map_err(|_| "a number is malformed");
        }
        let significant = text.trim_start_matches('0');
        match (significant, text.len()) {
            ("", _) => Ok(Literal::Int("0".to_owned())),
            (_, length) if significant.len() < length => Err("a number begins with a zero"),
            _ => Ok(Literal::Int(text)),
        }
    }

    fn digits(&mut self) -> &'a str {
        self.eat_while(|c| c.is_ascii_digit() || c == '_')
    }
}

/// Builds a list or tuple with `build`. The result is a literal only if all items are literals.
fn collection(items: Vec<PythonExpr>, build: fn(Vec<Literal>) -> Literal) -> PythonExpr {
    let mut literals = Vec::new();
    for item in items {
        let PythonExpr::Literal(literal) = item else { return PythonExpr::Other };
        literals.push(literal);
    }
    PythonExpr::Literal(build(literals))
}

fn constant(name: &str) -> Option<&'static str> {
    ["None", "True", "False"].into_iter().find(|word| *word == name)
}

fn is_keyword(name: &str) -> bool {
    KEYWORDS.contains(&name)
}

fn is_name_start(c: char) -> bool {
    c == '_' || c.is_alphabetic()
}

fn is_name_char(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

/// Removes digit separators, as in `1_000`. Each underscore must be between two digits.
fn strip_underscores(digits: &str) -> Result<String, &'static str> {
    if digits.is_empty() || digits.starts_with('_') || digits.ends_with('_') || digits.contains("__") {
        return Err("a number is malformed");
    }
    Ok(digits.replace('_', ""))
}

fn strip_underscores_or_empty(digits: &str) -> Result<String, &'static str> {
    if digits.is_empty() { Ok(String::new()) } else { strip_underscores(digits) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_are_their_text() {
        for (source, text) in [
            ("'Member'", "Member"),
            ("\"Member\"", "Member"),
            ("u'Member'", "Member"),
            ("'Me\\x6d\\142er\\u0021\\q'", "Member!\\q"),
            ("r'a\\x'", "a\\x"),
            ("'a'\"b\"", "ab"),
            ("''", ""),
            ("b'Me\\xff\\''", "b\"Me\\xff'\""),
            ("None", "None"),
            ("True", "True"),
            ("...", "Ellipsis"),
            ("0x10", "16"),
            ("0XfF", "255"),
            ("0b1_0", "2"),
            ("1_000", "1000"),
            ("00", "0"),
            ("-0", "0"),
            ("-1", "-1"),
            ("+1", "1"),
            ("1.50", "1.5"),
            ("1e3", "1000.0"),
            (".5", "0.5"),
            ("1.", "1.0"),
            ("-1e-7", "-1e-07"),
            ("99999999999999999999999999999999999999999", "99999999999999999999999999999999999999999"),
            ("[1,2]", "[1, 2]"),
            ("[]", "[]"),
            ("['a',[None]]", "['a', [None]]"),
            ("[(),(1,),('a',2)]", "[(), (1,), ('a', 2)]"),
            ("[(1)]", "[1]"),
            ("{}", "{}"),
            ("1,", "(1,)"),
            ("1,2", "(1, 2)"),
            ("'x'#y", "x"),
        ] {
            assert_eq!(parse(source), Ok(LeftSide::Literal(text.to_owned())), "{source}");
        }
    }

    #[test]
    fn everything_else_that_can_be_read_is_a_path() {
        for source in [
            "project_id",
            "user.domain.id",
            "é",
            "a-b",
            "a@b",
            "a/b",
            "a,b",
            "--1",
            "project_%id",
            "f(x)",
            "a[0]",
            "f'Member'",
            "[a]",
            "a#b",
            "1+2",
            "a**-b",
            "'a'.b",
            "(a.b)",
            "a!=b",
            "nt",
        ] {
            let path = source.split('.').map(str::to_owned).collect();
            assert_eq!(parse(source), Ok(LeftSide::Path(path)), "{source}");
        }
    }

    #[test]
    fn what_cannot_be_read_is_refused() {
        let deep = "[".repeat(500);
        for source in [
            "",
            "1abc",
            "1if",
            "class",
            "lambda",
            "$x",
            ".a",
            "a?b",
            "!a",
            "#",
            "a=b",
            "[",
            "😀",
            "\"abc",
            "'x",
            "(a",
            "a)",
            ")(a",
            "syst(em",
            "groups.0",
            "a..b",
            "a.",
            "user.class",
            "a.None",
            "01",
            "0x",
            "0xg",
            "1__0",
            "1_",
            "{1}",
            "'''a'''",
            "b'é'",
            "b'a''b'",
            "'\\xz'",
            "'\\ud800'",
            "'\\N{DASH}'",
            "x'a'",
            "a,,b",
            ",",
            "(,)",
            "a[]",
            "1+2j",
            "not(x)",
            "a+",
            "f'{a}'",
            "'a'b",
            "1e",
            &deep,
        ] {
            assert!(parse(source).is_err(), "{source}: {:?}", parse(source));
        }
    }
}
