//! Writes a certificate pin into the text of the BMC map. Everything else in it stays as it was.

use std::collections::BTreeMap;

use apelora_fencing::MemberName;
use serde_json::value::RawValue;

const PIN_KEY: &str = "certificate_sha256";

/// Returns the BMC map's text with the certificate `fingerprint` pinned for `member`.
///
/// The pin replaces an earlier pin or `ca_file`. If `in_second` is set, it applies to the fallback provider
/// (`second`). Returns `None` if the entry does not exist.
///
/// `map` must already be validated, because this function does not detect duplicate keys.
#[must_use]
pub fn with_pin(map: &str, member: &MemberName, in_second: bool, fingerprint: &str) -> Option<String> {
    let mut entry = field_value(field_value(map, "members")?, member.as_str())?;
    if in_second {
        entry = field_value(entry, "second")?;
    }
    let fields = fields(entry)?;
    let pin = format!("\"{PIN_KEY}\": \"{fingerprint}\"");
    let (at, length, new) = match fields.iter().find(|(name, _)| name == PIN_KEY || name == "ca_file") {
        Some((name, value)) => {
            // The JSON key and its value are replaced together.
            let end = offset(map, value) + value.len();
            let before = fields.iter().take_while(|(other, _)| other != name).last();
            let from = before.map_or(offset(map, entry) + 1, |(_, value)| offset(map, value) + value.len());
            let start = from + map.get(from..end)?.find('"')?;
            (start, end - start, pin)
        }
        None => {
            let (_, last) = fields.last()?;
            (offset(map, last) + last.len(), 0, format!(", {pin}"))
        }
    };
    let mut text = map.to_owned();
    text.replace_range(at..at + length, &new);
    Some(text)
}

/// Returns the names and values of a JSON object, in file order. The values are slices of `object`.
fn fields(object: &str) -> Option<Vec<(String, &str)>> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(object).ok()?;
    let mut fields: Vec<_> = fields.into_iter().map(|(name, value)| (name, value.get())).collect();
    fields.sort_by_key(|(_, value)| offset(object, value));
    Some(fields)
}

fn field_value<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    fields(object)?.into_iter().find(|(field, _)| field == name).map(|(_, value)| value)
}

/// The byte offset of `part`, which must be a slice of `text`.
fn offset(text: &str, part: &str) -> usize {
    part.as_ptr().addr() - text.as_ptr().addr()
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
}
