//! The state of a simulated cluster: machines, database, instances and operations.
//!
//! Each access first processes all events that are due, in order.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::incus::clock::{Clock, MILLISECOND, SECOND, UnixNanos, nanos};
use crate::incus::database::Database;
use crate::incus::event::{ClusterEvent, EventKind};
use crate::incus::instance::Instance;
use crate::incus::machine::{Machine, Os};
use crate::incus::operation::Operation;
use crate::incus::plan::{ClusterPlan, VolumeLocking};

/// The delay between a booted member becoming reachable and starting its instances.
const STARTS_AFTER: i64 = SECOND;

/// An event that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DueEvent {
    Power { machine: usize, on: bool },
    Boot(usize),
    Elect,
    Heartbeats,
    StartInstances(usize),
    Operation(usize),
}

pub(super) struct ClusterState {
    pub(super) plan: ClusterPlan,
    pub(super) clock: Clock,
    pub(super) machines: Vec<Machine>,
    pub(super) database: Database,
    pub(super) instances: Vec<Instance>,
    pub(super) operations: Vec<Operation>,
    pub(super) made_operations: u64,
    /// The trusted certificates, with the projects to which they are restricted.
    ///
    /// The key is the SHA-256 digest of the certificate's DER form.
    pub(super) trusted: BTreeMap<String, Option<Vec<String>>>,
    pub(super) certificate: (String, String),
    pub(super) events: Vec<ClusterEvent>,
    /// If set, all requests for this API path fail.
    pub(super) failing: Option<String>,
    /// Power changes that are not processed yet.
    power: Vec<(UnixNanos, usize, bool)>,
}

impl ClusterState {
    /// Creates a healthy cluster. `addresses` are the API addresses of the members.
    pub(super) fn new(plan: ClusterPlan, addresses: &[String], certificate: (String, String)) -> Self {
        let clock = Clock::new(Instant::now(), plan.wall_clock);
        let now = clock.at(Instant::now());
        let machines: Vec<Machine> = plan
            .members
            .iter()
            .zip(addresses)
            .enumerate()
            .map(|(index, (name, address))| Machine::new(&plan, index, name, address, now))
            .collect();
        let at = |member: &str| plan.members.iter().position(|name| name == member);
        let instances = plan
            .instances
            .iter()
            .enumerate()
            .filter_map(|(index, instance)| {
                let location = at(&instance.member)?;
                let shared = is_shared(&plan, &instance.pool);
                let created = now - 3600 * SECOND + i64::try_from(index).unwrap_or(0) * 1_373_000_001;
                Some(Instance {
                    last_ran: instance.running,
                    runs_on: instance.running.then_some(location).into_iter().collect(),
                    lease: (instance.running && shared).then_some(location),
                    used: created + 1_231_000_007,
                    ..Instance::new(instance, location, created)
                })
            })
            .collect();
        let database = Database::new(now, nanos(plan.offline_threshold) / 2);
        Self {
            plan,
            clock,
            machines,
            database,
            instances,
            operations: Vec::new(),
            made_operations: 0,
            trusted: BTreeMap::new(),
            certificate,
            events: Vec::new(),
            failing: None,
            power: Vec::new(),
        }
    }

    /// Processes all events that are due, and returns the current time.
    pub(super) fn settle(&mut self) -> UnixNanos {
        let instant = Instant::now();
        let now = self.clock.at(instant);
        for (index, machine) in self.machines.iter().enumerate() {
            let changes = machine.switch.changes(instant);
            self.power.extend(changes.iter().map(|(at, on)| (self.clock.at(*at), index, *on)));
        }
        self.power.sort_by_key(|(at, ..)| *at);
        while let Some((at, due)) = self.next_due().filter(|(at, _)| *at <= now) {
            self.carry_out(at, due);
            self.reconsider(at);
        }
        self.operations.retain(|operation| !operation.is_forgotten(now));
        now
    }

    fn next_due(&self) -> Option<(UnixNanos, DueEvent)> {
        let power =
            self.power.first().map(|(at, machine, on)| (*at, DueEvent::Power { machine: *machine, on: *on }));
        let boots = self.machines.iter().enumerate().filter_map(|(index, machine)| match machine.os {
            Os::Booting { ready } => Some((ready, DueEvent::Boot(index))),
            _ => None,
        });
        let starts = self.machines.iter().enumerate().filter_map(|(index, machine)| {
            machine.starts_instances.map(|at| (at, DueEvent::StartInstances(index)))
        });
        let election = self.database.election.map(|at| (at, DueEvent::Elect));
        let round = self.database.leader.map(|_| (self.database.next_round, DueEvent::Heartbeats));
        let operations = self
            .operations
            .iter()
            .enumerate()
            .filter(|(_, operation)| operation.outcome.is_none())
            .map(|(index, operation)| (operation.ends, DueEvent::Operation(index)));
        power
            .into_iter()
            .chain(boots)
            .chain(starts)
            .chain(election)
            .chain(round)
            .chain(operations)
            .min_by_key(|(at, _)| *at)
    }

    fn carry_out(&mut self, at: UnixNanos, due: DueEvent) {
        match due {
            DueEvent::Power { machine, on } => {
                self.power.remove(0);
                if on { self.power_on(at, machine) } else { self.power_off(at, machine) }
            }
            DueEvent::Boot(machine) => self.booted(at, machine),
            DueEvent::Elect => self.elect(at),
            DueEvent::Heartbeats => self.heartbeats(at),
            DueEvent::StartInstances(machine) => self.start_instances(at, machine),
            DueEvent::Operation(index) => self.end_operation(at, index),
        }
    }

    pub(super) fn note(&mut self, at: UnixNanos, what: EventKind) {
        self.events.push(ClusterEvent { at: self.clock.instant(at), what });
    }

    /// The name of a member.
    pub(super) fn name(&self, member: usize) -> String {
        self.machines.get(member).map(|machine| machine.name.clone()).unwrap_or_default()
    }

    pub(super) fn member(&self, name: &str) -> Option<usize> {
        self.machines.iter().position(|machine| machine.name == name && !machine.removed)
    }

    pub(super) fn is_shared(&self, pool: &str) -> bool {
        is_shared(&self.plan, pool)
    }

    fn power_on(&mut self, at: UnixNanos, index: usize) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.off_since = None;
        machine.os = Os::Booting { ready: at + machine.boot_time };
        let name = machine.name.clone();
        self.note(at, EventKind::PowerOn(name));
    }

    fn power_off(&mut self, at: UnixNanos, index: usize) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.off_since = Some(at);
        machine.os = Os::Off;
        let name = machine.name.clone();
        self.note(at, EventKind::PowerOff(name));
        self.everything_dies(at, index);
    }

    /// Crashes the operating system. The power stays on.
    pub(super) fn crash(&mut self, at: UnixNanos, index: usize) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        if machine.os == Os::Off {
            return;
        }
        machine.os = Os::Crashed;
        let name = machine.name.clone();
        self.note(at, EventKind::Crashed(name));
        self.everything_dies(at, index);
        self.reconsider(at);
    }

    /// Ends the instances and operations of a machine whose operating system died.
    fn everything_dies(&mut self, at: UnixNanos, index: usize) {
        if let Some(machine) = self.machines.get_mut(index) {
            machine.starts_instances = None;
        }
        let name = self.name(index);
        self.operations.retain(|operation| operation.location != index);
        let mut stopped = Vec::new();
        for instance in &mut self.instances {
            if instance.runs_on.remove(&index) {
                stopped.push(instance.name());
            }
        }
        for instance in stopped {
            self.note(at, EventKind::Stopped { instance, on: name.clone() });
        }
    }

    /// Restarts a crashed machine, like a reset.
    pub(super) fn reset(&mut self, at: UnixNanos, index: usize) {
        if let Some(machine) = self.machines.get_mut(index) {
            machine.os = Os::Booting { ready: at + machine.boot_time };
        }
    }

    fn booted(&mut self, at: UnixNanos, index: usize) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.os = Os::Up;
        machine.daemon = true;
        machine.heard = false;
        machine.boots += 1;
        machine.up_since = at;
        machine.starts_instances = Some(at + STARTS_AFTER);
        let name = machine.name.clone();
        // A host rejoins its storage when it boots, and loses all its previous leases.
        for instance in &mut self.instances {
            if instance.lease == Some(index) && !instance.runs_on.contains(&index) {
                instance.lease = None;
            }
        }
        self.note(at, EventKind::Booted(name));
    }

    pub(super) fn set_daemon(&mut self, at: UnixNanos, index: usize, runs: bool) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        if machine.daemon == runs {
            return;
        }
        machine.daemon = runs;
        machine.heard = false;
        machine.starts_instances = runs.then_some(at + STARTS_AFTER);
        let name = machine.name.clone();
        self.note(at, if runs { EventKind::DaemonStarted(name) } else { EventKind::DaemonDied(name) });
        if !runs {
            self.operations.retain(|operation| operation.location != index);
        }
        self.reconsider(at);
    }

    /// Freezes or unfreezes a machine and everything that runs on it.
    pub(super) fn set_frozen(&mut self, at: UnixNanos, index: usize, frozen: bool) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        let (from, to) = if frozen { (Os::Up, Os::Frozen) } else { (Os::Frozen, Os::Up) };
        if machine.os != from {
            return;
        }
        machine.os = to;
        let name = machine.name.clone();
        self.note(at, if frozen { EventKind::Hung(name) } else { EventKind::Thawed(name) });
        self.reconsider(at);
    }

    /// Disconnects a machine from the cluster's network, or connects it again.
    pub(super) fn set_cut(&mut self, at: UnixNanos, index: usize, cut: bool) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        if machine.cut_since.is_some() == cut {
            return;
        }
        machine.cut_since = cut.then_some(at);
        let name = machine.name.clone();
        self.note(at, if cut { EventKind::Cut(name) } else { EventKind::Joined(name) });
        self.reconsider(at);
    }

    /// Starts the autostart instances of the member `index`, as Incus does after a boot.
    ///
    /// The simulator calls this one second after the member's API first answers.
    fn start_instances(&mut self, at: UnixNanos, index: usize) {
        let has_database = self.has_database(index);
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.starts_instances = None;
        if !machine.serves() {
            return;
        }
        // The list of instances to start is in the database, so wait until the database is reachable.
        if !has_database {
            machine.starts_instances = Some(at + STARTS_AFTER);
            return;
        }
        if machine.status.as_deref() == Some("Evacuated") {
            return;
        }
        let should_start = |instance: &Instance| {
            instance.location == index && instance.starts_at_boot() && !instance.runs_on.contains(&index)
        };
        let own: Vec<usize> = (0..self.instances.len())
            .filter(|number| self.instances.get(*number).is_some_and(should_start))
            .collect();
        for number in own {
            // An instance that fails to start stays stopped. Incus does the same after three attempts.
            drop(self.start_instance(at, number, index));
        }
    }

    /// Removes a member and its instances from the database.
    pub(super) fn remove_member(&mut self, index: usize) {
        if let Some(machine) = self.machines.get_mut(index) {
            machine.removed = true;
        }
        self.instances.retain(|instance| instance.location != index);
    }

    /// Starts the instance with the index `number` on the machine `on`. Fails if the storage denies access to
    /// its volume.
    pub(super) fn start_instance(&mut self, at: UnixNanos, number: usize, on: usize) -> Result<(), String> {
        let rule = self.plan.lease;
        let Some(instance) = self.instances.get(number) else { return Err("Instance not found".to_owned()) };
        let (name, shared) = (instance.name(), is_shared(&self.plan, &instance.plan.pool));
        let holder = instance.lease.filter(|holder| shared && *holder != on && self.holds(*holder, rule, at));
        if let Some(holder) = holder {
            let volume = format!("ilvg/{}", instance.volume());
            let what = EventKind::Locked { instance: name, on: self.name(on), held_by: self.name(holder) };
            self.note(at, what);
            return Err(format!(
                "Failed to activate LVM logical volume \"/dev/{volume}\": Failed to run: lvchange --activate sy \
                 --ignoreactivationskip /dev/{volume}: exit status 5 (LV locked by other host: {volume}\n  Failed to \
                 lock logical volume {volume}.)"
            ));
        }
        let Some(instance) = self.instances.get_mut(number) else {
            return Err("Instance not found".to_owned());
        };
        instance.lease = shared.then_some(on);
        instance.last_ran = true;
        instance.used = at;
        instance.runs_on.insert(on);
        let all = instance.runs_on.clone();
        self.note(at, EventKind::Started { instance: name.clone(), on: self.name(on) });
        if all.len() > 1 {
            let on = all.iter().map(|machine| self.name(*machine)).collect();
            self.note(at, EventKind::RanTwice { instance: name, on });
        }
        Ok(())
    }

    fn holds(&self, holder: usize, rule: VolumeLocking, at: UnixNanos) -> bool {
        let VolumeLocking::Exclusive(after) = rule else { return false };
        let off = self.machines.get(holder).and_then(|machine| machine.off_since);
        off.is_none_or(|off| at < off.saturating_add(nanos(after)))
    }

    /// Stops an instance on a machine.
    pub(super) fn stop_instance(&mut self, at: UnixNanos, number: usize, on: usize) {
        let name = self.name(on);
        let Some(instance) = self.instances.get_mut(number) else { return };
        if !instance.runs_on.remove(&on) {
            return;
        }
        instance.last_ran = false;
        if instance.lease == Some(on) {
            instance.lease = None;
        }
        let what = EventKind::Stopped { instance: instance.name(), on: name };
        let gone = instance.plan.ephemeral;
        self.note(at, what);
        if gone {
            self.instances.remove(number);
        }
    }

    /// The simulated latency of a simple request.
    pub(super) const SOON: Duration = Duration::from_millis(2);
    /// How long it takes to start or stop an instance.
    pub(super) const START: i64 = 300 * MILLISECOND;
    /// How long it takes to reassign an instance to another member in the database.
    pub(super) const MOVE: i64 = 100 * MILLISECOND;
}

fn is_shared(plan: &ClusterPlan, pool: &str) -> bool {
    plan.pools.iter().any(|known| known.name == pool && known.is_shared())
}
