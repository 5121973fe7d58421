//! The web UI below `/ui/`.
//!
//! A page calls the API as the requesting user and renders the responses. It therefore shows exactly what the
//! API would show that user. Forms call the API too.

mod changes;
mod documents;
mod live;
mod login;
mod pages;
mod protection;

use std::sync::Arc;

use apelora_pages::{ICON, SCRIPT, STYLE};
use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::get;
use http::HeaderValue;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};

use crate::api::{self, Api};
pub(crate) use live::OpenPages;

/// The path of the start page.
pub(crate) const START: &str = "/ui/";

/// How long browsers may keep the style sheet, the script and the icon.
const ASSET_CACHE: HeaderValue = HeaderValue::from_static("max-age=60");

/// Returns the routes of the web UI.
///
/// The pages fetch their data from `apis`, which is the API router without its authentication layer.
/// `document` is the OpenAPI document.
pub(crate) fn routes(api: &Arc<Api>, apis: Router, document: &[u8]) -> Router {
    let pages = pages::routes(api, apis, document).layer(from_fn_with_state(Arc::clone(api), api::serve));
    let asset = |content_type: &'static str, text: &'static str| {
        let headers = [(CONTENT_TYPE, HeaderValue::from_static(content_type)), (CACHE_CONTROL, ASSET_CACHE)];
        get(move || async move { (headers, text) })
    };
    Router::new()
        .route("/ui/style.css", asset("text/css; charset=utf-8", STYLE))
        .route("/ui/live.js", asset("text/javascript; charset=utf-8", SCRIPT))
        .route("/ui/icon.svg", asset("image/svg+xml", ICON))
        .route("/ui/changes", get(live::events).with_state(Arc::clone(api)))
        .merge(login::routes(api))
        .merge(documents::routes())
        .merge(pages)
        .layer(from_fn_with_state(Arc::clone(api), protection::protect))
}

/// Adds the layer that redirects browsers from `/` to the web UI.
pub(crate) fn redirect_browsers(router: Router) -> Router {
    router.layer(from_fn(protection::redirect_browsers))
}
