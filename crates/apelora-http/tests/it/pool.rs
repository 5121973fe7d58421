//! Tests the pool with a peer that closes an idle connection when the next request arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use apelora_http::{ConnectionPool, Endpoint, HttpError, Method, Network, Peer, Request, Trust};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

use crate::{LIMITS, file, get, later};

async fn read_head(stream: &mut UnixStream) -> bool {
    let mut received = Vec::new();
    while !received.ends_with(b"\r\n\r\n") {
        let Ok(byte) = stream.read_u8().await else { return false };
        received.push(byte);
    }
    true
}

/// Starts a peer that answers the first request on each connection and hangs up on the second. Returns a pool
/// for that peer and a request counter.
fn pool_with_closing_peer() -> (ConnectionPool, Arc<AtomicU32>) {
    let path = file("");
    std::fs::remove_file(&path).unwrap();
    let listener = UnixListener::bind(&path).unwrap();
    let count = Arc::new(AtomicU32::new(0));
    let requests = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let requests = Arc::clone(&requests);
            tokio::spawn(async move {
                if read_head(&mut stream).await {
                    requests.fetch_add(1, Ordering::SeqCst);
                    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
                }
                if read_head(&mut stream).await {
                    requests.fetch_add(1, Ordering::SeqCst);
                }
            });
        }
    });
    let peer = Peer {
        dial: Arc::new(Network),
        endpoint: Endpoint::unix(&path),
        trust: Trust::SystemRoots,
        identity: None,
        limits: LIMITS,
    };
    (ConnectionPool::new(peer, 1), count)
}

#[tokio::test]
async fn a_repeatable_request_is_sent_again_when_the_kept_connection_was_closed() {
    for request in [get("/"), Request::new(Method::Post, "/").repeatable()] {
        let (pool, requests) = pool_with_closing_peer();
        let first = pool.send(request.clone(), later()).await.unwrap();
        let second = pool.send(request, later()).await.unwrap();
        assert_ne!(first.connection, second.connection);
        assert_eq!(requests.load(Ordering::SeqCst), 3);
    }
}

#[tokio::test]
async fn a_change_that_may_have_arrived_is_not_sent_again() {
    let (pool, requests) = pool_with_closing_peer();
    pool.send(get("/"), later()).await.unwrap();
    let lost = pool.send(Request::new(Method::Post, "/"), later()).await.unwrap_err();
    assert!(matches!(lost, HttpError::MaybeSent { status: None, .. }), "{lost}");
    assert_eq!(requests.load(Ordering::SeqCst), 2);
    // The next request uses a new connection.
    pool.send(Request::new(Method::Post, "/"), later()).await.unwrap();
    assert_eq!(requests.load(Ordering::SeqCst), 3);
}
