//! Settings for token validation, and the errors for invalid settings.

use std::time::Duration;

use apelora_http::Trust;
use secrecy::{ExposeSecret as _, SecretString};

/// The configuration for [`Validator::new`](crate::Validator::new).
#[derive(Debug, Clone)]
pub struct Config {
    /// Keystone's URL: `https://host[:port][/prefix][/v3]`. `/v3` is added if it is missing.
    pub url: String,
    /// The trusted certificates. They are not used for plain HTTP.
    pub trust: Trust,
    /// Whether `http://` is allowed for a remote Keystone. It is always allowed for the local host.
    pub allow_plain_http: bool,
    /// The service's own account. It needs the role `service` in its project.
    pub credentials: Credentials,
    /// This service's type in Keystone's catalog. Access rules of application credentials refer to it.
    pub service_type: String,
    /// The accepted roles of service tokens. A service token needs one of them.
    pub service_token_roles: Vec<String>,
    /// Timeouts, cache sizes and other limits.
    pub limits: ValidatorLimits,
}

/// An account in Keystone. The debug format hides the password.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// The user's name.
    pub username: String,
    /// The user's password.
    pub password: SecretString,
    /// The name of the user's domain.
    pub user_domain_name: String,
    /// The project to scope the token to, or empty for system scope. Must be set for Apelora's service
    /// account.
    pub project_name: String,
    /// The name of the project's domain.
    pub project_domain_name: String,
}

/// Timeouts, cache sizes and other limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValidatorLimits {
    /// Maximum time for validating a token, including all requests, retries and waiting.
    pub decision: Duration,
    /// Maximum time for a connection attempt.
    pub connect: Duration,
    /// How long a valid token is cached. The token's expiry is still checked on every request. Zero disables
    /// the cache.
    ///
    /// A revoked token or a removed role may still work until the cache entry expires.
    pub cache: Duration,
    /// Maximum number of cached valid tokens.
    pub cache_entries: usize,
    /// How long to remember that Keystone rejected a token as unknown. Zero disables this negative cache.
    pub refusal_cache: Duration,
    /// Maximum number of cached tokens that Keystone reported as unknown.
    pub refusal_cache_entries: usize,
    /// Maximum number of concurrent requests to Keystone.
    pub concurrent: usize,
    /// Maximum number of running or queued validations. Beyond this limit, a validation fails as
    /// "unavailable".
    pub waiting: usize,
    /// How long to wait before the next login attempt after Keystone refused the service's own credentials.
    ///
    /// The pause keeps a wrong password from locking the account.
    pub login_pause: Duration,
}

impl Default for ValidatorLimits {
    fn default() -> Self {
        Self {
            decision: Duration::from_secs(5),
            connect: Duration::from_secs(2),
            cache: Duration::from_secs(300),
            cache_entries: 10_000,
            refusal_cache: Duration::from_secs(5),
            refusal_cache_entries: 1_000,
            concurrent: 32,
            waiting: 1_000,
            login_pause: Duration::from_secs(30),
        }
    }
}

/// Why a [`Config`] is invalid. The message names the field and never contains a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The URL is not valid for a Keystone.
    #[error("the Keystone URL `{url}` cannot be used: {reason}; write https://host:5000/v3")]
    Url {
        /// The URL, without the password that it may have contained.
        url: String,
        /// Why the URL is invalid.
        reason: String,
    },
    /// The URL uses plain HTTP, but its host is not the local machine.
    #[error(
        "the Keystone URL `{0}` sends the password and every token without TLS to another host: use https, or \
         accept plain HTTP explicitly"
    )]
    PlainHttp(String),
    /// A setting of the service's own Keystone account is missing.
    #[error("the service's own Keystone account has no {0}: set it")]
    Missing(&'static str),
    /// A limit is zero.
    #[error("the limit {0} is zero: set it to 1 or more")]
    ZeroLimit(&'static str),
    /// The `connect` timeout is longer than the `decision` timeout.
    #[error("the limit connect is longer than the limit decision: make it shorter")]
    ConnectTooLong,
}

impl Config {
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let account = &self.credentials;
        for (value, name) in [
            (account.username.as_str(), "user name"),
            (account.password.expose_secret(), "password"),
            (account.user_domain_name.as_str(), "user domain name"),
            (account.project_name.as_str(), "project name"),
            (account.project_domain_name.as_str(), "project domain name"),
            (self.service_type.as_str(), "service type"),
        ] {
            if value.is_empty() {
                return Err(ConfigError::Missing(name));
            }
        }
        if self.service_token_roles.is_empty() {
            return Err(ConfigError::Missing("role for service tokens"));
        }

        let limits = &self.limits;
        for (zero, name) in [
            (limits.decision.is_zero(), "decision"),
            (limits.connect.is_zero(), "connect"),
            (limits.cache_entries == 0, "cache_entries"),
            (limits.refusal_cache_entries == 0, "refusal_cache_entries"),
            (limits.concurrent == 0, "concurrent"),
            (limits.waiting == 0, "waiting"),
        ] {
            if zero {
                return Err(ConfigError::ZeroLimit(name));
            }
        }
        if limits.connect > limits.decision {
            return Err(ConfigError::ConnectTooLong);
        }
        Ok(())
    }
}
