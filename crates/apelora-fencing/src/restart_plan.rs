//! Plans which instances of a failed member are restarted, and where.
//!
//! This module only computes the plan, which is also shown as a preview while the member is healthy.
//! The leader's `Recovery` carries it out. As in Incus, an instance's evacuation and boot settings determine
//! whether it is restarted, and the cluster's scheduling rules determine where it may go.

mod packing;
mod placement_group;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use self::packing::{Bookings, Demand, Room};
pub use self::placement_group::{GroupCounts, GroupRule, PlacementGroup};
use crate::ids::MemberName;
use crate::network_lease::ValveGap;

/// The instance's `cluster.evacuate` setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Evacuate {
    /// `auto`: the instance may move unless a device binds it to its server.
    #[default]
    Auto,
    /// `migrate`, `live-migrate` or `refresh-migrate`: the instance moves whatever devices it has.
    Migrate,
    /// `stop`, `stateful-stop`, `force-stop` or an unknown value: the instance is not moved.
    Stop,
}

impl Evacuate {
    /// Parses an instance's `cluster.evacuate` setting. The default is `auto`.
    pub fn from_setting(value: Option<&str>) -> Self {
        match value {
            None | Some("" | "auto") => Self::Auto,
            Some("migrate" | "live-migrate" | "refresh-migrate") => Self::Migrate,
            Some(_) => Self::Stop,
        }
    }
}

/// A snapshot of an instance, taken while its member was healthy.
///
/// Incus does not report an instance's configuration after the member has failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Instance {
    /// Its project.
    pub project: String,
    /// Its name.
    pub name: String,
    /// The member that the instance runs on.
    pub member: MemberName,
    /// Its CPU architecture.
    pub architecture: String,
    /// Whether it is a virtual machine.
    pub is_vm: bool,
    /// `boot.autostart`, if set. An instance that Incus refuses to start has `Some(false)`.
    pub autostart: Option<bool>,
    /// The instance's `boot.autostart.priority` setting. Instances with higher values start first.
    pub priority: i64,
    /// `boot.autostart.delay`: how long later instances wait after this one has started.
    pub delay: Duration,
    /// Whether the instance was running (`volatile.last_state.power`).
    pub was_running: bool,
    /// Whether the instance really ran. An evacuation stops instances and keeps their last power state.
    pub is_running: bool,
    /// Whether the instance is down although its owner has not stopped it. Only the stored inventory sets this.
    pub awaits_start: bool,
    /// Whether the instance has a saved memory image. A start without it would delete the image.
    pub stateful: bool,
    /// Whether a stop would be final: the instance is ephemeral, or Incus refuses to start it.
    pub is_stop_final: bool,
    /// The instance's `cluster.evacuate` setting.
    pub evacuate: Evacuate,
    /// The cluster group that the instance was created in (`volatile.cluster.group`).
    pub group: Option<String>,
    /// The instance's placement group on LXD, or else its `user.apelora.spread`.
    pub placement_group: Option<PlacementGroup>,
    /// Whether all the instance's volumes are on storage that other members can use.
    pub shared_storage: bool,
    /// The instance's custom volumes that only the instances of one member may use.
    ///
    /// The texts are only compared for equality.
    pub volumes: Vec<String>,
    /// Whether a device binds the instance to its server.
    ///
    /// Examples are a passed-through disk, GPU or USB device.
    pub local_device: bool,
    /// Whether the instance has backups. Incus then refuses to move it.
    pub has_backups: bool,
    /// Why a closed valve of the network lease may not stop the instance.
    pub valve_gap: Option<ValveGap>,
    /// The instance's memory limit in bytes, if any.
    pub memory: Option<u64>,
    /// Whether the instance's memory comes from the pool of huge pages.
    pub hugepages: bool,
    /// What it has used since a failover started it. Only the stored inventory sets this.
    pub warm_up: Option<WarmUp>,
}

/// How much memory a restarted instance has used so far, judged by the free memory of its member. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WarmUp {
    /// The growth of the member's memory use that counts as this instance's.
    pub used: u64,
    /// The member's least free memory since the start. Only a figure below it is further growth.
    pub least_free: u64,
}

impl Instance {
    /// Creates a running x86-64 container on shared storage, with Incus' default settings.
    pub fn new(project: &str, name: &str, member: MemberName) -> Self {
        Self {
            project: project.to_owned(),
            name: name.to_owned(),
            member,
            architecture: "x86_64".to_owned(),
            is_vm: false,
            autostart: None,
            priority: 0,
            delay: Duration::ZERO,
            was_running: true,
            is_running: true,
            awaits_start: false,
            stateful: false,
            is_stop_final: false,
            evacuate: Evacuate::Auto,
            group: None,
            placement_group: None,
            shared_storage: true,
            volumes: Vec::new(),
            local_device: false,
            has_backups: false,
            valve_gap: None,
            memory: None,
            hugepages: false,
            warm_up: None,
        }
    }

    /// Whether Incus would start the instance when its server boots.
    pub fn should_run(&self) -> bool {
        self.autostart.unwrap_or(self.was_running)
    }

    /// The ordinary memory that a plan books for the instance if it starts it, in bytes.
    pub fn booked_memory(&self) -> u64 {
        Demand::of(self, true).expected
    }

    /// The memory without which it cannot start. Only a virtual machine has any.
    pub fn required_memory(&self) -> FreeMemory {
        Demand::of(self, true).required
    }

    /// Whether both instances must be on the same member, because they use the same volume.
    pub fn shares_volume_with(&self, other: &Self) -> bool {
        self.volumes.iter().any(|volume| other.volumes.contains(volume))
    }

    /// Why no failover can move the instance, if its own settings say so.
    pub fn reason_to_stay(&self) -> Option<StayReason> {
        match self.evacuate {
            _ if !self.shared_storage => Some(StayReason::LocalStorage),
            Evacuate::Auto if self.local_device => Some(StayReason::LocalDevice),
            Evacuate::Stop => Some(StayReason::Evacuate),
            Evacuate::Auto | Evacuate::Migrate => self.has_backups.then_some(StayReason::Backups),
        }
    }
}

/// A member's `scheduler.instance` setting: which instances it may be chosen for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scheduler {
    /// Only instances that were created in one of the member's cluster groups.
    Group,
    /// None.
    Manual,
    /// Any instance.
    #[default]
    #[serde(other)]
    All,
}

impl Scheduler {
    /// Parses the setting. As in Incus, an unknown value means `all`.
    pub fn from_setting(value: Option<&str>) -> Self {
        match value {
            Some("manual") => Self::Manual,
            Some("group") => Self::Group,
            _ => Self::All,
        }
    }
}

/// The capacity of a member that may take over instances.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberCapacity {
    /// The member.
    pub member: MemberName,
    /// Whether the member's node is in maintenance. If so, the member gets no new instances.
    pub in_maintenance: bool,
    /// The CPU architectures that the member supports.
    pub architectures: Vec<String>,
    /// The cluster groups that the member belongs to.
    pub groups: Vec<String>,
    /// Which instances the member may be chosen for.
    pub scheduler: Scheduler,
    /// The member's free memory; `None` if the member did not report it.
    pub free: Option<FreeMemory>,
    /// The health that the member's BMC reports, if any. A bad health never excludes the member.
    pub health: Option<Health>,
}

/// A server's health in the opinion of its BMC. The variants are ordered from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[derive(strum::IntoStaticStr, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Health {
    /// The BMC knows of no problem.
    Ok,
    /// Something needs attention.
    Warning,
    /// Something needs attention at once. Many servers that run well report this.
    Critical,
}

impl Health {
    /// The health as Redfish and the BMC's own pages spell it.
    pub const fn redfish_name(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Warning => "Warning",
            Self::Critical => "Critical",
        }
    }
}

/// The memory that a member has left, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FreeMemory {
    /// Ordinary memory. The page cache counts as free.
    pub ordinary: u64,
    /// The unused part of the pool of huge pages.
    pub hugepages: u64,
}

impl FreeMemory {
    /// Returns what is left once `needed` is taken; `None` if that does not fit.
    pub fn without(self, needed: Self) -> Option<Self> {
        let ordinary = self.ordinary.checked_sub(needed.ordinary)?;
        Some(Self { ordinary, hugepages: self.hugepages.checked_sub(needed.hugepages)? })
    }
}

/// What the cluster can take, and the rules that limit where an instance may go.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Capacity {
    /// All members.
    pub members: Vec<MemberCapacity>,
    /// `restricted.cluster.groups` of each project that is limited to certain cluster groups.
    pub project_groups: BTreeMap<String, Vec<String>>,
    /// How long before this reading the oldest figure of free memory was requested. A slow member gives an old one.
    #[serde(skip)]
    pub memory_age: Duration,
    /// The memory of each member that has reported it, in bytes. It is for display only.
    pub total_memory: BTreeMap<MemberName, u64>,
    /// The part of each member's free memory that its virtual machines may be using, in bytes.
    #[serde(skip)]
    pub unclear_memory: BTreeMap<MemberName, u64>,
    /// The members without a figure of free memory that have not failed to report one. Their answer is still to come.
    #[serde(skip)]
    pub unread_memory: BTreeSet<MemberName>,
    /// The CPU threads of each member that has reported them.
    #[serde(skip)]
    pub cpu_threads: BTreeMap<MemberName, usize>,
}

/// Why an instance is not moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum StayReason {
    /// One of the instance's volumes is on storage that other members cannot use.
    LocalStorage,
    /// A device binds the instance to its server.
    LocalDevice,
    /// The instance's `cluster.evacuate` setting forbids a move.
    #[serde(rename = "evacuate_stop")]
    #[strum(serialize = "evacuate_stop")]
    Evacuate,
    /// The instance has backups, so Incus refuses to move it.
    Backups,
    /// The instance shares a filesystem volume with an instance that cannot move.
    SharedVolume,
    /// The instance's settings were never read.
    UnknownSettings,
    /// An evacuation has stopped the instance and left it on its member.
    Evacuated,
    /// Every other member is either not Online or in maintenance.
    NoTarget,
    /// Its member can only be cut off, and a closed valve may not stop the instance or one that shares a volume with it.
    BypassesValve,
    /// No member supports the instance's CPU architecture.
    Architecture,
    /// Incus' scheduling rules allow no member.
    Scheduling,
    /// The instance's placement group cannot be read.
    UnknownPlacementGroup,
    /// The instance's strict placement group allows no member.
    PlacementGroup,
    /// Every possible member has refused the instance.
    Refused,
    /// No member has enough free memory.
    NoRoom,
}

impl StayReason {
    /// Returns a stable, machine-readable name for this reason.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the reason lies in the other members or the proof, so that a target may still turn up.
    pub const fn is_temporary(self) -> bool {
        matches!(
            self,
            Self::NoTarget
                | Self::BypassesValve
                | Self::Architecture
                | Self::Scheduling
                | Self::UnknownPlacementGroup
                | Self::PlacementGroup
                | Self::Refused
                | Self::NoRoom
        )
    }
}

/// The plan for one instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RestartPlan {
    /// Move the instance to this member and start it.
    Restart(MemberName),
    /// Move the instance to this member and leave it stopped.
    Move(MemberName),
    /// Do not move the instance.
    Stay(StayReason),
}

/// An instance that needs a target.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The instance.
    pub instance: &'a Instance,
    /// Whether it is started after the move.
    pub start: bool,
    /// Members that refused the instance, or must not get it for another reason.
    pub excluded: Vec<&'a MemberName>,
    /// Whether its member is only cut off, and a closed valve may not stop it.
    pub bypasses_valve: bool,
}

impl<'a> From<&'a Instance> for Request<'a> {
    fn from(instance: &'a Instance) -> Self {
        Self { instance, start: instance.should_run(), excluded: Vec::new(), bypasses_valve: false }
    }
}

/// The members that can take instances now, with the room that each has left.
#[derive(Clone, Debug)]
pub struct Targets<'a> {
    members: Vec<&'a MemberCapacity>,
    /// The room on each of `members`.
    rooms: Vec<Room>,
    group_counts: GroupCounts,
    project_groups: &'a BTreeMap<String, Vec<String>>,
    /// How many placements a plan may try while it rearranges virtual machines.
    search_steps: u32,
}

impl<'a> Targets<'a> {
    /// Selects the members that are out of maintenance and can be used.
    ///
    /// `instances_on` returns the number of instances on a member, or `None` if the member is down.
    pub fn new(capacity: &'a Capacity, instances_on: impl Fn(&MemberName) -> Option<usize>) -> Self {
        let mut members: Vec<_> = capacity.members.iter().filter(|member| !member.in_maintenance).collect();
        members.sort_by_key(|member| &member.member);
        let room =
            |member: &'a MemberCapacity| Some((member, Room::new(member, instances_on(&member.member)?)));
        let (members, rooms) = members.into_iter().filter_map(room).unzip();
        let (group_counts, project_groups) = (GroupCounts::default(), &capacity.project_groups);
        Self { members, rooms, group_counts, project_groups, search_steps: packing::SEARCH_STEPS }
    }

    /// Counts an instance of `group` that is on `member`, or is on its way there.
    pub fn count_in_group(&mut self, group: &PlacementGroup, member: &MemberName) {
        self.group_counts.add(group, member);
    }

    /// Books the memory of an instance that `member` is about to start.
    pub fn reserve(&mut self, member: &MemberName, instance: &Instance) {
        if let Some(index) = self.members.iter().position(|target| target.member == *member) {
            self.rooms[index].book(&Demand::of(instance, true));
        }
    }

    /// Makes `member` the last choice.
    pub fn demote(&mut self, member: &MemberName) {
        if let Some(index) = self.members.iter().position(|target| target.member == *member) {
            self.rooms[index].fails_starts = true;
        }
    }

    /// Plans the restart of each of `requests`. The plans have the same order as the requests.
    ///
    /// Instances that share a volume get the same target. The module `packing` describes how targets are chosen.
    pub fn plan(self, requests: &[Request<'_>]) -> Vec<RestartPlan> {
        let mut plans = vec![RestartPlan::Stay(StayReason::NoRoom); requests.len()];
        let mut placeable = Vec::new();
        for group in volume_groups(&requests.iter().map(|request| request.instance).collect::<Vec<_>>()) {
            let members: Vec<_> = group.iter().map(|index| &requests[*index]).collect();
            match self.candidates(&members) {
                Ok(candidates) => {
                    placeable.push((group, packing::Unit::new(&members, candidates, &self.rooms)));
                }
                Err(reason) => group.iter().for_each(|index| {
                    plans[*index] =
                        RestartPlan::Stay(requests[*index].instance.reason_to_stay().unwrap_or(reason));
                }),
            }
        }
        let (groups, units): (Vec<_>, Vec<_>) = placeable.into_iter().unzip();
        let empty = Bookings { members: &self.members, rooms: self.rooms, group_counts: self.group_counts };
        for (group, target) in groups.into_iter().zip(packing::place(&units, &empty, self.search_steps)) {
            for index in group {
                let plan = if requests[index].start { RestartPlan::Restart } else { RestartPlan::Move };
                plans[index] =
                    target.map_or_else(RestartPlan::Stay, |room| plan(self.members[room].member.clone()));
            }
        }
        plans
    }

    /// Whether [`Self::plan`] would restart any of `requests`.
    pub fn would_restart_any(self, requests: &[Request<'_>]) -> bool {
        let restarts_any =
            |targets: Self| targets.plan(requests).iter().any(|plan| matches!(plan, RestartPlan::Restart(_)));
        // The slow search for another arrangement never takes a target away, so it is rarely needed here.
        restarts_any(Self { search_steps: 0, ..self.clone() }) || restarts_any(self)
    }

    /// Returns how much more memory every member can use before one of `requests` finds no room, in bytes.
    ///
    /// Returns `None` if `limit` is not enough for that. Nothing is rearranged, so a real plan may need less room.
    pub fn headroom(&self, requests: &[Request<'_>], limit: u64) -> Option<u64> {
        const PRECISION: u64 = 64 << 20;
        let fits = |growth: u64| {
            let rooms = self.rooms.iter().map(|room| room.after_growth(growth)).collect();
            let plans = Self { rooms, search_steps: 0, ..self.clone() }.plan(requests);
            !plans.contains(&RestartPlan::Stay(StayReason::NoRoom))
        };
        if fits(limit) {
            return None;
        }
        let (mut enough, mut too_much) = (0, limit.div_ceil(PRECISION));
        while too_much - enough > 1 {
            let middle = enough.midpoint(too_much);
            *(if fits(middle * PRECISION) { &mut enough } else { &mut too_much }) = middle;
        }
        Some(enough * PRECISION)
    }

    /// Returns the members that may take `instance`, whatever their free memory.
    pub fn allowed_for(&self, instance: &Instance) -> BTreeSet<MemberName> {
        let candidates = self.candidates(&[&instance.into()]).unwrap_or_default();
        candidates.into_iter().map(|index| self.members[index].member.clone()).collect()
    }

    /// Returns the indices of the members that may take all of `requests`, whatever their free memory.
    fn candidates(&self, requests: &[&Request<'_>]) -> Result<Vec<usize>, StayReason> {
        if requests.iter().any(|request| request.instance.reason_to_stay().is_some()) {
            return Err(StayReason::SharedVolume);
        }
        type Rule<'r> = &'r dyn Fn(&Request<'_>, &MemberCapacity) -> bool;
        let rules: [(StayReason, Rule<'_>); 7] = [
            (StayReason::NoTarget, &|_, _| true),
            (StayReason::BypassesValve, &|r, _| !r.bypasses_valve),
            (StayReason::Architecture, &|r, member| member.architectures.contains(&r.instance.architecture)),
            (StayReason::Scheduling, &|r, member| self.may_schedule(r.instance, member)),
            (StayReason::UnknownPlacementGroup, &|r, _| {
                r.instance.placement_group.as_ref().is_none_or(|group| group.rule != GroupRule::Unknown)
            }),
            (StayReason::PlacementGroup, &|r, member| {
                r.instance
                    .placement_group
                    .as_ref()
                    .is_none_or(|group| self.group_counts.allows(group, &member.member))
            }),
            (StayReason::Refused, &|r, member| !r.excluded.contains(&&member.member)),
        ];
        let mut candidates: Vec<_> = (0..self.members.len()).collect();
        for (reason, allows) in rules {
            candidates.retain(|index| requests.iter().all(|request| allows(request, self.members[*index])));
            if candidates.is_empty() {
                return Err(reason);
            }
        }
        Ok(candidates)
    }

    /// Whether Incus' own scheduler would consider `member` for `instance`.
    fn may_schedule(&self, instance: &Instance, member: &MemberCapacity) -> bool {
        let is_scheduled = match (&instance.group, member.scheduler) {
            (_, Scheduler::Manual) | (None, Scheduler::Group) => false,
            (None, Scheduler::All) => true,
            (Some(group), _) => is_in_cluster_group(&member.groups, group),
        };
        let allowed = self.project_groups.get(&instance.project);
        is_scheduled
            && allowed.is_none_or(|allowed| allowed.iter().any(|group| member.groups.contains(group)))
    }
}

/// Whether a member of `groups` is in the cluster group `wanted`. LXD also takes that name with a leading `@`.
pub fn is_in_cluster_group(groups: &[String], wanted: &str) -> bool {
    groups.iter().any(|group| group == wanted.trim_start_matches('@'))
}

/// Partitions the indices of `instances` into groups that are connected by shared volumes.
pub fn volume_groups(instances: &[&Instance]) -> Vec<Vec<usize>> {
    let mut alone = Vec::new();
    let mut groups: Vec<(BTreeSet<&String>, Vec<usize>)> = Vec::new();
    for (index, instance) in instances.iter().enumerate() {
        if instance.volumes.is_empty() {
            alone.push(vec![index]);
            continue;
        }
        let mut merged = (instance.volumes.iter().collect::<BTreeSet<_>>(), vec![index]);
        let is_connected =
            |(volumes, _): &mut (BTreeSet<&String>, _)| instance.volumes.iter().any(|v| volumes.contains(v));
        for (volumes, indices) in groups.extract_if(.., is_connected) {
            merged.0.extend(volumes);
            merged.1.extend(indices);
        }
        groups.push(merged);
    }
    alone.extend(groups.into_iter().map(|(_, indices)| indices));
    alone
}

#[cfg(test)]
mod tests;
