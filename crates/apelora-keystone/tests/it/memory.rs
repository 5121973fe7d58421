//! Tests that each token needs only one request to Keystone, and how long results are cached.

use std::time::Duration;

use apelora_keystone::{AuthError, InvalidToken, KeystoneError};
use apelora_lab::keystone::KeystoneCall;
use apelora_lab::redfish::{FullResponse, HttpReply};
use time::macros::datetime;
use tokio::task::JoinSet;
use tokio::time::{Instant, advance, sleep};

use crate::support::{Lab, NOW, body, far_deadline, token};

const UNKNOWN: AuthError = AuthError::Invalid(InvalidToken::Unknown);

fn delayed_reply(seconds: u64, persona: &str) -> Option<HttpReply> {
    let answer = HttpReply::Full(FullResponse::json(200, &body(persona)));
    Some(HttpReply::Delayed(Duration::from_secs(seconds), Box::new(answer)))
}

#[tokio::test(start_paused = true)]
async fn a_hundred_who_ask_at_once_are_one_request() {
    for limits in [Duration::from_secs(300), Duration::ZERO] {
        let lab = Lab::with_limits(|l| l.cache = limits);
        lab.keystone().override_reply(KeystoneCall::Validate, delayed_reply(1, "nova"));
        let mut all = JoinSet::new();
        for _ in 0..100 {
            let lab = lab.clone();
            all.spawn(async move { lab.validate("the-token").await.unwrap().user_name });
        }
        assert_eq!(all.join_all().await, vec!["nova"; 100]);
        assert_eq!(lab.request_counts(), (1, 1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_hundred_on_several_threads_are_one_request() {
    let lab = Lab::new();
    lab.keystone().add_token("the-token", body("nova"));
    let mut all = JoinSet::new();
    for _ in 0..100 {
        let lab = lab.clone();
        all.spawn(async move { lab.validate("the-token").await.unwrap().user_name });
    }
    assert_eq!(all.join_all().await, vec!["nova"; 100]);
    assert_eq!(lab.request_counts(), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_revoked_during_its_validation_is_not_cached() {
    let lab = Lab::new();
    lab.keystone().add_token("the-token", body("nova"));
    lab.keystone().override_reply(KeystoneCall::Validate, delayed_reply(2, "nova"));
    let log_out = async {
        sleep(Duration::from_secs(1)).await;
        lab.keystone().override_reply(KeystoneCall::Validate, None);
        lab.validator.revoke(&token("the-token"), far_deadline()).await.unwrap();
        assert_eq!(lab.validate("the-token").await, Err(UNKNOWN));
    };
    let (earlier_request, other, ()) =
        tokio::join!(lab.validate("the-token"), lab.validate("other"), log_out);
    assert!(earlier_request.is_ok() && other.is_ok());
    assert_eq!(lab.validate("the-token").await, Err(UNKNOWN));
    assert!(lab.validate("other").await.is_ok(), "other tokens are still cached");
}

#[tokio::test(start_paused = true)]
async fn the_question_goes_on_when_the_first_asker_leaves() {
    let lab = Lab::new();
    lab.keystone().override_reply(KeystoneCall::Validate, delayed_reply(2, "nova"));
    let first = tokio::spawn({
        let lab = lab.clone();
        async move { lab.validate("the-token").await }
    });
    sleep(Duration::from_millis(500)).await;
    let second = tokio::spawn({
        let lab = lab.clone();
        async move { lab.validate("the-token").await }
    });
    sleep(Duration::from_millis(500)).await;
    first.abort();
    assert_eq!(second.await.unwrap().unwrap().user_name, "nova");
    assert_eq!(lab.request_counts(), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn who_joins_late_has_all_of_its_time() {
    let lab = Lab::new();
    lab.keystone().override_reply(KeystoneCall::Validate, delayed_reply(3600, "nova"));
    let first = tokio::spawn({
        let lab = lab.clone();
        async move { lab.validate("the-token").await }
    });
    sleep(Duration::from_millis(4_900)).await;
    lab.keystone().override_reply(KeystoneCall::Validate, delayed_reply(3, "nova"));
    assert_eq!(lab.validate("the-token").await.unwrap().user_name, "nova");
    assert!(first.await.unwrap().is_err());
    assert_eq!(lab.request_counts(), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_valid_token_is_remembered_for_the_cache_time() {
    let lab = Lab::new();
    lab.keystone().add_token("the-token", body("nova"));
    for _ in 0..3 {
        assert!(lab.validate("the-token").await.is_ok());
    }
    assert_eq!(lab.request_counts().0, 1);

    // A revoked token keeps working only until its cache entry expires.
    lab.keystone().revoke_token("the-token");
    advance(Duration::from_secs(299)).await;
    assert!(lab.validate("the-token").await.is_ok());
    advance(Duration::from_secs(2)).await;
    assert_eq!(lab.validate("the-token").await, Err(UNKNOWN));
    assert_eq!(lab.request_counts().0, 2);
}

#[tokio::test(start_paused = true)]
async fn without_a_cache_a_revocation_counts_at_once() {
    let lab = Lab::with_limits(|l| (l.cache, l.refusal_cache) = (Duration::ZERO, Duration::ZERO));
    lab.keystone().add_token("the-token", body("nova"));
    assert!(lab.validate("the-token").await.is_ok());
    lab.keystone().revoke_token("the-token");
    assert_eq!(lab.validate("the-token").await, Err(UNKNOWN));
    lab.keystone().add_token("the-token", body("nova"));
    assert!(lab.validate("the-token").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_remembered_token_ends_when_it_expires() {
    let lab = Lab::new();
    lab.keystone().add_token("the-token", body("nova"));
    let expires = lab.validate("the-token").await.unwrap().expires_at;
    assert!(expires > NOW);
    assert!(lab.validate_at("the-token", expires - Duration::from_micros(1)).await.is_ok());
    assert_eq!(lab.validate_at("the-token", expires).await, Err(AuthError::Invalid(InvalidToken::Expired)));
    assert_eq!(lab.request_counts().0, 1);
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_expired_here_does_not_count_whatever_keystone_says() {
    let lab = Lab::new();
    lab.keystone().add_token("the-token", body("nova"));
    let late = datetime!(2026-11-30 09:00 UTC);
    assert_eq!(lab.validate_at("the-token", late).await, Err(AuthError::Invalid(InvalidToken::Expired)));
    // The time spent waiting for Keystone counts too.
    let lab = Lab::new();
    let expires = {
        lab.keystone().add_token("other", body("nova"));
        lab.validate("other").await.unwrap().expires_at
    };
    lab.keystone().override_reply(KeystoneCall::Validate, delayed_reply(3, "nova"));
    let just_before = expires - Duration::from_secs(2);
    assert_eq!(
        lab.validate_at("the-token", just_before).await,
        Err(AuthError::Invalid(InvalidToken::Expired))
    );
}

#[tokio::test(start_paused = true)]
async fn an_unknown_token_is_remembered_for_a_moment() {
    let lab = Lab::new();
    for _ in 0..10 {
        assert_eq!(lab.validate("the-token").await, Err(UNKNOWN));
    }
    assert_eq!(lab.request_counts().0, 1);
    // A rejected token can become valid again, for example when the user's role is restored.
    lab.keystone().add_token("the-token", body("nova"));
    advance(Duration::from_secs(5)).await;
    assert!(lab.validate("the-token").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn no_decision_is_not_remembered() {
    let lab = Lab::new();
    lab.keystone().override_reply(KeystoneCall::Validate, Some(HttpReply::Full(FullResponse::empty(500))));
    assert!(matches!(lab.validate("the-token").await, Err(AuthError::Unavailable { .. })));
    lab.keystone().override_reply(KeystoneCall::Validate, None);
    lab.keystone().add_token("the-token", body("nova"));
    assert!(lab.validate("the-token").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn memory_is_bounded_and_garbage_drives_out_garbage_only() {
    let lab = Lab::with_limits(|l| (l.cache_entries, l.refusal_cache_entries) = (2, 2));
    for token in ["a", "b", "c"] {
        lab.keystone().add_token(token, body("nova"));
        assert!(lab.validate(token).await.is_ok());
    }
    for n in 0..50 {
        assert_eq!(lab.validate(&format!("garbage-{n}")).await, Err(UNKNOWN));
    }
    assert_eq!(lab.request_counts().0, 53);
    assert!(lab.validate("b").await.is_ok());
    assert!(lab.validate("c").await.is_ok());
    assert_eq!(lab.request_counts().0, 53);
    assert!(lab.validate("a").await.is_ok());
    assert_eq!(lab.validate("garbage-0").await, Err(UNKNOWN));
    assert_eq!(lab.request_counts().0, 55);
}

#[tokio::test(start_paused = true)]
async fn requests_at_one_time_are_bounded_and_connections_are_used_again() {
    let lab = Lab::with_limits(|l| l.concurrent = 10);
    lab.keystone().override_reply(KeystoneCall::Validate, delayed_reply(1, "nova"));
    let mut all = JoinSet::new();
    let start = Instant::now();
    for n in 0..40 {
        let lab = lab.clone();
        all.spawn(async move { lab.validate(&format!("token-{n}")).await.unwrap().user_name });
    }
    assert_eq!(all.join_all().await.len(), 40);
    assert_eq!(start.elapsed().as_secs(), 4, "ten at a time, one second each");
    assert_eq!(lab.request_counts(), (40, 1));
    assert_eq!(lab.connections(), 10);
}

#[tokio::test(start_paused = true)]
async fn beyond_the_waiting_ones_there_is_no_decision_at_once() {
    let lab = Lab::with_limits(|l| (l.concurrent, l.waiting) = (2, 5));
    lab.keystone().override_reply(KeystoneCall::Validate, delayed_reply(60, "nova"));
    let mut all = JoinSet::new();
    for n in 0..5 {
        let lab = lab.clone();
        all.spawn(async move { lab.validate(&format!("token-{n}")).await });
    }
    sleep(Duration::from_secs(1)).await;
    let start = Instant::now();
    let overloaded = lab.validate("one-more").await;
    assert!(
        matches!(overloaded, Err(AuthError::Unavailable { reason: KeystoneError::Overloaded, .. })),
        "{overloaded:?}"
    );
    assert_eq!(start.elapsed(), Duration::ZERO);
    for outcome in all.join_all().await {
        assert!(
            matches!(outcome, Err(AuthError::Unavailable { reason: KeystoneError::Deadline, .. })),
            "{outcome:?}"
        );
    }
    // The validations that timed out have freed their slots in the queue.
    lab.keystone().override_reply(KeystoneCall::Validate, None);
    lab.keystone().add_token("one-more", body("nova"));
    assert!(lab.validate("one-more").await.is_ok());
}
