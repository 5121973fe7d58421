//! Checks on a thread of its own whether this host may be armed, because the checks wait for other programs.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use apelora_lease::change::OPEN_VSWITCH_IS_NEW;
use apelora_lease::{Roster, Seat, Time};

use crate::control::{self, Request};
use crate::netlink::Link;
use crate::nft::{self, Nft};
use crate::open_vswitch::{self, Switch};
use crate::paths::{Flag, Paths};
use crate::process::{self, Daemon, systemctl};
use crate::ways::Layout;
use crate::{Result, clock, devices, netlink, power, probe};

const INTERVAL: Duration = Duration::from_secs(2);
/// How long a check that starts a program stays passed, and failed.
const PASSED_FOR: Duration = Duration::from_secs(60);
const FAILED_FOR: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(5);
/// How many checks in a row the holder may leave unanswered.
const SILENT_CHECKS: u32 = 3;
const RUN_IS_FULL: &str = "its /run is full; free some space there";

/// The member that is checked.
#[derive(Clone, Debug)]
pub struct Subject {
    pub roster: Roster,
    pub seat: Seat,
    /// Whether it has armed in this boot, and so has passed all checks once.
    pub is_armed: bool,
    pub is_stopping: bool,
    pub may_use_open_vswitch: bool,
}

impl Subject {
    /// Turns a failed lookup of `what` into a hindrance.
    fn read<T>(&self, what: &str, read: io::Result<T>) -> Result<Option<T>> {
        self.unless_late(read).map_err(|error| {
            format!("its {what} cannot be listed ({error}); see `journalctl -u apelora-lease`")
        })
    }

    /// A timeout releases no armed member, and gives `None`.
    fn unless_late<T>(&self, read: io::Result<T>) -> io::Result<Option<T>> {
        use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
        match read {
            Ok(found) => Ok(Some(found)),
            Err(error) if self.is_armed && matches!(error.kind(), Interrupted | TimedOut | WouldBlock) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

#[derive(Default)]
struct Shared {
    subject: Option<Subject>,
    /// The latest outcome, with the generation that it is about.
    outcome: Option<(u64, Result<()>)>,
}

#[derive(Clone, Default)]
pub struct Conditions(Arc<Mutex<Shared>>);

impl Conditions {
    pub fn start(paths: &Paths, has_systemd: bool) -> Result<Self> {
        let conditions = Self::default();
        let checker =
            Checker { paths: paths.clone(), has_systemd, slow: None, probed: None, silent: 0, switch: None };
        let shared = conditions.clone();
        process::start_thread(move || checker.run(&shared)).map(|()| conditions)
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has `subject` checked from now on, and returns what is known to hinder it.
    pub fn hindrance(&self, subject: Option<Subject>) -> Option<String> {
        let mut shared = self.lock();
        shared.subject = subject;
        let subject = shared.subject.as_ref()?;
        match &shared.outcome {
            Some((generation, outcome)) if *generation == subject.roster.generation => outcome.clone().err(),
            // A restart of the agent does not release its member.
            _ => (!subject.is_armed).then(|| probe::UNFINISHED.to_owned()),
        }
    }
}

struct Checker {
    paths: Paths,
    has_systemd: bool,
    /// The outcome of the checks that start programs, and until when it holds.
    slow: Option<(Time, Result<()>)>,
    /// The latest failed probe: when it may be repeated, its roster's generation, and why it failed.
    probed: Option<(Time, u64, String)>,
    silent: u32,
    /// The latest answer of Open vSwitch.
    switch: Option<Switch>,
}

impl Checker {
    fn run(mut self, conditions: &Conditions) {
        loop {
            let subject = conditions.lock().subject.clone();
            let Some(subject) = subject else {
                thread::sleep(Duration::from_millis(250));
                continue;
            };
            let outcome = self.check(&subject);
            conditions.lock().outcome = Some((subject.roster.generation, outcome));
            thread::sleep(INTERVAL);
        }
    }

    fn check(&mut self, subject: &Subject) -> Result<()> {
        let holder = self.check_holder(subject);
        nft::program().ok_or(nft::MISSING)?;
        if !power::may_reboot() {
            return Err(
                "its agent has no right to restart the host; give apelora-lease.service CAP_SYS_BOOT".into(),
            );
        }
        holder?;
        let Some(layout) = subject.read("devices and routes", Layout::read(&subject.roster, subject.seat))?
        else {
            return Ok(());
        };
        if let Some(hindrance) = devices::untested(&layout.links) {
            return Err(hindrance);
        }
        let empty = Switch::default();
        let switch = if open_vswitch::is_in_use(&layout.links) {
            self.check_open_vswitch(subject, &layout.links)?
        } else {
            Some(&empty)
        };
        let sound = switch
            .map(|switch| layout.sound_ways(switch, &subject.roster, subject.seat, subject.is_armed))
            .transpose()?;
        check_tc(subject, &layout.links)?;
        let (until, outcome) = self.slow.take().filter(|it| clock::now() < it.0).unwrap_or_else(|| {
            let outcome = self.check_gate(subject).and_then(|()| check_flowtables(subject));
            (clock::now() + if outcome.is_ok() { PASSED_FOR } else { FAILED_FOR }, outcome)
        });
        self.slow = Some((until, outcome.clone()));
        outcome?;
        sound.map_or(Ok(()), |sound| self.check_probe(&sound, subject.seat))
    }

    /// Gives `None` for an armed member whose database has hung since this agent began.
    fn check_open_vswitch(&mut self, subject: &Subject, links: &[Link]) -> Result<Option<&Switch>> {
        let read = subject.unless_late(Switch::read()).map_err(|error| {
            let socket = open_vswitch::SOCKET;
            format!("its Open vSwitch cannot be read ({error}); it must listen at {socket}, as root")
        })?;
        self.switch = read.or(self.switch.take());
        let Some(switch) = &self.switch else { return Ok(None) };
        if switch.offloads() {
            self.paths.set(Flag::Offloaded, true).map_err(|_| RUN_IS_FULL)?;
        }
        if self.paths.read(Flag::Offloaded) != Ok(false) {
            return Err(
                "its Open vSwitch offloads or has done so in this boot (hw-offload), which may bypass the valve; \
                 disable that and reboot, or use a BMC"
                    .into(),
            );
        }
        match switch.untested().or_else(|| switch.unknown_datapath(links)) {
            Some(hindrance) => Err(hindrance),
            None if subject.may_use_open_vswitch => Ok(Some(switch)),
            None => Err(OPEN_VSWITCH_IS_NEW.to_owned()),
        }
    }

    fn check_holder(&mut self, subject: &Subject) -> Result<()> {
        let needs_start = self.has_systemd && !subject.is_stopping && !Daemon::Holder.is_running(&self.paths);
        if needs_start {
            systemctl(&["start", "apelora-valve.service"], PATIENCE);
        }
        // An older holder resets its host at a signal, so only a release ends it.
        let holder = Daemon::Holder.pid(&self.paths).filter(|_| self.has_systemd);
        if holder.is_some_and(|pid| process::is_program_replaced(pid.as_raw_nonzero())) {
            return Err(
                "its valve's process is from before an upgrade; that ends once the member is released".into(),
            );
        }
        let answer = control::ask(&self.paths, &Request::Check);
        self.silent = if answer.is_ok() { 0 } else { self.silent + 1 };
        match answer {
            Ok(answer) => answer,
            Err(_) if subject.is_armed && self.silent < SILENT_CHECKS => Ok(()),
            Err(_) => Err("its valve's process does not answer; see `systemctl status apelora-valve`".into()),
        }
    }

    fn check_gate(&self, subject: &Subject) -> Result<()> {
        if !self.has_systemd {
            return Ok(());
        }
        let shown = systemctl(&["show", "--property=Id,ExecStartPre", "incus.service"], PATIENCE);
        // A busy systemd is no reason for a release.
        let shown = shown.filter(|shown| shown.contains("Id="));
        if shown.map_or(subject.is_armed, |shown| shown.contains("apelora-lease wait")) {
            return Ok(());
        }
        Err("its Incus would not wait for the lease after a boot; run Incus as incus.service, with the package's \
             drop-in apelora-lease.conf"
            .into())
    }

    fn check_probe(&mut self, roster: &Roster, seat: Seat) -> Result<()> {
        let generation = roster.generation;
        if self.paths.is_set(Flag::Probed(generation)) {
            return Ok(());
        }
        if let Some((_, _, why)) = self.probed.as_ref().filter(|it| clock::now() < it.0 && it.1 == generation)
        {
            return Err(why.clone());
        }
        probe::run(roster, seat).inspect_err(|why| {
            let pause = if why.starts_with(probe::UNFINISHED) { Duration::ZERO } else { FAILED_FOR };
            self.probed = Some((clock::now() + pause, generation, why.clone()));
        })?;
        self.paths.set(Flag::Probed(generation), true).map_err(|_| RUN_IS_FULL.into())
    }
}

fn check_tc(subject: &Subject, links: &[Link]) -> Result<()> {
    if subject.read("tc actions", netlink::has_tc_redirect())? == Some(true) {
        return Err(
            "it has a tc redirect or mirror, which bypasses the valve; remove what `tc actions list action \
                    mirred` shows, or use a BMC"
                .to_owned(),
        );
    }
    let opaque = subject.read("tc filters", netlink::opaque_tc_filters())?.unwrap_or_default();
    match links.iter().find(|link| opaque.contains(&link.index)) {
        Some(Link { name, .. }) => Err(format!(
            "its device {name} has a tc filter with BPF or offload, which may bypass the valve; remove it, or use a BMC"
        )),
        None => Ok(()),
    }
}

fn check_flowtables(subject: &Subject) -> Result<()> {
    let listed = Nft::start().map_err(io::Error::other).and_then(|mut nft| {
        let listed = nft.run("list flowtables");
        listed.map_err(|why| {
            io::Error::new(if nft.is_stuck() { io::ErrorKind::TimedOut } else { io::ErrorKind::Other }, why)
        })
    });
    let listed = subject.read("flowtables", listed)?.unwrap_or_default();
    match listed.lines().find_map(|line| line.trim().strip_prefix("flowtable ")?.split(' ').next()) {
        Some(name) => {
            Err(format!("its firewall has the flowtable {name}, which may bypass the valve; remove it"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use apelora_lease::Phase;

    use super::*;

    #[test]
    fn what_cannot_be_read_is_a_hindrance_but_a_timeout_releases_nobody() {
        use io::ErrorKind::{PermissionDenied, WouldBlock};
        let roster = crate::state::tests::roster(Phase::On);
        for (is_armed, error, hinders) in
            [(false, WouldBlock, true), (true, WouldBlock, false), (true, PermissionDenied, true)]
        {
            let subject = Subject {
                roster: roster.clone(),
                seat: 0,
                is_armed,
                is_stopping: false,
                may_use_open_vswitch: true,
            };
            assert_eq!(
                subject.read::<()>("devices", Err(error.into())).is_err(),
                hinders,
                "{is_armed} {error}"
            );
        }
    }
}
