//! Errors of commands, and their exit codes.

use std::error::Error;
use std::process::ExitCode;

use apelora_store::{ConnectError, StoreError};

use crate::config::UsageError;

/// Why a command did not succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// An option or a setting is invalid: exit code 2.
    #[error(transparent)]
    Usage(#[from] UsageError),
    /// The command was refused or failed: exit code 1.
    #[error("{0}")]
    Failed(String),
    /// The command was refused, and its output already says so: exit code 1.
    #[error("refused")]
    Shown,
    /// Standard output was closed early, for example by `head`. The process exits with code 1 and prints no
    /// message.
    #[error("the output was closed")]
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
