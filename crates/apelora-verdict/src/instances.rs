//! Gives each instance one place.
//!
//! The leader lists an instance that it has moved under two members: the restart under the old one, and the plan
//! for the next failure under the new one.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::Deref;

use apelora_api::Activity;
use apelora_fencing::MemberName;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::restart_plan::StayReason;
use apelora_status::instance::InstanceStatus;

use crate::facts::Server;

/// An instance, and the member that it is on.
pub(crate) struct Placed<'a> {
    pub(crate) member: &'a MemberName,
    /// The instance's restart while that matters, and otherwise its plan.
    pub(crate) status: &'a InstanceStatus,
    /// Whether it is listed by a member that is off, and whose restarts are blocked or have ended.
    pub(crate) is_held_up: bool,
}

/// All instances, sorted by project and name.
pub(crate) struct Placements<'a> {
    all: Vec<Placed<'a>>,
    /// The positions in `all` of each member's instances.
    by_member: HashMap<&'a MemberName, Vec<usize>>,
}

impl<'a> Placements<'a> {
    /// Returns the instances that are on `member`.
    pub(crate) fn on(&self, member: &MemberName) -> impl Iterator<Item = &Placed<'a>> + Clone {
        self.by_member.get(member).into_iter().flatten().map(|at| &self.all[*at])
    }
}

impl<'a> Deref for Placements<'a> {
    type Target = [Placed<'a>];

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

pub(crate) fn place<'a>(servers: &[Server<'a>]) -> Placements<'a> {
    let mut all = Vec::new();
    for server in servers {
        for status in server.instances() {
            let Some(member) = &status.location else { continue };
            let rank = (status.needs_person, status.is_restarting(), member == server.name);
            let is_held_up = server.is_off() && !server.condition.is_failing_over();
            all.push(((&status.project, &status.name), Reverse(rank), Placed { member, status, is_held_up }));
        }
    }
    all.sort_by_key(|(key, rank, _)| (*key, *rank));
    all.dedup_by_key(|(key, ..)| *key);
    let all: Vec<_> = all.into_iter().map(|(.., instance)| instance).collect();
    let mut by_member: HashMap<_, Vec<_>> = HashMap::new();
    for (at, instance) in all.iter().enumerate() {
        by_member.entry(instance.member).or_default().push(at);
    }
    Placements { all, by_member }
}

impl Placed<'_> {
    pub(crate) fn label(&self) -> String {
        self.status.label()
    }

    pub(crate) fn is_down(&self) -> bool {
        self.status.activity.is_some_and(Activity::is_down)
    }

    /// Whether it runs, and a recovery would move it without starting it.
    pub(crate) fn would_stay_stopped(&self) -> bool {
        self.status.is_left_stopped && self.status.is(Activity::Running)
    }

    /// Why the plan leaves the instance on its member, unless it is stopped on purpose.
    pub(crate) fn stay_reason(&self) -> Option<StayReason> {
        let reason = self.status.stays_because;
        reason.filter(|_| !self.status.is(Activity::Stopped))
    }

    /// Whether the instance's own settings keep it on its member.
    pub(crate) fn is_immovable(&self) -> bool {
        use StayReason::{Backups, Evacuate, LocalDevice, LocalStorage, SharedVolume};
        self.status.step == Some(RestartStep::Stays)
            || matches!(
                self.stay_reason(),
                Some(LocalStorage | LocalDevice | Evacuate | Backups | SharedVolume)
            )
    }
}
