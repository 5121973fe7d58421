//! A member's network lease in the status document.

use std::net::IpAddr;

use apelora_fencing::MemberName;
use apelora_fencing::network_lease::Unarmed;
use apelora_lease::Valve;
use serde::{Deserialize, Serialize};

/// A member's network lease, in the status document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkLeaseStatus {
    /// What its agent reports; `None` if that does not answer.
    pub valve: Option<Valve>,
    /// What its agent last reported to this leader, if it no longer answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_valve: Option<Valve>,
    /// Whether it has no valve, and will get none as things are. Only then may its cables be pulled.
    pub is_released: bool,
    /// Why a failure now would not be proven by its lease; `None` if it is armed.
    pub unarmed: Option<Unarmed>,
    /// Its state as a clause, such as "it is armed", with the remedy if one is needed.
    pub clause: String,
    /// The running members that do not answer its agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unheard: Vec<MemberName>,
    /// In how many seconds at most it reboots by itself, if its agent knows that it is barred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboots_within_secs: Option<u64>,
    /// Whether that agent has confirmed that it waits for the end of a lock or a dry run instead.
    #[serde(default)]
    pub is_reboot_postponed: bool,
    /// Whether it would lose its lease if all locked servers were unplugged. They may be, once it is released.
    #[serde(default)]
    pub needs_locked_peers: bool,
    /// Whether only one network is known to carry its promises, so that its failure would close the valve.
    #[serde(default)]
    pub has_one_network: bool,
    /// From [`apelora_fencing::network_lease::unanswered_addresses`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered_addresses: Vec<IpAddr>,
    /// The servers in the roster that have left the cluster, or have another address. It is the same for all members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_members: Vec<String>,
    /// Whether its system disk was rolled back, so that its peers ignore its agent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rolled_back: bool,
}
