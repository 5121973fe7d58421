//! Tests a Keystone that is hung, slow, faulty or unreachable. Validations must fail by their deadline, and
//! succeed again once Keystone recovers.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use apelora_keystone::{AuthError, AuthRequest, InvalidToken, KeystoneError, Trust, Validator};
use apelora_lab::keystone::KeystoneCall;
use apelora_lab::redfish::{AfterResponse, CertificateAuthority, Framing, FullResponse, HttpReply};
use serde_json::json;
use tokio::time::{Instant, advance};

use crate::support::{Lab, NOW, body, ca_file, config, far_deadline, server, token};

fn lab() -> Lab {
    let lab = Lab::with_limits(|l| l.cache = Duration::ZERO);
    lab.keystone().add_token("the-token", body("nova"));
    lab
}

async fn expect_unavailable(lab: &Lab) -> (KeystoneError, Duration) {
    let start = Instant::now();
    let outcome = lab.validate("the-token").await;
    let elapsed = start.elapsed();
    assert!(elapsed <= Duration::from_millis(5_001), "{elapsed:?}");
    match outcome {
        Err(AuthError::Unavailable { reason, retry_after }) => (reason, retry_after),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn whatever_keystone_does_there_is_an_answer_in_time() {
    let hang = HttpReply::Delayed(Duration::from_secs(3600), Box::new(HttpReply::Drop));
    let valid = FullResponse::json(200, &body("nova"));
    let drip = FullResponse { byte_delay: Some(Duration::from_millis(100)), ..valid.clone() };
    let huge_length = FullResponse { body: vec![b' '; 1 << 20], ..valid.clone() };
    let huge_chunked = FullResponse { framing: Framing::Chunked, ..huge_length.clone() };
    let huge_head = valid.clone().with_header("X-Filler", &"x".repeat(100_000));
    let chunk = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
    let endless = HttpReply::Endless(chunk, b"4\r\n    \r\n".to_vec());
    let endless_head = HttpReply::Endless(b"HTTP/1.1 200 OK\r\n".to_vec(), b"X-More: x\r\n".to_vec());
    let text = |status: u16, text: &str| FullResponse {
        body: text.as_bytes().to_vec(),
        ..FullResponse::empty(status)
    };
    let replies = [
        ("hang", hang),
        ("drip", HttpReply::Full(drip)),
        ("huge", HttpReply::Full(huge_length)),
        ("huge in chunks", HttpReply::Full(huge_chunked)),
        ("huge head", HttpReply::Full(huge_head)),
        ("endless", endless),
        ("endless head", endless_head),
        ("closed", HttpReply::Drop),
        ("not HTTP", HttpReply::Endless(b"SSH-2.0-x\r\n".to_vec(), b"x".to_vec())),
        ("500", HttpReply::Full(text(500, "{\"error\": {\"code\": 500}}"))),
        ("502", HttpReply::Full(text(502, "<html>"))),
        ("503", HttpReply::Full(text(503, ""))),
        ("400", HttpReply::Full(text(400, "{\"error\": {\"code\": 400}}"))),
        ("404 of a proxy", HttpReply::Full(text(404, "<html>"))),
        ("404 with another code", HttpReply::Full(text(404, "{\"error\": {\"code\": 500}}"))),
        ("302", HttpReply::Full(FullResponse::empty(302).with_header("Location", "https://192.0.2.99/v3"))),
        ("204", HttpReply::Full(FullResponse::empty(204))),
        ("empty", HttpReply::Full(text(200, ""))),
        ("garbage", HttpReply::Full(text(200, "garbage"))),
        ("another document", HttpReply::Full(text(200, "{\"version\": {\"id\": \"v3.14\"}}"))),
        ("half", HttpReply::Full(text(200, "{\"token\": {\"user\": {\"id\": \"u\""))),
        ("deep", HttpReply::Full(text(200, &"[".repeat(100_000)))),
        ("null", HttpReply::Full(FullResponse::json(200, &json!({"token": null})))),
    ];
    let lab = lab();
    for (name, reply) in replies {
        for call in [KeystoneCall::LogIn, KeystoneCall::Validate] {
            lab.keystone().revoke_service_tokens();
            // Let the service's own token expire, so that the next validation starts with a login.
            advance(Duration::from_secs(3601)).await;
            lab.keystone().override_reply(call, Some(reply.clone()));
            if call == KeystoneCall::LogIn && name == "400" {
                assert!(matches!(lab.validate("the-token").await, Err(AuthError::OwnCredentials { .. })));
                advance(Duration::from_secs(30)).await;
            } else {
                let (_, retry_after) = expect_unavailable(&lab).await;
                assert_eq!(retry_after, Duration::from_secs(5), "{name}");
            }
            lab.keystone().override_reply(call, None);
            assert_eq!(
                lab.validate("the-token").await.unwrap().user_name,
                "nova",
                "after {name} at {call:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_caller_may_want_it_sooner() {
    let lab = lab();
    let hang = HttpReply::Delayed(Duration::from_secs(3600), Box::new(HttpReply::Drop));
    lab.keystone().override_reply(KeystoneCall::Validate, Some(hang));
    let token = token("the-token");
    let request = AuthRequest { token: &token, service_token: None, method: "GET", path: "/v1/nodes" };
    let start = Instant::now();
    let deadline = start + Duration::from_secs(2);
    let outcome = lab.validator.validate(&request, NOW, deadline).await;
    assert!(matches!(outcome, Err(AuthError::Unavailable { reason: KeystoneError::Deadline, .. })));
    assert_eq!(start.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn user_and_service_token_together_are_decided_in_time() {
    let lab = lab();
    lab.keystone().add_token("service", body("nova"));
    let slow = HttpReply::Delayed(
        Duration::from_secs(3),
        Box::new(HttpReply::Full(FullResponse::json(200, &body("nova")))),
    );
    lab.keystone().override_reply(KeystoneCall::Validate, Some(slow));
    let start = Instant::now();
    let outcome = lab.validate_with_service("the-token", "service").await;
    assert!(
        matches!(outcome, Err(AuthError::Unavailable { reason: KeystoneError::Deadline, .. })),
        "{outcome:?}"
    );
    assert_eq!(start.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn keystone_may_say_when_to_come_again_within_reason() {
    let lab = lab();
    for (status, header, expected_secs) in [
        (503, "17", 17),
        (429, "2", 2),
        (503, "0", 1),
        (503, "86400", 60),
        (503, "-1", 5),
        (503, "Fri, 31 Dec 2027 23:59:59 GMT", 5),
    ] {
        let answer = FullResponse::empty(status).with_header("Retry-After", header);
        lab.keystone().override_reply(KeystoneCall::Validate, Some(HttpReply::Full(answer)));
        let (reason, retry_after) = expect_unavailable(&lab).await;
        assert!(matches!(reason, KeystoneError::Status { status: actual, .. } if actual == status));
        assert_eq!(retry_after, Duration::from_secs(expected_secs), "{header}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_refused_connect_is_tried_again_and_two_are_not() {
    let lab = lab();
    lab.refuse(1);
    assert!(lab.validate("the-token").await.is_ok());
    let lab = self::lab();
    lab.refuse(2);
    let (reason, _) = expect_unavailable(&lab).await;
    assert!(
        matches!(&reason, KeystoneError::Unreachable(text) if text.contains("check address")),
        "{reason:?}"
    );
    assert!(lab.validate("the-token").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_host_that_swallows_everything_is_given_up_in_time() {
    let lab = lab();
    lab.refuse(u32::MAX);
    assert_eq!(expect_unavailable(&lab).await.0, KeystoneError::Deadline);
    lab.refuse(0);
    assert!(lab.validate("the-token").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_was_closed_meanwhile_is_not_noticed_by_the_caller() {
    let lab = lab();
    assert!(lab.validate("the-token").await.is_ok());
    let last = FullResponse { after: AfterResponse::CloseSilently, ..FullResponse::json(200, &body("nova")) };
    lab.keystone().override_reply(KeystoneCall::Validate, Some(HttpReply::Full(last)));
    for _ in 0..3 {
        assert!(lab.validate("the-token").await.is_ok());
    }
    assert_eq!(lab.connections(), 3, "one for the log-in and two answers, then one for each");
    // If the connection closes during a request, the request is retried exactly once on a new connection.
    lab.keystone().override_reply(KeystoneCall::Validate, None);
    assert!(lab.validate("the-token").await.is_ok());
    let requests_before = lab.request_counts().0;
    lab.keystone().override_reply(KeystoneCall::Validate, Some(HttpReply::Drop));
    assert!(matches!(expect_unavailable(&lab).await.0, KeystoneError::Broken(_)));
    assert_eq!(lab.request_counts().0, requests_before + 2);
}

#[tokio::test(start_paused = true)]
async fn an_old_idle_connection_is_not_used() {
    let lab = lab();
    assert!(lab.validate("the-token").await.is_ok());
    advance(Duration::from_secs(29)).await;
    assert!(lab.validate("the-token").await.is_ok());
    assert_eq!(lab.connections(), 1);
    advance(Duration::from_secs(31)).await;
    assert!(lab.validate("the-token").await.is_ok());
    assert_eq!(lab.connections(), 2);
}

/// Over real sockets, the validator trusts only the configured CA and sends no secret to an untrusted server.
#[tokio::test]
async fn the_certificate_must_be_one_of_the_operators() {
    let server = server(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let listening = server.listen((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
    let url = format!("https://{}/v3", listening.address());
    server.handler().add_token("the-token", body("nova"));
    let token = token("the-token");
    let request = AuthRequest { token: &token, service_token: None, method: "GET", path: "/v1/nodes" };

    let good = Validator::new(config(&url)).unwrap();
    assert_eq!(good.validate(&request, NOW, far_deadline()).await.unwrap().user_name, "nova");
    assert_eq!(good.url(), url);

    let requests = server.stats().requests();
    let other = CertificateAuthority::new("Another authority").unwrap();
    let mut wrong = config(&url);
    wrong.trust = Trust::CaFile(ca_file(other.pem()));
    let refused = Validator::new(wrong).unwrap().validate(&request, NOW, far_deadline()).await.unwrap_err();
    assert!(matches!(refused, AuthError::Unavailable { reason: KeystoneError::Tls(_), .. }), "{refused:?}");
    assert!(refused.to_string().contains("CA file"), "{refused}");
    assert_eq!(server.stats().requests(), requests);
    assert_eq!(good.validate(&request, NOW, far_deadline()).await.unwrap().user_name, "nova");
    assert_eq!(AuthError::Invalid(InvalidToken::Unknown).retry_after(), None);
}
