//! Tests against a real Keystone, which `scripts/suites/keystone` installs and starts.

mod lab;

use std::time::Duration;

use apelora_http::Method;
use apelora_keystone::{AccountError, AuthError, InvalidToken, KeystoneError, Validator};
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio::time::{sleep, timeout};

use lab::{RealKeystone, now, validate, validate_request, validate_with_retries};

const UNKNOWN: AuthError = AuthError::Invalid(InvalidToken::Unknown);

/// How soon the 503 must arrive when Keystone hangs: the validator's 5 s timeout plus a margin of 1 s.
const UNAVAILABLE_WITHIN: Duration = Duration::from_secs(6);

#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_every_persona_is_who_it_is() {
    let real = RealKeystone::acquire();
    let validator = real.validator("ironic");
    for account in real.personas() {
        let name = account["persona"].as_str().unwrap();
        let token = real.token(name).await;
        let identity = validate_with_retries(&validator, &token)
            .await
            .unwrap_or_else(|reason| panic!("{name}: {reason}"));
        assert_eq!(identity.user_id, account["user_id"], "{name}");
        assert_eq!(identity.user_domain_id.as_deref(), Some("default"), "{name}");
        let scope = account["scope"].as_str().unwrap();
        let project = if scope == "application_credential" || scope == "project" {
            account["project_id"].as_str()
        } else {
            None
        };
        assert_eq!(identity.project_id.as_deref(), project, "{name}");
        assert_eq!(identity.system_scope.as_deref(), (scope == "system").then_some("all"), "{name}");
        assert_eq!(identity.domain_id.as_deref(), (scope == "domain").then_some("default"), "{name}");
        let mut roles = identity.roles.clone();
        roles.sort();
        let implied: &[&str] = match (scope, account["role"].as_str().unwrap()) {
            ("none", _) => &[],
            (_, "admin") => &["admin", "manager", "member", "reader"],
            (_, "manager") => &["manager", "member", "reader"],
            (_, "member") => &["member", "reader"],
            (_, "reader") => &["reader"],
            (_, "service") => &["service"],
            other => panic!("{other:?}"),
        };
        assert_eq!(roles, implied, "{name}");
        assert!(identity.expires_at > now(), "{name}");
        assert_eq!(identity.access_rules.is_some(), name.ends_with("-rules"), "{name}");
    }
    println!("{} personas", real.personas().len());
    assert!(real.personas().len() >= 35);
}

#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_tokens_that_do_not_count_any_more() {
    let real = RealKeystone::acquire();
    let validator = real.validator("ironic");
    let token = real.token("outsider-member").await;
    assert!(validate_with_retries(&validator, &token).await.is_ok());
    // Some clients send the base64 padding that Keystone strips. Its length depends on the token's scope.
    let system = real.token("system-reader").await;
    for token in [&token, &system] {
        let padded = format!("{token:=<0$}", token.len().next_multiple_of(4));
        assert!(
            validate_with_retries(&validator, &padded).await.is_ok(),
            "{} bytes, padded to {}",
            token.len(),
            padded.len()
        );
    }
    for bad in ["garbage", &token[..token.len() - 9], &token.replacen('A', "B", 20), &"x".repeat(8 * 1024)] {
        let refused = validate_with_retries(&validator, bad).await;
        assert_eq!(refused, Err(UNKNOWN), "{} bytes", bad.len());
    }

    real.revoke(&token).await;
    assert_eq!(validate_with_retries(&validator, &token).await, Err(UNKNOWN), "revoked");

    let token = real.token("outsider-member").await;
    let user = real.persona("outsider-member")["user_id"].as_str().unwrap();
    let role = format!(
        "/v3/projects/{}/users/{user}/roles/{}",
        real.id("projects", "outsider"),
        real.id("roles", "member")
    );
    real.admin(Method::Delete, &role, &Value::Null).await;
    assert_eq!(validate_with_retries(&validator, &token).await, Err(UNKNOWN), "role taken away");
    real.admin(Method::Put, &role, &Value::Null).await;
    assert!(validate_with_retries(&validator, &token).await.is_ok(), "role given back");

    let enabled = |enabled: bool| json!({"user": {"enabled": enabled}});
    let path = format!("/v3/users/{user}");
    real.admin(Method::Patch, &path, &enabled(false)).await;
    assert_eq!(validate_with_retries(&validator, &token).await, Err(UNKNOWN), "user disabled");
    real.admin(Method::Patch, &path, &enabled(true)).await;
    assert_eq!(
        validate_with_retries(&validator, &token).await,
        Err(UNKNOWN),
        "an old token does not come back"
    );
    // A revocation also covers tokens issued later in the same second, so wait for the next one.
    sleep(Duration::from_millis(1_500)).await;
    let token = real.token("outsider-member").await;
    assert!(validate_with_retries(&validator, &token).await.is_ok());
}

/// A revoked token works until its cache entry expires (`docs/security.md`). Without a cache, it is rejected
/// at once.
#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_a_remembered_token_outlives_its_revocation() {
    let real = RealKeystone::acquire();
    let validator = Validator::new(real.config("ironic")).unwrap();
    let token = real.token("outsider-member").await;
    assert!(validate_with_retries(&validator, &token).await.is_ok());
    real.revoke(&token).await;
    assert!(validate(&validator, &token).await.is_ok());
    assert_eq!(validate_with_retries(&real.validator("ironic"), &token).await, Err(UNKNOWN));
}

#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_access_rules_and_service_tokens() {
    let real = RealKeystone::acquire();
    let validator = Validator::new(real.config("ironic")).unwrap();
    let token = real.token("owner-a-appcred-rules").await;
    assert_eq!(validate_with_retries(&validator, &token).await.unwrap().access_rules.unwrap().len(), 2);
    for (method, path, allowed) in [
        ("GET", "/v1/nodes", true),
        ("GET", "/v1/nodes/a/maintenance", true),
        ("POST", "/v1/nodes", false),
        ("PUT", "/v1/nodes/a/maintenance", false),
        ("GET", "/v1/chassis", false),
    ] {
        let refused = Err(AuthError::Invalid(InvalidToken::AccessRules));
        let outcome = validate_request(&validator, &token, None, method, path).await;
        assert_eq!(outcome.map(drop), if allowed { Ok(()) } else { refused }, "{method} {path}");
    }

    let (user, nova) = (real.token("owner-a-admin").await, real.token("nova").await);
    let system = real.token("system-service").await;
    let reader = real.token("owner-a-reader").await;
    for known in [&user, &nova, &system, &reader] {
        assert!(validate_with_retries(&validator, known).await.is_ok());
    }
    let forwarded = validate_request(&validator, &user, Some(&nova), "GET", "/v1/nodes").await.unwrap();
    assert_eq!(forwarded.service.unwrap().user_id, real.persona("nova")["user_id"]);
    let forwarded = validate_request(&validator, &user, Some(&system), "GET", "/v1/nodes").await.unwrap();
    assert_eq!(forwarded.system_scope, None);
    let refused = validate_request(&validator, &user, Some(&reader), "GET", "/v1/nodes").await;
    assert_eq!(refused, Err(AuthError::Invalid(InvalidToken::ServiceRole)));
    let refused = validate_request(&validator, &user, Some("garbage"), "GET", "/v1/nodes").await;
    assert_eq!(refused, Err(AuthError::Invalid(InvalidToken::ServiceToken)));
}

#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_an_account_that_does_not_work_is_told_apart() {
    let real = RealKeystone::acquire();
    let token = real.token("owner-a-reader").await;

    let mut config = real.config("ironic");
    config.credentials.password = "wrong".into();
    let refused = validate_with_retries(&Validator::new(config).unwrap(), &token).await;
    assert!(
        matches!(refused, Err(AuthError::OwnCredentials { reason: AccountError::Login(401), .. })),
        "wrong password: {refused:?}"
    );

    let mut config = real.config("ironic");
    config.credentials.project_name = "owner-a".to_owned();
    let refused = validate_with_retries(&Validator::new(config).unwrap(), &token).await;
    assert!(
        matches!(refused, Err(AuthError::OwnCredentials { reason: AccountError::Login(401), .. })),
        "no role in the project: {refused:?}"
    );

    let refused = validate_with_retries(&real.validator("outsider-member"), &token).await;
    assert!(
        matches!(refused, Err(AuthError::OwnCredentials { reason: AccountError::Forbidden, .. })),
        "no right to validate: {refused:?}"
    );
}

#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_our_own_token_is_replaced_when_it_was_revoked() {
    let real = RealKeystone::acquire();
    let validator = real.validator("ironic");
    let token = real.token("owner-a-member").await;
    assert!(validate_with_retries(&validator, &token).await.is_ok());
    // Disabling a user revokes its tokens for good.
    let path = format!("/v3/users/{}", real.persona("ironic")["user_id"].as_str().unwrap());
    real.admin(Method::Patch, &path, &json!({"user": {"enabled": false}})).await;
    real.admin(Method::Patch, &path, &json!({"user": {"enabled": true}})).await;
    // A revocation also covers tokens issued later in the same second, so wait for the next one.
    sleep(Duration::from_millis(1_500)).await;
    assert!(validate_with_retries(&validator, &token).await.is_ok());
}

#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_expired_tokens_and_our_own_short_one() {
    let real = RealKeystone::acquire();
    let validator = real.validator("ironic");
    let (old, expires_at) = short_token(&real, &validator).await;
    // Wait in real time for the token to expire. By then, the validator's own token has expired too.
    while now() <= expires_at {
        sleep(Duration::from_millis(500)).await;
    }
    assert_eq!(validate_with_retries(&validator, &old).await, Err(UNKNOWN));
    let nova = real.token("nova").await;
    let forwarded = validate_request(&validator, &old, Some(&nova), "GET", "/v1/nodes").await;
    assert_eq!(forwarded.unwrap().user_id, real.persona("owner-a-member")["user_id"]);
    let fresh = real.token("owner-a-member").await;
    assert!(validate_with_retries(&validator, &fresh).await.is_ok());
}

/// Returns a short-lived token, already validated once, and its expiry time.
///
/// The validator's own service token also expires by that time.
async fn short_token(real: &RealKeystone, validator: &Validator) -> (String, OffsetDateTime) {
    // Retry with longer lifetimes: under load, tokens may expire before two logins and a validation finish.
    for lifetime in [10, 30, 90] {
        let _short_lived = real.with_token_lifetime(lifetime);
        let token = real.token("owner-a-member").await;
        if let Ok(known) = validate_with_retries(validator, &token).await {
            return (token, known.expires_at);
        }
    }
    panic!("no token was known before it had ended");
}

async fn expect_unavailable(validator: &Validator, token: &str) -> KeystoneError {
    let outcome =
        timeout(UNAVAILABLE_WITHIN, validate(validator, token)).await.expect("an answer within six seconds");
    match outcome {
        Err(AuthError::Unavailable { reason, retry_after }) => {
            assert!(!retry_after.is_zero());
            reason
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_keystone_stopped_and_back() {
    let real = RealKeystone::acquire();
    let validator = real.validator("ironic");
    let token = real.token("owner-a-member").await;
    assert!(validate_with_retries(&validator, &token).await.is_ok());
    real.stop();
    for _ in 0..3 {
        let reason = expect_unavailable(&validator, &token).await;
        assert!(matches!(reason, KeystoneError::Unreachable(_) | KeystoneError::Broken(_)), "{reason:?}");
    }
    // A new validator that has never reached Keystone fails and recovers in the same way.
    let another = real.validator("ironic");
    expect_unavailable(&another, &token).await;
    real.start();
    assert!(validate_with_retries(&validator, &token).await.is_ok());
    assert!(validate_with_retries(&another, &token).await.is_ok());
}

#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_keystone_hung_and_back() {
    let real = RealKeystone::acquire();
    let validator = real.validator("ironic");
    let token = real.token("owner-a-member").await;
    assert!(validate_with_retries(&validator, &token).await.is_ok());
    let frozen = real.freeze();
    for _ in 0..2 {
        assert_eq!(expect_unavailable(&validator, &token).await, KeystoneError::Deadline);
    }
    let another = real.validator("ironic");
    assert_eq!(expect_unavailable(&another, &token).await, KeystoneError::Deadline);
    drop(frozen);
    assert!(validate_with_retries(&validator, &token).await.is_ok());
    assert!(validate_with_retries(&another, &token).await.is_ok());
}

#[tokio::test]
#[ignore = "needs Keystone: scripts/suites/keystone"]
async fn real_keystone_slow() {
    let real = RealKeystone::acquire();
    let validator = real.validator("ironic");
    let token = real.token("owner-a-member").await;
    assert!(validate_with_retries(&validator, &token).await.is_ok());
    let frozen = real.freeze();
    let validation = tokio::spawn({
        let (validator, token) = (validator.clone(), token.clone());
        async move { validate(&validator, &token).await }
    });
    sleep(Duration::from_secs(2)).await;
    drop(frozen);
    // Under heavy load the validation may time out, but it never returns a wrong result.
    match validation.await.unwrap() {
        Ok(identity) => assert_eq!(identity.user_id, real.persona("owner-a-member")["user_id"]),
        Err(reason) => {
            assert!(
                matches!(reason, AuthError::Unavailable { reason: KeystoneError::Deadline, .. }),
                "{reason:?}"
            );
        }
    }
    assert!(validate_with_retries(&validator, &token).await.is_ok());
}
