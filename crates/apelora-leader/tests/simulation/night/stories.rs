//! Faults that concern instances, and chains of faults that independent random choices would rarely produce.

use apelora_fencing::recovery::RestartStep;

use super::END;
use super::instances::Guest;
use super::rng::Rng;
use super::script::{Fault, ScriptEvent};
use super::server::{BmcBehaviour, Partition};
use super::workers::Night;

/// A fault or a person's action that concerns instances.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InstanceFault {
    /// A person creates an instance on the server.
    Create,
    /// A person stops one of the server's instances, or starts it if it is stopped.
    Toggle,
    /// A person moves one of the server's running instances to the next server.
    Move,
    /// A person tries out an instance that a restart has left stopped, and stops it again at once.
    TryOut,
    /// All members are in maintenance for the given number of milliseconds.
    NoTargets(u64),
    /// No member tells its uptime for the given number of milliseconds.
    NoUptime(u64),
    /// The server is cut off. Its BMC ignores power-offs, and reads Off for the given number of milliseconds.
    FalseOff(u64),
    /// The server boots while its BMC is unreachable, and is cut off after the given number of milliseconds.
    BackUnnoticed(u64),
    /// A server crashes that has received an instance and not started it. It may be switched on again later.
    TargetFails(Option<u64>),
    /// One of the server's running instances goes into `Error`. Incus sends no event for that.
    Error,
    /// One of the server's instances fails its starts there from now on, also at a boot.
    FailsStarts,
    /// A person runs `move-back` for the server, which stops one instance that was taken from it.
    MoveBack,
    /// The command moves the instance with this index to the server.
    Returns(usize),
    /// The command starts the instance with this index, if that is on the server.
    StartsAgain(usize),
}

/// Returns a fault that can be mixed into any script.
pub(super) fn random_fault(rng: &mut Rng) -> InstanceFault {
    let duration = rng.range(5_000..300_000);
    match rng.range(0..8) {
        0 => InstanceFault::Create,
        1 | 2 => InstanceFault::Toggle,
        3 => InstanceFault::Move,
        4 => InstanceFault::TryOut,
        5 => InstanceFault::NoTargets(duration),
        6 => InstanceFault::NoUptime(duration),
        _ => InstanceFault::TargetFails(rng.once_in(2).then_some(duration)),
    }
}

/// Returns a chain of faults around one recovery, with random times.
pub(super) fn random_story(rng: &mut Rng, members: usize) -> Vec<(u64, ScriptEvent)> {
    use InstanceFault::{BackUnnoticed, FalseOff, NoTargets, NoUptime, TargetFails, TryOut};
    let (victim, start) = (rng.index(members), rng.range(30_000..60_000));
    let mut secs = |range: std::ops::Range<u64>| rng.range(range.start * 1_000..range.end * 1_000);
    let stories = [
        // A false proof ends, before or after the instance's new server fails too.
        vec![
            (0, Fault::Instances(FalseOff(secs(70..400)))),
            (secs(100..250), Fault::Instances(TargetFails(None))),
        ],
        vec![
            (0, Fault::Instances(FalseOff(secs(200..400)))),
            (secs(100..200), Fault::Instances(TargetFails(Some(secs(60..150))))),
        ],
        // The server is back for a moment while its instances wait, and the leader changes.
        vec![
            (0, Fault::Hang),
            (secs(45..55), Fault::Instances(NoTargets(secs(300..600)))),
            (secs(70..120), Fault::Instances(BackUnnoticed(secs(1..9)))),
            (secs(250..500), Fault::Kill),
        ],
        // The server returns between the move and the start, and a person deals with the instance.
        vec![
            (0, Fault::Hang),
            (0, Fault::Instances(NoUptime(secs(0..700)))),
            (secs(50..150), Fault::Return),
            (secs(200..500), Fault::Instances(TryOut)),
            (secs(300..600), Fault::Instances(TryOut)),
        ],
    ];
    let story = &stories[rng.index(stories.len())];
    story.iter().map(|(after, fault)| (start + after, ScriptEvent::Fault(*fault, victim))).collect()
}

/// Injects `fault` at server `n`. Returns the events that follow from it.
pub(super) fn inject(night: &mut Night, fault: InstanceFault, n: usize) -> Vec<(u64, ScriptEvent)> {
    let now = night.now;
    let is_moved_and_stopped = |guest: &&Guest| {
        guest.is_wanted && !guest.runs_at_its_location() && night.site.is_connected(guest.location)
    };
    let waiting = night
        .guests
        .all
        .iter()
        .find(is_moved_and_stopped)
        .map(|guest| (night.guests.index(&guest.id), guest.location));
    let server = &mut night.site.servers[n];
    match fault {
        InstanceFault::NoTargets(duration) => night.guests.no_targets_until = now + duration,
        InstanceFault::NoUptime(duration) => night.site.no_uptime_until = now + duration,
        InstanceFault::FalseOff(duration) => {
            server.partition = Some(Partition::ClusterAndWorkers);
            (server.bmc, server.reads_off_until) = (BmcBehaviour::Ignores, now + duration);
            server.reads_off_for_minutes = true;
        }
        InstanceFault::BackUnnoticed(after) => {
            let cut = Fault::Partition(Partition::ClusterAndWorkers);
            return vec![
                (now, ScriptEvent::Boot(n)),
                (now, ScriptEvent::Fault(Fault::BmcAway(END), n)),
                (now + server.boot_duration + after, ScriptEvent::Fault(cut, n)),
            ];
        }
        InstanceFault::TargetFails(back_after) => {
            let fault = back_after.map_or(Fault::Hang, Fault::Reboot);
            return waiting.map(|(_, target)| (now, ScriptEvent::Fault(fault, target))).into_iter().collect();
        }
        InstanceFault::TryOut => {
            if let Some((g, _)) = waiting.filter(|_| night.site.is_readable(now)) {
                start_by_hand(night, g);
                stop_by_hand(night, g);
            }
        }
        InstanceFault::Error | InstanceFault::FailsStarts => {
            let mut own =
                night.guests.all.iter_mut().filter(|guest| guest.location == n && guest.runs_on == [n]);
            match own.next() {
                Some(guest) if matches!(fault, InstanceFault::Error) => guest.is_in_error = true,
                Some(guest) => guest.fails_on = Some(n),
                None => {}
            }
        }
        InstanceFault::MoveBack | InstanceFault::Returns(_) | InstanceFault::StartsAgain(_) => {
            let next =
                move_back(night, fault, n).map(|(step, n)| ScriptEvent::Fault(Fault::Instances(step), n));
            return next.map(|event| (now + night.rng.range(1_000..10_000), event)).into_iter().collect();
        }
        InstanceFault::Create | InstanceFault::Toggle | InstanceFault::Move => act_on_server(night, fault, n),
    }
    Vec::new()
}

/// Takes one step of `move-back` for server `n`. Returns the next step, and the server that it concerns.
fn move_back(night: &mut Night, step: InstanceFault, n: usize) -> Option<(InstanceFault, usize)> {
    let Night { site, guests, tables, now, .. } = night;
    let works = |n: usize| site.is_readable(*now) && site.is_connected(n) && site.status(n, *now).is_alive();
    match step {
        InstanceFault::Returns(g) => {
            let guest = &mut guests.all[g];
            if works(n) && works(guest.location) && guest.runs_on.is_empty() {
                guest.relocate(n, site);
            }
            Some((InstanceFault::StartsAgain(g), guest.location))
        }
        InstanceFault::StartsAgain(g) if works(n) && guests.all[g].location == n => {
            start_by_hand(night, g);
            night.guests.all[g].edit().was_running = true;
            None
        }
        InstanceFault::MoveBack if works(n) => {
            let was_taken = |guest: &Guest| {
                let mut restarts = tables.restarts.iter().filter(|(key, _)| key.instance == guest.id);
                restarts.any(|(key, _)| key.member == site.servers[n].name)
                    && restarts.all(|(_, (row, _, _))| row.step == RestartStep::Done)
            };
            let g = guests.all.iter().position(|guest| {
                guest.location != n
                    && works(guest.location)
                    && guest.runs_on == [guest.location]
                    && !guest.is_in_error
                    && guest.settings.volumes.is_empty()
                    && was_taken(guest)
            })?;
            // The command sets the last power state again after its stop.
            guests.all[g].runs_on.clear();
            night.invariants.count("an instance was moved back");
            Some((InstanceFault::Returns(g), n))
        }
        _ => None,
    }
}

fn act_on_server(night: &mut Night, action: InstanceFault, n: usize) {
    let is_usable = |n: usize| night.site.is_connected(n) && !night.site.servers[n].evacuated;
    if !is_usable(n) || !night.site.is_readable(night.now) {
        return;
    }
    let next = Some((n + 1) % night.site.servers.len()).filter(|next| is_usable(*next));
    let chosen = night.guests.all.iter().rposition(|guest| guest.location == n);
    match (action, chosen) {
        (InstanceFault::Create, _) => {
            let guest = Guest::new(&format!("new{}", night.guests.all.len()), n, &night.site);
            night.guests.all.push(guest);
        }
        (InstanceFault::Toggle, Some(g)) if night.guests.all[g].runs_at_its_location() => {
            stop_by_hand(night, g);
        }
        (InstanceFault::Toggle, Some(g)) => start_by_hand(night, g),
        (InstanceFault::Move, Some(g)) => next.into_iter().for_each(|to| move_by_hand(night, g, to)),
        _ => {}
    }
}

/// Starts an instance. The person is careful, and does not start one that runs elsewhere.
fn start_by_hand(night: &mut Night, g: usize) {
    if night.guests.all[g].runs_on.is_empty() {
        night.guests.start(g, night.now);
        night.check_copies(g, None);
    }
}

fn stop_by_hand(night: &mut Night, g: usize) {
    let guest = &mut night.guests.all[g];
    if guest.runs_on != [guest.location] {
        return;
    }
    guest.stop();
    night.rules.stopped_at.insert(g, night.now);
    let mut restarts = night.tables.restarts.iter().filter(|(key, _)| key.instance == guest.id);
    match restarts
        .any(|(_, (row, _, _))| !row.step.is_final() || (row.step == RestartStep::GaveUp && !row.settled))
    {
        true => night.rules.stopped_in_restart.insert(g),
        false => night.rules.stopped_in_restart.remove(&g),
    };
}

/// Moves a running instance, if Incus would move it and it can run on `to`.
fn move_by_hand(night: &mut Night, g: usize, to: usize) {
    let guest = &mut night.guests.all[g];
    let is_movable = guest.settings.shared_storage && guest.settings.volumes.is_empty();
    if is_movable && guest.runs_on == [guest.location] && guest.fails_on != Some(to) && !guest.is_in_error {
        guest.relocate(to, &night.site);
        guest.runs_on = vec![to];
    }
}

/// Evacuates server `n` as Incus does: running instances move if they can, and are stopped otherwise.
pub(super) fn evacuate(night: &mut Night, n: usize) {
    let is_target =
        |to: &usize| *to != n && night.site.is_connected(*to) && !night.site.servers[*to].evacuated;
    let target = (0..night.site.servers.len()).find(is_target);
    for g in 0..night.guests.all.len() {
        if night.guests.all[g].location == n && night.site.is_connected(n) {
            target.into_iter().for_each(|to| move_by_hand(night, g, to));
        }
        if night.guests.all[g].location == n && night.site.is_connected(n) {
            let guest = &mut night.guests.all[g];
            guest.runs_on.retain(|other| *other != n);
            guest.is_in_error = false;
            // Incus keeps the last power state, so that it can start the instance when the server is restored.
            guest.is_wanted = false;
            night.rules.stopped_in_restart.insert(g);
        }
    }
}
