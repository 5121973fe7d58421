//! What the parts of the recovery machine share while they handle one event.

use std::time::Duration;

use apelora_fencing::{BootTime, Ticket};

use super::event::{RecoveryEffect, RecoveryReport};
use crate::supervisor::Supervisor;

/// The pause before a failed request is repeated.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The time, the supervisor's knowledge, and the effects of the event being handled.
pub(super) struct RecoveryContext<'a> {
    pub(super) now: BootTime,
    pub(super) supervisor: &'a Supervisor,
    pub(super) effects: Vec<RecoveryEffect>,
    /// The earliest time at which something becomes due.
    pub(super) wake_at: Option<BootTime>,
    /// The latest ticket. Tickets put requests in order, even if the clock has not advanced between them.
    pub(super) last_ticket: Ticket,
}

impl RecoveryContext<'_> {
    /// Whether `at` has come. If not, the machine is woken at that time.
    pub(super) fn has_reached(&mut self, at: BootTime) -> bool {
        if self.now < at {
            self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
        }
        self.now >= at
    }

    pub(super) const fn next_ticket(&mut self) -> Ticket {
        self.last_ticket.0 += 1;
        self.last_ticket
    }

    pub(super) fn report(&mut self, report: RecoveryReport) {
        self.effects.push(RecoveryEffect::Report(report));
    }
}

/// A repeated request, of which at most one is in flight.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Poll {
    /// When the latest request was sent.
    requested_at: BootTime,
    is_pending: bool,
}

impl Poll {
    /// Sends `effect` if no request is in flight, and the latest one was sent at least `interval` ago.
    pub(super) fn request(
        &mut self,
        cx: &mut RecoveryContext<'_>,
        interval: Duration,
        effect: impl FnOnce() -> RecoveryEffect,
    ) {
        if !self.is_pending && cx.has_reached(self.requested_at + interval) {
            *self = Self { requested_at: cx.now, is_pending: true };
            cx.effects.push(effect());
        }
    }

    /// Records the answer. Returns when its request was sent.
    pub(super) const fn finish(&mut self) -> BootTime {
        self.is_pending = false;
        self.requested_at
    }

    /// Whether the latest request was sent before `at`.
    pub(super) fn is_older_than(&self, at: BootTime) -> bool {
        self.requested_at < at
    }
}
