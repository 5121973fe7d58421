//! A leader that dies in each step of a bar, and the permits that a bar needs.

use apelora_fencing::ProofKind;
use apelora_fencing::stored_rows::RecordStatus;

use super::{
    BARRED_AND_RESTARTED_IN, END, Fault, Incident, LeaseFault, RESTARTED_IN, VICTIM, has_record, no_bmc,
    play_armed,
};
use crate::night::server::{BmcBehaviour, Partition};

type Step = fn(&Incident) -> bool;

const RECOVERY: [Step; 4] = [
    |it| it.0.lease_rules.bars.first().is_some_and(|bar| it.0.now > bar.at + 3_000),
    |it| it.valid_proof().is_some() && it.bars() == 1,
    |it| it.0.tables.restarts.values().any(|(row, ..)| !row.tried.is_empty()),
    |it| !it.nothing_moved(),
];

/// Cuts the victim off, kills the leader once `step` holds, and lets the next one finish.
fn kill_at(it: &mut Incident, step: Step, renews: bool) {
    // Its reboot would end the proof, which another test shows.
    it.victim_mut().boot_duration = END;
    it.set_second_network(renews);
    it.fault(Fault::Partition(Partition::Cluster));
    it.step_until(BARRED_AND_RESTARTED_IN, step);
    it.fault(Fault::Kill);
    it.within(BARRED_AND_RESTARTED_IN + 40, Incident::acts_elsewhere);
    assert_eq!(it.bars(), 1);
    assert!(it.0.store.records.iter().all(|record| !record.status.is_open()));
}

#[test]
fn the_next_leader_finishes_a_bar() {
    let bar: [Step; 3] = [
        |it| has_record(it, RecordStatus::Intent),
        |it| has_record(it, RecordStatus::Sent),
        |it| it.bars() == 1,
    ];
    for (step, renews) in bar.into_iter().chain(RECOVERY).flat_map(|step| [(step, false), (step, true)]) {
        play_armed(no_bmc, |it| kill_at(it, step, renews));
    }
}

#[test]
fn the_next_leader_finishes_the_bar_after_a_false_off() {
    let bar: [Step; 3] = [
        |it| it.valid_proof().is_some(),
        |it| it.0.invariants.counts.contains_key("a bar followed another proof"),
        |it| it.bars() == 1,
    ];
    for step in bar.into_iter().chain(RECOVERY) {
        play_armed(
            |site| {
                site.servers[VICTIM].bmc = BmcBehaviour::Early(9 * END);
                site.capabilities.probes_members = false;
            },
            |it| kill_at(it, step, true),
        );
    }
}

#[test]
fn a_leader_that_sleeps_past_its_permit_sends_no_bar_with_it() {
    play_armed(no_bmc, |it| {
        it.0.network_lease.as_mut().unwrap().round_time = Some(900);
        it.fault(Fault::PowerLoss { with_bmc: true });
        it.step_until(RESTARTED_IN, |it| has_record(it, RecordStatus::Sent));
        let leader = it.0.leader().unwrap();
        it.fault_of(leader, Fault::Suspend(7_000));
        it.within(BARRED_AND_RESTARTED_IN, Incident::is_recovered);
        assert_eq!(it.valid_proof(), Some(ProofKind::CutOff));
    });
}

#[test]
fn a_bar_that_no_peer_stores_is_sent_only_while_its_permit_lasts() {
    play_armed(no_bmc, |it| {
        it.set_second_network(true);
        it.fault(Fault::Partition(Partition::Cluster));
        it.wait(30);
        for peer in (0..5).filter(|peer| *peer != VICTIM) {
            it.fault_of(peer, Fault::Lease(LeaseFault::FullDisk(END)));
        }
        it.during(200, |it| it.valid_proof().is_none());
        assert!(it.0.invariants.counts.contains_key("bar_unconfirmed"));
        it.within(60, Incident::needs_person);
    });
}

#[test]
fn a_peer_that_has_missed_the_bar_gets_it_with_a_new_permit() {
    play_armed(no_bmc, |it| {
        it.fault(Fault::PowerLoss { with_bmc: true });
        it.wait(38);
        it.fault_of(0, Fault::Lease(LeaseFault::Frozen(25_000)));
        it.wait(30);
        assert_eq!(it.valid_proof(), Some(ProofKind::CutOff));
        it.fault_of(4, Fault::Lease(LeaseFault::Frozen(25_000)));
        it.within(10, |it| it.0.invariants.counts.contains_key("a bar followed another proof"));
        it.wait(10);
    });
}

#[test]
fn a_slow_election_is_not_taken_for_an_outage_of_the_network() {
    for election in [Fault::NoWorker(70_000), Fault::MuteCluster(70_000)] {
        play_armed(no_bmc, |it| {
            it.wait(130);
            it.fault(Fault::PowerLoss { with_bmc: true });
            it.fault(election);
            it.within(70 + 60, |it| it.bars() == 1);
            it.within(RESTARTED_IN, Incident::acts_elsewhere);
        });
    }
}

#[test]
fn a_port_may_be_late_after_an_outage_of_all_networks_or_of_the_clusters_alone() {
    for has_second_network in [false, true] {
        play_armed(no_bmc, |it| {
            it.set_second_network(has_second_network);
            it.wait(130);
            it.fault(Fault::Partition(Partition::Cluster));
            it.fault(Fault::NoWorker(70_000));
            if !has_second_network {
                it.lease_fault(LeaseFault::NetworkDown(65_000));
            }
            it.during(70 + 110, |it| it.bars() == 0);
        });
    }
}

#[test]
fn agents_show_an_outage_that_is_too_short_for_the_member_lists() {
    play_armed(no_bmc, |it| {
        it.set_second_network(false);
        it.wait(130);
        (0..5).for_each(|n| it.fault_of(n, Fault::Partition(Partition::Everything)));
        it.wait(14);
        (0..5).filter(|n| *n != VICTIM).for_each(|n| it.fault_of(n, Fault::Reconnect));
        it.during(110, |it| it.bars() == 0);
        it.within(30, |it| it.bars() == 1);
    });
}
