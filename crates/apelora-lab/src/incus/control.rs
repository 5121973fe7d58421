//! Injects failures into a simulated cluster, and lets tests inspect its actual state.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::incus::clock::nanos;
use crate::incus::cluster::{Cluster, ClusterError};
use crate::incus::event::{ClusterEvent, EventKind, InstanceName};
use crate::incus::instance::Instance;
use crate::incus::instance_fault::InstanceFault;
use crate::incus::machine::{ApiFault, Daemon, Os, ReportedUptime};
use crate::incus::plan::VolumeLocking;
use crate::power::Switch;

/// Fault injection. Methods that take a member name return an error if the name is unknown.
impl Cluster {
    /// Returns the power switch of a member's machine, so that a simulated BMC can be attached.
    pub fn switch(&self, member: &str) -> Result<Arc<Switch>, ClusterError> {
        self.with_machine(member, |machine| Arc::clone(&machine.switch))
    }

    /// Crashes the operating system and its instances. The power stays on.
    ///
    /// Does nothing if the machine is off.
    pub fn crash(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| state.crash(now, index))
    }

    /// Freezes the machine. It stops answering, but keeps its state and its storage leases.
    ///
    /// Does nothing if the operating system is not running.
    pub fn hang(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| state.set_frozen(now, index, true))
    }

    /// Disconnects the machine from the cluster's network.
    ///
    /// Its instances still run, and its API is still reachable from outside.
    pub fn cut(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| state.set_cut(now, index, true))
    }

    /// Like [`cut`](Self::cut), but the member's API is not reachable from outside either.
    pub fn cut_off(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| {
            state.set_cut(now, index, true);
            if let Some(machine) = state.machines.get_mut(index) {
                machine.reachable = false;
            }
        })
    }

    /// Undoes [`cut`](Self::cut) and [`cut_off`](Self::cut_off).
    pub fn reconnect(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| {
            state.set_cut(now, index, false);
            if let Some(machine) = state.machines.get_mut(index) {
                machine.reachable = true;
            }
        })
    }

    /// Closes or opens the valve of the machine's network lease. A closed one cuts it off from everybody.
    pub fn set_valve_closed(&self, member: &str, is_closed: bool) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| state.set_valve_closed(now, index, is_closed))
    }

    /// Makes the member's Incus wait for [`let_incus_start`](Self::let_incus_start) after each later boot.
    pub fn gate_incus(&self, member: &str) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.has_gate = true)
    }

    /// Starts the member's Incus, if it waits.
    pub fn let_incus_start(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| {
            if state.machines.get_mut(index).is_some_and(|it| std::mem::take(&mut it.is_incus_held)) {
                state.set_daemon(now, index, Daemon::Running);
            }
        })
    }

    /// Restarts the machine without a shutdown. Does nothing if it is off.
    pub fn reboot(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| {
            state.crash(now, index);
            if state.machines.get(index).is_some_and(|machine| machine.os == Os::Crashed) {
                state.reset(now, index);
            }
        })
    }

    /// Cuts the mains power of the machine.
    pub fn lose_power(&self, member: &str) -> Result<(), ClusterError> {
        self.switch(member)?.set_mains(Instant::now(), false);
        drop(self.shared.lock_current());
        Ok(())
    }

    /// Restores the mains power and switches the machine on.
    pub fn restore_power(&self, member: &str) -> Result<(), ClusterError> {
        let switch = self.switch(member)?;
        switch.set_mains(Instant::now(), true);
        switch.power_on(Instant::now());
        drop(self.shared.lock_current());
        Ok(())
    }

    /// Kills the member's Incus daemon. Its instances keep running, and its kernel refuses connections.
    pub fn kill_daemon(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| state.set_daemon(now, index, Daemon::Dead))
    }

    /// Makes the member's Incus daemon wait for an open operation after SIGTERM, until it is killed or healed.
    ///
    /// The daemon rejects heartbeats, but still serves GET requests. Its instances keep running.
    pub fn stop_daemon_slowly(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, now| state.set_daemon(now, index, Daemon::Stopping))
    }

    /// Restores the machine's mains power, networks, Incus daemon and API.
    ///
    /// The machine boots if it was off or crashed, and resumes if it was frozen. This does not reset
    /// simulation settings such as clock skew or an overridden member status.
    pub fn heal(&self, member: &str) -> Result<(), ClusterError> {
        self.restore_power(member)?;
        self.reconnect(member)?;
        self.with_state(member, |state, index, now| {
            state.set_frozen(now, index, false);
            let Some(machine) = state.machines.get_mut(index) else { return };
            machine.fault = None;
            match machine.os {
                Os::Crashed => state.reset(now, index),
                Os::Up => state.set_daemon(now, index, Daemon::Running),
                Os::Off | Os::Booting { .. } | Os::Frozen => {}
            }
        })
    }

    /// Sets or clears a fault of a member's API.
    pub fn set_api_fault(&self, member: &str, fault: Option<ApiFault>) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.fault = fault)
    }

    /// Overrides the status that the cluster reports for a member. `None` removes the override.
    ///
    /// `status` can be any text, such as `Evacuated` or `Blocked`. A `Blocked` member that misses its
    /// heartbeats is reported as Offline. Any other override is always reported.
    pub fn set_status(&self, member: &str, status: Option<&str>) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.status = status.map(str::to_owned))
    }

    /// Gives a member a newer version of Incus, so that the cluster lists the others as `Blocked`.
    pub fn update_incus(&self, member: &str) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.version += 1)
    }

    /// Offsets a member's wall clock from the true time: forward if `ahead` is set, else backward.
    pub fn set_skew(&self, member: &str, ahead: bool, offset: Duration) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.skew = if ahead { nanos(offset) } else { -nanos(offset) })
    }

    /// Removes a member and its data from the Incus database, like `incus cluster remove --force`.
    pub fn remove(&self, member: &str) -> Result<(), ClusterError> {
        self.with_state(member, |state, index, _| state.remove_member(index))
    }

    /// Makes a healthy member stop or resume reporting the state of its instances.
    ///
    /// This imitates real Incus: when one instance hangs, Incus lists all instances of that member with an
    /// unknown state.
    pub fn hide_instance_states(&self, member: &str, hides_instance_state: bool) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.hides_instance_state = hides_instance_state)
    }

    /// Sets how long a member needs to list its instances with `recursion=2`.
    ///
    /// Incus waits 30 s for a member. It then lists all instances of that member without a configuration.
    pub fn set_full_list_time(&self, member: &str, time: Duration) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.full_list_time = nanos(time))
    }

    /// Sets or clears a fault of an instance.
    pub fn set_instance_fault(
        &self,
        project: &str,
        instance: &str,
        fault: Option<InstanceFault>,
    ) -> Result<(), ClusterError> {
        self.with_instance(project, instance, |found| found.fault = fault)
    }

    /// Makes starts on a member fail with `error`: those of one instance, or all if `instance` is `None`.
    pub fn fail_starts(
        &self,
        member: &str,
        instance: Option<InstanceName>,
        error: &str,
    ) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| drop(machine.start_errors.insert(instance, error.to_owned())))
    }

    /// Ends all failures that [`fail_starts`](Self::fail_starts) set for a member.
    pub fn allow_starts(&self, member: &str) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.start_errors.clear())
    }

    /// Sets which uptime a member reports. The choice outlasts boots.
    pub fn set_reported_uptime(&self, member: &str, uptime: ReportedUptime) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.reported_uptime = uptime)
    }

    /// Sets whether healthy members briefly appear Offline after Incus elects a new database leader.
    pub fn set_false_offline(&self, enabled: bool) {
        self.shared.lock_current().0.database.false_offline = enabled;
    }

    /// Sets or clears `cluster.healing_threshold`, in seconds.
    pub fn set_healing_threshold(&self, seconds: Option<u64>) {
        self.shared.lock_current().0.plan.healing_threshold = seconds;
    }

    /// Sets how the shared storage locks its volumes.
    pub fn set_volume_locking(&self, lease: VolumeLocking) {
        self.shared.lock_current().0.plan.volume_locking = lease;
    }

    /// Sets how long a requested start of an instance takes.
    pub fn set_start_time(&self, time: Duration) {
        self.shared.lock_current().0.start_time = nanos(time);
    }

    /// Sets how long the move of a stopped instance takes.
    pub fn set_move_time(&self, time: Duration) {
        self.shared.lock_current().0.move_time = nanos(time);
    }

    /// Sets how long a machine takes to boot.
    pub fn set_boot_time(&self, member: &str, time: Duration) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| machine.boot_time = nanos(time))
    }

    /// Sets the hardware UUID that a member reports. The value is not validated and may be empty.
    pub fn set_hardware_uuid(&self, member: &str, uuid: &str) -> Result<(), ClusterError> {
        self.with_machine(member, |machine| uuid.clone_into(&mut machine.uuid))
    }
}

/// Accessors for the actual state of the simulation, which can differ from what the API reports.
/// Those that return a `Result` fail if the member is unknown.
impl Cluster {
    /// Whether a machine has power.
    pub fn has_power(&self, member: &str) -> Result<bool, ClusterError> {
        Ok(self.switch(member)?.is_on(Instant::now()))
    }

    /// Whether a machine's operating system runs. Returns `false` if the machine is off, booting, crashed or
    /// frozen.
    pub fn is_alive(&self, member: &str) -> Result<bool, ClusterError> {
        self.with_machine(member, |machine| machine.os == Os::Up)
    }

    /// Whether a machine is connected to the cluster's network.
    pub fn is_connected(&self, member: &str) -> Result<bool, ClusterError> {
        self.with_machine(member, |machine| machine.cut_since.is_none())
    }

    /// Whether a machine's network works, whatever its valve does.
    pub fn is_plugged_in(&self, member: &str) -> Result<bool, ClusterError> {
        self.with_machine(member, |machine| !machine.is_unplugged)
    }

    /// The number of boots of a machine, including the first one.
    pub fn boots(&self, member: &str) -> Result<u32, ClusterError> {
        self.with_machine(member, |machine| machine.boots)
    }

    /// The number of requests that a member has received.
    pub fn requests(&self, member: &str) -> Result<u64, ClusterError> {
        self.with_machine(member, |machine| machine.requests)
    }

    /// The name of the Incus database leader, if any.
    #[must_use]
    pub fn leader(&self) -> Option<String> {
        let (state, _) = self.shared.lock_current();
        state.database.leader.map(|leader| state.member_name(leader))
    }

    /// Returns the machines on which an instance is actually running. The list is empty for an unknown
    /// instance.
    #[must_use]
    pub fn running_on(&self, project: &str, instance: &str) -> Vec<String> {
        let (state, _) = self.shared.lock_current();
        let found = state.instance(&InstanceName::new(project, instance));
        let hosts = found.map(|instance| instance.runs_on.clone()).unwrap_or_default();
        hosts.iter().map(|machine| state.member_name(*machine)).collect()
    }

    /// Returns the member that hosts an instance according to the cluster database.
    #[must_use]
    pub fn location(&self, project: &str, instance: &str) -> Option<String> {
        let (state, _) = self.shared.lock_current();
        let found = state.instance(&InstanceName::new(project, instance));
        found.map(|instance| state.member_name(instance.location))
    }

    /// Returns the times at which an instance started, oldest first.
    ///
    /// An instance that has run since the simulation began has none.
    #[must_use]
    pub fn start_times(&self, project: &str, instance: &str) -> Vec<Instant> {
        let name = InstanceName::new(project, instance);
        let (state, _) = self.shared.lock_current();
        let is_start =
            |kind: &EventKind| matches!(kind, EventKind::Started { instance, .. } if *instance == name);
        state.events.iter().filter(|event| is_start(&event.kind)).map(|event| event.at).collect()
    }

    /// All instances.
    #[must_use]
    pub fn instances(&self) -> Vec<InstanceName> {
        self.shared.lock_current().0.instances.iter().map(Instance::name).collect()
    }

    /// All events so far.
    #[must_use]
    pub fn events(&self) -> Vec<ClusterEvent> {
        self.shared.lock_current().0.events.clone()
    }

    /// Returns the events in which an instance ran on two machines at once. Any such event is a safety
    /// violation.
    #[must_use]
    pub fn ran_twice(&self) -> Vec<ClusterEvent> {
        let mut all = self.events();
        all.retain(|event| matches!(event.kind, EventKind::RanTwice { .. }));
        all
    }
}
