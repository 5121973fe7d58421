//! Incidents that check what pages and `fence explain` say about locks and dead BMCs.

use apelora_fencing::ReasonCode;
use apelora_status::text::ReasonText as _;

use super::{END, FENCED_IN, Fault, Incident, Site, VICTIM, play};
use crate::night::leases::DEAD_TIME;
use crate::night::server::Watchdog;

fn with_storage_lease(site: &mut Site) {
    site.has_leases = true;
    site.servers[VICTIM].watchdog = Watchdog::Fires(DEAD_TIME);
}

impl Incident {
    fn lose_power(&mut self) {
        let now = self.0.now;
        self.victim_mut().power_off(now);
    }

    fn lock_during_the_countdown(&mut self) {
        self.within(30, |it| it.condition().code == "silent");
        self.fault(Fault::Lock(END));
        self.within(10, |it| it.condition().sentence.contains("The lock does not prevent a failover"));
    }

    /// The cause that `fence explain` gives.
    fn decision(&self) -> String {
        let leader = self.0.leader().unwrap();
        let (worker, at) = (&self.0.workers[leader], self.0.boot(leader));
        let supervisor = worker.supervisor.as_ref().unwrap();
        worker.status.member(at, supervisor, &worker.recovery, &self.victim().name).unwrap().decision()
    }
}

#[test]
fn a_lock_in_the_countdown_prevents_no_restart_once_the_bmc_reads_off() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Hang);
            it.lock_during_the_countdown();
            it.during(120, Incident::nothing_started);
            it.lose_power();
            it.within(120, Incident::is_recovered);
            assert!(it.is_spared());
        },
    );
}

#[test]
fn a_lock_in_the_countdown_prevents_no_restart_once_the_storage_lease_has_ended() {
    play(with_storage_lease, |it| {
        it.fault(Fault::BmcAway(END));
        it.lose_power();
        it.lock_during_the_countdown();
        it.within(300, Incident::is_recovered);
        assert!(it.is_spared());
    });
}

#[test]
fn disabling_protection_prevents_the_restarts_that_a_lock_allows() {
    play(
        |_| {},
        |it| {
            it.lose_power();
            it.lock_during_the_countdown();
            it.fault(Fault::Disable(END));
            it.during(180, Incident::nothing_started);
        },
    );
}

#[test]
fn a_dead_bmc_is_the_cause_during_every_retry() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::BmcAway(END));
            it.lose_power();
            it.within(FENCED_IN + 30, Incident::needs_person);
            it.during(120, |it| it.decision() == ReasonCode::BmcUnreachable.sentence());
            assert!(!it.condition().sentence.contains("lease"));
        },
    );
}

#[test]
fn a_site_with_storage_leases_is_told_that_they_can_replace_a_dead_bmc() {
    play(with_storage_lease, |it| {
        it.fault(Fault::BmcAway(END));
        it.lose_power();
        it.within(FENCED_IN + 30, |it| it.condition().sentence.contains("its storage lease also fences it"));
        it.within(300, Incident::is_recovered);
    });
}

#[test]
fn a_dry_run_is_the_cause_although_every_guard_holds() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Disable(END));
            it.fault(Fault::Hang);
            it.wait(FENCED_IN);
            it.during(40, |it| it.decision() == ReasonCode::DryRun.sentence());
        },
    );
}
