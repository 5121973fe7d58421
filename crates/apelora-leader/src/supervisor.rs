//! The supervisor runs the fencing protocol for as long as this worker is the leader.

mod agents;
mod boot;
pub(crate) mod cut_off;
mod dispatch;
pub(crate) mod history;
mod invariants;
mod member_view;
mod outage;
mod pass;
mod pass_timing;
mod planned_work;
mod readings;
mod recovery_obstacle;
mod shutdown;
#[cfg(test)]
#[cfg(feature = "simulation")]
pub(crate) mod tests;
mod valve_signs;
mod view;
mod wrong_server;

use std::collections::BTreeMap;
use std::sync::Arc;

use apelora_fencing::bmc_map::{MapEntry, MapState, Provider};
use apelora_fencing::cluster_view::{ClusterView, Healing, MemberReport};
use apelora_fencing::decide::Decision;
use apelora_fencing::decision_input::World;
use apelora_fencing::storage_lease::{LeaseConfig, LeaseWatch};
use apelora_fencing::stored_rows::StoredState;
use apelora_fencing::{BootTime, Epoch, HolderId, Limits, MemberName, RecordId, Ticket, Way};

use self::agents::Agents;
use crate::bmc_drill::Drill;
use crate::login_backoff::LoginBackoff;
use crate::member_tracker::MemberTracker;
use crate::power_off::PowerOff;
pub use crate::power_off::retries::Retries;
use crate::read_session::ReadSessions;
use crate::standby::Standby;
use crate::write_queue::WriteQueue;
pub use member_view::MemberView;
pub use view::{Absence, BmcCheck};

/// The supervisor's settings, apart from [`Limits`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SupervisorSettings {
    /// The cluster member that this worker runs on, if any.
    pub own_host: Option<MemberName>,
    /// Whether to skip cross-checking the member list with a second member (`APELORA_INCUS_SINGLE_VIEW`).
    pub single_view: bool,
    /// Whether a power-off requires that the member's hardware UUID was verified
    /// (`APELORA_BMC_REQUIRE_VERIFIED`).
    pub verified_only: bool,
    /// Whether to refuse power-offs in a failure domain whose members are all Offline
    /// (`APELORA_FAILURE_DOMAIN_RULE`).
    pub failure_domain_rule: bool,
    /// Whether the Lima provider for lab VMs may be used, and the network lease on any storage (`APELORA_BMC_ALLOW_LAB`).
    pub allow_lab: bool,
    /// `--dry-run`: make decisions and write audit rows, but never commit a permit or send a power-off.
    pub dry_run: bool,
    /// The configuration of the storage leases (`APELORA_SANLOCK_HOSTS`).
    pub storage_leases: LeaseConfig,
    /// Whether to tell sanlock that a switched-off member is dead (`APELORA_SANLOCK_TAKEOVER`).
    pub take_over_locks: bool,
    /// How many instances may be starting on one member; `None` if its CPU threads decide that.
    pub starts_per_server: Option<usize>,
}

impl SupervisorSettings {
    /// Whether `entry` is `Some` and these settings allow its BMC protocol.
    pub(crate) fn may_use(&self, entry: Option<&Arc<MapEntry>>) -> bool {
        entry.is_some_and(|e| self.allow_lab || e.provider() != Provider::Lima)
    }
}

/// The leader lease that this worker acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Leadership {
    /// The epoch of this leader lease.
    pub epoch: Epoch,
    /// The id of this worker process.
    pub holder: HolderId,
    /// When the worker must stop acting: the leader lease's expiry minus the safety margin, on the local
    /// clock.
    pub deadline: BootTime,
}

/// The results of the latest pass.
#[derive(Clone, Debug)]
pub(crate) struct LatestPass {
    view: Option<ClusterView>,
    healing: Healing,
    stored: StoredState,
    map: MapState,
    /// What the members reported about themselves. It is for the forecast only.
    reports: BTreeMap<MemberName, MemberReport>,
    world: Arc<World>,
    decision: Arc<Decision>,
    decided_at: BootTime,
}

/// Runs the fencing protocol for one term as leader.
///
/// Every election creates a new supervisor. The members' Offline timers restart with it, except for what its
/// [`Standby`] has seen.
#[derive(Clone, Debug)]
pub struct Supervisor {
    limits: Arc<Limits>,
    settings: Arc<SupervisorSettings>,
    leadership: Leadership,
    /// The earliest time at which this leader may act: the time of its election plus `Limits::lease_margin`.
    active_from: BootTime,
    stepped_down: bool,
    last_ticket: u64,
    /// The pass whose result is awaited, and when it was requested.
    awaited_pass: Option<(Ticket, BootTime)>,
    next_pass_at: BootTime,
    /// The last ticket issued before this leader's latest change to the rows that a pass reads. A pass with
    /// this or an earlier ticket may have read outdated rows.
    stale_passes: Ticket,
    tracker: MemberTracker,
    /// What this worker saw before its election. The first pass takes it.
    standby: Option<Box<Standby>>,
    logins: LoginBackoff,
    storage_lease_watch: LeaseWatch,
    agents: Agents,
    writes: WriteQueue,
    power_off: Option<PowerOff>,
    sessions: ReadSessions,
    drill: Drill,
    /// The results of the latest pass. The `Arc` lets the exhaustive tests clone a supervisor cheaply.
    latest: Option<Arc<LatestPass>>,
    wake_at: Option<BootTime>,
    /// When an early renewal of the leader lease was last requested.
    renewal_requested_at: Option<BootTime>,
}

impl Supervisor {
    /// Creates the supervisor for a worker that became the leader at `now`.
    pub fn elected(
        now: BootTime,
        leadership: Leadership,
        limits: Limits,
        settings: SupervisorSettings,
    ) -> Self {
        let active_from = now + limits.lease_margin;
        Self {
            settings: Arc::new(settings),
            leadership,
            active_from,
            stepped_down: false,
            last_ticket: 0,
            awaited_pass: None,
            next_pass_at: now,
            stale_passes: Ticket(0),
            tracker: MemberTracker { latest_view_at: now, ..MemberTracker::default() },
            standby: None,
            logins: LoginBackoff::default(),
            storage_lease_watch: LeaseWatch::default(),
            agents: Agents::default(),
            writes: WriteQueue::default(),
            power_off: None,
            sessions: ReadSessions::default(),
            drill: Drill { next_read_at: now + limits.drill_pause, ..Drill::default() },
            latest: None,
            wake_at: None,
            renewal_requested_at: None,
            limits: Arc::new(limits),
        }
    }

    /// Lets what this worker saw before its election count towards the grace periods.
    #[must_use]
    pub fn with_standby(self, standby: Standby) -> Self {
        Self { standby: Some(Box::new(standby)), ..self }
    }

    /// Whether this worker may still act as the leader.
    pub(crate) fn is_leading(&self, now: BootTime) -> bool {
        !self.stepped_down && now < self.leadership.deadline
    }

    /// When this worker must stop acting, unless its leader lease is renewed.
    pub(crate) const fn deadline(&self) -> BootTime {
        self.leadership.deadline
    }

    /// Until when a move or a start that is cleared at `now` may leave the worker.
    pub(crate) fn send_until(&self, now: BootTime) -> BootTime {
        (now + self.limits.permit_valid).min(self.leadership.deadline)
    }

    /// Whether this leader switches nothing off and restarts nothing, by the switch that its latest pass has read.
    pub fn is_dry_run(&self) -> bool {
        self.is_dry_run_with(self.latest.as_ref().and_then(|latest| latest.stored.enabled))
    }

    /// `enabled` is the switch, which enables HA until somebody sets it.
    pub(crate) fn is_dry_run_with(&self, enabled: Option<bool>) -> bool {
        self.settings.dry_run || enabled == Some(false)
    }

    /// The decision of the latest pass.
    pub fn decision(&self) -> Option<&Decision> {
        self.latest.as_ref().map(|l| &*l.decision)
    }

    /// The input of the latest decision.
    pub fn world(&self) -> Option<&World> {
        self.latest.as_ref().map(|l| &*l.world)
    }

    /// When the latest decision was made.
    pub fn decided_at(&self) -> Option<BootTime> {
        self.latest.as_ref().map(|l| l.decided_at)
    }

    /// When the latest readable member list was requested, or when this leader was elected.
    pub const fn listed_at(&self) -> BootTime {
        self.tracker.latest_view_at
    }

    /// The member and the record of the power-off in progress.
    pub fn in_progress(&self) -> Option<(&MemberName, RecordId)> {
        self.power_off.as_ref().map(|e| (&e.member, e.record))
    }

    /// Whether the latest pass has found the network lease switched on.
    pub const fn has_network_lease(&self) -> bool {
        self.agents.input.is_some()
    }

    /// The way of the record in progress.
    pub fn way(&self) -> Option<Way> {
        self.power_off.as_ref().map(|it| it.way)
    }

    /// Whether the record in progress uses the BMC of `member`. Other readings of it are checks.
    pub fn is_switching_off(&self, member: &MemberName) -> bool {
        self.power_off.as_ref().is_some_and(|it| match it.way {
            Way::PowerOff => it.member == *member,
            Way::Bar => false,
        })
    }

    /// The durations and limits in force.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The settings in force.
    pub fn settings(&self) -> &SupervisorSettings {
        &self.settings
    }

    /// The member list of the latest pass.
    pub fn view(&self) -> Option<&ClusterView> {
        self.latest.as_ref()?.view.as_ref()
    }

    /// The rows that the latest pass has read.
    pub fn stored(&self) -> Option<&StoredState> {
        self.latest.as_ref().map(|latest| &latest.stored)
    }

    /// Whether the next pass should probe each member directly, at its own address.
    pub fn should_probe_members(&self) -> bool {
        // A permit needs a fresh member list, and waiting for the probes would delay the pass too long.
        self.power_off.as_ref().and_then(PowerOff::awaited_pass_after).is_none()
            && !self.is_pass_at_end_of_grace()
    }

    /// The BMC map entry of `member`; `None` if there is none or the settings forbid its protocol.
    pub(crate) fn allowed_entry<'a>(
        &self,
        map: &'a MapState,
        member: &MemberName,
    ) -> Option<&'a Arc<MapEntry>> {
        map.entry(member).filter(|e| self.settings.may_use(Some(e)))
    }
}
