//! Incidents in which a newer version has stored a kind of proof that the workers do not know.

use apelora_fencing::ProofKind;
use apelora_fencing::cluster_view::EvacuationStatus;
use apelora_status::condition::MemberState;

use super::{FENCED_IN, Fault, Incident, Site, VICTIM, play};
use crate::night::leases::DEAD_TIME;
use crate::night::server::Watchdog;

impl Incident {
    /// Cuts the victim's power, and stores the proof as soon as the leader has stored that it is away.
    fn fail_with_unknown_proof(&mut self) {
        let name = self.victim().name.clone();
        self.fault(Fault::PowerLoss { with_bmc: false });
        self.within(30, |it| !it.0.store.members[&name].online);
        let row = self.0.store.members.get_mut(&name).unwrap();
        row.unknown_proof = Some(row.incarnation);
    }

    fn has_unknown_proof(&self) -> bool {
        self.0.store.members[&self.victim().name].has_unknown_proof()
    }
}

#[test]
fn no_worker_replaces_it_and_a_person_does() {
    // Both the BMC and the lease would give a proof.
    let set_up = |site: &mut Site| {
        (site.has_leases, site.servers[VICTIM].watchdog) = (true, Watchdog::Fires(DEAD_TIME));
    };
    play(set_up, |it| {
        it.fail_with_unknown_proof();
        it.wait(40);
        let condition = it.condition();
        assert_eq!(
            (condition.state, condition.reason.as_deref()),
            (MemberState::NotProvenOff, Some("unknown_proof"))
        );
        it.during(300, |it| {
            it.needs_person() && it.is_spared() && it.nothing_started() && it.has_unknown_proof()
        });
        it.fault(Fault::Person(1_000));
        it.within(30, Incident::is_recovered);
        assert_eq!(it.0.store.members[&it.victim().name].proof.unwrap().kind, ProofKind::Person);
    });
}

#[test]
fn other_members_are_fenced_and_so_is_this_one_after_its_return() {
    play(
        |site| site.servers[VICTIM].boot_duration = 40_000,
        |it| {
            it.fail_with_unknown_proof();
            it.fault(Fault::Kill);
            it.wait(60);
            it.fault_of(4, Fault::Hang);
            it.within(FENCED_IN + 10, |it| it.0.site.servers[4].times_switched_off == 1);
            assert!(it.has_unknown_proof());
            it.fault(Fault::Return);
            it.within(70, |it| !it.has_unknown_proof() && it.condition().state == MemberState::Healthy);
            assert_eq!(it.0.invariants.counts.get("returned"), Some(&1));
            it.fault(Fault::Hang);
            it.within(FENCED_IN + 30, Incident::is_recovered);
        },
    );
}

#[test]
fn it_ends_when_an_evacuated_member_answers_again() {
    play(
        |site| site.servers[VICTIM].boot_duration = 40_000,
        |it| {
            it.fault(Fault::Marked(EvacuationStatus::Evacuated));
            it.fail_with_unknown_proof();
            it.during(200, |it| it.has_unknown_proof() && it.nothing_started());
            it.fault(Fault::Return);
            it.within(60, |it| !it.has_unknown_proof());
        },
    );
}

#[test]
fn a_leader_that_cannot_judge_it_stores_no_first_heartbeat() {
    play(
        |_| {},
        |it| {
            it.fail_with_unknown_proof();
            let name = it.victim().name.clone();
            assert!(it.0.store.members.get_mut(&name).unwrap().heartbeat.take().is_some());
            it.during(60, |it| it.has_unknown_proof() && it.0.store.members[&name].heartbeat.is_none());
        },
    );
}
