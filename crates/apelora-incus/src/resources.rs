//! Extracts the system UUID or the memory from a member's hardware resources, discarding the rest.

use serde::Deserialize;

use crate::strict_json::JsonObject;

/// The memory of a member, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub struct MemberMemory {
    /// All memory, including the huge page pool.
    pub total: u64,
    /// Memory that an ordinary process cannot get. The page cache is not part of it.
    ///
    /// It includes the whole huge page pool, used or not, and the cache of ZFS.
    pub used: u64,
    /// The size of the huge page pool.
    #[serde(default)]
    pub hugepages_total: u64,
    /// The part of the huge page pool that is in use.
    #[serde(default)]
    pub hugepages_used: u64,
}

#[derive(Deserialize)]
pub(crate) struct RawMemory {
    pub(crate) memory: JsonObject<MemberMemory>,
}

#[derive(Deserialize)]
pub(crate) struct RawResources {
    system: Option<JsonObject<RawSystem>>,
}

#[derive(Deserialize)]
struct RawSystem {
    uuid: Option<String>,
}

impl RawResources {
    /// The hardware UUID. Returns `None` if it is missing or empty, which means that the firmware has none.
    pub(crate) fn uuid(self) -> Option<String> {
        let JsonObject(system) = self.system?;
        system.uuid.filter(|uuid| !uuid.is_empty())
    }
}
