//! A server that is replaced under its name, or whose system disk is rolled back.

use apelora_fencing::network_lease::Unarmed;

use super::{Fault, Incident, LeaseFault, RESTARTED_IN, VICTIM, no_bmc, play_armed};
use crate::night::network_lease::Former;
use crate::night::server::Partition;
use crate::night::stories::InstanceFault;

impl Incident {
    fn replace_victim(&mut self, former: Former) {
        self.victim_mut().boot_duration = 40_000;
        self.fault(Fault::Lock(150_000));
        self.wait(15);
        self.lease_fault(LeaseFault::Replaced(former));
        self.wait(150);
        assert!(self.0.site.is_connected(VICTIM) && self.0.site.replaced.contains(&VICTIM));
        self.fault(Fault::Instances(InstanceFault::Create));
        self.wait(90);
    }

    fn sentence_of(&self, code: &str) -> Option<String> {
        let findings = self.0.verdict().unwrap().findings;
        findings.into_iter().find(|finding| finding.code == code).map(|finding| finding.sentence)
    }
}

#[test]
fn former_machine_proves_nothing_for_its_successor() {
    for former in [Former::Unaware, Former::Removed, Former::PoweredOff] {
        play_armed(no_bmc, |it| {
            it.replace_victim(former);
            assert!(it.is_unarmed(Unarmed::NotInRoster), "{former:?}: {:?}", it.lease_of(VICTIM));
            assert!(it.sentence_of("roster_outdated").unwrap().contains("still names the former s02"));
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            it.during(300, |it| it.bars() == 0 && it.valid_proof().is_none());
            assert!(it.needs_person());
        });
    }
}

#[test]
fn former_machine_is_released_although_it_knows_nothing_of_its_removal() {
    play_armed(no_bmc, |it| {
        it.lease_fault(LeaseFault::Replaced(Former::Unaware));
        it.within(20, |it| !it.0.network_lease.as_ref().unwrap().has_former_with_valve());
    });
}

#[test]
fn released_machine_arms_only_if_it_answers_at_its_cluster_address() {
    play_armed(no_bmc, |it| {
        it.0.network_lease.as_mut().unwrap().answers_elsewhere = vec![VICTIM];
        it.during(30, |it| it.lease_of(VICTIM).unarmed.is_none());
        it.fault(Fault::Lock(30_000));
        it.wait(45);
        it.during(150, |it| it.is_unarmed(Unarmed::AgentSilent) && it.lease_of(VICTIM).is_released);
        it.0.network_lease.as_mut().unwrap().answers_elsewhere.clear();
        it.within(70, |it| it.lease_of(VICTIM).unarmed.is_none());
    });
}

#[test]
fn worker_without_a_route_to_the_cluster_network_arms_members() {
    play_armed(no_bmc, |it| {
        it.0.network_lease.as_mut().unwrap().answers_elsewhere = (0..5).collect();
        it.fault(Fault::Lock(30_000));
        it.within(25, |it| it.lease_of(VICTIM).is_released);
        it.within(100, |it| it.lease_of(VICTIM).unarmed.is_none());
    });
}

#[test]
fn enable_protects_the_successor() {
    play_armed(no_bmc, |it| {
        it.replace_victim(Former::Unaware);
        it.lease_fault(LeaseFault::SwitchedOn);
        it.within(120, |it| {
            it.lease_of(VICTIM).unarmed.is_none() && it.sentence_of("roster_outdated").is_none()
        });
        it.fault(Fault::Partition(Partition::ClusterAndWorkers));
        it.within(RESTARTED_IN, Incident::acts_elsewhere);
    });
}

#[test]
fn rollback_is_reported_and_enable_repairs_it() {
    play_armed(no_bmc, |it| {
        it.victim_mut().boot_duration = 10_000;
        it.lease_fault(LeaseFault::Snapshot);
        it.fault(Fault::Reboot(1_000));
        it.wait(120);
        it.lease_fault(LeaseFault::RolledBack);
        it.within(20, |it| {
            it.sentence_of("roster_outdated").is_some_and(|text| text.contains("was rolled back"))
        });
        assert!(it.victim().is_incus_held && it.sentence_of("incus_waits").is_none());
        it.lease_fault(LeaseFault::SwitchedOn);
        it.within(120, |it| it.0.site.is_connected(VICTIM) && it.lease_of(VICTIM).unarmed.is_none());
    });
}
