//! The faults injected into a simulation run, and the operators' reactions to them.

use apelora_fencing::Incarnation;
use apelora_fencing::map::MapState;

use super::END;
use super::rng::Rng;
use super::server::Cut;
use super::shell::Night;

/// A fault of the site, the database or the workers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    PowerLoss {
        with_bmc: bool,
    },
    Hang,
    Cut(Cut),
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
}

/// A scheduled follow-up to a fault, such as its repair.
#[derive(Clone, Copy, Debug)]
pub(super) enum ScriptEvent {
    Fault(Fault, usize),
    Unlock(usize),
    MapBack,
    Boot(usize),
    Confirm { whom: usize, looks: bool },
}

pub(super) fn faults(rng: &mut Rng, members: usize) -> Vec<(u64, ScriptEvent)> {
    let mut script = Vec::new();
    let victim = rng.index(members);
    for i in 0..rng.range(1..6) {
        let at = rng.range(60_000..400_000);
        let whom = if i > 0 && rng.once_in(3) { rng.index(members) } else { victim };
        let long = rng.range(5_000..120_000);
        let fault = match rng.range(0..32) {
            0..=2 => Fault::PowerLoss { with_bmc: rng.once_in(3) },
            3..=5 => Fault::Hang,
            6 | 7 => Fault::Cut(rng.pick(&[Cut::Cluster, Cut::ClusterAndWorkers])),
            8 => Fault::Reboot(rng.range(1_000..300_000)),
            9 => Fault::HalfOfAll,
            10 => Fault::SkewedResponder(long),
            11 => Fault::MuteCluster(long),
            12 => Fault::OneEndpoint(long),
            13 => Fault::BmcAway(long),
            14 => Fault::Evacuated,
            15 | 16 => Fault::Database(rng.range(1_000..50_000)),
            17 => Fault::DatabaseClock(rng.range(1_000..40_000)),
            18 => Fault::Restored,
            19 => Fault::Suspend(rng.range(2_000..90_000)),
            20 | 21 => Fault::Kill,
            22 => Fault::InvalidMap(long),
            23 => Fault::EditedMap,
            24 => Fault::Lock(long),
            25 => Fault::Outage(rng.range(1_000..200_000)),
            26 | 27 => Fault::BmcRestarts(rng.range(5_000..30_000)),
            28 => Fault::NoWorker(rng.range(30_000..300_000)),
            29 => Fault::BackForAMoment(rng.range(5_000..60_000)),
            30 => Fault::WrongPerson(rng.range(30_000..100_000)),
            _ => Fault::Person(rng.range(1_000..100_000)),
        };
        script.push((at, ScriptEvent::Fault(fault, whom)));
        if rng.once_in(3) {
            script.push((at + rng.range(20_000..300_000), ScriptEvent::Fault(Fault::Return, whom)));
        }
    }
    script
}

pub(super) fn happens(night: &mut Night, later: ScriptEvent) -> Vec<(u64, ScriptEvent)> {
    let now = night.now;
    match later {
        ScriptEvent::Fault(fault, whom) => strikes(night, fault, whom),
        ScriptEvent::Unlock(whom) => {
            let name = night.site.servers[whom].name.clone();
            night.store.set_held(&name, false);
            Vec::new()
        }
        ScriptEvent::MapBack => {
            night.site.edit_map();
            Vec::new()
        }
        ScriptEvent::Boot(whom) => {
            let server = &mut night.site.servers[whom];
            server.bmc_away_until = now;
            server.off_at = None;
            server.back_at = Some(now);
            host_dies(night, whom);
            Vec::new()
        }
        ScriptEvent::Confirm { whom, looks } => {
            let server = night.site.servers[whom].clone();
            // The confirmation is for the incarnation that the person saw.
            let shown = night.store.members.get(&server.name).map_or(Incarnation(0), |m| m.incarnation);
            if (!looks || !server.powered) && now >= night.db_away_until {
                let at = night.db_now();
                if night.store.confirm_off(at, &server.name, shown, false).is_ok() {
                    night.ghosts.count("a person confirmed");
                    if server.powered {
                        night.ghosts.wrong_word.push(server.name);
                    }
                }
            }
            Vec::new()
        }
    }
}

fn strikes(night: &mut Night, fault: Fault, whom: usize) -> Vec<(u64, ScriptEvent)> {
    let now = night.now;
    let mut more = Vec::new();
    let server = &mut night.site.servers[whom];
    match fault {
        Fault::PowerLoss { with_bmc } => {
            if with_bmc {
                server.bmc_away_until = END;
            }
            loses_power(night, whom);
        }
        Fault::Hang => server.hung = true,
        Fault::Cut(cut) => server.cut = Some(cut),
        Fault::Reboot(after) => {
            server.back_at = Some(now + after);
            loses_power(night, whom);
        }
        Fault::HalfOfAll => {
            (0..night.site.servers.len().div_ceil(2)).for_each(|n| loses_power(night, n));
        }
        Fault::Outage(spread) => {
            night.site.outage_at = Some(now);
            for n in 0..night.site.servers.len() {
                let after = 20_000 + night.rng.range(0..spread);
                night.site.servers[n].back_at = Some(now + after);
                loses_power(night, n);
            }
        }
        Fault::SkewedResponder(long) => night.site.skewed_until = now + long,
        Fault::MuteCluster(long) => night.site.mute_until = now + long,
        Fault::OneEndpoint(long) => night.site.alone_until = now + long,
        Fault::BmcAway(long) => server.bmc_away_until = server.bmc_away_until.max(now + long),
        Fault::BmcRestarts(long) => {
            server.bmc_away_until = server.bmc_away_until.max(now + 5_000);
            server.reads_off_until = now + 5_000 + long;
        }
        Fault::Evacuated => {
            server.evacuated = true;
            loses_power(night, whom);
        }
        Fault::Database(long) => night.db_away_until = now + long,
        Fault::DatabaseClock(ahead) => night.db_offset += ahead,
        Fault::Restored => night.store.history_gap_at = Some(night.db_now()),
        Fault::Suspend(long) => night.workers[whom % 2].away_until = now + long,
        Fault::NoWorker(long) => {
            for w in 0..2 {
                night.kill(w);
                night.workers[w].away_until = night.workers[w].away_until.max(now + long);
            }
        }
        Fault::Kill => {
            let w = night.workers.iter().position(|w| w.supervisor.is_some()).unwrap_or(whom % 2);
            night.kill(w);
            night.workers[w].away_until = now + 5_000;
        }
        Fault::InvalidMap(long) => {
            night.site.map = MapState::Invalid;
            more.push((now + long, ScriptEvent::MapBack));
        }
        Fault::EditedMap => night.site.edit_map(),
        Fault::Lock(long) => {
            let name = server.name.clone();
            night.store.set_held(&name, true);
            more.push((now + long, ScriptEvent::Unlock(whom)));
        }
        Fault::Return => more.push((now, ScriptEvent::Boot(whom))),
        Fault::BackForAMoment(after) => {
            let runs = now + server.boots_for;
            more.push((now, ScriptEvent::Boot(whom)));
            more.push((runs + after, ScriptEvent::Fault(Fault::Cut(Cut::ClusterAndWorkers), whom)));
        }
        Fault::Person(after) => {
            loses_power(night, whom);
            more.push((now + after, ScriptEvent::Confirm { whom, looks: true }));
        }
        Fault::WrongPerson(after) => {
            server.hung = true;
            more.push((now + after, ScriptEvent::Confirm { whom, looks: false }));
        }
    }
    more
}

fn loses_power(night: &mut Night, whom: usize) {
    night.site.servers[whom].goes_off(night.now);
    host_dies(night, whom);
}

/// Stops any worker that runs on the failed server `whom`. The worker starts again when that server does.
fn host_dies(night: &mut Night, whom: usize) {
    let server = &night.site.servers[whom];
    let back = server.back_at.map_or(u64::MAX / 2, |back| back + server.boots_for);
    for w in 0..2 {
        if night.workers[w].host.as_ref() == Some(&night.site.servers[whom].name) {
            night.kill(w);
            night.workers[w].away_until = back;
        }
    }
}
