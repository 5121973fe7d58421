//! Forwards requests to a peer with streamed bodies, as a reverse proxy does.

use std::error::Error;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue};
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout_at};

use crate::connection::classify_error;
use crate::{HttpError, Peer, TimeoutPhase};

/// Maximum number of connections that are kept for later requests.
const MAX_IDLE: usize = 64;

/// Forwards requests with streamed bodies to one peer, over keep-alive connections.
///
/// Unlike [`ConnectionPool`](crate::ConnectionPool), it has no size limit and never sends a request twice. It
/// keeps the request's `Host` header.
pub struct Forwarder<B> {
    peer: Peer,
    max_idle_time: Duration,
    /// The keep-alive connections, each with the time at which its latest answer began to arrive. A
    /// connection may still be receiving the body of that answer.
    pool: Mutex<Vec<(SendRequest<B>, Instant)>>,
}

impl<B> Forwarder<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    /// Creates a forwarder. It connects at the first request.
    ///
    /// `max_idle_time` must be shorter than the time after which the peer closes idle connections.
    #[must_use]
    pub fn new(peer: Peer, max_idle_time: Duration) -> Self {
        Self { peer, max_idle_time, pool: Mutex::new(Vec::new()) }
    }

    /// Returns the server that requests are forwarded to.
    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Sends a request and returns as soon as the response head arrives. `deadline` does not cover the
    /// response body.
    ///
    /// The URI must be a path. If the peer closed an idle connection before the request was written, another
    /// connection is used.
    ///
    /// # Errors
    /// Fails if it cannot send the request or read the answer. [`HttpError::may_have_been_sent`] says whether
    /// the peer may have received the request.
    pub fn send(
        &self,
        mut request: hyper::Request<B>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<hyper::Response<Incoming>, HttpError>> {
        Box::pin(async move {
            if !request.headers().contains_key(HOST)
                && let Ok(host) = HeaderValue::try_from(self.peer.endpoint.host_header())
            {
                request.headers_mut().insert(HOST, host);
            }
            loop {
                let idle = self.take_ready();
                let reused = idle.is_some();
                let mut sender = match idle {
                    Some(sender) => sender,
                    None => self.connect(deadline).await?,
                };
                let answer = timeout_at(deadline, sender.try_send_request(request)).await;
                let mut failure = match answer {
                    Ok(Ok(answer)) => {
                        // Some servers close the connection after an error status without announcing it.
                        if answer.status().as_u16() < 400 {
                            self.return_to_pool(sender);
                        }
                        return Ok(answer);
                    }
                    Ok(Err(failure)) => failure,
                    Err(_) => {
                        return Err(HttpError::Deadline {
                            during: TimeoutPhase::Head,
                            sent: true,
                            status: None,
                        });
                    }
                };
                // hyper returns the request only if it has not started to write it.
                match failure.take_message() {
                    Some(unsent) if reused => request = unsent,
                    Some(_) => return Err(HttpError::NotSent(classify_error(failure.error()))),
                    None => {
                        return Err(HttpError::MaybeSent {
                            cause: classify_error(failure.error()),
                            status: None,
                        });
                    }
                }
            }
        })
    }

    async fn connect(&self, deadline: Instant) -> Result<SendRequest<B>, HttpError> {
        let deadline = deadline.min(Instant::now() + self.peer.limits.connect);
        let stream = self.peer.open(deadline, deadline).await?;
        let (sender, driver) = http1::Builder::new()
            // Header names reach the proxy's client in the peer's original letter case.
            .preserve_header_case(true)
            .handshake(TokioIo::new(stream.io))
            .await
            .map_err(HttpError::invalid_request)?;
        // The task ends when the connection closes. Its errors are also reported to the affected request.
        tokio::spawn(driver);
        Ok(sender)
    }

    fn take_ready(&self) -> Option<SendRequest<B>> {
        let mut pool = self.pool();
        // Dropping a sender does not interrupt a body that its connection is still receiving.
        pool.retain(|(sender, since)| !sender.is_closed() && since.elapsed() < self.max_idle_time);
        let ready = pool.iter().rposition(|(sender, _)| sender.is_ready())?;
        Some(pool.swap_remove(ready).0)
    }

    fn return_to_pool(&self, sender: SendRequest<B>) {
        let mut pool = self.pool();
        if pool.len() < MAX_IDLE {
            pool.push((sender, Instant::now()));
        }
    }

    fn pool(&self) -> MutexGuard<'_, Vec<(SendRequest<B>, Instant)>> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<B> std::fmt::Debug for Forwarder<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Forwarder").field("endpoint", &self.peer.endpoint).finish_non_exhaustive()
    }
}
