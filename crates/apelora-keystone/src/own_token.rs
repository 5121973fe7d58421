//! The service's own token.
//!
//! The service logs in to get this token, and renews it before expiry. If Keystone refuses the token, the
//! service logs in again and retries once.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::api::{KeystoneApi, LoginResponse};
use crate::error::DEFAULT_RETRY_AFTER;
use crate::{AccountError, AuthError, Credentials, KeystoneError, Token};

/// Minimum interval between attempts to renew the token before it expires.
///
/// A failed attempt is harmless, because the old token is still valid.
const RENEWAL_PAUSE: Duration = Duration::from_secs(5);

/// The service's own token and its generation number, which increases with each login.
#[derive(Clone)]
pub(crate) struct IssuedToken {
    pub(crate) token: Token,
    pub(crate) generation: u64,
    renew_at: Instant,
    valid_until: Instant,
}

#[derive(Default)]
struct OwnTokenState {
    current: Option<IssuedToken>,
    generation: u64,
    next_renewal: Option<Instant>,
    /// Why Keystone refused the login, and when the next attempt is allowed.
    refused: Option<(AccountError, Instant)>,
}

pub(crate) struct OwnToken {
    credentials: Credentials,
    login_pause: Duration,
    state: Mutex<OwnTokenState>,
    /// Locked during a login, so that there is only one at a time.
    login_lock: tokio::sync::Mutex<()>,
}

impl OwnToken {
    pub(crate) fn new(credentials: Credentials, login_pause: Duration) -> Self {
        Self { credentials, login_pause, state: Mutex::default(), login_lock: tokio::sync::Mutex::default() }
    }

    /// Returns a valid token. Logs in if there is none.
    pub(crate) async fn get(&self, api: &KeystoneApi, deadline: Instant) -> Result<IssuedToken, AuthError> {
        if let Some(issued) = self.cached_newer_than(0) {
            return Ok(issued);
        }
        self.newer_than(0, api, deadline).await
    }

    /// Returns a token newer than the one numbered `generation`, logging in if necessary.
    ///
    /// Call this to replace a token that Keystone refused or that is due for renewal. Concurrent callers get
    /// the same new token.
    pub(crate) async fn newer_than(
        &self,
        generation: u64,
        api: &KeystoneApi,
        deadline: Instant,
    ) -> Result<IssuedToken, AuthError> {
        let _guard =
            timeout_at(deadline, self.login_lock.lock()).await.map_err(|_| KeystoneError::Deadline)?;
        if let Some(issued) = self.cached_newer_than(generation) {
            return Ok(issued);
        }
        let start = Instant::now();
        if let Some((reason, until)) = self.state().refused.filter(|&(_, until)| start < until) {
            let retry_after = (until - start).max(Duration::from_secs(1));
            return Err(AuthError::OwnCredentials { reason, retry_after });
        }
        match api.log_in(&self.credentials, deadline).await? {
            LoginResponse::Accepted { token, lifetime } => {
                let mut state = self.state();
                state.generation += 1;
                let issued = IssuedToken {
                    token,
                    generation: state.generation,
                    // Count the lifetime from before the request, so that we never overestimate it.
                    renew_at: start + lifetime * 4 / 5,
                    valid_until: start + lifetime,
                };
                state.current = Some(issued.clone());
                state.refused = None;
                tracing::debug!(life = ?lifetime, "obtained a Keystone token for this service");
                Ok(issued)
            }
            LoginResponse::Refused(status) => {
                let reason = AccountError::Login(status);
                self.state().refused = Some((reason, start + self.login_pause));
                Err(AuthError::OwnCredentials {
                    reason,
                    retry_after: self.login_pause.max(DEFAULT_RETRY_AFTER),
                })
            }
        }
    }

    /// Returns the token's generation number if the token should be renewed now.
    ///
    /// At most one call in each `RENEWAL_PAUSE` interval returns `Some`.
    pub(crate) fn claim_renewal(&self) -> Option<u64> {
        let mut state = self.state();
        let now = Instant::now();
        let issued = state.current.as_ref().filter(|issued| now >= issued.renew_at)?;
        let generation = issued.generation;
        if state.next_renewal.is_some_and(|next| now < next) {
            return None;
        }
        state.next_renewal = Some(now + RENEWAL_PAUSE);
        Some(generation)
    }

    fn cached_newer_than(&self, generation: u64) -> Option<IssuedToken> {
        let now = Instant::now();
        self.state()
            .current
            .clone()
            .filter(|issued| issued.generation > generation && now < issued.valid_until)
    }

    fn state(&self) -> MutexGuard<'_, OwnTokenState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
