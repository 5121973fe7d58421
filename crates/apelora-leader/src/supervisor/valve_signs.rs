//! Follows whether each member's present life has a valve. Without that, a bar proves nothing.
//!
//! The peers' records outlive what they describe: a member may be reinstalled, lose its state, or be opened by hand. So
//! the leader keeps the newest sign for or against a valve, and stores it for its successors.

use std::time::Duration;

use apelora_fencing::cluster_view::ClusterView;
use apelora_fencing::limits::{VALVE_SIGN_INTERVAL, VALVE_SIGN_PRECISION, with_clock_error};
use apelora_fencing::stored_rows::{StoredState, ValveSign};
use apelora_fencing::{BootTime, MemberName};
use apelora_lease::{Round, SILENCE, WAIT};

use crate::event::Pass;
use crate::supervisor::Supervisor;

impl Supervisor {
    /// The newest sign about the member's valve, with its age now.
    fn valve_sign(&self, now: BootTime, member: &MemberName) -> Option<ValveSign> {
        let (noted_at, sign) = self.tracker.members.get(member)?.valve_sign?;
        Some(sign.older_by(now.since(noted_at)))
    }

    /// Whether the newest sign shows a life without a valve. If there is no sign, [`Self::has_valve`] is false too.
    pub(super) fn is_valve_missing(&self, member: &MemberName) -> bool {
        self.tracker.members.get(member).and_then(|it| it.valve_sign).is_some_and(|(_, sign)| sign.is_missing)
    }

    /// Keeps `sign`, whose age is that at `at`, unless a newer one is known.
    fn note_valve_sign(&mut self, at: BootTime, member: &MemberName, sign: ValveSign) {
        let Some(tracked) = self.tracker.members.get_mut(member) else { return };
        let is_newer = tracked.valve_sign.is_none_or(|(noted_at, known)| {
            let (new, old) = (sign.time + noted_at.since(at), known.time + at.since(noted_at));
            new < old || (new == old && sign.is_missing)
        });
        if is_newer {
            tracked.valve_sign = Some((at, sign));
        }
    }

    /// Notes the renewals that a round shows, and the agents that have no valve.
    pub(super) fn note_signs_of_round(&mut self, began: BootTime, round: &Round) {
        for (name, _) in round.members() {
            let sign = match round.last_renewal(name) {
                _ if round.lacks_valve(name) => ValveSign::missing(Duration::ZERO),
                Some(age) => ValveSign::renewed(with_clock_error(age)),
                None => continue,
            };
            self.note_valve_sign(began, &MemberName::from(name), sign);
        }
    }

    /// Notes the stored signs, and the boots and heartbeats that came after them. Queues what has to be stored.
    pub(super) fn note_signs_of_pass(&mut self, now: BootTime, pass: &Pass, stored: &StoredState) {
        self.writes.pending.valve_signs = None;
        let (Some(_), Ok(view)) = (&self.agents.input, &pass.view) else { return };
        let (at, mut newer, mut is_due) = (view.requested_at(), Vec::new(), false);
        for listed in view.members() {
            let member = &listed.name;
            let Some(row) = stored.members.get(member) else { continue };
            let uptime =
                pass.reports.get(member).and_then(|it| it.uptime).filter(|_| listed.status.is_alive());
            for sign in row.valve_sign.into_iter().chain(uptime.map(ValveSign::missing)) {
                self.note_valve_sign(at, member, sign);
            }
            // Where no renewal is known, an old heartbeat contradicts nothing. A renewal's age has a tenth added, and the
            // peer's clock may have been faster by a tenth instead. That may prevent a proof, but must not end one.
            let outlives =
                |age: &Duration| self.valve_sign(now, member).is_some_and(|it| *age < it.time * 4 / 5);
            if let Some(age) = listed.heartbeat.map(|heartbeat| heartbeat.age + WAIT).filter(outlives) {
                self.note_valve_sign(at, member, ValveSign::missing(age));
            }
            let Some(sign) = self.valve_sign(now, member) else { continue };
            let before = row.valve_sign.filter(|before| before.is_missing == sign.is_missing);
            let lag = before.map_or(Duration::MAX, |before| before.time.saturating_sub(sign.time));
            if lag >= VALVE_SIGN_PRECISION {
                is_due |= lag >= VALVE_SIGN_INTERVAL || sign.time >= SILENCE;
                newer.push((member.clone(), sign));
            }
        }
        self.writes.pending.valve_signs = is_due.then_some((now, newer));
    }

    /// Whether the member has renewed its lease behind a valve, and nothing shows a later life of it.
    pub(super) fn has_valve(&self, now: BootTime, view: &ClusterView, member: &MemberName) -> bool {
        let heartbeat = view.listed(member).and_then(|listed| listed.heartbeat);
        let away_since = self.tracker.members.get(member).and_then(|tracked| tracked.away_since);
        let silent_for = match heartbeat {
            Some(heartbeat) => heartbeat.age + now.since(view.requested_at()),
            None => now.since(away_since.unwrap_or(view.requested_at())),
        };
        self.valve_sign(now, member).is_some_and(|sign| !sign.is_missing && sign.time <= silent_for + WAIT)
    }
}
