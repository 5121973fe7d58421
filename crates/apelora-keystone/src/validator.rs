//! The token validator.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use apelora_http::{ConnectionLimits, ConnectionPool, Dial, Network, Peer};
use time::OffsetDateTime;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use crate::api::{ExpiredTokens, KeystoneApi, LoginResponse, TokenVerdict};
use crate::cache::{CacheKey, CacheLookup, TokenCache, ValidationOutcome};
use crate::error::DEFAULT_RETRY_AFTER;
use crate::failure_log::FailureLog;
use crate::own_token::OwnToken;
use crate::url::KeystoneUrl;
use crate::{
    AccountError, AuthError, Config, ConfigError, Credentials, Identity, InvalidToken, KeystoneError,
    ServiceIdentity, Token, ValidatorLimits,
};

/// Maximum size of an answer's status line and headers.
const MAX_HEAD_BYTES: usize = 32 * 1024;
/// Maximum size of an answer's body. A token's description without the catalog is about 1 KiB.
const MAX_BODY_BYTES: usize = 256 * 1024;

/// Validates tokens. Clones share the connections, the cache and the service's own token.
///
/// The validator needs a Tokio runtime. A validation continues even if the caller that started it is
/// cancelled, because other callers may be waiting for the result.
#[derive(Clone)]
pub struct Validator(Arc<ValidatorState>);

struct ValidatorState {
    url: KeystoneUrl,
    service_type: String,
    service_token_roles: Vec<String>,
    limits: ValidatorLimits,
    api: KeystoneApi,
    own_token: OwnToken,
    cache: Mutex<TokenCache>,
    request_slots: Semaphore,
    failure_log: FailureLog,
}

/// The parts of an HTTP request that are needed to authenticate its caller.
#[derive(Debug, Clone, Copy)]
pub struct AuthRequest<'a> {
    /// The value of `X-Auth-Token`.
    pub token: &'a Token,
    /// The value of `X-Service-Token`, if any.
    pub service_token: Option<&'a Token>,
    /// The request's HTTP method, exactly as received.
    pub method: &'a str,
    /// The request's raw path, without the query. It must be the same path that is used to route the request.
    pub path: &'a str,
}

impl Validator {
    /// Creates a validator without contacting Keystone.
    ///
    /// # Errors
    /// Fails if the configuration is invalid. The error names the field and the remedy.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        Self::with_dialer(Arc::new(Network), config)
    }

    /// Like [`new`](Self::new), but opens its streams through `dial`.
    ///
    /// # Errors
    /// Fails if the configuration is invalid.
    pub fn with_dialer(dial: Arc<dyn Dial>, config: Config) -> Result<Self, ConfigError> {
        config.check()?;
        let url = KeystoneUrl::parse(&config.url, config.allow_plain_http)?;
        let limits = config.limits;
        let http = ConnectionLimits { connect: limits.connect, head: MAX_HEAD_BYTES, body: MAX_BODY_BYTES };
        let endpoint = url.endpoint.clone();
        let peer = Peer { dial, endpoint, trust: config.trust, identity: None, limits: http };
        let pool = ConnectionPool::new(peer, limits.concurrent);
        Ok(Self(Arc::new(ValidatorState {
            api: KeystoneApi::new(pool, &url.base),
            url,
            service_type: config.service_type,
            service_token_roles: config.service_token_roles,
            limits,
            own_token: OwnToken::new(config.credentials, limits.login_pause),
            cache: Mutex::new(TokenCache::new(limits)),
            request_slots: Semaphore::new(limits.concurrent),
            failure_log: FailureLog::default(),
        })))
    }

    /// Keystone's URL with its version, such as `https://keystone:5000/v3`.
    #[must_use]
    pub fn url(&self) -> String {
        self.0.url.to_string()
    }

    /// Logs the service in, so that a wrong password is detected at startup.
    ///
    /// A failure is logged. The service should start anyway, because Keystone may become available later.
    ///
    /// # Errors
    /// Returns [`AuthError::Unavailable`] if Keystone gives no usable answer, or [`AuthError::OwnCredentials`] if
    /// it refuses the service's account.
    pub async fn log_in(&self) -> Result<(), AuthError> {
        let deadline = Instant::now() + self.0.limits.decision;
        let result = self.0.own_token.get(&self.0.api, deadline).await;
        result.map(drop).inspect_err(|refusal| self.0.failure_log.record_failure(refusal))
    }

    /// Gets a token for a person's account. Returns `None` if Keystone refuses the login.
    ///
    /// The result does not reveal whether the user, the password or the role is wrong.
    ///
    /// # Errors
    /// Returns [`AuthError::Unavailable`] if Keystone gives no usable answer.
    pub async fn log_in_as(
        &self,
        account: &Credentials,
        deadline: Instant,
    ) -> Result<Option<Token>, AuthError> {
        let deadline = deadline.min(Instant::now() + self.0.limits.decision);
        let _permit = timeout_at(deadline, self.0.request_slots.acquire())
            .await
            .map_err(|_| KeystoneError::Deadline)?;
        let login = self.0.api.log_in(account, deadline).await.map_err(AuthError::from);
        match login.inspect_err(|refusal| self.0.failure_log.record_failure(refusal))? {
            LoginResponse::Accepted { token, .. } => Ok(Some(token)),
            LoginResponse::Refused(_) => Ok(None),
        }
    }

    /// Revokes a token. Other services may still accept it until their cached results expire.
    ///
    /// # Errors
    /// Returns [`AuthError::Unavailable`] if Keystone does not confirm the revocation. The token may then still
    /// be valid, and this service accepts it for as long as Keystone does.
    pub async fn revoke(&self, token: &Token, deadline: Instant) -> Result<(), AuthError> {
        let deadline = deadline.min(Instant::now() + self.0.limits.decision);
        let revoked = self.0.api.revoke(token, deadline).await.map_err(AuthError::from);
        self.0.cache().forget(token.digest());
        revoked.inspect_err(|refusal| self.0.failure_log.record_failure(refusal))
    }

    /// Validates a request's tokens and returns the user's identity.
    ///
    /// `now` is the wall-clock time. Gives up at `deadline` or after [`ValidatorLimits::decision`], whichever
    /// comes first.
    ///
    /// # Errors
    /// Returns an [`AuthError`] if a token is invalid or cannot be validated.
    pub async fn validate(
        &self,
        request: &AuthRequest<'_>,
        now: OffsetDateTime,
        deadline: Instant,
    ) -> Result<Identity, AuthError> {
        let deadline = deadline.min(Instant::now() + self.0.limits.decision);
        let service = match request.service_token {
            Some(token) => Some(self.validate_service_token(token, now, deadline).await?),
            None => None,
        };
        let expired_tokens = if service.is_some() { ExpiredTokens::Accepted } else { ExpiredTokens::Refused };
        let user = self.validate_cached(request.token, expired_tokens, now, deadline).await?;
        // Skip the access rules for a forwarded request: they apply to the user's original request.
        if service.is_none() && !user.allows(&self.0.service_type, request.method, request.path) {
            return Err(AuthError::Invalid(InvalidToken::AccessRules));
        }
        Ok(Identity { service, ..Identity::clone(&user) })
    }

    /// Validates a service token. The user inherits neither the scope nor the roles of that token.
    async fn validate_service_token(
        &self,
        token: &Token,
        now: OffsetDateTime,
        deadline: Instant,
    ) -> Result<ServiceIdentity, AuthError> {
        let identity =
            self.validate_cached(token, ExpiredTokens::Refused, now, deadline).await.map_err(|refusal| {
                match refusal {
                    AuthError::Invalid(_) => AuthError::Invalid(InvalidToken::ServiceToken),
                    other => other,
                }
            })?;
        if !identity.roles.iter().any(|role| self.0.service_token_roles.contains(role)) {
            return Err(AuthError::Invalid(InvalidToken::ServiceRole));
        }
        Ok(ServiceIdentity::from(&*identity))
    }

    /// Validates a token, reusing a cached result or a validation that is already in progress.
    async fn validate_cached(
        &self,
        token: &Token,
        expired_tokens: ExpiredTokens,
        now: OffsetDateTime,
        deadline: Instant,
    ) -> ValidationOutcome {
        let key = (token.digest(), expired_tokens);
        loop {
            let lookup = self.0.cache().lookup(key, now);
            let (mut receiver, joined) = match lookup {
                CacheLookup::Ready(outcome) => {
                    if let Err(refusal @ AuthError::Unavailable { .. }) = &outcome {
                        self.0.failure_log.record_failure(refusal);
                    }
                    return outcome;
                }
                CacheLookup::Wait(receiver) => (receiver, true),
                CacheLookup::Validate(sender, receiver) => {
                    let validation =
                        Validation { inner: Arc::clone(&self.0), key, sender, start: Instant::now() };
                    tokio::spawn(validation.run(token.clone(), now));
                    (receiver, false)
                }
            };
            let timed_out = AuthError::from(KeystoneError::Deadline);
            let outcome = match timeout_at(deadline, receiver.wait_for(Option::is_some)).await {
                Ok(Ok(outcome)) => outcome.clone(),
                Ok(Err(_)) => None,
                Err(_) => return Err(timed_out),
            };
            match outcome {
                // We joined a validation that hit its own, earlier deadline. Retry, as ours has not passed.
                Some(Err(refusal)) if joined && refusal == timed_out && Instant::now() < deadline => {}
                Some(outcome) => return outcome,
                None => return Err(AuthError::from(KeystoneError::Cancelled)),
            }
        }
    }
}

impl ValidatorState {
    fn cache(&self) -> MutexGuard<'_, TokenCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a validation request. If the service's own token is refused, logs in again and retries once.
    async fn query_keystone(
        self: &Arc<Self>,
        token: &Token,
        expired_tokens: ExpiredTokens,
        deadline: Instant,
    ) -> Result<Identity, AuthError> {
        let _permit =
            timeout_at(deadline, self.request_slots.acquire()).await.map_err(|_| KeystoneError::Deadline)?;
        let own = self.own_token.get(&self.api, deadline).await?;
        self.renew_early();
        let mut verdict = self.api.validate(&own.token, token, expired_tokens, deadline).await?;
        // The service's own token may have been revoked, or Keystone's keys may have been rotated twice.
        if matches!(verdict, TokenVerdict::OwnTokenRefused) {
            let own = self.own_token.newer_than(own.generation, &self.api, deadline).await?;
            verdict = self.api.validate(&own.token, token, expired_tokens, deadline).await?;
        }
        let account_error = |reason| AuthError::OwnCredentials { reason, retry_after: DEFAULT_RETRY_AFTER };
        match verdict {
            TokenVerdict::Valid(identity) => Ok(*identity),
            TokenVerdict::Unknown => Err(AuthError::Invalid(InvalidToken::Unknown)),
            TokenVerdict::OwnTokenRefused => Err(account_error(AccountError::TokenRefused)),
            TokenVerdict::OwnTokenForbidden => Err(account_error(AccountError::Forbidden)),
        }
    }

    /// Renews the service's own token in the background, while the old one is still valid.
    fn renew_early(self: &Arc<Self>) {
        let Some(generation) = self.own_token.claim_renewal() else { return };
        let inner = Arc::clone(self);
        tokio::spawn(async move {
            let deadline = Instant::now() + inner.limits.decision;
            if let Err(refusal) = inner.own_token.newer_than(generation, &inner.api, deadline).await {
                tracing::warn!(code = refusal.code(), "our own Keystone token is not renewed yet: {refusal}");
            }
        });
    }
}

/// A running validation, whose result several callers may await.
struct Validation {
    inner: Arc<ValidatorState>,
    key: CacheKey,
    sender: watch::Sender<Option<ValidationOutcome>>,
    start: Instant,
}

impl Validation {
    async fn run(self, token: Token, now: OffsetDateTime) {
        let (_, expired_tokens) = self.key;
        let result =
            self.inner.query_keystone(&token, expired_tokens, self.start + self.inner.limits.decision).await;
        match &result {
            Ok(_) | Err(AuthError::Invalid(_)) => self.inner.failure_log.record_success(),
            Err(refusal) => self.inner.failure_log.record_failure(refusal),
        }
        let expired = |identity: &Identity| {
            expired_tokens == ExpiredTokens::Refused && identity.expires_at <= now + self.start.elapsed()
        };
        let outcome = match result {
            Ok(identity) if expired(&identity) => {
                tracing::warn!(
                    "Keystone accepts a token that has expired by this host's clock: compare the clocks"
                );
                Err(AuthError::Invalid(InvalidToken::Expired))
            }
            other => other.map(Arc::new),
        };
        self.inner.cache().complete(self.key, &self.sender.subscribe(), &outcome, self.start);
        // Unlike `send`, this stores the outcome even if no receiver is left. `drop` relies on that.
        self.sender.send_replace(Some(outcome));
    }
}

impl Drop for Validation {
    fn drop(&mut self) {
        // The runtime stopped or the task panicked. Unregister the validation, so that the next request for
        // this token starts a new one. Waiting callers see the channel close.
        if self.sender.borrow().is_none() {
            let cancelled = Err(AuthError::from(KeystoneError::Cancelled));
            self.inner.cache().complete(self.key, &self.sender.subscribe(), &cancelled, self.start);
        }
    }
}

impl std::fmt::Debug for Validator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Validator").field("url", &self.url()).finish_non_exhaustive()
    }
}
