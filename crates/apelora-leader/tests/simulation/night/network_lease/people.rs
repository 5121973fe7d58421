//! What people do to a member of the network lease: reinstall it, lose its state, and open its valve.

use std::collections::BTreeSet;
use std::ops::Range;

use apelora_lease::message::Record;
use apelora_lease::{Orders, Valve};

use super::NetworkLease;
use super::roster_change::{is_in_recovery, seat_of, server_at};
use crate::night::script::{Fault, ScriptEvent};
use crate::night::workers::{Action, Night};

/// How long a server is away while it gets a new system, in milliseconds.
const INSTALLATION: u64 = 60_000;

/// How long a person takes from one server to the next.
const STEP: Range<u64> = 2_000..10_000;

/// A person who follows the warning of `open-valve` to the letter.
#[derive(Debug, Default)]
pub(super) struct Opening {
    /// The servers at which the person has run `show`.
    looked_at: BTreeSet<usize>,
    /// How many agents have answered there.
    answers: usize,
    /// Whether that first step is done.
    has_looked: bool,
    /// The servers to reboot instead of opening them, each with the start of its boot.
    noted: BTreeSet<(usize, u64)>,
    /// The servers that the person has opened or rebooted, in the same way.
    visited: BTreeSet<(usize, u64)>,
    next_at: u64,
}

impl Night {
    /// Whether server `n` can leave the cluster, which deletes the instances that are still on it.
    pub(crate) fn may_reinstall(&self, n: usize) -> bool {
        let mut own = self.guests.all.iter().filter(|guest| guest.location == n);
        !is_in_recovery(self) && !own.any(|guest| guest.is_wanted && guest.settings.shared_storage)
    }

    /// Whether a person can see that an instance has left server `n`: it runs on its new server, or the cluster says so.
    fn shows_moved_instance(&self, n: usize) -> bool {
        let mut moved =
            self.guests.all.iter().filter(|guest| guest.runs_on.contains(&n) && guest.location != n);
        moved.any(|guest| guest.runs_on.len() > 1 || self.site.is_readable(self.now))
    }
}

impl NetworkLease {
    /// Runs `open-valve` on server `n`. Returns whether the command has opened it.
    pub(super) fn open_valve(&mut self, night: &mut Night, n: usize) -> bool {
        let on_at = night.site.servers[n].on_at;
        if !Self::has_kernel(night, n) || self.machines[n].on_at != on_at || self.knows_of_bar(night, n) {
            return false;
        }
        let machine = &mut self.machines[n];
        let (host, opening) = (&mut machine.host, night.now as u32);
        machine.opening = Some(opening);
        machine.agent.iter_mut().for_each(|agent| agent.on_opening(opening, host));
        if host.valve.is_some() || !host.may_incus_run || host.disk.as_ref().is_some_and(|it| it.is_armed) {
            (host.valve, host.may_incus_run, host.is_opened_by_hand) = (None, true, true);
            machine.agent.iter_mut().for_each(apelora_lease::Agent::on_opened_by_hand);
        }
        self.settle(night, n, &mut Vec::new());
        true
    }

    /// Whether the state of server `n`, or a peer that it reaches, says that its boot is barred.
    fn knows_of_bar(&mut self, night: &mut Night, n: usize) -> bool {
        let kernel = self.machines[n].on_at.to_string();
        let stored = self.machines[n].host.disk.clone().filter(|it| it.kernel == kernel && it.is_armed);
        let Some((seat, stored)) =
            stored.and_then(|it| Some((seat_of(&it.roster, self.machines[n].host.id)?, it)))
        else {
            return false;
        };
        let is_connected = self.has_link(night, n) && night.now >= self.machines[n].deaf_until;
        let round = is_connected.then(|| self.ask(night, None, &stored.roster, &Orders::default()));
        let mut reports =
            round.iter().flat_map(apelora_lease::Round::members).filter_map(|(_, report)| report);
        let has_valve = self.machines[n].host.valve.is_some();
        let shows_bar = |record: Record| {
            if stored.is_enrolled { record.bar >= stored.boot } else { has_valve && record.is_barred() }
        };
        stored.is_barred || reports.any(|report| shows_bar(report.peers[usize::from(seat)]))
    }

    /// Notes the peers that server `n` has barred, as `show` and `open-valve` name them there.
    fn note_bars(&self, n: usize, opening: &mut Opening) {
        let Some(stored) = &self.machines[n].host.disk else { return };
        let barred = stored.barred_peers().map(|(seat, _)| server_at(&stored.roster, seat));
        opening.noted.extend(barred.map(|peer| (peer, self.machines[peer].on_at)));
    }

    /// Takes the person's next step. The warning says:
    ///
    /// 1. Note the members that `show` calls barred on any member, or all if most are off or have no agent.
    /// 2. Open every member that has power, one right after the other. Begin with those that still send.
    /// 3. Reboot a member instead if it was noted or named, if the command refuses, or if an instance of it has moved.
    /// 4. Open each member that boots, until none is shown as opened by hand.
    pub(super) fn carry_opening_on(&mut self, night: &mut Night) {
        let now = night.now;
        let Some(mut opening) = self.opening.take_if(|opening| now >= opening.next_at) else { return };
        let is_up = |n: &usize| {
            Self::has_kernel(night, *n) && self.machines[*n].on_at == night.site.servers[*n].on_at
        };
        if !opening.has_looked {
            let mut all = 0..self.machines.len();
            match all.find(|n| is_up(n) && opening.looked_at.insert(*n)) {
                Some(n) if self.machines[n].agent.is_some() => {
                    self.note_bars(n, &mut opening);
                    opening.answers += 1;
                }
                Some(_) => {}
                None if 2 * opening.answers < self.machines.len() => {
                    opening.noted.extend(self.machines.iter().map(|machine| machine.on_at).enumerate());
                    opening.has_looked = true;
                }
                None => opening.has_looked = true,
            }
            opening.next_at = now + self.rng.range(STEP);
            self.opening = Some(opening);
            return;
        }
        let unvisited = (0..self.machines.len())
            .filter(is_up)
            .filter(|n| !opening.visited.contains(&(*n, self.machines[*n].on_at)));
        let is_silent =
            |n: &usize| night.site.servers[*n].is_shut(now) || night.site.servers[*n].is_incus_held;
        let is_opened = |n: usize| {
            let machine = &self.machines[n];
            let is_released =
                |agent: &apelora_lease::Agent| agent.valve(machine.host.time(now)) == Valve::Released;
            night.site.servers[n].powered
                && machine.host.is_opened_by_hand
                && !machine.agent.as_ref().is_some_and(is_released)
        };
        match unvisited.min_by_key(is_silent) {
            Some(n) => {
                opening.visited.insert((n, self.machines[n].on_at));
                opening.next_at = now + self.rng.range(STEP);
                let was_silent = is_silent(&n);
                let is_noted = opening.noted.contains(&(n, self.machines[n].on_at));
                if is_noted || night.shows_moved_instance(n) || !self.open_valve(night, n) {
                    night.schedule(now, Action::Script(ScriptEvent::Boot(n)));
                } else {
                    self.note_bars(n, &mut opening);
                    if was_silent {
                        night.invariants.count("a person opened a closed valve as advised");
                    }
                }
            }
            None if (0..self.machines.len()).any(is_opened) => {}
            None => return,
        }
        self.opening = Some(opening);
    }

    /// Gives server `n` a new system disk. Incus joins after the boot, and Apelora `joins_after` later.
    pub(super) fn reinstall(
        &mut self,
        night: &mut Night,
        n: usize,
        joins_after: u64,
    ) -> Vec<(u64, ScriptEvent)> {
        if !night.may_reinstall(n) {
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
