//! The complete input of a decision, as plain data. It contains ages instead of timestamps.
//!
//! The input is stored with each decision, so that `apelora fence replay` can repeat the decision.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cluster_view::SignOfLife;
use crate::cluster_view::{Healing, ListedStatus, NewConnection};
use crate::ids::MemberName;
use crate::network_lease::BarFacts;
use crate::proof_kind::ProofKind;
use crate::reason::ReasonCode;

/// The input of one decision. The default is a cluster of which nothing is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct World {
    /// The configured grace period (`APELORA_BMC_FENCE_AFTER_SECS`).
    #[serde(rename = "fence_after_ms", with = "ms")]
    pub fence_after: Duration,
    /// Facts about the cluster's member list.
    pub view: ViewFacts,
    /// The leader lease of this worker.
    pub lease: LeaderLeaseFacts,
    /// Whether the BMC map is valid. If no map is configured, that counts as a valid, empty map.
    pub mapping_valid: bool,
    /// The member whose power-off is in progress (has an open record), if any.
    pub open: Option<MemberName>,
    /// How long ago the database lost committed data, for example through a restore from a backup.
    #[serde(rename = "history_gap_ms", with = "ms::option")]
    pub history_gap: Option<Duration>,
    /// Whether to refuse power-offs in a failure domain whose members are all Offline
    /// (`APELORA_FAILURE_DOMAIN_RULE`).
    pub failure_domain_rule: bool,
    /// Whether the decision may rely on a single member list.
    ///
    /// True if `APELORA_INCUS_SINGLE_VIEW` is set and no second list is available.
    pub single_view: bool,
    /// Whether a member may be switched off only if its reported hardware UUID matches the BMC map.
    #[serde(default)]
    pub verified_only: bool,
    /// The cluster's `core.shutdown_timeout`; `None` if it is not set or cannot be read.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        rename = "shutdown_timeout_ms",
        with = "ms::option"
    )]
    pub shutdown_timeout: Option<Duration>,
    /// Whether a new connection to a running member works.
    #[serde(default, skip_serializing_if = "NewConnection::works")]
    pub connection: NewConnection,
    /// All members in the cluster's member list or the BMC map, sorted by name.
    ///
    /// If the member list is unreadable, the members stored in the database take its place.
    pub members: Vec<MemberFacts>,
}

/// Facts about the member list as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ViewFacts {
    /// Whether the member list can be used.
    pub readable: bool,
    /// Whether the member that answered reports its own status as Online.
    pub responder_online: bool,
    /// Whether the leader of the cluster's database is listed as Online.
    pub leader_online: bool,
    /// Whether Incus's own cluster healing (`cluster.healing_threshold`) is on.
    pub healing: Healing,
}

/// The leader lease of this worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaderLeaseFacts {
    /// Whether this worker holds the lease.
    pub held: bool,
    /// The time left until this worker must stop acting as leader, unless it renews the leader lease.
    #[serde(rename = "remaining_ms", with = "ms")]
    pub remaining: Duration,
}

/// Facts about one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberFacts {
    /// The member's name.
    pub name: MemberName,
    /// Its status; `None` if the cluster does not list it.
    pub status: Option<ListedStatus>,
    /// The member's failure domain, if it has one.
    pub failure_domain: Option<String>,
    /// How long the member has been Offline without interruption; `None` if it is not Offline.
    #[serde(rename = "offline_for_ms", with = "ms::option")]
    pub offline_for: Option<Duration>,
    /// Whether the member list read from a second cluster member confirms this member's status.
    pub second_view_agrees: bool,
    /// Whether the BMC map names the member.
    pub mapped: bool,
    /// Whether the member's BMC map entry uses the lab-only Lima provider although the settings forbid it.
    pub lab_refused: bool,
    /// Whether this worker runs on the member.
    pub own_host: bool,
    /// Whether the member was ever seen Online.
    pub ever_online: bool,
    /// How the member was proven off; `None` if it has no valid proof.
    pub proof: Option<ProofKind>,
    /// Whether the member has a power lock.
    #[serde(rename = "held")]
    pub power_locked: bool,
    /// Whether an operator locked the member while it ran, and it has not shut down since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub under_work: bool,
    /// Whether the member's BMC is distrusted.
    pub distrusted: bool,
    /// The age of the latest power-off request that may have reached the member's BMC.
    ///
    /// Power-offs are matched by member name and by hardware UUID.
    #[serde(rename = "last_send_ms", with = "ms::option")]
    pub last_send: Option<Duration>,
    /// Whether the member came Online again after the power-off in `last_send`.
    pub online_since_send: bool,
    /// Whether the member came Online again after the database lost history ([`World::history_gap`]).
    pub online_since_gap: bool,
    /// Set while Apelora backs off from the member's BMC after an error.
    pub bmc_pause: Option<BmcPause>,
    /// Whether the hardware UUID that the member reports matches its BMC map entry.
    #[serde(default)]
    pub hardware: HardwareMatch,
    /// How much longer the member counts as booting.
    #[serde(default, rename = "boot_left_ms", with = "ms::option")]
    pub boot_left: Option<Duration>,
    /// Whether the member's node has `disable_power_off` set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disable_power_off: bool,
    /// The member's latest sign of life since it was last listed as alive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<LastSignOfLife>,
    /// How long an evacuated member has not answered; `None` if it answers or is not evacuated.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "silent_for_ms", with = "ms::option")]
    pub silent_for: Option<Duration>,
    /// Whether no leader has had an answer to the request for the member's hardware UUID yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hardware_unread: bool,
    /// Whether the member may run instances, and none would restart elsewhere after a power-off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stranded: bool,
    /// Whether the member may run instances, and there is no recent reading of the targets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub targets_unread: bool,
    /// How much longer its switch port may be late after an outage of the whole network.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "late_left_ms", with = "ms::option")]
    pub port_left: Option<Duration>,
    /// What decides about a bar; `None` while the network lease is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_lease: Option<BarFacts>,
}

/// A sign of life, and its age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LastSignOfLife {
    /// What the member showed.
    pub sign: SignOfLife,
    /// How long ago it showed that.
    #[serde(rename = "age_ms", with = "ms")]
    pub age: Duration,
}

/// The result of comparing the hardware UUID that a member reports with the UUID in the BMC map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HardwareMatch {
    /// The member reports the same UUID as the BMC map lists.
    Verified,
    /// The UUIDs differ, so the BMC belongs to another server.
    Different,
    /// The UUIDs cannot be compared.
    ///
    /// The member's UUID is unreadable, a firmware placeholder, or also reported by another member.
    #[default]
    Unverified,
}

/// A back-off period: after an error, the BMC is not contacted for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BmcPause {
    /// The error that caused the back-off.
    pub reason: ReasonCode,
    /// The time until the pause ends.
    #[serde(rename = "left_ms", with = "ms")]
    pub left: Duration,
}

impl MemberFacts {
    /// How much longer it counts as booting before anything may be done: a bar, or else a power-off.
    pub fn boot_wait(&self) -> Option<Duration> {
        self.network_lease.and_then(|bar| bar.boot_left).or(self.boot_left).filter(|left| !left.is_zero())
    }

    /// How much longer it may be late after a new boot or an outage of all. Only the network lease shows a new boot.
    pub fn late_left(&self) -> Option<Duration> {
        self.port_left.max(self.network_lease.and_then(|bar| bar.late_left))
    }

    /// Creates the facts for a member from only its name and status.
    ///
    /// All other fields get defaults that do not allow a power-off.
    pub fn new(name: MemberName, status: Option<ListedStatus>) -> Self {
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
            power_locked: false,
            under_work: false,
            distrusted: false,
            last_send: None,
            online_since_send: false,
            online_since_gap: false,
            bmc_pause: None,
            hardware: HardwareMatch::Unverified,
            boot_left: None,
            disable_power_off: false,
            life: None,
            silent_for: None,
            hardware_unread: false,
            stranded: false,
            targets_unread: false,
            port_left: None,
            network_lease: None,
        }
    }
}

/// Serializes durations as whole milliseconds.
pub(crate) mod ms {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    fn to_millis(d: &Duration) -> u64 {
        u64::try_from(d.as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn serialize<S: Serializer>(d: &Duration, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_u64(to_millis(d))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Duration, D::Error> {
        u64::deserialize(d).map(Duration::from_millis)
    }

    pub(crate) mod option {
        use super::{Deserialize, Deserializer, Duration, Serialize, Serializer, to_millis};

        #[allow(clippy::ref_option, reason = "serde calls it so")]
        pub(crate) fn serialize<S: Serializer>(d: &Option<Duration>, s: S) -> Result<S::Ok, S::Error> {
            d.as_ref().map(to_millis).serialize(s)
        }

        pub(crate) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Duration>, D::Error> {
            Ok(Option::<u64>::deserialize(d)?.map(Duration::from_millis))
        }
    }
}
