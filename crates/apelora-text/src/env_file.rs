//! Reads and writes the files that a systemd unit names in `EnvironmentFile=`.
//!
//! They look like shell scripts, but systemd has no `export` and no comment after a value, and a quote counts
//! only at the start of a value or after another quoted part.

use std::fs::File;
use std::path::Path;
use std::{fmt, io};

use crate::decode::MARK;

const BLANKS: [char; 2] = [' ', '\t'];
const LINE_ENDS: [char; 2] = ['\n', '\r'];
/// The characters that a backslash protects between double quotes.
const ESCAPED: [char; 4] = ['"', '\\', '`', '$'];

/// What a service gets from a file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct EnvFile {
    /// The names and values in the order of the file. Of two values for a name, only the last is here.
    pub variables: Vec<(String, String)>,
    /// The lines that systemd drops, or probably reads in another way than they are meant.
    pub warnings: Vec<Warning>,
}

impl EnvFile {
    /// Returns the value of a variable.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

impl fmt::Debug for EnvFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The values are secrets.
        let names: Vec<_> = self.variables.iter().map(|(name, _)| name).collect();
        f.debug_struct("EnvFile").field("names", &names).field("warnings", &self.warnings).finish()
    }
}

/// A suspicious line. It is shown with its number, cause and remedy, and without its content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct Warning {
    /// The line on which the assignment begins, from 1.
    pub line: usize,
    /// The variable that the line is meant to set, if that can be told.
    pub name: Option<String>,
    /// What is wrong.
    pub problem: Problem,
}

/// What is wrong with a line. Each message explains its variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum Problem {
    #[error("systemd drops a line that begins with `export`; remove that word")]
    Export,
    #[error("systemd drops a line that begins with a byte-order mark; save the file as UTF-8 without one")]
    Mark,
    #[error("systemd drops the line; write NAME=VALUE, with only letters, digits and _ in the name")]
    NoAssignment,
    #[error("the value contains ` #`, which starts no comment here; move the comment, or quote the value")]
    Comment,
    #[error("a quote inside the value ends the quoting and is lost; put the value between the other quotes")]
    StrayQuote,
    #[error("a quote is never closed, so the rest of the file is part of the value; close it")]
    OpenQuote,
    #[error("systemd removes a backslash outside quotes; put the value between single quotes")]
    Backslash,
    #[error("the value begins with a typographic quote, which is part of it; use ' or \"")]
    TypographicQuote,
    #[error("the value is not valid UTF-8, so systemd refuses the file; save it as UTF-8")]
    NotUtf8,
    #[error("the variable is set a second time, and this value counts; remove one of the lines")]
    Repeated,
}

/// Reads a file as systemd does, that is without [`decode`](crate::decode()).
///
/// # Errors
/// Fails if the file is unreadable, larger than `max_bytes`, or in UTF-16.
pub fn read_file(path: &Path, max_bytes: u64) -> io::Result<EnvFile> {
    let mut bytes = Vec::new();
    crate::read_bytes(File::open(path)?, max_bytes, &mut bytes)?;
    if bytes.contains(&0) {
        let problem = "it has zero bytes, as UTF-16 has, and systemd cannot read it; save it as UTF-8";
        return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
    }
    Ok(parse(&String::from_utf8_lossy(&bytes)))
}

/// Parses `text` as systemd 254 and later do. Earlier ones continue a comment that ends with a backslash.
///
/// Pass the text as it is in the file: after [`decode`](crate::decode()), a byte-order mark goes unnoticed.
pub fn parse(text: &str) -> EnvFile {
    let mut file = EnvFile::default();
    let (mut rest, mut line, mut counted) = (text, 1, 0);
    loop {
        rest = rest.trim_start_matches(|c| BLANKS.contains(&c) || LINE_ENDS.contains(&c));
        if rest.is_empty() {
            return file;
        }
        let start = text.len() - rest.len();
        line += text[counted..start].matches('\n').count();
        counted = start;
        let mut warn = |name: Option<&str>, problem| {
            file.warnings.push(Warning { line, name: name.map(str::to_owned), problem });
        };
        let (first_line, after) = rest.split_at(rest.find(LINE_ENDS).unwrap_or(rest.len()));
        let unmarked = first_line.trim_start_matches(MARK);
        let assignment = first_line.split_once('=').filter(|_| !first_line.starts_with(['#', ';']));
        let is_comment = unmarked.is_empty() || unmarked.starts_with(['#', ';']);
        let Some((key, _)) = assignment else {
            if !is_comment {
                warn(None, Problem::NoAssignment);
            }
            rest = after;
            continue;
        };
        rest = &rest[key.len() + 1..];
        let (value, problem) = take_value(&mut rest);
        let key = key.trim_end_matches(BLANKS);
        if !is_name(key) {
            let meant = key.trim_start_matches(MARK).rsplit(BLANKS).next().filter(|name| is_name(name));
            match key.split(BLANKS).next() {
                _ if is_comment => {}
                Some("export") => warn(meant, Problem::Export),
                _ if key.starts_with(MARK) => warn(meant, Problem::Mark),
                _ => warn(None, Problem::NoAssignment),
            }
            continue;
        }
        if let Some(problem) = problem {
            warn(Some(key), problem);
        }
        if let Some(earlier) = file.variables.iter().position(|(name, _)| name == key) {
            warn(Some(key), Problem::Repeated);
            file.variables.remove(earlier);
        }
        file.variables.push((key.to_owned(), value));
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Takes a value from the start of `rest`: any number of quoted parts, then unquoted text.
fn take_value(rest: &mut &str) -> (String, Option<Problem>) {
    let mut value = String::new();
    let mut quoted_parts = 0;
    loop {
        *rest = rest.trim_start_matches(BLANKS);
        let Some(quote) = rest.chars().next().filter(|c| matches!(c, '"' | '\'')) else { break };
        quoted_parts += 1;
        if !take_quoted(rest, quote, &mut value) {
            return (value, Some(Problem::OpenQuote));
        }
    }
    let written = take_unquoted(rest, &mut value);
    let problem = if value.contains(char::REPLACEMENT_CHARACTER) {
        Some(Problem::NotUtf8)
    } else if written.contains(" #")
        || written.contains("\t#")
        || quoted_parts > 0 && written.starts_with('#')
    {
        Some(Problem::Comment)
    } else if quoted_parts > 1 || quoted_parts == 1 && !written.is_empty() {
        Some(Problem::StrayQuote)
    } else if written.split('\\').skip(1).any(|escaped| !escaped.starts_with('\n')) {
        Some(Problem::Backslash)
    } else {
        written.starts_with(|c| ('\u{2018}'..='\u{201f}').contains(&c)).then_some(Problem::TypographicQuote)
    };
    (value, problem)
}

/// Appends the quoted part at the start of `rest` to `value`. Returns whether the quote was closed.
fn take_quoted(rest: &mut &str, quote: char, value: &mut String) -> bool {
    let mut characters = rest[1..].chars();
    let closed = loop {
        match characters.next() {
            None => break false,
            Some(c) if c == quote => break true,
            Some('\\') if quote == '"' => match characters.next() {
                None | Some('\n') => {}
                Some(c) if ESCAPED.contains(&c) => value.push(c),
                Some(c) => value.extend(['\\', c]),
            },
            Some(c) => value.push(c),
        }
    };
    *rest = characters.as_str();
    closed
}

/// Appends the rest of the line to `value`, without blanks at its end. Returns it as it was written.
fn take_unquoted<'a>(rest: &mut &'a str, value: &mut String) -> &'a str {
    let (text, mut end, mut kept) = (*rest, rest.len(), value.len());
    let mut characters = text.char_indices();
    while let Some((offset, c)) = characters.next() {
        if LINE_ENDS.contains(&c) {
            end = offset;
            break;
        } else if c == '\\' {
            value.extend(characters.next().map(|(_, c)| c).filter(|c| !LINE_ENDS.contains(c)));
        } else {
            value.push(c);
        }
        if !BLANKS.contains(&c) {
            kept = value.len();
        }
    }
    value.truncate(kept);
    *rest = &text[end..];
    &text[..end]
}

/// Returns the assignment, with its line break, from which systemd and a shell both read exactly `value`.
/// A line break in the value is written as it is, between the quotes.
pub fn line(name: &str, value: &str) -> String {
    if value.chars().all(|c| c.is_ascii_alphanumeric() || "_-.,:/@+=%".contains(c)) {
        return format!("{name}={value}\n");
    }
    let mut line = format!("{name}=\"");
    for c in value.chars() {
        line.extend(ESCAPED.contains(&c).then_some('\\'));
        line.push(c);
    }
    line + "\"\n"
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_are_those_of_systemd() {
        for (text, value, problem) in [
            ("A=b", Some("b"), None),
            ("# A=c\r\n; x\r\n  A = b c \t\r\n", Some("b c"), None),
            ("A=", Some(""), None),
            ("A=it's#1", Some("it's#1"), None),
            ("A=' a\\$ #\"'", Some(" a\\$ #\""), None),
            ("A=\"\\$\\\"\\n\\\nb\"", Some("$\"\\nb"), None),
            ("A=a\\\nb", Some("ab"), None),
            ("\u{feff}# a=b\nA=b", Some("b"), None),
            ("A=pw # rack 1", Some("pw # rack 1"), Some(Problem::Comment)),
            ("A='pw' # rack 1", Some("pw# rack 1"), Some(Problem::Comment)),
            ("A='it's secret'", Some("its secret'"), Some(Problem::StrayQuote)),
            ("A='pw\nB=c\n", Some("pw\nB=c\n"), Some(Problem::OpenQuote)),
            ("A=a\\b", Some("ab"), Some(Problem::Backslash)),
            ("A=“b”", Some("“b”"), Some(Problem::TypographicQuote)),
            ("A=\u{fffd}", Some("\u{fffd}"), Some(Problem::NotUtf8)),
            ("A=b\nA=c", Some("c"), Some(Problem::Repeated)),
            ("export A=b", None, Some(Problem::Export)),
            ("\u{feff}A=b", None, Some(Problem::Mark)),
            ("A: b", None, Some(Problem::NoAssignment)),
            ("1A=b", None, Some(Problem::NoAssignment)),
        ] {
            let file = parse(text);
            assert_eq!(file.get("A"), value, "{text:?}");
            let problems: Vec<_> = file.warnings.iter().map(|warning| warning.problem).collect();
            assert_eq!(problems, Vec::from_iter(problem), "{text:?}");
        }
    }

    #[test]
    fn a_warning_names_line_and_variable_and_no_value() {
        let file = parse("A='secret\n2'\n\nexport B=secret\n");
        assert_eq!(file.warnings, [Warning { line: 4, name: Some("B".into()), problem: Problem::Export }]);
        assert!(!format!("{file:?} {}", file.warnings[0]).contains("secret"));
    }

    proptest! {
        #[test]
        fn every_value_is_read_back(value in "[ -~\t\r\nä“]{0,20}") {
            let file = parse(&(line("A", &value) + &line("B", "x")));
            prop_assert_eq!(&file.warnings, &[]);
            prop_assert_eq!((file.get("A"), file.get("B")), (Some(value.as_str()), Some("x")));
        }
    }
}
