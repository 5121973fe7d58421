//! The agent of one member. It keeps its own lease (`own_lease`), and makes promises to its peers (`promises`).

#[cfg(test)]
#[cfg(feature = "simulation")]
#[path = "tests/abstraction.rs"]
mod abstraction;
mod own_lease;
mod promises;

use serde::{Deserialize, Serialize};

use crate::message::{Answer, Ask, MAX_AGE, MAX_HINDRANCE, Order, OwnRecord, Quote, Reboot};
use crate::roster::{Member, peers_for_proof};
use crate::wire::LEADER;
use crate::{
    ASK_INTERVAL, Closure, FAREWELL, Message, Phase, QUOTE_VALID, Report, Roster, SILENCE, Seat, Time, Valve,
};

/// What an agent does to its host. Each call has taken effect when it returns, and the agent may die between any two.
pub trait Host {
    /// Replaces the state on disk, and syncs it. Returns false if it may not have been stored.
    fn store(&mut self, stored: &Stored) -> bool;
    /// Sends a datagram to all addresses of a peer in `roster`.
    fn send(&mut self, roster: &Roster, to: Seat, message: Message);
    /// Has the kernel stop sending at `deadline`, and keep that rule. Returns whether it does.
    fn hold_valve(&mut self, roster: &Roster, deadline: Time) -> bool;
    /// Removes the valve. Returns whether it is gone.
    fn remove_valve(&mut self) -> bool;
    /// Lets Incus start, for the rest of this boot.
    fn let_incus_start(&mut self);
    /// Restarts the host at once. A shutdown would send the queued writes.
    fn reboot(&mut self);
    /// Returns the text that a report carries for `hindrance`.
    fn hindrance_text(&self, hindrance: OwnHindrance) -> &'static str;
}

/// A reason not to arm that the agent finds itself. Its host finds the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnHindrance {
    /// The agent cannot store its state.
    DiskBroken,
    /// A peer has barred the current boot of this released member.
    BootBarred,
}

/// The state on disk. Renewals do not change it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stored {
    /// The roster in use. An armed member keeps it, whatever happens to the roster's file.
    pub roster: Roster,
    /// The member's seat; `None` if the roster does not name it.
    pub seat: Option<Seat>,
    /// False if an earlier state with this roster may have been lost or rolled back, and its bars with it.
    pub is_enrolled: bool,
    /// The kernel's id of the boot that `boot` counts.
    pub kernel: String,
    /// The member's boot.
    pub boot: u64,
    /// Its turn.
    pub turn: u64,
    /// Whether it asks for timed promises in this turn.
    pub is_timed: bool,
    /// Whether the peers may be able to prove it cut off. If so, Incus must wait after a boot.
    pub is_armed: bool,
    /// The last wish of a leader.
    pub is_wished_armed: bool,
    /// Whether it has been told that this boot is barred.
    pub is_barred: bool,
    /// What it has granted to each seat.
    pub peers: Vec<Granted>,
    /// Identifies the latest use of `open-valve` that `peers` take into account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opening: Option<u32>,
    /// False if an older agent has taken this roster. That one armed no host with Open vSwitch, and an upgrade alone
    /// must not give a host a valve.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_use_open_vswitch: bool,
}

/// The newest request that an agent has granted to a peer, and the peer's bar. At first, the promise is endless.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Granted {
    /// The request's boot.
    pub boot: u64,
    /// Its turn.
    pub turn: u64,
    /// Whether the promise is timed.
    pub is_timed: bool,
    /// The newest barred boot; 0 if none.
    pub bar: u64,
}

/// What an agent finds on its host when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Found {
    /// The state on disk; `None` if it is missing or damaged. It must be synced, because an agent may have died
    /// between writing and syncing it.
    pub stored: Option<Stored>,
    /// The kernel's id of this boot.
    pub kernel: String,
    /// The deadline of the valve, if there is one.
    pub valve: Option<Time>,
    /// Whether Incus may have started in this boot.
    pub may_incus_run: bool,
    /// Whether a person has opened the valve, and it was neither held nor removed since.
    pub is_opened_by_hand: bool,
}

/// What an agent remembers of one peer until it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Peer {
    /// When it was last promised something.
    promised_at: Time,
    /// When its boot was first granted.
    boot_known_at: Option<Time>,
    /// The reply to its newest request.
    reply: Option<Answer>,
    /// The stamp of the newest request that it has answered.
    answered: Option<Time>,
    /// Whether that answer says that it could take part in a proof.
    is_witness: bool,
    /// The stamp of the newest request in this turn that it has granted.
    granted: Option<Time>,
    /// Whether it has made an endless promise in this turn.
    is_endless: bool,
}

/// The agent of one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Agent {
    stored: Stored,
    peers: Vec<Peer>,
    /// When the agent started, or took its roster.
    started_at: Time,
    /// The deadline of the valve, if there is one.
    valve: Option<Time>,
    /// When the valve was last closed.
    closure: Option<Closure>,
    /// Whether a failed attempt to hold the valve may have left one.
    may_have_valve: bool,
    may_incus_run: bool,
    is_opened_by_hand: bool,
    hindrance: Option<String>,
    /// Whether the latest attempt to store has failed.
    is_disk_broken: bool,
    /// Whether there is a newer roster that the agent cannot take yet.
    is_superseded: bool,
    /// Whether a peer has barred this boot while the member was released. If it armed, it would have to reboot.
    is_refused: bool,
    arm_from: Time,
    /// When it last heard too few peers for a lease.
    deaf_at: Time,
    /// When that had last been so for [`SILENCE`], which a lost datagram does not cause.
    alone_at: Time,
    ask_at: Time,
    barred_at: Option<Time>,
    stopping_since: Option<Time>,
    /// The report that the newest wish has quoted.
    wished: Option<Quote>,
}

impl Agent {
    /// Starts an agent. `offered` is the roster's file, with the seat of this host in it.
    ///
    /// Returns `None` if there is no roster at all, or if a new boot cannot be stored.
    pub fn start(
        now: Time,
        found: Found,
        offered: Option<(&Roster, Option<Seat>)>,
        host: &mut impl Host,
    ) -> Option<Self> {
        let Found { stored: before, kernel, valve, may_incus_run, is_opened_by_hand } = found;
        let mut stored = match before.clone() {
            Some(stored) if stored.kernel == kernel => stored,
            // Every boot begins with a release, so timed promises are only ever asked for behind a valve.
            Some(stored) => Stored {
                kernel,
                boot: stored.boot + 1,
                turn: stored.turn + 1,
                is_timed: false,
                is_barred: false,
                ..stored
            },
            None => {
                let (roster, seat) = offered?;
                let is_new = matches!(roster.phase, Phase::Trial | Phase::Off);
                let is_armed = valve.is_some() || !(is_new || seat.is_none() || may_incus_run);
                Stored { is_enrolled: is_new && !is_armed, is_armed, ..Stored::new(roster, seat, kernel, 1) }
            }
        };
        if before.as_ref() != Some(&stored) && !host.store(&stored) {
            if !stored.is_armed {
                host.let_incus_start();
            }
            return None;
        }
        stored.peers.resize(stored.roster.members.len(), Granted::default());
        let mut agent = Self {
            // It may have made a promise just before it ended.
            peers: vec![Peer { promised_at: now, ..Peer::default() }; stored.peers.len()],
            barred_at: stored.is_barred.then_some(now),
            stored,
            started_at: now,
            valve,
            closure: None,
            may_have_valve: false,
            may_incus_run,
            is_opened_by_hand,
            hindrance: None,
            is_disk_broken: false,
            is_superseded: false,
            is_refused: false,
            arm_from: now,
            deaf_at: now,
            alone_at: now,
            ask_at: now,
            stopping_since: None,
            wished: None,
        };
        if let Some((roster, seat)) = offered {
            agent.on_roster(now, roster, seat, host);
        }
        agent.settle_valve(now, host);
        Some(agent)
    }

    /// The state on disk, with the roster in use and the member's seat.
    pub const fn stored(&self) -> &Stored {
        &self.stored
    }

    /// Handles the content of the roster's file. `seat` is this host's seat in it. Call this regularly.
    pub fn on_roster(&mut self, now: Time, roster: &Roster, seat: Option<Seat>, host: &mut impl Host) {
        let current = &self.stored.roster;
        let is_same = roster.is_same_as(current);
        // Nobody promises anything in these phases, so a lost state held nothing of this roster.
        let may_enrol = !self.stored.is_enrolled && matches!(current.phase, Phase::Trial | Phase::Off);
        self.is_superseded = roster.generation > current.generation || (is_same && may_enrol);
        if self.is_superseded {
            // The new peers know nothing of the old ones' bars, so no instance of a barred boot may be left.
            // A person who opens the valve vouches for that.
            let is_vouched_for = self.is_opened_by_hand && self.barred_at.is_none();
            let is_clean = !self.stored.is_armed || !self.may_incus_run || is_vouched_for;
            let Stored { kernel, boot, is_wished_armed, .. } = self.stored.clone();
            let next = Stored { is_wished_armed, ..Stored::new(roster, seat, kernel, boot) };
            if is_clean && self.replace(next, host) {
                self.peers = vec![Peer { promised_at: now, ..Peer::default() }; roster.members.len()];
                (self.started_at, self.arm_from, self.ask_at) = (now, now, now);
                (self.is_superseded, self.is_refused, self.barred_at) = (false, false, None);
                self.settle_valve(now, host);
            }
        } else if is_same && current.phase != Phase::Off {
            self.change(host, |stored| {
                // The host may have had no address yet when it took the roster.
                stored.seat = stored.seat.or(seat);
                if matches!(roster.phase, Phase::On | Phase::Releasing) {
                    stored.roster.phase = roster.phase;
                }
            });
        }
    }

    /// Handles a missing roster file, as on a removed host. Until it is back, the member releases and is no witness.
    pub fn on_missing_roster(&mut self, host: &mut impl Host) {
        if self.stored.roster.phase == Phase::On {
            self.change(host, |stored| stored.roster.phase = Phase::Releasing);
        }
    }

    /// Says why the member must not be armed, as a clause with the remedy; `None` if all conditions hold.
    pub fn set_hindrance(&mut self, hindrance: Option<&str>) {
        self.hindrance = hindrance.map(|text| text[..text.floor_char_boundary(MAX_HINDRANCE)].to_owned());
    }

    /// Notes that a person has removed the valve and let Incus start.
    pub fn on_opened_by_hand(&mut self) {
        (self.is_opened_by_hand, self.valve, self.may_incus_run) = (true, None, true);
    }

    /// Begins to stop: the member releases, and tells its peers that they cannot count on it.
    pub fn stop(&mut self, now: Time) {
        self.stopping_since.get_or_insert(now);
    }

    /// Whether the process may end, because the member is released and nobody needs its answers.
    pub fn is_done(&self, now: Time) -> bool {
        let farewell = if self.is_needed(now) { SILENCE } else { FAREWELL };
        let has_said_farewell = self.stopping_since.is_some_and(|since| now >= since + farewell);
        self.is_released() && (has_said_farewell || self.stored.seat.is_none())
    }

    /// Whether a peer still asks for timed promises, although it has too few witnesses without this agent.
    fn is_needed(&self, now: Time) -> bool {
        let is_armed = |peer: &Peer| {
            peer.reply.is_some_and(|reply| !reply.ask.is_endless) && now < peer.promised_at + SILENCE
        };
        self.peers.iter().any(is_armed)
            && self.heard(now, SILENCE, |peer| peer.is_witness) <= peers_for_proof(self.peers.len())
    }

    /// How many of the peers that `counts` selects have answered a request younger than `within`.
    fn heard(&self, now: Time, within: Time, counts: fn(&Peer) -> bool) -> usize {
        let is_heard = |peer: &Peer| peer.answered.is_some_and(|stamp| now < stamp + within);
        self.peers.iter().filter(|peer| is_heard(peer) && counts(peer)).count()
    }

    fn is_released(&self) -> bool {
        !self.stored.is_armed && self.valve.is_none()
    }

    /// Handles a message from the seat `from`, and returns the reply to the address that it came from.
    ///
    /// `now` must be read after the message has arrived, or a promise would count from before its request.
    pub fn on_message(
        &mut self,
        now: Time,
        from: Seat,
        message: &Message,
        host: &mut impl Host,
    ) -> Option<Message> {
        self.closure = Closure::follow(self.closure, self.valve, now);
        let is_peer = self.stored.is_enrolled
            && self.stored.seat.is_some_and(|own| own != from)
            && usize::from(from) < self.peers.len();
        match message {
            Message::Ask(ask) if is_peer => Some(Message::Answer(self.on_ask(now, from.into(), *ask, host))),
            Message::Answer(answer) if is_peer => {
                self.on_answer(now, from.into(), *answer, host);
                None
            }
            Message::Check(nonce, order) if from == LEADER => {
                if let Some(order) = order {
                    self.on_order(now, order, host);
                }
                Some(Message::Report(*nonce, self.report(now, host)))
            }
            Message::Ping(nonce) => Some(Message::Pong(*nonce)),
            _ => None,
        }
    }

    fn on_order(&mut self, now: Time, order: &Order, host: &mut impl Host) {
        let Quote { boot, at } = order.quote;
        if boot != self.stored.boot || !(self.started_at..=now).contains(&at) || now - at > QUOTE_VALID {
            return;
        }
        for (seat, boot) in &order.bars {
            self.bar((*seat).into(), *boot, host);
        }
        if let Some(wish) = order.wish.filter(|_| Some(order.quote) > self.wished) {
            self.wished = Some(order.quote);
            self.change(host, |stored| stored.is_wished_armed = wish);
            self.choose_turn(now, host);
        }
    }

    /// Does what is due. Call this at least once a second.
    pub fn tick(&mut self, now: Time, host: &mut impl Host) {
        self.closure = Closure::follow(self.closure, self.valve, now);
        self.settle_valve(now, host);
        if self.reboot(now) == Some(Reboot::Within(Time::ZERO)) {
            host.reboot();
        }
        self.choose_turn(now, host);
        if now >= self.ask_at {
            self.ask(now, host);
            if self.is_disk_broken {
                // This also takes back a change that has landed although it was reported as failed.
                self.store(Stored { is_barred: self.barred_at.is_some(), ..self.stored.clone() }, host);
            }
        }
    }

    /// When [`Self::tick`] has the next request to send.
    pub const fn next_ask(&self) -> Time {
        self.ask_at
    }

    fn ask(&mut self, now: Time, host: &mut impl Host) {
        self.ask_at = now + ASK_INTERVAL;
        let Stored { boot, turn, is_timed, is_enrolled, seat: Some(own), .. } = self.stored else { return };
        if !is_enrolled || self.barred_at.is_some() || (is_timed && self.valve.is_none()) {
            return;
        }
        let ask = Ask { boot, turn, stamp: now, is_endless: !is_timed };
        for (seat, _) in self.stored.roster.seats().filter(|(seat, _)| *seat != own) {
            host.send(&self.stored.roster, seat, Message::Ask(ask));
        }
    }

    /// The state of the member's valve.
    pub fn valve(&self, now: Time) -> Valve {
        match self.valve {
            _ if self.barred_at.is_some() => Valve::Barred,
            Some(deadline) if now >= deadline => Valve::Closed,
            Some(_) if self.stored.is_timed => Valve::Open,
            Some(_) => Valve::Releasing,
            None if !self.stored.is_enrolled && self.stored.seat.is_some() => Valve::NotEnrolled,
            None if !self.stored.is_armed => Valve::Released,
            None if self.may_incus_run => Valve::OpenedByHand,
            None => Valve::HoldsIncus,
        }
    }

    /// What the agent tells the leader.
    pub fn report(&self, now: Time, host: &impl Host) -> Report {
        let hindrance = if self.is_disk_broken {
            Some(host.hindrance_text(OwnHindrance::DiskBroken))
        } else if self.is_refused {
            Some(host.hindrance_text(OwnHindrance::BootBarred))
        } else {
            self.hindrance.as_deref()
        };
        let mut peers: Vec<_> = (0..self.peers.len()).map(|seat| self.record(now, seat)).collect();
        let own = self.stored.seat.and_then(|seat| peers.get_mut(usize::from(seat))).map(std::mem::take);
        let reboot = self.reboot(now);
        let own = OwnRecord {
            age_ms: own.unwrap_or_default().promised_ms,
            connected_for: reboot.is_none().then(|| now.saturating_sub(self.alone_at).min(MAX_AGE)),
            closure: self.closure.filter(|_| reboot.is_none()),
            reboot,
        };
        Report {
            quote: Quote { boot: self.stored.boot, at: now },
            phase: self.stored.roster.phase,
            valve: self.valve(now),
            is_wished_armed: self.stored.is_wished_armed,
            hindrance: hindrance.map(str::to_owned),
            peers,
            own,
        }
    }

    /// Changes the state, but only if the change is on disk. Returns whether it is.
    fn change(&mut self, host: &mut impl Host, change: impl FnOnce(&mut Stored)) -> bool {
        let mut next = self.stored.clone();
        change(&mut next);
        self.replace(next, host)
    }

    fn replace(&mut self, next: Stored, host: &mut impl Host) -> bool {
        next == self.stored || self.store(next, host)
    }

    fn store(&mut self, next: Stored, host: &mut impl Host) -> bool {
        self.is_disk_broken = !host.store(&next);
        if !self.is_disk_broken {
            self.stored = next;
        }
        !self.is_disk_broken
    }
}

impl Stored {
    /// The peers whose newest known boot this member has barred.
    pub fn barred_peers(&self) -> impl Iterator<Item = (Seat, &Member)> {
        let seats = self.roster.seats().zip(&self.peers);
        seats.filter(|(_, granted)| granted.bar >= granted.boot.max(1)).map(|(seat, _)| seat)
    }

    /// The state of a released member that takes `roster`.
    fn new(roster: &Roster, seat: Option<Seat>, kernel: String, boot: u64) -> Self {
        Self {
            roster: roster.clone(),
            seat: seat.filter(|_| roster.phase != Phase::Off),
            is_enrolled: true,
            kernel,
            boot,
            turn: 1,
            is_timed: false,
            is_armed: false,
            is_wished_armed: false,
            is_barred: false,
            peers: vec![Granted::default(); roster.members.len()],
            opening: None,
            may_use_open_vswitch: true,
        }
    }
}
