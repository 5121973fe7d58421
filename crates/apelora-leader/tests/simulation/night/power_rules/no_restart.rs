//! Incidents in which a power-off would not be followed by a restart.

use apelora_fencing::cluster_view::NewConnection;

use super::{FENCED_IN, Incident, VICTIM, play};
use crate::night::END;
use crate::night::instances::Guest;
use crate::night::script::Fault;
use crate::night::server::{Daemon, Partition};
use crate::night::stories::InstanceFault;
use crate::night::timing::Delays;

impl Incident {
    pub(super) fn is_asked_because(&self, reason: &str) -> bool {
        let condition = self.condition();
        condition.needs_person && condition.reason.as_deref() == Some(reason)
    }

    /// Puts the victim's instances on its own disks, except the first `movable` ones.
    fn keep_local(&mut self, movable: usize) {
        for guest in self.0.guests.all.iter_mut().filter(|guest| guest.location == VICTIM).skip(movable) {
            guest.edit().shared_storage = false;
        }
        self.wait(10);
    }
}

#[test]
fn nothing_is_switched_off_until_a_new_connection_works() {
    for (failure, reason) in
        [(NewConnection::Certificate, "cluster_certificate"), (NewConnection::Fails, "no_new_connection")]
    {
        play(
            |_| {},
            |it| {
                it.fault(Fault::NoConnection(failure, 300_000));
                it.fault(Fault::Partition(Partition::Cluster));
                it.within(FENCED_IN, |it| it.is_asked_because(reason));
                it.during(230, Incident::is_spared);
                it.within(90, Incident::is_switched_off);
                it.within(60, Incident::is_recovered);
            },
        );
    }
}

#[test]
fn a_server_whose_instances_cannot_move_is_left_on_and_its_bmc_is_watched() {
    for fault in [
        Fault::Partition(Partition::Cluster),
        Fault::Partition(Partition::ClusterAndWorkers),
        Fault::Daemon(Daemon::Away, 9 * END),
        Fault::Hang,
    ] {
        play(
            |_| {},
            |it| {
                it.keep_local(0);
                it.fault(fault);
                it.within(FENCED_IN, Incident::needs_person);
                it.fault(Fault::Kill);
                it.during(800, Incident::is_spared);
                assert!(
                    it.needs_person() && it.condition().sentence.contains("left powered on"),
                    "{:?}",
                    it.condition()
                );
                it.fault(Fault::PowerLoss { with_bmc: false });
                it.within(200, |it| !it.0.invariants.proven.is_empty());
            },
        );
    }
}

#[test]
fn a_false_off_sends_no_power_off() {
    play(
        |_| {},
        |it| {
            it.keep_local(0);
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            it.during(100, Incident::is_spared);
            it.victim_mut().reads_off_until = it.0.now + 20_000;
            it.during(200, |it| it.is_spared() && it.0.invariants.proven.is_empty());
        },
    );
}

#[test]
fn an_instance_that_was_seen_between_its_stop_and_its_start_is_restarted() {
    play(
        |_| {},
        |it| {
            it.keep_local(1);
            let g = it.0.guests.all.iter().position(|guest| guest.location == VICTIM).unwrap();
            let was_listed = |it: &Incident, is_running| {
                let stored = it.0.tables.inventory[&it.victim().name].iter();
                stored
                    .filter(|stored| stored.name == it.0.guests.all[g].settings.name)
                    .all(|stored| stored.is_running == is_running)
            };
            assert!(was_listed(it, true));
            it.0.guests.all[g].stop();
            it.within(8, |it| was_listed(it, false));
            let guest = &mut it.0.guests.all[g];
            (guest.runs_on, guest.is_wanted, guest.edit().was_running) = (vec![VICTIM], true, true);
            it.fault(Fault::Hang);
            it.within(FENCED_IN + 60, |it| it.0.guests.all[g].runs_on.iter().any(|host| *host != VICTIM));
        },
    );
}

#[test]
fn a_server_is_left_on_unless_the_restarts_of_another_one_wait_for_its_proof() {
    const OTHER: usize = 3;
    for has_uuids in [true, false] {
        play(
            |site| site.capabilities.reports_hardware = has_uuids,
            |it| {
                it.keep_local(0);
                it.fault(Fault::Hang);
                it.during(200, Incident::is_spared);
                it.fault_of(OTHER, Fault::Hang);
                it.within(FENCED_IN + 120, |it| {
                    it.0.guests.all.iter().all(|guest| guest.location != OTHER) && !it.nothing_started()
                });
                assert_eq!(it.is_spared(), has_uuids, "without UUIDs, the two BMCs could be swapped");
            },
        );
    }
}

#[test]
fn one_instance_that_would_restart_is_enough() {
    play(
        |_| {},
        |it| {
            it.keep_local(1);
            it.fault(Fault::Partition(Partition::Cluster));
            it.within(FENCED_IN, Incident::is_switched_off);
        },
    );
}

#[test]
fn a_movable_instance_that_its_owner_has_stopped_is_enough_only_for_a_silent_server() {
    play(
        |_| {},
        |it| {
            let mut own = it.0.guests.all.iter_mut().filter(|guest| guest.location == VICTIM);
            let (first, second) = (own.next().unwrap(), own.next().unwrap());
            first.stop();
            first.edit().autostart = Some(true);
            (second.runs_on, second.is_wanted, second.edit().was_running) = (vec![VICTIM], true, true);
            it.keep_local(1);
            it.wait(10);
            it.fault(Fault::Partition(Partition::Cluster));
            it.during(200, Incident::is_spared);
            it.fault(Fault::Hang);
            it.within(30, Incident::is_switched_off);
        },
    );
}

#[test]
fn a_server_on_which_nothing_runs_is_switched_off() {
    play(
        |_| {},
        |it| {
            it.0.guests.all.iter_mut().filter(|guest| guest.location == VICTIM).for_each(Guest::stop);
            it.keep_local(0);
            it.fault(Fault::Partition(Partition::Cluster));
            it.within(FENCED_IN, Incident::is_switched_off);
        },
    );
}

#[test]
fn the_usual_rules_apply_when_room_appears() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Instances(InstanceFault::NoTargets(400_000)));
            it.wait(70);
            it.fault(Fault::Partition(Partition::Cluster));
            it.within(FENCED_IN, |it| it.is_asked_because("nothing_to_restart"));
            it.during(260, Incident::is_spared);
            it.within(60, Incident::is_switched_off);
            it.within(60, Incident::is_recovered);
        },
    );
}

#[test]
fn a_hold_on_the_last_target_counts_until_just_before_the_power_off() {
    // With a quick BMC and a slow cluster, a reading at the end of the grace period would come too late.
    for (delays, held_after) in
        [(Delays::HARDWARE, 24), (Delays { request: 1_000..1_200, ..Delays::LAB }, 26)]
    {
        play(
            |_| {},
            |it| {
                it.0.delays = delays.clone();
                it.fault(Fault::Partition(Partition::Cluster));
                it.within(FENCED_IN, |it| it.condition().will_be_switched_off);
                it.wait(held_after);
                it.fault(Fault::Instances(InstanceFault::NoTargets(END)));
                it.during(100, Incident::is_spared);
                assert!(it.is_asked_because("nothing_to_restart"), "{:?}", it.condition());
            },
        );
    }
}

#[test]
fn nothing_is_switched_off_while_the_targets_cannot_be_read() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Partition(Partition::Cluster));
            it.within(FENCED_IN, |it| it.condition().will_be_switched_off);
            it.0.guests.placement.is_unreadable = true;
            it.during(240, Incident::is_spared);
            assert!(it.is_asked_because("targets_unread"), "{:?}", it.condition());
            it.0.guests.placement.is_unreadable = false;
            it.within(30, Incident::is_switched_off);
        },
    );
}

#[test]
fn a_gap_in_the_member_list_is_not_taken_for_a_lack_of_targets() {
    for gap in [15, 25, 50] {
        play(
            |_| {},
            |it| {
                // Otherwise the gap would count as an outage of the network.
                it.0.has_galera = true;
                it.fault(Fault::Partition(Partition::Cluster));
                it.fault(Fault::MuteCluster(gap * 1_000));
                it.during(gap + FENCED_IN, |it| {
                    it.condition().reason.as_deref() != Some("nothing_to_restart")
                });
                it.within(60, Incident::is_recovered);
            },
        );
    }
}
