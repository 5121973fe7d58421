//! The roster: who promises to whom, where they are, and their key.

use std::fmt;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

/// The roster's file, which the hosts share.
pub const ROSTER_FILE: &str = "/etc/apelora/network-lease.json";
/// The agents' UDP port, unless the roster names another.
pub const DEFAULT_PORT: u16 = 7386;
/// With two members, one's peer is no majority.
pub const MIN_MEMBERS: usize = 3;
/// A report about more would not fit into one packet, and fragments do not pass a closed valve.
pub const MAX_MEMBERS: usize = 50;

/// A member's position in [`Roster::members`].
pub type Seat = u8;

/// What a roster allows. It is the only part that changes within a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The roster is new. Members enrol and probe their valves, but promise nothing.
    Trial,
    /// Members may arm, and be barred.
    On,
    /// The roster is about to be replaced. Members release, and no proof is given.
    Releasing,
    /// The lease is switched off. Such a roster is a generation of its own, and needs no members.
    Off,
}

/// The members of the network lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Roster {
    /// Grows with each change of anything but the phase.
    pub generation: u64,
    /// What the roster allows.
    pub phase: Phase,
    /// The agents' UDP port.
    pub port: u16,
    /// Authenticates the datagrams. Whoever has it can reboot members.
    pub key: Key,
    /// The members.
    pub members: Vec<Member>,
    /// More ports that pass a closed valve, for whatever carries the agents' own datagrams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_ports: Vec<u16>,
}

/// One member of a roster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// Its name in the cluster.
    pub name: String,
    /// Its addresses. Each datagram goes to all of them.
    pub addresses: Vec<IpAddr>,
}

/// Why a roster cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RosterError {
    /// The text is not a roster. The position does not repeat the key.
    Syntax(usize, usize),
    /// It has too few or too many members.
    Size(usize),
    /// A member has no address.
    NoAddress(String),
    /// A name or an address occurs twice.
    Repeated(String),
    /// A port is 0.
    Port,
}

impl Roster {
    /// Reads a roster's file.
    ///
    /// # Errors
    /// Fails if the text is not a valid roster.
    pub fn parse(text: &str) -> Result<Self, RosterError> {
        let roster: Self = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| RosterError::Syntax(error.line(), error.column()))?;
        roster.check().map(|()| roster)
    }

    /// The text of the roster's file.
    pub fn to_text(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }

    /// Checks that agents can work with this roster.
    ///
    /// # Errors
    /// Returns the first fault.
    pub fn check(&self) -> Result<(), RosterError> {
        if self.phase != Phase::Off && !(MIN_MEMBERS..=MAX_MEMBERS).contains(&self.members.len()) {
            return Err(RosterError::Size(self.members.len()));
        }
        if self.port == 0 || self.open_ports.contains(&0) {
            return Err(RosterError::Port);
        }
        for (index, member) in self.members.iter().enumerate() {
            if member.addresses.is_empty() {
                return Err(RosterError::NoAddress(member.name.clone()));
            }
            for earlier in &self.members[..index] {
                if earlier.name == member.name {
                    return Err(RosterError::Repeated(member.name.clone()));
                }
                if let Some(address) = member.addresses.iter().find(|it| earlier.addresses.contains(it)) {
                    return Err(RosterError::Repeated(address.to_string()));
                }
            }
        }
        Ok(())
    }

    /// The seat of the member `name`.
    pub fn seat(&self, name: &str) -> Option<Seat> {
        self.seats().find(|(_, member)| member.name == name).map(|(seat, _)| seat)
    }

    /// All members with their seats.
    pub fn seats(&self) -> impl Iterator<Item = (Seat, &Member)> {
        (0..Seat::MAX).zip(&self.members)
    }

    /// Whether the two differ at most in their phase.
    pub fn is_same_as(&self, other: &Self) -> bool {
        *self == Self { phase: self.phase, ..other.clone() }
    }
}

/// How many peers give a lease: with the member itself, half of all.
pub const fn peers_for_lease(members: usize) -> usize {
    members.div_ceil(2).saturating_sub(1)
}

/// How many peers give a proof: a majority of all, so that one of them has also given the lease.
pub const fn peers_for_proof(members: usize) -> usize {
    members / 2 + 1
}

/// Whether `ip` has the first `prefix` bits of `network`.
pub fn is_in_network(ip: IpAddr, network: IpAddr, prefix: u8) -> bool {
    common_bits(ip, network).is_some_and(|bits| bits >= prefix.into())
}

/// The one of `own` from which a member sends to `to`: that with the longest common prefix.
pub fn source_for(own: impl Iterator<Item = IpAddr>, to: IpAddr) -> Option<IpAddr> {
    let fitting = own.filter_map(|own| Some((common_bits(own, to)?, own)));
    fitting.max_by_key(|(bits, _)| *bits).map(|(_, own)| own)
}

/// The length of the common prefix of two addresses; `None` if the families differ.
const fn common_bits(a: IpAddr, b: IpAddr) -> Option<u32> {
    match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
        (IpAddr::V6(a), IpAddr::V6(b)) => Some((a.to_bits() ^ b.to_bits()).leading_zeros()),
        _ => None,
    }
}

/// A roster's secret.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Key(pub [u8; 32]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

impl From<Key> for String {
    fn from(key: Key) -> Self {
        STANDARD.encode(key.0)
    }
}

impl TryFrom<String> for Key {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or("invalid key")
    }
}
