//! Plays the commands `network-lease enable` and `disable`. Their real decisions change the roster in two phases.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::stored_rows::RecordStatus;
use apelora_lease::change::{self, Facts, Step, Wanted};
use apelora_lease::roster::{DEFAULT_PORT, Key, Member};
use apelora_lease::{Orders, Phase, Roster, Seat};

use super::NetworkLease;
use crate::night::site::{REPLACEMENT, Site, address};
use crate::night::workers::Night;

/// A command that runs.
#[derive(Clone, Debug)]
pub(super) struct Change {
    /// The servers of the wanted roster, which is off without any.
    servers: Vec<usize>,
    /// Whether it wants a new roster even if the servers stay the same, as with a new port.
    is_other: bool,
    /// When the command found the present phase, or entered it.
    since: u64,
    has_asked: bool,
}

impl Change {
    pub(super) const fn new(servers: Vec<usize>, is_other: bool, now: u64) -> Self {
        Self { servers, is_other, since: now, has_asked: false }
    }
}

/// Returns a roster of `servers` that is on trial. A member's address tells its machine.
pub(super) fn roster(site: &Site, generation: u64, servers: &[usize]) -> Roster {
    let member = |n: &usize| Member {
        name: site.servers[*n].name.to_string(),
        addresses: vec![address(site.machine_id(*n))],
    };
    Roster {
        generation,
        phase: if servers.is_empty() { Phase::Off } else { Phase::Trial },
        port: DEFAULT_PORT,
        key: Key([generation as u8; 32]),
        members: servers.iter().map(member).collect(),
        open_ports: Vec::new(),
    }
}

/// The server whose name the seat has.
pub(super) fn server_at(roster: &Roster, seat: Seat) -> usize {
    machine_at(roster, seat) % REPLACEMENT
}

/// The id of the machine that holds the seat.
pub(super) fn machine_at(roster: &Roster, seat: Seat) -> usize {
    let IpAddr::V4(address) = roster.members[usize::from(seat)].addresses[0] else {
        unreachable!("the site has IPv4")
    };
    address.octets()[3].into()
}

/// The seat of the machine `id`.
pub(super) fn seat_of(roster: &Roster, id: usize) -> Option<Seat> {
    roster.seats().map(|(seat, _)| seat).find(|seat| machine_at(roster, *seat) == id)
}

/// Whether a proof is being made or used, or that cannot be read.
pub(super) fn is_in_recovery(night: &Night) -> bool {
    !night.db_is_up()
        || night.store.records.iter().any(|record| RecordStatus::is_open(record.status))
        || night.tables.restarts.values().any(|(row, ..)| !row.step.is_final())
}

impl NetworkLease {
    fn enter(&mut self, night: &mut Night, roster: Roster) {
        night.log(|| {
            format!("roster {}: {:?}, {} members", roster.generation, roster.phase, roster.members.len())
        });
        self.shared = Arc::new(roster);
    }

    fn enter_phase(&mut self, night: &mut Night, phase: Phase) {
        self.enter(night, Roster { phase, ..Roster::clone(&self.shared) });
    }

    fn replace_roster(&mut self, night: &mut Night, servers: &[usize]) {
        self.enter(night, roster(&night.site, self.shared.generation + 1, servers));
        let what = if servers.is_empty() { "the lease was switched off" } else { "the roster was replaced" };
        night.invariants.count(what);
    }

    /// Begins the change to a roster of `servers`, unless another command runs.
    pub(super) fn begin_change(&mut self, night: &Night, servers: Vec<usize>, is_other: bool) {
        self.change.get_or_insert(Change::new(servers, is_other, night.now));
    }

    /// The members of the shared roster that were replaced by another machine.
    fn former_members(&self, site: &Site) -> BTreeSet<String> {
        let roster = &self.shared;
        let is_former = |seat: Seat| machine_at(roster, seat) != site.machine_id(server_at(roster, seat));
        roster.seats().filter(|(seat, _)| is_former(*seat)).map(|(_, member)| member.name.clone()).collect()
    }

    fn look(&mut self, night: &mut Night, change: &Change) -> Facts {
        let shared = Arc::clone(&self.shared);
        let round = (shared.phase != Phase::Off).then(|| self.ask(night, None, &shared, &Orders::default()));
        let has_installed = |n: &usize| {
            Arc::ptr_eq(&self.machines[*n].file, &shared)
                && !self.machines[*n].is_removed
                && night.site.servers[*n].answers(night.now)
        };
        let installed = (0..self.machines.len()).filter(has_installed);
        let off = night.store.read(night.db_now()).members.into_iter().filter(|(_, row)| row.is_proven_off());
        Facts {
            present: round.map(|round| (Roster::clone(&shared), round)),
            gone: self.former_members(&night.site),
            installed: installed.map(|n| night.site.servers[n].name.to_string()).collect(),
            off: off.map(|(name, _)| name.to_string()).collect(),
            recovery: is_in_recovery(night).then(String::new),
            has_asked: change.has_asked,
            waited: Duration::from_millis(night.now - change.since),
        }
    }

    pub(super) fn carry_change_on(&mut self, night: &mut Night) {
        let Some(mut change) = self.change.take() else { return };
        let wanted = match self.shared.phase {
            _ if change.servers.is_empty() => Wanted::Off,
            Phase::Trial => Wanted::Same,
            _ if !change.is_other
                && self.shared.members.len() == change.servers.len()
                && self.former_members(&night.site).is_empty() =>
            {
                Wanted::Same
            }
            Phase::On | Phase::Releasing | Phase::Off => Wanted::Other,
        };
        match change::next(wanted, &self.look(night, &change)) {
            Step::Done => return,
            Step::Wait => {}
            Step::Enter(Phase::Releasing) => {
                self.enter_phase(night, Phase::Releasing);
                (change.since, change.has_asked) = (night.now, true);
            }
            Step::Enter(phase) => return self.enter_phase(night, phase),
            Step::Replace => {
                self.replace_roster(night, &change.servers);
                change.since = night.now;
            }
            Step::Refuse(_) => return self.give_up(night),
        }
        self.change = Some(change);
    }

    fn give_up(&mut self, night: &mut Night) {
        match self.shared.phase {
            Phase::On | Phase::Off => night.invariants.count("a change of the roster was refused"),
            Phase::Releasing => {
                night.invariants.count("a change of the roster was taken back");
                self.enter_phase(night, Phase::On);
            }
            Phase::Trial => self.replace_roster(night, &[]),
        }
    }
}
