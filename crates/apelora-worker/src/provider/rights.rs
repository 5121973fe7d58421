//! Whether a BMC would allow a power-off, and the cache that keeps the regular checks from asking each time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::bmc_map::MapEntry;
use apelora_fencing::chassis::Firmware;
use apelora_fencing::{MemberName, ReasonCode};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::shared_state::lock;

/// How long the rights are cached.
const LIFETIME: Duration = Duration::from_mins(15);
/// How long an obstacle is cached. Somebody is probably removing it.
const OBSTACLE_LIFETIME: Duration = Duration::from_mins(2);
/// How long the rights are cached after a 401 or 403, which the BMC may have counted as a failed login.
const REFUSED_LIFETIME: Duration = Duration::from_hours(6);

/// A condition of a power-off that a check could not verify.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
pub enum Unverified {
    /// The account may switch the server off.
    #[strum(serialize = "right to power off not verified")]
    Role,
    /// The BMC allows a forced power-off.
    #[strum(serialize = "ForceOff not verified")]
    ResetType,
    /// The map's entry belongs to this member.
    #[strum(serialize = "hardware UUID not verified")]
    HardwareUuid,
}

/// What a BMC says about a power-off by this account. It is only reported, and never stops a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rights {
    /// Why the BMC would refuse.
    pub(crate) obstacle: Option<(ReasonCode, String)>,
    /// What could not be verified, each with its cause.
    pub(crate) unverified: Vec<(Unverified, String)>,
    /// The software of a Redfish BMC, if its manager could be read.
    pub(super) firmware: Option<Firmware>,
    /// Whether a request got 401 or 403.
    pub(super) was_refused: bool,
    /// Whether a later search may find more.
    pub(super) is_partial: bool,
}

#[derive(Debug)]
struct CachedRights {
    entry: Arc<MapEntry>,
    rights: Rights,
    until: Instant,
}

/// The latest rights, by member and BMC address.
#[derive(Debug, Default)]
pub(super) struct RightsCache(Mutex<BTreeMap<(MemberName, String), CachedRights>>);

impl RightsCache {
    /// Returns the latest rights, and whether they are fresh. A change of the entry discards them.
    pub(super) fn get(&self, member: &MemberName, entry: &MapEntry) -> Option<(Rights, bool)> {
        let cache = lock(&self.0);
        let cached = cache.get(&(member.clone(), entry.target()))?;
        (cached.entry.access == entry.access).then(|| (cached.rights.clone(), Instant::now() < cached.until))
    }

    /// Stores the result of a search. A partial search does not clear a known obstacle.
    pub(super) fn insert(&self, member: &MemberName, entry: &Arc<MapEntry>, mut rights: Rights) {
        if rights.is_partial && rights.obstacle.is_none() {
            rights.obstacle = self.get(member, entry).and_then(|(known, _)| known.obstacle);
        }
        rights.firmware = rights.firmware.or_else(|| self.get(member, entry)?.0.firmware);
        let lifetime = match (rights.was_refused, &rights.obstacle) {
            (true, _) => REFUSED_LIFETIME,
            (false, Some(_)) => OBSTACLE_LIFETIME,
            (false, None) => LIFETIME,
        };
        let cached = CachedRights { entry: Arc::clone(entry), rights, until: Instant::now() + lifetime };
        lock(&self.0).insert((member.clone(), entry.target()), cached);
    }
}
