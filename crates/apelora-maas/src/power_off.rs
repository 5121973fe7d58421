//! The outcome of a power-off.

use std::fmt;
use std::time::Duration;

use apelora_http::{Answer, HttpError, in_brackets};

use crate::connection::MaasConnection;

/// The outcome of a call of [`power_off`](crate::Conversation::power_off).
#[derive(Debug)]
pub enum SendReport {
    /// No byte of the request was sent.
    NotSent(NotSent),
    /// MAAS may have received the request and may still be working on it. Read the power state again.
    MaybeSent(PowerOffAnswer),
}

/// Why no power-off was sent.
#[derive(Debug, thiserror::Error)]
pub enum NotSent {
    /// The machine's identity was not read since the last power-off.
    #[error("the machine was not read before: read it again")]
    NotRead,
    /// The caller's `may_start` callback returned false.
    #[error("the power-off was withdrawn before it was sent")]
    Withdrawn,
    /// The request could not be built or sent.
    #[error("{0}")]
    Failed(#[from] crate::MaasError),
}

/// MAAS's answer to a power-off. It proves nothing about the power state.
///
/// Since version 3.5, MAAS answers only after the BMC reports off or MAAS gives up. Earlier versions answer
/// immediately.
#[derive(Debug)]
pub enum PowerOffAnswer {
    /// MAAS accepted the request.
    Accepted,
    /// MAAS answered that it did nothing.
    Nothing,
    /// The status was 401 or 403. Send nothing more with this API key.
    Denied(u16),
    /// The status was 3xx. Redirects are not followed.
    Redirected(u16),
    /// MAAS answered with any other HTTP status. It may have switched the machine off anyway.
    Failed {
        /// The HTTP status code.
        status: u16,
        /// The error message from MAAS, truncated to one line.
        message: Option<String>,
        /// The pause that MAAS asks for.
        retry_after: Option<Duration>,
    },
    /// No HTTP status arrived, or the status was 200 but the body was incomplete.
    None(HttpError),
}

impl PowerOffAnswer {
    pub(crate) fn from_answer(answer: &Answer, connection: &MaasConnection) -> Self {
        match answer.status {
            200 if answer.body.trim_ascii() == b"null" => Self::Nothing,
            200 => Self::Accepted,
            status => Self::from_status(status, connection.message(&answer.body), answer.retry_after()),
        }
    }

    /// Classifies an incomplete answer by its HTTP status, if the status arrived.
    pub(crate) fn incomplete(error: HttpError) -> Self {
        match error.status() {
            None | Some(200) => Self::None(error),
            Some(status) => Self::from_status(status, None, None),
        }
    }

    fn from_status(status: u16, message: Option<String>, retry_after: Option<Duration>) -> Self {
        match status {
            // The text of a 401 may contain the token secret.
            401 | 403 => Self::Denied(status),
            300..=399 => Self::Redirected(status),
            _ => Self::Failed { status, message, retry_after },
        }
    }
}

impl fmt::Display for SendReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent(error) => error.fmt(f),
            Self::MaybeSent(answer) => match answer {
                PowerOffAnswer::Accepted => f.write_str("MAAS took the order"),
                PowerOffAnswer::Nothing => f.write_str("MAAS answered that it did nothing"),
                PowerOffAnswer::Denied(403) => {
                    f.write_str("MAAS refuses (HTTP 403): the machine is locked, or belongs to another user")
                }
                PowerOffAnswer::Denied(status) | PowerOffAnswer::Redirected(status) => {
                    write!(f, "MAAS refuses (HTTP {status})")
                }
                PowerOffAnswer::Failed { status, message, .. } => {
                    write!(f, "MAAS answers with HTTP {status}{}", in_brackets(message))
                }
                PowerOffAnswer::None(error) => write!(f, "MAAS did not answer: {error}"),
            },
        }
    }
}
