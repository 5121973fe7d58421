//! The three requests to Keystone: `POST`, `GET` and `DELETE /v3/auth/tokens`.
//!
//! Source: Identity API v3, "Authentication and token management".

use std::time::Duration;

use apelora_http::header::{ACCEPT, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT};
use apelora_http::{Answer, ConnectionPool, HttpError, Method, Request};
use bytes::Bytes;
use secrecy::ExposeSecret as _;
use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::{Instant, sleep_until};
use zeroize::Zeroizing;

use crate::{Credentials, Identity, KeystoneError, Token};

const X_AUTH_TOKEN: HeaderName = HeaderName::from_static("x-auth-token");
const X_SUBJECT_TOKEN: HeaderName = HeaderName::from_static("x-subject-token");
/// The header with which a service declares that it enforces access rules.
///
/// Without this header, Keystone refuses to validate tokens that have access rules.
const ACCESS_RULES: HeaderName = HeaderName::from_static("openstack-identity-access-rules");
const AGENT: HeaderValue = HeaderValue::from_static(concat!("apelora/", env!("CARGO_PKG_VERSION")));
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Maximum lifetime assumed for the service's own token, even if Keystone reports a longer one.
const MAX_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// The pause before the second and last attempt to send a request.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Whether an expired token is accepted.
///
/// Only a service may present an expired token. This lets a long operation on behalf of a user outlive the
/// user's token. Keystone limits how old the token may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ExpiredTokens {
    Refused,
    Accepted,
}

/// Keystone's answer about a token.
pub(crate) enum TokenVerdict {
    Valid(Box<Identity>),
    Unknown,
    /// Keystone rejects the token of Apelora's service account.
    OwnTokenRefused,
    /// The service's own token is valid, but lacks the permission to validate other tokens.
    OwnTokenForbidden,
}

/// Keystone's answer to a login.
pub(crate) enum LoginResponse {
    Accepted {
        token: Token,
        lifetime: Duration,
    },
    /// Keystone refused the login with the given HTTP status.
    Refused(u16),
}

pub(crate) struct KeystoneApi {
    pool: ConnectionPool,
    tokens_path: String,
}

impl KeystoneApi {
    /// Creates the Keystone API client. `base` is the URL path including the version, such as `/v3`.
    pub(crate) fn new(pool: ConnectionPool, base: &str) -> Self {
        Self { pool, tokens_path: format!("{base}/auth/tokens?nocatalog") }
    }

    /// Sends a request. If nothing could be sent, retries once after a short pause.
    async fn send(&self, request: Request, deadline: Instant) -> Result<Answer, HttpError> {
        let result = self.pool.send(request.clone(), deadline).await;
        // Do not retry TLS errors: the certificate would be refused again.
        let is_unsent =
            matches!(result, Err(HttpError::NotSent(_) | HttpError::Deadline { sent: false, .. }));
        let retry_at = Instant::now() + RETRY_DELAY;
        if !is_unsent || retry_at >= deadline {
            return result;
        }
        sleep_until(retry_at).await;
        self.pool.send(request, deadline).await
    }

    /// Asks Keystone whether `subject` is a valid token.
    pub(crate) async fn validate(
        &self,
        own_token: &Token,
        subject: &Token,
        expired_tokens: ExpiredTokens,
        deadline: Instant,
    ) -> Result<TokenVerdict, KeystoneError> {
        let path = match expired_tokens {
            ExpiredTokens::Refused => self.tokens_path.clone(),
            ExpiredTokens::Accepted => format!("{}&allow_expired=1", self.tokens_path),
        };
        let request = Request::new(Method::Get, &path)
            .header(X_AUTH_TOKEN, own_token.header())
            .header(X_SUBJECT_TOKEN, subject.header())
            .header(ACCESS_RULES, HeaderValue::from_static("1.0"))
            .header(ACCEPT, JSON)
            .header(USER_AGENT, AGENT);
        let answer = self.send(request, deadline).await?;
        match answer.status {
            200 => Ok(TokenVerdict::Valid(Box::new(Identity::parse(&answer.body)?))),
            // A 404 that does not come from Keystone says nothing about the token.
            404 if is_from_keystone(&answer) => Ok(TokenVerdict::Unknown),
            401 => Ok(TokenVerdict::OwnTokenRefused),
            403 => Ok(TokenVerdict::OwnTokenForbidden),
            _ => Err(unexpected_status(&answer)),
        }
    }

    /// Logs in with the given account and gets a token for it.
    pub(crate) async fn log_in(
        &self,
        credentials: &Credentials,
        deadline: Instant,
    ) -> Result<LoginResponse, KeystoneError> {
        let request = Request::new(Method::Post, &self.tokens_path)
            .header(ACCEPT, JSON)
            .header(CONTENT_TYPE, JSON)
            .header(USER_AGENT, AGENT)
            .body(login_body(credentials)?)
            // A retry is safe: at worst, Keystone issues a second token.
            .repeatable();
        let answer = self.send(request, deadline).await?;
        match answer.status {
            201 => parse_login(&answer),
            401 => Ok(LoginResponse::Refused(401)),
            400 | 403 | 404 if is_from_keystone(&answer) => Ok(LoginResponse::Refused(answer.status)),
            _ => Err(unexpected_status(&answer)),
        }
    }

    /// Revokes a token. Succeeds even if the token is already invalid.
    pub(crate) async fn revoke(&self, token: &Token, deadline: Instant) -> Result<(), KeystoneError> {
        let request = Request::new(Method::Delete, &self.tokens_path)
            .header(X_AUTH_TOKEN, token.header())
            .header(X_SUBJECT_TOKEN, token.header())
            .header(ACCEPT, JSON)
            .header(USER_AGENT, AGENT)
            .repeatable();
        let answer = self.send(request, deadline).await?;
        match answer.status {
            204 | 401 => Ok(()),
            404 if is_from_keystone(&answer) => Ok(()),
            _ => Err(unexpected_status(&answer)),
        }
    }
}

fn parse_login(answer: &Answer) -> Result<LoginResponse, KeystoneError> {
    let token = answer.headers.get(X_SUBJECT_TOKEN).and_then(|value| Token::parse(value.as_bytes()).ok());
    let token = token.ok_or(KeystoneError::InvalidAnswer("the log-in gives no token"))?;
    // Both timestamps come from Keystone's clock, so clock skew between the hosts does not affect the
    // lifetime.
    let lifetime = serde_json::from_slice::<LoginBody>(&answer.body)
        .ok()
        .and_then(|LoginBody { token: LifetimeFields { issued_at, expires_at } }| {
            let issued = OffsetDateTime::parse(&issued_at, &Rfc3339).ok()?;
            Duration::try_from(OffsetDateTime::parse(&expires_at, &Rfc3339).ok()? - issued).ok()
        })
        .filter(|lifetime| !lifetime.is_zero())
        .ok_or(KeystoneError::InvalidAnswer("the log-in gives no lifetime"))?;
    Ok(LoginResponse::Accepted { token, lifetime: lifetime.min(MAX_LIFETIME) })
}

/// Builds the error for an answer with an unexpected HTTP status.
fn unexpected_status(answer: &Answer) -> KeystoneError {
    let status = answer.status;
    if matches!(status, 300..=399 | 404 | 405) {
        return KeystoneError::NotKeystone(status);
    }
    let seconds = answer.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse().ok());
    KeystoneError::Status {
        status,
        retry_after: seconds.map(|seconds: u64| Duration::from_secs(seconds.clamp(1, 60))),
    }
}

/// Whether an error response comes from Keystone rather than a proxy, judging by the error code in its body.
///
/// The error message is ignored, because it may quote the token.
fn is_from_keystone(answer: &Answer) -> bool {
    serde_json::from_slice::<ErrorBody>(&answer.body).is_ok_and(|body| body.error.code == answer.status)
}

#[derive(Deserialize)]
struct ErrorBody {
    error: ErrorCode,
}

#[derive(Deserialize)]
struct ErrorCode {
    code: u16,
}

#[derive(Deserialize)]
struct LoginBody {
    token: LifetimeFields,
}

#[derive(Deserialize)]
struct LifetimeFields {
    issued_at: String,
    expires_at: String,
}

/// Builds the body of the login, in memory that is overwritten when it is dropped.
fn login_body(account: &Credentials) -> Result<Bytes, KeystoneError> {
    // Each value is paired with the JSON fragment that precedes it.
    let user = [
        (
            r#"{"auth":{"identity":{"methods":["password"],"password":{"user":{"name":"#,
            account.username.as_str(),
        ),
        (r#","domain":{"name":"#, &account.user_domain_name),
        (r#"},"password":"#, account.password.expose_secret()),
    ];
    let project = [
        (r#"}}},"scope":{"project":{"name":"#, account.project_name.as_str()),
        (r#","domain":{"name":"#, &account.project_domain_name),
    ];
    let (project, end) = if account.project_name.is_empty() {
        (&[][..], r#"}}},"scope":{"system":{"all":true}}}}"#)
    } else {
        (&project[..], "}}}}}")
    };
    let parts = || user.iter().chain(project);
    // Reserve room for worst-case escaping. Reallocation would leave a copy of the password in memory.
    let max_escaped_len = 6 * parts().map(|(_, text)| text.len()).sum::<usize>();
    let mut body = Zeroizing::new(Vec::with_capacity(max_escaped_len + 512));
    for (prefix, text) in parts() {
        body.extend_from_slice(prefix.as_bytes());
        serde_json::to_writer(&mut *body, text)
            .map_err(|_| KeystoneError::InvalidAnswer("the login request cannot be encoded"))?;
    }
    body.extend_from_slice(end.as_bytes());
    Ok(Bytes::from_owner(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_in_is_scoped_and_written_without_growing() {
        let account = Credentials {
            username: "apelora".into(),
            password: "p\"\u{1}\\ß".into(),
            user_domain_name: "Default".into(),
            project_name: "service".into(),
            project_domain_name: "Default".into(),
        };
        let body: serde_json::Value = serde_json::from_slice(&login_body(&account).unwrap()).unwrap();
        let expected = serde_json::json!({"auth": {
            "identity": {"methods": ["password"], "password": {"user": {
                "name": "apelora", "domain": {"name": "Default"}, "password": "p\"\u{1}\\ß"}}},
            "scope": {"project": {"name": "service", "domain": {"name": "Default"}}}}});
        assert_eq!(body, expected);

        let operator = Credentials { project_name: String::new(), ..account };
        let body: serde_json::Value = serde_json::from_slice(&login_body(&operator).unwrap()).unwrap();
        assert_eq!(body["auth"]["identity"], expected["auth"]["identity"]);
        assert_eq!(body["auth"]["scope"], serde_json::json!({"system": {"all": true}}));
    }
}
