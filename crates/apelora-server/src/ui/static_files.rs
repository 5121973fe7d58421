//! Serves the style sheet, script, icon and documentation of the web UI.
//!
//! These files are public, so that users who cannot log in can still read the documentation.

use apelora_pages::{ICON, SCRIPT, STYLE};
use axum::Router;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};

pub(super) fn routes() -> Router {
    Router::new()
        .route("/ui/style.css", get(async || cacheable("text/css; charset=utf-8", STYLE)))
        .route("/ui/live.js", get(async || cacheable("text/javascript; charset=utf-8", SCRIPT)))
        .route("/ui/icon.svg", get(async || cacheable("image/svg+xml", ICON)))
        .route("/ui/docs", get(async || document("")))
        .route("/ui/docs/", get(async || document("")))
        .route("/ui/docs/{*path}", get(async |Path(path): Path<String>| document(&path)))
}

fn document(path: &str) -> Response {
    if let Some(page) = apelora_pages::document(path) {
        cacheable("text/html; charset=utf-8", page)
    } else if let Some((content_type, content)) = apelora_pages::document_file(path) {
        cacheable(content_type, content)
    } else {
        StatusCode::NOT_FOUND.into_response()
    }
}

/// Creates a response that browsers may keep for a minute.
fn cacheable(content_type: &'static str, body: impl IntoResponse) -> Response {
    ([(CONTENT_TYPE, content_type), (CACHE_CONTROL, "max-age=60")], body).into_response()
}
