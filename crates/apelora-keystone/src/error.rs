//! Authentication errors, caused by the token, by Keystone, or by the service's own account.

use std::time::Duration;

use apelora_http::{HttpError, TlsRefusal};

/// The default `Retry-After` when Keystone is unavailable.
pub(crate) const DEFAULT_RETRY_AFTER: Duration = Duration::from_secs(5);

/// Why a request was not authenticated. The error never contains a token, a password or text from Keystone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The token is not valid: HTTP 401.
    #[error("{0}")]
    Invalid(InvalidToken),
    /// Keystone could not validate the token: HTTP 503 with `Retry-After`.
    ///
    /// An outage is never reported as a 401. Expired cache entries are not used during an outage.
    #[error("Keystone gives no decision: {reason}")]
    Unavailable {
        /// Why the request to Keystone failed.
        reason: KeystoneError,
        /// How long the client should wait before retrying.
        retry_after: Duration,
    },
    /// Apelora's Keystone service account does not work. This causes HTTP 503 and an alarm.
    ///
    /// No caller can be authenticated until an operator fixes the account.
    #[error("the service's own Keystone account does not work: {reason}")]
    OwnCredentials {
        /// What is wrong with the account.
        reason: AccountError,
        /// How long the client should wait before retrying.
        retry_after: Duration,
    },
}

impl From<KeystoneError> for AuthError {
    fn from(reason: KeystoneError) -> Self {
        let retry_after = match &reason {
            KeystoneError::Status { retry_after: Some(delay), .. } => *delay,
            _ => DEFAULT_RETRY_AFTER,
        };
        Self::Unavailable { reason, retry_after }
    }
}

impl AuthError {
    /// A stable code for logs and metrics.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Invalid(reason) => reason.code(),
            Self::Unavailable { .. } => "keystone_unavailable",
            Self::OwnCredentials { .. } => "keystone_own_credentials",
        }
    }

    /// How long the client should wait before retrying. Returns `None` if the token is not valid.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Invalid(_) => None,
            Self::Unavailable { retry_after, .. } | Self::OwnCredentials { retry_after, .. } => {
                Some(*retry_after)
            }
        }
    }
}

/// Why a token is not valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidToken {
    /// The request has no token.
    #[error("there is no token")]
    Missing,
    /// The token is longer than [`MAX_TOKEN_BYTES`](crate::MAX_TOKEN_BYTES).
    #[error("the token is too long")]
    TooLong,
    /// The token contains invalid bytes.
    #[error("the token is malformed")]
    Malformed,
    /// Keystone does not know the token.
    ///
    /// It was never issued, has expired or was revoked, or its user, project or role is gone.
    #[error("Keystone does not accept the token")]
    Unknown,
    /// The token has expired.
    #[error("the token expired")]
    Expired,
    /// The token comes from an application credential whose access rules do not allow this request.
    #[error("the access rules of the application credential do not allow this request")]
    AccessRules,
    /// The request's service token is not valid.
    #[error("the service token is not accepted")]
    ServiceToken,
    /// The request's service token has none of the required roles.
    #[error("the service token has no service role")]
    ServiceRole,
}

impl InvalidToken {
    fn code(self) -> &'static str {
        match self {
            Self::Missing => "token_missing",
            Self::TooLong => "token_too_long",
            Self::Malformed => "token_malformed",
            Self::Unknown => "token_unknown",
            Self::Expired => "token_expired",
            Self::AccessRules => "token_access_rules",
            Self::ServiceToken => "service_token_invalid",
            Self::ServiceRole => "service_token_role",
        }
    }
}

/// Why Keystone could not validate a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeystoneError {
    /// The connection failed.
    #[error("it cannot be reached ({0})")]
    Unreachable(String),
    /// Keystone's certificate or TLS setup was refused.
    #[error("{0}")]
    Tls(TlsRefusal),
    /// The deadline passed.
    #[error("it did not answer in time")]
    Deadline,
    /// The connection broke, or the peer does not speak HTTP.
    #[error("the connection broke ({0})")]
    Broken(String),
    /// The answer is larger than the limit.
    #[error("its answer is larger than {0} bytes")]
    TooLarge(usize),
    /// Keystone answered with an unexpected status.
    #[error("it answers with HTTP status {status}")]
    Status {
        /// The HTTP status code.
        status: u16,
        /// The value of `Retry-After`, limited to between one second and one minute.
        retry_after: Option<Duration>,
    },
    /// The answer does not look like a Keystone response. The value is its HTTP status.
    #[error("the answer with HTTP status {0} is not Keystone's: check the Keystone URL")]
    NotKeystone(u16),
    /// The answer cannot be parsed.
    #[error("its answer cannot be used ({0})")]
    InvalidAnswer(&'static str),
    /// Too many tokens are already waiting for validation.
    #[error("too many tokens are awaiting validation")]
    Overloaded,
    /// The validation ended without a result, because the process is stopping.
    #[error("the request was cancelled")]
    Cancelled,
}

impl From<HttpError> for KeystoneError {
    fn from(reason: HttpError) -> Self {
        match reason {
            HttpError::NotSent(cause) => Self::Unreachable(cause.to_string()),
            HttpError::MaybeSent { cause, .. } => Self::Broken(cause.to_string()),
            HttpError::TooLarge { limit, .. } => Self::TooLarge(limit),
            HttpError::Tls(reason) => Self::Tls(reason),
            HttpError::Deadline { .. } => Self::Deadline,
        }
    }
}

/// Why Apelora's Keystone service account does not work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AccountError {
    /// Keystone refuses the login, without saying which of the credentials is wrong.
    #[error(
        "Keystone refuses its log-in with HTTP status {0}: check user, password, project, both domains, and that the \
         user is enabled and has a role in the project"
    )]
    Login(u16),
    /// Keystone does not accept the token that it has just issued.
    #[error(
        "Keystone does not accept the token that it has just issued: check that all its hosts share their keys and \
         the time"
    )]
    TokenRefused,
    /// The service account lacks the permission to validate tokens.
    #[error("it may not validate tokens: give it the role `service` in its project")]
    Forbidden,
}
