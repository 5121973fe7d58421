//! How a member arms, renews its lease and releases.

use super::{Agent, Host};
use crate::message::{Answer, Grant, Reboot};
use crate::roster::{peers_for_lease, peers_for_proof};
use crate::{ASK_INTERVAL, BARRED_REBOOT, LEASE, Phase, SILENCE, STEADY_TIME, Time};

impl Agent {
    pub(super) fn on_answer(&mut self, now: Time, seat: usize, answer: Answer, host: &mut impl Host) {
        let Answer { ask, grant, is_witness } = answer;
        // A turn is stored before its first request, so only a state that was rolled back can be behind one.
        if (ask.turn, ask.stamp) > (self.stored.turn, now) {
            self.stored.is_enrolled = false;
            return self.withdraw_as_witness(host);
        }
        if ask.boot != self.stored.boot || ask.stamp > now {
            return;
        }
        // A released member cannot be proven cut off, so nothing of it was restarted because of the bar.
        if grant == Grant::Barred && self.stored.is_armed {
            self.barred_at.get_or_insert(now);
            self.change(host, |stored| stored.is_barred = true);
            return self.settle_valve(now, host);
        }
        self.is_refused |= grant == Grant::Barred;
        let peer = &mut self.peers[seat];
        if ask.turn != self.stored.turn || Some(ask.stamp) <= peer.granted || self.barred_at.is_some() {
            return;
        }
        let is_granted = matches!(grant, Grant::Timed | Grant::Endless);
        if Some(ask.stamp) >= peer.answered {
            (peer.answered, peer.is_witness) = (Some(ask.stamp), is_witness && is_granted);
        }
        if is_granted {
            peer.granted = Some(ask.stamp);
            peer.is_endless |= grant == Grant::Endless;
            self.use_promises(now, host);
        }
        // A peer that stops may be gone by the next tick.
        if !is_witness {
            self.choose_turn(now, host);
        }
    }

    /// Releases the member, or renews its lease, if enough peers have promised.
    fn use_promises(&mut self, now: Time, host: &mut impl Host) {
        let needed = peers_for_lease(self.peers.len());
        let is_free = self.peers.iter().filter(|peer| peer.is_endless).count() >= needed;
        if is_free && !self.stored.is_timed && self.change(host, |stored| stored.is_armed = false) {
            self.settle_valve(now, host);
        }
        let mut stamps: Vec<_> = self.peers.iter().filter_map(|peer| peer.granted).collect();
        stamps.sort_by(|a, b| b.cmp(a));
        let Some(deadline) = stamps.get(needed.saturating_sub(1)).map(|stamp| *stamp + LEASE) else { return };
        if self.valve.is_some_and(|current| deadline > current) {
            self.hold_valve(deadline, host);
        }
    }

    fn hold_valve(&mut self, deadline: Time, host: &mut impl Host) -> bool {
        let is_held = host.hold_valve(&self.stored.roster, deadline);
        if is_held {
            (self.valve, self.is_opened_by_hand) = (Some(deadline), false);
        }
        self.may_have_valve = !is_held;
        is_held
    }

    /// Makes the valve and Incus agree with the stored state, also after a crash between two steps.
    pub(super) fn settle_valve(&mut self, now: Time, host: &mut impl Host) {
        if !self.stored.is_armed {
            let has_valve = self.valve.is_some() || self.may_have_valve || self.is_opened_by_hand;
            if has_valve && host.remove_valve() {
                (self.valve, self.may_have_valve, self.is_opened_by_hand) = (None, false, false);
            }
            if !self.may_incus_run {
                self.may_incus_run = true;
                host.let_incus_start();
            }
            return;
        }
        let must_close = match self.valve {
            Some(deadline) => (self.barred_at.is_some() || !self.stored.is_enrolled) && deadline > now,
            None => self.may_incus_run && (self.barred_at.is_some() || !self.is_opened_by_hand),
        };
        if must_close {
            self.hold_valve(now, host);
        }
    }

    /// When the member reboots; `None` unless its boot is barred. It stays closed while a leader wishes it released.
    pub fn reboot(&self, now: Time) -> Option<Reboot> {
        let left = (self.barred_at? + BARRED_REBOOT).saturating_sub(now);
        Some(if self.stored.is_wished_armed { Reboot::Within(left) } else { Reboot::Postponed })
    }

    /// Begins a new turn if the member should arm or release.
    pub(super) fn choose_turn(&mut self, now: Time, host: &mut impl Host) {
        let members = self.peers.len();
        // A peer that was opened by hand counts as a witness again in the next timed turn.
        let is_doubted = self.stored.is_timed && self.peers.iter().any(|peer| peer.is_endless);
        let is_provable =
            !is_doubted && self.heard(now, SILENCE, |peer| peer.is_witness) >= peers_for_proof(members);
        // A member that hears nobody keeps its timed turn. If its requests still arrive, endless promises would leave
        // it closed and without a proof.
        let could_release = self.heard(now, 2 * ASK_INTERVAL, |_| true) >= peers_for_lease(members);
        let is_deserted = self.heard(now, SILENCE, |peer| !peer.is_witness)
            > members.saturating_sub(1 + peers_for_proof(members));
        if !could_release {
            self.deaf_at = now;
        }
        if self.heard(now, SILENCE, |_| true) < peers_for_lease(members) {
            self.alone_at = now;
        }
        // When a link comes back, the peers' answers arrive one after the other.
        let has_heard_all = is_deserted || is_doubted || now >= self.deaf_at + 2 * ASK_INTERVAL;
        let is_wanted = self.stored.is_wished_armed
            && self.stored.roster.phase == Phase::On
            && self.hindrance.is_none()
            && self.stopping_since.is_none()
            && !self.is_superseded
            && !self.is_refused;
        let lacks_witnesses = !is_provable && (now >= self.started_at + SILENCE || is_deserted);
        if lacks_witnesses && (self.stored.is_timed || now < self.arm_from) {
            self.arm_from = now + STEADY_TIME;
        }
        if self.barred_at.is_some() || !self.stored.is_enrolled {
            return;
        }
        if self.stored.is_timed {
            if !is_wanted || self.valve.is_none() || (lacks_witnesses && could_release && has_heard_all) {
                self.begin_turn(now, false, host);
            }
        } else if is_wanted && is_provable && now >= self.arm_from && self.is_released() {
            // No peer can start its wait before the first timed request, so the first lease needs no promise.
            if !(self.hold_valve(now + LEASE, host) && self.begin_turn(now, true, host)) {
                self.arm_from = now + SILENCE;
                self.settle_valve(now, host);
            }
        }
    }

    fn begin_turn(&mut self, now: Time, is_timed: bool, host: &mut impl Host) -> bool {
        let is_stored = self.change(host, |stored| {
            stored.turn += 1;
            stored.is_timed = is_timed;
            stored.is_armed |= is_timed;
        });
        if is_stored {
            for peer in &mut self.peers {
                (peer.granted, peer.is_endless) = (None, false);
            }
            self.ask(now, host);
        }
        is_stored
    }
}
