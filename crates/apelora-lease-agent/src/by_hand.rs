//! The commands for people and for the package's scripts. They need neither the agent nor the peers.

use std::io;
use std::time::Duration;

use apelora_lease::agent::Stored;
use apelora_lease::message::Record;
use apelora_lease::roster::Member;
use apelora_lease::wire::LEADER;
use apelora_lease::{Message, Phase, Roster, Seat};

use crate::control::{self, Held};
use crate::notice::{self, Topic};
use crate::paths::{Flag, Paths};
use crate::process::Daemon;
use crate::sockets::Sockets;
use crate::state::{self, State};
use crate::{Result, agent, clock, gate, opening, process, roster_file, rules};

const NEVER_ON: &str = "The network lease was never enabled for this host.";
const OPENED: &str = "The valve is open, and Incus may start. IF THIS MEMBER'S INSTANCES WERE RESTARTED ON OTHER \
    SERVERS, they run twice, and their data can be destroyed.";
const NO_VALVE: &str = "This host has no valve, and its Incus does not wait.";
const OPEN_THE_OTHERS: &str = "Now open every other member that has power, and each one that boots. Those that you leave \
    out may later restart the instances of the opened ones.";
/// How long `open` waits for the peers' reports.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// The longest time until a silent peer is asked again.
const ASK_INTERVAL: Duration = Duration::from_millis(250);

/// The state on disk; damaged if the disk fails.
fn read_state(paths: &Paths) -> Result<State> {
    match state::read(&paths.state()) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(format!("Cannot read {}: {error}. Run this as root.", paths.state().display()))
        }
        read => Ok(read.unwrap_or(State::Damaged)),
    }
}

fn is_barred(paths: &Paths, state: &State) -> bool {
    paths.is_set(Flag::Barred) || matches!(state, State::Valid(it) if it.is_barred && may_be_this_boot(it))
}

fn may_be_this_boot(stored: &Stored) -> bool {
    clock::boot_id().ok().is_none_or(|id| id == stored.kernel)
}

/// Whether a peer has barred this boot, which the agent does not learn while it is dead or deaf, or has lost its state.
///
/// The error says why that is not known.
fn is_barred_by_a_peer(paths: &Paths, state: &State) -> Result<bool> {
    const LOST: &str = "this host's state is lost or cannot be read";
    match state {
        State::Valid(stored) if stored.is_enrolled => {
            match stored.seat.filter(|_| stored.is_armed && may_be_this_boot(stored)) {
                Some(seat) => ask_peers(&stored.roster, seat, |record| record.bar >= stored.boot),
                None => Ok(false),
            }
        }
        // A boot that has a valve is the newest that the peers know.
        _ if Held::recorded(paths).is_some() => {
            let roster = roster_file::read(paths)?.ok_or(LOST)?;
            let seat = roster_file::seat(&roster, &roster_file::own_addresses()?)?.ok_or(LOST)?;
            ask_peers(&roster, seat, Record::is_barred)
        }
        _ => Err(LOST.to_owned()),
    }
}

/// Whether some peer's record about `seat` `shows_bar`. Fails if none does, and one is silent.
fn ask_peers(roster: &Roster, seat: Seat, shows_bar: impl Fn(&Record) -> bool) -> Result<bool> {
    let sockets = Sockets::bind(roster, seat, 0)
        .map_err(|error| format!("no other member could be asked ({error})"))?
        .speaking_as(LEADER);
    let (nonce, end) = (u64::from(rules::secret()?), clock::now() + ANSWER_TIME);
    let mut silent: Vec<_> = roster.seats().filter(|(peer, _)| *peer != seat).collect();
    while !silent.is_empty() && clock::now() < end {
        silent.iter().for_each(|(peer, _)| sockets.send(*peer, &Message::Check(nonce, None)));
        process::wait_for(sockets.sources(), ASK_INTERVAL);
        for received in sockets.receive() {
            if let Message::Report(answered, report) = received.message
                && answered == nonce
            {
                if report.peers.get(usize::from(seat)).is_some_and(&shows_bar) {
                    return Ok(true);
                }
                silent.retain(|(peer, _)| *peer != received.from);
            }
        }
    }
    let names: Vec<_> = silent.iter().map(|(_, member)| member.name.as_str()).collect();
    if names.is_empty() { Ok(false) } else { Err(format!("there was no answer from {}", names.join(", "))) }
}

/// Removes the valve and lets Incus start.
pub fn open(paths: &Paths) -> Result<String> {
    let state = read_state(paths)?;
    let by_peer = is_barred_by_a_peer(paths, &state);
    if is_barred(paths, &state) || by_peer == Ok(true) {
        return Err("This member's boot is barred, so its instances may run on other servers. Its valve stays closed. \
                    Restart the host with `reboot -f -n`, which does not wait for the storage."
            .to_owned());
    }
    paths.make_run_directory()?;
    let opening = opening::draw();
    let noted = (!paths.was_never_switched_on()).then(|| opening::note(paths, opening));
    let is_override = Held::recorded(paths).is_some() || gate::may_be_armed(paths);
    if is_override {
        paths.set(Flag::OpenedByHand, true)?;
        paths.set(Flag::IncusMayRun, true)?;
    }
    // Also without a record: a saved firewall may have brought tables back.
    control::remove_valve(paths).map_err(|why| format!("The valve is not open: {why}. Restart the host."))?;
    notice::take_down(paths, Topic::Valve);
    notice::take_down(paths, Topic::Gate);
    let mut lines = vec![if is_override { OPENED } else { NO_VALVE }.to_owned()];
    let unchecked = by_peer.err().or_else(|| paths.read(Flag::Barred).err()).filter(|_| is_override);
    lines.extend(
        unchecked
            .map(|why| format!("NOT CHECKED whether this boot is barred: {}.", why.trim_end_matches('.'))),
    );
    if let Ok(State::Valid(stored)) = state::read(&paths.state()) {
        lines.extend(stored.barred_peers().map(|(_, Member { name, .. })| {
            format!("This member has barred {name}. Unless that has rebooted since, DO NOT OPEN {name}: reboot it.")
        }));
    }
    // The valve is open before this waits for the disk.
    if let Some(noted) = noted {
        lines.extend(opening::keep(paths, opening).and(noted).err().map(|why| {
            format!("WARNING: {why}. Fix that and repeat this, or this host may later help to count an opened member as off.")
        }));
        lines.push(OPEN_THE_OTHERS.to_owned());
    }
    Ok(lines.join("\n"))
}

/// Fails if this host needs its agent.
pub fn released(paths: &Paths) -> Result<()> {
    read_state(paths)?;
    if paths.is_set(Flag::OpenedByHand) || (Held::recorded(paths).is_none() && !gate::may_be_armed(paths)) {
        return Ok(());
    }
    Err(format!(
        "This member is not released from the network lease. Connect it to the others. {}",
        notice::WAY_OUT
    ))
}

/// This host's state, one sentence or a few in each line.
pub fn show(paths: &Paths) -> Result<String> {
    let (state, now) = (read_state(paths)?, clock::now());
    if paths.was_never_switched_on() && Held::recorded(paths).is_none() {
        return Ok(NEVER_ON.to_owned());
    }
    let held = Held::recorded(paths);
    let stored = if let State::Valid(stored) = &state { Some(stored) } else { None };
    let is_seated = stored.is_some_and(|stored| stored.seat.is_some());
    let mut lines = vec![match &held {
        _ if is_barred(paths, &state) => notice::BARRED.to_owned(),
        Some(held) if now >= held.deadline => format!("{} {}", notice::CLOSED, notice::WAY_OUT),
        Some(held) => {
            format!("This member is armed. Its valve is open for {} s more.", (held.deadline - now).as_secs())
        }
        None if paths.is_set(Flag::OpenedByHand) => {
            "This member's valve was opened manually. The other members have not released it yet.".to_owned()
        }
        None if gate::may_be_armed(paths) && paths.is_set(Flag::IncusMayRun) => {
            "This member has no valve, although the other members may not have released it.".to_owned()
        }
        None if gate::may_be_armed(paths) => format!("{} {}", notice::HOLDS_INCUS, notice::WAY_OUT),
        None if is_seated => "This member is released: it has no valve, and cannot be fenced.".to_owned(),
        None if stored.is_some_and(|it| it.roster.phase == Phase::Off) => {
            "The network lease is disabled.".to_owned()
        }
        None => "This host takes no part in the network lease.".to_owned(),
    }];
    if state == State::Damaged || stored.is_some_and(|stored| !stored.is_enrolled) {
        lines.push(notice::LOST_STATE.to_owned());
    }
    if Daemon::Agent.is_running(paths) {
        lines.extend(notice::posted(paths, Topic::Reboot));
        lines.extend(
            std::fs::read_to_string(paths.run(agent::HINDRANCE)).ok().filter(|text| !text.is_empty()),
        );
    } else if is_seated || held.is_some() {
        lines.push("The agent is not running. Start it with `systemctl start apelora-lease`.".to_owned());
    }
    Ok(lines.join("\n"))
}
