//! The agent's loop: feeds the machine with the time, the roster's file, datagrams and what it finds on the host.

use std::sync::atomic::Ordering;
use std::time::Duration;

use apelora_lease::agent::{Found, Stored};
use apelora_lease::{ASK_INTERVAL, Agent, Message, Phase, Reboot, Roster, Seat, Time, Valve};
use apelora_status::text::ValveText as _;
use sd_notify::NotifyState;

use crate::conditions::{Conditions, Subject};
use crate::control::Held;
use crate::disk::RosterReader;
use crate::host::ThisHost;
use crate::notice::Topic;
use crate::paths::{self, Flag, Paths};
use crate::process::{self, Daemon};
use crate::sockets::Sockets;
use crate::state::{self, State};
use crate::{Result, clock, holder, notice, opening, roster_file};

/// The file in which `show` finds the hindrance.
pub const HINDRANCE: &str = "hindrance";
/// How often files and conditions are looked at.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How long an agent that must stop tries to release, unless its valve is still open.
const STOP_PATIENCE: Duration = Duration::from_secs(15);
/// How long the host's addresses may take to appear, before a roster counts as one without this host.
const ADDRESS_PATIENCE: Duration = Duration::from_secs(60);

struct Edge<'a> {
    paths: &'a Paths,
    host: ThisHost<'a>,
    roster: RosterReader,
    conditions: Conditions,
    started_at: Time,
    stopping_since: Option<Time>,
    holder_seen_at: Time,
    /// Why the process is not locked in memory.
    unlocked: Option<String>,
    /// The latest use of `open`, unless this boot has a note of one.
    latest_opening: Option<u32>,
    /// What the journal was last told about each topic.
    file_error: Option<String>,
    incus_error: Option<String>,
    start_error: Option<String>,
    hindrance: Option<String>,
    valve: Option<String>,
    /// Whether the reboot that people were last told about is postponed.
    told_postponed: Option<bool>,
}

/// Runs until the lease is switched off, or a signal asks for the end.
pub fn run(paths: &Paths, has_systemd: bool) -> Result<()> {
    if paths.was_never_switched_on() {
        let _ = sd_notify::notify(&[NotifyState::Ready]);
        notice::log("The network lease was never enabled here. `apelora network-lease enable` does that.");
        return Ok(());
    }
    let running = Daemon::Agent.begin(paths)?;
    let _ = paths::remove(&paths.run(HINDRANCE));
    let mut edge = Edge {
        paths,
        host: ThisHost::start(paths)?,
        roster: RosterReader::start(paths)?,
        conditions: Conditions::start(paths, has_systemd)?,
        started_at: clock::now(),
        stopping_since: None,
        holder_seen_at: clock::now(),
        unlocked: running.unlocked.clone(),
        latest_opening: opening::kept(paths),
        file_error: None,
        incus_error: None,
        start_error: None,
        hindrance: None,
        valve: None,
        told_postponed: None,
    };
    let alive = process::notify_systemd()?;
    let (mut machine, mut look_at) = (None::<Agent>, Time::ZERO);
    loop {
        if running.must_end.load(Ordering::Relaxed) {
            edge.stopping_since.get_or_insert_with(clock::now);
        }
        if clock::now() >= look_at {
            let _ = alive.try_send(());
            edge.look(&mut machine);
            look_at = clock::now() + LOOK_INTERVAL;
        }
        let mut wake_at = look_at;
        if let Some(agent) = &mut machine {
            edge.step(agent);
            if let Some(outcome) = edge.outcome(agent) {
                return outcome;
            }
            wake_at = wake_at.min(agent.next_ask());
        } else if edge.stopping_since.is_some() {
            return Ok(());
        }
        let sources = edge.host.sockets.iter().flat_map(Sockets::sources);
        process::wait_for(sources, wake_at.saturating_sub(clock::now()));
    }
}

impl Edge<'_> {
    /// Starts the machine if it can, and tells it what has changed on the host.
    fn look(&mut self, machine: &mut Option<Agent>) {
        if Daemon::Holder.is_running(self.paths) {
            self.holder_seen_at = clock::now();
        }
        if machine.is_none() {
            let error = self.note_running_incus().err();
            notice::log_change(&mut self.incus_error, error);
        }
        let offered = self.offered(machine.as_ref().map(Agent::stored));
        notice::log_change(&mut self.file_error, offered.as_ref().err().cloned());
        let offered = offered.ok().flatten();
        let offered = offered.as_ref().map(|(roster, seat)| (roster, *seat));
        if machine.is_none() && self.incus_error.is_none() && !self.host.writer.is_busy() {
            let started = self.start(offered);
            notice::log_change(&mut self.start_error, started.as_ref().err().cloned());
            *machine = started.ok();
        }
        let Some(agent) = machine else { return };
        if let Some((roster, seat)) = offered {
            agent.on_roster(clock::now(), roster, seat, &mut self.host);
        } else if self.roster.latest() == Ok(None) {
            agent.on_missing_roster(&mut self.host);
        }
        self.set_hindrance(agent);
        self.check_valve(agent);
    }

    /// Notes an Incus that has started without the gate, as before the lease was switched on.
    fn note_running_incus(&self) -> Result<()> {
        if !self.paths.read(Flag::IncusMayRun)? && process::is_incus_running()? {
            self.paths.set(Flag::IncusMayRun, true)?;
        }
        Ok(())
    }

    /// The roster's file, once this host's seat in it is clear.
    fn offered(&mut self, stored: Option<&Stored>) -> Result<Option<(Roster, Option<Seat>)>> {
        let Some(roster) = self.roster.latest()? else { return Ok(None) };
        if let Some(stored) = stored.filter(|it| it.seat.is_some() && it.roster.is_same_as(&roster)) {
            return Ok(Some((roster, stored.seat)));
        }
        if roster.phase == Phase::Off {
            return Ok(Some((roster, None)));
        }
        let own = roster_file::own_addresses()?;
        let seat = roster_file::seat(&roster, &own)?;
        // A member that has lost its state while its link is down must not take itself for a host without a seat.
        let is_clear = seat.is_some()
            || roster_file::is_outsider(&roster, &own)
            || match stored {
                Some(stored) => {
                    roster_file::seat(&stored.roster, &own).is_ok_and(|old| old.is_some())
                        || clock::now() >= self.started_at + ADDRESS_PATIENCE
                }
                // There is nothing to hold back, and the state will spare it the gate after a boot.
                None => self.paths.is_set(Flag::IncusMayRun),
            };
        Ok(is_clear.then_some((roster, seat)))
    }

    fn start(&mut self, offered: Option<(&Roster, Option<Seat>)>) -> Result<Agent> {
        let path = self.paths.state();
        let synced = if self.paths.is_set(Flag::Synced) { Ok(()) } else { state::sync(&path) };
        let stored = match synced.and_then(|()| state::read(&path)) {
            Ok(State::Valid(stored)) => Some(stored),
            Ok(State::Missing | State::Damaged) if offered.is_some() => None,
            Ok(_) => return Err("The agent waits for a roster with one of this host's addresses.".to_owned()),
            Err(error) => return Err(format!("Cannot read {}: {error}. Repair the disk.", path.display())),
        };
        let kernel = clock::boot_id()?;
        let is_barred = self.paths.read(Flag::Barred)?;
        let stored = stored.map(|it| Stored { is_barred: it.is_barred || (is_barred && it.is_armed), ..it });
        if stored.as_ref().is_some_and(|stored| !stored.is_armed) {
            let _ = self.paths.set(Flag::Released, true);
        } else {
            // A holder that is left alone would remove the valve.
            self.paths.set(Flag::Released, false)?;
        }
        let is_opened_by_hand = self.paths.read(Flag::OpenedByHand)?;
        self.host.knows_of_opening = is_opened_by_hand;
        let found = Found {
            stored,
            kernel,
            valve: Held::recorded(self.paths).map(|it| it.deadline).filter(|_| !is_opened_by_hand),
            may_incus_run: self.paths.read(Flag::IncusMayRun)?,
            is_opened_by_hand,
        };
        let mut agent = Agent::start(clock::now(), found, offered, &mut self.host)
            .ok_or("The agent takes no part until it can write its state.")?;
        if is_opened_by_hand {
            self.mark_opening(&mut agent);
        }
        Ok(agent)
    }

    fn set_hindrance(&mut self, agent: &mut Agent) {
        let Stored { roster, seat, is_armed, may_use_open_vswitch, .. } = agent.stored();
        let is_armed = *is_armed && self.paths.is_set(Flag::Probed(roster.generation));
        let is_stopping = self.stopping_since.is_some();
        let subject = seat.map(|seat| Subject {
            roster: roster.clone(),
            seat,
            is_armed,
            is_stopping,
            may_use_open_vswitch: *may_use_open_vswitch,
        });
        let (unbound, found) = (self.bind(roster, *seat).err(), self.conditions.hindrance(subject));
        let hindrance = unbound.or_else(|| self.unlocked.clone()).or(found);
        agent.set_hindrance(hindrance.as_deref());
        let sentence = hindrance.map(|clause| format!("This member does not arm: {clause}."));
        if sentence != self.hindrance {
            let _ = paths::replace(
                &self.paths.run(HINDRANCE),
                sentence.as_deref().unwrap_or_default().as_bytes(),
            );
        }
        notice::log_change(&mut self.hindrance, sentence);
    }

    fn bind(&mut self, roster: &Roster, seat: Option<Seat>) -> Result<()> {
        self.host.sockets.take_if(|it| it.roster.generation != roster.generation || Some(it.seat) != seat);
        if let Some(seat) = seat.filter(|_| self.host.sockets.is_none()) {
            let port = roster.port;
            self.host.sockets = Some(Sockets::bind(roster, seat, port).map_err(|error| {
                format!("its agent cannot listen on UDP port {port} ({error}); end the program that uses it")
            })?);
        }
        Ok(())
    }

    /// Handles a valve that the machine does not know of, and one that nobody keeps.
    fn check_valve(&mut self, agent: &Agent) {
        let now = clock::now();
        let Some(held) = Held::recorded(self.paths) else { return };
        // A record that cannot be read counts as closed, but the machine knows the deadline too.
        let has_time = now + holder::MARGIN < held.deadline
            || matches!(agent.valve(now + holder::MARGIN), Valve::Open | Valve::Releasing);
        if !agent.stored().is_armed {
            // An attempt to arm has failed halfway.
            let _ = self.paths.set(Flag::Released, true);
            self.host.remove_tables();
        } else if !has_time && self.is_holder_gone() {
            let why = "it is not released, and no process keeps its valve";
            notice::log_change(&mut self.start_error, holder::end_boot_if_armed(self.paths, why).err());
        }
    }

    /// A lookup that fails resets the host only if it goes on failing.
    fn is_holder_gone(&self) -> bool {
        Daemon::Holder.has_ended(self.paths)
            || (clock::now() >= self.holder_seen_at + holder::MARGIN
                && !Daemon::Holder.is_running(self.paths))
    }

    fn step(&mut self, agent: &mut Agent) {
        if let Some(since) = self.stopping_since {
            agent.stop(since);
        }
        if let Some(opening) = opening::of_this_boot(self.paths).or(self.latest_opening) {
            agent.on_opening(opening, &mut self.host);
        }
        if !self.host.knows_of_opening && self.paths.is_set(Flag::OpenedByHand) {
            self.host.knows_of_opening = true;
            agent.on_opened_by_hand();
            self.mark_opening(agent);
        }
        let mut batch = self.host.sockets.as_ref().map(Sockets::receive).unwrap_or_default();
        // Each request may wait for the disk, and one that is left over is repeated. So the answers come first.
        let until = clock::now() + ASK_INTERVAL;
        batch.sort_by_key(|received| !matches!(received.message, Message::Answer(_)));
        for received in batch.into_iter().take_while(|_| clock::now() < until) {
            let reply = agent.on_message(clock::now(), received.from, &received.message, &mut self.host);
            if let Some((reply, sockets)) = reply.zip(self.host.sockets.as_ref()) {
                sockets.reply(&received, &reply);
            }
        }
        agent.tick(clock::now(), &mut self.host);
        self.tell_reboot(agent);
        let state = agent.valve(clock::now()).text();
        notice::log_change(&mut self.valve, Some(format!("This member is {state}.")));
    }

    /// Handles the flag of an opening. It has no note beside it if /run was full.
    fn mark_opening(&mut self, agent: &mut Agent) {
        agent.on_opening(*self.latest_opening.insert(opening::draw()), &mut self.host);
    }

    fn tell_reboot(&mut self, agent: &Agent) {
        let at = clock::Moment::read();
        let reboot = agent.reboot(at.now);
        let is_postponed = reboot.map(|reboot| reboot == Reboot::Postponed);
        if std::mem::replace(&mut self.told_postponed, is_postponed) != is_postponed {
            match reboot {
                Some(reboot) => notice::post(self.paths, Topic::Reboot, &notice::reboot(reboot, at.wall)),
                None => notice::take_down(self.paths, Topic::Reboot),
            }
        }
    }

    /// How the process ends; `None` while it goes on.
    fn outcome(&self, agent: &Agent) -> Option<Result<()>> {
        let (now, stored) = (clock::now(), agent.stored());
        // A roster that has arrived meanwhile would not start the unit again.
        let is_off = stored.roster.phase == Phase::Off
            && !matches!(roster_file::read(self.paths), Ok(Some(newer)) if newer.generation > stored.roster.generation);
        if agent.is_done(now) && (is_off || self.stopping_since.is_some()) {
            return Some(Ok(()));
        }
        let is_open = matches!(agent.valve(now), Valve::Open | Valve::Releasing);
        let gives_up = !is_open && self.stopping_since.is_some_and(|since| now >= since + STOP_PATIENCE);
        gives_up.then(|| Err("The agent ends without a release. Incus waits after the next boot.".to_owned()))
    }
}
