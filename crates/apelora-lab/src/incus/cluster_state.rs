//! The state of a simulated cluster: machines, database, instances and operations.
//!
//! Each access first processes all events that are due, in order.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::incus::clock::{MILLISECOND, SECOND, UnixNanos, WallClock, nanos};
use crate::incus::database::Database;
use crate::incus::event::{ClusterEvent, EventKind};
use crate::incus::instance::Instance;
use crate::incus::machine::{Daemon, Machine, Os};
use crate::incus::operation::IncusOperation;
use crate::incus::placement::PlacementRule;
use crate::incus::plan::ClusterPlan;
use crate::incus::request_fault::RequestFault;
use crate::incus::request_log::ApiRequest;

/// The delay between a booted member becoming reachable and starting its instances.
const AUTOSTART_DELAY: i64 = SECOND;

/// An event that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DueEvent {
    Power { machine: usize, is_on: bool },
    Boot(usize),
    Elect,
    Heartbeats,
    StartInstances(usize),
    Operation(usize),
}

pub(super) struct ClusterState {
    pub(super) plan: ClusterPlan,
    pub(super) clock: WallClock,
    pub(super) machines: Vec<Machine>,
    pub(super) database: Database,
    pub(super) instances: Vec<Instance>,
    pub(super) operations: Vec<IncusOperation>,
    pub(super) operation_count: u64,
    /// How long the start of an instance takes, in nanoseconds.
    pub(super) start_time: i64,
    pub(super) move_time: i64,
    /// The trusted certificates.
    ///
    /// The key is the SHA-256 digest of the certificate's DER form.
    pub(super) trusted: BTreeMap<String, super::trust::Trusted>,
    /// The cluster certificate in PEM form, and its SHA-256 fingerprint.
    pub(super) certificate: (String, String),
    /// The setting `acme.domain`.
    pub(super) acme_domain: Option<String>,
    pub(super) events: Vec<ClusterEvent>,
    /// The events for `GET /1.0/events`, as JSON.
    pub(super) lifecycle_events: Vec<String>,
    /// The faults of requests, by the beginning of their paths.
    pub(super) request_faults: BTreeMap<String, RequestFault>,
    /// The configuration keys that were set for each project.
    pub(super) projects: BTreeMap<String, BTreeMap<String, String>>,
    pub(super) placement_rules: Vec<PlacementRule>,
    pub(super) request_log: VecDeque<ApiRequest>,
    /// Power changes that are not processed yet, as `(time, machine index, is_on)`.
    power_changes: Vec<(UnixNanos, usize, bool)>,
}

impl ClusterState {
    /// Creates a healthy cluster. `addresses` are the API addresses of the members.
    pub(super) fn new(plan: ClusterPlan, addresses: &[String], certificate: (String, String)) -> Self {
        let clock = WallClock::new(Instant::now(), plan.wall_clock);
        let now = clock.at(Instant::now());
        let machines: Vec<Machine> = plan
            .members
            .iter()
            .zip(addresses)
            .enumerate()
            .map(|(index, (name, address))| Machine::new(&plan, index, name, address, now))
            .collect();
        let index_of = |member: &str| plan.members.iter().position(|name| name == member);
        let instances = plan
            .instances
            .iter()
            .enumerate()
            .filter_map(|(index, instance)| {
                let location = index_of(&instance.member)?;
                let shared = is_shared(&plan, &instance.pool);
                let created = now - 3600 * SECOND + i64::try_from(index).unwrap_or(0) * 1_373_000_001;
                Some(Instance {
                    was_running: instance.running,
                    runs_on: instance.running.then_some(location).into_iter().collect(),
                    lease: (instance.running && shared).then_some(location),
                    last_used: created + 1_231_000_007,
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
            operation_count: 0,
            start_time: Self::START_DURATION,
            move_time: Self::MOVE_DURATION,
            trusted: BTreeMap::new(),
            certificate,
            acme_domain: None,
            events: Vec::new(),
            lifecycle_events: Vec::new(),
            request_faults: BTreeMap::new(),
            projects: BTreeMap::new(),
            placement_rules: Vec::new(),
            request_log: VecDeque::new(),
            power_changes: Vec::new(),
        }
    }

    /// Processes all events that are due, and returns the current time.
    pub(super) fn process_due_events(&mut self) -> UnixNanos {
        let instant = Instant::now();
        let now = self.clock.at(instant);
        for (index, machine) in self.machines.iter().enumerate() {
            let changes = machine.switch.take_changes(instant);
            self.power_changes.extend(changes.iter().map(|(at, is_on)| (self.clock.at(*at), index, *is_on)));
        }
        self.power_changes.sort_by_key(|(at, ..)| *at);
        while let Some((at, due)) = self.next_due().filter(|(at, _)| *at <= now) {
            self.apply_event(at, due);
            self.update_quorum(at);
        }
        self.operations.retain(|operation| !operation.is_expired(now));
        now
    }

    fn next_due(&self) -> Option<(UnixNanos, DueEvent)> {
        let power = self
            .power_changes
            .first()
            .map(|(at, machine, is_on)| (*at, DueEvent::Power { machine: *machine, is_on: *is_on }));
        let boots = self.machines.iter().enumerate().filter_map(|(index, machine)| match machine.os {
            Os::Booting { ready } => Some((ready, DueEvent::Boot(index))),
            _ => None,
        });
        let starts = self.machines.iter().enumerate().filter_map(|(index, machine)| {
            machine.autostart_at.map(|at| (at, DueEvent::StartInstances(index)))
        });
        let election = self.database.election.map(|at| (at, DueEvent::Elect));
        let round = self.database.leader.map(|_| (self.database.next_round, DueEvent::Heartbeats));
        let operations = self
            .operations
            .iter()
            .enumerate()
            .filter(|(_, operation)| operation.outcome.is_none())
            .map(|(index, operation)| (operation.ends_at, DueEvent::Operation(index)));
        power
            .into_iter()
            .chain(boots)
            .chain(starts)
            .chain(election)
            .chain(round)
            .chain(operations)
            .min_by_key(|(at, _)| *at)
    }

    fn apply_event(&mut self, at: UnixNanos, due: DueEvent) {
        match due {
            DueEvent::Power { machine, is_on } => {
                self.power_changes.remove(0);
                if is_on { self.power_on(at, machine) } else { self.power_off(at, machine) }
            }
            DueEvent::Boot(machine) => self.finish_boot(at, machine),
            DueEvent::Elect => self.elect(at),
            DueEvent::Heartbeats => self.finish_heartbeat_round(at),
            DueEvent::StartInstances(machine) => self.autostart_instances(at, machine),
            DueEvent::Operation(index) => self.end_operation(at, index),
        }
    }

    pub(super) fn record_event(&mut self, at: UnixNanos, kind: EventKind) {
        self.events.push(ClusterEvent { at: self.clock.instant(at), kind });
    }

    /// The name of a member.
    pub(super) fn member_name(&self, member: usize) -> String {
        self.machines.get(member).map(|machine| machine.name.clone()).unwrap_or_default()
    }

    pub(super) fn member_index(&self, name: &str) -> Option<usize> {
        self.machines.iter().position(|machine| machine.name == name && !machine.removed)
    }

    pub(super) fn is_shared(&self, pool: &str) -> bool {
        is_shared(&self.plan, pool)
    }

    fn power_on(&mut self, at: UnixNanos, index: usize) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.off_since = None;
        machine.begin_boot(at);
        let name = machine.name.clone();
        self.record_event(at, EventKind::PowerOn(name));
    }

    fn power_off(&mut self, at: UnixNanos, index: usize) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.off_since = Some(at);
        machine.os = Os::Off;
        let name = machine.name.clone();
        self.record_event(at, EventKind::PowerOff(name));
        self.stop_workloads(at, index);
    }

    /// Crashes the operating system. The power stays on.
    pub(super) fn crash(&mut self, at: UnixNanos, index: usize) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        if machine.os == Os::Off {
            return;
        }
        machine.os = Os::Crashed;
        let name = machine.name.clone();
        self.record_event(at, EventKind::Crashed(name));
        self.stop_workloads(at, index);
        self.update_quorum(at);
    }

    /// Ends the instances and operations of a machine whose operating system died.
    fn stop_workloads(&mut self, at: UnixNanos, index: usize) {
        if let Some(machine) = self.machines.get_mut(index) {
            machine.autostart_at = None;
        }
        let name = self.member_name(index);
        self.operations.retain(|operation| operation.location != index);
        let mut stopped = Vec::new();
        for instance in &mut self.instances {
            if instance.runs_on.remove(&index) {
                stopped.push(instance.name());
            }
        }
        for instance in stopped {
            self.record_event(at, EventKind::Stopped { instance, host: name.clone() });
        }
    }

    /// Reboots a crashed machine, as if its reset button was pressed.
    pub(super) fn reset(&mut self, at: UnixNanos, index: usize) {
        if let Some(machine) = self.machines.get_mut(index) {
            machine.begin_boot(at);
        }
    }

    fn finish_boot(&mut self, at: UnixNanos, index: usize) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.os = Os::Up;
        machine.is_incus_held = machine.has_gate;
        machine.daemon = if machine.has_gate { Daemon::Dead } else { Daemon::Running };
        machine.has_heartbeat = false;
        machine.boots += 1;
        machine.autostart_at = Some(at + AUTOSTART_DELAY);
        let name = machine.name.clone();
        // A host rejoins its storage when it boots, and loses all its previous leases.
        for instance in &mut self.instances {
            if instance.lease == Some(index) && !instance.runs_on.contains(&index) {
                instance.lease = None;
            }
        }
        self.record_event(at, EventKind::Booted(name));
    }

    pub(super) fn set_daemon(&mut self, at: UnixNanos, index: usize, daemon: Daemon) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        if machine.daemon == daemon || machine.is_incus_held {
            return;
        }
        machine.daemon = daemon;
        machine.has_heartbeat = false;
        if daemon == Daemon::Stopping {
            return self.update_quorum(at);
        }
        let runs = daemon == Daemon::Running;
        machine.autostart_at = runs.then_some(at + AUTOSTART_DELAY);
        let name = machine.name.clone();
        self.record_event(
            at,
            if runs { EventKind::DaemonStarted(name) } else { EventKind::DaemonDied(name) },
        );
        if !runs {
            self.operations.retain(|operation| operation.location != index);
        }
        self.update_quorum(at);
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
        self.record_event(at, if frozen { EventKind::Hung(name) } else { EventKind::Thawed(name) });
        self.update_quorum(at);
    }

    /// Disconnects a machine from the cluster's network, or connects it again.
    pub(super) fn set_cut(&mut self, at: UnixNanos, index: usize, cut: bool) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.is_unplugged = cut;
        self.update_connection(at, index);
    }

    /// Closes or opens a machine's valve. The instances behind it act again when it opens.
    pub(super) fn set_valve_closed(&mut self, at: UnixNanos, index: usize, is_closed: bool) {
        let Some(machine) = self.machines.get_mut(index).filter(|it| it.is_valve_closed != is_closed) else {
            return;
        };
        machine.is_valve_closed = is_closed;
        self.update_connection(at, index);
        for position in (0..self.instances.len()).filter(|_| !is_closed) {
            self.record_double_run(at, position);
        }
    }

    /// Records that an instance runs on several machines. A copy behind a closed valve does not count.
    pub(super) fn record_double_run(&mut self, at: UnixNanos, position: usize) {
        let Some(instance) = self.instances.get(position) else { return };
        let machines = instance.runs_on.iter().filter_map(|index| self.machines.get(*index));
        let hosts: Vec<_> = machines.filter(|it| !it.is_valve_closed).map(|it| it.name.clone()).collect();
        if hosts.len() > 1 {
            self.record_event(at, EventKind::RanTwice { instance: instance.name(), hosts });
        }
    }

    fn update_connection(&mut self, at: UnixNanos, index: usize) {
        let Some(machine) = self.machines.get_mut(index) else { return };
        let cut = machine.is_unplugged || machine.is_valve_closed;
        if machine.cut_since.is_some() == cut {
            return;
        }
        machine.cut_since = cut.then_some(at);
        let name = machine.name.clone();
        self.record_event(at, if cut { EventKind::Cut(name) } else { EventKind::Joined(name) });
        self.update_quorum(at);
    }

    /// Starts the autostart instances of the member `index`, as Incus does after a boot.
    ///
    /// The simulator calls this one second after the member's API first answers.
    fn autostart_instances(&mut self, at: UnixNanos, index: usize) {
        let has_database = self.has_database(index);
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.autostart_at = None;
        if !machine.is_serving() {
            return;
        }
        // The list of instances to start is in the database, so wait until the database is reachable.
        if !has_database {
            machine.autostart_at = Some(at + AUTOSTART_DELAY);
            return;
        }
        if machine.status.as_deref() == Some("Evacuated") {
            return;
        }
        let should_start = |instance: &Instance| {
            instance.location == index && instance.starts_at_boot() && !instance.runs_on.contains(&index)
        };
        let to_start: Vec<usize> = (0..self.instances.len())
            .filter(|position| self.instances.get(*position).is_some_and(should_start))
            .collect();
        for position in to_start {
            // An instance that fails to start stays stopped. Incus does the same after three attempts.
            let stateful = self.instances.get(position).is_some_and(|instance| instance.saved_state);
            drop(self.start_instance(at, position, index, stateful));
        }
    }

    /// Removes a member and its instances from the database.
    pub(super) fn remove_member(&mut self, index: usize) {
        if let Some(machine) = self.machines.get_mut(index) {
            machine.removed = true;
        }
        self.instances.retain(|instance| instance.location != index);
    }

    /// Stops an instance on a machine.
    pub(super) fn stop_instance(&mut self, at: UnixNanos, position: usize, host: usize) {
        let name = self.member_name(host);
        let Some(instance) = self.instances.get_mut(position) else { return };
        if !instance.runs_on.remove(&host) {
            return;
        }
        instance.was_running = false;
        if instance.lease == Some(host) {
            instance.lease = None;
        }
        let kind = EventKind::Stopped { instance: instance.name(), host: name };
        let (is_ephemeral, stopped) = (instance.plan.ephemeral, instance.name());
        self.announce("instance-stopped", &stopped);
        self.record_event(at, kind);
        if is_ephemeral {
            self.instances.remove(position);
        }
    }

    /// The simulated latency of a simple request.
    pub(super) const REQUEST_LATENCY: Duration = Duration::from_millis(2);
    /// How long it takes to start or stop an instance.
    pub(super) const START_DURATION: i64 = 300 * MILLISECOND;
    /// How long it takes to reassign an instance to another member in the database.
    pub(super) const MOVE_DURATION: i64 = 100 * MILLISECOND;
}

fn is_shared(plan: &ClusterPlan, pool: &str) -> bool {
    plan.pools.iter().any(|candidate| candidate.name == pool && candidate.is_shared())
}
