//! Compares the identity of each recorded token with the one that keystonemiddleware passed to Ironic.

use std::fs;

use apelora_keystone::Identity;
use serde_json::{Value, json};

use crate::support::{Lab, body, data, json};

/// Converts an identity to policy credentials, with Ironic's field names and formats.
fn credentials(identity: &Identity) -> Value {
    let service = identity.service.as_ref();
    json!({
        "user_id": identity.user_id,
        "user_domain_id": identity.user_domain_id,
        "system_scope": identity.system_scope,
        "domain_id": identity.domain_id,
        "project_id": identity.project_id,
        "project_name": identity.project_name,
        "project_domain_id": identity.project_domain_id,
        "roles": sorted(&json!(identity.roles)),
        "is_admin_project": identity.is_admin_project,
        "service_user_id": service.map(|s| &s.user_id),
        "service_user_domain_id": service.map(|s| &s.user_domain_id),
        "service_project_id": service.map(|s| &s.project_id),
        "service_project_domain_id": service.map(|s| &s.project_domain_id),
        "service_roles": service.map_or_else(|| json!([]), |s| sorted(&json!(s.roles))),
    })
}

/// Sorts roles, because Keystone returns them in arbitrary order.
fn sorted(roles: &Value) -> Value {
    let mut roles: Vec<String> =
        roles.as_array().unwrap().iter().map(|r| r.as_str().unwrap().to_owned()).collect();
    roles.sort();
    json!(roles)
}

/// The credentials recorded from a real Ironic for the given case.
fn recorded(case: &str) -> Option<Value> {
    let live = json(&data("ironic-live.json"));
    let row = live["rows"].as_array().unwrap().iter().find(|row| row["case"] == case)?;
    let mut expected = row["context"]["creds"].clone();
    expected.as_object_mut()?.shift_remove("is_public_api");
    for roles in ["roles", "service_roles"] {
        expected[roles] = sorted(&expected[roles]);
    }
    Some(expected)
}

#[tokio::test(start_paused = true)]
async fn contract_keystone_personas() {
    let lab = Lab::new();
    let mut ran = 0;
    for entry in fs::read_dir(data("")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let Some(persona) = name.strip_circumfix("token-", ".json") else {
            continue;
        };
        lab.keystone().add_token(persona, body(persona));
        let identity = lab.validate(persona).await.unwrap();
        let expected =
            recorded(&format!("list:{persona}")).unwrap_or_else(|| panic!("no live row of {persona}"));
        assert_eq!(order_keys_like(&credentials(&identity), &expected), expected, "{persona}");
        assert_eq!(identity.user_name, body(persona)["token"]["user"]["name"], "{persona}");
        assert_eq!(identity.access_rules, None, "{persona}");
        ran += 1;
    }
    println!("{ran} personas");
    assert!(ran >= 24);
}

/// Returns `value` with its keys ordered as in `like`. Panics if the two have different keys.
fn order_keys_like(value: &Value, like: &Value) -> Value {
    let (value, like) = (value.as_object().unwrap(), like.as_object().unwrap());
    assert_eq!(value.len(), like.len(), "{value:?} {like:?}");
    like.keys().map(|key| (key.clone(), value[key].clone())).collect::<serde_json::Map<_, _>>().into()
}

/// Tests the identity of a user whose request also carries a service token.
///
/// Unlike in Ironic, the user never inherits the service token's system scope.
#[tokio::test(start_paused = true)]
async fn contract_keystone_service_tokens() {
    let lab = Lab::new();
    let cases = [
        ("service-token-project", "owner-a-member", "nova"),
        ("service-token-system", "owner-a-admin", "system-service"),
        ("service-token-system-list", "outsider-member", "system-service"),
    ];
    for (case, user, service) in cases {
        lab.keystone().add_token(user, body(user));
        lab.keystone().add_token(service, body(service));
        let mut expected = recorded(case).unwrap();
        // Deliberate deviation from the recording: system scope comes only from the user's token.
        expected["system_scope"] = Value::Null;
        let identity = lab.validate_with_service(user, service).await.unwrap();
        let actual = credentials(&identity);
        // The recording used a different, equivalent service user.
        for key in
            ["user_id", "project_id", "system_scope", "roles", "service_roles", "service_project_domain_id"]
        {
            assert_eq!(actual[key], expected[key], "{case} {key}");
        }
        assert_eq!(actual["service_user_id"], body(service)["token"]["user"]["id"], "{case}");
    }
    println!("{} cases", cases.len());
}
