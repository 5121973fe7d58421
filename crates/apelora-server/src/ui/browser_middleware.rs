//! Adds security headers to the web UI. Also renders HTML for errors that occur before a page handler runs.

use std::sync::Arc;

use apelora_pages::{Form, Viewer};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Redirect, Response};
use http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
    HeaderName, REFERRER_POLICY, REFRESH, VARY, X_CONTENT_TYPE_OPTIONS,
};
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, StatusCode};

use super::login;
use super::pages::{START_PAGE, error_advice, title};
use crate::accept_header::Accept;
use crate::auth::has_own_origin;
use crate::request_pipeline::Api;

/// Headers of every response below `/ui/`.
const HEADERS: [(HeaderName, HeaderValue); 3] = [
    (
        CONTENT_SECURITY_POLICY,
        HeaderValue::from_static(
            "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
             form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
        ),
    ),
    (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (REFERRER_POLICY, HeaderValue::from_static("same-origin")),
];

/// Middleware around all pages: adds the security headers, and shows errors as pages.
pub(super) async fn protect(State(api): State<Arc<Api>>, mut request: Request, next: Next) -> Response {
    let requested = RequestedPage::from_request(&request);
    if api.authenticator.keystone().is_some() {
        login::add_token(request.headers_mut());
    }
    let mut response = if comes_from_own_page(&request) {
        next.run(request).await
    } else {
        let text = "The form was sent by a web page of another site, or by a program.";
        message(&api, StatusCode::FORBIDDEN, "Nothing was changed.", text)
    };
    if is_error_without_page(&response) {
        response = replace_error(&api, response, &requested);
    }
    if response.status() == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    if requested.address.starts_with("/ui/export/") && response.status().is_success() {
        response.headers_mut().insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    response.headers_mut().extend(HEADERS);
    response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Whether the request passes the CSRF check: it is read-only or comes from the web UI.
///
/// The check uses `Sec-Fetch-Site`. Browsers omit that header over plain HTTP, so `Origin` is the fallback.
fn comes_from_own_page(request: &Request) -> bool {
    let headers = request.headers();
    request.method().is_safe()
        || match headers.get("sec-fetch-site") {
            Some(site) => site == "same-origin",
            None => has_own_origin(headers),
        }
}

/// Whether the request failed before it reached a page handler, for example for lack of a login.
fn is_error_without_page(response: &Response) -> bool {
    let content_type = response.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let status = response.status();
    (status.is_client_error() || status.is_server_error())
        && !content_type.is_some_and(|content_type| content_type.starts_with(b"text/html"))
}

/// The page that the browser requested.
struct RequestedPage {
    address: String,
    is_form: bool,
    /// Whether the user followed a link on another site. Browsers then omit the session cookie.
    is_cross_origin: bool,
}

impl RequestedPage {
    fn from_request(request: &Request) -> Self {
        let site = request.headers().get("sec-fetch-site");
        Self {
            address: request.uri().path_and_query().map_or(START_PAGE, PathAndQuery::as_str).to_owned(),
            is_form: !request.method().is_safe(),
            is_cross_origin: site.is_some_and(|site| site == "cross-site" || site == "same-site"),
        }
    }
}

/// Replaces the body of an error response with an HTML page.
///
/// The headers are kept, so that `WWW-Authenticate` still triggers the browser's password prompt.
fn replace_error(api: &Api, response: Response, requested: &RequestedPage) -> Response {
    let (mut parts, _) = response.into_parts();
    let page = if parts.status == StatusCode::UNAUTHORIZED && api.authenticator.keystone().is_some() {
        if requested.is_cross_origin {
            // Reload at once. The reload is same-site, so the browser sends the session cookie if it has one.
            parts.headers.insert(REFRESH, HeaderValue::from_static("0"));
        }
        let problem =
            if requested.is_form { "You are no longer logged in. Nothing was changed." } else { "" };
        login::page(api, parts.status, problem, &requested.address, &Form::default())
    } else {
        message(api, parts.status, title(parts.status), error_advice(parts.status))
    };
    parts.headers.remove(CONTENT_LENGTH);
    parts.headers.extend(page.headers().clone());
    Response::from_parts(parts, page.into_body())
}

fn message(api: &Api, status: StatusCode, title: &str, text: &str) -> Response {
    let viewer = Viewer::new("", Vec::new(), api.app.now());
    let page = apelora_pages::message(&viewer, title, text);
    (status, Html(page)).into_response()
}

/// Middleware that redirects browsers from `/` to the web UI. API clients still get the JSON root document.
pub(crate) async fn redirect_browsers(request: Request, next: Next) -> Response {
    let accept = Accept::from_headers(request.headers());
    let wants_html = accept.weight("text", "html") > accept.weight("application", "json");
    if request.uri().path() == "/" && request.method() == Method::GET && wants_html {
        return ([(VARY, "accept")], Redirect::to(START_PAGE)).into_response();
    }
    next.run(request).await
}
