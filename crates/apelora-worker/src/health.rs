//! The worker's HTTP endpoints: `/metrics`, `/healthz` and `/readyz`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::{BootTime, Epoch};
use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use crate::leadership::WorkerContext;
use crate::metrics;
use crate::shared_state::lock;

/// Maximum size of a request's headers, in bytes.
const MAX_HEADER_BYTES: usize = 16 << 10;
/// Time limit for receiving the headers of a request.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a connection. Each connection serves one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of open connections.
const MAX_CONNECTIONS: usize = 64;
/// Pause after a connection could not be accepted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a non-leading worker still reports itself ready after the database last answered.
const MAX_DATABASE_SILENCE: Duration = Duration::from_secs(30);

/// Tracks whether the worker is leading, following or not ready, for `/readyz`.
#[derive(Debug, Default)]
pub(crate) struct Health(Mutex<WorkerRole>);

#[derive(Debug, Default)]
enum WorkerRole {
    /// The first attempt to become leader has not ended yet.
    #[default]
    Starting,
    Leading(Epoch),
    /// Another worker is the leader. Contains the time at which the database last answered this worker.
    Following(BootTime),
    /// The worker cannot lead at the moment. The value is the reason.
    NotReady(String),
}

impl Health {
    /// Sets the role to leader.
    pub(crate) fn set_leading(&self, epoch: Epoch) {
        *lock(&self.0) = WorkerRole::Leading(epoch);
    }

    /// Sets the role to follower, and records that the database answered at `now`.
    pub(crate) fn set_following(&self, now: BootTime) {
        *lock(&self.0) = WorkerRole::Following(now);
    }

    /// Marks the worker as unable to lead. `/readyz` then fails with `problem`.
    pub(crate) fn set_not_ready(&self, problem: String) {
        *lock(&self.0) = WorkerRole::NotReady(problem);
    }

    /// Returns whether the worker is leading or following, or why it is not ready.
    pub(crate) fn readiness(&self, now: BootTime) -> Result<String, String> {
        match &*lock(&self.0) {
            WorkerRole::Leading(epoch) => Ok(format!("leading, epoch {}", epoch.0)),
            WorkerRole::NotReady(problem) => Err(problem.clone()),
            WorkerRole::Starting => Err("the database has not answered yet".into()),
            WorkerRole::Following(at) if now.since(*at) > MAX_DATABASE_SILENCE => {
                Err(format!("the database has not answered for {} s", now.since(*at).as_secs()))
            }
            WorkerRole::Following(_) => Ok("following".into()),
        }
    }
}

fn router(context: Arc<WorkerContext>) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics_page))
        .with_state(context)
}

async fn readyz(State(context): State<Arc<WorkerContext>>) -> Response {
    match context.health.readiness(context.clock.boot()) {
        Ok(role) => format!("{role}\n").into_response(),
        Err(problem) => (axum::http::StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")).into_response(),
    }
}

async fn metrics_page(State(context): State<Arc<WorkerContext>>) -> Response {
    ([(axum::http::header::CONTENT_TYPE, metrics::CONTENT_TYPE)], context.metrics.text()).into_response()
}

/// Serves requests until the future is cancelled.
pub(crate) async fn serve(listener: TcpListener, context: Arc<WorkerContext>) {
    let router = router(context);
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        let accepted = async {
            let slot = Arc::clone(&slots).acquire_owned().await.ok();
            (slot, listener.accept().await)
        };
        tokio::select! {
            (slot, accepted) = accepted => match accepted {
                Ok((stream, _)) => {
                    let router = router.clone();
                    connections.spawn(async move {
                        let _slot = slot;
                        if timeout(CONNECTION_TIMEOUT, serve_connection(stream, router)).await.is_err() {
                            debug!("a connection took too long and was closed");
                        }
                    });
                }
                Err(error) => {
                    warn!(%error, "a connection could not be accepted");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve_connection(stream: TcpStream, router: Router) {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADERS_TIMEOUT)
        .max_buf_size(MAX_HEADER_BYTES)
        .keep_alive(false)
        .half_close(true);
    let served = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    if let Err(error) = served.await {
        debug!(error, "a connection ended early");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> BootTime {
        BootTime::new(Duration::from_secs(secs))
    }

    #[test]
    fn readiness_says_why_not() {
        let health = Health::default();
        assert_eq!(health.readiness(at(1)), Err("the database has not answered yet".into()));
        health.set_following(at(1));
        assert_eq!(health.readiness(at(31)), Ok("following".into()));
        assert_eq!(health.readiness(at(40)), Err("the database has not answered for 39 s".into()));
        health.set_not_ready("no route".into());
        assert_eq!(health.readiness(at(2)), Err("no route".into()));
        health.set_leading(Epoch(7));
        assert_eq!(health.readiness(at(99)), Ok("leading, epoch 7".into()));
    }
}
