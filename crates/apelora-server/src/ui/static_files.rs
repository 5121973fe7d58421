//! Serves the style sheet, script, icon and documentation of the web UI.
//!
//! These files are public, so that users who cannot log in can still read the documentation.

use std::sync::Arc;

use apelora_pages::{DOCUMENT_SEARCH_URL, Form, ICON, SCRIPT, STYLE, Viewer};
use axum::Router;
use axum::extract::{Path, State};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::request::Parts;
use tokio::time::timeout;

use super::viewer::{self, OPTIONAL_TIMEOUT};
use crate::cluster::SharedSnapshot;
use crate::request_pipeline::Api;

pub(super) fn routes(api: &Arc<Api>) -> Router {
    Router::new()
        .route("/ui/style.css", get(async || cacheable("text/css; charset=utf-8", STYLE)))
        .route("/ui/live.js", get(async || cacheable("text/javascript; charset=utf-8", SCRIPT)))
        .route("/ui/icon.svg", get(async || cacheable("image/svg+xml", ICON)))
        .route("/ui/docs", get(document))
        .route("/ui/docs/", get(document))
        .route(DOCUMENT_SEARCH_URL, get(search))
        .route("/ui/docs/{*path}", get(document))
        .with_state(Arc::clone(api))
}

async fn document(State(api): State<Arc<Api>>, path: Option<Path<String>>, parts: Parts) -> Response {
    let path = path.as_ref().map_or("", |path| path.as_str());
    if let Some((content_type, content)) = apelora_pages::document_file(path) {
        return cacheable(content_type, content);
    }
    match apelora_pages::document(&reader(&api, &parts).await, path) {
        Some(page) => Html(page).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn search(State(api): State<Arc<Api>>, parts: Parts) -> Html<String> {
    let arguments = Form::parse(parts.uri.query().unwrap_or_default().as_bytes());
    Html(apelora_pages::document_search(&reader(&api, &parts).await, &arguments))
}

/// Returns the reader of a document. One who is not logged in gets no navigation and no verdict.
async fn reader(api: &Api, parts: &Parts) -> Viewer {
    match timeout(OPTIONAL_TIMEOUT, api.authenticate(parts)).await {
        Ok(Ok(caller)) => {
            viewer::with_verdict(&api.app, &SharedSnapshot::default(), viewer::for_caller(&api.app, &caller))
                .await
        }
        _ => Viewer::new("", Vec::new(), api.app.now()),
    }
}

/// Creates a response that browsers may keep for a minute.
fn cacheable(content_type: &'static str, body: impl IntoResponse) -> Response {
    ([(CONTENT_TYPE, content_type), (CACHE_CONTROL, "max-age=60")], body).into_response()
}
