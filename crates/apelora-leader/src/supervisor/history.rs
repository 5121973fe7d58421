//! Remembers how each member has failed lately. Unlike the grace period, this outlasts a gap in observation.

use std::time::Duration;

use apelora_fencing::BootTime;
use apelora_fencing::cluster_view::{ClusterView, ListedStatus};
use apelora_fencing::stored_rows::StoredState;
use apelora_fencing::wait::FLAPPING_TIME;

use crate::member_tracker::TrackedMember;
use crate::supervisor::Supervisor;

/// A member's recent failures, as this leader has seen them.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// The first pass of its present absence.
    pub(crate) down_since: Option<BootTime>,
    /// The first pass in which it counted as booting, since it was last alive or proven off.
    pub(crate) booting_since: Option<BootTime>,
    /// From its latest proof to its return. A boot in this time is its repair.
    repair: Option<(BootTime, BootTime)>,
    /// How long that proof has lasted outside planned work, until the member is back.
    pub(crate) off_for: Duration,
    /// Whether that proof followed a power-off.
    was_switched_off: bool,
    /// When its unplanned absences began, within [`FLAPPING_TIME`].
    pub(crate) failures: Vec<BootTime>,
}

impl History {
    /// Whether it has been proven off in its present absence.
    fn is_under_repair(&self) -> bool {
        self.repair.zip(self.down_since).is_some_and(|((_, last), since)| last >= since)
    }

    /// Whether a boot at `at` ended a power-off. That is taken for a repair, and not for the end of an outage.
    pub(crate) fn was_switched_on_at(&self, at: BootTime) -> bool {
        let covers = |(first, last)| first <= at && (at <= last || self.is_under_repair());
        self.was_switched_off && self.repair.is_some_and(covers)
    }
}

impl Supervisor {
    pub(super) fn remember_failures(&mut self, now: BootTime, view: &ClusterView, stored: &StoredState) {
        // Healthy members are listed as Offline for a moment after Incus' leader has changed.
        let is_steady = !self.tracker.lacks_majority
            && self.tracker.members.values().any(|tracked| {
                tracked.online_since.is_some_and(|since| now.since(since) >= self.limits.heartbeat_round)
            });
        for listed in view.members() {
            let row = stored.members.get(&listed.name);
            let is_planned = self.was_locked_at(&listed.name, now);
            let TrackedMember { history, locked, .. } = self.tracker.member_mut(&listed.name);
            history.failures.retain(|at| now.since(*at) < FLAPPING_TIME);
            if history.is_under_repair() {
                history.repair = history.repair.map(|(proven_at, _)| (proven_at, now));
            }
            let Some(row) = row.filter(|_| !listed.status.is_alive()) else {
                (history.down_since, history.booting_since, history.off_for) = (None, None, Duration::ZERO);
                continue;
            };
            let since = *history.down_since.get_or_insert(now);
            let is_failure = listed.status == ListedStatus::Offline && is_steady && !is_planned;
            if is_failure && history.failures.last() != Some(&since) && now.since(since) < FLAPPING_TIME {
                history.failures.push(since);
            }
            if let Some(proof) = row.valid_proof() {
                let mut sends =
                    stored.sends.iter().filter(|send| send.member == listed.name && !send.is_refused);
                history.was_switched_off = (history.was_switched_off && history.is_under_repair())
                    || sends.any(|send| row.last_online.is_none_or(|back| send.age < back));
                (history.repair, history.booting_since) = (Some((now.earlier(proof.age), now)), None);
                history.off_for = locked.map_or(proof.age, |(_, last)| proof.age.min(now.since(last)));
                continue;
            }
            if row.boot.time_left(self.limits.boot_time).is_some() {
                history.booting_since.get_or_insert(now);
            }
        }
    }
}
