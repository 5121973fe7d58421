//! The token cache, and the validations in flight.
//!
//! One lock protects both, so that concurrent requests with the same token share one validation.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;
use time::OffsetDateTime;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::api::ExpiredTokens;
use crate::token::TokenDigest;
use crate::{AuthError, Identity, InvalidToken, KeystoneError, ValidatorLimits};

/// The cache key: the token's digest, and whether an expired token is accepted.
pub(crate) type CacheKey = (TokenDigest, ExpiredTokens);

/// The result of a validation.
pub(crate) type ValidationOutcome = Result<Arc<Identity>, AuthError>;

/// Receives the result of a running validation.
pub(crate) type OutcomeReceiver = watch::Receiver<Option<ValidationOutcome>>;

pub(crate) struct TokenCache {
    limits: ValidatorLimits,
    valid: LruCache<CacheKey, (Arc<Identity>, Instant)>,
    /// Tokens unknown to Keystone. They have their own cache, so that a flood of them cannot evict valid
    /// tokens.
    unknown: LruCache<CacheKey, Instant>,
    in_flight: HashMap<CacheKey, OutcomeReceiver>,
}

/// The result of a cache lookup.
pub(crate) enum CacheLookup {
    /// The result is available without asking Keystone.
    Ready(ValidationOutcome),
    /// A validation is running. Wait for its result.
    Wait(OutcomeReceiver),
    /// The caller must validate the token, then call [`TokenCache::complete`] and publish the result on the
    /// channel.
    Validate(watch::Sender<Option<ValidationOutcome>>, OutcomeReceiver),
}

impl TokenCache {
    pub(crate) fn new(limits: ValidatorLimits) -> Self {
        let capacity = |n: usize| NonZeroUsize::new(n).unwrap_or(NonZeroUsize::MIN);
        Self {
            limits,
            valid: LruCache::new(capacity(limits.cache_entries)),
            unknown: LruCache::new(capacity(limits.refusal_cache_entries)),
            in_flight: HashMap::new(),
        }
    }

    /// Looks up a token. On a cache miss, joins the running validation or registers a new one.
    ///
    /// `now` is the wall-clock time.
    pub(crate) fn lookup(&mut self, key: CacheKey, now: OffsetDateTime) -> CacheLookup {
        if let Some(outcome) = self.cached(key, now) {
            return CacheLookup::Ready(outcome);
        }
        if let Some(receiver) = self.in_flight.get(&key) {
            return CacheLookup::Wait(receiver.clone());
        }
        if self.in_flight.len() >= self.limits.waiting {
            return CacheLookup::Ready(Err(AuthError::from(KeystoneError::Overloaded)));
        }
        let (sender, receiver) = watch::channel(None);
        self.in_flight.insert(key, receiver.clone());
        CacheLookup::Validate(sender, receiver)
    }

    fn cached(&mut self, key: CacheKey, now: OffsetDateTime) -> Option<ValidationOutcome> {
        let instant = Instant::now();
        let (digest, expired_tokens) = key;
        // A token that passed strict validation is also valid for a lookup that accepts expired tokens.
        let strict = (digest, ExpiredTokens::Refused);
        for key in if expired_tokens == ExpiredTokens::Accepted { vec![strict, key] } else { vec![key] } {
            match self.valid.get(&key) {
                Some((identity, expiry)) if instant < *expiry => {
                    if key.1 == ExpiredTokens::Accepted || now < identity.expires_at {
                        return Some(Ok(Arc::clone(identity)));
                    }
                    if expired_tokens == ExpiredTokens::Refused {
                        return Some(Err(AuthError::Invalid(InvalidToken::Expired)));
                    }
                }
                Some(_) => drop(self.valid.pop(&key)),
                None => {}
            }
        }
        if instant < *self.unknown.get(&key)? {
            return Some(Err(AuthError::Invalid(InvalidToken::Unknown)));
        }
        self.unknown.pop(&key);
        None
    }

    /// Forgets a revoked token.
    pub(crate) fn forget(&mut self, digest: TokenDigest) {
        for key in [(digest, ExpiredTokens::Refused), (digest, ExpiredTokens::Accepted)] {
            self.valid.pop(&key);
            self.in_flight.remove(&key);
        }
    }

    /// Completes a validation that began at `start`.
    ///
    /// Only two outcomes are cached: the token is valid, or Keystone does not know the token.
    pub(crate) fn complete(
        &mut self,
        key: CacheKey,
        validation: &OutcomeReceiver,
        outcome: &ValidationOutcome,
        start: Instant,
    ) {
        // If the token was revoked meanwhile, `forget` has removed this validation, and its result is outdated.
        if !self.in_flight.get(&key).is_some_and(|current| current.same_channel(validation)) {
            return;
        }
        self.in_flight.remove(&key);
        match outcome {
            Ok(identity) if !self.limits.cache.is_zero() => {
                self.valid.put(key, (Arc::clone(identity), start + self.limits.cache));
            }
            Err(AuthError::Invalid(InvalidToken::Unknown)) if !self.limits.refusal_cache.is_zero() => {
                self.unknown.put(key, start + self.limits.refusal_cache);
            }
            _ => {}
        }
    }
}
