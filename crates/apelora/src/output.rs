//! Prints results to standard output and messages to standard error.

use std::io::{self, IsTerminal as _, Write as _};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde::{Deserialize, Serialize};

use crate::command_error::CommandError;
use crate::printable::printable_json;

/// How results are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
pub(crate) enum Format {
    /// For people.
    Text,
    /// For programs: one JSON document.
    Json,
}

/// Prints a result, either as text or as JSON.
///
/// # Errors
/// Fails if the output cannot be written.
pub(crate) fn print(format: Format, text: &str, json: &impl Serialize) -> Result<(), CommandError> {
    let mut out = io::stdout().lock();
    match format {
        Format::Text => writeln!(out, "{text}")?,
        Format::Json => {
            let json =
                serde_json::to_string_pretty(json).map_err(|error| CommandError::from_error(&error))?;
            writeln!(out, "{}", printable_json(&json))?;
        }
    }
    out.flush()?;
    Ok(())
}

/// Writes `text` to standard output unchanged, regardless of the output format.
///
/// # Errors
/// Fails if the output cannot be written.
pub(crate) fn print_raw(text: &str) -> Result<(), CommandError> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()?;
    Ok(())
}

/// Prints a line of the result, which may contain other people's text.
pub(crate) fn print_line(text: &str) -> Result<(), CommandError> {
    print_raw(&format!("{}\n", crate::printable::printable(text)))
}

/// Prints a paragraph, which may contain other people's text.
pub(crate) fn say(prefix: &str, text: &str) -> Result<(), CommandError> {
    print_raw(&format!("{}\n", crate::table::hanging_indent(prefix, text, terminal_width())))
}

/// Returns the width of the terminal in columns, or `None` if standard output is not a terminal.
pub(crate) fn terminal_width() -> Option<usize> {
    let out = io::stdout();
    if !out.is_terminal() {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(&out).ok()?;
    (size.ws_col > 0).then(|| size.ws_col.into())
}

/// Prints a message to standard error.
pub(crate) fn print_message(message: &str) {
    // If standard error is closed, the message is lost.
    let _ = writeln!(io::stderr().lock(), "{message}");
}

/// Prints the error of a command that failed.
pub(crate) fn print_error(failure: &CommandError) {
    match failure {
        CommandError::OutputClosed | CommandError::AlreadyReported | CommandError::Exit(_) => {}
        CommandError::Advised { cause, command, ids } => {
            print_message(&format!("apelora: {cause}\n  {}", crate::advice::for_same_server(command)));
            ids.as_deref().into_iter().for_each(print_message);
        }
        CommandError::Usage(_) | CommandError::Failed(_) => print_message(&format!("apelora: {failure}")),
    }
}

/// Creates a progress bar on standard error, or returns `None` if that is not a terminal.
pub(crate) fn progress_bar(length: Option<u64>, template: &str) -> Option<ProgressBar> {
    io::stderr().is_terminal().then(|| {
        let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
        ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr()).with_style(style)
    })
}
