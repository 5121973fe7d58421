//! A member's network lease.

pub use apelora_fencing::network_lease::{Unarmed, ValveGap};
pub use apelora_lease::Valve;
use apelora_status::network_lease::{BarredReboot, NetworkLeaseStatus};
use apelora_status::text::UnarmedText as _;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A member's network lease, as the leader last saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkLease {
    /// What its agent reports: `released`, `open`, `releasing`, `closed`, `barred`, `holds_incus`, `opened_by_hand` or
    /// `not_enrolled`. Null if the agent does not answer, or the leader's report is outdated.
    #[schema(value_type = Option<String>)]
    pub valve: Option<Valve>,
    /// Whether it has no valve, and will get none as things are. Only then may its cables be pulled.
    ///
    /// False if the leader's report may be outdated.
    pub is_released: bool,
    /// Why a failure now would not be proven by its lease. Null if it is armed.
    ///
    /// One of `not_asked`, `not_in_roster`, `barred`, `outlived_bar`, `agent_just_silent`, `agent_silent`, `closed`,
    /// `roster_changing`, `dry_run`, `power_locked`, `peers_locked`, `nothing_to_restart`, `bypassed`,
    /// `hindered`, `too_few_peers`, `roster_outdated` and `arming`.
    #[schema(value_type = Option<String>)]
    pub unarmed: Option<Unarmed>,
    /// Its state as a clause, such as "it is armed", with the remedy if one is needed.
    pub clause: String,
    /// The running members that do not answer its agent.
    #[serde(default)]
    pub unheard: Vec<String>,
    /// In how many seconds at most it reboots by itself. Null unless its agent knows that it is barred, and goes on.
    #[serde(default)]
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
    /// Its addresses in the roster at which its agent does not answer the leader, although it does at another one.
    #[serde(default)]
    pub unanswered_addresses: Vec<String>,
    /// The servers in the roster that have left the cluster, or have another address. It is the same for all members.
    #[serde(default)]
    pub former_members: Vec<String>,
    /// Whether its system disk was rolled back, so that its peers ignore its agent.
    #[serde(default)]
    pub is_rolled_back: bool,
}

impl NetworkLease {
    /// Whether the member's boot is barred, by the word of its peers or its own agent.
    pub fn is_barred(&self) -> bool {
        self.unarmed == Some(Unarmed::Barred)
    }

    /// Whether its agent answers and knows of its bar. [`Self::clause`] then says when it reboots.
    pub const fn tells_reboot(&self) -> bool {
        self.reboots_within_secs.is_some() || self.is_reboot_postponed
    }

    /// Why it is not armed, and what a person can do.
    pub fn cause_and_remedy(&self) -> (&str, Option<&str>) {
        match self.unarmed {
            // An agent's datagram has one text for both, with this separator.
            Some(Unarmed::Hindered) => {
                let (cause, remedy) = self.clause.split_once("; ").unzip();
                (cause.unwrap_or(&self.clause), remedy)
            }
            Some(Unarmed::NotAsked) | None => (&self.clause, None),
            Some(why) => (why.cause(), why.remedy()),
        }
    }

    /// What is known if the leader's report is outdated.
    pub fn outdated() -> Self {
        Self {
            unarmed: Some(Unarmed::NotAsked),
            clause: "the agents have not been asked lately".to_owned(),
            ..Self::default()
        }
    }
}

impl From<&NetworkLeaseStatus> for NetworkLease {
    fn from(status: &NetworkLeaseStatus) -> Self {
        let reboots_within_secs =
            if let Some(BarredReboot::Within(secs)) = status.reboot { Some(secs) } else { None };
        Self {
            valve: status.valve,
            is_released: status.is_released,
            unarmed: status.unarmed,
            clause: status.clause(),
            unheard: status.unheard.iter().map(ToString::to_string).collect(),
            reboots_within_secs,
            is_reboot_postponed: status.reboot.is_some() && reboots_within_secs.is_none(),
            needs_locked_peers: status.needs_locked_peers,
            has_one_network: status.has_one_network,
            unanswered_addresses: status.unanswered_addresses.iter().map(ToString::to_string).collect(),
            former_members: status.former_members.clone(),
            is_rolled_back: status.is_rolled_back,
        }
    }
}
