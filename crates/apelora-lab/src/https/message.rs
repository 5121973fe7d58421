//! A small HTTP/1.1 server implementation that can also send invalid answers.

use std::io;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::sleep;

/// Maximum size of a request in bytes.
const REQUEST_LIMIT: usize = 64 * 1024;

/// A received request.
#[derive(Debug, Clone)]
pub struct ReceivedRequest {
    /// The method.
    pub method: String,
    /// The path with the query.
    pub path: String,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
    /// The sequence number of the connection that carried the request, starting at 1.
    pub connection: u64,
}

impl ReceivedRequest {
    /// The value of a header. `name` must be in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// The server's reaction to a request.
#[derive(Debug, Clone)]
pub enum HttpReply {
    /// Sends an answer.
    Full(FullResponse),
    /// Sends the first buffer once, then repeats the second until the client disconnects.
    Endless(Vec<u8>, Vec<u8>),
    /// Sends raw bytes and closes the connection.
    Raw(Vec<u8>),
    /// Sends raw bytes and closes the connection without TLS `close_notify`.
    Cut(Vec<u8>),
    /// Closes the connection without an answer.
    Drop,
    /// Waits, then sends the inner reply.
    Delayed(Duration, Box<HttpReply>),
}

/// A complete HTTP response.
#[derive(Debug, Clone)]
pub struct FullResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The headers, excluding framing headers such as `Content-Length`.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
    /// The framing of the body.
    pub framing: Framing,
    /// If set, the body is sent one byte at a time, with this delay between bytes.
    pub byte_delay: Option<Duration>,
    /// What happens to the connection afterwards.
    pub after: AfterResponse,
}

/// The framing of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// A `Content-Length` header gives the length of the body.
    Length,
    /// The body is sent with chunked transfer encoding.
    Chunked,
    /// As in HTTP/1.0: closing the connection marks the end of the body.
    Http10,
}

/// What happens to the connection after an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterResponse {
    /// The connection stays open.
    KeepAlive,
    /// The connection is closed, with a `Connection: close` header.
    Close,
    /// The connection is closed, without a `Connection: close` header.
    CloseSilently,
}

impl HttpReply {
    /// Creates a reply that sends a complete JSON response.
    pub(crate) fn json(status: u16, body: &Value) -> Self {
        Self::Full(FullResponse::json(status, body))
    }

    /// Creates a reply that redirects the client to `location`.
    pub(crate) fn redirect(status: u16, location: &str) -> Self {
        Self::Full(FullResponse::empty(status).with_header("Location", location))
    }
}

impl FullResponse {
    /// Creates an answer without a body.
    #[must_use]
    pub fn empty(status: u16) -> Self {
        Self {
            status,
            headers: Vec::new(),
            body: Vec::new(),
            framing: Framing::Length,
            byte_delay: None,
            after: AfterResponse::KeepAlive,
        }
    }

    /// Creates an answer with a JSON body.
    #[must_use]
    pub fn json(status: u16, body: &Value) -> Self {
        Self::text(status, "application/json", &body.to_string())
    }

    /// Creates an answer with a body of the given content type.
    pub(crate) fn text(status: u16, content_type: &str, body: &str) -> Self {
        Self { body: body.into(), ..Self::empty(status) }.with_header("Content-Type", content_type)
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }
}

/// Reads a request. Returns `None` if the connection ends or the request is too large.
///
/// `buffer` keeps the bytes that were received but not parsed yet. Pass the same buffer to each call.
pub(crate) async fn read_request<S: AsyncRead + Unpin>(
    stream: &mut S,
    buffer: &mut Vec<u8>,
    connection: u64,
) -> io::Result<Option<ReceivedRequest>> {
    let end = loop {
        if let Some(end) = buffer.windows(4).position(|window| window == b"\r\n\r\n") {
            break end;
        }
        if buffer.len() > REQUEST_LIMIT || !read_more(stream, buffer).await? {
            return Ok(None);
        }
    };
    let head = String::from_utf8_lossy(&buffer[..end]).into_owned();
    buffer.drain(..end + 4);
    let mut lines = head.split("\r\n");
    let mut request_line = lines.next().unwrap_or_default().split(' ');
    let (method, path) = (
        request_line.next().unwrap_or_default().to_owned(),
        request_line.next().unwrap_or_default().to_owned(),
    );
    let headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let length =
        headers.iter().find(|(name, _)| name == "content-length").map_or(Ok(0), |(_, text)| text.parse());
    let length: usize = length.map_err(|_| io::ErrorKind::InvalidData)?;
    while buffer.len() < length {
        if length > REQUEST_LIMIT || !read_more(stream, buffer).await? {
            return Ok(None);
        }
    }
    let body = buffer.drain(..length).collect();
    Ok(Some(ReceivedRequest { method, path, headers, body, connection }))
}

/// Appends received bytes to `buffer`. Returns `false` at the end of the stream.
async fn read_more<S: AsyncRead + Unpin>(stream: &mut S, buffer: &mut Vec<u8>) -> io::Result<bool> {
    let mut chunk = [0; 4096];
    let read = stream.read(&mut chunk).await?;
    buffer.extend_from_slice(&chunk[..read]);
    Ok(read > 0)
}

/// Sends a reply. Returns whether the connection stays open.
///
/// Calls `on_written` with the number of bytes after each write.
pub(crate) async fn write_reply<S: AsyncWrite + Unpin>(
    stream: &mut S,
    reply: &HttpReply,
    on_written: &mut (dyn FnMut(usize) + Send),
) -> io::Result<bool> {
    match reply {
        HttpReply::Delayed(delay, reply) => {
            sleep(*delay).await;
            Box::pin(write_reply(stream, reply, on_written)).await
        }
        HttpReply::Drop => Ok(false),
        HttpReply::Raw(bytes) => {
            stream.write_all(bytes).await?;
            on_written(bytes.len());
            Ok(false)
        }
        HttpReply::Cut(bytes) => {
            stream.write_all(bytes).await?;
            stream.flush().await?;
            on_written(bytes.len());
            Err(io::ErrorKind::ConnectionAborted.into())
        }
        HttpReply::Endless(first, repeated) => {
            stream.write_all(first).await?;
            on_written(first.len());
            loop {
                stream.write_all(repeated).await?;
                on_written(repeated.len());
            }
        }
        HttpReply::Full(response) => write_response(stream, response, on_written).await,
    }
}

async fn write_response<S: AsyncWrite + Unpin>(
    stream: &mut S,
    response: &FullResponse,
    on_written: &mut (dyn FnMut(usize) + Send),
) -> io::Result<bool> {
    let version = if response.framing == Framing::Http10 { "HTTP/1.0" } else { "HTTP/1.1" };
    let mut head = format!("{version} {} -\r\n", response.status);
    for (name, value) in &response.headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    // RFC 9110 section 8.6: an answer that never has a body has no length.
    let bodiless = response.status == 204 || response.status == 304;
    match response.framing {
        Framing::Length if bodiless => {}
        Framing::Length => head.push_str(&format!("Content-Length: {}\r\n", response.body.len())),
        Framing::Chunked => head.push_str("Transfer-Encoding: chunked\r\n"),
        Framing::Http10 => {}
    }
    if response.after == AfterResponse::Close {
        head.push_str("Connection: close\r\n");
    }
    head.push_str("\r\n");

    let payload = frame_body(response);
    let mut wire = head.into_bytes();
    if response.byte_delay.is_none() {
        wire.extend_from_slice(&payload);
    }
    stream.write_all(&wire).await?;
    stream.flush().await?;
    on_written(wire.len());
    if let Some(pace) = response.byte_delay {
        for byte in payload {
            sleep(pace).await;
            stream.write_all(&[byte]).await?;
            stream.flush().await?;
            on_written(1);
        }
    }
    Ok(response.after == AfterResponse::KeepAlive && response.framing != Framing::Http10)
}

fn frame_body(response: &FullResponse) -> Vec<u8> {
    if response.framing != Framing::Chunked {
        return response.body.clone();
    }
    let mut framed = Vec::new();
    for chunk in response.body.chunks(100) {
        framed.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
        framed.extend_from_slice(chunk);
        framed.extend_from_slice(b"\r\n");
    }
    framed.extend_from_slice(b"0\r\n\r\n");
    framed
}
