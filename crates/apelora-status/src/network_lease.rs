//! A member's network lease in the status document.

use std::net::IpAddr;
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::network_lease::Unarmed;
use apelora_lease::Valve;
use serde::{Deserialize, Serialize};

use crate::foreign_text::quotable;
use crate::text::UnarmedText as _;
use crate::time::format_downtime;

/// How long a closed valve needs on a repaired network to open, and the leader to hear of it.
pub const RENEWAL_TIME: Duration = Duration::from_secs(6);

/// A member's network lease, in the status document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkLeaseStatus {
    /// What its agent reports; `None` if that does not answer.
    pub valve: Option<Valve>,
    /// What its agent last reported to this leader, if it no longer answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_valve: Option<Valve>,
    /// The rest of [`RENEWAL_TIME`], if the leader has only just heard that its valve is closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may_open_within_ms: Option<u64>,
    /// Whether it has no valve, and will get none as things are. Only then may its cables be pulled.
    pub is_released: bool,
    /// Why a failure now would not be proven by its lease; `None` if it is armed.
    pub unarmed: Option<Unarmed>,
    /// What its agent reports as the reason why it cannot arm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hindrance: Option<String>,
    /// The running members that do not answer its agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unheard: Vec<MemberName>,
    /// When it reboots by itself, if its agent knows that it is barred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboot: Option<BarredReboot>,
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

/// When a barred server reboots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BarredReboot {
    /// Within this many seconds.
    Within(u64),
    /// Its agent has confirmed that it waits for the end of a dry run.
    AfterDryRun,
    /// Its agent has confirmed that it waits for the end of a lock.
    AfterLock,
    /// Its agent still waits for a lock or a dry run that has ended.
    Soon,
}

impl NetworkLeaseStatus {
    /// Whether its agent reports that the valve isolates it.
    pub const fn is_closed(&self) -> bool {
        matches!(self.valve, Some(Valve::Closed | Valve::Barred))
    }

    /// Its state as a clause, such as "it is armed", with the remedy if one is needed.
    pub fn clause(&self) -> String {
        let when = match (self.unarmed, self.reboot, &self.hindrance) {
            (None, ..) => return "it is armed".to_owned(),
            (Some(Unarmed::Hindered), None, Some(hindrance)) => return quotable(hindrance),
            (Some(unarmed), None, _) => return unarmed.clause(),
            (_, Some(BarredReboot::Within(secs)), _) => &format!("within {}", format_downtime(secs)),
            (_, Some(BarredReboot::AfterDryRun), _) => "when the dry run ends, unless it is locked",
            (_, Some(BarredReboot::AfterLock), _) => "when its lock ends",
            (_, Some(BarredReboot::Soon), _) => "in a moment",
        };
        format!("its boot is barred, so it sends nothing; it reboots by itself {when}, without a shutdown")
    }
}
