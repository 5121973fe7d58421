//! Plays the commands `network-lease enable` and `disable`, which change the roster in two phases.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use apelora_fencing::stored_rows::{MemberRow, RecordStatus};
use apelora_lease::roster::{DEFAULT_PORT, Key, Member};
use apelora_lease::{Orders, Phase, Report, Roster, Round, Seat};

use super::NetworkLease;
use crate::night::site::Site;
use crate::night::workers::Night;

/// How long the command waits for the members to release, in milliseconds.
const PATIENCE: u64 = 60_000;

/// A change that is under way.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// The members release. The next roster has these servers, and is off without any.
    Releasing { since: u64, next: Vec<usize> },
    /// The agents take the new key.
    Trial,
}

/// Returns a roster of `servers` that is on trial. A member's address tells its server.
pub(super) fn roster(site: &Site, generation: u64, servers: &[usize]) -> Roster {
    let member = |n: &usize| Member {
        name: site.servers[*n].name.to_string(),
        addresses: vec![Ipv4Addr::new(10, 0, 2, *n as u8).into()],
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

pub(super) fn server_at(roster: &Roster, seat: Seat) -> usize {
    let IpAddr::V4(address) = roster.members[usize::from(seat)].addresses[0] else {
        unreachable!("the site has IPv4")
    };
    address.octets()[3].into()
}

pub(super) fn seat_of(roster: &Roster, server: usize) -> Option<Seat> {
    roster.seats().map(|(seat, _)| seat).find(|seat| server_at(roster, *seat) == server)
}

/// Whether a proof is being made or used, or that cannot be read.
fn is_in_recovery(night: &Night) -> bool {
    !night.db_is_up()
        || night.store.records.iter().any(|record| RecordStatus::is_open(record.status))
        || night.tables.restarts.values().any(|(row, ..)| !row.step.is_final())
}

/// Whether every member is proven off, or gives a report that `holds`.
fn all_confirm(night: &Night, round: &Round, holds: impl Fn(&Report) -> bool) -> bool {
    let stored = night.store.read(night.db_now());
    let is_off = |name: &str| stored.members.get(&name.into()).is_some_and(MemberRow::is_proven_off);
    round.members().all(|(name, report)| report.map_or_else(|| is_off(name), &holds))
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

    fn look(&mut self, night: &mut Night) -> Round {
        self.ask(night, None, &Arc::clone(&self.shared), &Orders::default())
    }

    /// Begins the change to a roster of the servers `next`, unless the command refuses.
    pub(super) fn begin_change(&mut self, night: &mut Night, next: Vec<usize>) {
        let round = self.look(night);
        let is_settled = round.members().filter_map(|(_, report)| report).all(|it| it.phase == Phase::On);
        if self.change.is_some() || !is_settled || is_in_recovery(night) {
            night.invariants.count("a change of the roster was refused");
        } else if self.shared.phase == Phase::Off {
            self.replace_roster(night, &next);
        } else {
            self.enter_phase(night, Phase::Releasing);
            self.change = Some(Change::Releasing { since: night.now, next });
        }
    }

    fn replace_roster(&mut self, night: &mut Night, next: &[usize]) {
        let roster = roster(&night.site, self.shared.generation + 1, next);
        self.enter(night, roster);
        self.change = (!next.is_empty()).then_some(Change::Trial);
        night.invariants.count(if next.is_empty() {
            "the lease was switched off"
        } else {
            "the roster was replaced"
        });
    }

    pub(super) fn carry_change_on(&mut self, night: &mut Night) {
        let Some(change) = self.change.clone() else { return };
        let round = self.look(night);
        match change {
            Change::Releasing { next, .. }
                if all_confirm(night, &round, Report::allows_new_roster) && !is_in_recovery(night) =>
            {
                self.replace_roster(night, &next);
            }
            Change::Releasing { since, .. } if night.now > since + PATIENCE => {
                night.invariants.count("a change of the roster was taken back");
                self.enter_phase(night, Phase::On);
                self.change = None;
            }
            Change::Trial if all_confirm(night, &round, |_| true) => {
                self.enter_phase(night, Phase::On);
                self.change = None;
            }
            Change::Releasing { .. } | Change::Trial => {}
        }
    }
}
