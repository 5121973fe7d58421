//! Changes the text of the BMC map and of the passwords file. Comments and layout stay as they were.
//!
//! The text must already be validated, because these functions do not detect duplicate keys. They return `None`
//! if it lacks the object that they should change.

use std::collections::BTreeMap;
use std::ops::Range;

use apelora_fencing::MemberName;
use apelora_fencing::bmc_map::{Access, CipherSuite, MapEntry, SecretName};
use apelora_fencing_config::strict_json::plain_json;
use apelora_http::CertificateSummary;
use serde_json::value::RawValue;
use serde_json::{Value, json};

const PIN_KEY: &str = "certificate_sha256";

/// Returns the BMC map's text with the certificate `fingerprint` pinned for `member`.
///
/// The pin replaces an earlier pin or `ca_file`. If `in_second` is set, it applies to the fallback provider
/// (`second`).
#[must_use]
pub fn with_pin(map: &str, member: &MemberName, in_second: bool, fingerprint: &str) -> Option<String> {
    let path = ["members", member.as_str(), "second"];
    let entry = Object::at(map, if in_second { &path } else { &path[..2] })?;
    let pin = Value::from(fingerprint).to_string();
    Some(match entry.field("ca_file").filter(|_| entry.field(PIN_KEY).is_none()) {
        Some(field) => splice(map, field.start..field.value.end, &format!("\"{PIN_KEY}\": {pin}")),
        None => entry.with(PIN_KEY, &pin, false),
    })
}

/// Returns the BMC map's text with the access and the UUID of `entry` for `member`.
///
/// An existing entry keeps its `node` and `second`. Only Redfish and IPMI entries can be written.
#[must_use]
pub fn with_entry(map: &str, member: &MemberName, entry: &MapEntry) -> Option<String> {
    let (members, fields) = (Object::at(map, &["members"])?, fields_of(entry)?);
    let mut fields = fields.as_object()?.clone();
    if members.field(member.as_str()).is_none() {
        fields.retain(|_, value| !value.is_null());
        return Some(members.with(member.as_str(), &one_line(&Value::Object(fields)), true));
    }
    fields.iter().try_fold(map.to_owned(), |map, (key, value)| {
        let entry = Object::at(&map, &["members", member.as_str()])?;
        Some(if value.is_null() { entry.without(key) } else { entry.with(key, &value.to_string(), false) })
    })
}

/// Returns the text of the passwords file with `password` under `name`. The file may be empty.
#[must_use]
pub fn with_password(file: &str, name: &SecretName, password: &str) -> Option<String> {
    let file = match plain_json(file).ok()?.trim() {
        "" => format!("{}\n{{}}\n", file.trim_end()).trim_start().to_owned(),
        _ => file.to_owned(),
    };
    Some(Object::at(&file, &[])?.with(name.as_str(), &Value::from(password).to_string(), true))
}

/// Returns the BMC map's text without the entry of `member`.
#[must_use]
pub fn without_entry(map: &str, member: &str) -> Option<String> {
    Some(Object::at(map, &["members"])?.without(member))
}

/// Returns the BMC map's text with the entry of `old` under the name `new`; `None` also if `new` has an entry.
#[must_use]
pub fn with_entry_renamed(map: &str, old: &str, new: &str) -> Option<String> {
    let members = Object::at(map, &["members"]).filter(|members| members.field(new).is_none())?;
    let field = members.field(old)?;
    Some(splice(map, field.start..field.value.start, &format!("{}: ", Value::from(new))))
}

/// Returns the text of the passwords file without the password `name`.
#[must_use]
pub fn without_password(file: &str, name: &str) -> Option<String> {
    Some(Object::at(file, &[])?.without(name))
}

/// Formats a JSON object on one line, with a space after each colon and comma.
#[must_use]
pub fn one_line(object: &Value) -> String {
    let fields = object.as_object().into_iter().flatten();
    let fields = fields.map(|(name, value)| format!("{}: {value}", Value::from(name.as_str())));
    format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
}

/// Returns every key that describes the access or the server, with `null` for those that `entry` does not have.
fn fields_of(entry: &MapEntry) -> Option<Value> {
    let (Access::Redfish { address, user, secret, .. } | Access::Ipmi { address, user, secret, .. }) =
        &entry.access
    else {
        return None;
    };
    let mut fields = json!({
        "provider": entry.provider(), "address": address.short(entry.provider()), "system": null, "user": user,
        "secret": secret.as_str(), "uuid": entry.identity.uuid()?.to_string(), "ca_file": null, PIN_KEY: null,
        "kg_secret": null, "cipher_suites": null, "chassis": null,
    });
    if let Access::Redfish { system, chassis, ca_file, certificate_sha256, .. } = &entry.access {
        (fields["system"], fields["ca_file"]) = (json!(system), json!(ca_file));
        fields["chassis"] = json!(chassis.as_value());
        let pins: Vec<_> = certificate_sha256.iter().map(CertificateSummary::format_fingerprint).collect();
        fields[PIN_KEY] = if pins.len() > 1 { json!(pins) } else { json!(pins.first()) };
    }
    if let Access::Ipmi { kg_secret, cipher_suites, .. } = &entry.access {
        fields["kg_secret"] = json!(kg_secret.as_ref().map(SecretName::as_str));
        if let &[only] = cipher_suites.as_slice() {
            fields["cipher_suites"] = json!([CipherSuite::number(only)]);
        }
    }
    Some(fields)
}

/// A JSON object in a text. All positions are byte offsets in that text.
struct Object<'a> {
    text: &'a str,
    /// The position of the closing brace.
    close: usize,
    /// The fields in the order of the text.
    fields: Vec<Field>,
}

struct Field {
    name: String,
    /// The position of the quote before the name.
    start: usize,
    value: Range<usize>,
}

impl<'a> Object<'a> {
    /// Finds the object to which the keys of `path` lead.
    fn at(text: &'a str, path: &[&str]) -> Option<Self> {
        let plain = plain_json(text).ok()?;
        let root = Self::parse(text, &plain, plain.find('{')?..plain.trim_end().len())?;
        path.iter().try_fold(root, |object, key| Self::parse(text, &plain, object.field(key)?.value.clone()))
    }

    fn parse(text: &'a str, plain: &str, range: Range<usize>) -> Option<Self> {
        let (mut from, close) = (range.start, range.end - 1);
        let values: BTreeMap<String, &RawValue> = serde_json::from_str(plain.get(range)?).ok()?;
        let mut values: Vec<_> = values.into_iter().map(|(name, value)| (name, value.get())).collect();
        values.sort_by_key(|(_, value)| value.as_ptr());
        let mut fields = Vec::new();
        for (name, value) in values {
            let (start, at) =
                (from + plain.get(from..)?.find('"')?, value.as_ptr().addr() - plain.as_ptr().addr());
            from = at + value.len();
            fields.push(Field { name, start, value: at..from });
        }
        Some(Self { text, close, fields })
    }

    fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// Returns the position of the comma after a field.
    fn comma_after(&self, field: &Field) -> Option<usize> {
        // The digit keeps a trailing comma from being blanked.
        let rest = plain_json(&format!("{}0", &self.text[field.value.end..self.close])).ok()?;
        rest.trim_start().starts_with(',').then(|| field.value.end + rest.len() - rest.trim_start().len())
    }

    /// Returns the indentation of a field that begins its line.
    fn indentation(&self, field: &Field) -> Option<&'a str> {
        self.text[..field.start].rsplit('\n').next().filter(|before| before.trim().is_empty())
    }

    /// Returns the text with a field set. A new field gets its own line if `on_own_line`, or if the last one has.
    fn with(&self, name: &str, value: &str, on_own_line: bool) -> String {
        if let Some(field) = self.field(name) {
            return splice(self.text, field.value.clone(), value);
        }
        let (new, last) = (format!("{}: {value}", Value::from(name)), self.fields.last());
        let indentation = last.and_then(|last| self.indentation(last));
        if let (Some(last), None, false) = (last, indentation, on_own_line) {
            return splice(self.text, last.value.end..last.value.end, &format!(", {new}"));
        }
        // The new line comes after a comment on the last field.
        let at = self.text[..self.close].trim_end().len();
        let line_end = if self.text[at..self.close].contains('\n') { "" } else { "\n" };
        let text = splice(self.text, at..at, &format!("\n{}{new}{line_end}", indentation.unwrap_or("  ")));
        match last.filter(|last| self.comma_after(last).is_none()) {
            Some(last) => splice(&text, last.value.end..last.value.end, ","),
            None => text,
        }
    }

    /// Returns the text without a field and its comma.
    fn without(&self, name: &str) -> String {
        let Some(field) = self.field(name) else { return self.text.to_owned() };
        let comma = self.comma_after(field);
        let text = comma.map_or(self.text.to_owned(), |comma| splice(self.text, comma..comma + 1, ""));
        let (before, after) = (&text[..field.start], &text[field.value.end..]);
        let text = match (self.indentation(field), after.trim_start_matches([' ', '\t'])) {
            (Some(indentation), rest) if rest.starts_with('\n') => {
                format!("{}{}", &before[..before.len() - indentation.len()], &rest[1..])
            }
            (Some(_), rest) => format!("{before}{rest}"),
            (None, _) => format!("{}{after}", before.trim_end_matches(' ')),
        };
        // Plain JSON stays plain: no trailing comma is left.
        let previous =
            self.fields.iter().rfind(|other| other.start < field.start).filter(|_| comma.is_none());
        match previous.and_then(|previous| self.comma_after(previous)) {
            Some(comma) => splice(&text, comma..comma + 1, ""),
            None => text,
        }
    }
}

fn splice(text: &str, range: Range<usize>, new: &str) -> String {
    format!("{}{new}{}", &text[..range.start], &text[range.end..])
}

#[cfg(test)]
mod tests {

    use super::*;

    const MAP: &str = r#"{"members": {
  "s1": {"provider": "redfish",  "address": "10.0.0.11", "ca_file": "/etc/apelora/bmc-ca.pem",
         "uuid": "5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27"},
  "s2": {"provider": "ipmi", "address": "10.0.0.12",
         "second": { "ca_file": "/x", "provider": "redfish"} , "uuid": "é"}
}}
"#;

    #[test]
    fn only_the_pin_changes() {
        let (one, two) = ("AA:BB", "CC:DD");
        let pinned = with_pin(MAP, &"s1".into(), false, one).unwrap();
        assert_eq!(
            pinned,
            MAP.replace(r#""ca_file": "/etc/apelora/bmc-ca.pem""#, r#""certificate_sha256": "AA:BB""#)
        );
        let again = with_pin(&pinned, &"s1".into(), false, two).unwrap();
        assert_eq!(again, pinned.replace(one, two));
        let second = with_pin(MAP, &"s2".into(), true, one).unwrap();
        assert_eq!(second, MAP.replace(r#""ca_file": "/x""#, r#""certificate_sha256": "AA:BB""#));
        let added = with_pin(MAP, &"s2".into(), false, one).unwrap();
        assert_eq!(added, MAP.replace(r#""uuid": "é""#, r#""uuid": "é", "certificate_sha256": "AA:BB""#));
        for (member, in_second) in [("s3", false), ("s1", true)] {
            assert_eq!(with_pin(MAP, &member.into(), in_second, one), None);
        }
    }

    const IPMI: &str = r#"{"provider": "ipmi", "address": "b2", "user": "a", "secret": "APELORA_BMC_SECRET_S2", "uuid": "61a39523-78f2-11e5-9862-e6402cfc3223", "cipher_suites": [17]}"#;

    fn with_s2(map: &str) -> String {
        let parsed = apelora_fencing_config::parse_bmc_map(
            format!(r#"{{"members": {{"s2": {IPMI}}}}}"#).as_bytes(),
            &[],
        )
        .unwrap();
        with_entry(map, &"s2".into(), parsed.get(&"s2".into()).unwrap()).unwrap()
    }

    #[test]
    fn a_new_entry_gets_a_line_after_the_comments() {
        for (before, after) in [
            ("{\"members\": {}}\n", "{\"members\": {\n  NEW\n}}\n"),
            ("# {\n{\"members\": { // none, ä\n}}", "# {\n{\"members\": { // none, ä\n  NEW\n}}"),
            ("{\"members\": {\n\t\"s1\": {} # a, b\n}}", "{\"members\": {\n\t\"s1\": {}, # a, b\n\tNEW\n}}"),
            ("{\"members\": {\"s1\": {} /* a */,}}", "{\"members\": {\"s1\": {} /* a */,\n  NEW\n}}"),
        ] {
            assert_eq!(with_s2(before), after.replace("NEW", &format!("\"s2\": {IPMI}")));
        }
    }

    #[test]
    fn a_replaced_entry_keeps_its_node_and_its_comments() {
        let before = r#"{"members": {"s2": { # rack 4
    "provider": "redfish", "system": "/redfish/v1/Systems/1",
    "address": /* "old" */ "b1", // port 7
    "ca_file": "/ca",
    "node": "N",
    "user": "a", "secret": "S", "uuid": "U", "certificate_sha256": "P"}}}"#;
        let after = r#"{"members": {"s2": { # rack 4
    "provider": "ipmi",
    "address": /* "old" */ "b2", // port 7
    "node": "N",
    "user": "a", "secret": "APELORA_BMC_SECRET_S2", "uuid": "61a39523-78f2-11e5-9862-e6402cfc3223", "cipher_suites": [17]}}}"#;
        assert_eq!(with_s2(before), after);
        let pinned = with_pin(before, &"s2".into(), false, "AA:BB").unwrap();
        assert_eq!(pinned, before.replace("\"P\"", "\"AA:BB\""));
    }

    #[test]
    fn a_renamed_entry_keeps_its_text_and_replaces_no_other() {
        let map = r#"{"members": {"s1": {"user": "s2"}, /* rack 4 */ "s2": {"user": "s2" /* old */}}}"#;
        assert_eq!(with_entry_renamed(map, "s2", "s9"), Some(map.replace("\"s2\":", "\"s9\":")));
        assert_eq!(with_entry_renamed(map, "s2", "s1"), None);
        assert_eq!(with_entry_renamed(map, "s3", "s9"), None);
    }

    #[test]
    fn a_password_may_have_any_characters() {
        let name = SecretName::for_member("s-1");
        let first = with_password("# mine", &name, "a\"\\ #é").unwrap();
        assert_eq!(first, "# mine\n{\n  \"APELORA_BMC_SECRET_S_1\": \"a\\\"\\\\ #é\"\n}\n");
        assert_eq!(
            with_password(&first, &name, "b").unwrap(),
            "# mine\n{\n  \"APELORA_BMC_SECRET_S_1\": \"b\"\n}\n"
        );
    }
}
