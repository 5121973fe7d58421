//! Writes refused requests into the audit trail, and combines their repeats.

use std::collections::HashMap;
use std::hash::Hash;
use std::mem::replace;
use std::sync::{Mutex, PoisonError};

use apelora_maintenance::{RefusedRequest, Stamp};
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

/// The refusals of each kind that have no row yet.
#[derive(Debug)]
pub(crate) struct Repeats<K>(Mutex<HashMap<K, Pending>>);

#[derive(Debug)]
struct Pending {
    /// When the last row was written.
    written_at: PrimitiveDateTime,
    /// How many refusals have followed since.
    count: u64,
    /// When the latest of them happened.
    last_at: PrimitiveDateTime,
}

impl Pending {
    const fn none(at: PrimitiveDateTime) -> Self {
        Self { written_at: at, count: 0, last_at: at }
    }
}

impl<K> Default for Repeats<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Clone + Eq + Hash> Repeats<K> {
    /// Counts a refusal. If a row is due, returns the number of refusals that it stands for.
    pub(crate) fn count(&self, kind: &K, at: PrimitiveDateTime) -> Option<u64> {
        let mut kinds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(pending) = kinds.get_mut(kind) else {
            kinds.insert(kind.clone(), Pending::none(at));
            return Some(1);
        };
        (pending.count, pending.last_at) = (pending.count + 1, at);
        ((at - pending.written_at).abs() >= ROW_INTERVAL).then(|| replace(pending, Pending::none(at)).count)
    }

    /// Takes the repeats whose last row is at least `age` old, each with its count and the time of the latest.
    /// A kind without any is forgotten.
    fn take_due(&self, at: PrimitiveDateTime, age: Duration) -> Vec<(K, u64, PrimitiveDateTime)> {
        let mut due = Vec::new();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|kind, pending| {
            let (is_young, is_repeated) = ((at - pending.written_at).abs() < age, pending.count > 0);
            if !is_young && is_repeated {
                let Pending { count, last_at, .. } = replace(pending, Pending::none(at));
                due.push((kind.clone(), count, last_at));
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
        let now = self.now();
        if let Some(count) = self.refusals().count(request, now) {
            // The task goes on if the database is slow.
            let write = tokio::spawn(self.write_refusals(vec![((**request).clone(), count, now)]));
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

    fn write_refusals(
        &self,
        refusals: Vec<(RefusedRequest, u64, PrimitiveDateTime)>,
    ) -> impl Future<Output = ()> + use<> {
        let stamp = |at: PrimitiveDateTime| Stamp { at: at.truncate_to_second(), ..self.stamp() };
        let rows: Vec<_> =
            refusals.into_iter().map(|(request, count, at)| request.audit_event(count, &stamp(at))).collect();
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
        let times = [0, 1, 2].map(|minute| AT + Duration::minutes(minute));
        assert_eq!(times.map(|at| log.count(&"ben", at)), [Some(1), None, None]);
        assert_eq!(log.take_due(AT + Duration::minutes(59), ROW_INTERVAL), []);
        assert_eq!(log.take_due(AT + Duration::HOUR, ROW_INTERVAL), [("ben", 2, times[2])]);
        assert_eq!(log.take_due(AT + Duration::hours(2), ROW_INTERVAL), []);
        assert!(log.0.lock().unwrap().is_empty());
    }
}
