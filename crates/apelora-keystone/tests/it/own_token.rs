//! Tests the service's own token: login, renewal, replacement and refusal.

use std::time::Duration;

use apelora_keystone::{AccountError, AuthError};
use apelora_lab::keystone::{Keystone, KeystoneCall};
use apelora_lab::redfish::{FullResponse, HttpReply};
use tokio::task::JoinSet;
use tokio::time::{advance, sleep};

use crate::support::{Lab, PASSWORD, body};

fn lab() -> Lab {
    let lab = Lab::with_limits(|l| l.cache = Duration::ZERO);
    lab.keystone().add_token("the-token", body("nova"));
    lab
}

async fn expect_account_error(lab: &Lab) -> (AccountError, Duration) {
    match lab.validate("the-token").await {
        Err(AuthError::OwnCredentials { reason, retry_after }) => (reason, retry_after),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn it_is_got_once_and_sent_as_the_service() {
    let lab = lab();
    assert_eq!(lab.validator.log_in().await, Ok(()));
    for _ in 0..5 {
        assert!(lab.validate("the-token").await.is_ok());
    }
    assert_eq!(lab.request_counts(), (5, 1));
    let received = lab.keystone().last(KeystoneCall::Validate).unwrap();
    assert_eq!(received.path, "/v3/auth/tokens?nocatalog");
    assert_eq!(received.header("x-auth-token"), Some("own-token-1"));
    assert_eq!(received.header("x-subject-token"), Some("the-token"));
    assert_eq!(received.header("openstack-identity-access-rules"), Some("1.0"));
    assert_eq!(lab.connections(), 1);
}

#[tokio::test(start_paused = true)]
async fn it_is_renewed_early_and_beside_the_requests() {
    let lab = lab();
    lab.keystone().set_token_lifetime("2026-11-30T00:00:00Z", "2026-11-30T00:01:40Z");
    assert!(lab.validate("the-token").await.is_ok());
    advance(Duration::from_secs(79)).await;
    assert!(lab.validate("the-token").await.is_ok());
    assert_eq!(lab.request_counts().1, 1);

    // The request does not wait for the renewal, even if it hangs.
    lab.keystone().override_reply(
        KeystoneCall::LogIn,
        Some(HttpReply::Delayed(Duration::from_secs(60), Box::new(HttpReply::Drop))),
    );
    advance(Duration::from_secs(1)).await;
    assert!(lab.validate("the-token").await.is_ok());
    sleep(Duration::from_millis(10)).await;
    assert_eq!(lab.request_counts().1, 2);
    assert!(lab.validate("the-token").await.is_ok());
    assert_eq!(lab.request_counts().1, 2, "one renewal at a time");

    lab.keystone().override_reply(KeystoneCall::LogIn, None);
    sleep(Duration::from_secs(6)).await;
    assert!(lab.validate("the-token").await.is_ok());
    sleep(Duration::from_millis(10)).await;
    assert!(lab.validate("the-token").await.is_ok());
    assert_eq!(lab.request_counts().1, 3);
    assert_eq!(
        lab.keystone().last(KeystoneCall::Validate).unwrap().header("x-auth-token"),
        Some("own-token-2")
    );
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_fails_is_no_trouble_before_the_old_one_dies() {
    let lab = lab();
    lab.keystone().set_token_lifetime("2026-11-30T00:00:00Z", "2026-11-30T00:01:40Z");
    assert!(lab.validate("the-token").await.is_ok());
    lab.keystone().override_reply(KeystoneCall::LogIn, Some(HttpReply::Full(FullResponse::empty(500))));
    for _ in 0..19 {
        // Unlike `advance`, `sleep` lets the renewal task finish.
        sleep(Duration::from_secs(5)).await;
        for _ in 0..3 {
            assert!(lab.validate("the-token").await.is_ok());
            sleep(Duration::from_millis(1)).await;
        }
    }
    let renewals = lab.request_counts().1 - 1;
    assert!((3..=4).contains(&renewals), "{renewals} tries in the last 20 s");
    sleep(Duration::from_secs(6)).await;
    assert!(matches!(lab.validate("the-token").await, Err(AuthError::Unavailable { .. })));
    lab.keystone().override_reply(KeystoneCall::LogIn, None);
    assert!(lab.validate("the-token").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_refused_one_is_replaced_once_for_all() {
    let lab = lab();
    assert!(lab.validate("the-token").await.is_ok());
    lab.keystone().revoke_service_tokens();
    let mut all = JoinSet::new();
    for n in 0..30 {
        let token = format!("token-{n}");
        lab.keystone().add_token(&token, body("nova"));
        let lab = lab.clone();
        all.spawn(async move { lab.validate(&token).await.unwrap().user_name });
    }
    assert_eq!(all.join_all().await.len(), 30);
    assert_eq!(lab.request_counts().1, 2);
}

#[tokio::test(start_paused = true)]
async fn a_new_one_that_is_refused_too_is_our_trouble() {
    let lab = lab();
    let refused = FullResponse::json(401, &serde_json::json!({"error": {"code": 401, "message": "-"}}));
    lab.keystone().override_reply(KeystoneCall::Validate, Some(HttpReply::Full(refused)));
    assert_eq!(expect_account_error(&lab).await, (AccountError::TokenRefused, Duration::from_secs(5)));
    assert_eq!(lab.request_counts(), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn an_account_without_the_role_is_our_trouble() {
    let lab = lab();
    let refused = FullResponse::json(403, &serde_json::json!({"error": {"code": 403, "message": "-"}}));
    lab.keystone().override_reply(KeystoneCall::Validate, Some(HttpReply::Full(refused)));
    assert_eq!(expect_account_error(&lab).await.0, AccountError::Forbidden);
    lab.keystone().override_reply(KeystoneCall::Validate, None);
    assert!(lab.validate("the-token").await.is_ok(), "once it has the role");
}

#[tokio::test(start_paused = true)]
async fn a_wrong_password_is_not_tried_again_at_once() {
    let lab = lab();
    lab.keystone().set_account(Keystone::account("apelora", "another", "service", "Default"));
    assert_eq!(expect_account_error(&lab).await, (AccountError::Login(401), Duration::from_secs(30)));
    advance(Duration::from_secs(20)).await;
    for _ in 0..10 {
        let (reason, retry_after) = expect_account_error(&lab).await;
        assert_eq!(reason, AccountError::Login(401));
        assert!((9..=10).contains(&retry_after.as_secs()), "{retry_after:?}");
    }
    assert_eq!(lab.request_counts(), (0, 1));

    // Once the operator fixes the account in Keystone, the service recovers without a restart.
    lab.keystone().set_account(Keystone::account("apelora", PASSWORD, "service", "Default"));
    advance(Duration::from_secs(11)).await;
    assert!(lab.validate("the-token").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_log_in_that_tells_too_little_is_no_log_in() {
    let lab = lab();
    let times = |issued: &str, expires: &str| serde_json::json!({"token": {"issued_at": issued, "expires_at": expires}});
    let good = times("2026-11-30T00:00:00.000000Z", "2026-11-30T01:00:00.000000Z");
    let login_reply = |body: &serde_json::Value, token: &str| {
        FullResponse::json(201, body).with_header("X-Subject-Token", token)
    };
    for answer in [
        FullResponse::json(201, &good),
        login_reply(&good, ""),
        login_reply(&good, "two words"),
        login_reply(&good, &"x".repeat(9_000)),
        login_reply(&serde_json::json!({}), "t"),
        login_reply(&times("now", "later"), "t"),
        login_reply(&times("2026-11-30T01:00:00Z", "2026-11-30T00:00:00Z"), "t"),
        login_reply(&times("2026-11-30T01:00:00Z", "2026-11-30T01:00:00Z"), "t"),
        FullResponse::empty(201),
        FullResponse::empty(200),
    ] {
        lab.keystone().override_reply(KeystoneCall::LogIn, Some(HttpReply::Full(answer.clone())));
        let refused = lab.validate("the-token").await;
        assert!(matches!(refused, Err(AuthError::Unavailable { .. })), "{answer:?} {refused:?}");
    }
    assert_eq!(lab.request_counts().0, 0);
    // An absurdly long token lifetime is capped and causes no failure.
    let long_lived = login_reply(&times("0001-01-01T00:00:00Z", "9999-12-31T00:00:00Z"), "own-token-x");
    lab.keystone().override_reply(KeystoneCall::LogIn, Some(HttpReply::Full(long_lived)));
    assert_eq!(lab.validator.log_in().await, Ok(()));
}
