//! Ends the power locks that members take when they shut down cleanly.

use apelora_fencing::MemberName;
use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::stored_rows::StoredState;

use crate::event::Pass;
use crate::supervisor::Supervisor;

impl Supervisor {
    /// The members with a shutdown lock. A pass must report their present uptime, not a cached one.
    pub fn shutting_down(&self) -> impl Iterator<Item = &MemberName> {
        let rows = self.latest.iter().flat_map(|latest| &latest.stored.members);
        rows.filter(|(_, row)| row.shutdown_lock.is_some()).map(|(member, _)| member)
    }

    /// Queues the end of each shutdown lock whose member has rebooted, or has had its boot time.
    pub(super) fn queue_shutdown_ends(&mut self, pass: &Pass, stored: &StoredState) {
        let ended = stored.members.iter().filter_map(|(member, row)| {
            let age = row.shutdown_lock?;
            let status = pass.view.as_ref().ok().and_then(|view| view.status(member));
            let uptime = pass.reports.get(member).and_then(|report| report.uptime);
            let has_rebooted =
                status.is_some_and(ListedStatus::is_alive) && uptime.is_some_and(|uptime| uptime < age);
            (has_rebooted || age >= self.limits.boot_time).then(|| (member.clone(), age))
        });
        self.writes.pending.shutdown_ends = ended.collect();
    }
}
