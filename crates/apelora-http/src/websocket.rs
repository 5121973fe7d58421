//! Receives messages over a WebSocket (RFC 6455).

use std::io::ErrorKind;
use std::pin::pin;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::{BoxFuture, Either, select};
use http_body_util::Empty;
use hyper::StatusCode;
use hyper::client::conn::http1;
use hyper::header::{
    CONNECTION, HOST, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use ring::rand::SystemRandom;
use tokio::time::{Instant, timeout_at};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::connection::classify_error;
use crate::{BoxIo, Cause, HttpError, Part, Peer, TimeoutPhase};

/// The text that a server appends to the client's key (RFC 6455, section 1.3).
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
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
pub struct WebSocket(WebSocketStream<TokioIo<Upgraded>>);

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
    let nonce = ring::rand::generate::<[u8; 16]>(&SystemRandom::new()).map_err(HttpError::invalid_request)?;
    let key = STANDARD.encode(nonce.expose());
    let request = hyper::Request::get(path)
        .header(HOST, host)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_VERSION, "13")
        .header(SEC_WEBSOCKET_KEY, &key)
        .body(Empty::<Bytes>::new())
        .map_err(HttpError::invalid_request)?;
    let (mut sender, driver) =
        http1::handshake(TokioIo::new(io)).await.map_err(HttpError::invalid_request)?;
    let broken = |error: hyper::Error| HttpError::MaybeSent { cause: classify_error(&error), status: None };
    let exchange = pin!(async {
        let answer = sender.send_request(request).await.map_err(broken)?;
        if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Ok(WebSocketAnswer::Refused(answer.status().as_u16()));
        }
        let expected =
            STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{KEY_SUFFIX}").as_bytes()));
        if answer.headers().get(SEC_WEBSOCKET_ACCEPT).is_none_or(|accept| *accept != *expected) {
            return Err(ended(Cause::Protocol("its answer does not match the WebSocket's key".to_owned())));
        }
        let io = TokioIo::new(hyper::upgrade::on(answer).await.map_err(broken)?);
        let config = WebSocketConfig::default()
            .max_message_size(Some(MESSAGE_LIMIT))
            .max_frame_size(Some(MESSAGE_LIMIT));
        let stream = WebSocketStream::from_raw_socket(io, Role::Client, Some(config)).await;
        Ok(WebSocketAnswer::Open(Box::new(WebSocket(stream))))
    });
    // The driver ends when it hands the stream over. Its errors also reach the request.
    match select(exchange, Box::pin(driver.with_upgrades())).await {
        Either::Left((answer, _)) => answer,
        Either::Right((_, exchange)) => exchange.await,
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
