//! Validates Keystone tokens.
//!
//! [`Validator::validate`] converts the token of a request to an [`Identity`] (Identity API v3), or returns an
//! [`AuthError`]. The error says what failed: the token (401), Keystone (503), or this service's own account
//! (503, and an alarm).
//!
//! * **Deadline.** Each validation has an absolute deadline that includes connecting, logging in, waiting and
//!   retrying. If the deadline expires, the result is "unavailable". The token is then neither rejected nor
//!   accepted from a stale cache entry.
//! * **One request per token.** Concurrent requests with the same token share one validation. Results go into
//!   a bounded cache, keyed by the token's digest. They are kept for a limited time, at most until the token
//!   expires.
//! * **Scope and roles come from the user's token.** A service token only adds the service's identity, and
//!   allows the user's token to be expired.
//! * **Access rules are enforced**, also for cached results, because this service tells Keystone that it
//!   enforces them.
//! * **Nothing secret is printed**: no token, no password, and no response body, which may quote the token.
//!
//! The crate knows one URL, and logs in there only with a password. The cache is our own, so that concurrent
//! requests share a validation and tests can set its clock.

mod access_rule;
mod api;
mod cache;
mod config;
mod error;
mod failure_log;
mod identity;
mod own_token;
mod token;
mod url;
mod validator;

pub use access_rule::AccessRule;
pub use apelora_http::Trust;
pub use config::{Config, ConfigError, Credentials, ValidatorLimits};
pub use error::{AccountError, AuthError, InvalidToken, KeystoneError};
pub use identity::{Identity, ServiceIdentity};
pub use token::{MAX_TOKEN_BYTES, Token};
pub use validator::{AuthRequest, Validator};
