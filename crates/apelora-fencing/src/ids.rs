//! Identifiers of members, records, workers and clusters.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A cluster member's Incus name. Cloning and comparing are cheap. As in Incus, names are compared byte for
/// byte.
#[derive(Clone)]
pub struct MemberName {
    /// The name's first eight bytes as a zero-padded integer. Most comparisons only need to look at this
    /// prefix.
    prefix: u64,
    text: Arc<str>,
}

impl MemberName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether a cluster member could have this name.
    pub fn is_valid(name: &str) -> bool {
        !name.is_empty() && name.len() <= 255 && !name.contains(|c: char| c.is_control() || c == '/')
    }
}

impl From<&str> for MemberName {
    fn from(name: &str) -> Self {
        let mut prefix = [0; 8];
        prefix.iter_mut().zip(name.bytes()).for_each(|(slot, byte)| *slot = byte);
        Self { prefix: u64::from_be_bytes(prefix), text: name.into() }
    }
}

impl Ord for MemberName {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.prefix.cmp(&other.prefix).then_with(|| match Arc::ptr_eq(&self.text, &other.text) {
            true => Ordering::Equal,
            false => self.text.cmp(&other.text),
        })
    }
}

impl PartialOrd for MemberName {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for MemberName {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for MemberName {}

impl Hash for MemberName {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl fmt::Debug for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemberName").field(&self.as_str()).finish()
    }
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Serialize for MemberName {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for MemberName {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let name = std::borrow::Cow::<'de, str>::deserialize(d)?;
        Ok(Self::from(name.as_ref()))
    }
}

/// Identifies a fence record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecordId(pub Uuid);

/// Identifies one run of a worker process. Unlike a host name, this id changes when the process restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HolderId(pub Uuid);

/// A number that increases each time a worker acquires the leader lease.
///
/// The database refuses writes of an earlier epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

/// Identifies the cluster that a database belongs to. It is the fingerprint of the certificate that the
/// cluster's members share.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterId(pub String);

/// A counter that increases each time a member comes Online. It is 0 if the member was never seen Online.
///
/// A proof is valid for one incarnation only, so a member that returns is no longer proven off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

/// A request number that links an effect to its result. A supervisor never reuses a
/// number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

#[cfg(test)]
mod tests {
    use super::MemberName;

    #[test]
    fn names_are_ordered_as_their_bytes() {
        let names = [
            "",
            "\0",
            "a",
            "a\0",
            "a\0\0\0\0\0\0\0",
            "a\0\0\0\0\0\0\0b",
            "b",
            "server-1",
            "server-10",
            "server-2",
            "\u{fc}",
        ];
        for a in names {
            for b in names {
                assert_eq!(MemberName::from(a).cmp(&MemberName::from(b)), a.cmp(b), "{a:?} {b:?}");
                assert_eq!(MemberName::from(a) == MemberName::from(b), a == b, "{a:?} {b:?}");
            }
        }
    }
}
