//! The guards: conditions that must all hold before a member is switched off.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::cluster_view::{Healing, ListedStatus, NewConnection, dead_domains, is_minority};
use crate::decision_input::{HardwareMatch, MemberFacts, World};
use crate::limits::Limits;
use crate::proof_kind::ProofKind;
use crate::reason::ReasonCode;

/// A condition for switching a member off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Guard {
    /// The configured grace period is not below the allowed minimum.
    Configuration,
    /// The member list is readable.
    View,
    /// The cluster lists the member.
    Member,
    /// The member has been Offline for the whole grace period, and has shown no sign of life in it.
    ///
    /// Signs of life stop counting once the member has been Offline for `Limits::patience`.
    Offline,
    /// Fewer than half of the members are Offline. Members that are proven off also count as Offline.
    Minority,
    /// No other power-off is in progress.
    Single,
    /// The member was not switched off recently.
    Loop,
    /// The database still has the power-off history that [`Self::Loop`] needs.
    History,
    /// This worker holds the leader lease for long enough to finish a power-off.
    Lease,
    /// The BMC map is valid and names the member.
    Mapping,
    /// If the member's BMC map entry uses the lab-only Lima provider, the settings must allow it.
    Lab,
    /// The worker does not run on the member.
    OwnHost,
    /// The member is not yet proven off, and has no proof of an unknown kind.
    Proof,
    /// The member's node has no power lock, and no `disable_power_off`.
    #[serde(rename = "held")]
    #[strum(serialize = "held")]
    PowerLock,
    /// The member has been seen Online at least once.
    EverOnline,
    /// A second member list, fetched from a different member, confirms this member's status.
    SecondView,
    /// Automatic healing is disabled in Incus.
    Healing,
    /// The member's BMC is not distrusted.
    Trust,
    /// The member was asked for its hardware UUID, and reports none that contradicts its BMC map entry.
    Hardware,
    /// The member is not booting.
    Boot,
    /// The member's failure domain is not entirely Offline. Checked only if `APELORA_FAILURE_DOMAIN_RULE` is
    /// on.
    FailureDomain,
    /// A new connection to a running member works, as moves and starts need one.
    Connection,
    /// The power-off ends no running instance, or at least one instance would restart elsewhere.
    Restart,
    /// The member's BMC is not in the back-off period that follows an error.
    BmcPause,
}

impl Guard {
    /// The guard's name, as used in stored decisions and on the web pages.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the guard must hold for a bar too. A bar has [a rule of its own](crate::network_lease::BarFacts) against loops.
    pub const fn applies_to_bar(self) -> bool {
        !matches!(
            self,
            Self::Mapping | Self::Lab | Self::Trust | Self::Hardware | Self::BmcPause | Self::Loop
        )
    }
}

/// The value that a guard checked.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MeasuredValue {
    /// The guard is a yes/no check, so there is no value to report.
    Flag,
    /// The status that the cluster reports.
    Status(Option<ListedStatus>),
    /// A duration and its limit.
    Time {
        /// The measured duration; `None` if there is nothing to measure.
        value: Option<Duration>,
        /// The limit that `value` is compared with.
        limit: Duration,
    },
    /// The number of Offline members and the size of the cluster.
    Offline {
        /// The number of members that count as Offline.
        offline: usize,
        /// The total number of members in the cluster.
        total: usize,
    },
}

/// The result of one guard for one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Finding {
    /// The guard that was evaluated.
    pub guard: Guard,
    /// Why the guard refuses; `None` when it holds.
    pub refusal: Option<ReasonCode>,
    /// The value that the guard checked.
    pub measured: MeasuredValue,
}

impl Finding {
    /// Whether the guard allows the power-off.
    pub const fn holds(&self) -> bool {
        self.refusal.is_none()
    }
}

/// Cluster-wide member counts, computed once per decision.
pub struct MemberCounts<'a> {
    /// The members that count as Offline.
    pub offline: usize,
    /// The listed members.
    pub total: usize,
    dead_domains: BTreeSet<&'a str>,
}

impl<'a> MemberCounts<'a> {
    /// Counts the members of `world`.
    pub fn new(world: &'a World) -> Self {
        let listed = || world.members.iter().filter_map(|m| m.status.as_ref().map(|s| (m, s)));
        Self {
            offline: listed().filter(|(_, s)| s.counts_offline()).count(),
            total: listed().count(),
            dead_domains: dead_domains(
                listed().filter_map(|(m, s)| Some((m.failure_domain.as_deref()?, s.counts_offline()))),
            ),
        }
    }

    /// Whether the cluster has exactly two members.
    ///
    /// If one of them fails, no other member can confirm the failure.
    pub const fn is_pair(&self) -> bool {
        self.total == 2
    }
}

/// The input of a guard.
pub(crate) struct GuardInput<'a> {
    pub(crate) world: &'a World,
    pub(crate) member: &'a MemberFacts,
    pub(crate) counts: &'a MemberCounts<'a>,
    pub(crate) limits: &'a Limits,
}

/// The reason for refusing, if any, and the value that the guard checked.
type GuardResult = (Option<ReasonCode>, MeasuredValue);

type GuardFn = fn(&GuardInput<'_>) -> GuardResult;

/// All guards, in the order in which they are shown.
pub(crate) const GUARDS: [(Guard, GuardFn); 24] = [
    (Guard::Configuration, configuration),
    (Guard::View, view),
    (Guard::Member, member),
    (Guard::Offline, offline),
    (Guard::Minority, minority),
    (Guard::Single, single),
    (Guard::Loop, loop_guard),
    (Guard::History, history),
    (Guard::Lease, lease),
    (Guard::Mapping, mapping),
    (Guard::Lab, |input| flag(input.member.lab_refused, ReasonCode::LabNotAllowed)),
    (Guard::OwnHost, |input| flag(input.member.own_host, ReasonCode::OwnHost)),
    (Guard::Proof, proof),
    (Guard::PowerLock, power_lock),
    (Guard::EverOnline, |input| flag(!input.member.ever_online, ReasonCode::NeverOnline)),
    (Guard::SecondView, second_view),
    (Guard::Healing, |input| flag(input.world.view.healing != Healing::Off, ReasonCode::IncusHealingOn)),
    (Guard::Trust, |input| flag(input.member.distrusted, ReasonCode::Distrusted)),
    (Guard::Hardware, hardware),
    (Guard::Boot, boot),
    (Guard::FailureDomain, failure_domain),
    (Guard::Connection, connection),
    (Guard::Restart, restart),
    (Guard::BmcPause, bmc_pause),
];

fn flag(refuses: bool, reason: ReasonCode) -> GuardResult {
    (refuses.then_some(reason), MeasuredValue::Flag)
}

fn configuration(input: &GuardInput<'_>) -> GuardResult {
    let refuses = input.world.fence_after < input.limits.fence_after_min;
    let measured =
        MeasuredValue::Time { value: Some(input.world.fence_after), limit: input.limits.fence_after_min };
    (refuses.then_some(ReasonCode::BadConfiguration), measured)
}

fn view(input: &GuardInput<'_>) -> GuardResult {
    flag(!input.world.view.readable, ReasonCode::ViewUnreadable)
}

fn member(input: &GuardInput<'_>) -> GuardResult {
    // If the list is unreadable, a missing member means nothing.
    flag(input.world.view.readable && input.member.status.is_none(), ReasonCode::NotAMember)
}

fn offline(input: &GuardInput<'_>) -> GuardResult {
    let refusal = match &input.member.status {
        None => None,
        Some(ListedStatus::Offline) => {
            let limit = input.world.fence_after;
            let patience = input.limits.patience_for(input.world.shutdown_timeout);
            if input.member.life.is_some_and(|life| life.age < limit)
                && input.member.offline_for < Some(patience)
            {
                let measured = MeasuredValue::Time { value: input.member.offline_for, limit: patience };
                return (Some(ReasonCode::StillRuns), measured);
            }
            let late_until =
                input.member.late_left().map(|left| input.member.offline_for.unwrap_or_default() + left);
            let limit = limit.max(late_until.unwrap_or_default());
            let too_short = input.member.offline_for.is_none_or(|value| value < limit);
            return (
                too_short.then_some(ReasonCode::OfflineTooShort),
                MeasuredValue::Time { value: input.member.offline_for, limit },
            );
        }
        Some(_) => Some(ReasonCode::NotOffline),
    };
    (refusal, MeasuredValue::Status(input.member.status.clone()))
}

fn minority(input: &GuardInput<'_>) -> GuardResult {
    let MemberCounts { offline, total, .. } = *input.counts;
    let holds = is_minority(offline, total) || !input.world.view.readable;
    ((!holds).then_some(ReasonCode::NotMinority), MeasuredValue::Offline { offline, total })
}

fn single(input: &GuardInput<'_>) -> GuardResult {
    let refusal = input.world.open.as_ref().map(|open| {
        if *open == input.member.name { ReasonCode::AlreadyInProgress } else { ReasonCode::AnotherInProgress }
    });
    (refusal, MeasuredValue::Flag)
}

fn loop_guard(input: &GuardInput<'_>) -> GuardResult {
    let limit = input.limits.loop_guard;
    let refuses = input.member.last_send.is_some_and(|sent| sent < limit && !input.member.online_since_send);
    let measured = MeasuredValue::Time { value: input.member.last_send, limit };
    (refuses.then_some(ReasonCode::PoweredOffRecently), measured)
}

fn history(input: &GuardInput<'_>) -> GuardResult {
    let limit = input.limits.loop_guard;
    let refuses = input.world.history_gap.is_some_and(|gap| gap < limit && !input.member.online_since_gap);
    let measured = MeasuredValue::Time { value: input.world.history_gap, limit };
    (refuses.then_some(ReasonCode::HistoryLost), measured)
}

fn lease(input: &GuardInput<'_>) -> GuardResult {
    let limit = input.limits.lease_for_send();
    let remaining = input.world.lease.remaining;
    let refusal = if !input.world.lease.held {
        Some(ReasonCode::NotLeader)
    } else if remaining < limit {
        Some(ReasonCode::LeaseTooShort)
    } else {
        None
    };
    (refusal, MeasuredValue::Time { value: Some(remaining), limit })
}

fn mapping(input: &GuardInput<'_>) -> GuardResult {
    let refusal = if !input.world.mapping_valid {
        Some(ReasonCode::MappingInvalid)
    } else if !input.member.mapped {
        Some(ReasonCode::NotMapped)
    } else {
        None
    };
    (refusal, MeasuredValue::Flag)
}

fn proof(input: &GuardInput<'_>) -> GuardResult {
    (input.member.proof.map(ProofKind::refusal), MeasuredValue::Flag)
}

fn power_lock(input: &GuardInput<'_>) -> GuardResult {
    match input.member.power_locked {
        true => flag(true, ReasonCode::PowerLocked),
        false => flag(input.member.disable_power_off, ReasonCode::PowerOffDisabled),
    }
}

fn second_view(input: &GuardInput<'_>) -> GuardResult {
    let view = &input.world.view;
    let confirmed = input.member.second_view_agrees || (input.world.single_view && view.leader_online);
    let refuses = view.readable && input.member.status.is_some() && !(view.responder_online && confirmed);
    flag(refuses, ReasonCode::ViewDisagrees)
}

fn hardware(input: &GuardInput<'_>) -> GuardResult {
    let refusal = match input.member.hardware {
        _ if !input.member.mapped => None,
        HardwareMatch::Different => Some(ReasonCode::HardwareMismatch),
        HardwareMatch::Unverified if input.member.hardware_unread => Some(ReasonCode::HardwareUnread),
        HardwareMatch::Unverified if input.world.verified_only => Some(ReasonCode::HardwareUnverified),
        HardwareMatch::Unverified | HardwareMatch::Verified => None,
    };
    (refusal, MeasuredValue::Flag)
}

fn boot(input: &GuardInput<'_>) -> GuardResult {
    match input.member.boot_left {
        Some(left) if !left.is_zero() => {
            let wait = input
                .member
                .boot_wait()
                .map(|left| MeasuredValue::Time { value: Some(left), limit: Duration::ZERO });
            (Some(ReasonCode::Booting), wait.unwrap_or(MeasuredValue::Flag))
        }
        _ => (None, MeasuredValue::Flag),
    }
}

fn failure_domain(input: &GuardInput<'_>) -> GuardResult {
    let dead = input.member.failure_domain.as_deref().is_some_and(|d| input.counts.dead_domains.contains(d));
    flag(input.world.failure_domain_rule && dead, ReasonCode::FailureDomain)
}

fn connection(input: &GuardInput<'_>) -> GuardResult {
    let refusal = match input.world.connection {
        NewConnection::Works => None,
        NewConnection::Certificate => Some(ReasonCode::ClusterCertificate),
        NewConnection::Fails => Some(ReasonCode::NoNewConnection),
    };
    // Without a member list, the guard `view` names the cause.
    (refusal.filter(|_| input.world.view.readable), MeasuredValue::Flag)
}

fn restart(input: &GuardInput<'_>) -> GuardResult {
    match input.member.targets_unread {
        true => flag(true, ReasonCode::TargetsUnread),
        false => flag(input.member.stranded, ReasonCode::NothingToRestart),
    }
}

fn bmc_pause(input: &GuardInput<'_>) -> GuardResult {
    match input.member.bmc_pause {
        Some(pause) if !pause.left.is_zero() => {
            (Some(pause.reason), MeasuredValue::Time { value: Some(pause.left), limit: Duration::ZERO })
        }
        _ => (None, MeasuredValue::Flag),
    }
}
