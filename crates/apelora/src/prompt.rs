//! Asks the user for input on the terminal.

use std::io::{self, IsTerminal as _, Write as _};

use crate::command_error::CommandError;

/// Returns the `--reason` argument, or prompts the user with `question` if it is missing.
pub(crate) fn reason(argument: Option<String>, question: &str) -> Result<String, CommandError> {
    match argument {
        Some(reason) => Ok(reason),
        None if io::stdin().is_terminal() => ask(question),
        None => Err(missing_reason_error()),
    }
}

/// The error for a missing `--reason` when there is no terminal to ask for it.
pub(crate) fn missing_reason_error() -> CommandError {
    CommandError::usage("standard input is not a terminal; give the reason as --reason TEXT")
}

/// Asks a question and returns the answer.
pub(crate) fn ask(question: &str) -> Result<String, CommandError> {
    let mut out = io::stderr().lock();
    write!(out, "{question} ")?;
    out.flush()?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim_end_matches(['\r', '\n']).to_owned())
}
