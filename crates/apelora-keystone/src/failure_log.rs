//! Logs Keystone failures at a limited rate, and logs once when Keystone recovers.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::AuthError;

/// The shortest time between two warnings with the same code.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct FailureLog(Mutex<LogState>);

#[derive(Default)]
struct LogState {
    /// Whether the last log message reported a Keystone failure.
    failing: bool,
    last_warning: Option<(&'static str, Instant)>,
}

impl FailureLog {
    /// Records that Keystone answered a validation, even if it rejected the token.
    ///
    /// If Keystone was failing before, logs that it works again.
    pub(crate) fn record_success(&self) {
        if std::mem::take(&mut self.state().failing) {
            tracing::info!("Keystone is validating tokens again");
        }
    }

    /// Logs that Keystone could not validate a token. Quick repeats are logged at debug level only.
    pub(crate) fn record_failure(&self, refusal: &AuthError) {
        let now = Instant::now();
        let mut state = self.state();
        if state.last_warning.is_some_and(|(code, at)| code == refusal.code() && now < at + WARNING_INTERVAL)
        {
            tracing::debug!(code = refusal.code(), "{refusal}");
            return;
        }
        *state = LogState { failing: true, last_warning: Some((refusal.code(), now)) };
        match refusal {
            AuthError::OwnCredentials { .. } => tracing::error!(code = refusal.code(), "{refusal}"),
            _ => tracing::warn!(code = refusal.code(), "{refusal}"),
        }
    }

    fn state(&self) -> MutexGuard<'_, LogState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
