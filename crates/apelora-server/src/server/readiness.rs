//! `/readyz`, and the task that notices a database which has become read-only.

use std::sync::Arc;
use std::time::Duration;

use apelora_store::{Engine, Store, StoreError};
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::RETRY_AFTER;
use tracing::error;

use crate::request_pipeline::Api;

/// Database timeout for `/readyz` and `/metrics`.
pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two rounds of [`follow_primary`].
const FOLLOW_INTERVAL: Duration = Duration::from_secs(5);

/// Handles `/readyz`, which reports whether the service can answer and store changes now.
pub(crate) async fn ready(State(api): State<Arc<Api>>) -> Response {
    let check = async {
        // This page needs no authentication, so it is limited to one query at a time.
        let _guard = api.probe_lock.lock().await;
        api.app.store().check_writes().await
    };
    let outage = match tokio::time::timeout(READY_TIMEOUT, check).await {
        Ok(Ok(())) => return (StatusCode::OK, "ok\n").into_response(),
        Ok(Err(StoreError::Unavailable(cause))) => cause.outage(),
        Ok(Err(failure)) => {
            error!(?failure, "the database refused a test write");
            return not_ready("the database takes no writes: the service's log has the cause");
        }
        Err(_) => None,
    };
    match outage {
        Some(outage) => not_ready(&format!("the database takes no writes: {outage}")),
        None => not_ready("the database does not answer"),
    }
}

fn not_ready(problem: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "2")], format!("{problem}\n")).into_response()
}

/// Leaves a database server that has become read-only, even if no client makes a change. Runs forever.
pub(crate) async fn follow_primary(store: &Store) {
    loop {
        store.leave_if_read_only().await;
        // A file has no failover. The one round was for the warning.
        if store.engine() == Engine::Sqlite {
            return std::future::pending().await;
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
}
