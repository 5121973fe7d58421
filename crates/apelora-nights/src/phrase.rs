//! Matches a scenario line against phrase patterns, and extracts its names and numbers.

use std::collections::BTreeSet;
use std::time::Duration;

/// A token of a scenario line. Quoted text counts as one token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Word {
    pub(crate) text: String,
    quoted: bool,
}

/// Splits a line at its spaces.
pub(crate) fn split(line: &str) -> Result<Vec<Word>, String> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        if rest.starts_with(['“', '„', '‘']) {
            return Err("write straight quotes, as in \"text\"".to_owned());
        }
        let quote = rest.chars().next().filter(|first| ['"', '\''].contains(first));
        let (text, quoted, after) = if let Some(quote) = quote {
            let (text, after) = rest[1..].split_once(quote).ok_or("a quote has no end")?;
            (text, true, after)
        } else {
            let (text, after) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
            (text, false, after)
        };
        words.push(Word { text: text.to_owned(), quoted });
        rest = after.trim_start();
    }
    Ok(words)
}

/// The names that a scenario may refer to.
#[derive(Debug, Clone, Default)]
pub(crate) struct Names {
    pub(crate) servers: Vec<String>,
    pub(crate) instances: BTreeSet<String>,
}

/// The servers that a scenario line refers to: either one named server or all servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Servers {
    pub names: Vec<String>,
    /// If true, a check only needs to pass for one of the servers.
    pub any: bool,
}

impl Servers {
    /// Returns the server's name. Fails unless there is exactly one server.
    pub(crate) fn single(&self) -> Result<String, String> {
        match self.names.as_slice() {
            [one] => Ok(one.clone()),
            _ => Err("name one server here".to_owned()),
        }
    }

    pub fn satisfy(&self, condition: impl Fn(&str) -> bool) -> bool {
        if self.any {
            self.names.iter().any(|name| condition(name))
        } else {
            self.names.iter().all(|name| condition(name))
        }
    }
}

/// The values captured by a phrase's upper-case placeholders, from left to right.
#[derive(Debug, Default)]
pub(crate) struct Captures {
    pub(crate) servers: Vec<Servers>,
    pub(crate) workers: Vec<usize>,
    pub(crate) names: Vec<String>,
    pub(crate) numbers: Vec<u64>,
    pub(crate) texts: Vec<String>,
    pub(crate) command: Vec<String>,
}

impl Captures {
    /// The first captured text or value.
    pub(crate) fn text(&self) -> String {
        self.texts[0].clone()
    }

    /// Interprets the first captured number as a duration in seconds.
    pub(crate) fn seconds(&self) -> Duration {
        Duration::from_secs(self.numbers[0])
    }

    /// Interprets the first captured number as an amount of memory in MiB.
    pub(crate) fn mebibytes(&self) -> Result<u32, String> {
        u32::try_from(self.numbers[0]).map_err(|_| "too much memory".to_owned())
    }
}

/// A phrase pattern, and the function that converts its captured values.
pub(crate) type Phrase<T> = (&'static str, fn(&Captures) -> Result<T, String>);

/// Why a line could not be parsed as a phrase.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PhraseError {
    /// No phrase matches.
    Unknown,
    /// A phrase matches, but one of its values is invalid.
    Invalid(String),
}

/// Finds the phrase that matches `words`.
pub(crate) fn find<T>(
    phrases: &[Phrase<T>],
    words: &[Word],
    names: &Names,
) -> Result<(T, &'static str), PhraseError> {
    let mut error = PhraseError::Unknown;
    for (phrase, meaning) in phrases {
        match compare(phrase, words, names) {
            None => {}
            Some((captures, None)) => {
                return meaning(&captures).map(|meaning| (meaning, *phrase)).map_err(PhraseError::Invalid);
            }
            Some((_, Some(wrong))) if error == PhraseError::Unknown => error = PhraseError::Invalid(wrong),
            Some(_) => {}
        }
    }
    Err(error)
}

/// Formats a parse error. If no phrase matched, lists the valid phrases.
pub(crate) fn explain(error: PhraseError, words: &[Word], phrases: &[&str]) -> String {
    match error {
        PhraseError::Invalid(error) => error,
        PhraseError::Unknown => {
            let words: Vec<&str> = words.iter().map(|word| word.text.as_str()).collect();
            format!("`{}` is not known here. There are:\n  {}", words.join(" "), phrases.join("\n  "))
        }
    }
}

/// Returns the patterns of `phrases`.
pub(crate) fn list<T>(phrases: &[Phrase<T>]) -> Vec<&'static str> {
    phrases.iter().map(|(phrase, _)| *phrase).collect()
}

/// Matches `words` against a phrase pattern. Returns `None` if they do not match.
///
/// On a match, returns the captured values, plus an error message if a value is invalid.
fn compare(phrase: &str, words: &[Word], names: &Names) -> Option<(Captures, Option<String>)> {
    let (mut captures, mut wrong) = (Captures::default(), None);
    let mut rest = words;
    let parts: Vec<&str> = phrase.split(' ').collect();
    for (number, part) in parts.iter().enumerate() {
        let after = parts.len() - number - 1;
        if *part == "COMMAND" {
            let length = rest.len().checked_sub(after).filter(|length| *length > 0)?;
            captures.command = rest[..length].iter().map(|word| word.text.clone()).collect();
            rest = &rest[length..];
            continue;
        }
        let (first, others) = rest.split_first()?;
        rest = others;
        let text = first.text.as_str();
        match *part {
            "SERVER" => {
                let all = |any| Servers { names: names.servers.clone(), any };
                let servers = match (text, others.first()) {
                    ("every", Some(second)) if second.text == "server" => {
                        rest = &others[1..];
                        all(false)
                    }
                    ("any", Some(second)) if second.text == "server" => {
                        rest = &others[1..];
                        all(true)
                    }
                    _ => Servers { names: vec![text.to_owned()], any: false },
                };
                if servers.names.len() == 1 && !names.servers.contains(&servers.names[0]) {
                    wrong.get_or_insert(format!(
                        "no server is called {text}; there are {}",
                        names.servers.join(", ")
                    ));
                }
                captures.servers.push(servers);
            }
            "WORKER" => {
                let second = others.first()?;
                rest = &others[1..];
                match (text, second.text.as_str()) {
                    ("the", "worker") => captures.workers.push(0),
                    ("worker", "1") => captures.workers.push(0),
                    ("worker", "2") => captures.workers.push(1),
                    _ => return None,
                }
            }
            "INSTANCE" => {
                if !names.instances.contains(text) {
                    let known: Vec<&str> = names.instances.iter().map(String::as_str).collect();
                    wrong.get_or_insert(format!(
                        "no instance is called {text}; there are {}",
                        known.join(", ")
                    ));
                }
                captures.names.push(text.to_owned());
            }
            "NEW" => {
                if names.instances.contains(text) {
                    wrong.get_or_insert(format!("there is an instance {text} already"));
                }
                captures.names.push(text.to_owned());
            }
            "N" => match text.parse() {
                Ok(number) => captures.numbers.push(number),
                Err(_) => {
                    captures.numbers.push(0);
                    wrong.get_or_insert(format!("{text} is no whole number"));
                }
            },
            "TEXT" if first.quoted => captures.texts.push(text.to_owned()),
            "TEXT" => return None,
            "SETTING" if text.starts_with("APELORA_") => captures.names.push(text.to_owned()),
            "SETTING" => return None,
            "VALUE" => captures.texts.push(text.to_owned()),
            _ if *part == text && !first.quoted => {}
            _ => return None,
        }
    }
    rest.is_empty().then_some((captures, wrong))
}
