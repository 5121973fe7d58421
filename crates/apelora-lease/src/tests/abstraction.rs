//! Makes the states of an agent finite for the exhaustive search. It is part of `agent`, whose fields it edits.

use std::hash::Hash;

use super::{Agent, Peer};
use crate::{Seat, Time};

impl Agent {
    /// Resets what only decides *when* the member asks, arms and releases, so that it can do so at any tick.
    ///
    /// Only the promises to `watched` matter.
    pub(crate) fn forget_policy(&mut self, now: Time, watched: Seat) {
        (self.started_at, self.arm_from, self.ask_at) = (now, Time::ZERO, Time::ZERO);
        (self.deaf_at, self.alone_at) = (Time::ZERO, Time::ZERO);
        (self.hindrance, self.is_disk_broken, self.is_refused, self.wished) = (None, false, false, None);
        self.closure = None;
        self.barred_at = self.barred_at.and(Some(now));
        for (seat, peer) in (0..).zip(&mut self.peers) {
            let is_own = Some(seat) == self.stored.seat;
            (peer.answered, peer.is_witness, peer.boot_known_at) = (Some(now), !is_own, None);
            if is_own || seat != watched {
                peer.promised_at = Time::ZERO;
            }
        }
    }

    /// Makes the agent answer each request anew.
    pub(crate) fn forget_replies(&mut self) {
        self.peers.iter_mut().for_each(|peer| peer.reply = None);
    }

    /// Replaces each time: the stamps of requests, the valve's deadline, and the times of promises.
    ///
    /// A grant is dropped once its stamp has stopped changing, because it is worth no lease any more.
    pub(crate) fn map_times(
        &mut self,
        stamp: impl Fn(Time) -> Time,
        deadline: impl Fn(Time) -> Time,
        promise: impl Fn(Time) -> Time,
    ) {
        self.valve = self.valve.map(deadline);
        for Peer { promised_at, reply, granted, .. } in &mut self.peers {
            *promised_at = promise(*promised_at);
            *granted = granted.map(&stamp).filter(|at| *at != stamp(*at));
            if let Some(reply) = reply {
                reply.ask.stamp = stamp(reply.ask.stamp);
            }
        }
    }

    /// What the agent remembers of a peer.
    pub(crate) fn memory_of(&self, seat: usize) -> impl Hash + use<> {
        (self.peers[seat], self.stored.peers[seat])
    }

    /// Lets two peers that have never asked for a promise change seats.
    pub(crate) fn swap_peers(&mut self, a: usize, b: usize) {
        self.peers.swap(a, b);
    }
}
