//! Writes refused requests into the audit trail, and combines their repeats.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Mutex, PoisonError};

use apelora_maintenance::RefusedRequest;
use time::{Duration, PrimitiveDateTime};
use tracing::{error, warn};

use crate::app::App;
use crate::error::{ApiError, Refusal};

/// The minimum time between two rows about equal refusals.
const ROW_INTERVAL: Duration = Duration::HOUR;
/// The time between two searches for repeats whose row is due.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_secs(60);
/// How long a refusal waits for its row. The plugin and the gateway wait only 2 s for the refusal.
const WRITE_WAIT: std::time::Duration = std::time::Duration::from_millis(500);

/// For each kind of refusal: when its last row was written, and how many have followed since.
#[derive(Debug)]
pub(crate) struct Repeats<K>(Mutex<HashMap<K, (PrimitiveDateTime, u64)>>);

impl<K> Default for Repeats<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Clone + Eq + Hash> Repeats<K> {
    /// Counts a refusal. If a row is due, returns the number of refusals that it stands for.
    pub(crate) fn count(&self, kind: &K, at: PrimitiveDateTime) -> Option<u64> {
        let mut kinds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((written_at, repeats)) = kinds.get_mut(kind) else {
            kinds.insert(kind.clone(), (at, 0));
            return Some(1);
        };
        *repeats += 1;
        if (at - *written_at).abs() < ROW_INTERVAL {
            return None;
        }
        *written_at = at;
        Some(std::mem::take(repeats))
    }

    /// Takes the repeats whose last row is at least `age` old. A kind without any is forgotten.
    fn take_due(&self, at: PrimitiveDateTime, age: Duration) -> Vec<(K, u64)> {
        let mut due = Vec::new();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|kind, (written_at, repeats)| {
            let (is_young, is_repeated) = ((at - *written_at).abs() < age, *repeats > 0);
            if !is_young && is_repeated {
                due.push((kind.clone(), std::mem::take(repeats)));
                *written_at = at;
            }
            is_young || is_repeated
        });
        due
    }
}

impl App {
    /// Audits `error` if a hold has caused it. Call this where an error reaches the caller.
    pub(crate) async fn audit_refusal(&self, error: &ApiError) {
        let ApiError::Resource(Refusal { trace: Some(request), .. }) = error else { return };
        if let Some(count) = self.refusals().count(request, self.now()) {
            // The task goes on if the database is slow.
            let write = tokio::spawn(self.write_refusals(vec![((**request).clone(), count)]));
            let _ = tokio::time::timeout(WRITE_WAIT, write).await;
        }
    }

    /// Audits the repeats whose row is due, forever.
    pub(crate) async fn audit_repeats(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.write_refusals(self.refusals().take_due(self.now(), ROW_INTERVAL)).await;
        }
    }

    /// Audits all repeats that have no row yet, before the server stops.
    pub(crate) async fn audit_last_repeats(&self) {
        self.write_refusals(self.refusals().take_due(self.now(), Duration::ZERO)).await;
    }

    fn write_refusals(&self, refusals: Vec<(RefusedRequest, u64)>) -> impl Future<Output = ()> + use<> {
        let rows: Vec<_> =
            refusals.into_iter().map(|(request, count)| request.audit_event(count, &self.stamp())).collect();
        let store = self.store().clone();
        async move {
            for row in &rows {
                warn!(user = ?row.actor.user, node = row.node_uuid, what = ?row.summary, "a hold has refused a request");
            }
            if !rows.is_empty()
                && let Err(error) = store.add_audit_rows(&rows).await
            {
                error!(?error, "could not write the refusals to the audit trail");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    const AT: PrimitiveDateTime = datetime!(2026-11-30 04:00:00);

    #[test]
    fn refusals_are_logged_once_an_hour_for_each_account() {
        let log = Repeats::default();
        assert_eq!(log.count(&"metal3", AT), Some(1));
        for minute in 1..60 {
            assert_eq!(log.count(&"metal3", AT + Duration::minutes(minute)), None);
        }
        assert_eq!(log.count(&"other", AT), Some(1));
        assert_eq!(log.count(&"metal3", AT + Duration::HOUR), Some(60));
        assert_eq!(log.count(&"metal3", AT + Duration::HOUR), None);
    }

    #[test]
    fn repeats_get_their_row_without_a_further_request_and_are_then_forgotten() {
        let log = Repeats::default();
        assert_eq!([(); 3].map(|()| log.count(&"ben", AT)), [Some(1), None, None]);
        assert_eq!(log.take_due(AT + Duration::minutes(59), ROW_INTERVAL), []);
        assert_eq!(log.take_due(AT + Duration::HOUR, ROW_INTERVAL), [("ben", 2)]);
        assert_eq!(log.take_due(AT + Duration::hours(2), ROW_INTERVAL), []);
        assert!(log.0.lock().unwrap().is_empty());
    }
}
