//! A single HTTP/1.1 client connection.

use std::future::{Future, poll_fn};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONTENT_LENGTH, HOST, HeaderValue, TRANSFER_ENCODING};
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

use crate::byte_meter::{Meter, Metered};
use crate::trust::client_config;
use crate::{
    Answer, BoxIo, Cause, ClientIdentity, ConnectionId, Dial, Dialed, Endpoint, HttpError, Part, Request,
    TimeoutPhase, TlsRefusal, Trust,
};

/// The smallest value that the HTTP parser accepts as the size limit for response headers, in bytes.
const MIN_HEAD_LIMIT: usize = 8 * 1024;

/// Timeout and size limits of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Maximum time to connect: reading the trust file, name resolution, TCP and TLS.
    ///
    /// An earlier deadline from the caller takes precedence.
    pub connect: Duration,
    /// Maximum size of an answer's status line and headers, in bytes. The minimum is 8 KiB.
    pub head: usize,
    /// Maximum size of an answer's body in bytes.
    pub body: usize,
}

/// A connection to a peer.
///
/// It makes progress only while one of its methods runs. It spawns no task, never reconnects, and closes its
/// socket when it is dropped.
pub struct Connection {
    id: ConnectionId,
    sender: http1::SendRequest<Full<Bytes>>,
    driver: ConnectionTask,
    /// The TLS alert with which the peer ended the connection between two requests.
    closing_alert: Option<TlsRefusal>,
    /// Whether a request was cancelled or failed halfway. If so, a later request could receive the wrong
    /// response.
    abandoned: bool,
    host: HeaderValue,
    meter: Arc<Meter>,
    limits: ConnectionLimits,
    peer: Option<SocketAddr>,
    leaf: Option<Vec<u8>>,
}

/// A peer and the settings for connections to it.
#[derive(Clone)]
pub struct Peer {
    /// Opens the underlying byte streams.
    pub dial: Arc<dyn Dial>,
    /// The peer's address.
    pub endpoint: Endpoint,
    /// The trusted certificates.
    pub trust: Trust,
    /// The client certificate, for a peer that asks for one.
    pub identity: Option<Arc<ClientIdentity>>,
    /// The limits of each connection.
    pub limits: ConnectionLimits,
}

impl Peer {
    /// Opens a connection without sending a request.
    ///
    /// It reads the trusted certificates, connects, and completes the TLS handshake, all by `deadline` and
    /// within `limits.connect`. Unix sockets and plain HTTP have no TLS and ignore `trust`.
    ///
    /// The client certificate is sent only if the peer asks for it, and only after the peer's own certificate
    /// was accepted. With TLS 1.3, the peer checks the client certificate too late for this call to see a
    /// rejection. The first request then fails with [`Cause::Tls`].
    ///
    /// # Errors
    /// Returns [`HttpError::Tls`] if TLS verification fails, [`HttpError::NotSent`] if the peer cannot be
    /// reached, and [`HttpError::Deadline`] on timeout.
    pub fn connect(&self, deadline: Instant) -> BoxFuture<'_, Result<Connection, HttpError>> {
        self.connect_slow(deadline.min(Instant::now() + self.limits.connect))
    }

    /// Like [`connect`](Self::connect), but the TLS handshake may last until `deadline`.
    pub(crate) fn connect_slow(&self, deadline: Instant) -> BoxFuture<'_, Result<Connection, HttpError>> {
        Box::pin(async move {
            let stream = self.open(deadline.min(Instant::now() + self.limits.connect), deadline).await?;
            Connection::handshake(stream, &self.endpoint, &self.limits).await
        })
    }

    /// Opens a stream by `deadline`. For an HTTPS endpoint, completes the TLS handshake by `tls_deadline`.
    pub(crate) async fn open(
        &self,
        deadline: Instant,
        tls_deadline: Instant,
    ) -> Result<OpenStream, HttpError> {
        let Self { dial, endpoint, trust, identity, .. } = self;
        let timed_out = |during| move |_| HttpError::Deadline { during, sent: false, status: None };
        let Endpoint::Https(https) = endpoint else {
            let dialed = timeout_at(deadline, dial.dial(endpoint, deadline))
                .await
                .map_err(timed_out(TimeoutPhase::Connecting))?;
            let Dialed { io, peer } = dialed.map_err(HttpError::NotSent)?;
            return Ok(OpenStream { io, peer, leaf: None });
        };

        let (trust, identity) = (trust.clone(), identity.clone());
        let load_config = tokio::task::spawn_blocking(move || client_config(&trust, identity.as_deref()));
        let config = timeout_at(deadline, load_config)
            .await
            .map_err(timed_out(TimeoutPhase::Trust))?
            .map_err(|error| HttpError::Tls(TlsRefusal::Unusable(error.to_string())))?
            .map_err(HttpError::Tls)?;
        let Some(name) = https.server_name() else {
            return Err(HttpError::invalid_request(format!("{endpoint} names no server")));
        };
        let dialed = timeout_at(deadline, dial.dial(endpoint, deadline))
            .await
            .map_err(timed_out(TimeoutPhase::Connecting))?;
        let Dialed { io, peer } = dialed.map_err(HttpError::NotSent)?;
        let tls = timeout_at(tls_deadline, TlsConnector::from(config).connect(name, io))
            .await
            .map_err(timed_out(TimeoutPhase::Handshake))?
            .map_err(|error| handshake_error(&error))?;
        let leaf =
            tls.get_ref().1.peer_certificates().and_then(|chain| chain.first()).map(|leaf| leaf.to_vec());
        Ok(OpenStream { io: Box::new(tls), peer, leaf })
    }
}

/// An open stream to a peer. The TLS handshake, if any, is complete.
pub(crate) struct OpenStream {
    pub(crate) io: BoxIo,
    peer: Option<SocketAddr>,
    /// The peer's own certificate in DER form.
    leaf: Option<Vec<u8>>,
}

fn not_ready_in_time() -> HttpError {
    HttpError::Deadline { during: TimeoutPhase::Ready, sent: false, status: None }
}

fn handshake_error(error: &std::io::Error) -> HttpError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(refusal) => HttpError::Tls(TlsRefusal::from_rustls(refusal)),
        None => HttpError::NotSent(Cause::Io(error.kind())),
    }
}

impl Connection {
    async fn handshake(
        stream: OpenStream,
        endpoint: &Endpoint,
        limits: &ConnectionLimits,
    ) -> Result<Self, HttpError> {
        let OpenStream { io, peer, leaf } = stream;
        let limits = ConnectionLimits { head: limits.head.max(MIN_HEAD_LIMIT), ..*limits };
        let host = HeaderValue::from_str(&endpoint.host_header()).map_err(HttpError::invalid_request)?;
        let meter = Arc::new(Meter::default());
        let (sender, driver) = http1::Builder::new()
            .max_buf_size(limits.head)
            // Some BMCs continue a header on a line that begins with a space (RFC 9112, section 5.2).
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake::<_, Full<Bytes>>(TokioIo::new(Metered { inner: io, meter: Arc::clone(&meter) }))
            .await
            .map_err(HttpError::invalid_request)?;
        Ok(Self {
            id: ConnectionId::next(),
            sender,
            driver: ConnectionTask { future: Box::pin(driver), ended: false },
            closing_alert: None,
            abandoned: false,
            host,
            meter,
            limits,
            peer,
            leaf,
        })
    }

    /// The id of this connection.
    #[must_use]
    pub fn id(&self) -> ConnectionId {
        self.id
    }

    /// The peer's address.
    #[must_use]
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        self.peer
    }

    /// The peer's own certificate in DER form.
    #[must_use]
    pub fn certificate(&self) -> Option<&[u8]> {
        self.leaf.as_deref()
    }

    /// The number of plaintext bytes received, including HTTP headers and framing.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.meter.received()
    }

    /// Waits until a request can be sent. Returns `false` if the connection is unusable or `deadline` passes.
    ///
    /// Pending socket events are processed first, to detect a peer that has already closed the connection.
    pub async fn ready(&mut self, deadline: Instant) -> bool {
        if self.abandoned {
            return false;
        }
        // Lets the runtime process pending socket events.
        tokio::task::yield_now().await;
        let Self { sender, driver, closing_alert, .. } = self;
        let ready = poll_fn(|cx| {
            if let Some(Err(error)) = driver.poll_end(cx)
                && let Cause::Tls(refusal) = classify_error(&error)
            {
                *closing_alert = Some(refusal);
            }
            match sender.poll_ready(cx) {
                Poll::Ready(ready) => Poll::Ready(ready.is_ok() && !driver.ended),
                Poll::Pending if driver.ended => Poll::Ready(false),
                Poll::Pending => Poll::Pending,
            }
        });
        timeout_at(deadline, ready).await.unwrap_or(false)
    }

    /// Sends a request when the connection is ready, and reads the whole answer.
    ///
    /// Redirects are returned like other answers. If this future is dropped, or fails after the request was
    /// sent, the connection cannot be used again.
    ///
    /// # Errors
    /// Fails if it cannot send the request or read the answer. [`HttpError::may_have_been_sent`] says whether
    /// the peer may have received the request.
    pub fn send(&mut self, request: Request, deadline: Instant) -> BoxFuture<'_, Result<Answer, HttpError>> {
        Box::pin(async move {
            if self.abandoned {
                return Err(HttpError::NotSent(Cause::Abandoned));
            }
            if !self.ready(deadline).await {
                return Err(match self.closing_alert.clone() {
                    Some(refusal) => HttpError::NotSent(Cause::Tls(refusal)),
                    None if Instant::now() >= deadline => not_ready_in_time(),
                    None => HttpError::NotSent(Cause::Closed),
                });
            }
            self.send_now(request, deadline).await
        })
    }

    /// Like [`send`](Self::send), but starts writing as soon as the future is polled.
    ///
    /// Call [`ready`](Self::ready) first. Use this method when a request must follow a time-critical check
    /// without delay.
    ///
    /// # Errors
    /// Fails in the same cases as [`send`](Self::send). Also returns [`HttpError::NotSent`] if the connection
    /// is not ready.
    pub fn send_now(
        &mut self,
        request: Request,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Answer, HttpError>> {
        Box::pin(async move {
            if self.abandoned {
                return Err(HttpError::NotSent(Cause::Abandoned));
            }
            if Instant::now() >= deadline {
                return Err(not_ready_in_time());
            }
            let body_limit = request.body_limit.map_or(self.limits.body, |limit| limit.min(self.limits.body));
            let is_complete = request.is_complete;
            let request = self.to_hyper_request(request)?;
            self.meter.set_budget(self.limits.head.saturating_add(body_limit));
            self.abandoned = true;
            let answer = self.exchange(request, body_limit, is_complete, deadline).await;
            self.abandoned = !matches!(answer, Ok(_) | Err(HttpError::NotSent(_)));
            answer
        })
    }

    /// Closes the connection gracefully, waiting for the peer until `deadline` at the latest.
    pub fn close(self, deadline: Instant) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { sender, driver, abandoned, .. } = self;
            // Dropping the sender makes hyper shut the connection down: first TLS, then the socket.
            drop(sender);
            if !driver.ended && !abandoned {
                // If this fails, dropping the connection still closes the socket.
                drop(timeout_at(deadline, driver.future).await);
            }
        })
    }

    fn to_hyper_request(&self, request: Request) -> Result<hyper::Request<Full<Bytes>>, HttpError> {
        let length = request.body.len();
        let mut wire = hyper::Request::builder()
            .method(hyper::Method::from(request.method))
            .uri(&request.path)
            .body(Full::new(request.body))
            .map_err(HttpError::invalid_request)?;
        if !request.path.starts_with('/') {
            return Err(HttpError::invalid_request("the path must begin with /"));
        }
        *wire.headers_mut() = request.headers;
        wire.headers_mut().insert(HOST, self.host.clone());
        if length > 0 || request.method == crate::Method::Post {
            wire.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
        }
        Ok(wire)
    }

    async fn exchange(
        &mut self,
        request: hyper::Request<Full<Bytes>>,
        body_limit: usize,
        is_complete: fn(&[u8]) -> bool,
        deadline: Instant,
    ) -> Result<Answer, HttpError> {
        let limits = self.limits;
        let timed_out = |during, status| HttpError::Deadline { during, sent: true, status };
        let response = self.sender.try_send_request(request);
        let answer = timeout_at(deadline, self.driver.run(response))
            .await
            .map_err(|_| timed_out(TimeoutPhase::Head, None))?;
        let answer = match answer {
            Ok(answer) => answer,
            // hyper returns the request only if it has not started to write it.
            Err(error) if error.message().is_some() => {
                return Err(HttpError::NotSent(classify_error(error.error())));
            }
            Err(error) => return Err(self.read_error(error.error(), Part::Head, limits.head, None)),
        };

        let (head, body) = answer.into_parts();
        let status = head.status.as_u16();
        let mut collected = BytesMut::new();
        let read = timeout_at(deadline, self.driver.run(read_body(body, body_limit, &mut collected)))
            .await
            .map_err(|_| timed_out(TimeoutPhase::Body, Some(status)))?;
        let has_length =
            [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| head.headers.contains_key(name));
        let is_cut = |error| matches!(classify_error(error), Cause::Io(ErrorKind::UnexpectedEof));
        match &read {
            Ok(()) => {}
            Err(Some(error)) if !has_length && is_cut(error) && is_complete(&collected) => {}
            Err(Some(error)) => return Err(self.read_error(error, Part::Body, body_limit, Some(status))),
            Err(None) => {
                return Err(HttpError::TooLarge {
                    part: Part::Body,
                    limit: body_limit,
                    status: Some(status),
                });
            }
        }
        Ok(Answer { status, headers: head.headers, body: collected.freeze(), connection: self.id })
    }

    /// Converts an error that occurred while reading `part` of an answer.
    fn read_error(&self, error: &hyper::Error, part: Part, limit: usize, status: Option<u16>) -> HttpError {
        let head_is_full = part == Part::Head && error.is_parse() && self.meter.budget_used() >= limit as u64;
        if self.meter.exceeded() || head_is_full {
            HttpError::TooLarge { part, limit, status }
        } else {
            HttpError::MaybeSent { cause: classify_error(error), status }
        }
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("id", &self.id).field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// Wraps hyper's connection future, which performs the socket I/O.
struct ConnectionTask {
    future: Pin<Box<dyn Future<Output = hyper::Result<()>> + Send>>,
    ended: bool,
}

impl ConnectionTask {
    /// Polls the future unless it has ended. Returns its result once, when it ends.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Option<hyper::Result<()>> {
        if !self.ended
            && let Poll::Ready(result) = self.future.as_mut().poll(cx)
        {
            self.ended = true;
            return Some(result);
        }
        None
    }

    /// Awaits `work` and polls the connection at the same time. Without that polling, `work` would stall.
    async fn run<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Pending if self.poll_end(cx).is_some() => work.as_mut().poll(cx),
            poll => poll,
        })
        .await
    }
}

/// Reads a body of at most `limit` bytes. Returns `Err(None)` if it is larger.
async fn read_body(
    mut body: Incoming,
    limit: usize,
    collected: &mut BytesMut,
) -> Result<(), Option<hyper::Error>> {
    use hyper::body::Body as _;
    if body.size_hint().lower() > limit as u64 {
        return Err(None);
    }
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame.map_err(Some)?.data_ref() {
            if data.len() > limit - collected.len() {
                return Err(None);
            }
            collected.extend_from_slice(data);
        }
    }
    Ok(())
}

/// Converts an error of hyper to a [`Cause`].
pub(crate) fn classify_error(error: &hyper::Error) -> Cause {
    let io = std::iter::successors(std::error::Error::source(error), |inner| inner.source())
        .find_map(|inner| inner.downcast_ref::<std::io::Error>());
    if let Some(io) = io {
        match (io.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()), io.kind()) {
            (Some(refusal), kind) => {
                TlsRefusal::from_client_alert(refusal).map_or(Cause::Io(kind), Cause::Tls)
            }
            // The HTTP parser uses these error kinds for invalid body framing.
            (None, ErrorKind::InvalidData | ErrorKind::InvalidInput) => Cause::Protocol(error.to_string()),
            (None, kind) => Cause::Io(kind),
        }
    } else if error.is_incomplete_message() || error.is_closed() || error.is_canceled() {
        Cause::Closed
    } else if error.is_user() {
        Cause::Request(error.to_string())
    } else {
        Cause::Protocol(error.to_string())
    }
}
