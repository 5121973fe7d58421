//! Tests access rules, service tokens, and tokens that are refused without a request to Keystone.

use apelora_keystone::{AuthError, AuthRequest, Identity, InvalidToken, MAX_TOKEN_BYTES, Token};
use apelora_lab::keystone::KeystoneCall;
use serde_json::json;

use crate::support::{Lab, NOW, body, far_deadline, token};

fn with_rules(rules: &serde_json::Value) -> serde_json::Value {
    let mut body = body("owner-a-appcred");
    body["token"]["application_credential"]["access_rules"] = rules.clone();
    body
}

async fn validate(lab: &Lab, raw: &str, method: &str, path: &str) -> Result<Identity, AuthError> {
    let token = token(raw);
    let request = AuthRequest { token: &token, service_token: None, method, path };
    lab.validator.validate(&request, NOW, far_deadline()).await
}

#[tokio::test(start_paused = true)]
async fn rules_are_enforced_on_remembered_answers_too() {
    let lab = Lab::new();
    lab.keystone().add_token(
        "ruled",
        with_rules(&json!([
            {"id": "1", "service": "baremetal", "method": "GET", "path": "/v1/nodes/**"},
            {"id": "2", "service": "baremetal", "method": "PUT", "path": "/v1/nodes/{node}/maintenance"},
            {"id": "3", "service": "compute", "method": "DELETE", "path": "/v1/nodes/**"},
        ])),
    );
    for (method, path, allowed) in [
        ("GET", "/v1/nodes/a", true),
        ("GET", "/v1/nodes/a/maintenance", true),
        ("GET", "/v1/nodes", false),
        ("GET", "/v1/chassis", false),
        ("PUT", "/v1/nodes/a/maintenance", true),
        ("PUT", "/v1/nodes/a/states/power", false),
        ("POST", "/v1/nodes/a/maintenance", false),
        ("DELETE", "/v1/nodes/a", false),
    ] {
        let outcome = validate(&lab, "ruled", method, path).await;
        if allowed {
            assert_eq!(outcome.unwrap().access_rules.unwrap().len(), 3, "{method} {path}");
        } else {
            assert_eq!(outcome, Err(AuthError::Invalid(InvalidToken::AccessRules)), "{method} {path}");
        }
    }
    assert_eq!(lab.request_counts().0, 1);
}

#[tokio::test(start_paused = true)]
async fn an_empty_list_of_rules_allows_nothing() {
    let lab = Lab::new();
    lab.keystone().add_token("ruled", with_rules(&json!([])));
    let refused = Err(AuthError::Invalid(InvalidToken::AccessRules));
    assert_eq!(validate(&lab, "ruled", "GET", "/v1/nodes").await, refused);
}

/// A token's access rules are not enforced if the request also has a valid service token.
#[tokio::test(start_paused = true)]
async fn a_service_may_pass_on_what_the_rules_do_not_name() {
    let lab = Lab::new();
    let rules = json!([{"service": "compute", "method": "POST", "path": "/v2.1/servers"}]);
    lab.keystone().add_token("ruled", with_rules(&rules));
    lab.keystone().add_token("service", body("nova"));
    assert!(lab.validate_with_service("ruled", "service").await.is_ok());
    assert_eq!(lab.validate("ruled").await, Err(AuthError::Invalid(InvalidToken::AccessRules)));
    lab.keystone().add_token("no-service", body("outsider-member"));
    assert_eq!(
        lab.validate_with_service("ruled", "no-service").await,
        Err(AuthError::Invalid(InvalidToken::ServiceRole))
    );
}

#[tokio::test(start_paused = true)]
async fn a_service_token_must_be_valid_and_a_service() {
    let lab = Lab::new();
    lab.keystone().add_token("user", body("owner-a-member"));
    lab.keystone().add_token("admin", body("system-admin"));
    assert_eq!(
        lab.validate_with_service("user", "garbage").await,
        Err(AuthError::Invalid(InvalidToken::ServiceToken))
    );
    assert_eq!(
        lab.validate_with_service("user", "admin").await,
        Err(AuthError::Invalid(InvalidToken::ServiceRole))
    );
    // If the service token is refused, the user's token is not validated at all.
    assert!(lab.keystone().last(KeystoneCall::Validate).unwrap().header("x-subject-token") == Some("admin"));
    lab.keystone().add_token("service", body("nova"));
    let identity = lab.validate_with_service("user", "service").await.unwrap();
    assert_eq!(identity.service.unwrap().roles, ["service"]);
    assert!(identity.roles.contains(&"member".to_owned()));
    assert!(!identity.roles.contains(&"service".to_owned()));
    assert_eq!(lab.validate("user").await.unwrap().service, None);
}

#[tokio::test(start_paused = true)]
async fn a_system_service_token_gives_its_scope_to_nobody() {
    let lab = Lab::new();
    lab.keystone().add_token("service", body("system-service"));
    for user in ["outsider-member", "owner-a-admin", "domain-admin", "unscoped"] {
        lab.keystone().add_token(user, body(user));
        assert_eq!(lab.validate_with_service(user, "service").await.unwrap().system_scope, None, "{user}");
    }
    lab.keystone().add_token("system-reader", body("system-reader"));
    let own = lab.validate_with_service("system-reader", "service").await.unwrap();
    assert_eq!(own.system_scope.as_deref(), Some("all"));
    assert_eq!(own.roles, ["reader"]);
}

#[tokio::test(start_paused = true)]
async fn only_a_service_may_bring_an_expired_token() {
    let lab = Lab::new();
    lab.keystone().add_token("service", body("nova"));
    let mut old = body("owner-a-member");
    old["token"]["expires_at"] = json!("2026-11-29T20:00:00.000000Z");
    lab.keystone().add_expired_token("old", old);
    assert_eq!(lab.validate("old").await, Err(AuthError::Invalid(InvalidToken::Unknown)));
    assert!(lab.validate_with_service("old", "service").await.is_ok());
    let received = lab.keystone().last(KeystoneCall::Validate).unwrap();
    assert_eq!(received.path, "/v3/auth/tokens?nocatalog&allow_expired=1");
    // The cached result for the expired token applies only to requests with a service token.
    let requests_before = lab.request_counts().0;
    assert!(lab.validate_with_service("old", "service").await.is_ok());
    assert_eq!(lab.validate("old").await, Err(AuthError::Invalid(InvalidToken::Unknown)));
    assert_eq!(lab.request_counts().0, requests_before);
}

#[tokio::test(start_paused = true)]
async fn what_counts_for_anybody_also_counts_for_a_service() {
    let lab = Lab::new();
    lab.keystone().add_token("service", body("nova"));
    lab.keystone().add_token("user", body("owner-a-member"));
    assert!(lab.validate("user").await.is_ok());
    assert!(lab.validate_with_service("user", "service").await.is_ok());
    assert_eq!(lab.request_counts().0, 2, "the user's token was remembered");
    // Once the user's token has expired, the cached result no longer applies.
    let (user, service) = (token("user"), token("service"));
    let request =
        AuthRequest { token: &user, service_token: Some(&service), method: "GET", path: "/v1/nodes" };
    let after = lab.validate("user").await.unwrap().expires_at;
    let refused = lab.validator.validate(&request, after, far_deadline()).await;
    assert_eq!(
        refused,
        Err(AuthError::Invalid(InvalidToken::ServiceToken)),
        "the service's own has expired too"
    );
}

#[tokio::test(start_paused = true)]
async fn keystone_is_not_asked_about_what_can_be_no_token() {
    let lab = Lab::new();
    for raw in
        [String::new(), "x".repeat(MAX_TOKEN_BYTES + 1), "two words".into(), "a\r\nX-Roles: admin".into()]
    {
        assert!(Token::parse(raw.as_bytes()).is_err());
    }
    assert_eq!(
        lab.validate(&"x".repeat(MAX_TOKEN_BYTES)).await,
        Err(AuthError::Invalid(InvalidToken::Unknown))
    );
    assert_eq!(lab.request_counts().0, 1);
}
