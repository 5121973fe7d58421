//! Infers from the running members' uptimes whether a silent member went down in an outage of the cluster.

use std::time::Duration;

use apelora_fencing::cluster_view::{ClusterView, ListedMember, ListedStatus};
use apelora_fencing::stored_rows::{Boot, MemberRow, StoredState};
use apelora_fencing::{BootTime, MemberName};

use crate::event::Pass;
use crate::supervisor::Supervisor;

impl Supervisor {
    /// Remembers when each member had a power lock. A reboot under a lock is planned.
    pub(super) fn remember_locks(&mut self, now: BootTime, stored: &StoredState) {
        let before = self.latest.as_ref().map(|latest| latest.decided_at);
        for (member, _) in stored.members.iter().filter(|(_, row)| row.is_locked()) {
            let locked = &mut self.tracker.member_mut(member).locked;
            let since = locked.filter(|(_, last)| Some(*last) == before).map_or(now, |(since, _)| since);
            *locked = Some((since, now));
        }
    }

    /// Whether the member probably lost its power together with other members, and may be booting.
    pub(super) fn went_down_with_cluster(
        &self,
        pass: &Pass,
        view: &ClusterView,
        listed: &ListedMember,
        row: &MemberRow,
    ) -> bool {
        let Some(tracked) = self.tracker.members.get(&listed.name) else { return false };
        let now = view.requested_at();
        let since = match (row.boot, tracked.blackout) {
            _ if listed.status != ListedStatus::Offline => return false,
            // If the last heartbeat is unknown, assume that the member has been silent for one boot time.
            (Boot::No | Boot::WasOff, _) => {
                now.earlier(listed.heartbeat.map_or(self.limits.boot_time, |heartbeat| heartbeat.age))
            }
            (Boot::Since(age) | Boot::Paused(age), _) => now.earlier(age),
            (Boot::Over, Some((began, _))) => began,
            (Boot::Over, None) | (Boot::Awaited, _) => return false,
        };
        let running = view.members().iter().filter(|other| other.status.is_alive());
        let boots: Vec<_> = running
            .filter_map(|other| Some((&other.name, now.earlier(pass.reports.get(&other.name)?.uptime?))))
            .collect();
        if boots.is_empty() {
            // Nothing rules an outage out. The uptimes get the whole grace period to arrive.
            let offline_for = tracked.offline_since.map_or(Duration::ZERO, |at| now.since(at));
            return tracked.blackout.is_some() && offline_for >= self.limits.fence_after;
        }
        let rebooted = || boots.iter().filter(|(_, at)| *at > since);
        let is_repair =
            |member, at| self.tracker.members.get(member).is_some_and(|it| it.history.was_switched_on_at(at));
        let unplanned =
            || rebooted().filter(|(member, at)| !self.was_locked_at(member, *at) && !is_repair(*member, *at));
        // Nobody plans to reboot all members at once, except to shut the whole cluster down.
        let all_rebooted = rebooted().count() == boots.len() && (boots.len() > 1 || unplanned().count() > 0);
        let explains_blackout =
            tracked.blackout.is_some_and(|(_, ended)| unplanned().any(|(_, at)| *at <= ended));
        // If the member is booting already, others may just be starting late after the same outage.
        let half_rebooted =
            matches!(row.boot, Boot::No | Boot::WasOff) && 2 * unplanned().count() >= boots.len();
        all_rebooted || explains_blackout || half_rebooted
    }

    pub(super) fn was_locked_at(&self, member: &MemberName, at: BootTime) -> bool {
        let locked = self.tracker.members.get(member).and_then(|tracked| tracked.locked);
        locked.is_some_and(|(since, last)| since <= at && at <= last + self.limits.unlock_pause)
    }
}
