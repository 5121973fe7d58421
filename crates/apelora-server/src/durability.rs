//! Holds back the answer to a change until most hosts of the replicated database have it on disk.
//!
//! This host's agent asks the others. The layer lies below the pages, and covers every successful request with an
//! unsafe method. That includes a repeat which finds its change already made, because the first may be unconfirmed.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use apelora_api::ShortRefusal;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::error;

use crate::app::App;
use crate::error::ApiError;
use crate::request_pipeline::WRITE_TIMEOUT;
use crate::response::HandlerOutcome;

/// The age of a request above which a recovery could have replaced the database since its commit.
const AGE_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

const UNKNOWN: &str = "The database did not confirm the change. The outcome is unknown: the change was made, but too few \
                       hosts report it on disk, so a server failure could undo it. Any later change that succeeds confirms \
                       it. `apelora host list` shows whether the agents run";
const WARNING: &str = "The change is in effect, but too few database hosts have confirmed it, so a server failure could \
                       undo it. Check it again after any outage. `apelora host list` shows the hosts' agents.";

/// What happens to a successful response if its change is not confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Unconfirmed {
    /// It becomes a 503 without `Retry-After`.
    #[default]
    Fails,
    /// It gets a warning. This is for a change that stops fencing, which its user must know to be in effect.
    Warns,
    /// It does not wait, because the request changes nothing, or nothing that a user relies on.
    Passes,
}

/// The middleware.
pub(crate) async fn confirm(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    let socket = app.confirmation_socket.as_deref().filter(|_| !request.method().is_safe());
    let Some(socket) = socket else { return next.run(request).await };
    let began = Instant::now();
    let mut response = next.run(request).await;
    let success = match response.extensions_mut().get_mut() {
        Some(HandlerOutcome(Ok(success))) => success,
        Some(HandlerOutcome(Err(ApiError::Resource(refusal)))) if refusal.may_be_repeat => {
            return match timeout_at(began + WRITE_TIMEOUT, confirmation(socket)).await {
                Ok(()) => response,
                Err(_) => unconfirmed_finding(&refusal.text).into_response(),
            };
        }
        _ => return response,
    };
    let deadline = match success.unconfirmed {
        Unconfirmed::Fails => began + WRITE_TIMEOUT,
        // A conditional lock has waited for the leader's next pass.
        Unconfirmed::Warns => (Instant::now() + WRITE_TIMEOUT).min(began + AGE_MAX),
        Unconfirmed::Passes => return response,
    };
    if timeout_at(deadline, confirmation(socket)).await.is_ok() {
        return response;
    }
    error!("too few database hosts have confirmed a change");
    if success.unconfirmed == Unconfirmed::Fails {
        return unconfirmed(UNKNOWN, "the outcome is unknown: the change was made").into_response();
    }
    success.warning = Some(WARNING);
    response
}

/// Fails unless the stored holds are confirmed. Call it before reporting a `finding` that makes a change needless.
pub(crate) async fn confirm_existing(app: &App, finding: &str) -> Result<(), ApiError> {
    let Some(socket) = &app.confirmation_socket else { return Ok(()) };
    timeout(WRITE_TIMEOUT, confirmation(socket)).await.map_err(|_| unconfirmed_finding(finding))
}

/// The answer to a request that has changed nothing, because of a `finding` that may rest on an unconfirmed change.
fn unconfirmed_finding(finding: &str) -> ApiError {
    let text = format!(
        "{}. This request changed nothing, but the database did not confirm that state, so a server failure could undo \
         it. Repeat the request when most agents run, as `apelora host list` shows",
        finding.trim_end_matches('.')
    );
    unconfirmed(&text, "this request changed nothing, and rests on an earlier change")
}

/// Creates the 503. `outcome` begins its short form.
fn unconfirmed(text: &str, outcome: &str) -> ApiError {
    let short = ShortRefusal::new(format!(
        "{outcome}, but the database did not confirm that, so a server failure could undo it; repeat the command when \
         most agents run:"
    ));
    ApiError::resource(StatusCode::SERVICE_UNAVAILABLE, text).shortened(short.advising("apelora host list"))
}

/// Completes once the agent has sent a byte, which confirms every commit from before the connection.
async fn confirmation(socket: &Path) {
    let ask = async || -> io::Result<u8> { UnixStream::connect(socket).await?.read_u8().await };
    while ask().await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
}
