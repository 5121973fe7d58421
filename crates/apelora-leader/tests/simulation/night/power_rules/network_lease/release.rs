//! When the leader releases a member, and how the roster changes.

use apelora_fencing::network_lease::{Unarmed, ValveGap};
use apelora_lease::Phase;

use super::{END, Fault, Incident, LeaseFault, RESTARTED_IN, VICTIM, no_bmc, play_armed};
use crate::night::server::Partition;
use crate::night::stories::InstanceFault;

impl Incident {
    fn own_instances(&mut self, edit: impl Fn(&mut apelora_fencing::restart_plan::Instance)) {
        self.0
            .guests
            .all
            .iter_mut()
            .filter(|guest| guest.location == VICTIM)
            .for_each(|guest| edit(guest.edit()));
    }

    fn roster(&self) -> (u64, Phase) {
        let shared = &self.0.network_lease.as_ref().unwrap().shared;
        (shared.generation, shared.phase)
    }
}

#[test]
fn a_server_that_must_not_or_need_not_be_cut_off_is_released() {
    type Case = (Unarmed, u64, fn(&mut Incident));
    let cases: [Case; 6] = [
        (Unarmed::DryRun, 12, |it| it.fault(Fault::Disable(END))),
        (Unarmed::PowerLocked, 12, |it| it.fault(Fault::Lock(END))),
        (Unarmed::PowerLocked, 12, |it| it.fault(Fault::DisablePowerOff)),
        (Unarmed::NothingToRestart, 80, |it| it.own_instances(|instance| instance.shared_storage = false)),
        (Unarmed::NothingToRestart, 80, |it| it.fault(Fault::Instances(InstanceFault::NoTargets(END)))),
        (Unarmed::Bypassed, 80, |it| {
            it.own_instances(|instance| instance.valve_gap = Some(ValveGap::Storage));
        }),
    ];
    for (cause, seconds, set) in cases {
        play_armed(no_bmc, |it| {
            set(it);
            it.step_until(seconds, |it| it.lease_of(VICTIM).is_released);
            assert!(it.is_unarmed(cause) && it.victim().valve_closes_at.is_none(), "{cause:?}");
            // A person pulls its cables.
            it.fault(Fault::Partition(Partition::Everything));
            it.during(120, |it| !it.is_shut() && it.bars() == 0);
            it.fault(Fault::Reconnect);
            it.within(5, Incident::is_as_before);
        });
    }
}

#[test]
fn a_worker_that_runs_dry_releases_and_never_bars() {
    play_armed(no_bmc, |it| {
        it.fault(Fault::PowerLoss { with_bmc: true });
        it.0.is_dry_run = true;
        it.fault(Fault::NoWorker(1_000));
        it.wait(45);
        it.during(150, |it| it.bars() == 0 && it.0.store.records.is_empty());
        assert!((0..5).filter(|n| *n != VICTIM).all(|n| it.lease_of(n).is_released));
    });
}

#[test]
fn a_server_arms_again_when_its_lock_ends() {
    play_armed(no_bmc, |it| {
        it.fault(Fault::Lock(60_000));
        it.within(12, |it| it.lease_of(VICTIM).is_released);
        it.within(70, |it| it.lease_of(VICTIM).unarmed.is_none());
    });
}

#[test]
fn a_release_that_the_agent_has_not_confirmed_is_not_reported() {
    play_armed(no_bmc, |it| {
        it.lease_fault(LeaseFault::Frozen(30_000));
        it.fault(Fault::Lock(END));
        it.during(30, |it| !it.lease_of(VICTIM).is_released);
        it.within(8, |it| it.lease_of(VICTIM).is_released);
    });
}

#[test]
fn a_new_roster_closes_no_valve_and_protects_as_the_old_one_did() {
    play_armed(no_bmc, |it| {
        it.lease_fault(LeaseFault::NewRoster);
        it.during(100, Incident::is_as_before);
        assert_eq!(it.roster(), (2, Phase::On));
        it.fault(Fault::PowerLoss { with_bmc: true });
        it.within(RESTARTED_IN, Incident::is_recovered);
    });
}

#[test]
fn a_change_of_the_roster_does_not_begin_while_a_member_is_silent() {
    play_armed(no_bmc, |it| {
        it.fault(Fault::Partition(Partition::Everything));
        it.lease_fault(LeaseFault::NewRoster);
        it.during(60, |it| it.roster() == (1, Phase::On));
        it.within(RESTARTED_IN - 60, Incident::acts_elsewhere);
    });
}

#[test]
fn a_change_of_the_roster_is_taken_back_if_a_member_does_not_confirm() {
    play_armed(no_bmc, |it| {
        // It cannot store its release, and is cut off then.
        it.lease_fault(LeaseFault::FullDisk(END));
        it.lease_fault(LeaseFault::NewRoster);
        it.step_until(5, |it| it.roster() == (1, Phase::Releasing));
        it.fault(Fault::Partition(Partition::Everything));
        it.during(39, |it| it.roster() == (1, Phase::Releasing) && it.bars() == 0);
        it.within(RESTARTED_IN, Incident::acts_elsewhere);
        assert_eq!(it.roster(), (1, Phase::On));
    });
}

#[test]
fn a_barred_server_stays_closed_under_a_new_roster_until_it_boots() {
    play_armed(no_bmc, |it| {
        it.fault(Fault::Partition(Partition::Everything));
        it.within(RESTARTED_IN, Incident::acts_elsewhere);
        it.wait(30);
        it.lease_fault(LeaseFault::LeavesRoster);
        it.within(40, |it| it.roster() == (2, Phase::On));
        it.fault(Fault::Reconnect);
        it.during(300, Incident::is_shut);
        it.boot_victim(40_000);
        it.within(60, |it| it.0.site.is_connected(VICTIM));
    });
}

#[test]
fn no_valve_is_left_once_the_lease_is_off() {
    play_armed(no_bmc, |it| {
        it.lease_fault(LeaseFault::SwitchedOff);
        it.within(40, |it| it.roster() == (2, Phase::Off));
        it.lease_fault(LeaseFault::AllKilled(END));
        it.during(100, Incident::is_as_before);
    });
}
