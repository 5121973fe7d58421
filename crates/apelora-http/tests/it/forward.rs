//! Tests the forwarding of requests for a reverse proxy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use apelora_http::{Endpoint, Forwarder, HttpError, Network, Peer, Trust};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;

use crate::{Echo, LIMITS, file, later, listen, trusted};

fn forwarder(endpoint: Endpoint, trust: Trust, max_idle_time: Duration) -> Forwarder<Full<Bytes>> {
    let peer = Peer { dial: Arc::new(Network), endpoint, trust, identity: None, limits: LIMITS };
    Forwarder::new(peer, max_idle_time)
}

fn request(host: Option<&str>) -> Request<Full<Bytes>> {
    let request = Request::put("/v1/%6Eodes/?a=%2f");
    let request = host.into_iter().fold(request, |request, host| request.header("Host", host));
    request.body(Full::new(Bytes::from_static(b"body"))).unwrap()
}

#[tokio::test]
async fn the_peer_is_trusted_first_and_then_gets_the_request_as_it_is() {
    let (ca, identity) = trusted();
    let (_server, _listening, endpoint) = listen(Echo, &identity).await;
    let trusting = forwarder(endpoint.clone(), Trust::CaFile(ca), Duration::from_secs(5));
    let answer = trusting.send(request(Some("cloud.example.org")), later()).await.unwrap();
    assert_eq!(answer.status(), 200);
    let received = answer.into_body().collect().await.unwrap().to_bytes();
    let received = std::str::from_utf8(&received).unwrap().to_lowercase();
    assert!(received.starts_with("put /v1/%6eodes/?a=%2f\n") && received.ends_with("\nbody"), "{received}");
    assert!(received.contains("host: cloud.example.org\n"), "{received}");
    let (other_ca, _) = trusted();
    let distrusting = forwarder(endpoint, Trust::CaFile(other_ca), Duration::from_secs(5));
    let refused = distrusting.send(request(None), later()).await.unwrap_err();
    assert!(matches!(refused, HttpError::Tls(_)), "{refused}");
}

#[tokio::test]
async fn connections_are_reused_until_they_are_too_old() {
    for (max_idle_time, connections) in [(Duration::from_secs(600), 1), (Duration::ZERO, 3)] {
        let path = file("");
        std::fs::remove_file(&path).unwrap();
        let listener = UnixListener::bind(&path).unwrap();
        let count = Arc::new(AtomicU32::new(0));
        let accepted = Arc::clone(&count);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                accepted.fetch_add(1, Ordering::SeqCst);
                tokio::spawn(async move {
                    let mut received = Vec::new();
                    while let Ok(byte) = stream.read_u8().await {
                        received.push(byte);
                        if received.ends_with(b"\r\n\r\nbody") {
                            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
                        }
                    }
                });
            }
        });
        let forwarder = forwarder(Endpoint::unix(&path), Trust::SystemRoots, max_idle_time);
        for _ in 0..3 {
            let answer = forwarder.send(request(None), later()).await.unwrap();
            answer.into_body().collect().await.unwrap();
            // Lets the connection notice that the answer was read.
            tokio::task::yield_now().await;
        }
        assert_eq!(count.load(Ordering::SeqCst), connections, "{max_idle_time:?}");
    }
}
