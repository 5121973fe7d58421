//! A read-only view of the recovery machine, for the code that explains it. No decision uses it.

use apelora_fencing::network_lease::ValveGap;
use apelora_fencing::recovery::{InstanceId, RecoveryRow};
use apelora_fencing::restart_plan::{Capacity, Instance, Targets};
use apelora_fencing::{BootTime, Incarnation, MemberName};

use super::inventory::Entry;
use super::restart::Restart;
use super::{Clearance, Recovery, RestartKey, Sighting, cut_off};
use crate::Supervisor;

/// The recovery machine at one moment.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryView<'a> {
    /// The time of the view.
    pub now: BootTime,
    /// The supervisor of the same leader.
    pub supervisor: &'a Supervisor,
    recovery: &'a Recovery,
}

/// What the inventory knows about one instance.
#[derive(Clone, Copy, Debug)]
pub struct InstanceView<'a> {
    /// The instance.
    pub id: &'a InstanceId,
    /// The member that it is on.
    pub member: Option<&'a MemberName>,
    /// The last settings that could be read.
    pub settings: Option<&'a Instance>,
    /// The cluster's latest answer about it; `None` until this leader has one.
    pub sighting: Option<&'a Sighting>,
    /// Why a closed valve may not stop it.
    pub valve_gap: Option<ValveGap>,
    /// Since when it has been down although its owner has not stopped it.
    pub interrupted_since: Option<BootTime>,
    /// Whether it is down because a start has failed.
    pub has_failed_to_start: bool,
    /// Whether it has run so briefly that its start may still fail.
    pub is_start_in_doubt: bool,
    /// Whether it has been in `Error` so briefly that this may end by itself.
    pub is_error_new: bool,
    /// When the latest answer that showed it running was requested.
    pub seen_running_at: Option<BootTime>,
    /// Whether it has changed its member since then.
    pub is_moved: bool,
    /// Since when every answer has shown it running on its present member.
    pub running_since: Option<BootTime>,
}

/// The restart of one instance.
#[derive(Clone, Copy, Debug)]
pub struct RestartView<'a> {
    /// Its identity.
    pub key: &'a RestartKey,
    /// Its state, which may not be stored yet.
    pub row: &'a RecoveryRow,
    /// Whether any version of the row is stored.
    pub was_stored: bool,
    /// When it ended, if its step is final.
    pub ended_at: BootTime,
    /// Since when it has had problems, or else has waited for its request.
    pub waiting_since: Option<BootTime>,
    /// Whether its starts have failed on its target, and no other member can take it.
    pub has_no_target_left: bool,
    restart: &'a Restart,
    machine: RecoveryView<'a>,
}

/// A member's valid proof.
#[derive(Clone, Copy, Debug)]
pub struct ProofView {
    /// The incarnation that it is for.
    pub incarnation: Incarnation,
    /// When this leader first saw it.
    pub noticed_at: BootTime,
    /// Whether the supervisor allows restarts on its basis.
    pub is_usable: bool,
    /// Since when restarts have been blocked without a break.
    pub blocked_since: Option<BootTime>,
}

impl Recovery {
    /// Returns a read-only view of the machine at `now`.
    pub const fn view<'a>(&'a self, now: BootTime, supervisor: &'a Supervisor) -> RecoveryView<'a> {
        RecoveryView { now, supervisor, recovery: self }
    }
}

impl<'a> RecoveryView<'a> {
    /// All instances, sorted by id.
    pub fn instances(self) -> impl Iterator<Item = InstanceView<'a>> {
        self.recovery.inventory.entries().map(move |(id, entry)| self.instance_view(id, entry))
    }

    /// The instances on `member`, sorted by id.
    pub fn instances_on(self, member: &'a MemberName) -> impl Iterator<Item = InstanceView<'a>> {
        self.recovery.inventory.on_member(member).map(move |(id, entry)| self.instance_view(id, entry))
    }

    /// One instance; `None` if the inventory lacks it.
    pub fn instance(self, id: &'a InstanceId) -> Option<InstanceView<'a>> {
        Some(self.instance_view(id, self.recovery.inventory.entry(id)?))
    }

    fn instance_view(self, id: &'a InstanceId, entry: &'a Entry) -> InstanceView<'a> {
        let settings = entry.settings.as_deref();
        InstanceView {
            id,
            member: entry.member(),
            settings,
            sighting: entry.sighting.as_ref(),
            valve_gap: settings.and_then(|settings| cut_off::valve_gap(self.supervisor, settings)),
            interrupted_since: entry.unwanted_stop().map(|stop| stop.since),
            has_failed_to_start: entry.has_failed_to_start(),
            is_start_in_doubt: entry.is_start_in_doubt(),
            is_error_new: entry.is_error_new(),
            seen_running_at: entry.seen_running_at,
            is_moved: entry.is_moved,
            running_since: entry.running_since,
        }
    }

    /// Whether an instance list was read and lacks the instance.
    pub fn is_deleted(self, id: &InstanceId) -> bool {
        self.recovery.inventory.lacks(id)
    }

    /// Whether an evacuation has left the instance stopped on `member`, so that it is not restarted.
    pub fn is_parked(self, member: &MemberName, id: &InstanceId) -> bool {
        self.recovery.is_parked(self.supervisor, member, id)
    }

    /// Whether the instance is started after a move; `None` if its settings are unknown.
    pub fn should_start(self, id: &InstanceId) -> Option<bool> {
        self.recovery.should_start(id)
    }

    /// All restarts, including those that have ended.
    pub fn restarts(self) -> impl Iterator<Item = RestartView<'a>> {
        self.recovery.restarts.iter().map(move |(key, restart)| self.restart_view(key, restart))
    }

    /// All restarts of one instance.
    pub fn restarts_of(self, id: &'a InstanceId) -> impl Iterator<Item = RestartView<'a>> {
        self.recovery.restarts_of(id).map(move |(key, restart)| self.restart_view(key, restart))
    }

    fn restart_view(self, key: &'a RestartKey, restart: &'a Restart) -> RestartView<'a> {
        RestartView {
            key,
            row: &restart.row,
            was_stored: restart.stored.is_some(),
            ended_at: restart.ended_at,
            waiting_since: restart.trouble_since.or(restart.pending.as_ref().map(|(_, since)| *since)),
            has_no_target_left: restart.has_no_target_left,
            restart,
            machine: self,
        }
    }

    /// Whether a fenced member has an instance whose restart has not begun.
    pub fn has_restart_to_begin(self) -> bool {
        self.recovery.awaiting_restarts(self.supervisor).next().is_some()
    }

    /// The member's valid proof.
    pub fn proof(self, member: &MemberName) -> Option<ProofView> {
        let server = self.recovery.old_servers.get(member)?;
        server.proof.as_ref().map(|proof| ProofView {
            incarnation: proof.row.incarnation,
            noticed_at: proof.noticed_at,
            is_usable: server.usable_proof().is_some(),
            blocked_since: proof.blocked_since,
        })
    }

    /// The members that could take the instances of `member`; `None` without a member list or the capacity.
    pub fn targets(self, member: &MemberName) -> Option<Targets<'a>> {
        self.recovery.targets(self.supervisor, self.supervisor.view()?, Some(member), &[])
    }

    /// What the members can take, as plans count it.
    pub fn capacity(self) -> Option<&'a Capacity> {
        self.recovery.capacity.counted.as_ref()
    }

    /// The time of the latest instance list or the latest capacity, whichever is older; `None` if one is missing.
    pub fn read_at(self) -> Option<BootTime> {
        self.recovery.inventory.listed_at.min(self.recovery.capacity.read_at())
    }

    /// The error message of the latest request for the instance list or the capacity, if one has failed.
    pub fn read_error(self) -> Option<&'a str> {
        self.recovery.inventory.failure.as_deref().or(self.recovery.capacity.failure.as_deref())
    }
}

impl<'a> RestartView<'a> {
    /// Whether the restart may continue, as far as its own failed member is concerned.
    pub fn clearance(self) -> Clearance {
        let RecoveryView { now, supervisor, recovery } = self.machine;
        recovery.clearance((now, supervisor), self.restart)
    }

    /// The same for each other server on which the instance may still run.
    pub fn earlier_clearances(self) -> impl Iterator<Item = Clearance> {
        let RecoveryView { now, supervisor, recovery } = self.machine;
        recovery.earlier_servers((now, supervisor), self.key).map(|(_, clearance)| clearance)
    }

    /// The instances that were left behind, share a volume with this one, should run and do not.
    pub fn partners_down(self) -> impl Iterator<Item = &'a InstanceId> {
        self.machine.recovery.partners_down(self.key)
    }
}
