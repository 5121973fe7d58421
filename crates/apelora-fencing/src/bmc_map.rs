//! The BMC map: which members may be switched off, and through which BMC.
//!
//! One invalid entry makes the whole map invalid, and then nothing is switched off. With a partly valid map,
//! Apelora could mistake one server for another.

mod address;
mod conflict;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use strum::IntoStaticStr;
use uuid::Uuid;

pub use address::{Address, AddressError};
pub use conflict::{Conflict, ConflictKind};

use crate::identity::MappedIdentity;
use crate::ids::MemberName;

/// The SHA-256 of the map file. It identifies one version of the map in power-off records and their evidence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MapSha([u8; 32]);

impl MapSha {
    /// Creates the digest from its raw bytes.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The bytes of the digest.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for MapSha {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|b| write!(f, "{b:02x}"))
    }
}

impl fmt::Debug for MapSha {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The protocol used to control a member's power.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    IntoStaticStr,
    strum::Display
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Provider {
    /// DMTF Redfish over HTTPS.
    Redfish,
    /// IPMI 2.0 over LAN.
    Ipmi,
    /// The power API of a MAAS server, which talks to the BMC on Apelora's behalf.
    Maas,
    /// A Lima VM, in the lab only.
    Lima,
}

impl Provider {
    /// The provider's name, as used in the BMC map, audit rows and metrics.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The port of an address that names none. A Lima VM has no address.
    pub const fn usual_port(self) -> u16 {
        match self {
            Self::Redfish => 443,
            Self::Ipmi => 623,
            Self::Maas => 5443,
            Self::Lima => 0,
        }
    }
}

/// The IPMI 2.0 cipher suites that are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CipherSuite {
    /// HMAC-SHA1, AES-128.
    Suite3,
    /// HMAC-SHA256, AES-128.
    Suite17,
}

impl CipherSuite {
    /// The suite's number.
    pub const fn number(self) -> u8 {
        match self {
            Self::Suite3 => 3,
            Self::Suite17 => 17,
        }
    }
}

/// The name of a secret, in the passwords file or the environment. This type never holds the secret itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretName(String);

impl SecretName {
    /// The beginning of every name.
    pub const PREFIX: &str = "APELORA_BMC_SECRET_";

    /// Checks a name: [`Self::PREFIX`], then A-Z, 0-9 and `_`, at most 128 bytes in all.
    pub fn new(name: &str) -> Option<Self> {
        let tail = name.strip_prefix(Self::PREFIX).filter(|tail| !tail.is_empty() && name.len() <= 128)?;
        let is_valid = tail.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_');
        is_valid.then(|| Self(name.to_owned()))
    }

    /// Derives a name from a member's name. Two members can get the same.
    pub fn for_member(member: &str) -> Self {
        let letter = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
        Self(Self::PREFIX.chars().chain(member.chars().take(100).map(letter)).collect())
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Which Redfish chassis shows that a server's power is gone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum ChassisChoice {
    /// Every chassis that the system links.
    #[default]
    Linked,
    /// The chassis with this path: `/redfish/v1/Chassis/<id>`.
    Path(String),
    /// No chassis does, so every Off is [tentative](crate::chassis).
    None,
}

impl ChassisChoice {
    /// The value of the key `chassis` in the BMC map; `None` if the key is left out.
    pub fn as_value(&self) -> Option<&str> {
        match self {
            Self::Linked => None,
            Self::Path(path) => Some(path),
            Self::None => Some("none"),
        }
    }
}

/// How to connect and log in to a BMC. The expected identity of the server is stored separately.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Access {
    /// Redfish.
    Redfish {
        /// Host and port; the default port is 443.
        address: Address,
        /// The path of the Redfish system resource: `/redfish/v1/Systems/<id>`.
        ///
        /// If it is `None`, the system is found by its UUID.
        system: Option<String>,
        /// The chassis that confirms the system's Off.
        chassis: ChassisChoice,
        /// The user name on the BMC.
        user: String,
        /// The environment variable that contains the password.
        secret: SecretName,
        /// A file with the only certificates trusted for this BMC.
        ///
        /// If it is `None`, the operating system's root certificates are used.
        ca_file: Option<String>,
        /// SHA-256 fingerprints of the pinned certificates, at most two. They are used instead of `ca_file`.
        certificate_sha256: Vec<[u8; 32]>,
    },
    /// IPMI.
    Ipmi {
        /// Host and port; the default port is 623.
        address: Address,
        /// The user name on the BMC, at most 16 bytes.
        user: String,
        /// The environment variable that contains the password.
        secret: SecretName,
        /// The environment variable that contains the BMC key (Kg), if the BMC has one.
        kg_secret: Option<SecretName>,
        /// The allowed cipher suites, in the order in which they are tried.
        cipher_suites: Vec<CipherSuite>,
    },
    /// MAAS.
    Maas {
        /// Host and port of the MAAS; the default port is 5443.
        address: Address,
        /// The machine's `system_id` in MAAS.
        system: String,
        /// The environment variable that contains the API key.
        secret: SecretName,
        /// A file with the only certificates trusted for this MAAS.
        ///
        /// If it is `None`, the operating system's root certificates are used.
        ca_file: Option<String>,
    },
    /// A Lima VM.
    Lima {
        /// The VM's name, which starts with `apelora-`.
        vm: String,
    },
}

impl Access {
    /// The names of all secrets needed to log in.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretName> {
        let (first, second) = match self {
            Self::Redfish { secret, .. } | Self::Maas { secret, .. } => (Some(secret), None),
            Self::Ipmi { secret, kg_secret, .. } => (Some(secret), kg_secret.as_ref()),
            Self::Lima { .. } => (None, None),
        };
        first.into_iter().chain(second)
    }
}

/// One member's entry in the BMC map.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MapEntry {
    /// How to reach the BMC.
    pub access: Access,
    /// The identity that the BMC must report.
    pub identity: MappedIdentity,
    /// The member's node in the Bare Metal API.
    pub node: Option<Uuid>,
    /// A fallback provider for the same server, used when the first one does not answer, is too slow or
    /// keeps refusing.
    pub second: Option<Arc<Self>>,
}

impl MapEntry {
    /// The protocol of this entry.
    pub const fn provider(&self) -> Provider {
        match self.access {
            Access::Redfish { .. } => Provider::Redfish,
            Access::Ipmi { .. } => Provider::Ipmi,
            Access::Maas { .. } => Provider::Maas,
            Access::Lima { .. } => Provider::Lima,
        }
    }

    /// This entry and its fallback, in the order in which they are tried.
    pub fn with_fallback(self: &Arc<Self>) -> impl Iterator<Item = &Arc<Self>> {
        std::iter::once(self).chain(&self.second)
    }

    /// The names of all secrets that the entry needs.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.access.secrets().chain(self.second.iter().flat_map(|second| second.access.secrets()))
    }

    /// A digest of what the entry means, by which workers compare their maps. All versions must compute the same.
    ///
    /// It leaves out the names of secrets and the path of `ca_file`, which may differ between hosts.
    pub fn digest(&self) -> String {
        let (user, has_ca_or_key, mut accepted) = match &self.access {
            Access::Redfish { user, ca_file, certificate_sha256, .. } => {
                (&**user, ca_file.is_some(), certificate_sha256.iter().map(|pin| pin.to_vec()).collect())
            }
            Access::Ipmi { user, kg_secret, cipher_suites, .. } => (
                &**user,
                kg_secret.is_some(),
                cipher_suites.iter().map(|suite| vec![suite.number()]).collect(),
            ),
            Access::Maas { ca_file, .. } => ("", ca_file.is_some(), Vec::new()),
            Access::Lima { .. } => ("", false, Vec::<Vec<u8>>::new()),
        };
        accepted.sort();
        let mut meaning = serde_json::json!([
            self.provider(),
            self.target(),
            user,
            has_ca_or_key,
            accepted,
            self.identity.uuid().map(|uuid| uuid.to_string()),
            self.node,
            self.second.as_ref().map(|second| second.digest()),
        ]);
        // Only a key that is present counts, as for the other providers.
        if let Access::Redfish { chassis, .. } = &self.access
            && let Some(items) = meaning.as_array_mut()
        {
            items.extend(chassis.as_value().map(Into::into));
        }
        Sha256::digest(meaning.to_string()).iter().take(8).map(|byte| format!("{byte:02x}")).collect()
    }

    /// Identifies the account that this entry logs in with. Servers in one chassis can share it.
    pub fn account(&self) -> String {
        match &self.access {
            Access::Redfish { address, user, secret, .. } | Access::Ipmi { address, user, secret, .. } => {
                format!("{user}@{address} {}", secret.as_str())
            }
            // MAAS grants rights for each machine.
            Access::Maas { secret, .. } => format!("{} {}", self.target(), secret.as_str()),
            Access::Lima { vm } => vm.clone(),
        }
    }

    /// The BMC's address without the user name, as stored in records and audit rows.
    pub fn target(&self) -> String {
        match &self.access {
            Access::Redfish { address, system: Some(system), .. } => format!("{address}{system}"),
            Access::Redfish { address, .. } | Access::Ipmi { address, .. } => address.to_string(),
            Access::Maas { address, system, .. } => format!("{address}/{system}"),
            Access::Lima { vm } => vm.clone(),
        }
    }
}

/// A validated BMC map.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BmcMap {
    sha: MapSha,
    members: BTreeMap<MemberName, Arc<MapEntry>>,
}

impl BmcMap {
    /// Creates a map from its entries and the digest of its file.
    ///
    /// # Errors
    /// Fails if the entries of two members use the same BMC, or could refer to the same server.
    pub fn new(sha: MapSha, members: BTreeMap<MemberName, Arc<MapEntry>>) -> Result<Self, Conflict> {
        conflict::check_no_conflicts(&members)?;
        Ok(Self { sha, members })
    }

    /// The digest that identifies this version of the map.
    pub const fn sha(&self) -> MapSha {
        self.sha
    }

    /// The entry of `member`.
    pub fn get(&self, member: &MemberName) -> Option<&Arc<MapEntry>> {
        self.members.get(member)
    }

    /// All entries, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&MemberName, &Arc<MapEntry>)> {
        self.members.iter()
    }

    /// The number of members in the map.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether the map has no entries. An empty map is valid.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }
}

/// The result of loading the BMC map during a pass.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub enum MapState {
    /// `APELORA_BMC_MAP` is not set.
    #[default]
    Absent,
    /// The BMC map file cannot be read or is invalid, so Apelora switches no server off.
    Invalid,
    /// The map is valid.
    Valid(Arc<BmcMap>),
}

impl MapState {
    /// The entry of `member` in a valid map.
    pub fn entry(&self, member: &MemberName) -> Option<&Arc<MapEntry>> {
        match self {
            Self::Valid(map) => map.get(member),
            Self::Absent | Self::Invalid => None,
        }
    }

    /// The digest of a valid map.
    pub fn sha(&self) -> Option<MapSha> {
        match self {
            Self::Valid(map) => Some(map.sha()),
            Self::Absent | Self::Invalid => None,
        }
    }
}
