//! Authentication with Keystone tokens.
//!
//! The caller's identity comes only from validating `X-Auth-Token` with Keystone. Headers that merely claim
//! an identity are ignored. A service token gives the caller no additional roles or scope. Source:
//! tests/data/policy/README.md section 3.

use apelora_keystone::{AuthError, AuthRequest, Credentials, Identity, InvalidToken, Token, Validator};
use http::header::HeaderName;
use http::{HeaderMap, request};
use time::OffsetDateTime;
use tokio::time::Instant;

use super::access_rules;
use crate::config::{KeystoneAuth, StartError};
use crate::error::ApiError;

pub(crate) const TOKEN: HeaderName = HeaderName::from_static("x-auth-token");
/// An alternative token header, used by object storage clients. Ironic accepts it too.
const STORAGE_TOKEN: HeaderName = HeaderName::from_static("x-storage-token");
const SERVICE_TOKEN: HeaderName = HeaderName::from_static("x-service-token");

/// Overall timeout for validating a token, in seconds. It exceeds the timeouts inside [`Validator`].
const TIMEOUT_SECS: u64 = 60;

/// Validates the tokens of requests.
#[derive(Debug)]
pub(crate) struct TokenAuth {
    validator: Validator,
    /// The address where clients get a token.
    public_url: String,
}

/// Why a request was not authenticated.
#[derive(Debug)]
pub(crate) enum AuthFailure {
    /// The credentials are missing or invalid.
    InvalidCredentials,
    /// It was not possible to check the credentials. The value is the reason, used as a metric label.
    Undecided(&'static str),
}

impl TokenAuth {
    pub(crate) fn new(config: &KeystoneAuth) -> Result<Self, StartError> {
        let validator = Validator::new(config.validation.clone())?;
        let public_url = config.public_url.clone().unwrap_or_else(|| validator.url());
        Ok(Self { validator, public_url })
    }

    /// Logs in to Keystone before the first request. Problems with the service account then appear in the log
    /// at startup.
    pub(crate) async fn log_in(&self) {
        // The validator logs the error. Keystone may become available later.
        let _ = self.validator.log_in().await;
    }

    /// Gets a token for a person. `None` if Keystone refuses the login.
    pub(crate) async fn log_in_as(&self, account: &Credentials) -> Result<Option<Token>, AuthError> {
        self.validator.log_in_as(account, deadline()).await
    }

    /// Revokes a token. If that fails, the error is logged and the token stays valid until it expires.
    pub(crate) async fn revoke(&self, token: &Token) {
        let _ = self.validator.revoke(token, deadline()).await;
    }

    /// Returns a 401 error that tells the client where to get a token.
    pub(crate) fn token_required(&self) -> ApiError {
        ApiError::TokenRequired { uri: self.public_url.clone() }
    }

    /// Returns the identity of the caller. `prefix` is that of [`access_rules::requests`].
    pub(crate) async fn authenticate(
        &self,
        parts: &request::Parts,
        prefix: Option<&str>,
        now: OffsetDateTime,
    ) -> Result<Identity, (AuthFailure, ApiError)> {
        let unauthorized = || (AuthFailure::InvalidCredentials, self.token_required());
        let header_name = if parts.headers.contains_key(TOKEN) { TOKEN } else { STORAGE_TOKEN };
        let token = single_header(&parts.headers, &header_name).ok_or_else(unauthorized)?;
        let token = Token::parse(token).map_err(|_| unauthorized())?;
        // An empty service token counts as missing.
        let service_token = if parts.headers.get_all(SERVICE_TOKEN).iter().all(http::HeaderValue::is_empty) {
            None
        } else {
            let value = single_header(&parts.headers, &SERVICE_TOKEN).ok_or_else(unauthorized)?;
            Some(Token::parse(value).map_err(|_| unauthorized())?)
        };
        let mut outcome = Err(AuthError::Invalid(InvalidToken::AccessRules));
        for (method, path) in &access_rules::requests(parts, prefix) {
            let request = AuthRequest { token: &token, service_token: service_token.as_ref(), method, path };
            outcome = self.validator.validate(&request, now, deadline()).await;
            if !matches!(outcome, Err(AuthError::Invalid(InvalidToken::AccessRules))) {
                break;
            }
        }
        outcome.map_err(|error| match &error {
            AuthError::Invalid(_) => unauthorized(),
            AuthError::Unavailable { .. } | AuthError::OwnCredentials { .. } => {
                let seconds = error.retry_after().map_or(1, |after| after.as_secs().max(1));
                let retry_after = u16::try_from(seconds).unwrap_or(u16::MAX);
                (AuthFailure::Undecided(error.code()), ApiError::KeystoneUnavailable { retry_after })
            }
        })
    }
}

fn deadline() -> Instant {
    Instant::now() + std::time::Duration::from_secs(TIMEOUT_SECS)
}

/// Returns the value of the header `name`, or `None` if the header is missing or repeated.
fn single_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a [u8]> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (Some(value), None) => Some(value.as_bytes()),
        _ => None,
    }
}
