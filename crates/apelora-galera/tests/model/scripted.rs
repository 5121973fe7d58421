//! Exhaustive searches from states that take more events than a search from the start can afford.

use apelora_galera::Hold;

use crate::fingerprint::fingerprint;
use crate::search::explore;
use crate::steps::Event;
use crate::steps::Step::{self, Heal, Leave, Order, Partition, PowerOn, Start, Stop, Write};
use crate::world::{Command, Hosts, Unit, World, members};

const fn cut(hosts: Hosts) -> Step {
    Step::PowerCut { hosts, flushed: None }
}

fn has_settled(world: &World, hosts: Hosts) -> bool {
    world.select(|host| host.unit == Unit::Primary && host.record.is_settled) == hosts
}

#[test]
fn proposer_loses_power_with_the_permission_to_bootstrap() {
    let world = World::new(3)
        .then(&[Leave(0), Start(0), cut(0b110), PowerOn(1), PowerOn(2)])
        .until(|world| world.hosts[0].record.hold == Some(Hold::Bootstrapping))
        .then(&[cut(0b001)]);
    explore(&world, &[Event::Order]).unwrap();
}

#[test]
fn last_host_to_leave_is_declared_lost() {
    let world = World::new(3).then(&[Leave(0), Leave(1), Leave(2), cut(0b100), Start(0), Start(1)]);
    explore(&world, &[Event::Order]).unwrap();
}

#[test]
fn others_recover_and_commit_while_an_attempt_is_open() {
    let world = World::new(3)
        .then(&[cut(0b001), cut(0b110), PowerOn(0), PowerOn(1), PowerOn(2)])
        .until(|world| world.hosts[0].record.consent.is_some())
        .then(&[Partition(0b001)])
        .until(|world| has_settled(world, 0b110))
        .then(&[Write(0b110), cut(0b110)]);
    explore(&world, &[]).unwrap();
}

#[test]
fn recovery_is_forced_on_a_host_that_has_missed_another() {
    let world = World::new(3)
        .then(&[cut(0b111), PowerOn(0), PowerOn(1)])
        .until(|world| world.hosts[0].unit == Unit::Primary)
        .then(&[cut(0b010), PowerOn(2)])
        .until(|world| has_settled(world, 0b101))
        .then(&[cut(0b101), PowerOn(1), Order(Command { host: 1, lost: 0b101 })])
        .until(|world| has_settled(world, 0b010))
        .then(&[Write(0b010), cut(0b010)]);
    explore(&world, &[]).unwrap();
}

/// Stops the hosts in the order of their numbers, with a commit before each stop. A host whose bit is set in `together`
/// stops at the same moment as the next. The network splits into `split` and the rest before the stop of `split_at`.
fn shut_down(size: usize, together: Hosts, split: Hosts, split_at: usize) -> World {
    let (mut world, mut group) = (World::new(size), 0);
    for host in 0..size {
        if host == split_at {
            world = world.after(Partition(split));
        }
        group |= 1 << host;
        if together >> host & 1 == 0 {
            let writes = world.event_steps(Event::Write);
            world = world.then(&writes).after(Stop(std::mem::take(&mut group)));
        }
    }
    let all = world.all();
    world.then(&[cut(all), Heal])
}

#[test]
fn all_hosts_but_any_one_recover_from_every_shutdown() {
    for size in [3, 5] {
        let (all, choices): (Hosts, Hosts) = ((1 << size) - 1, 1 << (size - 1));
        let splits = (0..size).flat_map(|at| (1..choices).map(move |split| (split, at)));
        let shutdowns =
            splits.chain([(0, 0)]).flat_map(|it| (0..choices).map(move |together| (together, it)));
        let mut seen = std::collections::BTreeSet::new();
        for (together, (split, split_at)) in shutdowns {
            let off = shut_down(size, together, split, split_at);
            if !seen.insert(fingerprint(&off)) {
                continue;
            }
            for survivors in members(all).map(|dead| all & !(1 << dead)) {
                let booted = members(survivors).fold(off.clone(), |world, host| world.after(PowerOn(host)));
                let recovered = booted.until(|world| has_settled(world, survivors));
                assert!(
                    members(survivors)
                        .all(|host| recovered.acknowledged & !recovered.hosts[host].database.commits == 0)
                );
            }
        }
    }
}

#[test]
fn last_host_to_stop_returns_at_any_time() {
    explore(&shut_down(3, 0, 0, 0), &[]).unwrap();
}
