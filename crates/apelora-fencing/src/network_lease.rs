//! What the decisions know about the network lease. The crate `apelora-lease` has its protocol.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use apelora_lease::Round;
use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

use crate::decision_input::ms;
use crate::{MemberName, ReasonCode};

/// What a pass knows about the network lease while it is switched on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkLeaseInput {
    /// From `Recovery::cut_off_plans`. A member is missing while it has no plan.
    pub plans: BTreeMap<MemberName, CutOffPlan>,
}

/// What the proof `cut-off` would do for a member's instances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CutOffPlan {
    /// At least one would restart elsewhere.
    Restarts,
    /// None would, but one would after a power-off.
    Bypassed,
    /// None would after any proof.
    Nothing,
}

/// Why a closed valve may not stop an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, EnumString, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ValveGap {
    /// Its devices were stored by a version that did not look at this.
    Unread,
    /// A network card or another device of it can send past the host's kernel.
    Device,
    /// Nothing else applies, but one of its volumes is not on Ceph.
    Storage,
}

/// What decides about a bar of one member, besides the guards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BarFacts {
    /// Whether this leader has no recent reports of the agents, as in its first pass.
    pub is_unasked: bool,
    /// The boot to which a majority has just reported timed promises.
    pub armed_boot: Option<u64>,
    /// Whether a majority has barred its newest boot.
    pub is_barred: bool,
    /// Whether no renewal of its lease is known, or it has lived on after the last one, so that it may have no valve.
    pub has_outlived_lease: bool,
    /// Whether an instance would restart elsewhere.
    pub restarts: bool,
    /// The age of the latest bar or power-off of an earlier boot, unless it has been Online since.
    #[serde(rename = "earlier_send_ms", with = "ms::option")]
    pub earlier_send: Option<Duration>,
    /// Whether Apelora is in a dry run.
    pub is_dry_run: bool,
    /// Whether a bar has just failed.
    pub is_paused: bool,
    /// Whether its BMC was asked since it fell silent, and has given no reading.
    pub is_bmc_silent: bool,
    /// How much longer it may be late after a new boot or an outage of all. That delays a power-off too.
    #[serde(rename = "late_left_ms", with = "ms::option", skip_serializing_if = "Option::is_none")]
    pub late_left: Option<Duration>,
    /// How much longer a bar waits for its boot after a power cut of all. A power-off waits for a reading of its BMC.
    #[serde(rename = "boot_left_ms", with = "ms::option", skip_serializing_if = "Option::is_none")]
    pub boot_left: Option<Duration>,
}

impl BarFacts {
    /// Why a bar that has been sent gives no proof, although the promises have run out.
    pub fn objection_to_proof(&self) -> Option<ReasonCode> {
        self.has_outlived_lease.then_some(ReasonCode::OutlivedLease)
    }

    /// Why the network lease cannot prove the member cut off, whatever the guards say.
    pub fn refusal(&self, loop_guard: Duration) -> Option<ReasonCode> {
        let conditions = [
            (self.is_dry_run, ReasonCode::DryRun),
            (
                self.has_outlived_lease && (self.is_barred || self.armed_boot.is_some()),
                ReasonCode::OutlivedLease,
            ),
            (self.armed_boot.is_none(), ReasonCode::NotArmed),
            (!self.restarts, ReasonCode::NothingToRestart),
            (self.earlier_send.is_some_and(|age| age < loop_guard), ReasonCode::PoweredOffRecently),
            (self.is_paused, ReasonCode::BarUnconfirmed),
        ];
        conditions.into_iter().find(|(refuses, _)| *refuses).map(|(_, reason)| reason)
    }
}

/// The member's addresses in the roster at which its agent has not answered, although it has at another one.
pub fn unanswered_addresses(round: &Round, member: &str) -> Vec<IpAddr> {
    let addresses = round.addresses(member);
    if addresses.len() < 2 || round.report(member).is_none() {
        return Vec::new();
    }
    addresses.iter().copied().filter(|address| !round.answered.contains(&address.to_canonical())).collect()
}

/// Why a member is not armed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Unarmed {
    /// The agents have not been asked lately.
    NotAsked,
    /// The roster does not name it at its address, or its agent's state is lost or rolled back.
    NotInRoster,
    /// Its boot is barred.
    Barred,
    /// Its peers have barred it, but it has answered the cluster after its lease had ended.
    OutlivedBar,
    /// Its agent has only just stopped answering, as at the beginning of every failure.
    AgentJustSilent,
    /// Its agent does not answer.
    AgentSilent,
    /// Its lease has ended, so it sends nothing or its Incus waits.
    Closed,
    /// The roster is being changed.
    RosterChanging,
    /// Apelora is disabled, or in a dry run.
    DryRun,
    /// It has a power lock, or `disable_power_off`.
    PowerLocked,
    /// So many other members are locked that its valve would close if they were unplugged.
    PeersLocked,
    /// None of its instances would restart elsewhere.
    NothingToRestart,
    /// The valve may not stop any of the instances that would restart.
    Bypassed,
    /// Its agent names a condition that does not hold.
    Hindered,
    /// Too few other members could confirm a bar.
    TooFewPeers,
    /// The same, because the roster names a server that was removed or has lost its state.
    RosterOutdated,
    /// It is about to arm.
    Arming,
}
