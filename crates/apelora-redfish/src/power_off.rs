//! The outcome of a `ForceOff`.

use std::fmt;
use std::time::Duration;

use apelora_fencing::ReasonCode;
use apelora_http::{HttpError, in_brackets, one_line};

use crate::NoReset;
use crate::error::http_reason;

/// Maximum length of a formatted [`SendReport`], in characters.
const MAX_CHARS: usize = 200;

/// The outcome of a call of [`force_off`](crate::Conversation::force_off).
#[derive(Debug)]
pub enum SendReport {
    /// No byte of the request was sent, so it did not change the power state.
    NotSent(NotSent),
    /// The BMC may have received the request and carried it out. Read the power state again.
    MaybeSent(ResetAnswer),
}

impl SendReport {
    /// Whether the request may have changed the power state.
    #[must_use]
    pub fn may_have_been_sent(&self) -> bool {
        matches!(self, Self::MaybeSent(_))
    }
}

impl fmt::Display for SendReport {
    /// Formats one line of at most 200 characters, without secrets.
    ///
    /// The line gives the BMC's HTTP status and message, or explains why there was no answer.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::NotSent(error) => error.to_string(),
            Self::MaybeSent(ResetAnswer::None(error)) => error.to_string(),
            Self::MaybeSent(ResetAnswer::Accepted { status } | ResetAnswer::Redirected { status }) => {
                format!("HTTP {status}")
            }
            Self::MaybeSent(
                ResetAnswer::Denied { status, message } | ResetAnswer::Rejected { status, message, .. },
            ) => format!("HTTP {status}{}", in_brackets(message)),
        };
        f.write_str(&one_line(&text, MAX_CHARS))
    }
}

/// Why no `ForceOff` was sent.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NotSent {
    /// The reading is not the latest one, or it was already used for a power-off.
    #[error("the reading is not the latest one of this conversation: read again")]
    NotFresh,
    /// The power state is unknown. The variant holds the BMC's `PowerState`.
    #[error("the system's PowerState is {0}, and a power-off is only sent when the state is known")]
    UnknownPower(String),
    /// The system has no usable reset action.
    #[error("{0}")]
    NoReset(NoReset),
    /// The caller's `may_start` callback vetoed the request.
    #[error("the permission ended before the request was sent")]
    Withdrawn,
    /// The connection failed.
    #[error("{0}")]
    Http(HttpError),
}

impl NotSent {
    /// A stable code for logs and audit.
    #[must_use]
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::UnknownPower(_) => ReasonCode::PowerStateUnknown,
            Self::NoReset(NoReset::Foreign) => ReasonCode::TargetForeign,
            Self::NoReset(NoReset::NotOffered | NoReset::NotAllowed) => ReasonCode::ResetNotOffered,
            // A stale or consumed reading is reported like an expired permit: neither allows a power-off.
            Self::Withdrawn | Self::NotFresh => ReasonCode::PermitExpired,
            Self::Http(error) => http_reason(error),
        }
    }
}

/// The BMC's answer to a `ForceOff`. It proves nothing about the power state.
///
/// Some BMCs report success and do nothing. Others report an error and switch off.
#[derive(Debug)]
pub enum ResetAnswer {
    /// The status was 2xx.
    Accepted {
        /// The HTTP status code.
        status: u16,
    },
    /// The status was 401 or 403: the account is not allowed to reset the system. Send no further requests
    /// with this account.
    Denied {
        /// The HTTP status code.
        status: u16,
        /// The BMC's message id and text, truncated to one line.
        message: Option<String>,
    },
    /// The status was 3xx. Redirects are not followed.
    Redirected {
        /// The HTTP status code.
        status: u16,
    },
    /// The BMC answered with any other HTTP status. The caller should reread the power state.
    ///
    /// Many BMCs answer 400 or 409 if the system is already off.
    Rejected {
        /// The HTTP status code.
        status: u16,
        /// The BMC's message id and text, truncated to one line.
        message: Option<String>,
        /// The pause that the BMC asks for.
        retry_after: Option<Duration>,
    },
    /// No HTTP status was received. The caller should reread the power state.
    None(HttpError),
}

impl ResetAnswer {
    /// Returns the reason code if the BMC refused the request.
    #[must_use]
    pub fn reason(&self) -> Option<ReasonCode> {
        match self {
            Self::Accepted { .. } | Self::None(_) => None,
            Self::Denied { .. } => Some(ReasonCode::Credential),
            Self::Redirected { .. } => Some(ReasonCode::Redirect),
            Self::Rejected { .. } => Some(ReasonCode::ResetRejected),
        }
    }
}
