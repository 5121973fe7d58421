//! The vendor of a system, for display only.

use serde::Deserialize;

/// Known vendors: a lower-case prefix of the `Manufacturer` property, and the vendor's display name.
///
/// Other values are never shown, because a BMC can write any text there.
const KNOWN: [(&str, &str); 24] = [
    ("ami", "AMI"),
    ("asrock", "ASRock Rack"),
    ("asus", "ASUS"),
    ("cisco", "Cisco"),
    ("cray", "HPE Cray"),
    ("dell", "Dell"),
    ("foxconn", "Foxconn"),
    ("fujitsu", "Fujitsu"),
    ("fsas", "Fsas"),
    ("giga", "Gigabyte"),
    ("h3c", "H3C"),
    ("hewlett", "HPE"),
    ("hpe", "HPE"),
    ("huawei", "Huawei"),
    ("ibm", "IBM"),
    ("ieit", "IEIT"),
    ("inspur", "Inspur"),
    ("intel", "Intel"),
    ("lenovo", "Lenovo"),
    ("nvidia", "NVIDIA"),
    ("quanta", "Quanta"),
    ("super micro", "Supermicro"),
    ("supermicro", "Supermicro"),
    ("wiwynn", "Wiwynn"),
];

#[derive(Deserialize)]
struct VendorFields {
    #[serde(rename = "Manufacturer")]
    by: Option<String>,
}

/// Returns the vendor named in a ComputerSystem resource. Returns `None` if the vendor is unknown or `body`
/// is invalid.
pub(crate) fn of(body: &[u8]) -> Option<&'static str> {
    let by = serde_json::from_slice::<VendorFields>(body).ok()?.by?.trim_start().to_ascii_lowercase();
    KNOWN.into_iter().find(|(begin, _)| by.starts_with(begin)).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_makers_are_repeated() {
        for (body, expected) in [
            (r#"{"Manufacturer": "Dell Inc."}"#, Some("Dell")),
            (r#"{"Manufacturer": " HPE"}"#, Some("HPE")),
            (r#"{"Manufacturer": "SUPERMICRO"}"#, Some("Supermicro")),
            (r#"{"Manufacturer": "Cray Inc"}"#, Some("HPE Cray")),
            (r#"{"Manufacturer": "Basic YXBlbG9yYTpzZWNyZXQ="}"#, None),
            (r#"{"Manufacturer": ["Dell"]}"#, None),
            (r#"{"Manufacturer": "Dell", "Manufacturer": "HPE"}"#, None),
            (r#"{"Manufacturer": null}"#, None),
            ("{}", None),
            ("[", None),
        ] {
            assert_eq!(of(body.as_bytes()), expected, "{body}");
        }
    }
}
