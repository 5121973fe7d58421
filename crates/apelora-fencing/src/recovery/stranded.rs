//! Finds the members whose power-off would end running instances and restart none.

use std::collections::BTreeSet;

use super::Recovery;
use super::event::InstanceId;
use super::inventory::Entry;
use super::row::RestartStep;
use crate::ids::MemberName;
use crate::restart_plan::{Request, RestartPlan};
use crate::supervisor::Supervisor;

impl Recovery {
    /// Returns the members that are down, may still run instances, and have no instance that would restart.
    ///
    /// The worker passes them on in each [`Pass`](crate::event::Pass). The supervisor leaves such a member on
    /// while it answers at its own address.
    pub fn stranded_members(&self, supervisor: &Supervisor) -> BTreeSet<MemberName> {
        let members = supervisor.latest.iter().flat_map(|latest| &latest.stored.members);
        // A second copy of an instance is a reason for a power-off.
        let down = members.filter(|(member, row)| {
            !supervisor.is_up(member) && !row.is_proven_off() && row.double_run.is_none()
        });
        down.map(|(member, _)| member)
            .filter(|member| self.is_stranded(supervisor, member))
            .cloned()
            .collect()
    }

    fn is_stranded(&self, supervisor: &Supervisor, member: &MemberName) -> bool {
        let entries: Vec<_> = self.inventory.on_member(member).collect();
        let may_run = |entry: &Entry| entry.settings.as_ref().is_none_or(|settings| settings.is_running);
        // An instance that has left already starts only after a proof of this member.
        let is_awaited = self.restarts.iter().any(|(key, restart)| {
            key.member == *member
                && restart.row.start
                && restart.row.moved
                && restart.row.may_run_on_old_server()
        });
        if is_awaited || !entries.iter().any(|(_, entry)| may_run(entry)) {
            return false;
        }
        let Some(targets) = self.targets(supervisor, Some(member), &[]) else { return true };
        let (is_missed, requests): (Vec<_>, Vec<_>) = entries
            .iter()
            .filter_map(|(id, entry)| {
                let (instance, start) = (entry.settings.as_deref()?, self.should_start(id)?);
                Some((self.is_missed(id, entry), Request { instance, start, excluded: Vec::new() }))
            })
            .unzip();
        let mut plans = targets.plan(&requests).into_iter().zip(is_missed);
        !plans.any(|(plan, is_missed)| is_missed && matches!(plan, RestartPlan::Restart(_)))
    }

    /// Whether the instance ran or was about to start, unlike one that its owner has stopped.
    fn is_missed(&self, id: &InstanceId, entry: &Entry) -> bool {
        entry.settings.as_ref().is_some_and(|settings| settings.is_running || settings.was_running)
            || entry.awaited_start.is_some()
            || self.restarts_of(id).any(|(_, restart)| {
                restart.row.start && restart.row.step != RestartStep::Done && !restart.row.settled
            })
    }
}
