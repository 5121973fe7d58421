//! Errors of commands and of the agent.

use std::error::Error;
use std::fmt::Display;

use apelora_client::{ClientError, DEFAULT_ENDPOINT};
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
    /// A failure or wrong usage, and the command that helps. It is printed on three lines, unless another error quotes it.
    #[error("{cause} `{command}`{}", ids.as_ref().map(|ids| format!(" {ids}")).unwrap_or_default())]
    Advised {
        /// The sentence that leads to the command. It decides the exit code.
        cause: Box<Self>,
        /// The command, quoted for a shell.
        command: String,
        /// The codes and ids of a refused request.
        ids: Option<String>,
    },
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

    /// Adds the command that the message leads to. It may contain untrusted text, which is escaped.
    #[must_use]
    pub fn advising(self, command: impl Display) -> Self {
        Self::Advised {
            cause: Box::new(self),
            command: printable(&command.to_string()).into_owned(),
            ids: None,
        }
    }

    /// Returns the exit code of the process.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => 2,
            Self::Exit(code) => *code,
            Self::Advised { cause, .. } => cause.exit_code(),
            Self::Failed(_) | Self::AlreadyReported | Self::OutputClosed => 1,
        }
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
            ClientError::Refused(ref refusal) if let Some(command) = &refusal.short.command => {
                Self::Advised {
                    cause: Box::new(Self::escaped(refusal.cause())),
                    command: printable(command).into_owned(),
                    ids: Some(printable(&refusal.ids()).into_owned()),
                }
            }
            ClientError::Unreachable { ref url, .. } if url == DEFAULT_ENDPOINT => Self::escaped(
                format_args!("{}; if the server belongs on this host, see:", error_chain(&error)),
            )
            .advising("systemctl status apelora-server"),
            ClientError::Unanswered {
                ref url,
                error: HttpError::MaybeSent { cause: Cause::Protocol(_), .. },
            } if let Some(address) = url.strip_prefix("http:") => {
                Self::escaped(format_args!("{}; if it serves HTTPS, run:", error_chain(&error)))
                    .advising(format_args!("apelora login https:{address}"))
            }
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
