//! A stub Incus server whose answers are scripted by the test.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_http::{ClientIdentity, Dial, Dialed, Dialing, Endpoint, Trust};
use apelora_incus::Client;
use apelora_lab::redfish::{CertificatePlan, TlsIdentity, TlsVersion};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex};
use tokio::net::UnixListener;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use crate::bodies::{envelope, error_body};

/// A request as the peer received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedRequest {
    pub method: String,
    pub path: String,
    pub head: String,
    pub body: String,
    /// The number of the connection that carried the request, starting at 1.
    pub connection: u64,
}

/// What the peer does with a request.
pub enum Reply {
    /// Sends the given bytes and keeps the connection open.
    Keep(Vec<u8>),
    /// Sends the given bytes and closes the connection.
    Close(Vec<u8>),
    /// Sends the first buffer at once, then the second byte by byte at the given interval.
    Drip(Vec<u8>, Vec<u8>, Duration),
    /// Sends the first buffer once, then repeats the second forever.
    Endless(Vec<u8>, Vec<u8>),
    /// Waits, then sends the given bytes and keeps the connection open.
    Later(Duration, Vec<u8>),
    /// Never answers, and keeps the connection open.
    Never,
}

type Script = Box<dyn Fn(&ReceivedRequest) -> Reply + Send + Sync>;

pub struct Peer {
    script: Script,
    requests: Mutex<Vec<ReceivedRequest>>,
    connections: AtomicU64,
    written: AtomicU64,
}

impl Peer {
    pub fn new(script: impl Fn(&ReceivedRequest) -> Reply + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            script: Box::new(script),
            requests: Mutex::default(),
            connections: AtomicU64::new(0),
            written: AtomicU64::new(0),
        })
    }

    /// Every request so far.
    pub fn requests(&self) -> Vec<ReceivedRequest> {
        self.requests.lock().unwrap().clone()
    }

    /// `METHOD path` of every request so far.
    pub fn lines(&self) -> Vec<String> {
        self.requests().into_iter().map(|request| format!("{} {}", request.method, request.path)).collect()
    }

    pub fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    /// The number of bytes written to the client, including those still buffered in transit.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    async fn serve<S: AsyncRead + AsyncWrite + Unpin>(&self, mut io: S) -> std::io::Result<()> {
        let connection = self.connections.fetch_add(1, Ordering::Relaxed) + 1;
        let mut buffer = Vec::new();
        while let Some(request) = read_request(&mut io, &mut buffer, connection).await? {
            let reply = (self.script)(&request);
            self.requests.lock().unwrap().push(request);
            match reply {
                Reply::Keep(bytes) => self.write(&mut io, &bytes).await?,
                Reply::Close(bytes) => {
                    self.write(&mut io, &bytes).await?;
                    break;
                }
                Reply::Drip(first, rest, pause) => {
                    self.write(&mut io, &first).await?;
                    for byte in rest {
                        sleep(pause).await;
                        self.write(&mut io, &[byte]).await?;
                    }
                }
                Reply::Endless(first, repeated) => {
                    self.write(&mut io, &first).await?;
                    loop {
                        self.write(&mut io, &repeated).await?;
                    }
                }
                Reply::Later(delay, bytes) => {
                    sleep(delay).await;
                    self.write(&mut io, &bytes).await?;
                }
                Reply::Never => std::future::pending().await,
            }
        }
        io.shutdown().await
    }

    async fn write<S: AsyncWrite + Unpin>(&self, io: &mut S, bytes: &[u8]) -> std::io::Result<()> {
        io.write_all(bytes).await?;
        io.flush().await?;
        self.written.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Ok(())
    }
}

async fn read_request<S: AsyncRead + Unpin>(
    io: &mut S,
    buffer: &mut Vec<u8>,
    connection: u64,
) -> std::io::Result<Option<ReceivedRequest>> {
    let end = loop {
        if let Some(end) = buffer.windows(4).position(|four| four == b"\r\n\r\n") {
            break end;
        }
        if !fill_buffer(io, buffer).await? {
            return Ok(None);
        }
    };
    let head = String::from_utf8(buffer.drain(..end + 4).collect()).unwrap();
    let length =
        head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let length: usize = length.unwrap_or(0);
    while buffer.len() < length {
        if !fill_buffer(io, buffer).await? {
            return Ok(None);
        }
    }
    let body = String::from_utf8(buffer.drain(..length).collect()).unwrap();
    let mut first = head.lines().next().unwrap().split(' ');
    let (method, path) = (first.next().unwrap().to_owned(), first.next().unwrap().to_owned());
    Ok(Some(ReceivedRequest { method, path, head, body, connection }))
}

async fn fill_buffer<S: AsyncRead + Unpin>(io: &mut S, buffer: &mut Vec<u8>) -> std::io::Result<bool> {
    let mut chunk = [0; 4096];
    let length = io.read(&mut chunk).await?;
    buffer.extend_from_slice(&chunk[..length]);
    Ok(length > 0)
}

/// Dials a peer in this process, with or without TLS on top.
struct PipeDial(Arc<Peer>, Option<Arc<ServerConfig>>);

impl Dial for PipeDial {
    fn dial<'a>(&'a self, _to: &'a Endpoint, _deadline: Instant) -> Dialing<'a> {
        Box::pin(async move {
            let (ours, theirs) = duplex(64 << 10);
            let (peer, tls) = (Arc::clone(&self.0), self.1.clone());
            tokio::spawn(async move {
                match tls {
                    None => drop(peer.serve(theirs).await),
                    Some(tls) => {
                        if let Ok(theirs) = TlsAcceptor::from(tls).accept(theirs).await {
                            drop(peer.serve(theirs).await);
                        }
                    }
                }
            });
            Ok(Dialed { io: Box::new(ours), peer: None })
        })
    }
}

/// Creates a client that talks to `peer` over an in-memory pipe.
///
/// With a pipe, Tokio's paused clock advances only when client and peer are both idle.
pub fn pipe_client(peer: &Arc<Peer>) -> Client {
    let dial = Arc::new(PipeDial(Arc::clone(peer), None));
    Client::with_dialer(dial, Endpoint::unix("/piped".as_ref()), Trust::SystemRoots, None)
}

/// Like `pipe_client`, but with TLS.
///
/// As in a real Incus cluster, the certificate is self-signed and does not match the endpoint's address.
pub fn tls_pipe_client(peer: &Arc<Peer>) -> Client {
    let (identity, trust) = cluster_certificate();
    tls_pipe_client_with(peer, &identity, trust, None)
}

pub fn tls_pipe_client_with(
    peer: &Arc<Peer>,
    certificate: &TlsIdentity,
    trust: Trust,
    identity: Option<Arc<ClientIdentity>>,
) -> Client {
    let dial = Arc::new(PipeDial(Arc::clone(peer), Some(certificate.server(TlsVersion::V13).unwrap())));
    let endpoint = apelora_incus::endpoint("https://10.118.1.12").unwrap();
    Client::with_dialer(dial, endpoint, trust, identity)
}

/// Creates a certificate like that of an Incus cluster, and a `Trust` that pins it.
pub fn cluster_certificate() -> (TlsIdentity, Trust) {
    let plan = CertificatePlan {
        dns_names: vec!["vm".to_owned()],
        ..CertificatePlan::for_address("127.0.0.1".parse().unwrap())
    };
    let identity = TlsIdentity::self_signed_p384(&plan).unwrap();
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("cluster.crt");
    std::fs::write(&file, identity.pem()).unwrap();
    (identity, Trust::pinned_leaf_file(&file).unwrap())
}

/// A real Unix socket that the peer listens on until this value is dropped.
pub struct Socket {
    folder: TempDir,
    listening: tokio::task::JoinHandle<()>,
}

impl Socket {
    pub fn path(&self) -> PathBuf {
        self.folder.path().join("unix.socket")
    }

    pub fn client(&self) -> Client {
        let url = format!("unix://{}", self.path().display());
        Client::new(apelora_incus::endpoint(&url).unwrap(), Trust::SystemRoots, None)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.listening.abort();
    }
}

pub fn socket(peer: &Arc<Peer>) -> Socket {
    let folder = TempDir::new().unwrap();
    let listener = UnixListener::bind(folder.path().join("unix.socket")).unwrap();
    let peer = Arc::clone(peer);
    let listening = tokio::spawn(async move {
        while let Ok((io, _)) = listener.accept().await {
            let peer = Arc::clone(&peer);
            tokio::spawn(async move { drop(peer.serve(io).await) });
        }
    });
    Socket { folder, listening }
}

/// Builds a complete HTTP answer that contains `body`.
pub fn http_response(status: u16, content_type: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status} -\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

/// Answers with a JSON body and keeps the connection open.
pub fn answer(status: u16, body: &Value) -> Reply {
    Reply::Keep(http_response(status, "application/json", body.to_string().as_bytes()))
}

/// Builds a successful Incus response with `"type": "sync"`.
pub fn sync(metadata: &Value) -> Reply {
    answer(200, &envelope(metadata))
}

/// Builds an Incus error response, using `code` as the HTTP status.
pub fn error(code: u16, text: &str) -> Reply {
    answer(code, &error_body(code, text))
}
