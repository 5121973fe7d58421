//! Errors of commands and of the agent.

use std::error::Error;
use std::fmt::Display;

use apelora_client::{ClientError, DEFAULT_ENDPOINT, Refusal};
use apelora_http::{Cause, HttpError};
use apelora_server::StartError;
use apelora_store::{ConnectError, StoreError};

use crate::config::UsageError;
use crate::printable::printable;

/// Why a command did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// An option or a setting is invalid: exit code 2.
    #[error(transparent)]
    Usage(#[from] UsageError),
    /// The command was refused or failed: exit code 1.
    #[error("{0}")]
    Failed(String),
    /// The command was refused, and its output already says so: exit code 1.
    #[error("refused")]
    AlreadyReported,
    /// The command has printed its result, which has this exit code.
    #[error("exit code {0}")]
    Exit(u8),
    /// Standard output was closed early, for example by `head`. The process exits with code 1 and prints no
    /// message.
    #[error("the output was closed")]
    OutputClosed,
}

impl CommandError {
    /// Creates a failure from an error and its causes.
    pub fn from_error(error: &(dyn Error + 'static)) -> Self {
        Self::Failed(error_chain(error))
    }

    /// Creates a failure whose message may contain untrusted text, which is escaped.
    pub fn escaped(message: impl Display) -> Self {
        Self::Failed(printable(&message.to_string()).into_owned())
    }

    /// Creates the failure for an invalid option or setting.
    pub fn usage(message: impl Display) -> Self {
        Self::Usage(UsageError::new(message))
    }
}

/// Joins the messages of an error and its causes. Skips a cause that the previous message already ends with.
fn error_chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let cause = cause.to_string();
        if !text.ends_with(&cause) {
            text.push_str(&format!(": {cause}"));
        }
    }
    text
}

impl From<ClientError> for CommandError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Setting(_) | ClientError::Input(_) => Self::usage(error),
            // Text from the server is untrusted.
            ClientError::Refused(Refusal { status: 401, .. }) => Self::escaped(format_args!(
                "{error}; run `apelora login`, or check the OS_* variables if you use them"
            )),
            ClientError::Unreachable { ref url, .. } if url == DEFAULT_ENDPOINT => {
                Self::escaped(format_args!(
                    "{}. If the server belongs on this host, see `systemctl status apelora-server`. If it waits for a \
                     replicated database, `apelora-galera status` says why. Only a new host needs `apelora setup`",
                    error_chain(&error)
                ))
            }
            ClientError::Unanswered {
                ref url,
                error: HttpError::MaybeSent { cause: Cause::Protocol(_), .. },
            } if url.starts_with("http:") => Self::escaped(format_args!(
                "{}. If it serves HTTPS, run `apelora login https://…`",
                error_chain(&error)
            )),
            _ => Self::escaped(error_chain(&error)),
        }
    }
}

impl From<StartError> for CommandError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Listen { .. } => Self::Failed(error.to_string()),
            _ => Self::usage(error),
        }
    }
}

impl From<ConnectError> for CommandError {
    fn from(error: ConnectError) -> Self {
        Self::from_error(&error)
    }
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> Self {
        Self::from_error(&error)
    }
}

impl From<std::io::Error> for CommandError {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            Self::OutputClosed
        } else {
            Self::from_error(&error)
        }
    }
}
