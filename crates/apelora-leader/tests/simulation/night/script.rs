//! The faults injected into a simulation run, and the operators' reactions to them.

use apelora_fencing::Incarnation;
use apelora_fencing::bmc_map::MapState;
use apelora_fencing::cluster_view::{EvacuationStatus, NewConnection};

use super::network_lease::{self, LeaseFault};
use super::rng::Rng;
use super::server::{Daemon, Partition};
use super::stories::{self, InstanceFault};
use super::workers::Night;
use super::{END, NEVER};

/// How long a clean shutdown takes, in milliseconds.
const SHUTDOWN_TIME: u64 = 25_000;

/// A fault of the site, the database or the workers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    PowerLoss {
        with_bmc: bool,
    },
    Hang,
    Partition(Partition),
    /// The server gets its networks back, and does not reboot.
    Reconnect,
    /// New connections to the cluster fail in this way for the given number of milliseconds.
    NoConnection(NewConnection, u64),
    Reboot(u64),
    HalfOfAll,
    /// All members lose power. Power returns to each member within the given number of milliseconds.
    Outage(u64),
    SkewedResponder(u64),
    MuteCluster(u64),
    OneEndpoint(u64),
    BmcAway(u64),
    /// The BMC restarts and falsely reads Off for the given number of milliseconds.
    BmcRestarts(u64),
    /// The BMC needs the given number of milliseconds for each answer.
    SlowBmc(u64),
    /// The BMC's first provider declines some power-offs, and may ask for a pause in milliseconds.
    BusyBmc {
        refusals: u32,
        retry_after: Option<u64>,
    },
    /// The BMC refuses the worker's password for the given number of milliseconds.
    WrongPassword(u64),
    /// The server's Incus daemon is not up for the given number of milliseconds.
    Daemon(Daemon, u64),
    /// The server takes a shutdown lock and stops. During a reboot, its BMC reads On all the time.
    Shutdown {
        reboots: bool,
    },
    DisablePowerOff,
    /// A person runs `apelora disable`, and `apelora enable` after the given number of milliseconds.
    Disable(u64),
    /// The cluster lists the server with this status. Its instances stay where they are.
    Marked(EvacuationStatus),
    Evacuated,
    Database(u64),
    DatabaseClock(u64),
    Restored,
    Suspend(u64),
    /// All workers are down for the given number of milliseconds.
    NoWorker(u64),
    Kill,
    InvalidMap(u64),
    EditedMap,
    Lock(u64),
    Return,
    /// The server comes back and receives an instance. After the given number of milliseconds, the server is
    /// cut off from the network.
    BackForAMoment(u64),
    Person(u64),
    /// The server hangs. After the given delay, a person wrongly confirms that it is off.
    WrongPerson(u64),
    Instances(InstanceFault),
    Lease(LeaseFault),
}

impl Fault {
    /// Whether a BMC or a person says that a running server is off.
    pub(crate) const fn is_lie(self) -> bool {
        matches!(
            self,
            Self::BmcRestarts(_) | Self::WrongPerson(_) | Self::Instances(InstanceFault::FalseOff(_))
        )
    }
}

/// A scheduled fault, or a follow-up such as its repair.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ScriptEvent {
    Fault(Fault, usize),
    Unlock(usize),
    DaemonBack(usize),
    MapBack,
    Enable,
    Boot(usize),
    Confirm { target: usize, checks_power: bool },
}

pub(super) fn random_script(rng: &mut Rng, members: usize) -> Vec<(u64, ScriptEvent)> {
    let mut script = Vec::new();
    let victim = rng.index(members);
    for i in 0..rng.range(1..6) {
        let at = rng.range(60_000..400_000);
        let target = if i > 0 && rng.once_in(3) { rng.index(members) } else { victim };
        let duration = rng.range(5_000..120_000);
        let fault = match rng.range(0..42) {
            0..=2 => Fault::PowerLoss { with_bmc: rng.once_in(3) },
            3..=5 => Fault::Hang,
            6 | 7 => Fault::Partition(rng.pick(&[Partition::Cluster, Partition::ClusterAndWorkers])),
            8 => Fault::Reboot(rng.range(1_000..300_000)),
            9 => Fault::HalfOfAll,
            10 => Fault::SkewedResponder(duration),
            11 => Fault::MuteCluster(duration),
            12 => Fault::OneEndpoint(duration),
            13 => Fault::BmcAway(duration),
            14 => Fault::Evacuated,
            15 | 16 => Fault::Database(rng.range(1_000..50_000)),
            17 => Fault::DatabaseClock(rng.range(1_000..40_000)),
            18 => Fault::Restored,
            19 => Fault::Suspend(rng.range(2_000..90_000)),
            20 | 21 => Fault::Kill,
            22 => Fault::InvalidMap(duration),
            23 => Fault::EditedMap,
            24 => Fault::Lock(duration),
            25 => Fault::Outage(rng.range(1_000..200_000)),
            26 | 27 => Fault::BmcRestarts(rng.range(5_000..30_000)),
            28 => Fault::NoWorker(rng.range(30_000..300_000)),
            29 => Fault::BackForAMoment(rng.range(5_000..60_000)),
            30 => Fault::WrongPerson(rng.range(30_000..100_000)),
            31 => Fault::SlowBmc(rng.range(3_000..30_000)),
            32 | 33 => Fault::BusyBmc {
                refusals: rng.range(1..7) as u32,
                retry_after: rng.once_in(2).then_some(duration),
            },
            34 => Fault::WrongPassword(duration),
            35 | 36 => Fault::Daemon(rng.pick(&[Daemon::Stopping, Daemon::Away]), rng.range(5_000..800_000)),
            37 | 38 => Fault::Shutdown { reboots: !rng.once_in(3) },
            39 => Fault::DisablePowerOff,
            40 => Fault::Marked(rng.pick(&[EvacuationStatus::Evacuating, EvacuationStatus::Restoring])),
            _ => Fault::Person(rng.range(1_000..100_000)),
        };
        script.push((at, ScriptEvent::Fault(fault, target)));
        if rng.once_in(3) {
            let fault = Fault::Instances(stories::random_fault(rng));
            script.push((at - 30_000 + rng.range(0..200_000), ScriptEvent::Fault(fault, target)));
        }
        if rng.once_in(3) {
            script.push((at + rng.range(20_000..300_000), ScriptEvent::Fault(Fault::Return, target)));
        }
    }
    script
}

pub(super) fn apply_event(night: &mut Night, event: ScriptEvent) -> Vec<(u64, ScriptEvent)> {
    let now = night.now;
    match event {
        ScriptEvent::Fault(fault, target) => inject_fault(night, fault, target),
        ScriptEvent::Unlock(target) => {
            let name = night.site.servers[target].name.clone();
            night.store.set_power_locked(&name, false);
            Vec::new()
        }
        ScriptEvent::DaemonBack(target) => {
            night.site.servers[target].daemon = Daemon::Up;
            Vec::new()
        }
        ScriptEvent::Enable => {
            night.store.enabled = Some(true);
            Vec::new()
        }
        ScriptEvent::MapBack => {
            night.site.edit_map();
            Vec::new()
        }
        ScriptEvent::Boot(target) => {
            let server = &mut night.site.servers[target];
            server.bmc_away_until = now;
            server.off_at = None;
            server.back_at = Some(now);
            stop_workers_on(night, target);
            Vec::new()
        }
        ScriptEvent::Confirm { target, checks_power } => {
            let server = &night.site.servers[target];
            // The confirmation is for the incarnation that the person saw.
            let incarnation = night.store.members.get(&server.name).map_or(Incarnation(0), |m| m.incarnation);
            if (!checks_power || !server.powered) && now >= night.db_away_until {
                let at = night.db_now();
                if night.store.confirm_off(at, &server.name, incarnation, false).is_ok() {
                    night.invariants.count("a person confirmed");
                    night.invariants.on_proof(now, target, &night.site, &night.store);
                }
            }
            Vec::new()
        }
    }
}

fn inject_fault(night: &mut Night, fault: Fault, target: usize) -> Vec<(u64, ScriptEvent)> {
    let now = night.now;
    let mut follow_ups = Vec::new();
    let server = &mut night.site.servers[target];
    let has_working_bmc = now >= server.bmc_away_until.max(server.wrong_password_until);
    if has_working_bmc {
        // It counts only if this fault ends that.
        server.bmc_failed_at = now;
    }
    match fault {
        Fault::PowerLoss { with_bmc } => {
            if with_bmc {
                server.bmc_away_until = END;
            }
            cut_power(night, target);
        }
        Fault::Instances(fault) => follow_ups = stories::inject(night, fault, target),
        Fault::Lease(fault) => follow_ups = network_lease::inject(night, fault, target),
        Fault::Hang => server.hung = true,
        Fault::Reconnect if server.partition.is_some() => {
            (server.partition, server.reconnected_at) = (None, now);
        }
        Fault::NoConnection(failure, duration) => night.site.no_connection = (now..now + duration, failure),
        Fault::Partition(partition) => server.partition = Some(partition),
        Fault::Reboot(after) => {
            server.back_at = Some(now + after);
            cut_power(night, target);
        }
        Fault::HalfOfAll => {
            (0..night.site.servers.len().div_ceil(2)).for_each(|n| cut_power(night, n));
        }
        Fault::Outage(spread) => {
            night.site.outage_at = Some(now);
            for n in 0..night.site.servers.len() {
                let after = 20_000 + night.rng.range(0..spread);
                night.site.servers[n].back_at = Some(now + after);
                cut_power(night, n);
            }
        }
        Fault::SkewedResponder(duration) => night.site.skewed_until = now + duration,
        Fault::MuteCluster(duration) => night.site.mute_until = now + duration,
        Fault::OneEndpoint(duration) => night.site.single_view_until = now + duration,
        Fault::BmcAway(duration) => server.bmc_away_until = server.bmc_away_until.max(now + duration),
        Fault::BmcRestarts(duration) => {
            server.bmc_away_until = server.bmc_away_until.max(now + 5_000);
            server.reads_off_until = now + 5_000 + duration;
        }
        Fault::SlowBmc(delay) => server.bmc_delay = delay,
        Fault::BusyBmc { refusals, retry_after } => server.busy = (refusals, retry_after),
        Fault::WrongPassword(duration) => server.wrong_password_until = now + duration,
        Fault::Daemon(daemon, duration) if server.runs(now) && !server.hung => {
            server.set_daemon(daemon, now);
            follow_ups.push((now + duration, ScriptEvent::DaemonBack(target)));
        }
        Fault::Shutdown { reboots } if server.runs(now) && !server.hung => {
            if let Some(row) =
                night.store.members.get_mut(&server.name).filter(|_| now >= night.db_away_until)
            {
                row.shutdown_lock = Some(super::site::ms(now + night.db_offset));
            }
            server.set_daemon(Daemon::Stopping, now);
            let end = ScriptEvent::Fault(Fault::PowerLoss { with_bmc: false }, target);
            follow_ups.push((now + SHUTDOWN_TIME, if reboots { ScriptEvent::Boot(target) } else { end }));
        }
        Fault::Daemon(..) | Fault::Shutdown { .. } | Fault::Reconnect => {}
        Fault::DisablePowerOff => {
            night.store.members.entry(server.name.clone()).or_default().disable_power_off = true;
        }
        Fault::Disable(duration) => {
            night.store.enabled = Some(false);
            follow_ups.push((now + duration, ScriptEvent::Enable));
        }
        Fault::Marked(status) => (server.evacuated, server.evacuation) = (true, status),
        Fault::Evacuated => {
            (server.evacuated, server.evacuation) = (true, EvacuationStatus::Evacuated);
            stories::evacuate(night, target);
            cut_power(night, target);
        }
        Fault::Database(duration) => night.db_away_until = now + duration,
        Fault::DatabaseClock(ahead) => night.db_offset += ahead,
        Fault::Restored => night.store.history_gap_at = Some(night.db_now()),
        Fault::Suspend(duration) => night.workers[target % 2].away_until = now + duration,
        Fault::NoWorker(duration) => {
            for w in 0..2 {
                night.kill(w);
                night.workers[w].away_until = night.workers[w].away_until.max(now + duration);
            }
        }
        Fault::Kill => {
            let w = night.workers.iter().position(|w| w.supervisor.is_some()).unwrap_or(target % 2);
            night.kill(w);
            night.workers[w].away_until = now + 5_000;
        }
        Fault::InvalidMap(duration) => {
            (night.site.map, night.site.map_invalid_until) = (MapState::Invalid, now + duration);
            follow_ups.push((now + duration, ScriptEvent::MapBack));
        }
        Fault::EditedMap => night.site.edit_map(),
        Fault::Lock(duration) => {
            let name = server.name.clone();
            night.store.set_power_locked(&name, true);
            follow_ups.push((now + duration, ScriptEvent::Unlock(target)));
        }
        Fault::Return => follow_ups.push((now, ScriptEvent::Boot(target))),
        Fault::BackForAMoment(after) => {
            let runs = now + server.boot_duration;
            follow_ups.push((now, ScriptEvent::Boot(target)));
            follow_ups.push((
                runs + after,
                ScriptEvent::Fault(Fault::Partition(Partition::ClusterAndWorkers), target),
            ));
        }
        Fault::Person(after) => {
            cut_power(night, target);
            follow_ups.push((now + after, ScriptEvent::Confirm { target, checks_power: true }));
        }
        Fault::WrongPerson(after) => {
            server.hung = true;
            follow_ups.push((now + after, ScriptEvent::Confirm { target, checks_power: false }));
        }
    }
    follow_ups
}

fn cut_power(night: &mut Night, target: usize) {
    night.site.servers[target].power_off(night.now);
    stop_workers_on(night, target);
}

/// Stops any worker that runs on the failed server `target`. The worker starts again when that server does.
pub(super) fn stop_workers_on(night: &mut Night, target: usize) {
    let server = &night.site.servers[target];
    let back = server.back_at.map_or(NEVER, |back| back + server.boot_duration);
    for w in 0..2 {
        if night.workers[w].host.as_ref() == Some(&night.site.servers[target].name) {
            night.kill(w);
            night.workers[w].away_until = back;
        }
    }
}
