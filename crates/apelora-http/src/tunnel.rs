//! Reaches a peer through an HTTP proxy, with `CONNECT` (RFC 9110, section 9.3.6).

use hyper::header::HeaderValue;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;

use crate::{BoxIo, Cause, Dial, Dialed, Dialing, Endpoint, Network};

/// Maximum size of the head of the proxy's answer, in bytes.
const HEAD_LIMIT: usize = 16 * 1024;

/// Opens streams through an HTTP proxy. TLS runs inside them, so the proxy learns only host and port.
#[derive(Debug, Clone)]
pub struct Tunnel {
    /// The proxy. It is spoken to without TLS.
    pub proxy: Endpoint,
    /// The value of `Proxy-Authorization`. Mark it as sensitive.
    pub authorization: Option<HeaderValue>,
}

impl Dial for Tunnel {
    fn dial<'a>(&'a self, endpoint: &'a Endpoint, deadline: Instant) -> Dialing<'a> {
        Box::pin(async move {
            let (Endpoint::Https(peer) | Endpoint::Http(peer)) = endpoint else {
                return Err(Cause::Request("a proxy cannot reach a Unix socket".to_owned()));
            };
            let Dialed { mut io, .. } = Network.dial(&self.proxy, deadline).await?;
            let authority = format!("{}:{}", peer.bracketed_host(), peer.port());
            let mut request = format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n").into_bytes();
            if let Some(authorization) = &self.authorization {
                request.extend([b"Proxy-Authorization: ", authorization.as_bytes(), b"\r\n"].concat());
            }
            request.extend(b"\r\n");
            io.write_all(&request).await.map_err(|error| Cause::Io(error.kind()))?;
            match read_status(&mut io).await? {
                200..=299 => Ok(Dialed { io, peer: None }),
                status => Err(Cause::Proxy(status)),
            }
        })
    }
}

/// Reads the head of an answer byte by byte, so that nothing of the tunnel is consumed.
async fn read_status(io: &mut BoxIo) -> Result<u16, Cause> {
    let invalid = || Cause::Protocol("the proxy's answer to CONNECT is invalid".to_owned());
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() == HEAD_LIMIT {
            return Err(invalid());
        }
        head.push(io.read_u8().await.map_err(|error| Cause::Io(error.kind()))?);
    }
    let head = String::from_utf8_lossy(&head);
    let status = head.strip_prefix("HTTP/1.").and_then(|rest| rest.split_ascii_whitespace().nth(1));
    status.and_then(|status| status.parse().ok()).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_head_of_the_answer_is_read() {
        let stream = |bytes: &[u8]| -> BoxIo { Box::new(std::io::Cursor::new(bytes.to_vec())) };
        let mut io = stream(b"HTTP/1.0 200 Connection established\r\nVia: p\r\n\r\nT");
        assert_eq!(read_status(&mut io).await.unwrap(), 200);
        assert_eq!(io.read_u8().await.unwrap(), b'T');
        assert_eq!(read_status(&mut stream(b"HTTP/1.1 407\r\n\r\n")).await.unwrap(), 407);
        for bad in [&b"SSH-2.0 200 x\r\n\r\n"[..], b"HTTP/1.1 200 OK\r\n", &[b'x'; 2 * HEAD_LIMIT]] {
            assert!(read_status(&mut stream(bad)).await.is_err());
        }
    }
}
