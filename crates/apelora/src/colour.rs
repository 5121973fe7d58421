//! Colours for states on a terminal.

use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Reset};
use apelora_client::api::Severity;

/// Zero-width characters that stand for escape sequences while a table is laid out. `printable` escapes them, so no
/// untrusted text contains one.
const MARKS: [(Severity, char, AnsiColor); 3] = [
    (Severity::Good, '\u{2061}', AnsiColor::Green),
    (Severity::Warning, '\u{2062}', AnsiColor::Yellow),
    (Severity::Critical, '\u{2063}', AnsiColor::Red),
];
const END_MARK: char = '\u{2064}';

/// Surrounds `text` with marks that take no space. Pass the finished text to [`resolve`].
pub(crate) fn mark(text: &str, severity: Severity) -> String {
    match MARKS.iter().find(|(own, ..)| *own == severity) {
        Some((_, mark, _)) => format!("{mark}{text}{END_MARK}"),
        None => text.to_owned(),
    }
}

/// Replaces the marks by colours if standard output takes them, and removes them otherwise.
///
/// `NO_COLOR`, `CLICOLOR_FORCE` and `TERM` have their usual meanings.
pub(crate) fn resolve(text: &str) -> String {
    resolve_as(text, !cfg!(test) && AutoStream::choice(&std::io::stdout()) != ColorChoice::Never)
}

fn resolve_as(text: &str, has_colour: bool) -> String {
    let starts = MARKS.iter().map(|(_, mark, colour)| (*mark, colour.on_default().to_string()));
    starts.chain([(END_MARK, Reset.to_string())]).fold(text.to_owned(), |text, (mark, sequence)| {
        text.replace(mark, if has_colour { &sequence } else { "" })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::printable::printable;

    #[test]
    fn marks_become_colours_or_nothing() {
        let text = format!("{} {}", mark("online", Severity::Good), mark("fenced", Severity::Neutral));
        assert_eq!(resolve_as(&text, true), "\x1b[32monline\x1b[0m fenced");
        assert_eq!(resolve_as(&text, false), "online fenced");
    }

    #[test]
    fn untrusted_text_cannot_choose_a_colour() {
        for (severity, ..) in MARKS {
            assert!(!resolve_as(&printable(&mark("x", severity)), true).contains('\x1b'));
        }
    }
}
