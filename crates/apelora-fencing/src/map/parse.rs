//! Parses the map file as strict JSON and checks its entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::{Access, Address, BmcMap, CipherSuite, MapEntry, MapError, MapSha, Provider, SecretName};
use crate::identity::{ByteOrder, MappedIdentity, SystemUuid};
use crate::name::MemberName;
use crate::strict_json::{self, UniqueKeys};

const MAX_BYTES: usize = 4 << 20;
const HTTPS_PORT: u16 = 443;
const IPMI_PORT: u16 = 623;
const MAAS_PORT: u16 = 5443;
const SECRET_PREFIX: &str = "APELORA_BMC_SECRET_";
const LAB_PREFIX: &str = "apelora-";
const SHARED_CERTIFICATE: &str = "pin the same certificate, so its key is in many devices and proves nothing: create a \
                                  new certificate on each BMC";
const SYSTEM_PREFIX: &str = "/redfish/v1/Systems/";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawMap {
    #[serde(deserialize_with = "unique_members")]
    members: Vec<(String, RawEntry)>,
}

fn unique_members<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<(String, RawEntry)>, D::Error> {
    d.deserialize_map(UniqueKeys::new("an object of members by name", "member "))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawEntry {
    provider: Provider,
    address: String,
    system: Option<String>,
    user: Option<String>,
    secret: Option<String>,
    kg_secret: Option<String>,
    ca_file: Option<String>,
    /// A certificate fingerprint or a list of fingerprints.
    ///
    /// Omitting the key disables certificate pinning. A JSON `null` is preserved, so that it cannot disable
    /// pinning by accident.
    #[serde(default, deserialize_with = "present")]
    certificate_sha256: Option<serde_json::Value>,
    uuid: Option<String>,
    cipher_suites: Option<Vec<u8>>,
    node: Option<String>,
    second: Option<Box<Self>>,
}

fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<serde_json::Value>, D::Error> {
    serde_json::Value::deserialize(from).map(Some)
}

pub(super) fn parse(bytes: &[u8], never_stop: &[String]) -> Result<BmcMap, MapError> {
    if bytes.len() > MAX_BYTES {
        return Err(MapError::TooLarge(bytes.len()));
    }
    let raw: RawMap = strict_json::from_slice(bytes).map_err(MapError::Json)?;

    let mut members = BTreeMap::new();
    for (name, raw) in raw.members {
        let entry = check_entry(&name, raw, never_stop)?;
        members.insert(MemberName::from(name.as_str()), Arc::new(entry));
    }
    check_no_twins(&members)?;
    Ok(BmcMap { sha: MapSha(Sha256::digest(bytes).into()), members })
}

/// Validates a single map entry, without comparing it with the other entries.
struct EntryChecker<'a> {
    member: &'a str,
}

impl EntryChecker<'_> {
    fn wrong<T>(&self, key: &'static str, problem: impl Into<String>) -> Result<T, MapError> {
        Err(MapError::Entry { member: self.member.into(), key, problem: problem.into() })
    }

    fn required(&self, key: &'static str, value: Option<String>) -> Result<String, MapError> {
        value.map_or_else(|| self.wrong(key, "is missing; this provider needs it"), Ok)
    }

    fn unused<T>(&self, key: &'static str, value: Option<&T>) -> Result<(), MapError> {
        value.map_or(Ok(()), |_| self.wrong(key, "does not apply to this provider; remove it"))
    }

    fn address(&self, text: &str, port: u16) -> Result<Address, MapError> {
        Address::parse(text, port).or_else(|e| self.wrong("address", e.to_string()))
    }

    fn user(&self, value: Option<String>, most: usize) -> Result<String, MapError> {
        let user = self.required("user", value)?;
        if user.is_empty() || user.len() > most || user.contains(|c: char| c.is_control() || c == ':') {
            return self
                .wrong("user", format!("must have 1 to {most} bytes without colons and control characters"));
        }
        Ok(user)
    }

    fn secret(&self, key: &'static str, name: String) -> Result<SecretName, MapError> {
        let tail = name.strip_prefix(SECRET_PREFIX).unwrap_or("");
        let fine = !tail.is_empty()
            && name.len() <= 128
            && tail.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_');
        if !fine {
            // Do not quote the value in the error: it may be the password itself.
            return self.wrong(
                key,
                format!("must be the name of a variable: {SECRET_PREFIX} and then A-Z, 0-9 and _"),
            );
        }
        Ok(SecretName(name))
    }

    fn uuid(&self, value: Option<String>) -> Result<SystemUuid, MapError> {
        let text = self.required("uuid", value)?;
        let uuid: SystemUuid = text.parse().or_else(|e| self.wrong("uuid", format!("is {e}")))?;
        if uuid.is_placeholder() {
            return self
                .wrong("uuid", format!("{uuid} is a placeholder that firmware reports when no UUID is set"));
        }
        Ok(uuid)
    }

    fn node(&self, value: Option<&str>) -> Result<Option<Uuid>, MapError> {
        let node = value.map(|text| text.parse::<SystemUuid>().map(SystemUuid::to_uuid));
        node.transpose().or_else(|_| self.wrong("node", "must be the UUID of a node of the Bare Metal API"))
    }

    fn system(&self, value: Option<String>) -> Result<Option<String>, MapError> {
        let Some(path) = value else { return Ok(None) };
        let segment = path.strip_prefix(SYSTEM_PREFIX).map(|s| s.strip_suffix('/').unwrap_or(s));
        match segment {
            Some(s) if is_segment(s) => Ok(Some(format!("{SYSTEM_PREFIX}{s}"))),
            _ => self.wrong("system", format!("must be {SYSTEM_PREFIX} and one path segment")),
        }
    }

    /// Validates a MAAS system id, which consists of six alphanumeric characters.
    fn system_id(&self, value: Option<String>) -> Result<String, MapError> {
        let id = self.required("system", value)?;
        if id.len() == 6 && id.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit()) {
            return Ok(id);
        }
        self.wrong("system", "must be the machine's system id in MAAS, such as 4y3h7n")
    }

    fn ca_file(&self, value: Option<String>) -> Result<Option<String>, MapError> {
        if value.as_deref().is_some_and(|f| !f.starts_with('/') || f.contains('\0')) {
            return self.wrong("ca_file", "must be an absolute path");
        }
        Ok(value)
    }

    fn pins(&self, value: Option<serde_json::Value>) -> Result<Vec<[u8; 32]>, MapError> {
        let texts = match value {
            None => return Ok(Vec::new()),
            Some(serde_json::Value::Array(texts)) => texts,
            Some(text) => vec![text],
        };
        let pins: Option<Vec<_>> = texts.iter().map(|text| fingerprint(text.as_str()?)).collect();
        match pins {
            Some(pins) if matches!(pins.len(), 1 | 2) => Ok(pins),
            _ => self.wrong(
                "certificate_sha256",
                "must be the SHA-256 fingerprint of the BMC's certificate (64 hexadecimal digits, with or without \
                 colons), or a list of two",
            ),
        }
    }

    fn cipher_suites(&self, value: Option<&[u8]>) -> Result<Vec<CipherSuite>, MapError> {
        match value {
            None | Some([17, 3]) => Ok(vec![CipherSuite::Suite17, CipherSuite::Suite3]),
            Some([17]) => Ok(vec![CipherSuite::Suite17]),
            Some([3]) => Ok(vec![CipherSuite::Suite3]),
            Some(_) => self.wrong("cipher_suites", "must be [17], [3] or [17, 3]"),
        }
    }
}

/// Parses a SHA-256 fingerprint, as `openssl x509 -fingerprint -sha256` and BMCs print it.
fn fingerprint(text: &str) -> Option<[u8; 32]> {
    let digits = match text.len() {
        64 => text.to_owned(),
        95 if text.split(':').all(|byte| byte.len() == 2) => text.replace(':', ""),
        _ => return None,
    };
    if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let mut pin = [0; 32];
    for (at, byte) in pin.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Some(pin)
}

/// Whether `s` is a path segment that needs no escaping and has no special meaning.
fn is_segment(s: &str) -> bool {
    !s.is_empty()
        && s.len() <= 255
        && s != "."
        && s != ".."
        && s.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-' | b'~' | b':'))
}

/// Validates a map entry, including its fallback provider (`second`).
fn check_entry(member: &str, mut raw: RawEntry, never_stop: &[String]) -> Result<MapEntry, MapError> {
    let e = EntryChecker { member };
    let Some(mut second) = raw.second.take() else { return check_access(&e, raw, never_stop) };
    if [raw.provider, second.provider].contains(&Provider::Lima) {
        return e.wrong("second", "does not apply to a lab VM; remove it");
    }
    if second.uuid.is_some() || second.node.is_some() || second.second.is_some() {
        return e
            .wrong("second", "is another way to the same server: it has no uuid, node or second of its own");
    }
    second.uuid.clone_from(&raw.uuid);
    let first = check_access(&e, raw, never_stop)?;
    Ok(MapEntry { second: Some(Arc::new(check_access(&e, *second, never_stop)?)), ..first })
}

fn check_access(e: &EntryChecker<'_>, raw: RawEntry, never_stop: &[String]) -> Result<MapEntry, MapError> {
    if !MemberName::is_valid(e.member) {
        return e.wrong("members", "has a name that no cluster member can have");
    }
    let node = e.node(raw.node.as_deref())?;
    let (access, identity) = match raw.provider {
        Provider::Redfish => {
            e.unused("kg_secret", raw.kg_secret.as_ref())?;
            e.unused("cipher_suites", raw.cipher_suites.as_ref())?;
            if raw.certificate_sha256.is_some() && raw.ca_file.is_some() {
                return e.wrong("ca_file", "has no effect with certificate_sha256; remove one");
            }
            let access = Access::Redfish {
                address: e.address(&raw.address, HTTPS_PORT)?,
                system: e.system(raw.system)?,
                user: e.user(raw.user, 255)?,
                secret: e.secret("secret", e.required("secret", raw.secret)?)?,
                ca_file: e.ca_file(raw.ca_file)?,
                certificate_sha256: e.pins(raw.certificate_sha256)?,
            };
            (access, MappedIdentity::Exact(e.uuid(raw.uuid)?))
        }
        Provider::Ipmi => {
            e.unused("system", raw.system.as_ref())?;
            e.unused("ca_file", raw.ca_file.as_ref())?;
            e.unused("certificate_sha256", raw.certificate_sha256.as_ref())?;
            let access = Access::Ipmi {
                address: e.address(&raw.address, IPMI_PORT)?,
                user: e.user(raw.user, 16)?,
                secret: e.secret("secret", e.required("secret", raw.secret)?)?,
                kg_secret: raw.kg_secret.map(|k| e.secret("kg_secret", k)).transpose()?,
                cipher_suites: e.cipher_suites(raw.cipher_suites.as_deref())?,
            };
            (access, MappedIdentity::AnyOrder(e.uuid(raw.uuid)?))
        }
        Provider::Maas => {
            e.unused("user", raw.user.as_ref())?;
            e.unused("kg_secret", raw.kg_secret.as_ref())?;
            e.unused("cipher_suites", raw.cipher_suites.as_ref())?;
            e.unused("certificate_sha256", raw.certificate_sha256.as_ref())?;
            let access = Access::Maas {
                address: e.address(&raw.address, MAAS_PORT)?,
                system: e.system_id(raw.system)?,
                secret: e.secret("secret", e.required("secret", raw.secret)?)?,
                ca_file: e.ca_file(raw.ca_file)?,
            };
            (access, MappedIdentity::Exact(e.uuid(raw.uuid)?))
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
                e.unused(key, value.as_ref())?;
            }
            e.unused("cipher_suites", raw.cipher_suites.as_ref())?;
            e.unused("certificate_sha256", raw.certificate_sha256.as_ref())?;
            let vm = raw.address;
            let tail = vm.strip_prefix(LAB_PREFIX).unwrap_or("");
            if !is_segment(tail) || tail.contains(':') {
                return e.wrong("address", format!("must be the name of a lab VM: {LAB_PREFIX}…"));
            }
            if never_stop.contains(&vm) {
                return e.wrong("address", format!("{vm} serves the storage and is never stopped"));
            }
            (Access::Lima { vm: vm.clone() }, MappedIdentity::LabName(vm))
        }
    };
    Ok(MapEntry { access, identity, node, second: None })
}

/// Returns an error if the entries of two members use the same BMC or could refer to the same server.
fn check_no_twins(members: &BTreeMap<MemberName, Arc<MapEntry>>) -> Result<(), MapError> {
    let twins = |a: &MemberName, b: &MemberName, problem| {
        Err(MapError::Twins { a: a.to_string(), b: b.to_string(), problem })
    };
    // All byte strings that a BMC may send for a member. If two members share one, they may be the same
    // server.
    let mut sent: BTreeMap<[u8; 16], &MemberName> = BTreeMap::new();
    let mut by_host: BTreeMap<String, Vec<(&MemberName, &MapEntry)>> = BTreeMap::new();
    let mut pinned: BTreeMap<[u8; 32], (&MemberName, &Address)> = BTreeMap::new();
    for (name, entry) in members {
        if let Some(uuid) = entry.identity.uuid() {
            for order in ByteOrder::ALL {
                match sent.insert(uuid.encoded(order), name) {
                    Some(other) if other != name => {
                        return twins(other, name, "have UUIDs that are equal up to byte order");
                    }
                    _ => {}
                }
            }
        }
        for way in entry.ways() {
            let host = match &way.access {
                Access::Redfish { address, .. }
                | Access::Ipmi { address, .. }
                | Access::Maas { address, .. } => address.host(),
                Access::Lima { vm } => vm.clone(),
            };
            let others = by_host.entry(host).or_default();
            for (other, there) in &*others {
                if *other != name && is_same_bmc(there, way) {
                    return twins(other, name, "lead to one BMC");
                }
            }
            others.push((name, way));
            if let Access::Redfish { address, certificate_sha256, .. } = &way.access {
                for pin in certificate_sha256 {
                    match pinned.insert(*pin, (name, address)) {
                        Some((other, there)) if other != name && there != address => {
                            return twins(other, name, SHARED_CERTIFICATE);
                        }
                        _ => {}
                    }
                }
            }
        }
    }
    Ok(())
}

/// Whether two BMC map entries lead to the same server.
///
/// A Redfish service may manage several servers, each with its own `system` path.
fn is_same_bmc(a: &MapEntry, b: &MapEntry) -> bool {
    match (&a.access, &b.access) {
        (Access::Redfish { address: at, system: a, .. }, Access::Redfish { address: bt, system: b, .. }) => {
            at == bt && (a.is_none() || b.is_none() || a == b)
        }
        (Access::Ipmi { address: a, .. }, Access::Ipmi { address: b, .. }) => a == b,
        // One BMC may offer both protocols, each on its default port.
        (Access::Redfish { address: r, .. }, Access::Ipmi { address: i, .. })
        | (Access::Ipmi { address: i, .. }, Access::Redfish { address: r, .. }) => {
            r.same_host(i) && r.port() == HTTPS_PORT && i.port() == IPMI_PORT
        }
        (Access::Maas { address: at, system: a, .. }, Access::Maas { address: bt, system: b, .. }) => {
            at == bt && a == b
        }
        (Access::Lima { vm: a }, Access::Lima { vm: b }) => a == b,
        _ => false,
    }
}
