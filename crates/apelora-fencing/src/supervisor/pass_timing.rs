//! Brings passes forward, so that a power-off does not wait for the next regular one.

use std::time::Duration;

use crate::supervisor::Supervisor;
use crate::time::BootTime;

/// How long before the end of a grace period the members are probed for the last time.
///
/// Probing a dead member takes a second, so the pass at the end of the grace period leaves the probes out.
const PROBE_LEAD: Duration = Duration::from_secs(2);

impl Supervisor {
    /// The ends of the grace periods that had not ended when the latest member list was requested.
    fn grace_ends(&self) -> impl Iterator<Item = BootTime> {
        let starts = self.tracker.members.values().filter_map(|tracked| tracked.offline_since);
        starts
            .map(|since| since + self.limits.fence_after)
            .filter(|end| Some(*end) > self.tracker.series_view_at)
    }

    /// Schedules a pass shortly before the next end of a grace period, or at that end.
    pub(super) fn schedule_pass_for_grace(&mut self) {
        let Some((end, view_at)) = self.grace_ends().min().zip(self.tracker.series_view_at) else { return };
        let last_probe = end.earlier(PROBE_LEAD);
        self.next_pass_at = self.next_pass_at.min(if view_at < last_probe { last_probe } else { end });
    }

    /// Whether the awaited pass is the first after a grace period, and the members were probed just before.
    pub(super) fn is_pass_at_end_of_grace(&self) -> bool {
        let Some(((_, began), view_at)) = self.awaited_pass.zip(self.tracker.series_view_at) else {
            return false;
        };
        self.grace_ends().any(|end| end <= began && end.earlier(PROBE_LEAD) <= view_at)
    }
}
