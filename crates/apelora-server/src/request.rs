//! Reads a request's body within limits, and parses its arguments.

use std::fmt;
use std::sync::Arc;

use apelora_store::NodeFilter;
use axum::body::Body;
use bytes::{Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use http::{Extensions, HeaderMap, HeaderValue, Method, StatusCode, Uri, request};
use http_body_util::BodyExt;
use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, Visitor};
use serde_json::{Map, Value};
use tokio::time::{Instant, timeout_at};

use crate::Microversion;
use crate::accept_header::Accept;
use crate::args::Args;
use crate::auth::Caller;
use crate::error::ApiError;
use crate::maintenance_version::{HEADER_1_1, Versions};
use crate::microversion::STANDARD_HEADER;

/// Maximum size of a body in bytes.
pub(crate) const BODY_MAX: usize = 1 << 20;
/// Maximum nesting depth of a JSON body.
const DEPTH_MAX: usize = 25;
/// Maximum number of bytes to read and discard from an oversized request body.
///
/// Draining is needed because some clients read the error response only after sending the whole body.
const DRAIN_MAX: usize = 8 << 20;

/// A request with its complete body.
#[derive(Debug, Clone)]
pub(crate) struct BufferedRequest {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    body: Bytes,
    /// Further conditions for `GET /v1/nodes`, which has no parameters for them. Only a page's internal request has any.
    pub(crate) node_filters: Vec<NodeFilter>,
}

/// A request with its caller and the negotiated version.
#[derive(Debug)]
pub(crate) struct AuthenticatedRequest {
    pub(crate) caller: Caller,
    pub(crate) request: BufferedRequest,
    pub(crate) accept: Accept,
    pub(crate) version: Microversion,
    /// The API microversions that the Apelora server supports.
    pub(crate) versions: Versions,
    /// The base URL that the client used, such as `http://host:port`.
    pub(crate) base: String,
}

impl AuthenticatedRequest {
    /// Builds an `http::Request` for the router, with an empty body and `self` in its extensions.
    pub(crate) fn into_http(self: Arc<Self>, extensions: Extensions) -> http::Request<Body> {
        let mut request = http::Request::new(Body::empty());
        *request.method_mut() = self.request.method.clone();
        *request.uri_mut() = self.request.uri.clone();
        *request.extensions_mut() = extensions;
        request.extensions_mut().insert(self);
        request
    }

    /// Builds an internal API request on behalf of the same caller, at the highest versions.
    ///
    /// # Errors
    /// Returns 400 if `path` is invalid.
    pub(crate) fn internal_request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Self, ApiError> {
        let uri = path.parse().map_err(|_| ApiError::bad_request("The address is not valid."))?;
        let json = (CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let mut headers = HeaderMap::from_iter(body.map(|_| json));
        headers.insert(STANDARD_HEADER, HeaderValue::from_static(HEADER_1_1));
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        Ok(Self {
            caller: self.caller.clone(),
            accept: Accept::from_headers(&headers),
            request: BufferedRequest { method, uri, headers, body, node_filters: Vec::new() },
            version: Microversion::MAX,
            versions: self.versions,
            base: self.base.clone(),
        })
    }
}

impl BufferedRequest {
    /// Copies the head of a request whose body is not read.
    pub(crate) fn without_body(parts: &request::Parts) -> Self {
        let request::Parts { method, uri, headers, .. } = parts;
        Self {
            method: method.clone(),
            uri: uri.clone(),
            headers: headers.clone(),
            body: Bytes::new(),
            node_filters: Vec::new(),
        }
    }

    /// Reads the whole body, which must arrive before `deadline`.
    ///
    /// # Errors
    /// Fails if the body is too large, is nested too deeply, arrives too slowly or breaks off.
    pub(crate) async fn read<B>(
        parts: request::Parts,
        mut body: B,
        deadline: Instant,
    ) -> Result<Self, ApiError>
    where
        B: hyper::body::Body<Data = Bytes> + Unpin,
    {
        let request::Parts { method, uri, headers, .. } = parts;
        let mut buffer = BytesMut::new();
        let mut received = 0_usize;
        let timed_out = |_| {
            let message = "The request body did not arrive in time.";
            ApiError::Body { status: StatusCode::REQUEST_TIMEOUT, message }
        };
        let unreadable = |_| {
            let message = "The request body could not be read.";
            ApiError::Body { status: StatusCode::BAD_REQUEST, message }
        };
        while let Some(frame) = timeout_at(deadline, body.frame()).await.map_err(timed_out)? {
            let Ok(data) = frame.map_err(unreadable)?.into_data() else { continue };
            received = received.saturating_add(data.len());
            if received > DRAIN_MAX {
                break;
            }
            if received <= BODY_MAX {
                buffer.extend_from_slice(&data);
            }
        }
        if received > BODY_MAX {
            let message = "Request body is too large. Please contact the service administrator.";
            return Err(ApiError::Body { status: StatusCode::PAYLOAD_TOO_LARGE, message });
        }
        let request = Self { method, uri, headers, body: buffer.freeze(), node_filters: Vec::new() };
        if request.content_type_is_json() && is_too_deep(&request.body) {
            let message = "Request body JSON is nested too deeply. Please contact the service administrator.";
            return Err(ApiError::Body { status: StatusCode::BAD_REQUEST, message });
        }
        Ok(request)
    }

    /// Returns the body as it was sent.
    pub(crate) fn body(&self) -> &Bytes {
        &self.body
    }

    /// Parses the query arguments.
    pub(crate) fn query(&self) -> Args {
        Args::parse(self.uri.query().unwrap_or_default())
    }

    /// Returns the merged arguments from the query string, form data and JSON body.
    ///
    /// As in Ironic, a JSON body that is not an object is ignored.
    ///
    /// # Errors
    /// Returns 400 if the JSON body is not valid Unicode, so that the client's data is not silently dropped.
    pub(crate) fn arguments(&self) -> Result<Args, ApiError> {
        let mut args = self.form_arguments();
        if !self.content_type_is_json() {
            return Ok(args);
        }
        let not_unicode = || ApiError::bad_request("The request body is not valid Unicode text");
        let text = std::str::from_utf8(&self.body).map_err(|_| not_unicode())?;
        match serde_json::from_str(text) {
            Ok(Value::Object(members)) => args.merge(members),
            Err(error) if error.to_string().contains("hex escape") => return Err(not_unicode()),
            Ok(_) | Err(_) => {}
        }
        Ok(args)
    }

    /// Returns the query and form arguments. A POST body without a content type is parsed as form data.
    pub(crate) fn form_arguments(&self) -> Args {
        let mut args = self.query();
        let content_type = self.content_type();
        let is_form = content_type.starts_with("application/x-www-form-urlencoded")
            || (content_type.is_empty() && self.method == Method::POST);
        if is_form && !self.body.is_empty() {
            args.merge_form(&String::from_utf8_lossy(&self.body));
        }
        args
    }

    /// Parses the body as JSON, whatever its content type. An empty body is an empty object.
    ///
    /// # Errors
    /// Returns 400 if the body is not valid JSON.
    pub(crate) fn json(&self) -> Result<Value, ApiError> {
        if self.body.is_empty() {
            return Ok(Value::Object(Map::new()));
        }
        serde_json::from_slice(&self.body)
            .map_err(|e| ApiError::bad_request(format!("The request body is not valid JSON: {e}")))
    }

    /// Parses the body as a JSON object without duplicate keys. An empty body counts as `{}`.
    ///
    /// Use this for dangerous requests, such as confirming that a member is off. Requiring `application/json`
    /// forces a CORS preflight for cross-site requests. Duplicate keys are rejected because parsers disagree
    /// on which value wins.
    ///
    /// # Errors
    /// Returns 415 for another content type, and 400 if the body is not such an object.
    pub(crate) fn strict_object(&self) -> Result<Map<String, Value>, ApiError> {
        if self.body.is_empty() {
            return Ok(Map::new());
        }
        if self.content_type().split(';').next().map(str::trim) != Some("application/json") {
            return Err(ApiError::resource(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "Send the request body as JSON, with the header Content-Type: application/json",
            ));
        }
        let parsed = serde_json::from_slice::<StrictObject>(&self.body);
        parsed
            .map(|object| object.0)
            .map_err(|e| ApiError::bad_request(format!("The request body must be a JSON object: {e}")))
    }

    fn content_type(&self) -> String {
        let value = self.headers.get(CONTENT_TYPE).map(|v| String::from_utf8_lossy(v.as_bytes()));
        value.map(|v| v.trim().to_ascii_lowercase()).unwrap_or_default()
    }

    fn content_type_is_json(&self) -> bool {
        self.content_type().contains("json")
    }
}

/// A JSON object without duplicate names.
struct StrictObject(Map<String, Value>);

impl<'de> Deserialize<'de> for StrictObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(StrictObjectVisitor)
    }
}

struct StrictObjectVisitor;

impl<'de> Visitor<'de> for StrictObjectVisitor {
    type Value = StrictObject;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<StrictObject, A::Error> {
        let mut object = Map::new();
        while let Some((name, value)) = members.next_entry::<String, Value>()? {
            if object.contains_key(&name) {
                return Err(A::Error::custom(format_args!("{name} is given twice")));
            }
            object.insert(name, value);
        }
        Ok(StrictObject(object))
    }
}

/// Whether brackets nest deeper than [`DEPTH_MAX`]. It only counts brackets and does not parse.
fn is_too_deep(body: &[u8]) -> bool {
    let (mut depth, mut in_string, mut escaped) = (0_usize, false, false);
    for byte in body {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'[' | b'{' => {
                depth += 1;
                if depth > DEPTH_MAX {
                    return true;
                }
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use http::header::HOST;
    use http_body_util::Full;

    use super::*;

    async fn request(
        method: &str,
        uri: &str,
        content_type: Option<&str>,
        body: &[u8],
    ) -> Result<BufferedRequest, ApiError> {
        let mut builder = http::Request::builder().method(method).uri(uri).header(HOST, "h:1");
        if let Some(content_type) = content_type {
            builder = builder.header(CONTENT_TYPE, content_type);
        }
        let (parts, ()) = builder.body(()).unwrap().into_parts();
        BufferedRequest::read(parts, Full::new(Bytes::copy_from_slice(body)), Instant::now()).await
    }

    #[tokio::test]
    async fn guards_of_bodies() {
        let nested = |depth: usize| [b"[".repeat(depth), b"]".repeat(depth)].concat();
        let json = Some("application/json");
        assert!(request("POST", "/", json, &nested(25)).await.is_ok());
        for (content_type, body, status) in [
            (json, nested(26), Some(400)),
            (None, nested(26), None),
            (None, vec![b' '; BODY_MAX + 1], Some(413)),
        ] {
            let status_of = |error: ApiError| error.status().as_u16();
            let outcome = request("POST", "/", content_type, &body).await.map_err(status_of);
            assert_eq!(outcome.err(), status);
        }
        assert!(!is_too_deep(br#"{"a": "[[[[[[[[[[[[[[[[[[[[[[[[[[[[\"[[[[[["}"#));
    }

    #[tokio::test]
    async fn where_arguments_come_from() {
        let names = |request: Result<BufferedRequest, ApiError>| {
            let args = request.unwrap().arguments().unwrap();
            (args.get("reason").cloned(), args.deny_unknown(&["reason"]).is_ok())
        };
        let json = Some("application/json");
        let text = |t: &str| Some(Value::from(t));
        let form = Some("application/x-www-form-urlencoded");
        assert_eq!(names(request("PUT", "/x?reason=q", None, b"").await), (text("q"), true));
        assert_eq!(names(request("PUT", "/x", json, br#"{"reason": "b"}"#).await), (text("b"), true));
        assert_eq!(names(request("PUT", "/x", form, b"reason=f").await), (text("f"), true));
        for body in ["[]", "\"str\"", "null", "{bad", ""] {
            assert_eq!(names(request("PUT", "/x", json, body.as_bytes()).await), (None, true), "{body}");
        }
        for content_type in [None, Some("text/plain")] {
            assert_eq!(names(request("PUT", "/x", content_type, br#"{"reason": "b"}"#).await), (None, true));
        }
        assert_eq!(names(request("POST", "/x", None, br#"{"reason": "b"}"#).await), (None, false));
        for body in [&br#"{"reason": "\ud800"}"#[..], b"{\"reason\": \"\xff\"}"] {
            assert!(request("PUT", "/x", json, body).await.unwrap().arguments().is_err());
        }
    }
}
