//! A server that lives on without a valve, while its peers keep their records of an earlier life.

use apelora_fencing::{ProofKind, ReasonCode};

use super::{END, Fault, Incident, LeaseFault, RESTARTED_IN, VICTIM, no_bmc, play_armed};
use crate::night::server::Partition;
use crate::night::stories::InstanceFault;

const DARK: Fault = Fault::PowerLoss { with_bmc: true };

impl Incident {
    /// Cuts the victim off, reinstalls it, and gives it an instance. Apelora joins `joins_after` later than Incus.
    fn reinstall(&mut self, joins_after: u64) {
        self.victim_mut().boot_duration = 40_000;
        self.fault(DARK);
        self.within(RESTARTED_IN, Incident::is_recovered);
        self.wait(30);
        self.lease_fault(LeaseFault::Reinstalled(joins_after));
        self.within(120, |it| it.0.site.is_connected(VICTIM));
        self.fault(Fault::Instances(InstanceFault::Create));
        self.wait(90);
    }

    fn restart_peers(&mut self) {
        for peer in (0..5).filter(|peer| *peer != VICTIM) {
            self.fault_of(peer, Fault::Lease(LeaseFault::Killed(500)));
        }
    }

    fn forget_signs(&mut self) {
        self.0.store.members.values_mut().for_each(|row| row.valve_sign = None);
    }

    #[track_caller]
    fn is_not_cut_off_and_a_person_is_asked(&mut self) {
        self.during(300, |it| it.valid_proof().is_none());
        assert!(self.needs_person() && self.has_reason(ReasonCode::OutlivedLease), "{:?}", self.condition());
    }
}

#[test]
fn the_bar_of_a_former_installation_proves_nothing() {
    let changes: [fn(&mut Incident); 3] = [
        |_| {},
        |it| it.fault(Fault::Kill),
        |it| {
            it.fault(Fault::NoWorker(1_000));
            it.forget_signs();
        },
    ];
    for (change, joins_after) in changes.into_iter().flat_map(|change| [(change, 0), (change, END)]) {
        play_armed(no_bmc, |it| {
            it.reinstall(joins_after);
            it.restart_peers();
            it.wait(8);
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            change(it);
            it.is_not_cut_off_and_a_person_is_asked();
        });
    }
}

#[test]
fn bar_of_a_former_installation_is_no_power_off() {
    play_armed(no_bmc, |it| {
        it.reinstall(0);
        it.fault(Fault::Partition(Partition::ClusterAndWorkers));
        it.wait(100);
        assert_eq!(it.0.member_status(VICTIM).unwrap().was_sent_power_off, Some(false));
    });
}

#[test]
fn a_life_that_no_leader_has_seen_shows_in_its_heartbeat() {
    play_armed(no_bmc, |it| {
        it.fault(Fault::NoWorker(200_000));
        it.lease_fault(LeaseFault::Killed(END));
        it.wait(45);
        it.lease_fault(LeaseFault::OpenedByHand);
        it.wait(100);
        it.restart_peers();
        it.fault(Fault::Partition(Partition::ClusterAndWorkers));
        it.is_not_cut_off_and_a_person_is_asked();
    });
}

#[test]
fn an_agent_without_state_ends_the_proof_for_every_leader() {
    play_armed(no_bmc, |it| {
        it.fault(DARK);
        it.step_until(RESTARTED_IN, |it| it.bars() == 1);
        it.0.guests.placement.closed = (0..5).collect();
        it.within(20, |it| it.valid_proof() == Some(ProofKind::CutOff));
        it.lease_fault(LeaseFault::LostState);
        it.boot_victim(10_000);
        it.within(20, |it| it.valid_proof().is_none());
        it.wait(15);
        // Its Incus has waited, so the cluster has no heartbeat of this life.
        it.fault(Fault::Partition(Partition::Everything));
        it.fault(Fault::Kill);
        it.is_not_cut_off_and_a_person_is_asked();
    });
}

#[test]
fn a_new_leader_has_the_last_renewal_although_all_peers_have_restarted() {
    play_armed(no_bmc, |it| {
        it.wait(120);
        it.fault(DARK);
        it.fault(Fault::NoWorker(1_000));
        it.restart_peers();
        it.within(RESTARTED_IN, Incident::is_recovered);
    });
}

#[test]
fn a_renewal_from_the_future_is_no_sign() {
    play_armed(no_bmc, |it| {
        it.fault(DARK);
        it.fault(Fault::NoWorker(1_000));
        it.restart_peers();
        let name = it.victim().name.clone();
        it.0.store.members.get_mut(&name).unwrap().valve_sign.as_mut().unwrap().time += super::ms(END);
        it.is_not_cut_off_and_a_person_is_asked();
    });
}

#[test]
fn an_old_proof_outlasts_a_leader_that_has_stored_no_sign() {
    play_armed(no_bmc, |it| {
        it.fault(DARK);
        it.within(RESTARTED_IN, Incident::is_recovered);
        it.wait(900);
        it.fault(Fault::NoWorker(1_000));
        it.forget_signs();
        it.during(120, |it| it.valid_proof() == Some(ProofKind::CutOff));
        assert!(it.is_unarmed(apelora_fencing::network_lease::Unarmed::Barred));
    });
}
