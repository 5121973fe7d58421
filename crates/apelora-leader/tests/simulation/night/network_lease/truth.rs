//! What is really so about the agents and their links, whatever a leader has heard.

use apelora_lease::Phase;
use apelora_lease::agent::Stored;

use super::NetworkLease;
use super::roster_change::{seat_of, server_at};
use crate::night::workers::Night;

impl NetworkLease {
    fn disk(&self, n: usize) -> Option<&Stored> {
        self.machines[n].host.disk.as_ref()
    }

    fn peers(&self, n: usize) -> impl Iterator<Item = usize> {
        self.shared.seats().map(|(seat, _)| server_at(&self.shared, seat)).filter(move |peer| *peer != n)
    }

    fn is_majority(&self, members: usize) -> bool {
        2 * members > self.shared.members.len()
    }

    /// Whether the agent of server `n` exchanges datagrams with the others.
    fn talks(&self, night: &Night, n: usize) -> bool {
        self.listens(night, n)
            && self.has_link(night, n)
            && night.now >= self.machines[n].deaf_until
            && self.is_enrolled(n)
    }

    /// Whether server `n` has a seat in the shared roster, and has kept its state.
    pub(crate) fn is_enrolled(&self, n: usize) -> bool {
        self.has_key(n) && self.disk(n).is_some_and(|stored| stored.is_enrolled)
    }

    fn has_key(&self, n: usize) -> bool {
        self.disk(n).is_some_and(|it| it.seat.is_some() && it.roster.generation == self.shared.generation)
    }

    /// Whether worker `w` gets a report from the agent of server `n`.
    pub(crate) fn reports_to(&self, night: &Night, w: Option<usize>, n: usize) -> bool {
        self.answers(night, w, n) && self.has_key(n)
    }

    /// Whether enough agents answer worker `w` to confirm a bar of server `n`.
    pub(crate) fn has_witnesses(&self, night: &Night, w: usize, n: usize) -> bool {
        self.is_majority(self.peers(n).filter(|peer| self.reports_to(night, Some(w), *peer)).count())
    }

    pub(crate) fn hears_all_peers(&self, night: &Night, n: usize) -> bool {
        let grants = |peer: usize| self.talks(night, peer) && !self.machines[peer].host.is_disk_full;
        self.talks(night, n) && self.peers(n).all(grants)
    }

    /// Whether the shared roster, or the one that server `n` uses, is not in force.
    pub(crate) fn is_roster_changing(&self, n: usize) -> bool {
        self.shared.phase != Phase::On || self.disk(n).is_some_and(|it| it.roster.phase != Phase::On)
    }

    /// Whether a machine that was replaced is still armed.
    pub(crate) fn has_former_with_valve(&self) -> bool {
        self.former.values().any(|machine| machine.host.valve.is_some())
    }

    /// Whether a peer has barred the newest boot of server `n` that it knows.
    pub(crate) fn is_barred(&self, n: usize) -> bool {
        let has_bar = |it: &Stored| it.barred_peers().any(|(seat, _)| server_at(&it.roster, seat) == n);
        self.peers(n).filter_map(|peer| self.disk(peer)).any(has_bar)
    }

    /// Whether server `n` has an open valve, and the leader could have a majority bar it.
    pub(crate) fn is_armed(&self, night: &Night, n: usize) -> bool {
        let (Some(own), Some(seat)) = (self.disk(n), seat_of(&self.shared, self.machines[n].host.id)) else {
            return false;
        };
        let works = |n: usize| {
            self.talks(night, n)
                && self.answers(night, night.leader(), n)
                && !self.machines[n].host.is_disk_full
                && !self.is_roster_changing(n)
        };
        let has_promised = |stored: &Stored| stored.peers[usize::from(seat)].is_timed;
        let witnesses =
            self.peers(n).filter(|peer| works(*peer) && self.disk(*peer).is_some_and(has_promised));
        own.is_timed
            && works(n)
            && night.site.servers[n].valve_closes_at > Some(night.now)
            && self.is_majority(witnesses.count())
    }
}
