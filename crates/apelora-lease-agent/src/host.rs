//! Carries out what the agent's machine decides.

use std::time::Duration;

use apelora_lease::OwnHindrance;
use apelora_lease::agent::Stored;
use apelora_lease::{Host, Message, Roster, Seat, Time};
use apelora_status::text::hindrance_text;

use crate::control::{self, Held, Request};
use crate::disk::StateWriter;
use crate::notice::{self, Topic};
use crate::paths::{Flag, Paths};
use crate::rules::Ports;
use crate::sockets::{self, Sockets};
use crate::{Result, clock, power};

/// How long a holder that has not answered is left alone, so that the peers still get their answers.
const HOLDER_PAUSE: Duration = Duration::from_secs(2);

pub struct ThisHost<'a> {
    paths: &'a Paths,
    pub writer: StateWriter,
    pub sockets: Option<Sockets>,
    /// Whether the machine knows of the flag [`Flag::OpenedByHand`] that is set. Only then may it clear the flag.
    pub knows_of_opening: bool,
    holder_paused_until: Time,
    disk_error: Option<String>,
    valve_error: Option<String>,
    reboot_error: Option<String>,
}

impl<'a> ThisHost<'a> {
    pub fn start(paths: &'a Paths) -> Result<Self> {
        Ok(Self {
            paths,
            writer: StateWriter::start(paths)?,
            sockets: None,
            knows_of_opening: false,
            holder_paused_until: Time::ZERO,
            disk_error: None,
            valve_error: None,
            reboot_error: None,
        })
    }

    fn end_opening(&mut self) {
        if std::mem::take(&mut self.knows_of_opening) {
            let _ = self.paths.set(Flag::OpenedByHand, false);
        }
    }

    /// Removes the valve, and leaves the flags alone.
    pub fn remove_tables(&mut self) -> bool {
        let error = control::remove_valve(self.paths).err();
        notice::log_change(
            &mut self.valve_error,
            error.map(|why| format!("Cannot remove the valve: {why}.")),
        );
        self.valve_error.is_none()
    }
}

impl Host for ThisHost<'_> {
    fn store(&mut self, stored: &Stored) -> bool {
        // These two err on the side of a closed valve, so they change first.
        if stored.is_barred {
            let _ = self.paths.set(Flag::Barred, true);
        }
        if stored.is_armed && self.paths.set(Flag::Released, false).is_err() {
            return false;
        }
        notice::log_change(&mut self.disk_error, self.writer.store(stored).err());
        if self.disk_error.is_none() && !stored.is_armed {
            let _ = (self.paths.set(Flag::Released, true), self.paths.set(Flag::Barred, false));
        }
        self.disk_error.is_none()
    }

    fn send(&mut self, roster: &Roster, to: Seat, message: Message) {
        if let Some(sockets) = self.sockets.as_ref().filter(|it| it.roster.generation == roster.generation) {
            sockets.send(to, &message);
        }
    }

    fn hold_valve(&mut self, roster: &Roster, deadline: Time) -> bool {
        if clock::now() < self.holder_paused_until {
            return false;
        }
        let was_opened = self.knows_of_opening;
        self.end_opening();
        let ports = Ports { agent: roster.port, open: roster.open_ports.clone() };
        let addresses = self.sockets.iter().flat_map(|it| sockets::addresses(roster, it.seat)).collect();
        let answer = control::ask(self.paths, &Request::Hold(Held { deadline, ports, addresses }))
            .unwrap_or_else(|error| {
                self.holder_paused_until = clock::now() + HOLDER_PAUSE;
                Err(format!("its process does not answer: {error}"))
            });
        if answer.is_err() && was_opened && !self.paths.is_set(Flag::Barred) {
            self.knows_of_opening = self.paths.set(Flag::OpenedByHand, true).is_ok();
        }
        notice::log_change(
            &mut self.valve_error,
            answer.err().map(|why| format!("Cannot hold the valve: {why}.")),
        );
        self.valve_error.is_none()
    }

    fn remove_valve(&mut self) -> bool {
        let is_removed = self.remove_tables();
        if is_removed {
            self.end_opening();
        }
        is_removed
    }

    fn let_incus_start(&mut self) {
        // The gate also reads the state, so it opens even if this fails.
        let _ = self.paths.set(Flag::IncusMayRun, true);
        notice::take_down(self.paths, Topic::Gate);
    }

    fn reboot(&mut self) {
        if self.reboot_error.is_none() {
            let refused = power::end_boot(self.paths, "the other members have barred this boot").err();
            notice::log_change(&mut self.reboot_error, refused);
        }
    }

    fn hindrance_text(&self, hindrance: OwnHindrance) -> &'static str {
        hindrance_text(hindrance)
    }
}
