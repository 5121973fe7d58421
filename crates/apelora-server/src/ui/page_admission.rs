//! Limits how many pages are rendered at the same time, so that open pages cannot take all slots of the API.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use http::header::RETRY_AFTER;

use crate::admission::{self, Admission};
use crate::request_pipeline::Api;

/// Middleware that lets a request for a page wait in a queue of its own. Forms count as requests of the API.
pub(super) async fn admit(
    State((api, pages)): State<(Arc<Api>, Arc<Admission>)>,
    request: Request,
    next: Next,
) -> Response {
    if !request.method().is_safe() {
        return next.run(request).await;
    }
    match pages.acquire().await {
        Ok(_slot) => next.run(request).await,
        Err(reason) => {
            api.metrics.rejections.inc(reason.into());
            (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, admission::RETRY_AFTER)]).into_response()
        }
    }
}
