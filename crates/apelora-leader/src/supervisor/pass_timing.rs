//! Brings passes forward, so that a power-off does not wait for the next regular one.

use std::time::Duration;

use apelora_fencing::cluster_view::ClusterView;
use apelora_fencing::{BootTime, MemberName};

use crate::supervisor::Supervisor;

/// How long before the end of a grace period the members are probed for the last time.
///
/// Probing a dead member takes a second, so the pass at the end of the grace period leaves the probes out.
const PROBE_LEAD: Duration = Duration::from_secs(2);
/// The pause before a pass that was brought forward is repeated, if a write overtook it.
const REPEAT_PAUSE: Duration = Duration::from_millis(100);

impl Supervisor {
    /// The ends of the grace periods that no decision has seen yet, unless they are long past.
    fn grace_ends(&self, view_at: BootTime) -> impl Iterator<Item = BootTime> {
        let decided =
            self.latest.as_ref().and_then(|latest| latest.view.as_ref()).map(ClusterView::requested_at);
        let starts = self.tracker.members.values().filter_map(|tracked| tracked.offline_since);
        let ends = starts.map(|since| since + self.limits.fence_after);
        ends.filter(move |end| Some(*end) > decided && view_at < *end + PROBE_LEAD)
    }

    /// When the member's grace period began.
    pub(crate) fn offline_since(&self, member: &MemberName) -> Option<BootTime> {
        self.tracker.members.get(member)?.offline_since
    }

    /// When a grace period last began or came close to its end; `None` if no Offline member lacks a proof.
    pub(crate) fn targets_due_at(&self, now: BootTime) -> Option<BootTime> {
        let offline =
            self.tracker.members.iter().filter_map(|(member, it)| Some((member, it.offline_since?)));
        let unproven = offline.filter(|(member, _)| self.member(member).proof().is_none());
        let times =
            unproven.flat_map(|(_, since)| [since, (since + self.limits.fence_after).earlier(PROBE_LEAD)]);
        times.filter(|at| *at <= now).max()
    }

    /// Schedules a pass shortly before the next end of a grace period, or at that end.
    pub(super) fn schedule_pass_for_grace(&mut self) {
        let Some(view_at) = self.tracker.series_view_at else { return };
        let Some(end) = self.grace_ends(view_at).min() else { return };
        let times = [end.earlier(PROBE_LEAD), end];
        let next = times.into_iter().find(|at| view_at < *at).unwrap_or(view_at + REPEAT_PAUSE);
        self.next_pass_at = self.next_pass_at.min(next);
    }

    /// Whether the awaited pass is the first after a grace period, and the members were probed just before.
    pub(super) fn is_pass_at_end_of_grace(&self) -> bool {
        let Some(((_, began), view_at)) = self.awaited_pass.zip(self.tracker.series_view_at) else {
            return false;
        };
        self.grace_ends(view_at).any(|end| end <= began && end.earlier(PROBE_LEAD) <= view_at)
    }
}
