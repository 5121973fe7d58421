//! Renders the responses of both APIs: body, headers and reason phrase.
//!
//! Source: tests/data/ironic/README.md sections 1.1 to 1.3.

use std::sync::{Arc, Mutex, PoisonError};

use apelora_api::{REFUSAL_HEADER, ShortRefusal, WARNING_HEADER};
use apelora_maintenance::json;
use axum::Extension;
use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use http::header::{
    ALLOW, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, LINK, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE,
};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use hyper::ext::ReasonPhrase;
use serde::Serialize;
use serde_json::json;
use tracing::error;

use crate::Microversion;
use crate::accept_header::{Accept, ErrorFormat};
use crate::durability::Unconfirmed;
use crate::error::{ApiError, GATE_HEADER, Refusal};
use crate::microversion::{LEGACY_HEADER, MAXIMUM_HEADER, MINIMUM_HEADER};

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const REALM: HeaderValue = HeaderValue::from_static("Basic realm=\"Baremetal API\"");
/// A placeholder body for errors in response to HEAD. It is never sent; it only makes `Content-Length` match
/// Ironic's.
const HEAD_ERROR_BODY: &[u8] = b"{\"error_message\": \"\"}";
/// In bytes. By default, nginx allows 4 KiB for all headers of a response.
const REFUSAL_HEADER_MAX: usize = 2_048;
const MALFORMED: &str =
    "The server could not comply with the request since it is either malformed or otherwise incorrect.";

/// The response that a handler returns in `Ok`. For failures, see [`ApiError`].
///
/// The status is usually 2xx, but the web UI also uses this type for redirects and error pages.
#[derive(Debug, Clone)]
pub(crate) struct Success {
    status: StatusCode,
    /// The response body, if any.
    body: Option<Bytes>,
    /// A body that is too large to keep in memory. It is sent in place of `body`, and taken by the first who asks.
    streamed: Option<Arc<Mutex<Option<Body>>>>,
    content_type: HeaderValue,
    location: Option<String>,
    /// The URL of the next page, sent in a `Link` header for formats such as CSV that cannot include it.
    next: Option<String>,
    /// Whether to omit the version headers and request ids, as for OPTIONS.
    omit_api_headers: bool,
    pub(crate) unconfirmed: Unconfirmed,
    /// A text for the user, sent in the header [`WARNING_HEADER`].
    pub(crate) warning: Option<&'static str>,
}

impl Success {
    /// Creates a 200 response with the JSON text `body`.
    pub(crate) fn json(body: impl Into<Bytes>) -> Self {
        Self::content(JSON, body)
    }

    /// Creates a 200 response with the given content type and body.
    pub(crate) fn content(content_type: HeaderValue, body: impl Into<Bytes>) -> Self {
        Self { body: Some(body.into()), content_type, ..Self::empty(StatusCode::OK) }
    }

    /// Creates a 200 response whose JSON text is written while the client reads it.
    pub(crate) fn streamed_json(body: Body) -> Self {
        Self { streamed: Some(Arc::new(Mutex::new(Some(body)))), ..Self::json("") }
    }

    fn take_streamed(&self) -> Option<Body> {
        self.streamed.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Reads a streamed body into memory, for [`Self::into_body`].
    pub(crate) async fn buffered(self) -> Result<Self, ApiError> {
        let Some(body) = self.take_streamed() else { return Ok(self) };
        let body = axum::body::to_bytes(body, usize::MAX).await.map_err(|_| ApiError::internal())?;
        Ok(Self { body: Some(body), ..self })
    }

    /// 200 with an HTML page.
    pub(crate) fn html(page: String) -> Self {
        Self::content(HeaderValue::from_static("text/html; charset=utf-8"), page)
    }

    /// Creates a 303 redirect to `location`.
    pub(crate) fn see_other(location: &str) -> Self {
        Self { location: Some(location.to_owned()), ..Self::empty(StatusCode::SEE_OTHER) }
    }

    /// Replaces the status.
    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Sets what happens if the request's change is not confirmed.
    pub(crate) fn if_unconfirmed(self, unconfirmed: Unconfirmed) -> Self {
        Self { unconfirmed, ..self }
    }

    /// Returns the body, or empty bytes if the response has none.
    pub(crate) fn into_body(self) -> Bytes {
        self.body.unwrap_or_default()
    }

    /// Adds a `Link` header with the next page. Source: RFC 8288.
    pub(crate) fn with_next_link(self, next: Option<String>) -> Self {
        Self { next, ..self }
    }

    /// Creates a 201 response with the JSON text `body`.
    pub(crate) fn created(location: String, body: impl Into<Bytes>) -> Self {
        Self { status: StatusCode::CREATED, location: Some(location), ..Self::json(body) }
    }

    /// 202 or 204 without a body.
    pub(crate) fn empty(status: StatusCode) -> Self {
        Self {
            status,
            body: None,
            streamed: None,
            content_type: JSON,
            location: None,
            next: None,
            omit_api_headers: false,
            unconfirmed: Unconfirmed::default(),
            warning: None,
        }
    }

    /// The response to OPTIONS.
    pub(crate) fn options() -> Self {
        Self { omit_api_headers: true, ..Self::empty(StatusCode::OK) }
    }
}

/// Writes a response body as JSON text.
///
/// # Errors
/// Returns 500 if the value cannot be written. Only the log has the details.
pub(crate) fn json_text(value: &impl Serialize) -> Result<String, ApiError> {
    json::to_string(value).map_err(|error| {
        error!(why = ?error, "a response could not be written as JSON");
        ApiError::internal()
    })
}

/// Writes the value of [`REFUSAL_HEADER`]. If that would be too long, it keeps only the facts that clients act on.
fn refusal_value(short: &ShortRefusal) -> Option<HeaderValue> {
    let value = |short: &ShortRefusal| {
        HeaderValue::try_from(json::to_string(short).ok().filter(|text| text.len() <= REFUSAL_HEADER_MAX)?)
            .ok()
    };
    value(short).or_else(|| value(&ShortRefusal { cause: None, command: None, ..short.clone() }))
}

/// A handler's result, carried in the response's `http::Extensions`.
///
/// [`ResponseContext::response`] renders it later, because the body and headers depend on the request.
#[derive(Debug, Clone)]
pub(crate) struct HandlerOutcome(pub(crate) Result<Success, ApiError>);

impl IntoResponse for HandlerOutcome {
    fn into_response(self) -> axum::response::Response {
        Extension(self).into_response()
    }
}

impl IntoResponse for Success {
    fn into_response(self) -> axum::response::Response {
        HandlerOutcome(Ok(self)).into_response()
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> axum::response::Response {
        HandlerOutcome(Err(self)).into_response()
    }
}

/// The properties of a request that its response depends on.
#[derive(Debug, Clone)]
pub(crate) struct ResponseContext {
    pub(crate) method: Method,
    /// Whether the path is `/`.
    pub(crate) at_root: bool,
    pub(crate) accept: Accept,
    /// The negotiated microversion; `None` if negotiation did not succeed.
    pub(crate) version: Option<Microversion>,
    /// The highest version that this service supports.
    pub(crate) max: Microversion,
    /// The request id, in the form `req-<uuid>`.
    pub(crate) request_id: String,
}

impl ResponseContext {
    /// Renders the outcome of a request.
    pub(crate) fn response(&self, outcome: &Result<Success, ApiError>) -> Response<Body> {
        match outcome {
            Ok(success) => self.success(success),
            Err(error) => self.error(error),
        }
    }

    fn success(&self, success: &Success) -> Response<Body> {
        let mut headers = HeaderMap::new();
        if success.body.is_none() {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        if success.omit_api_headers {
            return respond(success.status, headers, Body::empty());
        }
        self.add_version_headers(&mut headers, self.version);
        if let Some(location) = success.location.as_deref().and_then(|l| HeaderValue::from_str(l).ok()) {
            headers.insert(LOCATION, location);
        }
        let next = success.next.as_deref().map(|next| format!("<{next}>; rel=\"next\""));
        if let Some(next) = next.and_then(|next| HeaderValue::try_from(next).ok()) {
            headers.insert(LINK, next);
        }
        if let Some(warning) = success.warning {
            headers.insert(WARNING_HEADER, HeaderValue::from_static(warning));
        }
        let streamed = success.take_streamed();
        if let Some(body) = &success.body {
            if streamed.is_none() {
                headers.insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
            }
            headers.insert(CONTENT_TYPE, success.content_type.clone());
        }
        self.add_request_id(&mut headers);
        respond(
            success.status,
            headers,
            streamed.unwrap_or_else(|| success.body.clone().unwrap_or_default().into()),
        )
    }

    fn error_body(&self, error: &ApiError) -> String {
        let status = error.status();
        match error {
            ApiError::Resource(refusal) => resource_body(status, &refusal.text),
            ApiError::Reserved { uuid, host } => {
                let text = format!(
                    "Node {uuid} is locked by host {host}, please retry after the current operation is completed."
                );
                resource_body(status, &text)
            }
            ApiError::Router { description, .. } => self.router_body(status, description),
            ApiError::NotAcceptable => self.router_body(status, ""),
            ApiError::Version(bad) if self.at_root => resource_body(status, &bad.to_string()),
            ApiError::Version(bad) => self.router_body(status, &bad.to_string()),
            // Ironic writes only this format without spaces.
            ApiError::Authentication { message, .. } => {
                format!("{{\"error\":{{\"message\":{},\"code\":{}}}}}", to_json(message), status.as_u16())
            }
            ApiError::TokenRequired { .. } => {
                keystone_body(status, "The request you have made requires authentication.")
            }
            ApiError::KeystoneUnavailable { .. } => {
                keystone_body(status, "The Keystone service is temporarily unavailable.")
            }
            ApiError::Body { message, .. } => {
                to_json(&json!({"faultcode": "Client", "faultstring": message}))
            }
        }
    }

    fn error(&self, error: &ApiError) -> Response<Body> {
        let mut headers = HeaderMap::new();
        match error {
            ApiError::Resource(_) | ApiError::Reserved { .. } => {
                self.add_version_headers(&mut headers, self.version);
            }
            ApiError::Version(bad) if bad.includes_range() => self.add_version_headers(&mut headers, None),
            _ => {}
        }
        match error {
            ApiError::Resource(Refusal { retry_after: Some(retry_after), .. })
            | ApiError::KeystoneUnavailable { retry_after } => {
                headers.insert(RETRY_AFTER, HeaderValue::from(*retry_after));
            }
            ApiError::Resource(Refusal { is_by_gate: true, .. }) => {
                headers.insert(GATE_HEADER, HeaderValue::from_static("refused"));
            }
            ApiError::TokenRequired { uri } => {
                let challenge = HeaderValue::try_from(format!("Keystone uri=\"{uri}\""));
                headers.insert(WWW_AUTHENTICATE, challenge.unwrap_or(HeaderValue::from_static("Keystone")));
            }
            ApiError::Router { allow: Some(allow), .. } => {
                headers.insert(ALLOW, HeaderValue::from_static(allow));
            }
            ApiError::Authentication { status, .. } if *status == StatusCode::UNAUTHORIZED => {
                headers.insert(WWW_AUTHENTICATE, REALM);
            }
            ApiError::Body { status, .. } if *status == StatusCode::PAYLOAD_TOO_LARGE => {
                headers.insert(CONNECTION, HeaderValue::from_static("close"));
            }
            _ => {}
        }
        if let ApiError::Resource(Refusal { short: Some(short), .. }) = error
            && let Some(value) = refusal_value(short)
        {
            headers.insert(REFUSAL_HEADER, value);
        }
        let body = if self.method == Method::HEAD {
            Bytes::from_static(HEAD_ERROR_BODY)
        } else {
            Bytes::from(self.error_body(error))
        };
        headers.insert(CONTENT_TYPE, JSON);
        headers.insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
        self.add_request_id(&mut headers);
        respond(error.status(), headers, body.into())
    }

    /// Adds the supported version range, and the `negotiated` version if there is one.
    fn add_version_headers(&self, headers: &mut HeaderMap, negotiated: Option<Microversion>) {
        headers.insert(MINIMUM_HEADER, version_value(Microversion::MIN));
        headers.insert(MAXIMUM_HEADER, version_value(self.max));
        if let Some(version) = negotiated {
            headers.insert(LEGACY_HEADER, version_value(version));
        }
    }

    fn add_request_id(&self, headers: &mut HeaderMap) {
        if let Ok(id) = HeaderValue::from_str(&self.request_id) {
            headers.insert("x-openstack-request-id", id.clone());
            headers.insert("openstack-request-id", id);
        }
    }

    /// Renders a routing error. `error_message` contains an error page, as JSON, HTML or plain text depending
    /// on `Accept`.
    fn router_body(&self, status: StatusCode, description: &str) -> String {
        let title = reason_phrase(status);
        let code = status.as_u16();
        let page = match self.accept.error_format() {
            ErrorFormat::Json => to_json(&json!({"code": code, "title": title, "description": description})),
            ErrorFormat::Html => {
                let (before, after) = self.explanation(status, "\n");
                let body =
                    format!("{}<br /><br />\n{}{after}", escape_html(&before), escape_html(description));
                format!(
                    "<html>\n <head>\n  <title>{code} {title}</title>\n </head>\n <body>\n  <h1>{code} {title}</h1>\n  {body}\n </body>\n</html>"
                )
            }
            ErrorFormat::Plain => {
                let (before, after) = self.explanation(status, " ");
                format!("{code} {title}\n\n{before}\n\n {description}{}", after.replace('\n', " "))
            }
        };
        to_json(&json!({"error_message": page}))
    }

    /// Returns the texts to print before and after the description of a routing error.
    fn explanation(&self, status: StatusCode, line_break: &str) -> (String, &'static str) {
        match status {
            StatusCode::NOT_FOUND => ("The resource could not be found.".to_owned(), "\n\n"),
            StatusCode::METHOD_NOT_ALLOWED => {
                (format!("The method {} is not allowed for this resource. ", self.method), "")
            }
            StatusCode::NOT_ACCEPTABLE => (
                format!(
                    "The resource could not be generated that was acceptable to your browser{line_break}(content of type {}. ",
                    self.accept.text()
                ),
                "",
            ),
            _ => (MALFORMED.to_owned(), "\n\n"),
        }
    }
}

/// Returns the 405 error that Ironic sends for an unsupported method on `/v1`.
pub(crate) fn v1_method_not_allowed() -> ApiError {
    ApiError::resource(StatusCode::METHOD_NOT_ALLOWED, MALFORMED)
}

/// Renders an error in Ironic's format, where `error_message` is a string that itself contains JSON.
pub(crate) fn resource_body(status: StatusCode, faultstring: &str) -> String {
    let faultcode = if status.is_server_error() { "Server" } else { "Client" };
    let fault = to_json(&json!({"faultcode": faultcode, "faultstring": faultstring, "debuginfo": null}));
    to_json(&json!({"error_message": fault}))
}

/// Keystone's error format. Clients of all OpenStack services expect it for errors about tokens.
fn keystone_body(status: StatusCode, message: &str) -> String {
    to_json(&json!({"error": {"code": status.as_u16(), "title": reason_phrase(status), "message": message}}))
}

/// Serializes `value` as JSON. Errors are ignored, so use it only for types that always serialize.
fn to_json<T: Serialize + ?Sized>(value: &T) -> String {
    json::to_string(value).unwrap_or_default()
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\'', "&#x27;")
}

/// Returns the HTTP reason phrase that Ironic sends. For 413, it differs from the current IANA name.
fn reason_phrase(status: StatusCode) -> &'static str {
    match status {
        StatusCode::PAYLOAD_TOO_LARGE => "Request Entity Too Large",
        other => other.canonical_reason().unwrap_or("Error"),
    }
}

fn version_value(version: Microversion) -> HeaderValue {
    HeaderValue::try_from(version.to_string()).unwrap_or(HeaderValue::from_static("1.1"))
}

fn respond(status: StatusCode, headers: HeaderMap, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    if status == StatusCode::PAYLOAD_TOO_LARGE {
        response.extensions_mut().insert(ReasonPhrase::from_static(b"Request Entity Too Large"));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body_of(accept: &str, error: &ApiError) -> String {
        let mut headers = HeaderMap::new();
        headers.insert(http::header::ACCEPT, HeaderValue::from_str(accept).unwrap());
        let accept = Accept::from_headers(&headers);
        let context = ResponseContext {
            method: Method::GET,
            at_root: false,
            accept,
            version: None,
            max: Microversion::new(115),
            request_id: "req-x".to_owned(),
        };
        match error {
            ApiError::Router { status, description, .. } => context.router_body(*status, description),
            ApiError::Version(bad) => context.router_body(error.status(), &bad.to_string()),
            other => context.router_body(other.status(), ""),
        }
    }

    #[test]
    fn status_pages() {
        assert_eq!(
            body_of("text/html", &ApiError::route_not_found()),
            r#"{"error_message": "<html>\n <head>\n  <title>404 Not Found</title>\n </head>\n <body>\n  <h1>404 Not Found</h1>\n  The resource could not be found.<br /><br />\n\n\n\n </body>\n</html>"}"#
        );
        assert_eq!(
            body_of("text/plain", &ApiError::route_not_found()),
            r#"{"error_message": "404 Not Found\n\nThe resource could not be found.\n\n   "}"#
        );
        assert_eq!(
            body_of("text/plain", &ApiError::NotAcceptable),
            r#"{"error_message": "406 Not Acceptable\n\nThe resource could not be generated that was acceptable to your browser (content of type text/plain. \n\n "}"#
        );
        assert_eq!(
            body_of("*/*", &ApiError::route_not_found()),
            r#"{"error_message": "{\"code\": 404, \"title\": \"Not Found\", \"description\": \"\"}"}"#
        );
        let hostile =
            ApiError::Router { status: StatusCode::BAD_REQUEST, description: "<script>".into(), allow: None };
        assert!(body_of("text/html", &hostile).contains("&lt;script&gt;"));
    }

    #[test]
    fn texts_of_clients_are_escaped_twice() {
        assert_eq!(
            resource_body(StatusCode::NOT_FOUND, "Node \"\u{e9}\u{0}\" could not be found."),
            r#"{"error_message": "{\"faultcode\": \"Client\", \"faultstring\": \"Node \\\"\\u00e9\\u0000\\\" could not be found.\", \"debuginfo\": null}"}"#
        );
    }
}
