//! A minimal HTTP client that lets tests send arbitrary bytes.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Timeout of every request, so that a test fails instead of hanging if the server does not respond.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An HTTP response.
#[derive(Debug, Clone)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) reason: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

impl HttpResponse {
    /// Parses a response. Returns `None` if there is none, for example because the connection was closed.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let at = bytes.windows(4).position(|w| w == b"\r\n\r\n")?;
        let head = String::from_utf8_lossy(&bytes[..at]).into_owned();
        let mut lines = head.split("\r\n");
        let mut status = lines.next()?.splitn(3, ' ');
        assert_eq!(status.next(), Some("HTTP/1.1"));
        let code = status.next()?.parse().unwrap();
        let reason = status.next().unwrap_or_default().to_owned();
        let headers = lines
            .map(|l| l.split_once(": ").unwrap_or((l, "")))
            .map(|(k, v)| (k.to_lowercase(), v.to_owned()));
        let mut body = String::from_utf8(bytes[at + 4..].to_vec()).expect("answers are text");
        if head.to_lowercase().contains("transfer-encoding: chunked") && body.ends_with("\r\n0\r\n\r\n") {
            // JSON has no line breaks, so every second line is a chunk.
            body = body.split("\r\n").skip(1).step_by(2).collect();
        }
        Some(Self { status: code, reason, headers: headers.collect(), body })
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(k, _)| k == name).map(|(_, v)| v.as_str())
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|e| panic!("{e} in {}", self.body))
    }

    /// Returns the `faultstring` of an error response.
    pub(crate) fn fault(&self) -> String {
        let inner = self.json()["error_message"].as_str().expect("a refusal").to_owned();
        let inner: Value = serde_json::from_str(&inner).unwrap();
        inner["faultstring"].as_str().expect("shape 1").to_owned()
    }

    #[track_caller]
    pub(crate) fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{} {}", self.reason, self.body);
        self
    }
}

/// Sends `bytes` on a new connection and reads until the server closes it.
pub(crate) async fn raw(address: SocketAddr, bytes: &[u8]) -> Option<HttpResponse> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        // The server may answer and close before it has read everything.
        let _ = stream.write_all(bytes).await;
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        HttpResponse::parse(&answer)
    };
    tokio::time::timeout(TIMEOUT, exchange).await.expect("the server does not answer")
}

/// Like [`raw`], but closes the sending side afterwards, so that the server does not wait for more.
pub(crate) async fn raw_then_close(address: SocketAddr, bytes: &[u8]) -> Option<HttpResponse> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let _ = stream.write_all(bytes).await;
        let _ = stream.shutdown().await;
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        HttpResponse::parse(&answer)
    };
    tokio::time::timeout(TIMEOUT, exchange).await.expect("the server does not let go")
}

/// Sends one request; `Host`, `Content-Length` and `Connection: close` are added.
pub(crate) async fn send(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: Option<&[u8]>,
) -> HttpResponse {
    let mut bytes =
        format!("{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n").into_bytes();
    for (name, value) in headers {
        bytes.extend_from_slice(format!("{name}: {value}\r\n").as_bytes());
    }
    if let Some(body) = body {
        bytes.extend_from_slice(format!("Content-Length: {}\r\n", body.len()).as_bytes());
    }
    bytes.extend_from_slice(b"\r\n");
    bytes.extend_from_slice(body.unwrap_or_default());
    raw(address, &bytes).await.unwrap_or_else(|| panic!("no answer to {method} {path}"))
}

/// Like [`send`], but at the latest microversion and without a body. The future is `'static`, so it can be
/// spawned.
pub(crate) async fn send_owned(
    address: SocketAddr,
    method: &'static str,
    path: &'static str,
) -> HttpResponse {
    send(address, method, path, &[("X-OpenStack-Ironic-API-Version", "latest")], None).await
}
