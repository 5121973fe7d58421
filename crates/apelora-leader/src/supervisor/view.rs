//! Read-only access to the supervisor's state, for the code that explains it. No decision uses this module.

use std::time::Duration;

use apelora_fencing::BootTime;
use apelora_fencing::cluster_view::{ListedStatus, MemberReport, SignOfLife};
use apelora_fencing::network_lease::Unarmed;
use apelora_fencing::storage_lease::LeaseWatch;
use apelora_fencing::write::CheckFinding;
use apelora_lease::{Round, Valve};

use crate::member_tracker::TrackedMember;
use crate::supervisor::{MemberView, Retries, Supervisor};

/// What the leader has seen of a member's failures. Gaps in observation reset none of it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Absence {
    /// For how long this leader has not listed the member as alive.
    pub watched_for: Duration,
    /// How long ago the member last had a power lock.
    pub unlocked_for: Option<Duration>,
    /// For how long it has counted as booting, however often its power came back.
    pub booting_for: Duration,
    /// How much longer it counts as booting, with the readings since the latest pass.
    pub boot_left: Option<Duration>,
    /// For how long it has been proven off since it was last alive.
    pub off_for: Duration,
    /// How long ago its BMC read On, unless it has read Off since.
    pub reads_on_for: Option<Duration>,
    /// How often it has failed in the last quarter of an hour.
    pub recent_failures: usize,
}

/// The result of the periodic check of one BMC, with its current entry in the BMC map.
#[derive(Clone, Copy, Debug, Default)]
pub struct BmcCheck {
    /// The latest finding; `None` before the first.
    pub finding: Option<CheckFinding>,
    /// When the BMC was last read.
    pub read_at: Option<BootTime>,
    /// Whether the latest check got no answer, and a second one must confirm that.
    pub has_missed_once: bool,
    /// Whether the BMC stopped answering while its member was not listed as Online.
    pub has_missed_in_outage: bool,
    /// Whether the BMC reads Off although its member is listed as Online.
    pub reads_off: bool,
}

impl Supervisor {
    /// The latest round with the lease agents and when it began, unless the lease is disabled or the round is too old.
    pub fn round(&self, now: BootTime) -> Option<(BootTime, &Round)> {
        self.agents.round(now)
    }

    /// The readings of the storage leases.
    pub const fn storage_leases(&self) -> &LeaseWatch {
        &self.storage_lease_watch
    }
}

impl MemberView<'_> {
    /// What this leader has seen of its failures.
    pub fn absence(self, now: BootTime) -> Absence {
        let Some(tracked @ TrackedMember { history, .. }) = self.tracked() else { return Absence::default() };
        let age = |at: BootTime| now.since(at);
        Absence {
            watched_for: history.down_since.map(age).unwrap_or_default(),
            unlocked_for: tracked.locked.map(|(_, last)| age(last)),
            booting_for: history.booting_since.map(age).unwrap_or_default(),
            boot_left: self.row().and_then(|row| row.boot.time_left(self.supervisor.limits.boot_time)),
            off_for: history.off_for,
            reads_on_for: tracked.on_at.filter(|_| tracked.running.is_some()).map(age),
            recent_failures: history.failures.len(),
        }
    }

    /// Whether it has only just begun to reach the cluster's database again.
    ///
    /// A member that comes back does so until the cluster's next heartbeat finds it.
    pub fn may_be_returning(self, now: BootTime) -> bool {
        let time_to_list = self.supervisor.limits.heartbeat_round + self.supervisor.limits.pass_interval;
        self.tracked().is_some_and(|tracked| {
            // A pass that made no decision may have listed it as alive already.
            (tracked.online_since.is_some() && self.status() == Some(&ListedStatus::Offline))
                || (matches!(tracked.life, Some((SignOfLife::ReachesDatabase, _)))
                    && tracked.life_since.is_some_and(|since| now.since(since) < time_to_list))
        })
    }

    /// Whether its power-off is being repeated, and with what prospects.
    pub fn retries(self) -> Retries {
        self.tracked().map(|tracked| tracked.attempts.retries).unwrap_or_default()
    }

    /// What it reported about itself in the latest pass.
    pub fn report(self) -> MemberReport {
        let latest = self.supervisor.latest.as_ref();
        latest.and_then(|latest| latest.reports.get(self.name)).copied().unwrap_or_default()
    }

    /// Whether a valid BMC map names it.
    pub fn is_mapped(self) -> bool {
        self.supervisor.latest.as_ref().is_some_and(|latest| latest.map.entry(self.name).is_some())
    }

    /// The periodic check of its BMC; `None` if it has no usable BMC.
    pub fn bmc_check(self) -> Option<BmcCheck> {
        let entry = self.supervisor.allowed_entry(&self.supervisor.latest.as_ref()?.map, self.name)?;
        let Some(state) = self.supervisor.drill.state_for(self.name, entry) else {
            return Some(BmcCheck::default());
        };
        Some(BmcCheck {
            finding: state.finding,
            read_at: state.read_at,
            has_missed_once: state.has_missed_once,
            has_missed_in_outage: state.has_missed_in_outage,
            reads_off: state.off_while_online_since.is_some(),
        })
    }

    /// Whether the member is back, and its BMC's latest check failed while it was away or out of sight.
    pub fn is_check_outdated(self) -> bool {
        self.is_up() && self.supervisor.drill.members.get(self.name).is_some_and(|it| it.has_missed_in_outage)
    }

    /// Whether restarts after its power-off would wait, because its BMC may be swapped with another member's.
    pub fn may_be_swapped(self) -> bool {
        let latest = self.supervisor.latest.as_ref();
        latest.is_some_and(|latest| self.supervisor.swap_suspect(self.name, Duration::MAX, latest).is_some())
    }

    /// Whether its storage leases would give a proof if it stopped renewing them.
    pub fn has_usable_storage_leases(self) -> bool {
        let Supervisor { storage_lease_watch, settings, .. } = self.supervisor;
        self.supervisor.stored().is_some_and(|stored| {
            storage_lease_watch.could_prove(
                &settings.storage_leases,
                self.name,
                &stored.own_storage_leases(self.name),
            )
        })
    }

    /// Whether the leader wants it armed, or why not; `None` if the leader leaves that unchanged.
    pub fn lease_wish(self, now: BootTime) -> Option<Result<(), Unarmed>> {
        self.supervisor.wish(now, self.name)
    }

    /// Whether its valve would close if all locked servers were unplugged.
    pub fn needs_locked_peers(self, now: BootTime) -> bool {
        self.supervisor.needs_locked_peers(now, self.name)
    }

    /// Whether it is known to run without a valve, or is up although nothing shows that it has one.
    pub fn runs_without_valve(self, now: BootTime) -> bool {
        let has_outlived_lease = |view| self.supervisor.has_outlived_lease(now, view, self.name);
        self.supervisor.is_valve_missing(self.name)
            || (self.is_up() && self.supervisor.view().is_some_and(has_outlived_lease))
    }

    /// Since when its lease agent has answered no round.
    pub fn agent_silent_since(self) -> Option<BootTime> {
        self.tracked()?.agent_silent_since
    }

    /// The valve in its lease agent's latest report, however old that is, and since when it has reported that.
    pub fn last_valve(self) -> Option<(Valve, BootTime)> {
        self.tracked()?.last_valve
    }
}
