//! The token validator.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use apelora_http::{ConnectionLimits, ConnectionPool, Dial, Network, Peer};
use time::OffsetDateTime;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use crate::api::{ExpiredTokens, KeystoneApi, Login, TokenVerdict};
use crate::cache::{CacheLookup, Key, TokenCache, ValidationOutcome};
use crate::journal::FailureLog;
use crate::location::Location;
use crate::own_token::OwnToken;
use crate::refusal::DEFAULT_RETRY_AFTER;
use crate::{
    AccountError, Config, ConfigError, Credentials, Identity, InvalidToken, KeystoneError, Refusal,
    ServiceIdentity, Token, ValidatorLimits,
};

/// Maximum size of an answer's head and body, in bytes. Keystone's description of a token, without the
/// catalog, is about 1 KiB.
const ANSWER_HEAD: usize = 32 * 1024;
const ANSWER_BODY: usize = 256 * 1024;

/// Validates tokens. Clones share the connections, the cache and the service's own token.
///
/// The validator needs a Tokio runtime. A validation continues even if the caller that started it is
/// cancelled, because other callers may be waiting for the result.
#[derive(Clone)]
pub struct Validator(Arc<Inner>);

struct Inner {
    location: Location,
    service_type: String,
    service_token_roles: Vec<String>,
    limits: ValidatorLimits,
    api: KeystoneApi,
    own: OwnToken,
    cache: Mutex<TokenCache>,
    running: Semaphore,
    journal: FailureLog,
}

/// The parts of an HTTP request that are needed to authenticate its caller.
#[derive(Debug, Clone, Copy)]
pub struct AuthRequest<'a> {
    /// The value of `X-Auth-Token`.
    pub token: &'a Token,
    /// The value of `X-Service-Token`, if any.
    pub service_token: Option<&'a Token>,
    /// The request's method, unchanged.
    pub method: &'a str,
    /// The request's path without the query, unchanged. The router must use the same path.
    pub path: &'a str,
}

impl Validator {
    /// Creates a validator without contacting Keystone.
    ///
    /// # Errors
    /// Fails if the configuration is invalid. The error names the field and the remedy.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        Self::through(Arc::new(Network), config)
    }

    /// Like [`new`](Self::new), but opens its streams through `dial`.
    ///
    /// # Errors
    /// Fails if the configuration is invalid.
    pub fn through(dial: Arc<dyn Dial>, config: Config) -> Result<Self, ConfigError> {
        config.check()?;
        let location = Location::read(&config.url, config.allow_plain_http)?;
        let limits = config.limits;
        let http = ConnectionLimits { connect: limits.connect, head: ANSWER_HEAD, body: ANSWER_BODY };
        let endpoint = location.endpoint.clone();
        let peer = Peer { dial, endpoint, trust: config.trust, identity: None, limits: http };
        let pool = ConnectionPool::new(peer, limits.concurrent);
        Ok(Self(Arc::new(Inner {
            api: KeystoneApi::new(pool, &location.base),
            location,
            service_type: config.service_type,
            service_token_roles: config.service_token_roles,
            limits,
            own: OwnToken::new(config.credentials, limits.login_pause),
            cache: Mutex::new(TokenCache::new(limits)),
            running: Semaphore::new(limits.concurrent),
            journal: FailureLog::default(),
        })))
    }

    /// Keystone's URL with its version, such as `https://keystone:5000/v3`.
    #[must_use]
    pub fn url(&self) -> String {
        self.0.location.to_string()
    }

    /// Logs the service in, so that a wrong password is detected at startup.
    ///
    /// A failure is logged. The service should start anyway, because Keystone may become available later.
    ///
    /// # Errors
    /// Returns [`Refusal::Unavailable`] if Keystone gives no usable answer, or [`Refusal::OwnCredentials`] if
    /// it refuses the service's account.
    pub async fn log_in(&self) -> Result<(), Refusal> {
        let by = Instant::now() + self.0.limits.decision;
        let held = self.0.own.get(&self.0.api, by).await;
        held.map(drop).inspect_err(|why| self.0.journal.undecided(why))
    }

    /// Gets a token for a person's account. Returns `None` if Keystone refuses the login.
    ///
    /// The result does not reveal whether the user, the password or the role is wrong.
    ///
    /// # Errors
    /// Returns [`Refusal::Unavailable`] if Keystone gives no usable answer.
    pub async fn log_in_as(&self, account: &Credentials, by: Instant) -> Result<Option<Token>, Refusal> {
        let by = by.min(Instant::now() + self.0.limits.decision);
        let _permit = timeout_at(by, self.0.running.acquire()).await.map_err(|_| KeystoneError::Deadline)?;
        let login = self.0.api.log_in(account, by).await.map_err(Refusal::from);
        match login.inspect_err(|why| self.0.journal.undecided(why))? {
            Login::In { token, .. } => Ok(Some(token)),
            Login::Refused(_) => Ok(None),
        }
    }

    /// Revokes a token. Other services may still accept it until their cached results expire.
    ///
    /// # Errors
    /// Returns [`Refusal::Unavailable`] if Keystone does not confirm the revocation. The token may then still
    /// be valid, and this service accepts it for as long as Keystone does.
    pub async fn revoke(&self, token: &Token, by: Instant) -> Result<(), Refusal> {
        let by = by.min(Instant::now() + self.0.limits.decision);
        let revoked = self.0.api.revoke(token, by).await.map_err(Refusal::from);
        self.0.cache().forget(token.digest());
        revoked.inspect_err(|why| self.0.journal.undecided(why))
    }

    /// Identifies the caller of a request.
    ///
    /// `now` is the wall-clock time. The call returns before the deadline `by`, and within
    /// [`ValidatorLimits::decision`].
    ///
    /// # Errors
    /// Returns a [`Refusal`] if a token is invalid or cannot be validated.
    pub async fn validate(
        &self,
        question: &AuthRequest<'_>,
        now: OffsetDateTime,
        by: Instant,
    ) -> Result<Identity, Refusal> {
        let by = by.min(Instant::now() + self.0.limits.decision);
        let service = match question.service_token {
            Some(token) => Some(self.service(token, now, by).await?),
            None => None,
        };
        let expired_tokens = if service.is_some() { ExpiredTokens::Accepted } else { ExpiredTokens::Refused };
        let user = self.known(question.token, expired_tokens, now, by).await?;
        // Skip the access rules for a forwarded request: they apply to the user's original request.
        if service.is_none() && !user.allows(&self.0.service_type, question.method, question.path) {
            return Err(Refusal::Invalid(InvalidToken::AccessRules));
        }
        Ok(Identity { service, ..Identity::clone(&user) })
    }

    /// Validates a service token. The user inherits neither the scope nor the roles of that token.
    async fn service(
        &self,
        token: &Token,
        now: OffsetDateTime,
        by: Instant,
    ) -> Result<ServiceIdentity, Refusal> {
        let known = self.known(token, ExpiredTokens::Refused, now, by).await.map_err(|why| match why {
            Refusal::Invalid(_) => Refusal::Invalid(InvalidToken::ServiceToken),
            other => other,
        })?;
        if !known.roles.iter().any(|role| self.0.service_token_roles.contains(role)) {
            return Err(Refusal::Invalid(InvalidToken::ServiceRole));
        }
        Ok(ServiceIdentity::from(&*known))
    }

    async fn known(
        &self,
        token: &Token,
        expired_tokens: ExpiredTokens,
        now: OffsetDateTime,
        by: Instant,
    ) -> ValidationOutcome {
        let key = (token.digest(), expired_tokens);
        loop {
            let lookup = self.0.cache().lookup(key, now);
            let (mut awaited, joined) = match lookup {
                CacheLookup::Ready(outcome) => {
                    if let Err(why @ Refusal::Unavailable { .. }) = &outcome {
                        self.0.journal.undecided(why);
                    }
                    return outcome;
                }
                CacheLookup::Wait(awaited) => (awaited, true),
                CacheLookup::Validate(sender, awaited) => {
                    let validation =
                        Validation { inner: Arc::clone(&self.0), key, sender, start: Instant::now() };
                    tokio::spawn(validation.run(token.clone(), now));
                    (awaited, false)
                }
            };
            let late = Refusal::from(KeystoneError::Deadline);
            let outcome = match timeout_at(by, awaited.wait_for(Option::is_some)).await {
                Ok(Ok(landed)) => landed.clone(),
                Ok(Err(_)) => None,
                Err(_) => return Err(late),
            };
            match outcome {
                // We joined a validation that hit its own, earlier deadline. Retry, as ours has not passed.
                Some(Err(why)) if joined && why == late && Instant::now() < by => {}
                Some(outcome) => return outcome,
                None => return Err(Refusal::from(KeystoneError::Cancelled)),
            }
        }
    }
}

impl Inner {
    fn cache(&self) -> MutexGuard<'_, TokenCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn ask(
        self: &Arc<Self>,
        token: &Token,
        expired_tokens: ExpiredTokens,
        by: Instant,
    ) -> Result<Identity, Refusal> {
        let _permit = timeout_at(by, self.running.acquire()).await.map_err(|_| KeystoneError::Deadline)?;
        let own = self.own.get(&self.api, by).await?;
        self.renew_early();
        let mut verdict = self.api.validate(&own.token, token, expired_tokens, by).await?;
        // The service's own token may have been revoked, or Keystone's keys may have been rotated twice.
        if matches!(verdict, TokenVerdict::OwnTokenRefused) {
            let own = self.own.newer_than(own.generation, &self.api, by).await?;
            verdict = self.api.validate(&own.token, token, expired_tokens, by).await?;
        }
        let own_trouble = |why| Refusal::OwnCredentials { why, retry_after: DEFAULT_RETRY_AFTER };
        match verdict {
            TokenVerdict::Valid(identity) => Ok(*identity),
            TokenVerdict::Unknown => Err(Refusal::Invalid(InvalidToken::Unknown)),
            TokenVerdict::OwnTokenRefused => Err(own_trouble(AccountError::TokenRefused)),
            TokenVerdict::OwnTokenForbidden => Err(own_trouble(AccountError::Forbidden)),
        }
    }

    /// Renews the service's own token in the background, while the old one is still valid.
    fn renew_early(self: &Arc<Self>) {
        let Some(generation) = self.own.due() else { return };
        let inner = Arc::clone(self);
        tokio::spawn(async move {
            let by = Instant::now() + inner.limits.decision;
            if let Err(why) = inner.own.newer_than(generation, &inner.api, by).await {
                tracing::warn!(code = why.code(), "our own Keystone token is not renewed yet: {why}");
            }
        });
    }
}

/// A running validation, whose result several callers may await.
struct Validation {
    inner: Arc<Inner>,
    key: Key,
    sender: watch::Sender<Option<ValidationOutcome>>,
    start: Instant,
}

impl Validation {
    async fn run(self, token: Token, now: OffsetDateTime) {
        let (_, expired_tokens) = self.key;
        let asked = self.inner.ask(&token, expired_tokens, self.start + self.inner.limits.decision).await;
        match &asked {
            Ok(_) | Err(Refusal::Invalid(_)) => self.inner.journal.decided(),
            Err(why) => self.inner.journal.undecided(why),
        }
        let expired = |identity: &Identity| {
            expired_tokens == ExpiredTokens::Refused && identity.expires_at <= now + self.start.elapsed()
        };
        let outcome = match asked {
            Ok(identity) if expired(&identity) => {
                tracing::warn!(
                    "Keystone accepts a token that has expired by this host's clock: compare the clocks"
                );
                Err(Refusal::Invalid(InvalidToken::Expired))
            }
            other => other.map(Arc::new),
        };
        self.inner.cache().complete(self.key, &outcome, self.start);
        // There may be no receiver left.
        self.sender.send_replace(Some(outcome));
    }
}

impl Drop for Validation {
    fn drop(&mut self) {
        // The runtime stopped or the task panicked. Send an error, so that callers do not wait forever.
        if self.sender.borrow().is_none() {
            let given_up = Err(Refusal::from(KeystoneError::Cancelled));
            self.inner.cache().complete(self.key, &given_up, self.start);
        }
    }
}

impl std::fmt::Debug for Validator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Validator").field("url", &self.url()).finish_non_exhaustive()
    }
}
