//! Parses node idents. An ident is the UUID or the name by which a client addresses a node.
//!
//! Source: tests/data/ironic/README.md section 2.

use crate::Microversion;

/// Path segments that cannot be node names.
pub(crate) const RESERVED: [&str; 6] =
    ["maintenance", "management", "states", "vendor_passthru", "detail", "validate"];

/// The first API version that supports node names.
const NAMES_SINCE: Microversion = Microversion::new(5);
/// The first version in which node names may use any URL-unreserved characters. Older versions require a
/// valid host name.
const FREE_NAMES_SINCE: Microversion = Microversion::new(10);
const NAME_MAX: usize = 255;

/// Converts a UUID to the format of the database: lower case with dashes.
///
/// Returns `None` for spellings without dashes, with braces or with a URN prefix. Ironic does not convert those
/// either.
pub(crate) fn canonical_uuid(text: &str) -> Option<String> {
    let ok = text.len() == 36
        && text.bytes().enumerate().all(|(i, b)| match i {
            8 | 13 | 18 | 23 => b == b'-',
            _ => b.is_ascii_hexdigit(),
        });
    ok.then(|| text.to_ascii_lowercase())
}

/// Whether Ironic accepts the text as a UUID.
///
/// It accepts 32 hexadecimal digits and ignores dashes, braces and a URN prefix.
pub(crate) fn is_uuid_like(text: &str) -> bool {
    let bare = text.replace("urn:", "").replace("uuid:", "");
    let bare = bare.trim_matches(['{', '}']).replace('-', "");
    bare.len() == 32 && bare.bytes().all(|b| b.is_ascii_hexdigit())
}

/// Whether `name` is a valid node name in `version`.
pub(crate) fn is_valid_name(name: &str, version: Microversion) -> bool {
    !is_uuid_like(name) && if version < FREE_NAMES_SINCE { is_host_name(name) } else { is_unreserved(name) }
}

/// Whether nodes have names in `version`.
pub(crate) fn supports_names(version: Microversion) -> bool {
    version >= NAMES_SINCE
}

/// Whether `ident`, taken from a URL path, is a well-formed node UUID or name.
pub(crate) fn is_path_ident(ident: &str) -> bool {
    is_uuid_like(ident) || is_unreserved(ident)
}

/// Whether the name has 1 to 255 characters, all unreserved. Source: RFC 3986 section 2.3.
fn is_unreserved(name: &str) -> bool {
    (1..=NAME_MAX).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_' | b'~'))
}

/// Whether the name is a host name: labels of letters, digits and inner dashes. Source: RFC 1123 section 2.1.
fn is_host_name(name: &str) -> bool {
    (1..=NAME_MAX).contains(&name.len())
        && name.trim_end_matches('.').split('.').all(|label| {
            (1..=63).contains(&label.len())
                && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
                && !label.starts_with('-')
                && !label.ends_with('-')
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids() {
        let uuid = "00000001-0000-4000-8000-0000000000AB";
        assert_eq!(canonical_uuid(uuid).as_deref(), Some("00000001-0000-4000-8000-0000000000ab"));
        for text in ["00000001000040008000000000000001", "{00000001-0000-4000-8000-000000000001}", "", "x"] {
            assert_eq!(canonical_uuid(text), None);
        }
        for text in [uuid, "00000001000040008000000000000001", "{00000001-0000-4000-8000-000000000001}"] {
            assert!(is_uuid_like(text) && is_path_ident(text), "{text}");
        }
        assert!(!is_uuid_like("0000000100004000800000000000000g"));
    }

    #[test]
    fn names() {
        let (old, new) = (Microversion::new(9), Microversion::new(10));
        for name in ["n1", "x.y", "a-b", "0"] {
            assert!(is_valid_name(name, old) && is_valid_name(name, new), "{name}");
        }
        for name in ["q_1", "-x", "x~"] {
            assert!(!is_valid_name(name, old) && is_valid_name(name, new), "{name}");
        }
        for name in ["", "a b", "a/b", "\u{e9}", "00000009-0000-4000-8000-000000000009", &"a".repeat(256)] {
            assert!(!is_valid_name(name, old) && !is_valid_name(name, new), "{name}");
        }
        assert!(is_valid_name(&"a".repeat(255), new));
    }
}
