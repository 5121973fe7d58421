//! Varies the BMCs and the cluster of a random night.
//!
//! The choices have a generator of their own, so that a seed's site and script stay what they are.

use apelora_fencing::chassis::Firmware;
use apelora_fencing::cluster_view::NewConnection;

use super::END;
use super::chassis::{Chassis, LONGEST_LAG};
use super::leases::{DEAD_TIME, FAIL_TIME};
use super::rng::Rng;
use super::script::{Fault, ScriptEvent};
use super::server::{BmcBehaviour, Partition, Watchdog};
use super::stories::InstanceFault;
use super::workers::Night;

/// Changes half of the nights. A clean night stays clean.
pub(super) fn vary(seed: u64, night: &mut Night, script: &mut Vec<(u64, ScriptEvent)>) {
    let mut rng = Rng::new(!seed);
    if rng.once_in(2) {
        return;
    }
    night.site.has_events = rng.once_in(2);
    if night.is_single_fault {
        return;
    }
    for server in &mut night.site.servers {
        (server.chassis, server.firmware) = rng.pick(&[
            (Chassis::FollowsPower, Firmware::OpenBmc),
            (Chassis::FollowsPower, Firmware::OpenBmc),
            (Chassis::FollowsPower, Firmware::Unknown),
            (Chassis::FollowsPower, Firmware::Other),
            (Chassis::AlwaysOn, Firmware::Other),
            (Chassis::Absent, Firmware::Other),
            (Chassis::Unreadable, Firmware::Other),
            (Chassis::Unreadable, Firmware::OpenBmc),
        ]);
        if matches!(server.bmc, BmcBehaviour::Good(_)) && rng.once_in(2) {
            server.bmc = BmcBehaviour::Early(rng.range(4_000..LONGEST_LAG + 1));
        }
    }
    let Some(&(at, ScriptEvent::Fault(first, victim))) = script.first() else { return };
    let mut add = |at, fault| script.push((at, ScriptEvent::Fault(fault, victim)));
    match rng.range(0..8) {
        _ if matches!(first, Fault::Instances(InstanceFault::FalseOff(_))) => {
            add(at + rng.range(200_000..600_000), Fault::Reconnect);
        }
        0 | 1 => {
            let failure = rng.pick(&[NewConnection::Certificate, NewConnection::Fails]);
            add(at - 20_000 + rng.range(0..90_000), Fault::NoConnection(failure, rng.range(10_000..300_000)));
        }
        2 => night.site.servers[victim].uuid_unread_until = rng.range(10_000..600_000),
        3 => {
            for guest in night.guests.all.iter_mut().filter(|guest| guest.location == victim) {
                guest.edit().shared_storage = false;
            }
        }
        4 => add(at, Fault::Partition(Partition::ClusterAndWorkers)),
        _ => {}
    }
}

/// Gives the site storage leases with watchdogs, and adds a failure that only a dead lease can prove.
///
/// In a night that is not honest, a third of the watchdogs are broken.
pub(super) fn add_watchdogs(rng: &mut Rng, night: &mut Night, script: &mut Vec<(u64, ScriptEvent)>) {
    (night.site.has_leases, night.site.takes_over_locks) = (true, rng.once_in(2));
    for server in &mut night.site.servers {
        let is_broken = !night.is_honest && rng.once_in(3);
        server.watchdog =
            if is_broken { Watchdog::Broken } else { Watchdog::Fires(rng.range(FAIL_TIME..DEAD_TIME + 1)) };
    }
    let Some(&(at, ScriptEvent::Fault(_, victim))) = script.first() else { return };
    let failure = rng.pick(&[
        Fault::PowerLoss { with_bmc: true },
        Fault::Hang,
        Fault::Partition(Partition::Everything),
    ]);
    let mut add = |at, fault| script.push((at, ScriptEvent::Fault(fault, victim)));
    add(at, failure);
    if !rng.once_in(3) {
        add(at, Fault::BmcAway(END));
    }
    if rng.once_in(3) {
        add(at + rng.range(20_000..400_000), Fault::Reconnect);
    }
}
