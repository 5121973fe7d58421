//! Forwards requests from the gateway to one upstream service, and removes headers that must not be
//! forwarded.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use apelora_http::{Cause, Forwarder, HttpError};
use axum::body::Body;
use bytes::Bytes;
use http::header::{CONNECTION, HeaderName, TE, TRAILER, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, Request, Response, Uri, Version};
use hyper::body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep};

/// Maximum time between two chunks of a response body.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A service behind the gateway.
#[derive(Debug)]
pub(super) struct Upstream {
    pub(super) forwarder: Forwarder<Body>,
    /// The path prefix of the service, without a trailing slash.
    pub(super) prefix: String,
    /// How long the service may take to answer.
    pub(super) response_timeout: Duration,
}

impl Upstream {
    /// Returns the address of the service, for the log.
    pub(super) fn url(&self) -> String {
        format!("{}{}", self.forwarder.peer().endpoint, self.prefix)
    }

    /// Sends a request to the service. The request and response bodies are streamed.
    pub(super) async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, HttpError> {
        remove_connection_headers(request.headers_mut());
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        // A path can be too long together with the prefix.
        *request.uri_mut() = Uri::try_from(format!("{}{path}", self.prefix))
            .map_err(|error| HttpError::NotSent(Cause::Request(error.to_string())))?;
        *request.version_mut() = Version::HTTP_11;
        let mut response = self.forwarder.send(request, Instant::now() + self.response_timeout).await?;
        remove_connection_headers(response.headers_mut());
        Ok(response.map(|body| Body::new(TimeoutBody { body, stall_timer: None })))
    }
}

/// A body that fails after [`STALL_TIMEOUT`] without data. The timeout is needed because a peer that loses power
/// never closes its connections.
struct TimeoutBody<B> {
    body: B,
    stall_timer: Option<Pin<Box<Sleep>>>,
}

impl<B> hyper::body::Body for TimeoutBody<B>
where
    B: hyper::body::Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.stall_timer = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        ready!(self.stall_timer.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT))).as_mut().poll(cx));
        Poll::Ready(Some(Err(io::Error::from(io::ErrorKind::TimedOut).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Hop-by-hop headers, which a proxy must not forward. Source: RFC 9110, section 7.6.1.
static HOP_BY_HOP: [HeaderName; 9] = [
    CONNECTION,
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    HeaderName::from_static("proxy-authorization"),
    // The gateway's own HTTP server has already handled `Expect`.
    HeaderName::from_static("expect"),
];

fn remove_connection_headers(headers: &mut HeaderMap) {
    let listed: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    for name in listed.iter().chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
}

/// Removes the identity headers that only authentication middleware may set, so clients cannot forge them.
///
/// Ironic trusts these headers if it runs without Keystone. Source: keystonemiddleware, `auth_token`.
pub(super) fn remove_identity_headers(headers: &mut HeaderMap) {
    let forged: Vec<HeaderName> = headers.keys().filter(|name| is_identity(name.as_str())).cloned().collect();
    for name in forged {
        headers.remove(name);
    }
}

fn is_identity(name: &str) -> bool {
    // Python's web servers treat `_` and `-` in header names alike.
    let name = name.replace('_', "-");
    let Some(name) = name.strip_prefix("x-") else { return name == "openstack-system-scope" };
    let name = name.strip_prefix("service-").unwrap_or(name);
    let is_subject = ["user", "project", "domain", "tenant"].iter().any(|subject| {
        name.strip_prefix(subject)
            .is_some_and(|rest| ["", "-id", "-name", "-domain", "-domain-id", "-domain-name"].contains(&rest))
    });
    is_subject || ["role", "roles", "identity-status", "is-admin-project", "catalog"].contains(&name)
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, Full};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_body_that_never_ends_fails() {
        let body = Full::new(Bytes::from_static(b"[")).with_trailers(std::future::pending());
        let mut watched = TimeoutBody { body, stall_timer: None };
        assert!(watched.frame().await.unwrap().is_ok());
        // Time spent waiting for a slow client does not count towards the timeout.
        sleep(STALL_TIMEOUT * 2).await;
        let started_at = Instant::now();
        assert!(watched.frame().await.unwrap().is_err());
        assert!(started_at.elapsed() >= STALL_TIMEOUT);
    }

    #[test]
    fn identities_and_credentials() {
        for forged in [
            "x-user-id",
            "x-user",
            "x_roles",
            "x-role",
            "x-project-domain-name",
            "x-service-roles",
            "x-service-catalog",
            "x-service-project-id",
            "x-identity-status",
            "x-is-admin-project",
            "openstack-system-scope",
            "x-tenant",
        ] {
            assert!(is_identity(forged), "{forged}");
        }
        for real in
            ["x-auth-token", "x-service-token", "authorization", "x-request-id", "x-users", "user-agent"]
        {
            assert!(!is_identity(real), "{real}");
        }
    }

    #[test]
    fn headers_of_one_connection_are_named_by_it() {
        let mut headers = HeaderMap::new();
        for (name, value) in
            [("connection", "close, X-Own"), ("x-own", "1"), ("te", "trailers"), ("x-other", "1")]
        {
            headers.insert(HeaderName::from_static(name), value.parse().unwrap());
        }
        remove_connection_headers(&mut headers);
        assert_eq!(headers.keys().collect::<Vec<_>>(), ["x-other"]);
    }
}
