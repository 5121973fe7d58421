//! Serves the documentation at `/ui/docs/`. It is public, so that users who cannot log in can still read it.

use axum::Router;
use axum::extract::Path;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};

use super::ASSET_CACHE;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/ui/docs", get(async || serve("")))
        .route("/ui/docs/", get(async || serve("")))
        .route("/ui/docs/{*path}", get(async |Path(path): Path<String>| serve(&path)))
}

fn serve(path: &str) -> Response {
    let page = apelora_pages::document(path).map(|page| ("text/html; charset=utf-8", Bytes::from(page)));
    let file =
        || apelora_pages::document_file(path).map(|(kind, content)| (kind, Bytes::from_static(content)));
    match page.or_else(file) {
        Some((content_type, content)) => {
            let headers =
                [(CONTENT_TYPE, HeaderValue::from_static(content_type)), (CACHE_CONTROL, ASSET_CACHE)];
            (headers, content).into_response()
        }
        None => StatusCode::NOT_FOUND.into_response(),
    }
}
