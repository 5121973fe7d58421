//! The holder: keeps the valve that the agent has asked for, and ends the host's boot if it cannot.
//!
//! It decides nothing about the lease. Only the agent moves the deadline, and the kernel alone enforces it.

use std::os::fd::AsFd as _;
use std::os::unix::net::UnixListener;
use std::sync::atomic::Ordering;
use std::time::Duration;

use apelora_lease::Time;
use sd_notify::NotifyState;

use crate::clock::{self, Moment};
use crate::control::{self, Held, Request};
use crate::devices::Network;
use crate::netlink::Monitor;
use crate::notice::{self, Topic};
use crate::paths::{self, Flag, Paths};
use crate::process::{self, Daemon};
use crate::rules::{self, Ports, Rules, Users};
use crate::tables::Tables;
use crate::{Result, power};

const TICK: Duration = Duration::from_millis(250);
/// How often the tables are written while no renewal comes. That restores the spare after a flush.
const REFRESH: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(500);
/// How long before the end of the lease a host without a whole valve ends its boot.
pub const MARGIN: Duration = Duration::from_secs(4);
/// How many attempts to restore the tables come before that.
const ATTEMPTS: u32 = 3;
/// How long a holder without a valve waits for an agent.
const IDLE: Duration = Duration::from_secs(5);

struct Holder<'a> {
    paths: &'a Paths,
    held: Option<Held>,
    rules: Rules,
    /// Why `rules` may lack a device.
    blind: Option<String>,
    tables: Tables,
    written: Moment,
    /// Why the latest attempt to write the tables has failed.
    problem: Option<String>,
    /// How many attempts in a row have left the valve incomplete.
    failures: u32,
    /// What people were last told about the closed valve.
    posted: Option<&'static str>,
}

/// Runs until there is neither a valve nor an agent.
pub fn run(paths: &Paths) -> Result<()> {
    let running = Daemon::Holder.begin(paths)?;
    let socket = paths.run(control::SOCKET);
    let listener = paths::remove(&socket)
        .and_then(|()| UnixListener::bind(&socket))
        .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
        .map_err(|error| format!("Cannot listen on {}: {error}.", socket.display()))?;
    let monitor = Monitor::new().map_err(|error| format!("Cannot watch the network devices: {error}."))?;
    let unfit = running.unlocked.clone().or_else(|| {
        let clause = "its valve has no right to restart the host; give apelora-valve.service CAP_SYS_BOOT";
        (!power::may_reboot()).then(|| clause.to_owned())
    });
    let mut holder = Holder::start(paths)?;
    let _ = sd_notify::notify(&[NotifyState::Ready]);
    let (mut agent_seen, mut looked) = (clock::now(), clock::now());
    loop {
        process::wait_for(
            [listener.as_fd(), monitor.as_fd()].into_iter().chain(holder.tables.owner_end()),
            TICK,
        );
        if running.must_end.swap(false, Ordering::Relaxed) {
            if holder.held.is_none() || power::shutdown_under_way(paths).is_some() {
                // The tables stand until this returns.
                return end_boot_if_armed(
                    paths,
                    "it is not released, and the unit that keeps its valve is ending",
                );
            }
            // If a shutdown was missed, systemd kills this process, and `ended` finds no agent.
            notice::log(
                "This process keeps a valve, so it ignores the signal. It ends by itself after the agent.",
            );
        }
        holder.watch(monitor.has_news());
        if let Ok((stream, _)) = listener.accept() {
            let answer = match control::receive(&stream, Duration::from_secs(1)) {
                Ok(Request::Hold(held)) => holder.hold(held),
                Ok(Request::Remove) => holder.remove(),
                Ok(Request::Check) => unfit.clone().or_else(|| holder.problem.clone()).map_or(Ok(()), Err),
                Err(_) => Err("its valve is of another version; restart apelora-lease.service".to_owned()),
            };
            let _ = control::send(&stream, &answer);
        }
        let now = clock::now();
        if now < looked + Duration::from_secs(1) {
            continue;
        }
        looked = now;
        if Daemon::Agent.is_running(paths) {
            agent_seen = now;
        }
        let is_alone = now > agent_seen + IDLE;
        match &holder.held {
            // After an upgrade, the agent starts the new program.
            None if is_alone || (paths.has_systemd() && process::is_program_replaced("self")) => {
                return Ok(());
            }
            // A firewall that was saved with the spare tables brings them back whenever it is loaded.
            None => drop(holder.tables.remove()),
            // The agent has died while it armed or released.
            Some(_) if is_alone && paths.is_set(Flag::Released) => drop(holder.remove()),
            // A shutdown would only wait for the storage.
            Some(held) if is_alone && now >= held.deadline && power::shutdown_under_way(paths).is_some() => {
                holder.end_boot("it shuts down with a closed valve");
            }
            Some(_) => {}
        }
    }
}

/// Runs after the holder, however that has ended.
pub fn ended(paths: &Paths) -> Result<()> {
    if Daemon::Holder.is_running(paths) {
        return Ok(());
    }
    let has_time = Held::recorded(paths).is_some_and(|held| clock::now() + MARGIN < held.deadline);
    // An agent watches the deadline. So does systemd, which runs this after each failed start, unless it is stopping.
    let is_watched = Daemon::Agent.is_running(paths) || power::restarts_units(paths);
    if has_time && is_watched && power::shutdown_under_way(paths).is_none() {
        return Err("The holder has ended. The host restarts, unless a new one comes in time.".to_owned());
    }
    end_boot_if_armed(paths, "it is not released, and the process that kept its valve has ended")
}

/// Fails if a valve is left behind, so that a new holder is started.
pub fn end_boot_if_armed(paths: &Paths, why: &str) -> Result<()> {
    if Held::recorded(paths).is_none() {
        Ok(())
    } else if paths.is_set(Flag::Released) || paths.is_set(Flag::OpenedByHand) {
        Err("The valve was about to be removed. The next `apelora-lease valve` does so.".to_owned())
    } else {
        power::end_boot(paths, why)
    }
}

impl<'a> Holder<'a> {
    fn start(paths: &'a Paths) -> Result<Self> {
        let (network, users, ports) = (Network::default(), Users::default(), Ports::default());
        let mut holder = Self {
            paths,
            held: Held::recorded(paths),
            rules: Rules { network, users, ports, mark: rules::secret()?, only_port: None },
            blind: None,
            tables: Tables::default(),
            written: Moment::read(),
            problem: None,
            failures: 0,
            posted: None,
        };
        if holder.held.is_some() {
            holder.rules.users = Users::read();
            holder.look_around();
            holder.write();
        } else if let Err(error) = holder.remove() {
            notice::log(&format!("Of an earlier valve, {error}."));
        }
        Ok(holder)
    }

    fn hold(&mut self, held: Held) -> Result<()> {
        if self.paths.is_set(Flag::OpenedByHand) {
            return Err("its valve was opened manually".to_owned());
        }
        let recorded = held.record(self.paths);
        if self.held.is_none() {
            // An older record does no harm, but without any, nobody would miss this process.
            recorded.map_err(|error| {
                format!("its valve cannot write to /run ({error}); free some space there")
            })?;
            self.rules.users = Users::read();
        }
        let is_known = self.held.as_ref().is_some_and(|before| before.addresses == held.addresses);
        self.held = Some(held);
        if !is_known {
            self.look_around();
        }
        self.write();
        self.problem.clone().map_or(Ok(()), Err)
    }

    fn remove(&mut self) -> Result<()> {
        Held::forget(self.paths)?;
        (self.held, self.problem, self.failures) = (None, None, 0);
        let removed = self.tables.remove();
        self.tell(clock::now());
        notice::take_down(self.paths, Topic::Valve);
        removed
    }

    /// Reads the devices and addresses. Returns whether the tables must be written.
    fn look_around(&mut self) -> bool {
        let read = Network::read(self.held.as_ref().map_or(&[], |held| &held.addresses));
        self.blind = read.as_ref().err().cloned();
        let Ok(network) = read else { return true };
        network != std::mem::replace(&mut self.rules.network, network.clone())
    }

    fn write(&mut self) {
        let Some(held) = &self.held else { return };
        self.rules.ports.clone_from(&held.ports);
        let at = Moment::read();
        let kept = self.tables.keep(&self.rules, held.deadline);
        self.tables.has_lost_owner();
        self.written = at;
        self.failures =
            if self.blind.is_none() && self.tables.cover(&self.rules) { 0 } else { self.failures + 1 };
        let problem = kept.err().or_else(|| self.blind.clone());
        notice::log_change(&mut self.problem, problem.map(|why| format!("its valve cannot be kept: {why}")));
    }

    /// Repairs what has changed under the valve.
    fn watch(&mut self, has_network_news: bool) {
        let Some(Held { deadline, .. }) = self.held else { return };
        if self.paths.is_set(Flag::OpenedByHand) {
            return drop(self.remove());
        }
        let has_lost_owner = self.tables.has_lost_owner();
        let at = Moment::read();
        let is_due = at.now >= self.written.now + if self.problem.is_some() { RETRY } else { REFRESH };
        let has_changed = (has_network_news || (is_due && self.blind.is_some())) && self.look_around();
        if has_lost_owner || has_changed || is_due || at.is_stepped_since(self.written) {
            self.write();
        }
        let now = clock::now();
        if self.failures >= ATTEMPTS && now + MARGIN >= deadline {
            self.end_boot(&format!(
                "it is not released, and {}",
                self.problem.as_deref().unwrap_or_default()
            ));
        }
        self.tell(now);
    }

    fn end_boot(&mut self, why: &str) {
        if let Err(error) = end_boot_if_armed(self.paths, why) {
            notice::log(&error);
            self.failures = 0;
        }
    }

    fn tell(&mut self, now: Time) {
        let is_closed = self.held.as_ref().is_some_and(|held| now >= held.deadline);
        let text =
            is_closed.then(|| if self.paths.is_set(Flag::Barred) { notice::BARRED } else { notice::CLOSED });
        if std::mem::replace(&mut self.posted, text) == text {
            return;
        }
        match text {
            Some(text @ notice::BARRED) => notice::post(self.paths, Topic::Valve, text),
            Some(text) => notice::post(self.paths, Topic::Valve, &format!("{text} {}", notice::WAY_OUT)),
            None => {
                notice::take_down(self.paths, Topic::Valve);
                notice::announce(self.paths, "This member's valve is open again.");
            }
        }
    }
}
