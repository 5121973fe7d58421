//! A host in memory, whose disk, valve and agent can fail.

use crate::agent::{Found, Stored};
use crate::{Agent, Host, Message, OwnHindrance, Roster, Seat, Time};

/// How the calls of an agent go wrong.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Trouble {
    #[default]
    None,
    DiskFails,
    /// The state lands on the disk, and the call reports a failure.
    DiskFailsLate,
    ValveFails,
    /// The valve is held or removed, and the call reports a failure.
    ValveFailsLate,
    /// The valve can be held, but not removed.
    ValveStays,
    /// The agent dies after so many calls.
    DiesAfter(u8),
    Dead,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Server {
    pub disk: Option<Stored>,
    /// How often it has rebooted.
    pub kernel: u64,
    pub valve: Option<Time>,
    pub may_incus_run: bool,
    pub is_opened_by_hand: bool,
    pub is_told_to_reboot: bool,
    /// Each with the roster's generation and the receiver.
    pub sent: Vec<(u64, Seat, Message)>,
    pub trouble: Trouble,
}

impl Server {
    pub fn start_agent(&mut self, now: Time, file: &Roster, seat: Option<Seat>) -> Option<Agent> {
        let found = Found {
            stored: self.disk.clone(),
            kernel: self.kernel.to_string(),
            valve: self.valve,
            may_incus_run: self.may_incus_run,
            is_opened_by_hand: self.is_opened_by_hand,
        };
        Agent::start(now, found, Some((file, seat)), self)
    }

    pub fn boot(&mut self) {
        *self = Self {
            disk: self.disk.take(),
            kernel: self.kernel + 1,
            trouble: self.trouble,
            ..Self::default()
        };
    }

    pub fn can_send(&self, now: Time) -> bool {
        self.valve.is_none_or(|deadline| now < deadline)
    }

    /// Counts a call, and returns whether the agent lives to make it.
    fn call(&mut self) -> bool {
        if let Trouble::DiesAfter(calls) = self.trouble {
            self.trouble = calls.checked_sub(1).map_or(Trouble::Dead, Trouble::DiesAfter);
        }
        self.trouble != Trouble::Dead
    }

    fn set_valve(&mut self, valve: Option<Time>) -> bool {
        if self.call() && self.trouble != Trouble::ValveFails {
            (self.valve, self.is_opened_by_hand) = (valve, false);
        }
        !matches!(self.trouble, Trouble::ValveFails | Trouble::ValveFailsLate)
    }
}

impl Host for Server {
    fn store(&mut self, stored: &Stored) -> bool {
        if self.call() && self.trouble != Trouble::DiskFails {
            self.disk = Some(stored.clone());
        }
        !matches!(self.trouble, Trouble::DiskFails | Trouble::DiskFailsLate)
    }

    fn send(&mut self, roster: &Roster, to: Seat, message: Message) {
        if self.call() {
            self.sent.push((roster.generation, to, message));
        }
    }

    fn hold_valve(&mut self, _roster: &Roster, deadline: Time) -> bool {
        self.set_valve(Some(deadline))
    }

    fn remove_valve(&mut self) -> bool {
        self.trouble != Trouble::ValveStays && self.set_valve(None)
    }

    fn let_incus_start(&mut self) {
        self.may_incus_run |= self.call();
    }

    fn reboot(&mut self) {
        self.is_told_to_reboot |= self.call();
    }

    fn hindrance_text(&self, hindrance: OwnHindrance) -> &'static str {
        match hindrance {
            OwnHindrance::DiskBroken => "it cannot write to its disk",
            OwnHindrance::BootBarred => "a peer has barred its current boot; reboot it",
        }
    }
}
