//! Chains of faults that the random nights meet only once in many thousands.

use apelora_fencing::cluster_view::EvacuationStatus;

use super::{END, FENCED_IN, Fault, Incident, Partition, Site, VICTIM, play};

const NEIGHBOUR: usize = 3;

fn swapped(site: &mut Site) {
    (site.rotated, site.capabilities.reports_hardware) = (vec![VICTIM, NEIGHBOUR], false);
}

impl Incident {
    fn keeps_its_instances(&self) -> bool {
        self.0.guests.all.iter().all(|guest| guest.location == VICTIM || !guest.runs_on.contains(&VICTIM))
    }
}

#[test]
fn the_off_of_an_evacuated_neighbour_restarts_nothing_even_when_the_power_off_is_forgotten() {
    play(swapped, |it| {
        it.fault_of(NEIGHBOUR, Fault::Evacuated);
        it.wait(30);
        it.fault(Fault::Partition(Partition::ClusterAndWorkers));
        it.during(400, Incident::keeps_its_instances);
        it.fault(Fault::Kill);
        it.during(600, Incident::keeps_its_instances);
        assert!(it.needs_person());
    });
}

#[test]
fn an_unreachable_neighbour_that_was_switched_off_gets_time_to_be_listed_as_offline() {
    let set_up = |site: &mut Site| {
        swapped(site);
        site.capabilities.probes_members = false;
    };
    play(set_up, |it| {
        it.fault(Fault::Partition(Partition::ClusterAndWorkers));
        it.within(FENCED_IN + 5, |it| it.0.site.servers[NEIGHBOUR].times_switched_off == 1);
        it.during(300, Incident::keeps_its_instances);
        assert!(it.needs_person());
    });
}

#[test]
fn a_return_that_is_noticed_late_does_not_end_a_later_boot() {
    play(
        |site| site.servers[VICTIM].boot_duration = 40_000,
        |it| {
            it.fault(Fault::Lock(100_000));
            it.fault(Fault::PowerLoss { with_bmc: false });
            it.wait(40);
            it.fault(Fault::MuteCluster(300_000));
            it.fault(Fault::Return);
            it.wait(80);
            it.fault(Fault::PowerLoss { with_bmc: false });
            it.wait(120);
            it.victim_mut().boot_duration = 280_000;
            it.fault(Fault::Return);
            it.during(300, Incident::is_spared);
        },
    );
}

#[test]
fn an_evacuated_server_that_is_back_without_half_of_a_volumes_users_asks_for_a_person() {
    play(
        |site| site.servers[VICTIM].boot_duration = 40_000,
        |it| {
            let guests = &mut it.0.guests;
            let (stays, moves) = (3 * VICTIM + 1, 3 * VICTIM + 2);
            for g in [stays, moves] {
                guests.all[g].edit().volumes = vec!["data".to_owned()];
                guests.start(g, it.0.now);
            }
            let others = (0..guests.all.len()).filter(|g| guests.all[*g].location != VICTIM);
            guests.placement.apart = others.map(|other| vec![stays, other]).collect();
            it.wait(20);
            it.fault(Fault::Hang);
            it.within(FENCED_IN + 60, |it| it.0.guests.all[moves].location != VICTIM);
            it.fault(Fault::Marked(EvacuationStatus::Restoring));
            it.fault(Fault::Return);
            it.wait(120);
            assert!(it.0.instances_down().contains(&stays));
            assert_eq!(it.0.instances_down_in_silence(), Some(Vec::new()));
        },
    );
}

#[test]
fn a_boot_that_begins_again_and_again_asks_for_a_person() {
    play(
        |site| site.servers[VICTIM].boot_duration = 10 * END,
        |it| {
            for guest in it.0.guests.all.iter_mut().filter(|guest| guest.location == VICTIM) {
                guest.edit().shared_storage = false;
            }
            it.wait(20);
            for _ in 0..4 {
                it.fault(Fault::Reboot(55_000));
                it.wait(330);
            }
            assert_eq!((it.condition().reason.as_deref(), it.needs_person()), (Some("booting"), true));
        },
    );
}
