//! Notifies open pages of changes, using server-sent events.
//!
//! An event carries no data. The page reacts by fetching itself again, with the usual access checks.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderName};
use http_body_util::channel::{Channel, Sender};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep};

use crate::app::App;
use crate::listener::ConnectionInfo;
use crate::request_pipeline::Api;

/// How often the database is polled for changes while any browser has the web UI open.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time that a page open in a browser goes without a refresh, even if nothing has changed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The delay between notifications to successive browser tabs. It spreads the load if many are open.
const NOTIFY_DELAY: Duration = Duration::from_millis(25);
/// The interval of keep-alive events. Without them, a browser would not notice a lost connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

const CHANGED: Bytes = Bytes::from_static(b"data: changed\n\n");
/// The keep-alive event. It has dummy data, because browsers ignore events without any.
const ALIVE: Bytes = Bytes::from_static(b"event: alive\ndata: -\n\n");

/// Broadcasts change notifications to all pages that are open in browsers.
#[derive(Debug)]
pub(crate) struct OpenPages {
    /// A counter that is incremented to notify the open pages.
    version: watch::Sender<u64>,
    throttle: Mutex<Interval>,
}

impl OpenPages {
    pub(crate) fn new() -> Arc<Self> {
        let mut throttle = interval(NOTIFY_DELAY);
        throttle.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Arc::new(Self { version: watch::Sender::new(0), throttle: Mutex::new(throttle) })
    }

    /// Polls the database for changes on behalf of all open pages. Never returns.
    pub(crate) async fn watch(&self, app: &App) {
        let mut last = None;
        let mut notified_at = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            if self.version.receiver_count() == 0 {
                continue;
            }
            // While the database is unavailable, this is `None`. That counts as a change, so the pages reload
            // and show the error.
            let state = match app.store().newest_change().await {
                Ok(change) => app.members_fingerprint().await.ok().map(|members| (change, members)),
                Err(_) => None,
            };
            if state != last || notified_at.elapsed() >= REFRESH_INTERVAL {
                last = state;
                notified_at = Instant::now();
                self.version.send_modify(|version| *version += 1);
            }
        }
    }

    /// Sends events to one page until `closing` completes, even if the page is still waiting for its turn.
    async fn serve_page(&self, events: Sender<Bytes, !>, closing: impl Future<Output = ()>) {
        tokio::select! {
            () = closing => {}
            () = self.send_events(events) => {}
        }
    }

    /// Sends events to one page for as long as it takes them.
    async fn send_events(&self, mut events: Sender<Bytes, !>) {
        let mut version = self.version.subscribe();
        // Send an event at once: something may have changed since the page was rendered.
        version.mark_changed();
        loop {
            let event = tokio::select! {
                _ = version.changed() => {
                    self.throttle.lock().await.tick().await;
                    version.mark_unchanged();
                    CHANGED
                }
                () = sleep(KEEP_ALIVE_INTERVAL) => ALIVE,
            };
            if events.send_data(event).await.is_err() {
                return;
            }
        }
    }
}

/// Handles `/ui/changes`, a stream with one server-sent event per change.
pub(super) async fn events(
    State((api, open_pages)): State<(Arc<Api>, Arc<OpenPages>)>,
    request: Request,
) -> Response {
    let (parts, _) = request.into_parts();
    if let Err(error) = api.authenticate(&parts).await {
        return error.status().into_response();
    }
    let Some(mut connection) = parts.extensions.get::<ConnectionInfo>().cloned() else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let (events, body) = Channel::new(1);
    tokio::spawn(async move { open_pages.serve_page(events, connection.wait_for_close()).await });
    let unbuffered = HeaderName::from_static("x-accel-buffering");
    ([(CONTENT_TYPE, "text/event-stream"), (unbuffered, "no")], Body::new(body)).into_response()
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pages_that_wait_for_their_turn_end_with_their_connections() {
        let (open_pages, closes_at) = (OpenPages::new(), Instant::now() + 4 * NOTIFY_DELAY);
        let mut streams = JoinSet::new();
        for _ in 0..400 {
            let open_pages = Arc::clone(&open_pages);
            streams.spawn(async move {
                let (events, _body) = Channel::new(1);
                open_pages.serve_page(events, tokio::time::sleep_until(closes_at)).await;
            });
        }
        streams.join_all().await;
        // The clock is simulated.
        assert_eq!(Instant::now(), closes_at);
    }
}
