//! Keeps connections to a peer and reuses them.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::{Answer, Connection, HttpError, Peer, Request};

/// Maximum idle time of a pooled connection. Most servers have closed a connection by then.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);

/// Connections to one peer. Each serves one request at a time.
///
/// The pool has no background task. It opens a connection only when a request finds no idle one to reuse.
pub struct ConnectionPool {
    peer: Peer,
    max_idle: usize,
    idle: Mutex<Vec<(Connection, Instant)>>,
}

impl ConnectionPool {
    /// Creates a pool that keeps at most `max_idle` unused connections. It connects at the first request.
    #[must_use]
    pub fn new(peer: Peer, max_idle: usize) -> Self {
        Self { peer, max_idle, idle: Mutex::new(Vec::new()) }
    }

    /// The server that this pool connects to.
    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Sends a request and reads the whole answer by `deadline`.
    ///
    /// The peer may close an idle connection just as it is reused. The request is then retried once on a new
    /// connection, if [`HttpError::allows_retry`] permits it. There are no other retries.
    ///
    /// # Errors
    /// Returns an [`HttpError`] if no complete answer arrives.
    pub fn send(&self, request: Request, deadline: Instant) -> BoxFuture<'_, Result<Answer, HttpError>> {
        Box::pin(async move {
            if let Some(mut reused) = self.take_ready(deadline).await {
                match reused.send_now(request.clone(), deadline).await {
                    Ok(answer) => return Ok(self.return_to_pool(reused, answer)),
                    Err(error) => {
                        // The other idle connections are probably broken too.
                        self.idle().clear();
                        if !error.allows_retry(&request) {
                            return Err(error);
                        }
                    }
                }
            }
            let mut fresh = self.peer.connect(deadline).await?;
            let answer = fresh.send(request, deadline).await?;
            Ok(self.return_to_pool(fresh, answer))
        })
    }

    async fn take_ready(&self, deadline: Instant) -> Option<Connection> {
        loop {
            let (mut connection, since) = self.idle().pop()?;
            if since.elapsed() < MAX_IDLE_TIME && connection.ready(deadline).await {
                return Some(connection);
            }
        }
    }

    fn return_to_pool(&self, connection: Connection, answer: Answer) -> Answer {
        let mut idle = self.idle();
        if idle.len() < self.max_idle {
            idle.push((connection, Instant::now()));
        }
        answer
    }

    fn idle(&self) -> std::sync::MutexGuard<'_, Vec<(Connection, Instant)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for ConnectionPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionPool").field("endpoint", &self.peer.endpoint).finish_non_exhaustive()
    }
}
