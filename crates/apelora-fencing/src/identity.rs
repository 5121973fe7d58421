//! Checks that a BMC belongs to the server that the BMC map names.
//!
//! The BMC adapters return the identity unchecked ([`RawIdentity`]), and this module compares it with the map
//! ("System GUID" in tests/data/ipmi/README.md, "UUID" in tests/data/redfish/README.md).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use uuid::Uuid;
use uuid::fmt::Hyphenated;

use crate::reason::ReasonCode;

/// A server's hardware UUID (SMBIOS type 1). It is distinct from the UUID that identifies a node in the API.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SystemUuid([u8; 16]);

/// The byte order in which a BMC sends its system GUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ByteOrder {
    /// The bytes are in the same order as in the UUID's text form (RFC 4122).
    Rfc4122,
    /// The first three fields byte-swapped (SMBIOS 2.6).
    Smbios,
    /// All sixteen bytes reversed (IPMI 2.0 section 20.8).
    Reversed,
}

impl ByteOrder {
    /// All byte orders that BMCs use.
    pub const ALL: [Self; 3] = [Self::Rfc4122, Self::Smbios, Self::Reversed];

    /// The byte order's name, as used in logs and evidence.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Default UUIDs that firmware reports when no real one was set. They do not identify a server.
const PLACEHOLDERS: [&str; 7] = [
    "03000200-0400-0500-0006-000700080009",
    "00020003-0004-0005-0006-000700080009",
    "12345678-1234-1234-1234-123456789abc",
    "8a95d198-7f46-11e5-bf8b-08002704d48e",
    "38947555-7742-3448-3784-823347823834",
    "01020304-0506-0708-090a-0b0c0d0e0f10",
    "100f0e0d-0c0b-0a09-0807-060504030201",
];

/// The text is not a UUID of the form 8-4-4-4-12.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidUuid;

impl SystemUuid {
    /// Creates the UUID from bytes that are in the same order as in its text form.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Parses a UUID as people and other programs write it.
    ///
    /// Letter case, dashes, braces, the prefix `urn:uuid:` and surrounding spaces make no difference.
    ///
    /// # Errors
    /// Fails unless 32 hexadecimal digits remain.
    pub fn from_any_spelling(text: &str) -> Result<Self, InvalidUuid> {
        let text = text.trim().to_ascii_lowercase().replace("urn:", "").replace("uuid:", "");
        let digits = text.trim_matches(['{', '}']).replace('-', "");
        Uuid::try_parse(&digits).map(|uuid| Self(uuid.into_bytes())).map_err(|_| InvalidUuid)
    }

    /// Converts the hardware UUID to a node UUID with the same value.
    pub const fn to_uuid(self) -> Uuid {
        Uuid::from_bytes(self.0)
    }

    /// Returns this UUID's bytes as a BMC with the byte order `order` would send them.
    pub const fn encoded(self, order: ByteOrder) -> [u8; 16] {
        let b = self.0;
        match order {
            ByteOrder::Rfc4122 => b,
            ByteOrder::Smbios => [
                b[3], b[2], b[1], b[0], b[5], b[4], b[7], b[6], b[8], b[9], b[10], b[11], b[12], b[13],
                b[14], b[15],
            ],
            ByteOrder::Reversed => [
                b[15], b[14], b[13], b[12], b[11], b[10], b[9], b[8], b[7], b[6], b[5], b[4], b[3], b[2],
                b[1], b[0],
            ],
        }
    }

    /// Whether this is a firmware placeholder UUID, in any byte order.
    pub fn is_placeholder(self) -> bool {
        self.0.iter().all(|b| *b == self.0[0])
            || PLACEHOLDERS
                .iter()
                .filter_map(|p| p.parse::<Self>().ok())
                .any(|p| ByteOrder::ALL.iter().any(|o| p.encoded(*o) == self.0))
    }

    /// Whether this UUID could be mistaken for `other`, given that BMCs use different byte orders.
    pub fn could_be(self, other: Self) -> bool {
        ByteOrder::ALL.iter().any(|o| ByteOrder::ALL.iter().any(|p| self.encoded(*o) == other.encoded(*p)))
    }
}

/// What a member reports as its own hardware UUID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OwnUuid {
    /// The member was not asked for its hardware UUID, or its answer could not be read.
    #[default]
    Unread,
    /// The cluster does not let the worker ask for it.
    Refused,
    /// The member has no UUID, or only a firmware placeholder.
    Missing,
    /// The member reported this UUID.
    Known(SystemUuid),
}

impl OwnUuid {
    /// Interprets a member's answer. An invalid UUID or a placeholder counts as missing.
    pub fn from_reported(text: Option<&str>) -> Self {
        let uuid = text.and_then(|text| text.parse::<SystemUuid>().ok());
        uuid.filter(|uuid| !uuid.is_placeholder()).map_or(Self::Missing, Self::Known)
    }

    /// The UUID, if it is known.
    pub const fn known(self) -> Option<SystemUuid> {
        match self {
            Self::Known(uuid) => Some(uuid),
            Self::Unread | Self::Refused | Self::Missing => None,
        }
    }

    /// Returns the UUID to store. Keeps `stored` if the member's UUID could not be read.
    pub const fn or_stored(self, stored: Option<SystemUuid>) -> Option<SystemUuid> {
        match self {
            Self::Unread | Self::Refused => stored,
            Self::Missing | Self::Known(_) => self.known(),
        }
    }

    /// Whether this reading shows that the member's hardware was replaced. `stored` is the previous UUID.
    ///
    /// A member that had a UUID and now reports none counts as replaced, because a server never loses its
    /// UUID.
    pub fn replaces(self, stored: Option<SystemUuid>) -> bool {
        stored.is_some_and(|stored| match self {
            Self::Unread | Self::Refused => false,
            Self::Missing => true,
            Self::Known(uuid) => !stored.could_be(uuid),
        })
    }
}

impl FromStr for SystemUuid {
    type Err = InvalidUuid;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        // `Uuid` also accepts other forms, such as one without hyphens. They all have other lengths.
        if s.len() != Hyphenated::LENGTH {
            return Err(InvalidUuid);
        }
        Uuid::try_parse(s).map(|uuid| Self(uuid.into_bytes())).map_err(|_| InvalidUuid)
    }
}

impl fmt::Display for SystemUuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.to_uuid())
    }
}

impl fmt::Debug for SystemUuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The identity that a BMC reported, unchecked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RawIdentity {
    /// The text of a Redfish `UUID` property.
    Text(String),
    /// The bytes of IPMI's Get System GUID.
    Guid([u8; 16]),
    /// The name of a lab VM.
    LabName(String),
    /// The BMC reports no identity.
    Missing,
}

/// The identity that a BMC must report, according to the BMC map.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MappedIdentity {
    /// Redfish: the BMC must report this UUID, in the same byte order.
    ///
    /// Letter case is ignored.
    Exact(SystemUuid),
    /// IPMI: the BMC must report this UUID, in any of the three byte orders.
    AnyOrder(SystemUuid),
    /// Lab only: Lima must report exactly the given VM name.
    LabName(String),
}

/// How the identity reported by a BMC matched the BMC map.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum IdentityMatch {
    /// The UUID, and the byte order it was reported in.
    Uuid(SystemUuid, ByteOrder),
    /// The lab VM's name.
    LabName(String),
}

/// Why the identity reported by a BMC does not match the BMC map.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum IdentityError {
    /// The BMC reports no UUID.
    Missing,
    /// The reported value is not a valid UUID, or is the wrong kind of identity for the BMC's protocol.
    Invalid,
    /// The BMC reports a firmware placeholder UUID.
    Placeholder(SystemUuid),
    /// The BMC reports another server's identity.
    Mismatch {
        /// The reported identity.
        reported: String,
        /// The identity in the map.
        mapped: String,
    },
    /// The reported UUID differs from the UUID in the BMC map only in byte order.
    ///
    /// For Redfish, the byte order must match too.
    Swapped {
        /// The reported UUID.
        reported: SystemUuid,
        /// The hardware UUID in the BMC map.
        mapped: SystemUuid,
    },
}

impl IdentityError {
    /// The reason code of this error.
    pub const fn reason(&self) -> ReasonCode {
        match self {
            Self::Missing => ReasonCode::UuidMissing,
            Self::Invalid | Self::Placeholder(_) => ReasonCode::UuidInvalid,
            Self::Mismatch { .. } | Self::Swapped { .. } => ReasonCode::UuidMismatch,
        }
    }
}

impl MappedIdentity {
    /// The hardware UUID; `None` for a lab VM.
    pub const fn uuid(&self) -> Option<SystemUuid> {
        match self {
            Self::Exact(uuid) | Self::AnyOrder(uuid) => Some(*uuid),
            Self::LabName(_) => None,
        }
    }

    /// Whether one server could match both identities.
    pub fn could_be(&self, other: &Self) -> bool {
        match (self.uuid(), other.uuid()) {
            (Some(a), Some(b)) => a.could_be(b),
            (None, None) => self == other,
            _ => false,
        }
    }

    /// Compares the identity that a BMC reported with this identity from the BMC map.
    ///
    /// # Errors
    /// Fails if the reported identity is missing, invalid or different.
    pub fn check(&self, reported: &RawIdentity) -> Result<IdentityMatch, IdentityError> {
        match (self, reported) {
            (_, RawIdentity::Missing) => Err(IdentityError::Missing),
            (Self::Exact(_), RawIdentity::Text(text)) if text.is_empty() => Err(IdentityError::Missing),
            (Self::Exact(mapped), RawIdentity::Text(text)) => {
                let actual: SystemUuid = text.parse().map_err(|_| IdentityError::Invalid)?;
                if actual.is_placeholder() {
                    Err(IdentityError::Placeholder(actual))
                } else if actual == *mapped {
                    Ok(IdentityMatch::Uuid(actual, ByteOrder::Rfc4122))
                } else if ByteOrder::ALL.iter().any(|o| mapped.encoded(*o) == actual.0) {
                    Err(IdentityError::Swapped { reported: actual, mapped: *mapped })
                } else {
                    Err(IdentityError::Mismatch { reported: actual.to_string(), mapped: mapped.to_string() })
                }
            }
            (Self::AnyOrder(mapped), RawIdentity::Guid(bytes)) => {
                let actual = SystemUuid(*bytes);
                if actual.is_placeholder() {
                    return Err(IdentityError::Placeholder(actual));
                }
                match ByteOrder::ALL.into_iter().find(|o| mapped.encoded(*o) == *bytes) {
                    Some(order) => Ok(IdentityMatch::Uuid(*mapped, order)),
                    None => Err(IdentityError::Mismatch {
                        reported: actual.to_string(),
                        mapped: mapped.to_string(),
                    }),
                }
            }
            (Self::LabName(mapped), RawIdentity::LabName(actual)) if mapped == actual => {
                Ok(IdentityMatch::LabName(actual.clone()))
            }
            (Self::LabName(mapped), RawIdentity::LabName(actual)) => {
                Err(IdentityError::Mismatch { reported: actual.clone(), mapped: mapped.clone() })
            }
            _ => Err(IdentityError::Invalid),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "4c4c4544-0042-4a10-8038-b4c04f5a3332";
    const A_SWAPPED: &str = "44454c4c-4200-104a-8038-b4c04f5a3332";
    const A_REVERSED: &str = "32335a4f-c0b4-3880-104a-420044454c4c";

    fn uuid(s: &str) -> SystemUuid {
        s.parse().unwrap()
    }

    #[test]
    fn redfish_is_exact_but_for_case() {
        let mapped = MappedIdentity::Exact(uuid(A));
        assert!(mapped.check(&RawIdentity::Text(A.to_uppercase())).is_ok());
        let swapped = mapped.check(&RawIdentity::Text(A_SWAPPED.into()));
        assert!(matches!(&swapped, Err(IdentityError::Swapped { .. })));
        assert!(
            matches!(swapped, Err(IdentityError::Swapped { reported, .. }) if reported.to_string() == A_SWAPPED)
        );
        for (text, reason) in [
            ("", ReasonCode::UuidMissing),
            ("4c4c454400424a108038b4c04f5a3332", ReasonCode::UuidInvalid),
            ("{4c4c4544-0042-4a10-8038-b4c04f5a333}", ReasonCode::UuidInvalid),
            ("4c4c4544-0042-4a10-8038-b4c04f5a333g", ReasonCode::UuidInvalid),
            ("4c4c4544-0042-4a10-8038-b4c04f5a3333", ReasonCode::UuidMismatch),
            ("03000200-0400-0500-0006-000700080009", ReasonCode::UuidInvalid),
        ] {
            let got = mapped.check(&RawIdentity::Text(text.into())).unwrap_err().reason();
            assert_eq!(got, reason, "{text}");
        }
        assert_eq!(mapped.check(&RawIdentity::Missing).unwrap_err().reason(), ReasonCode::UuidMissing);
        assert_eq!(
            mapped.check(&RawIdentity::Guid(uuid(A).0)).unwrap_err().reason(),
            ReasonCode::UuidInvalid
        );
    }

    #[test]
    fn ipmi_takes_three_orders_and_no_fourth() {
        let mapped = MappedIdentity::AnyOrder(uuid(A));
        for order in ByteOrder::ALL {
            let bytes = uuid(A).encoded(order);
            assert_eq!(mapped.check(&RawIdentity::Guid(bytes)), Ok(IdentityMatch::Uuid(uuid(A), order)));
        }
        let mut fourth = uuid(A).encoded(ByteOrder::Smbios);
        fourth[8..].reverse();
        assert_eq!(mapped.check(&RawIdentity::Guid(fourth)).unwrap_err().reason(), ReasonCode::UuidMismatch);
        assert_eq!(
            mapped.check(&RawIdentity::Guid([0xff; 16])).unwrap_err().reason(),
            ReasonCode::UuidInvalid
        );
    }

    #[test]
    fn people_may_write_a_uuid_in_any_spelling() {
        let digits = A.replace('-', "");
        for text in [
            A.to_uppercase(),
            format!("{{{A}}}"),
            format!("{{{digits}}}"),
            format!("URN:UUID:{A}"),
            format!(" {A}\t"),
            digits.clone(),
        ] {
            assert_eq!(SystemUuid::from_any_spelling(&text), Ok(uuid(A)), "{text}");
        }
        for text in
            ["", "{}", &digits[1..], &format!("{digits}0"), &A.replace('c', "g"), &A.replace('-', " ")]
        {
            assert_eq!(SystemUuid::from_any_spelling(text), Err(InvalidUuid), "{text}");
        }
    }

    #[test]
    fn twins_could_be_one_machine() {
        for twin in [A, A_SWAPPED, A_REVERSED] {
            assert!(uuid(A).could_be(uuid(twin)), "{twin}");
        }
        assert!(!uuid(A).could_be(uuid("61a39523-78f2-11e5-9862-e6402cfc3223")));
        let both = (MappedIdentity::Exact(uuid(A)), MappedIdentity::AnyOrder(uuid(A_REVERSED)));
        assert!(both.0.could_be(&both.1));
    }

    #[test]
    fn placeholders_in_every_order() {
        for text in PLACEHOLDERS {
            for order in ByteOrder::ALL {
                assert!(SystemUuid(uuid(text).encoded(order)).is_placeholder(), "{text} {order:?}");
            }
        }
        assert!(SystemUuid([0; 16]).is_placeholder());
        assert!(
            !uuid("00000000-0000-0000-0000-0cc47a123456").is_placeholder(),
            "a MAC after zeros is an identity"
        );
    }
}
