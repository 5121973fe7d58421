//! What people do to a member of the network lease: reinstall it, lose its state, and open its valve.

use super::NetworkLease;
use super::roster_change::is_in_recovery;
use crate::night::script::{Fault, ScriptEvent};
use crate::night::workers::Night;

/// How long a server is away while it gets a new system, in milliseconds.
const INSTALLATION: u64 = 60_000;

impl NetworkLease {
    /// Gives server `n` a new system disk. Incus joins after the boot, and Apelora `joins_after` later.
    ///
    /// The person waits for the recovery, because a member has to leave the cluster first, which deletes its instances.
    pub(super) fn reinstall(
        &mut self,
        night: &mut Night,
        n: usize,
        joins_after: u64,
    ) -> Vec<(u64, ScriptEvent)> {
        let mut own = night.guests.all.iter().filter(|guest| guest.location == n);
        if is_in_recovery(night) || own.any(|guest| guest.is_wanted && guest.settings.shared_storage) {
            return Vec::new();
        }
        let (now, machine) = (night.now, &mut self.machines[n]);
        machine.bare_until = now + INSTALLATION + night.site.servers[n].boot_duration + joins_after;
        (machine.agent, machine.host.disk) = (None, None);
        night.invariants.count("a server was reinstalled");
        vec![(now, ScriptEvent::Fault(Fault::Reboot(INSTALLATION), n))]
    }

    /// Deletes the state of server `n`, and restarts its agent.
    pub(super) fn lose_state(&mut self, n: usize) {
        let machine = &mut self.machines[n];
        (machine.agent, machine.host.disk) = (None, None);
    }
}
