//! What the supervisor knows about one member, for the recovery and the status.

use std::time::Duration;

use apelora_fencing::cluster_view::{ListedMember, ListedStatus, SignOfLife};
use apelora_fencing::proof_kind::NetworkLeaseRule;
use apelora_fencing::storage_lease::RecordedLease;
use apelora_fencing::stored_rows::{MemberRow, ProofRow};
use apelora_fencing::{BootTime, Incarnation, MemberName};
use apelora_lease::{Standing, Valve};
use apelora_status::outage::ValveSample;

use crate::member_tracker::TrackedMember;
use crate::situation::Absence;
use crate::supervisor::{Retries, Supervisor};

/// How long after a member its worker and its database server may need to be back.
const SETTLING_TIME: Duration = Duration::from_secs(120);

/// A read-only view of one member.
#[derive(Clone, Copy, Debug)]
pub struct MemberView<'a> {
    supervisor: &'a Supervisor,
    name: &'a MemberName,
}

impl Supervisor {
    /// Returns what is known about the member `name`.
    pub const fn member<'a>(&'a self, name: &'a MemberName) -> MemberView<'a> {
        MemberView { supervisor: self, name }
    }
}

impl<'a> MemberView<'a> {
    fn tracked(self) -> Option<&'a TrackedMember> {
        self.supervisor.tracker.members.get(self.name)
    }

    /// Its row, as the latest pass has read it.
    pub(crate) fn row(self) -> Option<&'a MemberRow> {
        self.supervisor.stored()?.members.get(self.name)
    }

    /// Its valid proof.
    pub(crate) fn proof(self) -> Option<&'a ProofRow> {
        self.row()?.valid_proof()
    }

    /// Its entry in the latest pass; `None` if the member list was unreadable or lacks it.
    pub(crate) fn listed(self) -> Option<&'a ListedMember> {
        self.supervisor.view()?.listed(self.name)
    }

    pub(crate) fn status(self) -> Option<&'a ListedStatus> {
        self.listed().map(|listed| &listed.status)
    }

    /// Whether it is listed as alive and has no valid proof.
    pub(crate) fn is_up(self) -> bool {
        self.status().is_some_and(ListedStatus::is_alive) && self.proof().is_none()
    }

    /// Whether it is listed as Evacuated, Evacuating or Restoring, which does not show whether it runs.
    pub(crate) fn is_evacuated(self) -> bool {
        matches!(self.status(), Some(ListedStatus::Moved(_)))
    }

    pub(crate) fn online_since(self) -> Option<BootTime> {
        self.tracked()?.online_since
    }

    /// When the latest member list that showed it as alive was requested.
    pub(crate) fn alive_at(self) -> Option<BootTime> {
        self.tracked()?.alive_at
    }

    /// Since when it has left the leader's own requests unanswered, while it is not listed as alive.
    pub(crate) fn silent_since(self) -> Option<BootTime> {
        self.supervisor.tracker.silent_since(self.name)
    }

    /// When it has booted, if it tells its uptime.
    pub(crate) fn booted_at(self) -> Option<BootTime> {
        let latest = self.supervisor.latest.as_ref()?;
        Some(latest.view.as_ref()?.requested_at().earlier(latest.reports.get(self.name)?.uptime?))
    }

    /// When its latest return was stored.
    pub(crate) fn returned_at(self) -> Option<BootTime> {
        Some(self.supervisor.decided_at()?.earlier(self.row()?.last_online?))
    }

    /// Whether it has come back so recently that its other services may still be starting.
    pub(crate) fn has_just_returned(self, now: BootTime) -> bool {
        let was_away = self.row().is_some_and(|row| row.incarnation > Incarnation(1));
        let back_at = self.returned_at().filter(|_| was_away).max(self.booted_at());
        self.is_up() && back_at.is_some_and(|at| now.since(at) < SETTLING_TIME)
    }

    /// What this leader has seen of its failures.
    pub(crate) fn absence(self, now: BootTime) -> Absence {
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

    /// Whether this leader has listed it as alive at some time.
    pub(crate) fn was_seen_alive(self) -> bool {
        self.alive_at().is_some()
    }

    /// Whether it answered the latest request of a pass to its own address.
    pub fn answers(self) -> bool {
        self.tracked().is_some_and(TrackedMember::answers)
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

    /// The first and the latest Off of its BMC since that last reported a running system.
    pub(crate) fn off_readings(self) -> Option<(BootTime, BootTime)> {
        self.tracked().and_then(|tracked| tracked.off_since.zip(tracked.off_at))
    }

    /// Whether its BMC is still being read to see that the Off holds.
    pub(crate) fn is_off_held(self) -> bool {
        self.supervisor.sessions.is_holding(self.name)
    }

    /// When its BMC last read Off or was asked about its proof; `None` if it has no usable BMC.
    pub(crate) fn rechecked_at(self) -> Option<BootTime> {
        self.supervisor.allowed_entry(&self.supervisor.latest.as_ref()?.map, self.name)?;
        self.tracked().and_then(|tracked| tracked.rechecked_at.max(tracked.off_at))
    }

    /// When the latest pass has found its storage leases dead, as a proof requires.
    pub(crate) fn storage_lease_dead_at(self) -> Option<BootTime> {
        let Supervisor { storage_lease_watch, settings, .. } = self.supervisor;
        storage_lease_watch.dead_proof(
            &settings.storage_leases,
            self.name,
            &self.supervisor.stored()?.own_storage_leases(self.name),
        )?;
        self.supervisor.decided_at()
    }

    /// What its agent has reported about its valve in a recent round.
    pub(crate) fn valve(self, now: BootTime) -> Option<ValveSample> {
        let ((began, round), name) = (self.supervisor.agents.round(now)?, self.name.as_str());
        let report = round.report(name)?;
        Some(match report.valve {
            Valve::Closed => ValveSample::Closed,
            // A barred valve never opens, and the incident has the bar.
            Valve::Barred => return None,
            _ => ValveSample::Open {
                closure: round.report(name).and_then(|report| report.own.closure),
                clock: report.quote.at.saturating_add(now.since(began)),
            },
        })
    }

    /// When the latest round began, if that has found it cut off.
    pub(crate) fn cut_off_at(self, now: BootTime) -> Option<BootTime> {
        let (began, round) = self.supervisor.agents.round(now)?;
        let lacks_valve = self.supervisor.is_valve_missing(self.name);
        (round.standing(self.name.as_str()) == Standing::CutOff && !lacks_valve).then_some(began)
    }

    /// The time until which its Incus has waited in its newest boot, if the one before was barred and no person has
    /// opened its valve.
    pub(crate) fn incus_held_until(self, now: BootTime) -> Option<BootTime> {
        let (_, round) = self.supervisor.agents.round(now)?;
        let age = self.supervisor.boot_age(now, self.name)?;
        // A peer's clock may be slower by a tenth.
        round.follows_barred_boot(self.name.as_str()).then(|| now.earlier(age + age / 10))
    }

    /// Whether its proof relies on its network lease, and no round has begun after `at`.
    pub(crate) fn awaits_round_after(self, at: BootTime) -> bool {
        let agents = &self.supervisor.agents;
        let relies = self.proof().is_some_and(|proof| match proof.kind.rules().network_lease {
            NetworkLeaseRule::IsBar => true,
            NetworkLeaseRule::BarsAndWaits => agents.input.is_some(),
            NetworkLeaseRule::Ignores | NetworkLeaseRule::Bars => false,
        });
        relies && agents.asked_at() <= Some(at)
    }

    /// Whether the network lease is on, and neither a BMC nor a storage lease could prove it off.
    pub(crate) fn has_only_network_lease(self) -> bool {
        let Supervisor { latest, storage_lease_watch, settings, .. } = self.supervisor;
        self.supervisor.has_network_lease()
            && latest.as_ref().is_some_and(|latest| {
                latest.map.entry(self.name).is_none()
                    && !storage_lease_watch.could_prove(
                        &settings.storage_leases,
                        self.name,
                        &latest.stored.own_storage_leases(self.name),
                    )
            })
    }

    /// The timestamps of its storage leases that cannot predate a power-off at `off_at`, by lockspace.
    pub(crate) fn storage_lease_timestamps(
        self,
        off_at: BootTime,
    ) -> impl Iterator<Item = (&'a String, u64)> {
        self.supervisor.storage_lease_watch.timestamps_after(
            &self.supervisor.settings.storage_leases,
            self.name,
            off_at,
        )
    }

    /// Its storage leases that still hold locks after a power-off at `off_at`, if they may be taken over.
    pub(crate) fn abandoned_storage_leases(self, off_at: BootTime) -> Vec<(RecordedLease, u64)> {
        let Supervisor { storage_lease_watch, settings, .. } = self.supervisor;
        let recorded =
            self.supervisor.stored().map(|stored| stored.own_storage_leases(self.name)).unwrap_or_default();
        storage_lease_watch.abandoned_leases(&settings.storage_leases, (self.name, &recorded), off_at)
    }
}
