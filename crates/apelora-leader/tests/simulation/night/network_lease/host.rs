//! What an agent finds on its server and does to it: the clock, the disk, the valve and the gate before Incus.

use std::sync::Arc;
use std::time::Duration;

use apelora_lease::agent::{Found, Stored};
use apelora_lease::wire::LEADER;
use apelora_lease::{Agent, Message, OwnHindrance, Phase, Roster, Seat, Time};
use apelora_status::text::hindrance_text;

use super::roster_change::{machine_at, seat_of};

/// The rates of the clocks in thousandths. The fastest gains a tenth on the slowest.
pub(super) const RATES: [u64; 2] = [953, 1_048];
/// What the clock reads when the agent first starts.
const FIRST_READING: Duration = Duration::from_secs(5);

/// A datagram on its way.
#[derive(Clone, Debug)]
pub(super) struct Datagram {
    /// The generation of the roster whose key has sealed it.
    pub(super) generation: u64,
    /// The id of the machine that has sent it, and its seat; `None` for the leader.
    pub(super) from: Option<(usize, Seat)>,
    pub(super) to: usize,
    pub(super) message: Message,
}

/// One server's side of the network lease. Times are simulated milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    pub(crate) agent: Option<Agent>,
    pub(crate) host: Host,
    /// The roster's file.
    pub(super) file: Arc<Roster>,
    /// Whether `apelora host remove` has deleted that file.
    pub(super) is_removed: bool,
    /// A snapshot of the system disk, with the state and the roster's file.
    pub(super) snapshot: Option<(Option<Stored>, Arc<Roster>)>,
    /// The start of the server's boot that the kernel belongs to.
    pub(super) on_at: u64,
    pub(super) dead_until: u64,
    /// Identifies the latest use of `open-valve`. It is on the disk.
    pub(super) opening: Option<u32>,
    /// The time until which a new system has no Apelora.
    pub(super) bare_until: u64,
    pub(super) frozen_until: u64,
    /// How long the agent stays away once it has ended by itself.
    pub(super) stops_for: Option<u64>,
    pub(super) disk_full_until: u64,
    pub(super) hindered_until: u64,
    /// The time until which no datagram of the lease reaches or leaves the server.
    pub(super) blocked_until: u64,
    /// The same, but only for what its peers send to it.
    pub(super) deaf_until: u64,
    /// The same, but only for workers and commands.
    pub(super) hidden_until: u64,
}

/// Everything but the agent's process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Host {
    pub(super) id: usize,
    pub(crate) rate: u64,
    kernel_at: u64,
    pub(crate) disk: Option<Stored>,
    pub(super) is_disk_full: bool,
    pub(super) valve: Option<Time>,
    pub(super) may_incus_run: bool,
    pub(super) is_opened_by_hand: bool,
    pub(super) sent: Vec<Datagram>,
    pub(super) must_reboot: bool,
}

impl Machine {
    pub(super) fn new(id: usize, rate: u64, file: Arc<Roster>) -> Self {
        Self {
            agent: None,
            host: Host { id, rate, may_incus_run: true, ..Host::default() },
            file,
            is_removed: false,
            snapshot: None,
            on_at: 0,
            dead_until: 0,
            opening: None,
            bare_until: 0,
            frozen_until: 0,
            stops_for: None,
            disk_full_until: 0,
            hindered_until: 0,
            blocked_until: 0,
            deaf_until: 0,
            hidden_until: 0,
        }
    }

    /// Starts the kernel of the boot that began at `on_at`. Only the disk is left of the one before.
    pub(super) fn start_kernel(&mut self, now: u64, on_at: u64) {
        let Host { id, rate, disk, .. } = std::mem::take(&mut self.host);
        let may_be_armed = now >= self.bare_until
            && !self.is_removed
            && matches!(self.file.phase, Phase::On | Phase::Releasing)
            && seat_of(&self.file, id).is_some();
        let may_incus_run = !disk.as_ref().map_or(may_be_armed, |stored| stored.is_armed);
        self.host = Host { id, rate, kernel_at: now, disk, may_incus_run, ..Host::default() };
        (self.agent, self.on_at, self.frozen_until, self.stops_for) = (None, on_at, 0, None);
    }

    /// Lets the agent handle a message, if it has the key of that generation.
    pub(super) fn handle(
        &mut self,
        now: u64,
        (generation, from): (u64, Seat),
        message: &Message,
    ) -> Option<Message> {
        let has_key = |agent: &&mut Agent| {
            agent.stored().roster.generation == generation && agent.stored().seat.is_some()
        };
        self.agent.as_mut().filter(has_key)?.on_message(self.host.time(now), from, message, &mut self.host)
    }

    /// Handles a datagram, and sends the answer.
    pub(super) fn receive(&mut self, now: u64, datagram: &Datagram) {
        let (generation, seat) = (datagram.generation, datagram.from.map_or(LEADER, |(_, seat)| seat));
        let reply = self.handle(now, (generation, seat), &datagram.message);
        if let (Some(message), Some((to, _))) = (reply, datagram.from) {
            let from = self.host.disk.as_ref().and_then(|stored| Some((self.host.id, stored.seat?)));
            self.host.sent.push(Datagram { generation, from, to, message });
        }
    }

    /// Does what the agent's program and systemd do in one turn of their loops.
    pub(super) fn tick(&mut self, now: u64) {
        let (time, seat) = (self.host.time(now), seat_of(&self.file, self.host.id));
        self.host.is_disk_full = now < self.disk_full_until;
        if self.agent.is_none() && now >= self.dead_until.max(self.bare_until) {
            let found = Found {
                stored: self.host.disk.clone(),
                kernel: self.on_at.to_string(),
                valve: self.host.valve,
                may_incus_run: self.host.may_incus_run,
                is_opened_by_hand: self.host.is_opened_by_hand,
            };
            self.agent =
                Agent::start(time, found, (!self.is_removed).then_some((&*self.file, seat)), &mut self.host);
        }
        let Some(agent) = self.agent.as_mut().filter(|_| now >= self.frozen_until) else { return };
        agent.set_hindrance((now < self.hindered_until).then_some("a device is not covered; remove it"));
        if self.is_removed {
            agent.on_missing_roster(&mut self.host);
        } else if agent.stored().roster != *self.file {
            agent.on_roster(time, &self.file, seat, &mut self.host);
        }
        if let Some(opening) = self.opening {
            agent.on_opening(opening, &mut self.host);
        }
        agent.tick(time, &mut self.host);
        if let Some(pause) = self.stops_for.take_if(|_| agent.is_done(time)) {
            (self.agent, self.dead_until) = (None, now + pause);
        }
    }
}

impl Host {
    pub(super) fn time(&self, now: u64) -> Time {
        FIRST_READING + Duration::from_micros((now - self.kernel_at) * self.rate)
    }

    /// The simulated time at which the valve closes, if there is one.
    pub(super) fn closes_at(&self) -> Option<u64> {
        let since_start = self.valve?.saturating_sub(FIRST_READING);
        Some(self.kernel_at + (since_start.as_micros() as u64).div_ceil(self.rate))
    }
}

impl apelora_lease::Host for Host {
    fn store(&mut self, stored: &Stored) -> bool {
        if !self.is_disk_full {
            self.disk = Some(stored.clone());
        }
        !self.is_disk_full
    }

    fn send(&mut self, roster: &Roster, to: Seat, message: Message) {
        let from = seat_of(roster, self.id).map(|seat| (self.id, seat));
        assert!(from.is_some(), "only a member sends");
        self.sent.push(Datagram { generation: roster.generation, from, to: machine_at(roster, to), message });
    }

    fn hold_valve(&mut self, _: &Roster, deadline: Time) -> bool {
        (self.valve, self.is_opened_by_hand) = (Some(deadline), false);
        true
    }

    fn remove_valve(&mut self) -> bool {
        (self.valve, self.is_opened_by_hand) = (None, false);
        true
    }

    fn let_incus_start(&mut self) {
        self.may_incus_run = true;
    }

    fn reboot(&mut self) {
        self.must_reboot = true;
    }

    fn hindrance_text(&self, hindrance: OwnHindrance) -> &'static str {
        hindrance_text(hindrance)
    }
}
