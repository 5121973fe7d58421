//! A server whose switch port returns later than the others, on a site without the network lease.

use super::{FENCED_IN, Fault, Incident, Partition, VICTIM, play};

impl Incident {
    /// Cuts all servers off for `seconds`, and reconnects all but the victim. The BMCs stay reachable.
    fn switch_outage(&mut self, seconds: u64, loses_database: bool) {
        (0..5).for_each(|n| self.fault_of(n, Fault::Partition(Partition::Cluster)));
        if loses_database {
            self.fault(Fault::Database(seconds * 1_000));
        }
        self.wait(seconds);
        (0..5).filter(|n| *n != VICTIM).for_each(|n| self.fault_of(n, Fault::Reconnect));
    }
}

#[test]
fn late_port_gets_two_minutes_and_no_more() {
    // Without the database, the leader changes.
    for (seconds, loses_database, has_galera) in
        [(80, false, false), (33, false, false), (33, true, false), (33, true, true), (16, true, true)]
    {
        play(
            |_| {},
            |it| {
                it.0.has_galera = has_galera;
                it.switch_outage(seconds, loses_database);
                it.during(118, Incident::is_spared);
                it.within(35, Incident::is_switched_off);
            },
        );
    }
}

#[test]
fn late_port_gets_two_minutes_although_incus_kept_its_quorum() {
    for has_galera in [false, true] {
        play(
            |_| {},
            |it| {
                it.0.has_galera = has_galera;
                (VICTIM..5).for_each(|n| it.fault_of(n, Fault::Partition(Partition::Cluster)));
                it.wait(28);
                (VICTIM + 1..5).for_each(|n| it.fault_of(n, Fault::Reconnect));
                it.during(118, Incident::is_spared);
                it.within(35, Incident::is_switched_off);
            },
        );
    }
}

#[test]
fn operator_is_notified_of_the_wait_for_a_late_port() {
    play(
        |_| {},
        |it| {
            it.switch_outage(80, false);
            it.wait(90);
            let condition = it.condition();
            assert!(condition.will_be_switched_off && condition.needs_person, "{condition:?}");
            assert!(condition.sentence.contains("It gets more time"), "{condition:?}");
        },
    );
}

#[test]
fn server_that_fails_after_it_has_returned_is_not_delayed() {
    play(
        |_| {},
        |it| {
            it.switch_outage(80, true);
            it.fault(Fault::Reconnect);
            it.wait(20);
            it.fault(Fault::Hang);
            it.within(FENCED_IN, Incident::is_switched_off);
        },
    );
}

#[test]
fn off_readings_fence_during_the_wait_only_if_no_power_off_would_follow() {
    for is_locked in [false, true] {
        play(
            |_| {},
            |it| {
                it.fault(Fault::PowerLoss { with_bmc: false });
                if is_locked {
                    it.wait(12);
                    it.fault(Fault::Lock(super::END));
                }
                // A new leader would not know that the lock came after the failure.
                it.switch_outage(80, !is_locked);
                it.wait(118);
                assert_eq!(it.0.store.members[&it.victim().name].proof.is_some(), is_locked);
            },
        );
    }
}

#[test]
fn election_of_apelora_delays_nothing() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Hang);
            it.fault(Fault::Kill);
            it.0.workers
                .iter_mut()
                .filter(|worker| worker.away_until > 0)
                .for_each(|it| it.away_until = super::END);
            it.within(FENCED_IN + 20, Incident::is_switched_off);
        },
    );
}

#[test]
fn election_of_incus_delays_nothing_with_galera() {
    for has_galera in [true, false] {
        play(
            |_| {},
            |it| {
                it.0.has_galera = has_galera;
                it.fault(Fault::Hang);
                it.fault(Fault::MuteCluster(40_000));
                it.wait(40 + 50);
                assert_eq!(it.is_switched_off(), has_galera);
            },
        );
    }
}
