//! Tests the validator with recorded answers of a real Keystone.

use apelora_keystone::{AccountError, AuthError, InvalidToken, KeystoneError};
use apelora_lab::keystone::KeystoneCall;
use apelora_lab::redfish::{FullResponse, HttpReply};
use serde_json::Value;

use crate::support::{Lab, data, json};

/// Recorded exchanges that are skipped, because the validator never sends their requests.
const SKIPPED: [&str; 18] = [
    "discovery-root",
    "discovery-v3",
    "discovery-v3-slash",
    "head-ok",
    "head-garbage",
    "validate-no-subject",
    "revoke-self",
    "revoke-other-by-member",
    "role-unassign",
    "disable-user",
    "password-change",
    "appcred-token-creates-appcred",
    "appcred-delete",
    "revoke-events",
    "catalog-by-token",
    "auth-system",
    "auth-projects",
    "implied-roles",
];

fn reply(response: &Value) -> HttpReply {
    let status = u16::try_from(response["status"].as_u64().unwrap()).unwrap();
    let mut whole = match &response["body"] {
        Value::Null => FullResponse::empty(status),
        Value::String(text) => {
            FullResponse { body: text.clone().into_bytes(), ..FullResponse::empty(status) }
        }
        body => FullResponse::json(status, body),
    };
    for (name, value) in response["headers"].as_object().unwrap() {
        // The recording has only a placeholder with the token's length. Substitute a dummy token.
        let value = match value.as_str().unwrap() {
            opaque if opaque.starts_with("<opaque") => "g".repeat(183),
            plain => plain.to_owned(),
        };
        if name != "Content-Type" {
            whole = whole.with_header(name, &value);
        }
    }
    HttpReply::Full(whole)
}

#[tokio::test(start_paused = true)]
async fn contract_keystone_behaviour() {
    let cases = json(&data("behaviour.json"));
    let (mut ran, mut left) = (0, 0);
    for case in cases.as_array().unwrap() {
        let name = case["case"].as_str().unwrap();
        if SKIPPED.contains(&name) {
            left += 1;
            continue;
        }
        let (request, response) = (&case["request"], &case["response"]);
        let call = match request["method"].as_str().unwrap() {
            "GET" => KeystoneCall::Validate,
            "POST" => KeystoneCall::LogIn,
            other => panic!("{name}: {other}"),
        };
        let lab = Lab::new();
        lab.keystone().override_reply(call, Some(reply(response)));
        let status = u16::try_from(response["status"].as_u64().unwrap()).unwrap();
        match (call, status) {
            (KeystoneCall::Validate, 200) => {
                // Validate each recorded token at a time within its own lifetime.
                let issued = response["body"]["token"]["issued_at"].as_str().unwrap();
                let now = time::OffsetDateTime::parse(issued, &time::format_description::well_known::Rfc3339);
                let identity = lab.validate_at("subject", now.unwrap()).await;
                if response["body"]["token"]["application_credential"]["access_rules"].is_array() {
                    assert!(identity.is_ok_and(|known| known.access_rules.is_some()), "{name}");
                } else {
                    let id = &response["body"]["token"]["user"]["id"];
                    assert_eq!(identity.unwrap().user_id, *id, "{name}");
                }
            }
            (KeystoneCall::Validate, 404) if response["body"].is_object() => {
                assert_eq!(
                    lab.validate("subject").await,
                    Err(AuthError::Invalid(InvalidToken::Unknown)),
                    "{name}"
                );
            }
            // A 404 page that does not come from Keystone says nothing about the token.
            (KeystoneCall::Validate, 404) => {
                let refused = lab.validate("subject").await;
                assert!(
                    matches!(
                        refused,
                        Err(AuthError::Unavailable { reason: KeystoneError::NotKeystone(404), .. })
                    ),
                    "{name}: {refused:?}"
                );
            }
            (KeystoneCall::Validate, 401 | 403) => {
                let expected =
                    if status == 401 { AccountError::TokenRefused } else { AccountError::Forbidden };
                let refused = lab.validate("subject").await;
                assert!(
                    matches!(refused, Err(AuthError::OwnCredentials { reason, .. }) if reason == expected),
                    "{name}: {refused:?}"
                );
                assert_eq!(lab.request_counts().1, if status == 401 { 2 } else { 1 }, "{name}: log-ins");
            }
            (KeystoneCall::LogIn, 201) => assert_eq!(lab.validator.log_in().await, Ok(()), "{name}"),
            (KeystoneCall::LogIn, 400 | 401 | 404) => {
                let refused = lab.validate("subject").await;
                assert!(
                    matches!(refused, Err(AuthError::OwnCredentials { reason: AccountError::Login(actual), .. })
                        if actual == status),
                    "{name}: {refused:?}"
                );
                assert_eq!(lab.request_counts().0, 0, "{name}: nothing is asked without a token of our own");
            }
            other => panic!("{name}: {other:?} has no expectation"),
        }
        ran += 1;
    }
    println!("{ran} exchanges, {left} that the validator never begins");
    assert_eq!((ran, left), (cases.as_array().unwrap().len() - SKIPPED.len(), SKIPPED.len()));
    assert!(ran > 40);
}
