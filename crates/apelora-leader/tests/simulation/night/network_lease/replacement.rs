//! Operators replace a server under its old name, and roll back system disks.

use std::sync::Arc;

use super::NetworkLease;
use super::host::{Datagram, Machine};
use super::roster_change::server_at;
use crate::night::script::{Fault, ScriptEvent};
use crate::night::stories;
use crate::night::workers::Night;

/// What becomes of a machine that is replaced.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Former {
    PoweredOff,
    /// It stays on, and `apelora host remove` deletes its roster's file.
    Removed,
    /// It stays on, and never learns of its removal.
    Unaware,
}

impl NetworkLease {
    /// Evacuates server `n`, and gives its name to a new machine at another address.
    pub(super) fn replace(&mut self, night: &mut Night, n: usize, former: Former) -> Vec<(u64, ScriptEvent)> {
        if !self.listens(night, n) || night.site.replaced.contains(&n) {
            return Vec::new();
        }
        stories::evacuate(night, n);
        let mut old = self.machines[n].clone();
        let events = self.reinstall(night, n, 0);
        if events.is_empty() {
            return events;
        }
        night.site.replaced.insert(n);
        let new = &mut self.machines[n];
        (new.host.id, new.snapshot, new.is_removed) = (night.site.machine_id(n), None, false);
        old.is_removed |= matches!(former, Former::Removed);
        if !matches!(former, Former::PoweredOff) {
            self.former.insert(old.host.id, old);
        }
        night.invariants.count("a server was replaced under its name");
        events
    }

    pub(super) fn tick_former(&mut self, night: &mut Night, due: &mut Vec<Datagram>) {
        for machine in self.former.values_mut() {
            machine.tick(night.now);
            due.append(&mut machine.host.sent);
        }
        // The operator unplugs a former machine that has rebooted.
        for (id, Machine { host, .. }) in self.former.extract_if(.., |_, machine| machine.host.must_reboot) {
            night.check_barred(id, host.disk.as_ref().expect("an agent has a state"));
        }
    }

    pub(super) fn deliver_to_former(&mut self, night: &Night, datagram: &Datagram, due: &mut Vec<Datagram>) {
        if let Some(machine) = self.former.get_mut(&datagram.to) {
            machine.receive(night.now, datagram);
            due.append(&mut machine.host.sent);
        }
    }

    pub(super) fn take_snapshot(&mut self, n: usize) {
        let machine = &mut self.machines[n];
        machine.snapshot = Some((machine.host.disk.clone(), Arc::clone(&machine.file)));
    }

    /// Reboots server `n` into its snapshot, unless that is the documented limit: it holds the bar of a running boot.
    pub(super) fn roll_back(&mut self, night: &mut Night, n: usize) -> Vec<(u64, ScriptEvent)> {
        let holds_bar = self.machines[n].host.disk.as_ref().is_some_and(|stored| {
            stored.barred_peers().any(|(seat, _)| night.site.servers[server_at(&stored.roster, seat)].powered)
        });
        let machine = &mut self.machines[n];
        let Some(snapshot) = machine.snapshot.take_if(|_| !holds_bar) else { return Vec::new() };
        (machine.host.disk, machine.file) = snapshot;
        machine.agent = None;
        night.invariants.count("a system disk was rolled back");
        vec![(night.now, ScriptEvent::Fault(Fault::Reboot(1_000), n))]
    }
}
