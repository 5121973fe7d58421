//! A model checker for the recovery protocol.
//!
//! It runs the crate's own decisions and record transitions against models of [`galera`], the [`agent`] and the start
//! [`gate`], and checks the [`invariants`]. Three hosts are searched exhaustively, with few events in each scenario.
//! Random walks cover many events, and five hosts.
//!
//! Not modelled: interrupted state transfers, failed backups, lost disks, one-way partitions, changes of the host list,
//! and a power cut that reverts Galera's last write of its files. The last node to
//! shut down starts alone at once, whereas the real gate may first look for a cluster (`Record::has_found_no_cluster`).

mod agent;
mod fingerprint;
mod galera;
mod gate;
mod invariants;
#[cfg(test)]
mod scripted;
mod search;
mod steps;
mod world;

use steps::Event::{
    self, Blackout, Cancel, Delay, KillAgent, Leave, Misread, Order, Partition, PowerCut, Stop, StopTogether,
    Write,
};

/// The events of each random walk. At most seven may commit, and the operator gives only one order.
const WALK: [Event; 20] = [
    Write,
    Write,
    Blackout,
    Blackout,
    PowerCut,
    PowerCut,
    Stop,
    Stop,
    StopTogether,
    Leave,
    Leave,
    Leave,
    Partition,
    Partition,
    KillAgent,
    Delay,
    Delay,
    Misread,
    Order,
    Cancel,
];

#[cfg(test)]
mod exhaustive {
    use super::*;

    fn check(events: &[Event]) {
        println!("{events:?}: {} states", search::explore(&world::World::new(3), events).unwrap());
    }

    #[test]
    fn power_cut_on_any_hosts() {
        check(&[PowerCut]);
    }

    #[test]
    fn overlapping_restarts() {
        check(&[Stop, Stop]);
    }

    #[test]
    fn simultaneous_stops() {
        check(&[StopTogether]);
    }

    #[test]
    fn overlapping_clean_leaves() {
        check(&[Leave, Leave, Leave]);
    }

    #[test]
    fn shutdown_during_a_partition() {
        check(&[Partition, Stop]);
    }

    #[test]
    fn blackout_after_a_clean_leave() {
        check(&[Leave, Blackout]);
    }

    #[test]
    fn blackout_after_a_stop() {
        check(&[Stop, Blackout]);
    }

    #[test]
    fn blackout_during_a_partition() {
        check(&[Partition, Blackout]);
    }

    #[test]
    fn commit_before_the_missing_host_returns() {
        check(&[Blackout, Write]);
    }

    #[test]
    fn unreadable_position() {
        check(&[Blackout, Misread]);
    }

    #[test]
    fn forced_recovery() {
        check(&[Blackout, Order]);
    }
}

#[cfg(test)]
mod random {
    use super::*;

    #[test]
    fn three_hosts() {
        (0..2000).for_each(|seed| search::walk(3, &WALK, seed).unwrap());
    }

    #[test]
    fn five_hosts() {
        (0..400).for_each(|seed| search::walk(5, &WALK, seed).unwrap());
    }
}
