//! Written nights in which the verdict must keep its promises.

use super::*;
use crate::night::instances::Guest;

impl Watched {
    /// Creates five healthy servers that have been watched for a minute.
    fn healthy(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let site = Site::new(5, &mut rng, true);
        let mut night = Night::new(rng, site, Workload::Plain, false, true, false);
        night.is_single_fault = false;
        let mut watched =
            Self { night, down_since: BTreeMap::new(), event_at: 0, locked_away: BTreeMap::new() };
        watched.wait(60);
        watched
    }

    fn fault(&mut self, fault: Fault, server: usize) {
        perform(&mut self.night, Action::Script(ScriptEvent::Fault(fault, server)));
    }

    /// Makes guest `g` show as running in one list, as it does just after a failed start.
    fn list_a_failed_start_as_running(&mut self, g: usize) {
        let guest = &mut self.night.guests.all[g];
        (guest.cleanup_until, guest.edit().is_running) = (u64::MAX, false);
        let deadline = self.night.now + 300_000;
        // The simulation sets this when it lists the instance.
        while !self.night.guests.all[g].settings.is_running {
            assert!(self.night.now < deadline, "no worker lists the instances");
            self.play_until(self.night.now + 100, true);
        }
        self.night.guests.all[g].cleanup_until = 0;
    }

    /// Lets time pass, a millisecond at a time, until guest `g` meets the condition.
    fn wait_for(&mut self, g: usize, is_met: impl Fn(&Guest) -> bool) {
        let deadline = self.night.now + 300_000;
        while !is_met(&self.night.guests.all[g]) {
            assert!(self.night.now < deadline, "the guest does not get there");
            self.play_until(self.night.now + 1, true);
        }
    }

    /// Lets time pass. Returns the level, and whether a person is needed.
    fn wait(&mut self, seconds: u64) -> (Level, bool) {
        self.play_until(self.night.now + seconds * 1_000, true);
        assert_eq!(self.night.invariants.violations, [""; 0]);
        let status = self.night.verdict().unwrap();
        (status.level, status.needs_person)
    }
}

#[test]
fn an_instance_that_fails_to_start_after_a_clean_reboot_needs_a_person_under_any_leader() {
    for seed in 0..10 {
        let mut site = Watched::healthy(seed);
        site.night.site.servers[2].boot_duration = 40_000;
        let g = site.night.guests.all.iter().position(|guest| guest.location == 2).unwrap();
        site.night.guests.all[g].fails_on = Some(2);
        site.fault(Fault::Shutdown { reboots: true }, 2);
        assert_eq!(site.wait(50), (Level::AtRisk, false), "a reboot is planned work");

        assert_eq!(site.wait(250), (Level::Down, true));
        site.fault(Fault::Kill, 0);
        assert_eq!(site.wait(250), (Level::Down, true), "the next leader knows it too");
        site.night.guests.all[g].fails_on = None;
        site.night.guests.start(g, site.night.now);
        assert_eq!(site.wait(15), (Level::Protected, false));
    }
}

#[test]
fn a_failed_start_after_a_boot_needs_a_person_even_if_it_is_first_listed_as_running() {
    for fault in [Fault::Reboot(1_000), Fault::Shutdown { reboots: true }] {
        // Some list falls into the clean-up.
        for boot_duration in (15_000..21_000).step_by(500) {
            let mut site = Watched::healthy(0);
            site.night.site.servers[2].boot_duration = boot_duration;
            let guest = site.night.guests.all.iter_mut().find(|guest| guest.location == 2).unwrap();
            guest.fails_on = Some(2);
            site.fault(fault, 2);
            assert_eq!(site.wait(300), (Level::Down, true), "{fault:?}, boot of {boot_duration} ms");
        }
    }
}

#[test]
fn a_failed_start_needs_a_person_even_if_no_list_could_be_read_during_the_boot() {
    for (reports_uptimes, cleanup) in [(true, 0), (true, 12_000), (false, 0), (false, 12_000)] {
        let mut site = Watched::healthy(0);
        site.night.site.reports_uptimes = reports_uptimes;
        site.night.site.servers[2].boot_duration = 20_000;
        let g = site.night.guests.all.iter().position(|guest| guest.location == 2).unwrap();
        site.night.guests.all[g].fails_on = Some(2);
        site.fault(Fault::MuteCluster(60_000), 0);
        site.fault(Fault::Reboot(1_000), 2);
        site.wait(50);
        site.night.guests.all[g].cleanup_until = site.night.site.mute_until + cleanup;
        assert_eq!(site.wait(300), (Level::Down, true), "uptimes: {reports_uptimes}, {cleanup} ms");
    }
}

#[test]
fn an_owners_stop_needs_nobody_even_if_no_list_could_be_read_around_it() {
    for seconds in [30, 68, 90] {
        let mut site = Watched::healthy(0);
        site.fault(Fault::MuteCluster(60_000), 0);
        site.wait(seconds);
        site.night.guests.all[0].stop();
        assert_eq!(site.wait(300), (Level::Protected, false), "stopped after {seconds} s");
    }
}

#[test]
fn an_instance_that_is_down_still_needs_a_person_after_another_start_has_failed() {
    let mut site = Watched::healthy(0);
    site.night.site.servers[2].boot_duration = 20_000;
    let g = site.night.guests.all.iter().position(|guest| guest.location == 2).unwrap();
    site.night.guests.all[g].fails_on = Some(2);
    site.fault(Fault::Reboot(1_000), 2);
    assert_eq!(site.wait(300), (Level::Down, true));

    site.list_a_failed_start_as_running(g);
    assert_eq!(site.wait(300), (Level::Down, true));
}

#[test]
fn a_new_leader_whose_first_list_shows_a_failing_start_as_running_calls_a_person() {
    let mut site = Watched::healthy(0);
    site.night.site.servers[2].boot_duration = 20_000;
    let g = site.night.guests.all.iter().position(|guest| guest.location == 2).unwrap();
    site.night.guests.all[g].fails_on = Some(2);
    site.fault(Fault::NoWorker(60_000), 0);
    site.fault(Fault::Reboot(1_000), 2);
    site.play_until(site.night.now + 50_000, true);
    site.list_a_failed_start_as_running(g);
    assert_eq!(site.wait(300), (Level::Down, true));
}

#[test]
fn a_restart_leaves_a_target_that_lists_each_failed_start_as_running() {
    for target in [0, 1] {
        let mut site = Watched::healthy(0);
        let guests = site.night.guests.all.iter_mut().filter(|guest| guest.location == 2);
        guests.for_each(|guest| guest.fails_on = Some(target));
        site.fault(Fault::Hang, 2);
        site.wait(400);
        for guest in site.night.guests.all.iter().filter(|guest| guest.is_wanted) {
            assert!(guest.runs_at_its_location(), "{} with starts that fail on {target}", guest.id);
        }
    }
}

#[test]
fn a_restart_leaves_a_target_that_lists_a_start_as_running_for_seconds_before_it_fails() {
    for target in [0, 1] {
        let mut site = Watched::healthy(0);
        site.night.delays.operation = 10_000..12_000;
        let guests = site.night.guests.all.iter_mut().filter(|guest| guest.location == 2);
        guests.for_each(|guest| (guest.fails_on, guest.fails_late) = (Some(target), true));
        site.fault(Fault::Hang, 2);
        site.wait(600);
        for guest in site.night.guests.all.iter().filter(|guest| guest.is_wanted) {
            assert!(guest.runs_at_its_location(), "{} with starts that fail on {target}", guest.id);
        }
    }
}

/// Once a restart is settled, later ones no longer check its old server for a copy.
#[test]
fn a_restart_that_gave_up_is_settled_by_a_run_and_not_by_a_failed_start() {
    let mut site = Watched::healthy(0);
    let g = site.night.guests.all.iter().position(|guest| guest.location == 2).unwrap();
    let id = site.night.guests.all[g].id.clone();
    let is_unresolved = |site: &Watched| {
        site.night.tables.restarts.iter().any(|(key, (row, ..))| key.instance == id && row.is_unresolved())
    };
    site.fault(Fault::Hang, 2);
    site.wait_for(g, |guest| guest.location != 2);
    // Somebody moves it on before it is started, so the restart leaves it to them.
    let guest = &mut site.night.guests.all[g];
    guest.relocate(if guest.location == 3 { 4 } else { 3 }, &site.night.site);
    guest.fails_on = Some(guest.location);
    site.wait(60);
    assert!(is_unresolved(&site));

    site.list_a_failed_start_as_running(g);
    site.wait(60);
    assert!(is_unresolved(&site));

    site.night.guests.all[g].fails_on = None;
    site.night.guests.has_locks = false;
    site.night.guests.start(g, site.night.now);
    site.wait(60);
    assert!(!is_unresolved(&site));
}

/// The clean-ups of two failed starts can look like one run, if the answer to one of them was lost.
#[test]
fn a_restart_that_only_seemed_to_succeed_after_failed_starts_needs_a_person() {
    for seed in 0..10 {
        let mut site = Watched::healthy(seed);
        site.night.site.servers[2].boot_duration = 40_000;
        let g = site.night.guests.all.iter().position(|guest| guest.location == 2).unwrap();
        site.fault(Fault::Hang, 2);
        site.wait_for(g, |guest| guest.location != 2);
        let guest = &mut site.night.guests.all[g];
        guest.fails_on = Some(guest.location);
        // No list sees the first clean-up, so the failed start looks like the owner's stop.
        site.wait_for(g, |guest| guest.cleanup_until != 0);
        site.night.guests.all[g].cleanup_until = 0;
        site.wait_for(g, |guest| guest.cleanup_until != 0);
        site.night.guests.all[g].cleanup_until = site.night.now + 8_000;
        site.wait(30);
        site.fault(Fault::Return, 2);
        assert_eq!(site.wait(300), (Level::Down, true), "seed {seed}");
        assert!(!site.night.guests.all[g].runs_at_its_location(), "the restart has gone on, seed {seed}");
    }
}

#[test]
fn a_repaired_server_needs_nobody_from_the_moment_it_is_switched_on() {
    for seed in 0..10 {
        let mut site = Watched::healthy(seed);
        site.night.site.servers[2].boot_duration = 40_000;
        site.fault(Fault::Hang, 2);
        assert_eq!(site.wait(240), (Level::AtRisk, true), "somebody must switch it on");
        site.fault(Fault::Return, 2);
        for _ in 0..250 {
            site.play_until(site.night.now + 100, true);
            assert_eq!(site.wait(0).0, Level::AtRisk, "seed {seed}");
        }
        let verdicts: Vec<_> = (0..120).map(|_| site.wait(1)).collect();
        assert!(verdicts.iter().all(|(_, needs_person)| !needs_person), "{verdicts:?}");
        assert_eq!(verdicts.last(), Some(&(Level::Protected, false)));
    }
}

#[test]
fn a_repaired_server_counts_as_booting_before_the_end_of_its_proof_is_stored() {
    for seed in 0..10 {
        let mut site = Watched::healthy(seed);
        site.fault(Fault::Hang, 2);
        site.wait(300);
        site.fault(Fault::Return, 2);
        let state = |night: &Night| night.status(night.leader().unwrap(), 2).unwrap().0.code;
        while state(&site.night) == "proven_off" {
            site.play_until(site.night.now + 1, true);
        }
        site.night.db_stays_readable = true;
        site.fault(Fault::Database(12_000), 2);
        for _ in 0..100 {
            site.play_until(site.night.now + 100, true);
            assert_eq!(state(&site.night), "booting", "seed {seed}");
        }
    }
}

#[test]
fn a_repaired_server_whose_boot_begins_again_and_again_needs_a_person() {
    let mut site = Watched::healthy(0);
    site.night.site.servers[2].boot_duration = 200_000;
    site.fault(Fault::Hang, 2);
    site.wait(300);
    site.fault(Fault::Return, 2);
    let mut calls = Vec::new();
    for _ in 0..7 {
        calls.push(site.wait(70).1);
        site.fault(Fault::Reboot(25_000), 2);
        site.wait(30);
    }
    assert_eq!(calls, [false, false, false, false, false, false, true]);
}

#[test]
fn a_bmc_that_misses_one_check_needs_nobody() {
    for seed in 0..10 {
        let mut site = Watched::healthy(seed);
        site.fault(Fault::BmcAway(END), 2);
        let missed = (0..60).map(|_| site.wait(1)).find(|(level, _)| *level != Level::Protected);
        assert_eq!(missed, Some((Level::AtRisk, false)));
        assert_eq!(site.wait(45), (Level::AtRisk, true), "the second reading comes before its turn");
    }
}

#[test]
fn an_instance_that_is_down_stays_down_for_the_verdict_under_a_new_leader() {
    for seed in 0..10 {
        let mut site = Watched::healthy(seed);
        site.fault(Fault::Instances(InstanceFault::NoTargets(END)), 2);
        site.fault(Fault::PowerLoss { with_bmc: false }, 2);
        assert_eq!(site.wait(200), (Level::Down, true));
        site.fault(Fault::Kill, 0);
        assert!((0..90).all(|_| site.wait(1).0 == Level::Down), "seed {seed}");
    }
}

#[test]
fn no_room_is_promised_while_an_earlier_recovery_waits_for_it() {
    for seed in 0..10 {
        let mut site = Watched::healthy(seed);
        site.fault(Fault::PowerLoss { with_bmc: false }, 2);
        while site.night.invariants.proven.is_empty() {
            site.play_until(site.night.now + 10, true);
        }
        site.night.site.healing = Healing::On;
        site.wait(100);
        assert!(site.night.guests.starts.is_empty());
        let (w, name) = (site.night.leader().unwrap(), &site.night.site.servers[0].name);
        let leader = &site.night.workers[w];
        let forecasts = apelora_explain::forecasts(
            leader.recovery.view(site.night.boot(w), leader.supervisor.as_ref().unwrap()),
        );
        assert!(forecasts[name].doubts.contains(&Doubt::OtherFailure), "seed {seed}");
    }
}

#[test]
fn a_server_that_is_back_from_a_short_cut_needs_nobody() {
    for seed in 0..10 {
        let mut site = Watched::healthy(seed);
        site.fault(Fault::Partition(Partition::ClusterAndWorkers), 2);
        site.wait(22 + seed);
        site.fault(Fault::Reconnect, 2);
        let verdicts: Vec<_> = (0..90).map(|_| site.wait(1)).collect();
        assert!(verdicts.iter().all(|(_, needs_person)| !needs_person), "{verdicts:?}");
        assert_eq!(verdicts.last(), Some(&(Level::Protected, false)));
    }
}

#[test]
fn an_instance_that_waits_elsewhere_for_a_boot_keeps_the_verdict_red() {
    for seed in [6_175, 13_027, 13_772, 21_702, 22_533, 23_688, 24_696] {
        assert_eq!(night(prepare, seed, false).invariants.violations, [""; 0], "seed {seed}");
    }
}

#[test]
fn last_status_document_outlives_its_leader_and_then_expires() {
    let mut site = Watched::healthy(0);
    site.fault(Fault::NoWorker(100_000), 0);
    assert_eq!(site.wait(20), (Level::Protected, false), "the last pass is still current");
    assert_eq!(site.wait(13), (Level::Down, false), "the workers' reports still promise a successor");
    assert_eq!(site.wait(5), (Level::Down, true));
    assert_eq!(site.night.verdict().unwrap().servers.len(), 5, "the last known state is shown");
}
