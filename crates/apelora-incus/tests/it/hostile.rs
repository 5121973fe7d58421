//! Tests the client against hostile peers, over a Unix socket and over TLS.
//!
//! The peers try to waste its time or memory, or impersonate another server.

use std::time::Duration;

use apelora_http::{HttpError, Part, TimeoutPhase};
use apelora_incus::{IncusError, Problem};
use serde_json::json;
use tokio::time::Instant;

use crate::bodies::envelope;
use crate::peer::{Peer, ReceivedRequest, Reply, http_response, socket, tls_pipe_client};
use crate::summary;

const JSON: &str = "application/json";

/// Maximum duration of a client call in these tests.
const LIMIT: Duration = Duration::from_secs(5);

/// The result of a failed request for the member list. The client reads at most 8 MiB of such a list.
struct Outcome {
    transport: &'static str,
    error: IncusError,
    elapsed: Duration,
    written: u64,
}

async fn outcomes(
    script: impl Fn(&ReceivedRequest) -> Reply + Clone + Send + Sync + 'static,
) -> [Outcome; 2] {
    let unix = async |script| {
        let peer = Peer::new(script);
        let socket = socket(&peer);
        let start = Instant::now();
        let error = socket.client().members(start + LIMIT).await.unwrap_err();
        Outcome { transport: "unix", error, elapsed: start.elapsed(), written: peer.written() }
    };
    let tls = async |script| {
        let peer = Peer::new(script);
        let start = Instant::now();
        let error = tls_pipe_client(&peer).members(start + LIMIT).await.unwrap_err();
        Outcome { transport: "tls", error, elapsed: start.elapsed(), written: peer.written() }
    };
    [unix(script.clone()).await, tls(script).await]
}

#[tokio::test(start_paused = true)]
async fn slowness_ends_at_the_deadline() {
    let body = envelope(&json!([])).to_string().into_bytes();
    let all = http_response(200, JSON, &body);
    let head = all[..all.len() - body.len()].to_vec();
    let pause = Duration::from_millis(700);
    let (slow_head, fast_head) = (all.clone(), head.clone());
    let slow: [(Box<dyn Fn() -> Reply + Send + Sync>, TimeoutPhase); 4] = [
        (Box::new(|| Reply::Never), TimeoutPhase::Head),
        (Box::new(move || Reply::Drip(Vec::new(), slow_head.clone(), pause)), TimeoutPhase::Head),
        (Box::new(move || Reply::Drip(fast_head.clone(), body.clone(), pause)), TimeoutPhase::Body),
        (Box::new(move || Reply::Keep(head.clone())), TimeoutPhase::Body),
    ];
    for (reply, expected) in slow {
        let reply = std::sync::Arc::new(reply);
        for Outcome { transport, error, elapsed, .. } in outcomes(move |_| reply()).await {
            match &error.problem {
                Problem::Http(HttpError::Deadline { during, sent: true, .. }) => {
                    assert_eq!(*during, expected, "{transport}");
                }
                _ => panic!("{transport}: {error}"),
            }
            assert_eq!(elapsed, LIMIT, "{transport}, {expected}");
        }
    }
}

const MAX_MEMBERS_BYTES: u64 = 8 << 20;

#[tokio::test]
async fn too_much_is_refused_and_not_taken() {
    // The cases: a declared length of 100 MB, endless chunks, an endless body without a length, an endless
    // head.
    let piece = [b'a'; 16 << 10];
    let chunk = [format!("{:x}\r\n", piece.len()).as_bytes(), &piece, b"\r\n"].concat();
    let start = |rest: &str| format!("HTTP/1.1 200 OK\r\nContent-Type: {JSON}\r\n{rest}").into_bytes();
    for (first, again, part) in [
        (start("Content-Length: 100000000\r\n\r\n"), piece.to_vec(), Part::Body),
        (start("Transfer-Encoding: chunked\r\n\r\n"), chunk, Part::Body),
        (start("\r\n"), piece.to_vec(), Part::Body),
        (start("X-Filler: "), piece.to_vec(), Part::Head),
    ] {
        let script = move |_: &ReceivedRequest| Reply::Endless(first.clone(), again.clone());
        for Outcome { transport, error, written, .. } in outcomes(script).await {
            match &error.problem {
                Problem::Http(HttpError::TooLarge { part: actual, .. }) => {
                    assert_eq!(*actual, part, "{transport}");
                }
                _ => panic!("{transport}: {error}"),
            }
            assert!(written < MAX_MEMBERS_BYTES + (1 << 20), "{transport}: {written}");
        }
    }
}

/// The instance list has the largest size limit, 64 MiB. The client enforces it.
#[tokio::test]
async fn a_list_of_instances_has_its_limit() {
    let piece = vec![b' '; 1 << 20];
    let head = format!("HTTP/1.1 200 OK\r\nContent-Type: {JSON}\r\n\r\n").into_bytes();
    let peer = Peer::new(move |_| Reply::Endless(head.clone(), piece.clone()));
    let socket = socket(&peer);
    let refused = socket.client().instances(Instant::now() + Duration::from_secs(600)).await.unwrap_err();
    match refused.problem {
        Problem::Http(HttpError::TooLarge { part: Part::Body, limit, .. }) => assert_eq!(limit, 64 << 20),
        other => panic!("{other}"),
    }
    assert!(peer.written() < 66 << 20, "{}", peer.written());
}

#[tokio::test]
async fn nonsense_is_named() {
    let list = envelope(&json!([])).to_string();
    let nested = |open: &str, close: &str| {
        let metadata = format!("{}{}", open.repeat(500_000), close.repeat(500_000));
        list.replace("[]", &metadata)
    };
    let cut = &list[..list.len() / 2];
    let twice = format!("{list}{list}");
    for (reply, expected) in [
        (
            http_response(200, "text/html", b"<html>"),
            "not understood: content-type: text/html with status 200 is not JSON",
        ),
        (
            http_response(502, "text/html; charset=utf-8", b"<html>"),
            "not understood: content-type: text/html with status 502",
        ),
        // A valid body with the wrong content type.
        (http_response(200, "text/plain", list.as_bytes()), "not understood: content-type: text/plain"),
        (http_response(200, "", list.as_bytes()), "not understood: content-type: "),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}".to_vec(), "not understood: content-type: nothing"),
        (http_response(200, JSON, b""), "not understood: body: EOF"),
        (http_response(204, JSON, b""), "not understood: body: EOF"),
        (http_response(200, JSON, cut.as_bytes()), "not understood: body: EOF"),
        (http_response(200, JSON, twice.as_bytes()), "not understood: body: trailing characters"),
        (http_response(200, JSON, b"\xff\xfe{}"), "not understood: body: invalid utf-8"),
        (http_response(200, JSON, nested("[", "]").as_bytes()), "not understood: metadata[0]: invalid type"),
        (
            http_response(200, JSON, nested(r#"{"a":"#, "}").replacen(":}", ":1}", 1).as_bytes()),
            "not understood: metadata: invalid type",
        ),
        (http_response(200, JSON, "[".repeat(1_000_000).as_bytes()), "not understood: body: "),
        (http_response(301, JSON, list.as_bytes()), "the server answers with a redirect (301)"),
        (
            b"HTTP/1.1 302 -\r\nLocation: https://10.0.0.1:8443/1.0\r\nContent-Length: 0\r\n\r\n".to_vec(),
            "the server answers with a redirect (302)",
        ),
    ] {
        for Outcome { transport, error, .. } in outcomes(move |_| Reply::Keep(reply.clone())).await {
            let actual = summary::error(&error);
            assert!(
                actual.starts_with(expected),
                "{transport}: {}",
                actual.chars().take(300).collect::<String>()
            );
            assert!(error.to_string().len() < 3000, "{transport}");
        }
    }
}

/// Tests deeply nested JSON both in an ignored field of a member and in a field that is parsed.
#[tokio::test]
async fn deep_nesting_is_skipped_or_refused() {
    let deep = format!("{}{}", "[".repeat(500_000), "]".repeat(500_000));
    let member = r#"[{"server_name":"m1","status":"Online","message":"","roles":ROLES,"url":"u","database":true,
        "failure_domain":"default","architecture":"x86_64","config":CONFIG}]"#;
    let body = |roles: &str, config: &str| {
        let list = member.replace("ROLES", roles).replace("CONFIG", config);
        envelope(&json!("LIST")).to_string().replace("\"LIST\"", &list)
    };
    for (body, fine) in [(body("[]", &deep), true), (body(&deep, "{}"), false)] {
        let bytes = http_response(200, JSON, body.as_bytes());
        let peer = Peer::new(move |_| Reply::Keep(bytes.clone()));
        let read = tls_pipe_client(&peer).members(Instant::now() + LIMIT).await;
        assert_eq!(read.is_ok(), fine, "{read:?}");
    }
}

#[tokio::test]
async fn half_an_answer_is_none() {
    let list = envelope(&json!([])).to_string();
    let all = http_response(200, JSON, list.as_bytes());
    let head_only = all[..20].to_vec();
    let body_half = all[..all.len() - 5].to_vec();
    let chunked = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: {JSON}\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{list}\r\n",
        list.len()
    );
    for (bytes, status) in
        [(Vec::new(), None), (head_only, None), (body_half, Some(200)), (chunked.into_bytes(), Some(200))]
    {
        for Outcome { transport, error, .. } in outcomes(move |_| Reply::Close(bytes.clone())).await {
            match &error.problem {
                Problem::Http(HttpError::MaybeSent { status: actual, .. }) => {
                    assert_eq!(*actual, status, "{transport}");
                }
                _ => panic!("{transport}: {error}"),
            }
        }
    }
    for Outcome { transport, error, .. } in
        outcomes(|_| Reply::Close(b"SSH-2.0-OpenSSH_9.2\r\n".to_vec())).await
    {
        assert!(error.to_string().contains("does not speak HTTP/1.1"), "{transport}: {error}");
    }
}

/// An unsolicited answer must not be mistaken for the answer to the next request.
#[tokio::test]
async fn an_answer_too_many_is_not_the_next_one() {
    let fine = http_response(200, JSON, envelope(&json!([])).to_string().as_bytes());
    let forged = http_response(200, JSON, br#"{"type":"sync","operation":"","error_code":0,"error":"","metadata":[{"name":"p","driver":"ceph","status":"Created"}]}"#);
    let both = [fine.clone(), forged].concat();
    let peer = Peer::new(move |request| {
        Reply::Keep(if request.connection == 1 { both.clone() } else { fine.clone() })
    });
    let client = tls_pipe_client(&peer);
    client.members(Instant::now() + LIMIT).await.unwrap();
    assert!(client.pools(None, Instant::now() + LIMIT).await.unwrap().is_empty());
    assert_eq!(peer.connections(), 2);
}
