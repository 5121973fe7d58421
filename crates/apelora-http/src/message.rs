//! Requests and answers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{DATE, HeaderName, HeaderValue, RETRY_AFTER};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

/// Identifies a connection within this process. Answers with the same id used the same connection.
///
/// The default value matches no connection. Tests use it for answers that they construct by hand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct ConnectionId(u64);

impl ConnectionId {
    pub(crate) fn next() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// The supported HTTP methods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Reads a resource.
    Get,
    /// Creates a resource or triggers an action.
    Post,
    /// Replaces a resource.
    Put,
    /// Modifies a resource.
    Patch,
    /// Deletes a resource.
    Delete,
}

/// A request.
///
/// The headers `Host` and `Content-Length` are set automatically. Nothing else is added.
#[derive(Clone)]
pub struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) body_limit: Option<usize>,
    pub(crate) repeatable: bool,
    pub(crate) is_complete: fn(&[u8]) -> bool,
}

impl Request {
    /// Creates a request. `path` is the path with the query, as sent on the request line.
    #[must_use]
    pub fn new(method: Method, path: &str) -> Self {
        Self {
            method,
            path: path.to_owned(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            body_limit: None,
            repeatable: method == Method::Get,
            is_complete: |_| false,
        }
    }

    /// Sets a header. If `value` is secret, call [`HeaderValue::set_sensitive`] on it first.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Sets the body. It is sent with a `Content-Length`.
    #[must_use]
    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Marks the request as safe to resend when it is unclear whether it arrived. GET requests are repeatable
    /// by default.
    #[must_use]
    pub fn repeatable(mut self) -> Self {
        self.repeatable = true;
        self
    }

    /// Accepts a body that ends without a length and without TLS `close_notify`, if it `is_complete`.
    ///
    /// Anybody on the path can cut such a body short (RFC 9112, section 9.8), so its content must show its
    /// end.
    #[must_use]
    pub fn complete_if(mut self, is_complete: fn(&[u8]) -> bool) -> Self {
        self.is_complete = is_complete;
        self
    }

    /// Sets the maximum size of the answer's body in bytes. The connection's limit still applies.
    #[must_use]
    pub fn response_limit(mut self, bytes: usize) -> Self {
        self.body_limit = Some(bytes);
        self
    }
}

/// Prints neither headers nor body, which may contain secrets that are not marked as sensitive.
impl std::fmt::Debug for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Request")
            .field("method", &self.method)
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl From<Method> for hyper::Method {
    fn from(method: Method) -> Self {
        match method {
            Method::Get => Self::GET,
            Method::Post => Self::POST,
            Method::Put => Self::PUT,
            Method::Patch => Self::PATCH,
            Method::Delete => Self::DELETE,
        }
    }
}

/// A complete answer.
pub struct Answer {
    /// The final HTTP status code, usually 200 to 599. Interim (1xx) answers are skipped.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body as received. It is never decompressed.
    pub body: Bytes,
    /// The connection that the answer came over.
    pub connection: ConnectionId,
}

impl Answer {
    /// The peer's time, from the `Date` header.
    #[must_use]
    pub fn date(&self) -> Option<OffsetDateTime> {
        OffsetDateTime::parse(self.headers.get(DATE)?.to_str().ok()?, &Rfc2822).ok()
    }

    /// The pause that `Retry-After` asks for, in seconds or as a date (RFC 9110, section 10.2.3).
    ///
    /// A date is compared with the answer's own `Date` if there is one, because a BMC's clock is often wrong.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        let text = self.headers.get(RETRY_AFTER)?.to_str().ok()?;
        if let Ok(seconds) = text.parse() {
            return Some(Duration::from_secs(seconds));
        }
        let until = OffsetDateTime::parse(text, &Rfc2822).ok()?;
        #[expect(clippy::disallowed_methods, reason = "the time only sets the length of a pause")]
        let now = self.date().unwrap_or_else(OffsetDateTime::now_utc);
        Some((until - now).try_into().unwrap_or_default())
    }
}

/// Prints neither headers nor body, because a peer may echo secrets from the request.
impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Answer")
            .field("status", &self.status)
            .field("bytes", &self.body.len())
            .finish_non_exhaustive()
    }
}
