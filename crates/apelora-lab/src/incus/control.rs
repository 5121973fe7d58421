//! Simulates failures of a cluster, and reads its real state.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::incus::clock::nanos;
use crate::incus::cluster::{Cluster, ClusterError};
use crate::incus::event::{Event, InstanceName, What};
use crate::incus::instance::Instance;
use crate::incus::machine::{ApiFault, Os};
use crate::incus::plan::Lease;
use crate::power::Switch;

/// Fault injection. Each function returns an error if no member has the name.
impl Cluster {
    /// The power of a member's machine, for the BMC that switches it.
    ///
    /// # Errors
    /// No member has this name.
    pub fn switch(&self, member: &str) -> Result<Arc<Switch>, ClusterError> {
        self.machine(member, |machine| Arc::clone(&machine.switch))
    }

    /// Crashes the operating system and its instances. The power stays on.
    ///
    /// A machine that is off stays unchanged.
    ///
    /// # Errors
    /// No member has this name.
    pub fn crash(&self, member: &str) -> Result<(), ClusterError> {
        self.change(member, |world, index, now| world.crash(now, index))
    }

    /// Freezes the machine. It does not answer, loses nothing and keeps its leases.
    ///
    /// A machine whose operating system does not run stays unchanged.
    ///
    /// # Errors
    /// No member has this name.
    pub fn hang(&self, member: &str) -> Result<(), ClusterError> {
        self.change(member, |world, index, now| world.set_frozen(now, index, true))
    }

    /// Disconnects the machine from the cluster's network.
    ///
    /// Its instances still run, and its API is still reachable from outside.
    ///
    /// # Errors
    /// No member has this name.
    pub fn cut(&self, member: &str) -> Result<(), ClusterError> {
        self.change(member, |world, index, now| world.set_cut(now, index, true))
    }

    /// Like [`cut`](Self::cut), but its API is not reachable from outside either.
    ///
    /// # Errors
    /// No member has this name.
    pub fn cut_off(&self, member: &str) -> Result<(), ClusterError> {
        self.change(member, |world, index, now| {
            world.set_cut(now, index, true);
            if let Some(machine) = world.machines.get_mut(index) {
                machine.reachable = false;
            }
        })
    }

    /// Cuts the mains power of the machine.
    ///
    /// # Errors
    /// No member has this name.
    pub fn lose_power(&self, member: &str) -> Result<(), ClusterError> {
        self.switch(member)?.set_mains(Instant::now(), false);
        drop(self.shared.now());
        Ok(())
    }

    /// Restores the mains power and switches the machine on.
    ///
    /// # Errors
    /// No member has this name.
    pub fn restore_power(&self, member: &str) -> Result<(), ClusterError> {
        let switch = self.switch(member)?;
        switch.set_mains(Instant::now(), true);
        switch.on(Instant::now());
        drop(self.shared.now());
        Ok(())
    }

    /// Kills the member's daemon. Its instances still run.
    ///
    /// # Errors
    /// No member has this name.
    pub fn kill_daemon(&self, member: &str) -> Result<(), ClusterError> {
        self.change(member, |world, index, now| world.set_daemon(now, index, false))
    }

    /// Repairs the machine: mains power, networks, daemon and API.
    ///
    /// It boots if it was off or crashed, and continues if it was frozen. Status overrides, clock skew and
    /// other cluster settings are kept.
    ///
    /// # Errors
    /// No member has this name.
    pub fn heal(&self, member: &str) -> Result<(), ClusterError> {
        self.restore_power(member)?;
        self.change(member, |world, index, now| {
            world.set_cut(now, index, false);
            world.set_frozen(now, index, false);
            let Some(machine) = world.machines.get_mut(index) else { return };
            machine.reachable = true;
            machine.fault = None;
            match machine.os {
                Os::Crashed => world.reset(now, index),
                Os::Up => world.set_daemon(now, index, true),
                Os::Off | Os::Booting { .. } | Os::Frozen => {}
            }
        })
    }

    /// Sets or clears a fault of a member's API.
    ///
    /// # Errors
    /// No member has this name.
    pub fn set_api_fault(&self, member: &str, fault: Option<ApiFault>) -> Result<(), ClusterError> {
        self.machine(member, |machine| machine.fault = fault)
    }

    /// Sets or clears a status that does not come from heartbeats.
    ///
    /// It can be `Evacuated`, `Blocked`, or a status of a newer version. `Blocked` is hidden while the member
    /// is Offline; the others are always shown.
    ///
    /// # Errors
    /// No member has this name.
    pub fn set_status(&self, member: &str, status: Option<&str>) -> Result<(), ClusterError> {
        let status = status.map(str::to_owned);
        self.change(member, |world, index, _| world.set_status(index, status))
    }

    /// Sets how far a member's wall clock is ahead or behind.
    ///
    /// # Errors
    /// No member has this name.
    pub fn set_skew(&self, member: &str, ahead: bool, by: Duration) -> Result<(), ClusterError> {
        self.change(member, |world, index, _| world.set_skew(index, ahead, by))
    }

    /// Makes all requests for a path, such as `storage-pools`, fail with a server error. `None` clears the
    /// fault.
    pub fn set_failing_path(&self, path: Option<&str>) {
        self.shared.now().0.failing = path.map(str::to_owned);
    }

    /// Removes a member like `incus cluster remove --force`. Its data in the database are deleted.
    ///
    /// # Errors
    /// No member has this name.
    pub fn remove(&self, member: &str) -> Result<(), ClusterError> {
        self.change(member, |world, index, _| world.remove_member(index))
    }

    /// Sets whether a healthy member reports nothing about its instances.
    ///
    /// If one instance hangs, Incus shows all instances of that member as unknown in the list with states.
    ///
    /// # Errors
    /// No member has this name.
    pub fn set_mute(&self, member: &str, mute: bool) -> Result<(), ClusterError> {
        self.machine(member, |machine| machine.mute = mute)
    }

    /// Sets whether the first answers after an election show healthy members as Offline.
    pub fn set_false_pictures(&self, on: bool) {
        self.shared.now().0.database.false_pictures = on;
    }

    /// Sets or clears `cluster.healing_threshold`, in seconds.
    pub fn set_healing_threshold(&self, seconds: Option<u64>) {
        self.shared.now().0.plan.healing_threshold = seconds;
    }

    /// Sets how the shared storage protects its volumes.
    pub fn set_lease(&self, lease: Lease) {
        self.shared.now().0.plan.lease = lease;
    }

    /// Sets the boot time of a machine.
    ///
    /// # Errors
    /// No member has this name.
    pub fn set_boot_time_of(&self, member: &str, time: Duration) -> Result<(), ClusterError> {
        self.machine(member, |machine| machine.boot_time = nanos(time))
    }

    /// Sets the hardware UUID that a member reports. Any text is allowed, also an empty one.
    ///
    /// # Errors
    /// No member has this name.
    pub fn set_hardware_uuid(&self, member: &str, uuid: &str) -> Result<(), ClusterError> {
        self.machine(member, |machine| uuid.clone_into(&mut machine.uuid))
    }
}

/// The real state, whatever the API says.
impl Cluster {
    /// Whether a machine has power.
    ///
    /// # Errors
    /// No member has this name.
    pub fn has_power(&self, member: &str) -> Result<bool, ClusterError> {
        Ok(self.switch(member)?.is_on(Instant::now()))
    }

    /// Whether a machine's operating system runs. False if it is off, booting, crashed or frozen.
    ///
    /// # Errors
    /// No member has this name.
    pub fn is_alive(&self, member: &str) -> Result<bool, ClusterError> {
        self.machine(member, |machine| machine.os == Os::Up)
    }

    /// Whether a machine is connected to the cluster's network.
    ///
    /// # Errors
    /// No member has this name.
    pub fn is_connected(&self, member: &str) -> Result<bool, ClusterError> {
        self.machine(member, |machine| machine.cut_since.is_none())
    }

    /// The number of boots of a machine, including the first one.
    ///
    /// # Errors
    /// No member has this name.
    pub fn boots(&self, member: &str) -> Result<u32, ClusterError> {
        self.machine(member, |machine| machine.boots)
    }

    /// The number of requests that a member has received.
    ///
    /// # Errors
    /// No member has this name.
    pub fn requests(&self, member: &str) -> Result<u64, ClusterError> {
        self.machine(member, |machine| machine.requests)
    }

    /// The member that leads the database, if any.
    #[must_use]
    pub fn leader(&self) -> Option<String> {
        let (world, _) = self.shared.now();
        world.database.leader.map(|leader| world.name(leader))
    }

    /// The machines on which an instance really runs. Empty if it does not exist.
    #[must_use]
    pub fn running(&self, project: &str, instance: &str) -> Vec<String> {
        let (world, _) = self.shared.now();
        let name = InstanceName { project: project.to_owned(), name: instance.to_owned() };
        let found = world.find(&name).and_then(|number| world.instances.get(number));
        let on = found.map(|instance| instance.runs_on.clone()).unwrap_or_default();
        on.iter().map(|machine| world.name(*machine)).collect()
    }

    /// The member of an instance according to the database.
    #[must_use]
    pub fn location(&self, project: &str, instance: &str) -> Option<String> {
        let (world, _) = self.shared.now();
        let name = InstanceName { project: project.to_owned(), name: instance.to_owned() };
        let found = world.find(&name).and_then(|number| world.instances.get(number));
        found.map(|instance| world.name(instance.location))
    }

    /// All instances.
    #[must_use]
    pub fn instances(&self) -> Vec<InstanceName> {
        self.shared.now().0.instances.iter().map(Instance::name).collect()
    }

    /// All events so far.
    #[must_use]
    pub fn happenings(&self) -> Vec<Event> {
        self.shared.now().0.happenings.clone()
    }

    /// The events in which an instance started on a second machine. This must never happen.
    #[must_use]
    pub fn ran_twice(&self) -> Vec<Event> {
        let mut all = self.happenings();
        all.retain(|happening| matches!(happening.what, What::RanTwice { .. }));
        all
    }
}
