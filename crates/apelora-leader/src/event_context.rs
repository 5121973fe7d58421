//! What power-offs and BMC read sessions may use and request while they handle an event.

use apelora_fencing::{BootTime, Limits, Ticket};

use crate::event::{Effect, Target};
use crate::write_queue::WriteQueue;

/// The parts of the supervisor that power-offs and BMC read sessions need while handling an event.
pub(crate) struct EventContext<'a> {
    pub(crate) now: BootTime,
    pub(crate) limits: &'a Limits,
    pub(crate) tickets: &'a mut u64,
    pub(crate) writes: &'a mut WriteQueue,
    pub(crate) effects: &'a mut Vec<Effect>,
}

impl<'a> EventContext<'a> {
    pub(crate) const fn new(
        now: BootTime,
        limits: &'a Limits,
        tickets: &'a mut u64,
        writes: &'a mut WriteQueue,
        effects: &'a mut Vec<Effect>,
    ) -> Self {
        Self { now, limits, tickets, writes, effects }
    }

    /// Asks the worker to open a BMC session. Returns the ticket that identifies the session.
    pub(crate) fn open_session(&mut self, target: Target) -> Ticket {
        *self.tickets += 1;
        let session = Ticket(*self.tickets);
        self.effects.push(Effect::Open(session, target, self.now + self.limits.open_deadline));
        session
    }

    /// Asks the worker to read the server's identity and power state in `session`.
    pub(crate) fn read_bmc(&mut self, session: Ticket) {
        self.effects.push(Effect::Read(session, self.now + self.limits.read_deadline));
    }
}
