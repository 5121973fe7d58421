//! Parses the map file and checks its entries.

use apelora_status::text::INVALID_UUID;
use std::collections::BTreeMap;
use std::sync::Arc;

use apelora_fencing::bmc_map::{
    Access, Address, AddressError, BmcMap, ChassisChoice, CipherSuite, Conflict, ConflictKind, MapEntry,
    MapSha, Provider, SecretName,
};
use apelora_fencing::identity::{MappedIdentity, SystemUuid};
use apelora_fencing::ids::MemberName;
use serde::de::{IgnoredAny, IntoDeserializer as _};
use serde::{Deserialize, Deserializer};
use sha2::{Digest, Sha256};
use thiserror::Error;
use uuid::Uuid;

use crate::strict_json::{self, UniqueKeys};

const MAX_BYTES: usize = 4 << 20;
/// Keys under which people try to write a password into the map.
const PASSWORD_KEYS: [&str; 4] = ["password", "passwd", "pass", "pwd"];
const LAB_PREFIX: &str = "apelora-";
const SHARED_CERTIFICATE: &str = "pin the same certificate, so its key is in many devices and proves nothing: create a \
                                  new certificate on each BMC";
const SYSTEM_PREFIX: &str = "/redfish/v1/Systems/";
const CHASSIS_PREFIX: &str = "/redfish/v1/Chassis/";

/// Why a map is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MapError {
    /// The file is too large.
    #[error("the BMC map has {0} bytes; the limit is 4 MiB")]
    TooLarge(usize),
    /// The file is not valid JSON, or its keys or values are wrong.
    ///
    /// That includes duplicate and unknown keys.
    #[error("the BMC map is not readable: {0}")]
    Json(String),
    /// One member's entry has an invalid value.
    #[error("member `{member}`, `{key}`: {problem}")]
    Entry {
        /// The member's name.
        member: String,
        /// The JSON key whose value is invalid.
        key: &'static str,
        /// What is wrong and what is expected.
        problem: String,
    },
    /// The entries of two members use the same BMC, or could refer to the same server.
    #[error("members `{a}` and `{b}` {problem}; correct one of them")]
    Conflict {
        /// The name of the first conflicting member.
        a: String,
        /// The name of the second conflicting member.
        b: String,
        /// What the two members' entries have in common but must not share.
        problem: &'static str,
    },
}

impl From<Conflict> for MapError {
    fn from(Conflict { members: [a, b], kind }: Conflict) -> Self {
        let problem = match kind {
            ConflictKind::Uuid => "have UUIDs that are equal up to byte order",
            ConflictKind::Bmc => "lead to one BMC",
            ConflictKind::Certificate => SHARED_CERTIFICATE,
        };
        Self::Conflict { a: a.to_string(), b: b.to_string(), problem }
    }
}

/// Explains what is wrong with an address, as the predicate of a sentence about it.
pub const fn address_problem(error: AddressError) -> &'static str {
    match error {
        AddressError::Empty => {
            "is empty: give a host name or IP address, with `:port` if it is not the usual one"
        }
        AddressError::ExtraParts => "holds more than a host and a port: leave out user, path and zone",
        AddressError::Scheme => {
            "has a scheme that this provider does not use: Redfish and MAAS use https://, and IPMI ipmi:// or none"
        }
        AddressError::LeadingZeros => {
            "has numbers that begin with 0, which can mean octal: leave out the leading zeros"
        }
        AddressError::Port => "has a port that is not 1 to 65535",
        AddressError::Host => {
            "has a host that is neither a name nor an IP address (write IPv6 as [fd00::1] or [fd00::1]:port)"
        }
        AddressError::NotUnicast => "cannot be one BMC's address: it is unspecified, broadcast or multicast",
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawMap {
    #[serde(deserialize_with = "unique_members")]
    members: Vec<(String, RawEntry)>,
    #[serde(default, rename = "remarks", alias = "comment")]
    _remarks: IgnoredAny,
}

fn unique_members<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<(String, RawEntry)>, D::Error> {
    d.deserialize_map(UniqueKeys::new("an object of members by name", "member "))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawEntry {
    #[serde(deserialize_with = "provider_in_any_case")]
    provider: Provider,
    address: String,
    system: Option<String>,
    chassis: Option<serde_json::Value>,
    user: Option<String>,
    secret: Option<String>,
    kg_secret: Option<String>,
    ca_file: Option<String>,
    /// A certificate fingerprint or a list of fingerprints.
    ///
    /// Omitting this field disables certificate pinning. A JSON `null` is an error, so that it cannot disable
    /// pinning by accident.
    #[serde(default, deserialize_with = "keep_null")]
    certificate_sha256: Option<serde_json::Value>,
    uuid: Option<String>,
    cipher_suites: Option<serde_json::Value>,
    node: Option<String>,
    second: Option<Box<Self>>,
    #[serde(default, rename = "remarks", alias = "comment")]
    _remarks: IgnoredAny,
}

fn provider_in_any_case<'de, D: Deserializer<'de>>(d: D) -> Result<Provider, D::Error> {
    Provider::deserialize(String::deserialize(d)?.trim().to_lowercase().into_deserializer())
}

/// Replaces the list of allowed keys with advice, if the unknown key is meant for a password.
fn json_error(message: String) -> MapError {
    let is_password =
        |rest: &str| PASSWORD_KEYS.iter().any(|key| rest.to_lowercase().starts_with(&format!("{key}`")));
    MapError::Json(match message.split_once("unknown field `") {
        Some((place, rest)) if is_password(rest) => format!(
            "{place}passwords do not go into the map: `secret` names one in bmc-passwords.json, and `apelora bmc add` \
             writes both"
        ),
        _ => message,
    })
}

fn keep_null<'de, D: Deserializer<'de>>(d: D) -> Result<Option<serde_json::Value>, D::Error> {
    serde_json::Value::deserialize(d).map(Some)
}

/// Parses and checks a map file.
///
/// `protected_vms` lists VMs that the map must not name (`APELORA_LAB_SAN_VMS`).
///
/// # Errors
/// Fails if any part of the map is invalid. The error names the member and the key of the first problem.
pub fn parse(bytes: &[u8], protected_vms: &[String]) -> Result<BmcMap, MapError> {
    if bytes.len() > MAX_BYTES {
        return Err(MapError::TooLarge(bytes.len()));
    }
    let raw: RawMap = strict_json::from_slice(bytes).map_err(json_error)?;
    let mut members = BTreeMap::new();
    for (name, raw) in raw.members {
        let entry = check_entry(&name, raw, protected_vms)?;
        members.insert(MemberName::from(name.as_str()), Arc::new(entry));
    }
    Ok(BmcMap::new(MapSha::from_bytes(Sha256::digest(bytes).into()), members)?)
}

/// Validates a single map entry, without comparing it with the other entries.
struct EntryChecker<'a> {
    member: &'a str,
}

impl EntryChecker<'_> {
    fn invalid<T>(&self, key: &'static str, problem: impl Into<String>) -> Result<T, MapError> {
        Err(MapError::Entry { member: self.member.into(), key, problem: problem.into() })
    }

    fn required(&self, key: &'static str, value: Option<String>) -> Result<String, MapError> {
        value.map_or_else(|| self.invalid(key, "is missing; this provider needs it"), Ok)
    }

    fn reject_if_set<T>(&self, key: &'static str, value: Option<&T>) -> Result<(), MapError> {
        value.map_or(Ok(()), |_| self.invalid(key, "does not apply to this provider; remove it"))
    }

    fn address(&self, text: &str, provider: Provider) -> Result<Address, MapError> {
        Address::from_any_spelling(text, provider).or_else(|e| self.invalid("address", address_problem(e)))
    }

    fn user(&self, value: Option<String>, max_bytes: usize) -> Result<String, MapError> {
        let user = self.required("user", value)?;
        if user.is_empty() || user.len() > max_bytes || user.contains(|c: char| c.is_control() || c == ':') {
            return self.invalid(
                "user",
                format!("must have 1 to {max_bytes} bytes without colons and control characters"),
            );
        }
        Ok(user)
    }

    fn secret(&self, key: &'static str, name: &str) -> Result<SecretName, MapError> {
        // Do not quote the value in the error: it may be the password itself.
        let problem =
            || format!("must be the name of a variable: {} and then A-Z, 0-9 and _", SecretName::PREFIX);
        SecretName::new(name.trim()).map_or_else(|| self.invalid(key, problem()), Ok)
    }

    fn uuid(&self, value: Option<String>) -> Result<SystemUuid, MapError> {
        let text = self.required("uuid", value)?;
        let uuid = SystemUuid::from_any_spelling(&text)
            .or_else(|_| self.invalid("uuid", format!("is {INVALID_UUID}")))?;
        if uuid.is_placeholder() {
            return self.invalid(
                "uuid",
                format!("{uuid} is a placeholder that firmware reports when no UUID is set"),
            );
        }
        Ok(uuid)
    }

    fn node(&self, value: Option<&str>) -> Result<Option<Uuid>, MapError> {
        let node = value.map(|text| SystemUuid::from_any_spelling(text).map(SystemUuid::to_uuid));
        node.transpose().or_else(|_| self.invalid("node", "must be the UUID of a node of the Bare Metal API"))
    }

    fn system(&self, value: Option<String>) -> Result<Option<String>, MapError> {
        let Some(path) = value else { return Ok(None) };
        match path_below(SYSTEM_PREFIX, &path) {
            Some(path) => Ok(Some(path)),
            None => self.invalid("system", format!("must be {SYSTEM_PREFIX} and one path segment")),
        }
    }

    /// Parses the `chassis` key. A JSON `null` means the default, not `none`, which would weaken the proof.
    fn chassis(&self, value: Option<serde_json::Value>) -> Result<ChassisChoice, MapError> {
        use serde_json::Value;
        let choice = match value {
            None => Some(ChassisChoice::Linked),
            Some(Value::Bool(false)) => Some(ChassisChoice::None),
            Some(Value::String(text)) if text.trim().eq_ignore_ascii_case("none") => {
                Some(ChassisChoice::None)
            }
            Some(Value::String(text)) => path_below(CHASSIS_PREFIX, &text).map(ChassisChoice::Path),
            Some(_) => None,
        };
        let problem = || format!("must be {CHASSIS_PREFIX} and one path segment, or \"none\"");
        choice.map_or_else(|| self.invalid("chassis", problem()), Ok)
    }

    /// Validates a MAAS system id, which consists of six lowercase letters or digits.
    fn system_id(&self, value: Option<String>) -> Result<String, MapError> {
        let id = self.required("system", value)?;
        if id.len() == 6 && id.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit()) {
            return Ok(id);
        }
        self.invalid("system", "must be the machine's system id in MAAS, such as 4y3h7n")
    }

    fn ca_file(&self, value: Option<String>) -> Result<Option<String>, MapError> {
        if value.as_deref().is_some_and(|f| !f.starts_with('/') || f.contains('\0')) {
            return self.invalid("ca_file", "must be an absolute path");
        }
        Ok(value)
    }

    fn pins(&self, value: Option<serde_json::Value>) -> Result<Vec<[u8; 32]>, MapError> {
        let Some(texts) = value.map(one_or_many) else { return Ok(Vec::new()) };
        let pins: Option<Vec<_>> = texts.iter().map(|text| parse_fingerprint(text.as_str()?)).collect();
        match pins {
            Some(pins) if matches!(pins.len(), 1 | 2) => Ok(pins),
            _ => self.invalid(
                "certificate_sha256",
                "must be the SHA-256 fingerprint of the BMC's certificate (64 hexadecimal digits, with or without \
                 colons), or a list of two",
            ),
        }
    }

    fn cipher_suites(&self, value: Option<serde_json::Value>) -> Result<Vec<CipherSuite>, MapError> {
        let numbers: Option<Vec<u64>> = value.map_or(Some(vec![17, 3]), |value| {
            one_or_many(value).iter().map(strict_json::whole_number).collect()
        });
        match numbers.as_deref() {
            Some([17, 3]) => Ok(vec![CipherSuite::Suite17, CipherSuite::Suite3]),
            Some([17]) => Ok(vec![CipherSuite::Suite17]),
            Some([3]) => Ok(vec![CipherSuite::Suite3]),
            _ => self.invalid("cipher_suites", "must be [17], [3] or [17, 3]"),
        }
    }
}

fn one_or_many(value: serde_json::Value) -> Vec<serde_json::Value> {
    match value {
        serde_json::Value::Array(items) => items,
        item => vec![item],
    }
}

/// Parses a SHA-256 fingerprint, as `openssl x509 -fingerprint -sha256`, browsers and BMCs print it.
pub fn parse_fingerprint(text: &str) -> Option<[u8; 32]> {
    // The certificate dialog of Windows puts a left-to-right mark before the digits.
    let text =
        text.to_ascii_lowercase().replace(|c: char| c.is_whitespace() || ":-=()\u{200e}".contains(c), "");
    let labels = ["fingerprint", "sha256", "fingerprint"];
    let digits = labels.iter().fold(&*text, |rest, label| rest.strip_prefix(label).unwrap_or(rest));
    if digits.len() != 64 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let mut pin = [0; 32];
    for (at, byte) in pin.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Some(pin)
}

/// Returns `text` without spaces and a trailing slash, if it is `prefix` and one path segment.
fn path_below(prefix: &str, text: &str) -> Option<String> {
    let rest = text.trim().strip_prefix(prefix)?;
    let segment = rest.strip_suffix('/').unwrap_or(rest);
    is_segment(segment).then(|| format!("{prefix}{segment}"))
}

/// Whether `s` is a URL path segment that needs no escaping and is not `.` or `..`.
fn is_segment(s: &str) -> bool {
    !s.is_empty()
        && s.len() <= 255
        && s != "."
        && s != ".."
        && s.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-' | b'~' | b':'))
}

/// Validates a map entry, including its fallback provider (`second`).
fn check_entry(member: &str, mut raw: RawEntry, protected_vms: &[String]) -> Result<MapEntry, MapError> {
    let checker = EntryChecker { member };
    let Some(mut second) = raw.second.take() else { return check_access(&checker, raw, protected_vms) };
    if [raw.provider, second.provider].contains(&Provider::Lima) {
        return checker.invalid("second", "does not apply to a lab VM; remove it");
    }
    if second.uuid.is_some() || second.node.is_some() || second.second.is_some() {
        return checker.invalid(
            "second",
            "is another way to the same server: it has no uuid, node or second of its own",
        );
    }
    second.uuid.clone_from(&raw.uuid);
    let first = check_access(&checker, raw, protected_vms)?;
    Ok(MapEntry { second: Some(Arc::new(check_access(&checker, *second, protected_vms)?)), ..first })
}

fn check_access(
    checker: &EntryChecker<'_>,
    raw: RawEntry,
    protected_vms: &[String],
) -> Result<MapEntry, MapError> {
    if !MemberName::is_valid(checker.member) {
        return checker.invalid("members", "has a name that no cluster member can have");
    }
    let node = checker.node(raw.node.as_deref())?;
    if raw.provider != Provider::Redfish {
        checker.reject_if_set("chassis", raw.chassis.as_ref())?;
    }
    let (access, identity) = match raw.provider {
        Provider::Redfish => {
            checker.reject_if_set("kg_secret", raw.kg_secret.as_ref())?;
            checker.reject_if_set("cipher_suites", raw.cipher_suites.as_ref())?;
            if raw.certificate_sha256.is_some() && raw.ca_file.is_some() {
                return checker.invalid("ca_file", "has no effect with certificate_sha256; remove one");
            }
            let access = Access::Redfish {
                address: checker.address(&raw.address, raw.provider)?,
                system: checker.system(raw.system)?,
                chassis: checker.chassis(raw.chassis)?,
                user: checker.user(raw.user, 255)?,
                secret: checker.secret("secret", &checker.required("secret", raw.secret)?)?,
                ca_file: checker.ca_file(raw.ca_file)?,
                certificate_sha256: checker.pins(raw.certificate_sha256)?,
            };
            (access, MappedIdentity::Exact(checker.uuid(raw.uuid)?))
        }
        Provider::Ipmi => {
            checker.reject_if_set("system", raw.system.as_ref())?;
            checker.reject_if_set("ca_file", raw.ca_file.as_ref())?;
            checker.reject_if_set("certificate_sha256", raw.certificate_sha256.as_ref())?;
            let access = Access::Ipmi {
                address: checker.address(&raw.address, raw.provider)?,
                user: checker.user(raw.user, 16)?,
                secret: checker.secret("secret", &checker.required("secret", raw.secret)?)?,
                kg_secret: raw.kg_secret.map(|k| checker.secret("kg_secret", &k)).transpose()?,
                cipher_suites: checker.cipher_suites(raw.cipher_suites)?,
            };
            (access, MappedIdentity::AnyOrder(checker.uuid(raw.uuid)?))
        }
        Provider::Maas => {
            checker.reject_if_set("user", raw.user.as_ref())?;
            checker.reject_if_set("kg_secret", raw.kg_secret.as_ref())?;
            checker.reject_if_set("cipher_suites", raw.cipher_suites.as_ref())?;
            checker.reject_if_set("certificate_sha256", raw.certificate_sha256.as_ref())?;
            let access = Access::Maas {
                address: checker.address(&raw.address, raw.provider)?,
                system: checker.system_id(raw.system)?,
                secret: checker.secret("secret", &checker.required("secret", raw.secret)?)?,
                ca_file: checker.ca_file(raw.ca_file)?,
            };
            (access, MappedIdentity::Exact(checker.uuid(raw.uuid)?))
        }
        Provider::Lima => {
            for (key, value) in [
                ("system", &raw.system),
                ("user", &raw.user),
                ("secret", &raw.secret),
                ("kg_secret", &raw.kg_secret),
                ("ca_file", &raw.ca_file),
                ("uuid", &raw.uuid),
            ] {
                checker.reject_if_set(key, value.as_ref())?;
            }
            checker.reject_if_set("cipher_suites", raw.cipher_suites.as_ref())?;
            checker.reject_if_set("certificate_sha256", raw.certificate_sha256.as_ref())?;
            let vm = raw.address;
            let tail = vm.strip_prefix(LAB_PREFIX).unwrap_or("");
            if !is_segment(tail) || tail.contains(':') {
                return checker.invalid("address", format!("must be the name of a lab VM: {LAB_PREFIX}…"));
            }
            if protected_vms.contains(&vm) {
                return checker.invalid("address", format!("{vm} serves the storage and is never stopped"));
            }
            (Access::Lima { vm: vm.clone() }, MappedIdentity::LabName(vm))
        }
    };
    Ok(MapEntry { access, identity, node, second: None })
}

#[cfg(test)]
mod tests;
