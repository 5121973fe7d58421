//! Incidents in which the workers may take over the locks of a member that is switched off.

use apelora_fencing::ProofKind;
use apelora_fencing::storage_lease::TakeoverLimit;

use apelora_status::text::Describe as _;

use super::{BmcBehaviour, END, FENCED_IN, Fault, Incident, Partition, Site, VICTIM, false_proof, play};
use crate::night::leases::DEAD_TIME;
use crate::night::server::Watchdog;

fn with_takeover(site: &mut Site) {
    (site.has_leases, site.takes_over_locks) = (true, true);
}

impl Incident {
    fn keeps_its_lease(&self) -> bool {
        !self.victim().is_declared_dead
    }

    fn audited_takeovers(&self) -> u64 {
        self.0.invariants.counts.get("a takeover was audited").copied().unwrap_or(0)
    }
}

#[test]
fn the_locks_are_taken_over_once_after_two_missed_renewals() {
    play(with_takeover, |it| {
        it.fault(Fault::Partition(Partition::ClusterAndWorkers));
        it.within(FENCED_IN + 5, Incident::is_switched_off);
        it.during(38, |it| it.keeps_its_lease() && it.nothing_started());
        it.within(45, Incident::is_recovered);
        it.wait(300);
        assert_eq!((it.keeps_its_lease(), it.audited_takeovers()), (false, 1));
    });
}

#[test]
fn a_bmc_that_lies_frees_no_lock_of_a_server_that_renews_its_lease() {
    play(with_takeover, |it| {
        it.fault(Fault::Partition(Partition::ClusterAndWorkers));
        false_proof(it, FENCED_IN);
        it.during(600, |it| it.keeps_its_lease() && it.nothing_started());
        assert!(it.needs_person());
    });
}

#[test]
fn a_bmc_that_reads_on_again_or_stops_answering_frees_no_lock() {
    let changes: [fn(&mut Incident); 2] = [
        |it| it.victim_mut().reads = Some(apelora_fencing::proof::PowerState::On),
        |it| it.fault(Fault::BmcAway(END)),
    ];
    for change in changes {
        play(with_takeover, |it| {
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            it.within(FENCED_IN + 5, |it| it.0.invariants.proven.contains_key(&it.victim().name));
            change(it);
            it.during(300, Incident::keeps_its_lease);
        });
    }
}

#[test]
fn a_persons_word_frees_no_lock() {
    play(with_takeover, |it| {
        it.victim_mut().bmc = BmcBehaviour::Ignores;
        it.fault(Fault::Hang);
        it.wait(FENCED_IN);
        it.fault(Fault::Person(1_000));
        it.within(200, Incident::is_recovered);
        it.during(200, Incident::keeps_its_lease);
    });
}

#[test]
fn an_old_sanlock_is_named_by_day_and_the_restarts_wait() {
    let set_up = |site: &mut Site| {
        with_takeover(site);
        site.takeover_limit = Some(TakeoverLimit::OldDaemon);
    };
    play(set_up, |it| {
        let leader = it.0.workers.iter().find_map(|worker| worker.supervisor.as_ref()).unwrap();
        assert!(
            apelora_explain::status_builder::storage_lease_problems(leader)[0].describe().contains("too old")
        );
        it.fault(Fault::Partition(Partition::ClusterAndWorkers));
        it.during(FENCED_IN + 100, Incident::nothing_started);
        it.within(150, Incident::is_recovered);
        assert!(it.keeps_its_lease());
    });
}

#[test]
fn a_new_leader_takes_the_locks_over() {
    play(with_takeover, |it| {
        it.fault(Fault::Partition(Partition::ClusterAndWorkers));
        it.within(FENCED_IN + 5, |it| it.0.invariants.proven.contains_key(&it.victim().name));
        it.fault(Fault::Kill);
        it.within(100, Incident::is_recovered);
        assert_eq!((it.keeps_its_lease(), it.audited_takeovers()), (false, 1));
    });
}

#[test]
fn a_lease_with_the_hardware_uuid_of_another_member_is_not_declared_dead() {
    for (named_after, is_kept) in [(VICTIM, false), (VICTIM + 1, true)] {
        let set_up = |site: &mut Site| {
            with_takeover(site);
            site.servers[VICTIM].lease_name = format!("{}.s02", site.servers[named_after].hardware);
        };
        play(set_up, |it| {
            it.fault(Fault::Hang);
            it.within(250, Incident::is_recovered);
            assert_eq!(it.keeps_its_lease(), is_kept);
        });
    }
}

#[test]
fn a_lease_with_the_hardware_uuid_of_another_member_is_no_proof() {
    for (named_after, is_proof) in [(VICTIM, true), (VICTIM + 1, false)] {
        let set_up = |site: &mut Site| {
            site.has_leases = true;
            site.servers[VICTIM].watchdog = Watchdog::Fires(DEAD_TIME);
            site.servers[VICTIM].lease_name = format!("{}.s02", site.servers[named_after].hardware);
        };
        play(set_up, |it| {
            it.fault(Fault::BmcAway(END));
            let now = it.0.now;
            it.victim_mut().power_off(now);
            it.wait(300);
            assert_eq!(it.0.invariants.proven.contains_key(&it.victim().name), is_proof);
        });
    }
}

#[test]
fn the_forecast_names_the_proofs_that_would_come() {
    use ProofKind::{LeaseDead, PowerOff};
    let works = Watchdog::Fires(DEAD_TIME);
    for (watchdog, bmc, expected) in [
        (works, BmcBehaviour::Good(1_000), &[LeaseDead, PowerOff][..]),
        (works, BmcBehaviour::Rejects, &[LeaseDead]),
        (Watchdog::Absent, BmcBehaviour::Good(1_000), &[PowerOff]),
        (Watchdog::Absent, BmcBehaviour::Rejects, &[]),
    ] {
        let set_up = |site: &mut Site| {
            (site.has_leases, site.servers[VICTIM].watchdog, site.servers[VICTIM].bmc) =
                (true, watchdog, bmc);
        };
        play(set_up, |it| {
            let (w, name) = (it.0.leader().unwrap(), it.victim().name.clone());
            let leader = &it.0.workers[w];
            let forecasts = apelora_explain::forecasts(
                leader.recovery.view(it.0.boot(w), leader.supervisor.as_ref().unwrap()),
            );
            assert_eq!(forecasts[&name].proofs, expected);
            it.fault(Fault::PowerLoss { with_bmc: false });
            it.wait(300);
            assert_eq!(it.0.store.members[&name].proof.map(|proof| proof.kind), expected.last().copied());
        });
    }
}
