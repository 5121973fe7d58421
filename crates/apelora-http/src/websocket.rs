//! Receives messages over a WebSocket (RFC 6455).

use std::io::ErrorKind;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout_at};
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use crate::{BoxIo, Cause, HttpError, Part, Peer, TimeoutPhase};

/// Maximum size of a message, in bytes.
const MESSAGE_LIMIT: usize = 1 << 20;

/// The peer's answer to a request for a WebSocket.
pub enum WebSocketAnswer {
    /// The WebSocket is open.
    Open(Box<WebSocket>),
    /// The peer answered with this HTTP status instead.
    Refused(u16),
}

/// An open WebSocket. It spawns no task, and closes its socket when it is dropped.
pub struct WebSocket(WebSocketStream<BoxIo>);

impl Peer {
    /// Opens a WebSocket on a new connection. `path` includes the query.
    ///
    /// # Errors
    /// Fails like [`connect`](Self::connect), and if no valid answer arrives by `deadline`.
    pub fn websocket<'a>(
        &'a self,
        path: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<WebSocketAnswer, HttpError>> {
        Box::pin(async move {
            let connected_by = deadline.min(Instant::now() + self.limits.connect);
            let stream = self.open(connected_by, connected_by).await?;
            let late = HttpError::Deadline { during: TimeoutPhase::Head, sent: true, status: None };
            timeout_at(deadline, upgrade(stream.io, self.endpoint.host_header(), path))
                .await
                .map_err(|_| late)?
        })
    }
}

async fn upgrade(io: BoxIo, host: String, path: &str) -> Result<WebSocketAnswer, HttpError> {
    let config =
        WebSocketConfig::default().max_message_size(Some(MESSAGE_LIMIT)).max_frame_size(Some(MESSAGE_LIMIT));
    match client_async_with_config(format!("ws://{host}{path}"), io, Some(config)).await {
        Ok((stream, _)) => Ok(WebSocketAnswer::Open(Box::new(WebSocket(stream)))),
        Err(Error::Http(answer)) => Ok(WebSocketAnswer::Refused(answer.status().as_u16())),
        Err(Error::Io(error)) => Err(ended(Cause::Io(error.kind()))),
        Err(Error::Protocol(ProtocolError::HandshakeIncomplete)) => Err(ended(Cause::Closed)),
        Err(error) => Err(ended(Cause::Protocol(error.to_string()))),
    }
}

impl WebSocket {
    /// Waits for a message. Returns `None` for a ping or a pong; the next call answers a ping.
    ///
    /// No message is lost if the future is dropped.
    ///
    /// # Errors
    /// Fails if the WebSocket ends, a message is invalid or too large, or nothing arrives by `deadline`.
    pub fn receive(&mut self, deadline: Instant) -> BoxFuture<'_, Result<Option<Bytes>, HttpError>> {
        Box::pin(async move {
            let late = HttpError::Deadline { during: TimeoutPhase::Body, sent: true, status: None };
            match timeout_at(deadline, self.0.next()).await.map_err(|_| late)? {
                Some(Ok(message @ (Message::Text(_) | Message::Binary(_)))) => Ok(Some(message.into_data())),
                Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => Ok(None),
                Some(Err(Error::Io(error))) => Err(ended(Cause::Io(error.kind()))),
                Some(Err(Error::Capacity(_))) => {
                    Err(HttpError::TooLarge { part: Part::Body, limit: MESSAGE_LIMIT, status: None })
                }
                Some(Err(Error::Utf8(_))) => Err(ended(Cause::Io(ErrorKind::InvalidData))),
                Some(Ok(Message::Close(_)) | Err(_)) | None => Err(ended(Cause::Closed)),
            }
        })
    }
}

const fn ended(cause: Cause) -> HttpError {
    HttpError::MaybeSent { cause, status: None }
}
