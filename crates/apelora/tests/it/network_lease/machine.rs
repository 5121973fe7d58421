//! Runs the lease's pure machine on a loopback address. Its valve does nothing, so no rule of this host changes.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use apelora_lease::agent::{Found, Stored};
use apelora_lease::wire::{MAX_DATAGRAM, Wire};
use apelora_lease::{Agent, Host, Message, OwnHindrance, Roster, Seat, Time};
use apelora_status::text::hindrance_text;
use apelora_worker::network_lease::read_roster;

/// A machine that follows a roster's file, until it is dropped.
pub(super) struct Machine(Arc<AtomicBool>);

struct Link {
    socket: UdpSocket,
    name: String,
}

impl Host for Link {
    fn store(&mut self, _: &Stored) -> bool {
        true
    }

    fn send(&mut self, roster: &Roster, to: Seat, message: Message) {
        let datagram = Wire::new(roster, roster.seat(&self.name).unwrap()).seal(to, &message);
        self.socket.send_to(&datagram, (roster.members[usize::from(to)].addresses[0], roster.port)).unwrap();
    }

    fn hold_valve(&mut self, _: &Roster, _: Time) -> bool {
        true
    }

    fn remove_valve(&mut self) -> bool {
        true
    }

    fn let_incus_start(&mut self) {}

    fn reboot(&mut self) {}

    fn hindrance_text(&self, hindrance: OwnHindrance) -> &'static str {
        hindrance_text(hindrance)
    }
}

impl Machine {
    pub(super) fn start(name: &str, address: (IpAddr, u16), file: PathBuf) -> Self {
        let link = Link { socket: UdpSocket::bind(address).unwrap(), name: name.to_owned() };
        link.socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let is_deaf = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&is_deaf);
        std::thread::spawn(move || run(link, &file, &shared));
        Self(is_deaf)
    }

    pub(super) fn set_deaf(&self, is_deaf: bool) {
        self.0.store(is_deaf, Ordering::Relaxed);
    }
}

fn run(mut link: Link, file: &Path, is_deaf: &Arc<AtomicBool>) {
    let (start, mut agent, mut buffer) = (Instant::now(), None::<Agent>, [0; MAX_DATAGRAM]);
    while Arc::strong_count(is_deaf) > 1 {
        let received = link.socket.recv_from(&mut buffer).ok().filter(|_| !is_deaf.load(Ordering::Relaxed));
        let (now, Ok(Some(roster))) = (start.elapsed(), read_roster(file)) else { continue };
        let seat = roster.seat(&link.name);
        let agent = agent.get_or_insert_with(|| {
            let found = Found { may_incus_run: true, ..Found::default() };
            Agent::start(now, found, Some((&roster, seat)), &mut link).unwrap()
        });
        agent.on_roster(now, &roster, seat, &mut link);
        agent.tick(now, &mut link);
        let (Some((length, source)), Some(own)) = (received, agent.stored().seat) else { continue };
        let wire = Wire::new(&agent.stored().roster, own);
        let Some((from, message)) = wire.open(&buffer[..length]) else { continue };
        if let Some(reply) = agent.on_message(now, from, &message, &mut link) {
            link.socket.send_to(&wire.seal(from, &reply), source).unwrap();
        }
    }
}
