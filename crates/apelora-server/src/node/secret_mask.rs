//! Masks secrets in a node's fields.
//!
//! Source: tests/data/ironic/README.md section 3.3. By default, nobody sees a node's passwords. Secrets are
//! recognized by the same keywords as in Ironic. Unlike Ironic, Apelora also masks secrets inside JSON
//! arrays.

use apelora_maintenance::json;
use serde_json::{Map, Value};

/// The placeholder shown instead of a secret.
pub(super) const MASK: &str = "******";

/// A field whose name contains one of these words is a secret. Case is ignored.
const SECRET_KEYWORDS: [&str; 17] = [
    "adminpass",
    "admin_pass",
    "auth_token",
    "chapsecret",
    "configdrive",
    "encrypted_key",
    "fernetkey",
    "new_pass",
    "passphrase",
    "password",
    "private_key",
    "secret",
    "snmp_auth_key",
    "snmp_priv_key",
    "sslkey",
    "sys_pswd",
    "token",
];

/// The secret fields of `instance_info`.
const INSTANCE_SECRETS: [&str; 2] = ["configdrive", "image_url"];

/// Masks the password-like fields of a JSON object.
pub(crate) fn secrets(text: &str) -> String {
    apply_mask(text, &SECRET_KEYWORDS, mask_object)
}

/// Masks the secret fields of an `instance_info`.
pub(crate) fn instance_info(text: &str) -> String {
    apply_mask(text, &INSTANCE_SECRETS, |object| {
        for name in INSTANCE_SECRETS {
            if let Some(value) = object.get_mut(name) {
                *value = Value::from(MASK);
            }
        }
    })
}

/// Parses `text` as a JSON object and applies `mask` to it.
///
/// As a fast path, text that contains none of `keywords` and no escape sequence is returned unchanged.
fn apply_mask(text: &str, keywords: &[&str], mask: impl FnOnce(&mut Map<String, Value>)) -> String {
    let lower = text.to_ascii_lowercase();
    // JSON escape sequences could hide a keyword, so a text with a backslash is always parsed.
    if !lower.contains('\\') && !keywords.iter().any(|keyword| lower.contains(keyword)) {
        return text.to_owned();
    }
    let Ok(mut object) = serde_json::from_str(text) else { return "{}".to_owned() };
    mask(&mut object);
    json::to_string(&object).unwrap_or_else(|_| "{}".to_owned())
}

fn mask_object(object: &mut Map<String, Value>) {
    for (name, value) in object.iter_mut() {
        let name = name.to_lowercase();
        if SECRET_KEYWORDS.iter().any(|keyword| name.contains(keyword)) {
            *value = Value::from(MASK);
        } else {
            mask_nested(value);
        }
    }
}

fn mask_nested(value: &mut Value) {
    match value {
        Value::Object(object) => mask_object(object),
        Value::Array(items) => items.iter_mut().for_each(mask_nested),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_secrets() {
        assert_eq!(
            secrets(r#"{"user": "admin", "password": "secret", "snmp_auth_key": "abc"}"#),
            r#"{"user": "admin", "password": "******", "snmp_auth_key": "******"}"#
        );
        assert_eq!(
            instance_info(r#"{"image_url": "http://x/y", "configdrive": "abcd", "n": 1}"#),
            r#"{"image_url": "******", "configdrive": "******", "n": 1}"#
        );
        assert_eq!(secrets(r#"{"a": 1.50}"#), r#"{"a": 1.50}"#);
    }

    #[test]
    fn secrets_hide_nowhere() {
        for text in [
            r#"{"redfish_Password": "s3cr3t"}"#,
            r#"{"pass\u0077ord": "s3cr3t"}"#,
            r#"{"a": {"b": [{"token": "s3cr3t"}]}}"#,
            r#"{"agent_secret_token": {"x": "s3cr3t"}}"#,
        ] {
            assert!(!secrets(text).contains("s3cr3t"), "{text}");
        }
    }
}
