//! The bar that follows a BMC's or a person's proof.

use apelora_fencing::ProofKind;

use super::{
    BARRED_AND_RESTARTED_IN, END, Fault, Incident, LeaseFault, RESTARTED_IN, VICTIM, median, no_bmc,
    play_armed, times_to_restart,
};
use crate::night::script::{ScriptEvent, apply_event};
use crate::night::server::{BmcBehaviour, Partition};
use crate::night::site::Site;

/// The victim's BMC reads Off after a request, and never switches.
fn lying_bmc(site: &mut Site) {
    site.servers[VICTIM].bmc = BmcBehaviour::Early(9 * END);
}

impl Incident {
    /// Takes the cluster's network from the victim, whose agent goes on renewing. Ends right after the BMC's proof.
    fn prove_falsely(&mut self) {
        self.set_second_network(true);
        self.0.site.capabilities.probes_members = false;
        self.fault(Fault::Partition(Partition::Cluster));
        self.step_until(RESTARTED_IN, |it| it.valid_proof() == Some(ProofKind::PowerOff));
        assert!(self.victim().powered && !self.is_shut());
    }

    /// Checks that the victim is barred, and that nothing moves for as long as its lease may last.
    #[track_caller]
    fn check_bar_comes_first(&mut self, seconds: u64) {
        self.step_until(seconds, |it| it.bars() == 1);
        self.during(44, Incident::nothing_moved);
        self.within(60, Incident::acts_elsewhere);
    }
}

#[test]
fn a_crash_with_both_witnesses_takes_at_most_10_s_longer_than_with_the_bmc_alone() {
    for fault in [Fault::Hang, Fault::PowerLoss { with_bmc: false }] {
        let (alone, both) = (times_to_restart(|_| {}, false, fault), times_to_restart(|_| {}, true, fault));
        assert!(median(&both) <= median(&alone) + 10_000, "{alone:?}, {both:?}");
        assert!(both.last() <= Some(&(alone[alone.len() - 1] + 10_000)), "{alone:?}, {both:?}");
    }
}

#[test]
fn a_bmc_that_works_still_switches_its_server_off() {
    play_armed(
        |_| {},
        |it| {
            it.fault(Fault::Hang);
            it.within(RESTARTED_IN, Incident::is_recovered);
            assert_eq!(
                (it.valid_proof(), it.is_switched_off(), it.bars()),
                (Some(ProofKind::PowerOff), true, 1)
            );
        },
    );
}

#[test]
fn a_lying_bmc_starts_no_second_copy() {
    play_armed(lying_bmc, |it| {
        it.prove_falsely();
        it.check_bar_comes_first(10);
    });
}

#[test]
fn a_bmc_that_ignores_the_power_off_is_followed_by_a_bar() {
    play_armed(
        |site| site.servers[VICTIM].bmc = BmcBehaviour::Ignores,
        |it| {
            it.fault(Fault::Hang);
            it.within(BARRED_AND_RESTARTED_IN + 60, Incident::acts_elsewhere);
            assert!(!it.is_spared(), "the guard `loop` must not count that power-off against the bar");
            assert_eq!(it.valid_proof(), Some(ProofKind::CutOff));
        },
    );
}

#[test]
fn the_time_in_which_the_leader_cannot_bar_does_not_count_against_the_peers() {
    let faults = [Fault::MuteCluster(90_000), Fault::NoWorker(90_000), Fault::Database(90_000)];
    for (fault, after) in faults.into_iter().flat_map(|fault| [(fault, 0), (fault, 3)]) {
        play_armed(lying_bmc, |it| {
            it.set_second_network(true);
            it.0.site.capabilities.probes_members = false;
            it.fault(Fault::Partition(Partition::Cluster));
            it.step_until(RESTARTED_IN, |it| !it.0.store.records.is_empty());
            // Two peers miss the rounds until a little after the fault.
            for peer in [0, 4] {
                it.fault_of(peer, Fault::Lease(LeaseFault::HiddenFromLeader(115_000)));
            }
            it.step_until(20, |it| it.valid_proof() == Some(ProofKind::PowerOff));
            it.wait(after);
            it.fault(fault);
            it.during(85, |it| it.bars() == 0);
            it.check_bar_comes_first(60);
        });
    }
}

#[test]
fn without_a_majority_the_bmc_counts_alone_after_60_s() {
    play_armed(
        |_| {},
        |it| {
            it.fault(Fault::Hang);
            it.step_until(RESTARTED_IN, |it| !it.is_spared());
            // They renew their own leases, and can store no bar.
            for peer in [0, 4] {
                it.fault_of(peer, Fault::Lease(LeaseFault::FullDisk(END)));
            }
            it.step_until(20, |it| it.valid_proof() == Some(ProofKind::PowerOff));
            it.during(59, |it| it.nothing_moved() && !it.needs_person());
            it.within(12, |it| !it.nothing_started());
        },
    );
}

#[test]
fn the_same_holds_if_too_few_agents_answer() {
    play_armed(
        |_| {},
        |it| {
            it.fault(Fault::Hang);
            it.wait(5);
            for peer in [0, 4] {
                it.fault_of(peer, Fault::Lease(LeaseFault::Stopped(END)));
            }
            it.step_until(RESTARTED_IN, |it| it.valid_proof() == Some(ProofKind::PowerOff));
            it.during(59, Incident::nothing_moved);
            it.within(12, |it| !it.nothing_started());
        },
    );
}

#[test]
fn a_released_server_waits_for_no_bar() {
    play_armed(
        |_| {},
        |it| {
            it.lease_fault(LeaseFault::Hindered(END));
            it.wait(10);
            it.fault(Fault::Hang);
            it.step_until(RESTARTED_IN, |it| it.valid_proof().is_some());
            it.within(12, |it| !it.nothing_started());
            assert_eq!(it.bars(), 0);
        },
    );
}

#[test]
fn a_confirmation_bars_and_does_not_wait() {
    play_armed(no_bmc, |it| {
        it.fault(Fault::Person(30_000));
        it.step_until(31, |it| it.valid_proof() == Some(ProofKind::Person));
        it.within(16, |it| !it.nothing_started());
        assert!(it.bars() == 1 && it.0.store.records.is_empty());
    });
}

#[test]
fn the_bar_after_a_wrong_confirmation_stops_the_server() {
    play_armed(no_bmc, |it| {
        it.set_second_network(true);
        it.fault(Fault::Partition(Partition::Cluster));
        it.wait(28);
        let confirm = ScriptEvent::Confirm { target: VICTIM, checks_power: false };
        apply_event(&mut it.0, confirm);
        assert_eq!(it.valid_proof(), Some(ProofKind::Person));
        it.within(12, Incident::is_shut);
        it.within(200, |it| it.0.lease_rules.reboots.len() == 1);
    });
}

#[test]
fn a_dry_run_bars_nothing_after_a_confirmation() {
    play_armed(no_bmc, |it| {
        it.fault(Fault::Person(30_000));
        it.wait(10);
        it.fault(Fault::Disable(100_000));
        it.during(99, |it| it.bars() == 0);
        it.within(15, |it| it.bars() == 1);
    });
}
