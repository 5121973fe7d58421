//! The error type for invalid options and settings.

use std::fmt;

use crate::printable::printable;

/// An invalid option or setting. The one-line message names the setting, where it was set, and how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(String);

impl UsageError {
    /// Creates an error. Line breaks in the text are escaped, so that it stays one line.
    pub fn new(text: impl fmt::Display) -> Self {
        Self(printable(&text.to_string()).into_owned())
    }
}
