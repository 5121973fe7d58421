//! Exhaustive searches from states that take more events than a search from the start can afford.

use apelora_galera::Hold;

use crate::search::explore;
use crate::steps::Event;
use crate::steps::Step::{self, Order, Partition, PowerOn, Start, Stop, Write};
use crate::world::{Command, Hosts, Unit, World};

const fn cut(hosts: Hosts) -> Step {
    Step::PowerCut { hosts, origin: None }
}

fn has_settled(world: &World, hosts: Hosts) -> bool {
    world.select(|host| host.unit == Unit::Primary && host.record.is_settled) == hosts
}

#[test]
fn proposer_loses_power_with_the_permission_to_bootstrap() {
    let world = World::new(3)
        .then(&[Stop(0), Start(0), cut(0b110), PowerOn(1), PowerOn(2)])
        .until(|world| world.hosts[0].record.hold == Some(Hold::Bootstrapping))
        .then(&[cut(0b001)]);
    explore(&world, &[Event::Order]).unwrap();
}

#[test]
fn last_host_to_stop_is_declared_lost() {
    let world = World::new(3).then(&[Stop(0), Stop(1), Stop(2), cut(0b100), Start(0), Start(1)]);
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
