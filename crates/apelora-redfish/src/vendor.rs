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
    manufacturer: Option<String>,
}

/// Returns the vendor named in a ComputerSystem resource. Returns `None` if the vendor is unknown or `body`
/// is invalid.
pub(crate) fn detect(body: &[u8]) -> Option<&'static str> {
    let manufacturer =
        serde_json::from_slice::<VendorFields>(body).ok()?.manufacturer?.trim_start().to_ascii_lowercase();
    KNOWN.into_iter().find(|(prefix, _)| manufacturer.starts_with(prefix)).map(|(_, name)| name)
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
            assert_eq!(detect(body.as_bytes()), expected, "{body}");
        }
    }
}
