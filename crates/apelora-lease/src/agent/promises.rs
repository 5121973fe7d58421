//! What an agent promises its peers, and when it stops doing so.

use super::{Agent, Granted, Host};
use crate::message::{Answer, Ask, Grant, Record};
use crate::{Phase, SILENCE, Time};

impl Agent {
    pub(super) fn on_ask(
        &mut self,
        now: Time,
        seat: usize,
        ask: Ask,
        host: &mut impl Host,
    ) -> Option<Answer> {
        let is_overtaken = ask.turn < self.stored.peers[seat].turn;
        if is_overtaken || Some(ask) <= self.peers[seat].asked {
            return None;
        }
        // A member may lose its state during the trial, and count its turns anew.
        let is_trial = self.stored.roster.phase == Phase::Trial;
        self.peers[seat].asked = Some(ask).filter(|_| !is_trial);
        let grant = if is_trial { Grant::Nothing } else { self.grant(now, seat, ask, host) };
        let is_witness = self.stored.roster.phase == Phase::On && self.stopping_since.is_none();
        Some(Answer { ask, grant, is_witness })
    }

    fn grant(&mut self, now: Time, seat: usize, ask: Ask, host: &mut impl Host) -> Grant {
        let before = self.stored.peers[seat];
        if ask.boot <= before.bar {
            return Grant::Barred;
        }
        let granted = Granted { boot: ask.boot, turn: ask.turn, is_timed: !ask.is_endless, ..before };
        let is_stored = granted == before || self.change(host, |stored| stored.peers[seat] = granted);
        let peer = &mut self.peers[seat];
        if ask.boot != before.boot {
            if !is_stored {
                return Grant::Nothing;
            }
            // The first boot that an agent sees may be of any age.
            peer.boot_known_at = Some(now).filter(|_| before.boot > 0);
        }
        peer.promised_at = now;
        // A timed promise to a known boot needs no disk, so a full one closes no valve.
        if ask.is_endless && is_stored { Grant::Endless } else { Grant::Timed }
    }

    /// Stores a bar, unless it could not count towards a proof.
    pub(super) fn bar(&mut self, seat: usize, boot: u64, host: &mut impl Host) {
        let is_timed = self.stored.peers.get(seat).is_some_and(|it| it.is_timed && it.boot <= boot);
        if is_timed && self.stored.roster.phase == Phase::On {
            self.change(host, |stored| stored.peers[seat].bar = stored.peers[seat].bar.max(boot));
        }
    }

    pub(super) fn record(&self, now: Time, seat: usize) -> Record {
        let (Granted { boot, is_timed, bar, .. }, peer) = (self.stored.peers[seat], self.peers[seat]);
        let age = |at: Time| now.saturating_sub(at);
        Record {
            boot,
            is_timed,
            bar,
            promised_ms: u64::try_from(age(peer.promised_at).as_millis()).unwrap_or(u64::MAX),
            boot_known_secs: peer.boot_known_at.and_then(|at| u32::try_from(age(at).as_secs()).ok()),
            answers: peer.answered.is_some_and(|stamp| age(stamp) < SILENCE),
        }
    }
}
