//! Plans which instances of a failed member are restarted, and where.
//!
//! This module only computes the plan, which is also shown as a preview while the member is healthy.
//! [`crate::Supervisor::may_recover`] decides whether restarts may begin. As in Incus, an instance's
//! evacuation and boot settings determine whether it is restarted.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::ids::MemberName;

/// The instance's `cluster.evacuate` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Evacuate {
    /// `auto`: the instance may move unless a device binds it to its server.
    Auto,
    /// `migrate` or `live-migrate`.
    Migrate,
    /// `stop`, `stateful-stop`, `force-stop` or an unknown value: the instance is not moved.
    Stop,
}

impl Evacuate {
    /// Parses an instance's `cluster.evacuate` setting. The default is `auto`.
    pub fn from_setting(value: Option<&str>) -> Self {
        match value {
            None | Some("" | "auto") => Self::Auto,
            Some("migrate" | "live-migrate") => Self::Migrate,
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
    /// `boot.autostart`, if set.
    pub autostart: Option<bool>,
    /// The instance's `boot.autostart.priority` setting. Instances with higher values start first.
    pub priority: i64,
    /// Whether the instance was running (`volatile.last_state.power`).
    pub was_running: bool,
    /// The instance's `cluster.evacuate` setting.
    pub evacuate: Evacuate,
    /// Whether the instance is deleted when it stops.
    pub ephemeral: bool,
    /// Whether all the instance's volumes are on storage that other members can use.
    pub shared_storage: bool,
    /// Whether a device binds the instance to its server.
    ///
    /// Examples are a passed-through disk, GPU or USB device.
    pub local_device: bool,
    /// Whether the instance has backups. Incus refuses to move such instances.
    pub has_backups: bool,
    /// The instance's memory limit in bytes, if any.
    pub memory: Option<u64>,
}

/// The capacity of a member that may take over instances.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MemberCapacity {
    /// The member.
    pub member: MemberName,
    /// Whether the member is Online.
    pub online: bool,
    /// Whether the member's node is in maintenance. If so, the member gets no new instances.
    pub in_maintenance: bool,
    /// The CPU architectures that the member supports.
    pub architectures: Vec<String>,
    /// The member's free memory in bytes, if known.
    pub free_memory: Option<u64>,
    /// The number of instances on the member.
    pub instances: usize,
}

/// Why an instance is not moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum StayReason {
    /// The instance's member is not proven off.
    NotFenced,
    /// The instance is ephemeral, so it is lost with its server.
    Ephemeral,
    /// One of the instance's volumes is on storage that other members cannot use.
    LocalStorage,
    /// A device binds the instance to its server.
    LocalDevice,
    /// The instance's `cluster.evacuate` setting forbids a move.
    #[strum(serialize = "evacuate_stop")]
    Evacuate,
    /// The instance has backups, so Incus refuses to move it.
    Backups,
    /// No member supports the instance's CPU architecture.
    Architecture,
    /// Every other member is either not Online or in maintenance.
    NoTarget,
    /// No member has enough free memory.
    NoRoom,
}

impl StayReason {
    /// Returns a stable, machine-readable name for this reason.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Explains the reason in one sentence, with what to do about it.
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::NotFenced => "Its member is not proven off; nothing restarts before that.",
            Self::Ephemeral => "It is ephemeral and is gone with its server.",
            Self::LocalStorage => "A volume is on a local pool; it starts again when its server returns.",
            Self::LocalDevice => "A device ties it to its server; remove the device or wait for the server.",
            Self::Evacuate => {
                "Its cluster.evacuate setting keeps it on its server; set it to migrate to allow a move."
            }
            Self::Backups => "It has backups, which the cluster refuses to move; delete or export them.",
            Self::Architecture => "No other member has its architecture.",
            Self::NoTarget => "No other member is Online and out of maintenance.",
            Self::NoRoom => "No other member has enough free memory for it.",
        }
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

/// A [`RestartPlan`] without its target or reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum PlanKind {
    /// The instance is moved and started.
    Restart,
    /// The instance is moved and left stopped.
    Move,
    /// The instance is not moved.
    Stay,
}

/// Sorts instances into start order: highest priority first, then by project and name.
pub fn sort(instances: &mut [Instance]) {
    instances.sort_by(|a, b| (b.priority, &a.project, &a.name).cmp(&(a.priority, &b.project, &b.name)));
}

/// Plans the restart of each of `instances`, in order.
///
/// An instance whose member is not in `fenced` gets [`StayReason::NotFenced`]. Each moved instance goes to
/// the member with the most memory left after the earlier placements. Ties are broken by fewest instances,
/// then by name. Members whose free memory is not known come last.
pub fn plan(
    instances: &[Instance],
    fenced: &[MemberName],
    capacities: &[MemberCapacity],
) -> Vec<RestartPlan> {
    let mut remaining: BTreeMap<&MemberName, (Option<u64>, usize)> =
        capacities.iter().map(|r| (&r.member, (r.free_memory, r.instances))).collect();
    instances
        .iter()
        .map(|instance| {
            if let Some(reason) = reason_to_stay(instance, fenced) {
                return RestartPlan::Stay(reason);
            }
            let target = match choose_target(instance, fenced, capacities, &remaining) {
                Ok(target) => target,
                Err(reason) => return RestartPlan::Stay(reason),
            };
            if let Some((memory, count)) = remaining.get_mut(target) {
                *memory = memory.map(|free| free.saturating_sub(instance.memory.unwrap_or(0)));
                *count += 1;
            }
            // Incus uses the same rule to decide which instances to start when a server boots.
            if instance.autostart.unwrap_or(instance.was_running) {
                RestartPlan::Restart(target.clone())
            } else {
                RestartPlan::Move(target.clone())
            }
        })
        .collect()
}

/// Why an instance cannot leave its server; `None` if it can.
fn reason_to_stay(instance: &Instance, fenced: &[MemberName]) -> Option<StayReason> {
    let reasons = [
        (!fenced.contains(&instance.member), StayReason::NotFenced),
        (instance.ephemeral, StayReason::Ephemeral),
        (!instance.shared_storage, StayReason::LocalStorage),
        (instance.local_device, StayReason::LocalDevice),
        (instance.evacuate == Evacuate::Stop, StayReason::Evacuate),
        (instance.has_backups, StayReason::Backups),
    ];
    reasons.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason)
}

fn choose_target<'a>(
    instance: &Instance,
    fenced: &[MemberName],
    capacities: &'a [MemberCapacity],
    remaining: &BTreeMap<&MemberName, (Option<u64>, usize)>,
) -> Result<&'a MemberName, StayReason> {
    let usable: Vec<_> =
        capacities.iter().filter(|r| r.online && !r.in_maintenance && !fenced.contains(&r.member)).collect();
    if usable.is_empty() {
        return Err(StayReason::NoTarget);
    }
    let fitting: Vec<_> =
        usable.into_iter().filter(|r| r.architectures.contains(&instance.architecture)).collect();
    if fitting.is_empty() {
        return Err(StayReason::Architecture);
    }
    let remaining_on =
        |capacity: &MemberCapacity| remaining.get(&capacity.member).copied().unwrap_or_default();
    let has_enough_memory = |capacity: &&MemberCapacity| match (remaining_on(capacity).0, instance.memory) {
        (Some(free), Some(needed)) => free >= needed,
        _ => true,
    };
    let best = fitting.into_iter().filter(has_enough_memory).max_by_key(|capacity| {
        let (free, count) = remaining_on(capacity);
        (free, Reverse(count), Reverse(&capacity.member))
    });
    best.map(|capacity| &capacity.member).ok_or(StayReason::NoRoom)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(name: &str) -> Instance {
        Instance {
            project: "default".into(),
            name: name.into(),
            member: "s1".into(),
            architecture: "x86_64".into(),
            autostart: None,
            priority: 0,
            was_running: true,
            evacuate: Evacuate::Auto,
            ephemeral: false,
            shared_storage: true,
            local_device: false,
            has_backups: false,
            memory: Some(4),
        }
    }

    fn capacity(member: &str, free: u64) -> MemberCapacity {
        MemberCapacity {
            member: member.into(),
            online: true,
            in_maintenance: false,
            architectures: vec!["x86_64".into()],
            free_memory: Some(free),
            instances: 0,
        }
    }

    fn plan_one(instance: Instance, capacities: &[MemberCapacity]) -> RestartPlan {
        plan(&[instance], &["s1".into()], capacities).remove(0)
    }

    #[test]
    fn nothing_restarts_without_a_fenced_member() {
        assert_eq!(
            plan(&[instance("a")], &[], &[capacity("s2", 9)]),
            [RestartPlan::Stay(StayReason::NotFenced)]
        );
    }

    #[test]
    fn what_ties_an_instance_to_its_server() {
        type Change = fn(&mut Instance);
        let changes: [(Change, StayReason); 5] = [
            (|i| i.ephemeral = true, StayReason::Ephemeral),
            (|i| i.shared_storage = false, StayReason::LocalStorage),
            (|i| i.local_device = true, StayReason::LocalDevice),
            (|i| i.evacuate = Evacuate::from_setting(Some("stop")), StayReason::Evacuate),
            (|i| i.has_backups = true, StayReason::Backups),
        ];
        for (change, reason) in changes {
            let mut tied = instance("a");
            change(&mut tied);
            assert_eq!(plan_one(tied, &[capacity("s2", 9)]), RestartPlan::Stay(reason));
        }
    }

    #[test]
    fn autostart_decides_and_otherwise_the_last_state() {
        for (autostart, was_running, restarts) in
            [(None, true, true), (None, false, false), (Some(true), false, true), (Some(false), true, false)]
        {
            let actual = plan_one(Instance { autostart, was_running, ..instance("a") }, &[capacity("s2", 9)]);
            let target = "s2".into();
            assert_eq!(
                actual,
                if restarts { RestartPlan::Restart(target) } else { RestartPlan::Move(target) }
            );
        }
    }

    #[test]
    fn instances_spread_over_the_room_there_is() {
        let many: Vec<_> = ["a", "b", "c", "d"].map(instance).to_vec();
        let capacities = [capacity("s3", 9), capacity("s2", 9)];
        let plans = plan(&many, &["s1".into()], &capacities);
        let targets: Vec<_> = plans
            .iter()
            .map(|p| match p {
                RestartPlan::Restart(m) | RestartPlan::Move(m) => m.as_str(),
                RestartPlan::Stay(reason) => reason.as_str(),
            })
            .collect();
        assert_eq!(targets, ["s2", "s3", "s2", "s3"]);
        let five = plan(&[many, vec![instance("e")]].concat(), &["s1".into()], &capacities);
        assert_eq!(five[4], RestartPlan::Stay(StayReason::NoRoom));
    }

    #[test]
    fn higher_priorities_come_first_and_names_decide_among_equals() {
        let with_priority = |name: &str, priority| Instance { priority, ..instance(name) };
        let mut all =
            [with_priority("c", 0), with_priority("b", 9), with_priority("a", 0), with_priority("d", -1)];
        sort(&mut all);
        assert_eq!(all.map(|i| i.name), ["b", "a", "c", "d"]);
    }

    #[test]
    fn a_target_is_online_out_of_maintenance_and_of_the_architecture() {
        let away = MemberCapacity { online: false, ..capacity("s2", 9) };
        let maintained = MemberCapacity { in_maintenance: true, ..capacity("s3", 9) };
        let other = MemberCapacity { architectures: vec!["aarch64".into()], ..capacity("s4", 9) };
        let fenced = capacity("s1", 9);
        let none = [away, maintained, fenced];
        assert_eq!(plan_one(instance("a"), &none), RestartPlan::Stay(StayReason::NoTarget));
        assert_eq!(plan_one(instance("a"), &[other]), RestartPlan::Stay(StayReason::Architecture));
        let unknown = MemberCapacity { free_memory: None, ..capacity("s2", 0) };
        assert_eq!(
            plan_one(instance("a"), &[unknown.clone(), capacity("s5", 4)]),
            RestartPlan::Restart("s5".into())
        );
        assert_eq!(plan_one(instance("a"), &[unknown]), RestartPlan::Restart("s2".into()));
    }
}
