//! Simulates one incident for each rule about which servers are switched off, and checks how it ends.
//!
//! Each incident is played with several seeds, on five servers with real timings and without random faults.
//! The invariants of the random nights must hold too.

use apelora_api::Condition;
use apelora_fencing::cluster_view::EvacuationStatus;
use apelora_fencing::write::CheckFinding;
use apelora_fencing::{Limits, ReasonCode};

use super::instances::Workload;
use super::rng::Rng;
use super::script::{Fault, ScriptEvent, apply_event};
use super::server::{BmcBehaviour, Daemon, Partition, Server};
use super::site::{Site, ms};
use super::workers::{Action, Night};
use super::{END, play_until};

mod advice;
mod double_run;
mod early_off;
mod late_port;
mod memory;
mod network_lease;
mod no_restart;
mod planned_work;
mod rare_chains;
mod screens;
mod takeover;
mod unread;
mod unseen_boot;
mod waits;

const SEEDS: u64 = 20;
/// The server that fails. It does not lead the cluster's database.
const VICTIM: usize = 2;
/// The longest time from a failure to its power-off: 20 s until Offline, the grace period, and two passes.
const FENCED_IN: u64 = 62;
/// How long a server is left on after a time in which the network may have been down.
const LATE_PORT: u64 = apelora_fencing::limits::LATE_PORT_TIME.as_secs();

struct Incident(Night);

/// Plays `story` with each seed. `set_up` changes the site before the workers start.
fn play(set_up: impl Fn(&mut Site), story: impl Fn(&mut Incident)) {
    for seed in 0..SEEDS {
        let mut rng = Rng::new(seed);
        let mut site = Site::new(5, &mut rng, true);
        site.servers.iter_mut().for_each(|server| server.bmc = BmcBehaviour::Good(1_000));
        set_up(&mut site);
        site.edit_map();
        let start = rng.range(60..80);
        let mut night = Night::new(rng, site, Workload::Plain, false, true, true);
        (night.is_single_fault, night.limits) = (false, Limits::PRODUCTION);
        night.store = apelora_fencing::memory_store::MemoryStore::new(&night.limits);
        night.guests.has_locks = false;
        let mut incident = Incident(night);
        incident.wait(start);
        story(&mut incident);
    }
}

impl Drop for Incident {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.event_log.iter().flatten().for_each(|line| println!("{line}"));
        }
    }
}

impl Incident {
    fn fault_of(&mut self, server: usize, fault: Fault) {
        self.0.log(|| format!("*** {fault:?} of {server}"));
        for (at, follow_up) in apply_event(&mut self.0, ScriptEvent::Fault(fault, server)) {
            self.0.schedule(at, Action::Script(follow_up));
        }
    }

    fn fault(&mut self, fault: Fault) {
        self.fault_of(VICTIM, fault);
    }

    #[track_caller]
    fn wait(&mut self, seconds: u64) {
        let end = self.0.now + seconds * 1_000;
        play_until(&mut self.0, end);
        self.0.advance_to(end);
        assert_eq!(self.0.invariants.violations, [""; 0]);
    }

    #[track_caller]
    fn within(&mut self, seconds: u64, holds: impl Fn(&Self) -> bool) {
        for _ in 0..seconds {
            if holds(self) {
                return;
            }
            self.wait(1);
        }
        assert!(holds(self), "not within {seconds} s: {:?}", self.condition());
    }

    #[track_caller]
    fn during(&mut self, seconds: u64, holds: impl Fn(&Self) -> bool) {
        for passed in 0..seconds {
            assert!(holds(self), "only for {passed} s: {:?}", self.condition());
            self.wait(1);
        }
    }

    fn victim(&self) -> &Server {
        &self.0.site.servers[VICTIM]
    }

    fn victim_mut(&mut self) -> &mut Server {
        &mut self.0.site.servers[VICTIM]
    }

    fn condition(&self) -> Condition {
        self.0.status(self.0.leader().unwrap(), VICTIM).unwrap().0
    }

    fn is_spared(&self) -> bool {
        self.victim().power_off_requests == 0
    }

    fn is_switched_off(&self) -> bool {
        self.victim().times_switched_off > 0
    }

    fn needs_person(&self) -> bool {
        self.condition().needs_person
    }

    /// Whether every instance that should run does so on a server other than the victim.
    fn is_recovered(&self) -> bool {
        let mut wanted = self.0.guests.all.iter().filter(|guest| guest.is_wanted);
        wanted.all(|guest| guest.runs_on.len() == 1 && guest.runs_on != [VICTIM])
    }

    fn nothing_started(&self) -> bool {
        self.0.guests.starts.is_empty()
    }

    fn has_shutdown_lock(&self) -> bool {
        self.0.store.members[&self.victim().name].shutdown_lock.is_some()
    }
}

#[test]
fn a_server_whose_daemon_restarts_is_left_on_and_a_person_is_told() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Daemon(Daemon::Stopping, END));
            it.within(32, |it| it.needs_person() && it.condition().reason.as_deref() == Some("still_runs"));
            it.during(300, |it| it.is_spared() && it.needs_person());
            it.fault(Fault::Daemon(Daemon::Away, 200_000));
            it.during(400, Incident::is_spared);
            assert_eq!(it.condition().code, "healthy");
        },
    );
}

#[test]
fn a_server_whose_daemon_stays_away_is_switched_off_after_the_shutdown_timeout() {
    for (timeout, patience) in [(None, 600), (Some(120_000), 600), (Some(900_000), 1_200)] {
        play(
            |site| site.shutdown_timeout = timeout.map(ms),
            |it| {
                it.fault(Fault::Daemon(Daemon::Away, 9 * END));
                it.during(patience, Incident::is_spared);
                it.within(40, Incident::is_switched_off);
                it.within(60, Incident::is_recovered);
            },
        );
    }
}

#[test]
fn a_server_that_dies_while_its_daemon_is_away_gets_one_more_grace_period() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Daemon(Daemon::Away, END));
            it.wait(120);
            it.fault(Fault::Hang);
            it.during(24, Incident::is_spared);
            it.within(20, Incident::is_switched_off);
        },
    );
}

#[test]
fn a_clean_reboot_needs_nobody_and_its_lock_ends() {
    play(
        |site| site.servers[VICTIM].boot_duration = 280_000,
        |it| {
            it.fault(Fault::Shutdown { reboots: true });
            it.during(290, |it| it.is_spared() && it.has_shutdown_lock() && !it.needs_person());
            it.within(60, |it| !it.has_shutdown_lock());
            // The server is protected again.
            it.wait(20);
            it.fault(Fault::Hang);
            it.within(FENCED_IN, Incident::is_switched_off);
        },
    );
}

#[test]
fn the_end_of_a_shutdown_lock_leaves_a_persons_lock() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Lock(9 * END));
            it.fault(Fault::Shutdown { reboots: true });
            it.within(350, |it| !it.has_shutdown_lock());
            it.fault(Fault::Hang);
            it.during(200, Incident::is_spared);
        },
    );
}

#[test]
fn a_clean_reboot_that_hangs_is_ended_after_the_boot_time() {
    play(
        |site| site.servers[VICTIM].boot_duration = 9 * END,
        |it| {
            it.fault(Fault::Shutdown { reboots: true });
            it.during(590, |it| it.is_spared() && !it.needs_person());
            it.wait(20);
            it.during(590, |it| it.is_spared() && it.needs_person());
            it.within(20, |it| it.is_switched_off() && !it.has_shutdown_lock());
            it.within(60, Incident::is_recovered);
        },
    );
}

#[test]
fn a_clean_power_off_is_proven_by_readings() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Shutdown { reboots: false });
            it.within(200, Incident::is_recovered);
            assert!(it.is_spared());
        },
    );
}

#[test]
fn disable_power_off_is_a_guard_that_allows_watching() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::DisablePowerOff);
            it.fault(Fault::Hang);
            it.during(200, Incident::is_spared);
            assert!(it.needs_person() && it.condition().sentence.contains("disable_power_off"));
            it.fault(Fault::PowerLoss { with_bmc: false });
            it.within(130, Incident::is_recovered);
        },
    );
}

#[test]
fn a_busy_bmc_is_asked_again_when_it_says() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::BusyBmc { refusals: 2, retry_after: Some(20_000) });
            it.fault(Fault::Hang);
            it.within(FENCED_IN + 2 * 35, |it| {
                assert!(!it.needs_person(), "{:?}", it.condition());
                it.is_switched_off()
            });
            assert_eq!(it.victim().power_off_requests, 3);
            it.within(60, Incident::is_recovered);
        },
    );
}

#[test]
fn the_second_provider_is_tried_after_three_refusals() {
    play(
        |site| site.has_second_providers = true,
        |it| {
            it.fault(Fault::BusyBmc { refusals: u32::MAX, retry_after: None });
            it.fault(Fault::Hang);
            it.within(FENCED_IN + 35 + 3 * 15, Incident::is_switched_off);
            assert_eq!(it.victim().power_off_requests, 4);
        },
    );
}

#[test]
fn a_bmc_that_keeps_refusing_is_asked_rarely_and_watched() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::BusyBmc { refusals: u32::MAX, retry_after: None });
            it.fault(Fault::Hang);
            it.wait(600);
            assert!(it.needs_person() && it.victim().power_off_requests <= 7, "{:?}", it.victim());
            it.fault(Fault::PowerLoss { with_bmc: false });
            it.within(160, Incident::is_recovered);
        },
    );
}

#[test]
fn a_wrong_password_never_locks_the_account_and_a_failure_gets_one_attempt_at_once() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::WrongPassword(900_000));
            it.during(910, |it| it.victim().refused_logins <= 4);
            assert_eq!(it.victim().refused_logins, 4, "after 0, 1, 3 and 9 minutes");
            it.fault(Fault::Hang);
            it.within(FENCED_IN, Incident::is_switched_off);
        },
    );
}

#[test]
fn a_locked_account_is_left_alone_until_its_lock_ends() {
    for lock in [false, true] {
        play(
            |_| {},
            |it| {
                it.fault(Fault::WrongPassword(600_000));
                it.wait(200);
                it.fault(Fault::PowerLoss { with_bmc: false });
                it.wait(12);
                if lock {
                    it.fault(Fault::Lock(9 * END));
                }
                it.during(388, |it| it.victim().refused_logins <= 5);
                assert_eq!(it.needs_person(), !lock, "a locked server has ten minutes for a reboot");
                it.within(1_100, Incident::is_recovered);
            },
        );
    }
}

#[test]
fn a_password_that_changes_after_the_request_is_not_tried_again_and_again() {
    play(
        |site| site.servers[VICTIM].bmc = BmcBehaviour::Good(20_000),
        |it| {
            it.fault(Fault::Hang);
            it.within(FENCED_IN, |it| !it.is_spared());
            it.fault(Fault::WrongPassword(END));
            it.during(150, |it| it.victim().refused_logins <= 3);
        },
    );
}

#[test]
fn the_regular_check_reports_an_account_that_cannot_switch_off() {
    play(
        |site| site.servers[VICTIM].bmc = BmcBehaviour::CannotSwitch,
        |it| {
            let finding = it.0.invariants.checks.get(&it.victim().name);
            assert_eq!(finding, Some(&CheckFinding::Bad(ReasonCode::ResetNotOffered)));
        },
    );
}

#[test]
fn blocked_members_recover_the_updated_one_and_each_other() {
    for updated in [VICTIM, 4] {
        play(
            |site| site.updated = Some(updated),
            |it| {
                it.fault(Fault::Partition(Partition::Cluster));
                it.within(FENCED_IN, Incident::is_switched_off);
                it.within(60, Incident::is_recovered);
            },
        );
    }
}

#[test]
fn a_member_that_loses_power_in_an_evacuation_is_proven_off_by_its_readings() {
    use EvacuationStatus::{Evacuated, Evacuating, Restoring};
    for (status, leader_dies) in
        [(Evacuating, false), (Restoring, false), (Evacuated, false), (Evacuating, true)]
    {
        play(
            |_| {},
            |it| {
                it.fault(Fault::Marked(status));
                it.wait(30);
                it.0.guests.no_targets_until = it.0.now + if leader_dies { 150_000 } else { 0 };
                it.fault(Fault::PowerLoss { with_bmc: false });
                it.within(25, |it| it.condition().code == "silent");
                it.during(35, Incident::nothing_started);
                if leader_dies {
                    it.wait(60);
                    it.fault(Fault::Kill);
                    it.wait(120);
                }
                it.within(80, Incident::is_recovered);
                assert!(it.is_spared());
            },
        );
    }
}

#[test]
fn a_member_that_hangs_in_an_evacuation_needs_a_person() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Marked(EvacuationStatus::Evacuating));
            it.wait(30);
            it.fault(Fault::Hang);
            it.within(200, Incident::needs_person);
            assert!(it.is_spared() && it.nothing_started());
        },
    );
}

#[test]
fn what_an_evacuation_stopped_stays_stopped_until_the_lock_of_its_fenced_server_ends() {
    play(
        |_| {},
        |it| {
            for guest in it.0.guests.all.iter_mut().filter(|guest| guest.location == VICTIM) {
                (guest.runs_on, guest.is_wanted) = (Vec::new(), false);
            }
            it.fault(Fault::Lock(9 * END));
            it.fault(Fault::Marked(EvacuationStatus::Evacuated));
            it.wait(30);
            it.fault(Fault::BmcAway(9 * END));
            it.fault(Fault::Shutdown { reboots: false });
            it.during(200, |it| !it.needs_person());
            it.victim_mut().bmc_away_until = 0;
            it.during(300, |it| it.nothing_started() && !it.needs_person());
            assert_eq!(it.condition().code, "proven_off");
            it.0.store.set_power_locked(&it.victim().name.clone(), false);
            it.within(30, |it| !it.nothing_started());
            // The member's own answer ends the proof, even if its BMC cannot be read.
            it.fault(Fault::Return);
            it.wait(1);
            it.fault(Fault::BmcAway(END));
            it.within(320, |it| it.condition().code == "evacuated");
        },
    );
}

#[test]
fn a_planned_reboot_of_another_member_is_no_outage() {
    for is_planned in [true, false] {
        play(
            |site| site.servers[3].boot_duration = 40_000,
            |it| {
                it.fault_of(
                    3,
                    if is_planned { Fault::Shutdown { reboots: true } } else { Fault::Reboot(10_000) },
                );
                it.fault(Fault::Hang);
                it.fault(Fault::MuteCluster(120_000));
                it.wait(120);
                if is_planned {
                    it.within(LATE_PORT + 10, Incident::is_switched_off);
                } else {
                    it.during(600, Incident::is_spared);
                    assert!(it.needs_person() && it.condition().code == "booting");
                }
            },
        );
    }
}

#[test]
fn a_stale_online_does_not_end_the_boot_time_after_a_power_dip() {
    for is_incus_7_7 in [false, true] {
        let set_up = |site: &mut Site| {
            site.is_incus_7_7 = is_incus_7_7;
            (site.servers[3].boot_duration, site.servers[VICTIM].boot_duration) = (40_000, 600_000);
        };
        play(set_up, |it| {
            it.fault_of(3, Fault::Reboot(10_000));
            it.fault(Fault::Reboot(1));
            it.fault(Fault::MuteCluster(70_000));
            it.during(700, Incident::is_spared);
        });
    }
}

#[test]
fn a_stale_online_is_not_stored_as_a_return() {
    let set_up = |site: &mut Site| {
        site.is_incus_7_7 = true;
        site.servers[VICTIM].boot_duration = 600_000;
    };
    play(set_up, |it| {
        let is_away = |it: &Incident| !it.0.store.members[&it.0.site.servers[VICTIM].name].online;
        it.fault(Fault::Reboot(1));
        it.within(60, is_away);
        it.fault(Fault::MuteCluster(70_000));
        it.during(200, is_away);
    });
}

#[test]
fn a_clean_shutdown_of_the_whole_cluster_gives_a_late_member_its_boot_time() {
    let set_up = |site: &mut Site| {
        site.servers.iter_mut().for_each(|server| server.boot_duration = 60_000);
        site.servers[VICTIM].boot_duration = 600_000;
    };
    play(set_up, |it| {
        // The last server to stop finds no database for its lock.
        (0..5).for_each(|n| it.fault_of(n, Fault::Shutdown { reboots: true }));
        let name = it.victim().name.clone();
        it.0.store.members.get_mut(&name).unwrap().shutdown_lock = None;
        it.during(700, Incident::is_spared);
    });
}

#[test]
fn an_unreadable_cluster_counts_as_an_outage_if_no_uptime_is_known() {
    play(
        |site| site.reports_uptimes = false,
        |it| {
            it.fault(Fault::Hang);
            it.fault(Fault::MuteCluster(120_000));
            it.during(600, Incident::is_spared);
        },
    );
}

/// Lets a second server hang soon after the victim's power-off.
fn second_failure(it: &mut Incident) {
    it.fault(Fault::Hang);
    it.within(FENCED_IN, Incident::is_switched_off);
    it.0.guests.no_targets_until = it.0.now + 50_000;
    it.wait(10);
    it.fault_of(3, Fault::Hang);
}

#[test]
fn a_second_failure_is_recovered_too_and_a_new_leader_agrees() {
    play(
        |_| {},
        |it| {
            second_failure(it);
            it.within(FENCED_IN, |it| it.0.site.servers[3].times_switched_off > 0);
            it.wait(20);
            it.fault(Fault::Kill);
            it.wait(200);
            assert!(it.is_recovered() && it.0.store.members.values().all(|row| !row.distrusted));
        },
    );
}

#[test]
fn a_second_failure_stops_the_recovery_if_a_bmc_does_not_prove_its_identity() {
    let changes: [fn(&mut Site); 3] = [
        |site| site.through_maas = Some(3),
        |site| site.through_maas = Some(VICTIM),
        |site| site.servers[4].report_hardware(crate::data::uuid(3)),
    ];
    for change in changes {
        play(change, |it| {
            second_failure(it);
            it.wait(200);
            assert!(it.needs_person() && it.0.store.members[&it.victim().name].distrusted);
        });
    }
}

/// Lets a server run on, although its BMC accepts the power-off and reads Off from then on.
fn false_proof(it: &mut Incident, seconds: u64) {
    it.victim_mut().bmc = BmcBehaviour::Early(9 * END);
    it.within(seconds, |it| !it.is_spared());
}

#[test]
fn a_refused_connection_stops_the_restarts_for_good() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Daemon(Daemon::Away, 9 * END));
            false_proof(it, 650);
            it.during(60, Incident::nothing_started);
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            it.during(600, |it| it.nothing_started() && it.needs_person());
        },
    );
}

#[test]
fn a_renewed_storage_lease_stops_the_restarts_until_a_person_confirms() {
    play(
        |site| site.has_leases = true,
        |it| {
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            false_proof(it, FENCED_IN);
            it.within(80, Incident::needs_person);
            it.fault(Fault::Kill);
            it.during(600, Incident::nothing_started);
            it.fault(Fault::Person(1_000));
            it.within(80, Incident::is_recovered);
        },
    );
}

#[test]
fn a_renewal_that_is_seen_late_is_no_sign_of_life() {
    play(
        |site| site.has_leases = true,
        |it| {
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            it.during(FENCED_IN + 100, Incident::nothing_started);
            it.within(150, |it| {
                assert!(!it.needs_person(), "{:?}", it.condition());
                it.is_recovered()
            });
        },
    );
}

#[test]
fn a_refused_login_does_not_cut_the_hold_short() {
    play(
        |site| site.servers[VICTIM].bmc = BmcBehaviour::Good(0),
        |it| {
            it.0.delays = super::timing::Delays::LAB;
            it.fault(Fault::Hang);
            it.within(FENCED_IN, |it| it.0.invariants.proven.contains_key(&it.victim().name));
            it.fault(Fault::WrongPassword(END));
            it.within(20, Incident::is_recovered);
            assert!(
                it.0.guests.starts[0].1 >= it.victim().off_since + 5_000 && it.victim().refused_logins <= 2
            );
        },
    );
}

#[test]
fn a_slow_or_briefly_silent_bmc_still_clears_a_second_failure() {
    for fault in [Fault::SlowBmc(30_000), Fault::BmcAway(110_000), Fault::WrongPassword(80_000)] {
        play(
            |_| {},
            |it| {
                it.fault_of(3, fault);
                second_failure(it);
                it.within(400, |it| it.is_recovered() && it.0.site.servers[3].times_switched_off > 0);
                assert!(it.0.store.members.values().all(|row| !row.distrusted));
            },
        );
    }
}

#[test]
fn a_new_failure_does_not_wait_for_the_pause_of_the_last_one() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::BusyBmc { refusals: 1, retry_after: Some(600_000) });
            it.fault(Fault::Hang);
            it.wait(FENCED_IN + 10);
            assert!(it.needs_person());
            it.victim_mut().hung = false;
            it.wait(30);

            it.fault(Fault::Hang);
            it.within(FENCED_IN, Incident::is_switched_off);
        },
    );
}
