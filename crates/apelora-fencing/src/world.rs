//! The complete input of a decision, as plain data with ages instead of times.
//!
//! It is stored with each decision, so that `apelora fence replay` can repeat it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::name::MemberName;
use crate::reason::ReasonCode;
use crate::record::ProofKind;
use crate::view::{Healing, Status};

/// The input of one decision.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct World {
    /// The configured grace period (`APELORA_BMC_FENCE_AFTER_SECS`).
    #[serde(rename = "fence_after_ms", with = "ms")]
    pub fence_after: Duration,
    /// Facts about the cluster's member list.
    pub view: ViewFacts,
    /// The leader lease of this worker.
    pub lease: LeaseFacts,
    /// Whether the BMC map is valid. A missing map is valid but names no member.
    pub mapping_valid: bool,
    /// The member whose record is open.
    pub open: Option<MemberName>,
    /// How long ago the database was restored or lost commits, if known.
    #[serde(rename = "history_gap_ms", with = "ms::option")]
    pub history_gap: Option<Duration>,
    /// Whether the failure domain rule is on (`APELORA_FAILURE_DOMAIN_RULE`).
    pub failure_domain_rule: bool,
    /// Whether one member list is enough, without a second to confirm it (`APELORA_INCUS_SINGLE_VIEW`).
    pub single_view: bool,
    /// Whether only members with verified hardware may be switched off.
    #[serde(default)]
    pub verified_only: bool,
    /// All members that are listed, mapped or stored, sorted by name.
    pub members: Vec<MemberFacts>,
}

/// Facts about the member list as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewFacts {
    /// Whether the list can be used.
    pub readable: bool,
    /// Whether the member that returned the list lists itself as Online.
    pub responder_online: bool,
    /// Whether the leader of the cluster's database is listed as Online.
    pub leader_online: bool,
    /// Whether the cluster restarts instances itself.
    pub healing: Healing,
}

/// The leader lease of this worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseFacts {
    /// Whether this worker holds the lease.
    pub held: bool,
    /// The time until the lease's local deadline.
    #[serde(rename = "remaining_ms", with = "ms")]
    pub remaining: Duration,
}

/// Facts about one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberFacts {
    /// Its name.
    pub name: MemberName,
    /// Its status; `None` if the cluster does not list it.
    pub status: Option<Status>,
    /// Its failure domain, if it has one.
    pub failure_domain: Option<String>,
    /// How long the member has been Offline without interruption; `None` if it is not Offline.
    #[serde(rename = "offline_for_ms", with = "ms::option")]
    pub offline_for: Option<Duration>,
    /// Whether a second member reports the same status.
    pub second_view_agrees: bool,
    /// Whether the BMC map names the member.
    pub mapped: bool,
    /// Whether the member uses the lab provider although that is not allowed.
    pub lab_refused: bool,
    /// Whether this worker runs on the member.
    pub own_host: bool,
    /// Whether the member was ever seen Online.
    pub ever_online: bool,
    /// The kind of the member's valid proof.
    pub proof: Option<ProofKind>,
    /// Whether a maintenance entry locks the member's power.
    pub held: bool,
    /// Whether the member's entry in the BMC map is distrusted.
    pub distrusted: bool,
    /// How long ago a power-off was or may have been sent to the member.
    ///
    /// Power-offs are matched by member name and by hardware UUID.
    #[serde(rename = "last_send_ms", with = "ms::option")]
    pub last_send: Option<Duration>,
    /// Whether the member came Online again after the power-off in `last_send`.
    pub online_since_send: bool,
    /// Whether it came Online again after [`World::history_gap`].
    pub online_since_gap: bool,
    /// Set while the member's BMC is paused after an error.
    pub bmc_pause: Option<BmcPause>,
    /// How the member's own hardware UUID compares with the mapped one.
    #[serde(default)]
    pub hardware: Hardware,
    /// How much longer the member counts as booting.
    #[serde(default, rename = "boot_left_ms", with = "ms::option")]
    pub boot_left: Option<Duration>,
}

/// The result of comparing a member's own hardware UUID with the mapped one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hardware {
    /// The UUIDs are equal.
    Verified,
    /// The UUIDs differ, so the BMC belongs to another server.
    Different,
    /// The UUIDs cannot be compared.
    ///
    /// The member's UUID is unreadable, a firmware placeholder, or also reported by another member.
    #[default]
    Unverified,
}

/// A pause in which a BMC is not used after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BmcPause {
    /// The error.
    pub reason: ReasonCode,
    /// The time left.
    #[serde(rename = "left_ms", with = "ms")]
    pub left: Duration,
}

impl MemberFacts {
    /// Creates the facts for a member from only its name and status.
    ///
    /// Guards that need more information refuse.
    pub fn new(name: MemberName, status: Option<Status>) -> Self {
        Self {
            name,
            status,
            failure_domain: None,
            offline_for: None,
            second_view_agrees: false,
            mapped: false,
            lab_refused: false,
            own_host: false,
            ever_online: false,
            proof: None,
            held: false,
            distrusted: false,
            last_send: None,
            online_since_send: false,
            online_since_gap: false,
            bmc_pause: None,
            hardware: Hardware::Unverified,
            boot_left: None,
        }
    }
}

/// Serializes durations as whole milliseconds.
mod ms {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    fn number(d: &Duration) -> u64 {
        u64::try_from(d.as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn serialize<S: Serializer>(d: &Duration, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_u64(number(d))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Duration, D::Error> {
        u64::deserialize(d).map(Duration::from_millis)
    }

    pub(super) mod option {
        use super::{Deserialize, Deserializer, Duration, Serializer, number};

        #[allow(clippy::ref_option, reason = "serde calls it so")]
        pub(in crate::world) fn serialize<S: Serializer>(
            d: &Option<Duration>,
            s: S,
        ) -> Result<S::Ok, S::Error> {
            match d {
                Some(d) => s.serialize_some(&number(d)),
                None => s.serialize_none(),
            }
        }

        pub(in crate::world) fn deserialize<'de, D: Deserializer<'de>>(
            d: D,
        ) -> Result<Option<Duration>, D::Error> {
            Ok(Option::<u64>::deserialize(d)?.map(Duration::from_millis))
        }
    }
}
