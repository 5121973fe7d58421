//! The proof `cut-off`, and the failures after which nothing may happen.

use apelora_api::Level;
use apelora_fencing::cluster_view::{Healing, NewConnection};
use apelora_fencing::network_lease::{Unarmed, ValveGap};
use apelora_fencing::stored_rows::RecordStatus;
use apelora_fencing::{ProofKind, ReasonCode};

use super::{
    BARRED_AND_RESTARTED_IN, END, Fault, Incident, LeaseFault, RESTARTED_IN, VICTIM, has_record, median,
    no_bmc, play, play_armed, times_to_restart,
};
use crate::night::NEVER;
use crate::night::server::{Daemon, Partition};
use crate::night::timing::Delays;

const DARK: Fault = Fault::PowerLoss { with_bmc: true };

#[test]
fn an_instance_runs_within_65_s_of_a_power_loss_that_takes_the_bmc() {
    let times = times_to_restart(|_| {}, true, DARK);
    assert!(median(&times) <= 60_000 && times.iter().all(|time| *time <= 65_000), "{times:?}");
}

#[test]
fn the_same_holds_if_the_dead_bmc_lets_each_request_time_out() {
    let times = times_to_restart(|_| {}, true, Fault::Lease(LeaseFault::DarkAndMute));
    assert!(times.iter().all(|time| *time <= 65_000), "{times:?}");
}

#[test]
fn a_server_without_a_bmc_is_protected_and_recovered_within_65_s() {
    let times = times_to_restart(no_bmc, true, DARK);
    assert!(times.iter().all(|time| *time <= 65_000), "{times:?}");
    play_armed(no_bmc, |it| {
        let status = it.0.verdict().unwrap();
        assert_eq!((status.level, status.protected), (Level::Protected, 5), "{status:#?}");
        it.fault(DARK);
        it.step_until(RESTARTED_IN, |it| {
            assert!(!it.needs_person(), "{:?}", it.condition());
            !it.nothing_started()
        });
        assert_eq!((it.valid_proof(), it.bars()), (Some(ProofKind::CutOff), 1));
    });
}

#[test]
fn a_server_that_is_cut_off_learns_of_its_bar_and_reboots_three_minutes_later() {
    play_armed(no_bmc, |it| {
        it.fault(Fault::Partition(Partition::Everything));
        it.within(RESTARTED_IN, Incident::acts_elsewhere);
        it.during(300, |it| it.is_shut() && it.victim().on_at == 0);
        it.fault(Fault::Reconnect);
        it.during(170, |it| it.is_shut() && it.is_unarmed(Unarmed::Barred));
        it.within(25, |it| it.0.lease_rules.reboots.len() == 1);
        it.within(320, |it| it.condition().code == "healthy");
        assert!(it.is_recovered() && it.0.store.members[&it.victim().name].double_run.is_none());
    });
}

#[test]
fn a_server_whose_agent_still_renews_is_stopped_by_the_bar() {
    play_armed(no_bmc, |it| {
        it.set_second_network(true);
        it.fault(Fault::Partition(Partition::Cluster));
        it.during(38, |it| !it.is_shut());
        it.within(30, |it| it.bars() == 1);
        it.within(4, Incident::is_shut);
        it.during(40, Incident::nothing_moved);
        it.within(60, Incident::acts_elsewhere);
    });
}

#[test]
fn a_killed_or_frozen_agent_closes_the_valve_unless_it_is_back_in_time() {
    for fault in [LeaseFault::Killed, LeaseFault::Frozen, LeaseFault::PortBlocked] {
        play_armed(no_bmc, |it| {
            it.lease_fault(fault(33_000));
            it.during(120, |it| it.is_as_before() && it.bars() == 0);
            it.lease_fault(fault(END));
            it.within(43, Incident::is_shut);
            it.within(RESTARTED_IN, Incident::acts_elsewhere);
        });
    }
}

#[test]
fn a_silent_agent_calls_a_person_only_once_a_failed_server_would_be_offline() {
    play_armed(no_bmc, |it| {
        it.lease_fault(LeaseFault::HiddenFromLeader(END));
        it.within(5, |it| it.is_unarmed(Unarmed::AgentJustSilent));
        it.during(25, |it| !it.0.verdict().unwrap().needs_person);
        it.within(10, |it| it.is_unarmed(Unarmed::AgentSilent));
    });
}

#[test]
fn all_links_down_for_two_minutes_reset_and_move_nothing() {
    let faults = [LeaseFault::NetworkDown, LeaseFault::AllPortsBlocked, LeaseFault::AllKilled];
    for (fault, has_bmcs) in faults.into_iter().flat_map(|fault| [(fault, false), (fault, true)]) {
        play_armed(
            |site| site.without_bmc.extend((0..5).filter(|_| !has_bmcs)),
            |it| {
                it.lease_fault(fault(120_000));
                it.wait(100);
                assert!(it.0.site.servers.iter().all(|server| server.is_shut(it.0.now)));
                it.within(26, Incident::is_as_before);
                it.during(250, |it| it.is_as_before() && it.bars() == 0);
                assert!(it.0.site.servers.iter().all(|server| server.power_off_requests == 0));
                assert_eq!(it.0.verdict().unwrap().level, Level::Protected);
            },
        );
    }
}

#[test]
fn no_boot_is_barred_under_a_guard() {
    type Guard = (ReasonCode, fn(&mut Incident));
    let guards: [Guard; 5] = [
        (ReasonCode::IncusHealingOn, |it| it.0.site.healing = Healing::On),
        (ReasonCode::ViewDisagrees, |it| it.fault(Fault::OneEndpoint(END))),
        (ReasonCode::NoNewConnection, |it| it.fault(Fault::NoConnection(NewConnection::Fails, END))),
        (ReasonCode::PowerLocked, |it| it.fault(Fault::Lock(END))),
        (ReasonCode::PowerOffDisabled, |it| it.fault(Fault::DisablePowerOff)),
    ];
    for (reason, set) in guards {
        play_armed(no_bmc, |it| {
            it.fault(DARK);
            it.wait(10);
            set(it);
            it.during(150, |it| it.0.store.records.is_empty() && it.bars() == 0);
            assert!(it.has_reason(reason), "{reason:?}: {:?}", it.condition());
        });
    }
}

#[test]
fn without_a_majority_of_agents_nothing_is_barred_until_one_is_back() {
    play_armed(no_bmc, |it| {
        it.fault(DARK);
        it.wait(40);
        for peer in [0, 4] {
            it.fault_of(peer, Fault::Lease(LeaseFault::Frozen(30_000)));
        }
        it.during(29, |it| it.0.store.records.is_empty() || it.bars() == 1);
        it.within(RESTARTED_IN, Incident::acts_elsewhere);
    });
}

#[test]
fn a_permitted_bar_is_not_sent_once_the_majority_has_gone() {
    let go_offline = |it: &mut Incident, n: usize| {
        it.fault_of(n, Fault::Daemon(Daemon::Away, END));
        it.0.site.servers[n].heartbeat = it.0.now - it.0.site.offline_after - 1;
    };
    play_armed(no_bmc, |it| {
        it.0.delays = Delays::LAB;
        it.fault(DARK);
        it.step_until(RESTARTED_IN, |it| it.condition().code == "silent");
        // This member's grace period ends 5 s after the victim's, so a pass is brought forward by 2 s.
        go_offline(it, 3);
        it.step_until(35, |it| has_record(it, RecordStatus::Intent));
        // That pass comes while the permit is being stored. It decides nothing, so it withdraws no permit.
        it.0.delays.database = 4_000..4_001;
        it.wait(1);
        it.0.delays = Delays::LAB;
        go_offline(it, 4);
        it.step_until(4, |it| has_record(it, RecordStatus::Sent));
        it.during(60, |it| it.bars() == 0);
    });
}

#[test]
fn a_peer_whose_agent_restarts_counts_its_wait_anew() {
    play_armed(no_bmc, |it| {
        it.fault(DARK);
        it.wait(35);
        for peer in [0, 4] {
            it.fault_of(peer, Fault::Lease(LeaseFault::Killed(1_000)));
        }
        it.during(47, |it| it.valid_proof().is_none());
        it.within(RESTARTED_IN, Incident::acts_elsewhere);
    });
}

#[test]
fn an_instance_past_the_valve_waits_for_a_person_to_confirm() {
    for gap in [ValveGap::Device, ValveGap::Storage, ValveGap::Unread] {
        play(no_bmc, |it| {
            let g = it.0.guests.all.iter().position(|guest| guest.location == VICTIM).unwrap();
            // Another instance of the victim can restart, so it arms.
            let other = &mut it.0.guests.all[g + 1];
            (other.runs_on, other.is_wanted) = (vec![VICTIM], true);
            (other.edit().was_running, other.edit().volumes) = (true, Vec::new());
            it.0.guests.all[g].edit().valve_gap = Some(gap);
            it.wait(60);
            it.arm();
            it.fault(Fault::Partition(Partition::Everything));
            it.within(RESTARTED_IN, |it| it.0.guests.all[g + 1].runs_on.len() == 2);
            it.during(200, |it| it.0.guests.all[g].location == VICTIM);
            assert!(it.needs_person(), "{:?}", it.condition());
            it.fault(Fault::Person(5_000));
            it.within(70, Incident::is_recovered);
        });
    }
}

#[test]
fn an_instance_that_gets_past_the_valve_after_its_move_is_not_started() {
    play_armed(no_bmc, |it| {
        let g = it.0.guests.all.iter().position(|guest| guest.location == VICTIM).unwrap();
        it.0.delays.operation = 1_000..1_001;
        it.fault(Fault::Partition(Partition::Everything));
        it.step_until(RESTARTED_IN, |it| it.0.rules.is_awaited(g));
        // The leader has missed the device, and reads it once the instance is on a server that answers.
        it.0.guests.all[g].edit().valve_gap = Some(ValveGap::Device);
        it.0.guests.all[g].edit().priority = -100;
        it.during(200, |it| it.0.guests.all[g].runs_on == [VICTIM]);
    });
}

#[test]
fn a_server_that_was_opened_by_hand_is_not_called_cut_off() {
    for restarts_peer in [false, true] {
        play_armed(no_bmc, |it| {
            it.lease_fault(LeaseFault::Killed(NEVER));
            it.wait(45);
            it.lease_fault(LeaseFault::OpenedByHand);
            it.wait(1);
            it.during(100, |it| it.0.site.is_connected(VICTIM));
            it.fault(Fault::Partition(Partition::Everything));
            if restarts_peer {
                it.fault_of(0, Fault::Lease(LeaseFault::Killed(1_000)));
            }
            it.during(200, |it| it.bars() == 0 && it.nothing_moved());
            assert!(it.needs_person() && it.has_reason(ReasonCode::OutlivedLease), "{:?}", it.condition());
        });
    }
}

#[test]
fn a_barred_server_that_was_opened_by_hand_calls_a_person() {
    play_armed(no_bmc, |it| {
        it.lease_fault(LeaseFault::PortBlocked(END));
        it.step_until(BARRED_AND_RESTARTED_IN, |it| it.bars() == 1);
        it.0.guests.placement.closed = (0..5).collect();
        it.wait(5);
        it.lease_fault(LeaseFault::OpenedByHand);
        it.within(40, |it| it.is_unarmed(Unarmed::OutlivedBar) && it.condition().code == "healthy");
        let findings = it.0.verdict().unwrap().findings;
        assert!(findings.iter().any(|it| it.code == "outlived_bar" && it.needs_person), "{findings:#?}");
        assert!(findings.iter().all(|it| !it.sentence.contains("sends nothing")), "{findings:#?}");
    });
}

#[test]
fn a_server_that_was_opened_by_hand_is_protected_again_once_its_agent_is_back() {
    play_armed(no_bmc, |it| {
        it.lease_fault(LeaseFault::Killed(150_000));
        it.wait(45);
        it.lease_fault(LeaseFault::OpenedByHand);
        it.wait(105);
        it.within(90, |it| it.lease_of(VICTIM).unarmed.is_none());
        it.wait(10);
        it.fault(DARK);
        it.within(BARRED_AND_RESTARTED_IN, Incident::acts_elsewhere);
    });
}
