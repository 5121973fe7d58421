//! Incidents with a BMC whose system reads Off before the power goes.

use apelora_fencing::ReasonCode;
use apelora_fencing::chassis::Firmware;
use apelora_fencing::write::CheckFinding;

use super::{FENCED_IN, Incident, VICTIM, play};
use crate::night::END;
use crate::night::chassis::Chassis;
use crate::night::script::Fault;
use crate::night::server::{BmcBehaviour, Partition};
use crate::night::site::Site;

fn bmc(bmc: BmcBehaviour, chassis: Chassis, firmware: Firmware) -> impl Fn(&mut Site) {
    move |site| {
        let server = &mut site.servers[VICTIM];
        (server.bmc, server.chassis, server.firmware) = (bmc, chassis, firmware);
    }
}

/// Cuts the victim off, so that only its BMC can tell whether it runs. Waits for the power-off request.
fn cut_off(it: &mut Incident) {
    it.fault(Fault::Partition(Partition::ClusterAndWorkers));
    it.within(FENCED_IN, |it| !it.is_spared());
}

/// Waits for the recovery. Returns the milliseconds from the request, and from the end of the power, to the proof.
fn recover(it: &mut Incident) -> (u64, u64) {
    it.within(120, Incident::is_recovered);
    let (invariants, victim) = (&it.0.invariants, it.victim());
    let proven = invariants.proven[&victim.name];
    assert!(!victim.powered && proven >= victim.off_since, "proven at {proven}: {victim:?}");
    (proven - invariants.sent[&victim.name], proven - victim.off_since)
}

#[test]
fn the_proof_follows_a_chassis_that_follows_the_power() {
    for firmware in [Firmware::OpenBmc, Firmware::Other, Firmware::Unknown] {
        for lag in [4_000, 14_000, 30_000] {
            play(bmc(BmcBehaviour::Early(lag), Chassis::FollowsPower, firmware), |it| {
                cut_off(it);
                assert!(recover(it).1 <= 5_000);
            });
        }
    }
}

#[test]
fn without_a_chassis_that_tells_the_proof_takes_thirty_seconds() {
    for (chassis, firmware) in [
        (Chassis::AlwaysOn, Firmware::Other),
        (Chassis::Unreadable, Firmware::Other),
        (Chassis::Absent, Firmware::Other),
        (Chassis::Absent, Firmware::OpenBmc),
    ] {
        for behaviour in [BmcBehaviour::Good(0), BmcBehaviour::Early(14_000), BmcBehaviour::Early(30_000)] {
            play(bmc(behaviour, chassis, firmware), |it| {
                cut_off(it);
                assert!((30_000..36_000).contains(&recover(it).0));
            });
        }
    }
}

#[test]
fn the_thirty_seconds_count_from_the_first_off_even_if_that_is_late() {
    play(bmc(BmcBehaviour::Good(50_000), Chassis::AlwaysOn, Firmware::Other), |it| {
        cut_off(it);
        assert!((30_000..36_000).contains(&recover(it).1));
    });
}

#[test]
fn the_thirty_seconds_begin_anew_after_a_reading_of_on() {
    play(bmc(BmcBehaviour::Good(55_000), Chassis::Absent, Firmware::Other), |it| {
        cut_off(it);
        it.victim_mut().reads_off_until = it.0.now + 5_000;
        it.wait(33);
        it.victim_mut().reads_off_until = END;
        recover(it);
    });
}

#[test]
fn on_openbmc_a_button_without_effect_never_gives_a_proof() {
    for (chassis, firmware) in [
        (Chassis::FollowsPower, Firmware::OpenBmc),
        (Chassis::FollowsPower, Firmware::Unknown),
        (Chassis::Unreadable, Firmware::OpenBmc),
    ] {
        play(bmc(BmcBehaviour::Early(9 * END), chassis, firmware), |it| {
            cut_off(it);
            it.within(70, Incident::needs_person);
            it.fault(Fault::Kill);
            it.during(800, |it| it.0.invariants.proven.is_empty() && it.nothing_started());
            it.within(80, Incident::needs_person);
            it.victim_mut().chassis = Chassis::FollowsPower;
            it.fault(Fault::PowerLoss { with_bmc: false });
            it.within(200, Incident::is_recovered);
        });
    }
}

#[test]
fn an_unreadable_chassis_of_openbmc_shows_by_day_and_is_named_at_night() {
    play(bmc(BmcBehaviour::Good(1_000), Chassis::Unreadable, Firmware::OpenBmc), |it| {
        let finding = it.0.invariants.checks.get(&it.victim().name);
        assert_eq!(finding, Some(&CheckFinding::Bad(ReasonCode::ChassisUnreadable)));
        cut_off(it);
        it.within(70, |it| it.needs_person() && it.condition().sentence.contains("chassis"));
    });
}
