//! Errors of commands, and their exit codes.

use std::error::Error;
use std::fmt;
use std::process::ExitCode;

use apelora_store::{ConnectError, StoreError};

use crate::config::UsageError;

/// Why a command did not succeed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An option or a setting is invalid: exit code 2.
    Usage(UsageError),
    /// The command was refused or failed: exit code 1.
    Failed(String),
    /// The command was refused, and its output already says so: exit code 1.
    Shown,
    /// Standard output was closed early, for example by `head`. The process exits with code 1 and prints no
    /// message.
    OutputClosed,
}

impl Failure {
    /// Creates a failure from an error and its causes.
    pub(crate) fn because(error: &(dyn Error + 'static)) -> Self {
        let mut text = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            let next = error.to_string();
            if !text.ends_with(&next) {
                text.push_str(": ");
                text.push_str(&next);
            }
            cause = error.source();
        }
        Self::Failed(text)
    }

    /// Returns the exit code.
    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) => ExitCode::from(2),
            Self::Failed(_) | Self::Shown | Self::OutputClosed => ExitCode::FAILURE,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(error) => error.fmt(f),
            Self::Failed(text) => f.write_str(text),
            Self::Shown => f.write_str("refused"),
            Self::OutputClosed => f.write_str("the output was closed"),
        }
    }
}

impl From<UsageError> for Failure {
    fn from(error: UsageError) -> Self {
        Self::Usage(error)
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        Self::because(&error)
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self::because(&error)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            Self::OutputClosed
        } else {
            Self::because(&error)
        }
    }
}
