//! A server that boots during or after its bar.

use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::network_lease::BarFacts;
use apelora_fencing::{Limits, ProofKind, ReasonCode};

use super::{END, Fault, Incident, LeaseFault, RESTARTED_IN, Site, VICTIM, no_bmc, play, play_armed};
use crate::night::instances::Guest;
use crate::night::script::ScriptEvent;
use crate::night::server::{BmcBehaviour, Daemon, Partition};
use crate::night::workers::Action;

const DARK: Fault = Fault::PowerLoss { with_bmc: true };

/// No probe shows a boot either.
fn blind(site: &mut Site) {
    no_bmc(site);
    site.capabilities.probes_members = false;
}

impl Incident {
    fn first_instance(&self) -> usize {
        self.0.guests.all.iter().position(|guest| guest.location == VICTIM).unwrap()
    }

    /// Boots the victim so quickly that it runs its instances within a second, and then cuts it off.
    fn boot_unlisted(&mut self, g: usize) {
        self.victim_mut().kernel_lead = 0;
        self.boot_victim(1);
        self.step_until(2, |it| it.0.guests.all[g].runs_on.contains(&VICTIM));
        self.victim_mut().partition = Some(Partition::ClusterAndWorkers);
    }

    /// Lets the victim boot, arm and never come Online.
    fn boot_without_incus(&mut self) {
        self.boot_victim(60_000);
        self.victim_mut().daemon = Daemon::Away;
        self.within(80, |it| it.victim().valve_closes_at.is_some());
    }
}

#[test]
fn a_boot_between_the_proof_and_the_move_ends_the_proof() {
    play_armed(blind, |it| {
        let g = it.first_instance();
        it.fault(DARK);
        it.step_until(RESTARTED_IN, |it| it.bars() == 1);
        it.fault(Fault::Disable(60_000));
        it.within(30, |it| it.valid_proof() == Some(ProofKind::CutOff));
        it.boot_unlisted(g);
        it.within(15, |it| it.valid_proof().is_none());
        it.during(200, |it| it.nothing_moved() && it.bars() == 1);
    });
}

#[test]
fn a_start_waits_for_a_round_that_began_after_the_move() {
    for fault in [DARK, Fault::PowerLoss { with_bmc: false }] {
        play(
            |site| {
                site.capabilities.probes_members = false;
                site.servers[VICTIM].bmc = BmcBehaviour::Good(1_000);
            },
            |it| {
                // The instance is the only one to restart, so that its start follows its move at once.
                let g = it.first_instance();
                it.0.guests.all.iter_mut().skip(g + 1).take(2).for_each(Guest::stop);
                it.arm();
                it.0.delays = super::Delays { operation: 10_000..10_001, ..super::Delays::LAB };
                it.fault(fault);
                it.step_until(RESTARTED_IN, |it| it.0.rules.is_awaited(g));
                it.fault(Fault::BmcAway(END));
                it.wait(8);
                // The rounds slow down, so the latest one is from before the boot when the move has ended.
                it.0.network_lease.as_mut().unwrap().round_time = Some(4_900);
                it.wait(1);
                it.boot_unlisted(g);
                it.within(2, |it| it.0.guests.all[g].location != VICTIM);
                it.during(100, |it| it.0.guests.all[g].runs_on == [VICTIM]);
                assert_eq!(it.valid_proof(), None);
            },
        );
    }
}

#[test]
fn a_start_needs_a_majority_that_still_confirms_the_bar() {
    play_armed(no_bmc, |it| {
        let g = it.first_instance();
        it.0.delays.operation = 10_000..10_001;
        it.fault(DARK);
        it.step_until(RESTARTED_IN, |it| it.0.rules.is_awaited(g));
        for peer in [0, 4] {
            it.fault_of(peer, Fault::Lease(LeaseFault::Frozen(30_000)));
        }
        it.during(29, Incident::nothing_started);
        it.within(RESTARTED_IN + 60, Incident::is_recovered);
    });
}

#[test]
fn a_boot_between_the_move_and_the_start_lets_the_instance_start() {
    play_armed(no_bmc, |it| {
        let g = it.first_instance();
        // The others wait for its delay.
        (it.0.guests.all[g].edit().priority, it.0.guests.all[g].edit().delay) = (100, super::ms(100_000));
        it.wait(70);
        it.fault(DARK);
        it.within(RESTARTED_IN, |it| !it.nothing_started());
        it.wait(20);
        assert!(it.0.guests.all.iter().all(|guest| guest.location != VICTIM));
        it.boot_victim(40_000);
        it.within(45, |it| it.valid_proof().is_none());
        it.within(120, Incident::is_recovered);
        it.within(30, |it| it.condition().code == "healthy");
    });
}

/// As after a power cut of one rack, whose switch needs longer than its server. The kernel is older than the moves.
#[test]
fn a_boot_that_hears_no_peer_starts_nothing_and_is_no_double_run() {
    play_armed(blind, |it| {
        it.fault(DARK);
        it.wait(5);
        it.boot_victim(10_000);
        it.victim_mut().partition = Some(Partition::Everything);
        it.within(RESTARTED_IN, Incident::is_recovered);
        it.during(100, |it| it.victim().is_incus_held && it.valid_proof() == Some(ProofKind::CutOff));
        it.fault(Fault::Reconnect);
        it.during(200, |it| !it.is_warned());
        assert_eq!(it.condition().code, "healthy");
    });
}

#[test]
fn a_boot_that_was_opened_by_hand_has_not_waited_and_its_double_run_is_told() {
    play_armed(blind, |it| {
        it.fault(DARK);
        it.step_until(RESTARTED_IN, |it| it.bars() == 1);
        it.0.guests.placement.closed = (0..5).collect();
        it.within(20, |it| it.valid_proof() == Some(ProofKind::CutOff));
        it.lease_fault(LeaseFault::PortBlocked(END));
        it.boot_victim(10_000);
        it.wait(20);
        it.lease_fault(LeaseFault::OpenedByHand);
        it.within(60, |it| it.0.site.is_connected(VICTIM) && it.valid_proof().is_none());
        it.0.guests.placement.closed.clear();
        it.wait(100);

        it.fault(Fault::Partition(Partition::Everything));
        let confirm = ScriptEvent::Confirm { target: VICTIM, checks_power: false };
        it.0.schedule(it.0.now + 60_000, Action::Script(confirm));
        it.within(150, |it| it.0.guests.all.iter().any(|guest| guest.runs_on.len() == 2));
        it.wait(30);
        it.lease_fault(LeaseFault::PortBlocked(0));
        it.fault(Fault::Reconnect);
        it.within(60, Incident::is_warned);
        it.during(60, Incident::is_warned);
    });
}

#[test]
fn a_moved_instance_starts_although_the_barred_server_boots_and_cannot_rejoin() {
    play_armed(no_bmc, |it| {
        let g = it.first_instance();
        // The others wait for its delay, which outlasts the barred boot.
        (it.0.guests.all[g].edit().priority, it.0.guests.all[g].edit().delay) = (100, super::ms(280_000));
        it.victim_mut().boot_duration = 40_000;
        it.wait(70);
        it.set_second_network(true);
        it.fault(Fault::Partition(Partition::Cluster));
        it.within(super::BARRED_AND_RESTARTED_IN, |it| !it.nothing_started());
        it.within(180, |it| it.0.lease_rules.reboots.len() == 1);
        it.within(60, |it| it.valid_proof().is_none());
        assert!(!it.acts_elsewhere());
        it.within(200, Incident::acts_elsewhere);
        assert!(!it.0.site.is_connected(VICTIM));
    });
}

#[test]
fn a_bmc_that_reads_off_and_on_does_not_end_the_proof() {
    play_armed(
        |site| site.servers[VICTIM].boot_duration = END,
        |it| {
            it.fault(DARK);
            it.step_until(RESTARTED_IN, |it| it.valid_proof() == Some(ProofKind::CutOff));
            it.victim_mut().bmc_away_until = 0;
            it.wait(40);
            it.fault(Fault::Return);
            it.during(100, |it| it.valid_proof() == Some(ProofKind::CutOff));
        },
    );
}

#[test]
fn a_new_boot_that_never_comes_online_is_not_barred_again() {
    for first in [DARK, Fault::PowerLoss { with_bmc: false }] {
        play_armed(
            |site| site.capabilities.probes_members = false,
            |it| {
                // The shortest boot time ends before the guard `loop` does.
                it.0.limits = Limits::configured(30, 5, 120).unwrap();
                it.0.store = MemoryStore::new(&it.0.limits);
                it.fault(Fault::NoWorker(1_000));
                it.wait(60);
                it.fault(first);
                it.step_until(RESTARTED_IN, |it| it.bars() == 1);
                let barred_at = it.0.now;
                // Its instances stay, so that another bar would have something to restart.
                it.0.guests.placement.closed = (0..5).collect();
                it.within(20, |it| it.valid_proof().is_some());
                it.fault(Fault::BmcAway(9 * END));
                it.boot_without_incus();
                it.wait(300);
                assert!(it.needs_person(), "{:?}", it.condition());
                it.during((barred_at + 585_000 - it.0.now) / 1_000, |it| it.bars() == 1);
                it.within(60, |it| it.bars() == 2);
            },
        );
    }
}

#[test]
fn the_bar_of_an_earlier_boot_does_not_end_a_later_proof() {
    play_armed(
        |site| site.capabilities.probes_members = false,
        |it| {
            it.fault(Fault::Hang);
            it.step_until(RESTARTED_IN, |it| it.bars() == 1);
            it.0.guests.placement.closed = (0..5).collect();
            // Its BMC shows the boot before its agent does.
            it.boot_victim(60_000);
            it.victim_mut().daemon = Daemon::Away;
            it.within(40, |it| it.valid_proof().is_none());
            it.wait(90);
            it.fault(Fault::Person(10_000));
            it.wait(11);
            it.during(60, |it| it.valid_proof().is_some());
        },
    );
}

/// The database refuses such an intent too, so no incident shows this rule alone.
#[test]
fn the_decision_itself_refuses_a_bar_for_ten_minutes_after_one_of_an_earlier_boot() {
    let armed = BarFacts { armed_boot: Some(2), restarts: true, ..BarFacts::default() };
    for (age, refusal) in [(599_999, Some(ReasonCode::PoweredOffRecently)), (600_000, None)] {
        let facts = BarFacts { earlier_send: Some(super::ms(age)), ..armed };
        assert_eq!(facts.refusal(Limits::PRODUCTION.loop_guard), refusal);
    }
}

#[test]
fn a_boot_after_a_long_absence_without_a_proof_gets_one_grace_period() {
    for comes_online in [true, false] {
        play_armed(no_bmc, |it| {
            it.lease_fault(LeaseFault::Hindered(60_000));
            it.wait(15);
            it.fault(DARK);
            // Signs of life no longer count after this time.
            it.during(700, |it| it.bars() == 0);
            it.boot_without_incus();
            it.during(8, |it| it.bars() == 0);
            if comes_online {
                it.victim_mut().daemon = Daemon::Up;
                it.during(240, |it| it.bars() == 0);
                assert_eq!(it.condition().code, "healthy");
            } else {
                it.within(60, |it| it.bars() == 1);
            }
        });
    }
}
