//! Incidents in which a server boots after a true proof, and no BMC shows it.

use apelora_fencing::ProofKind;

use super::{END, FENCED_IN, Fault, Incident, Partition, Site, VICTIM, play};
use crate::night::leases::DEAD_TIME;
use crate::night::proofs_without_lease;
use crate::night::server::Watchdog;
use crate::night::stories::InstanceFault;

fn site_for(kind: ProofKind) -> impl Fn(&mut Site) {
    move |site| {
        site.servers[VICTIM].boot_duration = 40_000;
        if kind == ProofKind::LeaseDead {
            (site.has_leases, site.servers[VICTIM].watchdog) = (true, Watchdog::Fires(DEAD_TIME));
        }
    }
}

impl Incident {
    fn proof(&self) -> Option<ProofKind> {
        self.0.store.members[&self.victim().name].proof.map(|proof| proof.kind)
    }

    /// Has the victim proven off while no other server can take its instances. Its BMC is gone afterwards.
    fn prove_and_wait(&mut self, kind: ProofKind) {
        self.fault(Fault::Instances(InstanceFault::NoTargets(END)));
        self.wait(35);
        self.fault(Fault::PowerLoss { with_bmc: kind != ProofKind::PowerOff });
        if kind == ProofKind::Person {
            self.fault(Fault::Person(40_000));
        }
        self.within(FENCED_IN + 160, |it| it.proof() == Some(kind));
        self.fault(Fault::BmcAway(END));
        self.wait(60);
    }

    fn make_room(&mut self) {
        self.0.guests.no_targets_until = 0;
    }
}

#[test]
fn a_server_that_ran_while_nobody_watched_keeps_its_instances() {
    for kind in proofs_without_lease() {
        play(site_for(kind), |it| {
            it.prove_and_wait(kind);
            it.fault(Fault::NoWorker(60_000));
            // It runs for a second, between two heartbeats.
            it.wait(13 - it.0.now / 1_000 % 10);
            it.fault(Fault::Instances(InstanceFault::BackUnnoticed(1_000)));
            it.wait(45);
            assert_eq!(it.victim().partition, Some(Partition::ClusterAndWorkers));
            it.make_room();
            it.wait(120);
            assert!(it.needs_person(), "{kind:?}: {:?}", it.condition());
            it.during(200, |it| it.0.tables.restarts.values().all(|(row, ..)| !row.moved));
        });
    }
}

#[test]
fn the_next_leader_knows_that_the_server_has_answered_since_its_proof() {
    play(site_for(ProofKind::PowerOff), |it| {
        it.prove_and_wait(ProofKind::PowerOff);
        it.wait(13 - it.0.now / 1_000 % 10);
        it.fault(Fault::Instances(InstanceFault::BackUnnoticed(1_000)));
        it.wait(45);
        assert_eq!(it.victim().partition, Some(Partition::ClusterAndWorkers));
        it.victim_mut().bmc_away_until = 0;
        it.fault(Fault::BmcRestarts(END));
        it.fault(Fault::Kill);
        it.make_room();
        it.during(200, |it| it.0.tables.restarts.values().all(|(row, ..)| !row.moved));
        assert!(it.needs_person(), "{:?}", it.condition());
    });
}

#[test]
fn a_proof_that_was_watched_all_the_time_needs_no_bmc() {
    for kind in proofs_without_lease() {
        play(site_for(kind), |it| {
            it.prove_and_wait(kind);
            it.fault(Fault::Disable(100_000));
            it.make_room();
            it.within(130, Incident::is_recovered);
        });
    }
}

#[test]
fn a_confirmation_is_watched_before_its_restarts_can_begin() {
    play(site_for(ProofKind::Person), |it| {
        it.fault(Fault::Disable(200_000));
        it.fault(Fault::PowerLoss { with_bmc: true });
        it.fault(Fault::Person(40_000));
        it.within(230, Incident::is_recovered);
    });
}

#[test]
fn after_a_gap_the_bmc_the_lease_or_a_person_confirms_the_proof() {
    for kind in proofs_without_lease() {
        play(site_for(kind), |it| {
            it.prove_and_wait(kind);
            it.fault(Fault::NoWorker(60_000));
            it.make_room();
            match kind {
                ProofKind::PowerOff => it.victim_mut().bmc_away_until = 0,
                ProofKind::LeaseDead | ProofKind::CutOff => {}
                ProofKind::Person => {
                    it.wait(70);
                    it.within(60, |it| it.condition().reason.as_deref() == Some("not_watched"));
                    assert!(it.needs_person() && it.nothing_started());
                    it.fault(Fault::Person(1_000));
                }
            }
            it.within(110, Incident::is_recovered);
        });
    }
}

/// Delays every move of the victim's instances, and lets its boot end `boot_after` seconds after the first request.
fn boot_during_the_moves(it: &mut Incident, move_time: u64, boot_after: u64) {
    it.prove_and_wait(ProofKind::Person);
    it.0.delays.operation = move_time * 1_000..move_time * 1_000 + 1;
    it.make_room();
    it.within(30, |it| it.0.tables.restarts.values().any(|(row, ..)| !row.tried.is_empty()));
    it.victim_mut().boot_duration = boot_after * 1_000;
    let now = it.0.now;
    it.victim_mut().boot(now);
    it.within(move_time + 120, |it| it.0.store.members[&it.victim().name].double_run.is_some());
}

#[test]
fn a_boot_between_the_proof_and_the_move_is_no_boot_after_the_move() {
    play(site_for(ProofKind::Person), |it| boot_during_the_moves(it, 12, 10));
}

#[test]
fn a_return_is_not_called_harmless_while_a_move_is_open() {
    play(site_for(ProofKind::Person), |it| {
        // One instance has left before the boot, so that there is something to check.
        it.fault(Fault::PowerLoss { with_bmc: true });
        it.fault(Fault::Person(40_000));
        let own = it.0.guests.all.iter().position(|guest| guest.location == VICTIM).unwrap();
        it.0.guests.placement.apart = (0..it.0.guests.all.len())
            .filter(|g| it.0.guests.all[*g].location != VICTIM)
            .map(|other| vec![own, other])
            .collect();
        it.wait(70);
        it.0.delays.operation = 50_000..50_001;
        it.0.guests.placement.apart.clear();
        let id = it.0.guests.all[own].id.clone();
        it.within(300, |it| it.0.rules.is_awaited(own));
        let now = it.0.now;
        it.victim_mut().boot_duration = 10_000;
        it.victim_mut().boot(now);
        it.wait(150);
        let found = it.0.store.members[&it.victim().name].double_run.clone();
        assert_eq!(found.map(|found| found.instances), Some(vec![id.to_string()]));
    });
}
