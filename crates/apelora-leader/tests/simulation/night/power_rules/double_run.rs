//! Incidents in which a server comes back after its instances were restarted elsewhere.

use apelora_fencing::stored_rows::DoubleRun;

use super::{FENCED_IN, Incident, VICTIM, false_proof, play};
use crate::night::script::Fault;
use crate::night::server::{BmcBehaviour, Partition};
use crate::night::stories::InstanceFault;

impl Incident {
    fn finding(&self) -> Option<&DoubleRun> {
        self.0.store.members[&self.victim().name].double_run.as_ref()
    }

    pub(super) fn is_warned(&self) -> bool {
        self.finding().is_some()
    }

    /// Lets the victim's instances restart on a false proof, and then mends its network.
    fn run_twice(&mut self) {
        self.fault(Fault::Partition(Partition::ClusterAndWorkers));
        false_proof(self, FENCED_IN);
        self.wait(90);
        assert!(!self.nothing_started() && !self.is_warned());
        (self.victim_mut().bmc, self.victim_mut().off_at) = (BmcBehaviour::Good(1_000), None);
        self.fault(Fault::Reconnect);
        self.within(40, Self::is_warned);
        let finding = self.finding().unwrap();
        assert!(
            finding.has_kept_running && finding.instances.contains(&"default/i02a".to_owned()),
            "{finding:?}"
        );
    }
}

#[test]
fn the_finding_outlasts_the_leader_and_a_short_absence_and_ends_with_a_boot() {
    play(
        |site| site.servers[VICTIM].boot_duration = 40_000,
        |it| {
            it.run_twice();
            it.fault(Fault::Kill);
            it.during(200, Incident::is_warned);
            it.fault(Fault::Partition(Partition::Cluster));
            it.during(35, Incident::is_warned);
            it.fault(Fault::Reconnect);
            it.during(200, |it| {
                it.is_warned() && it.needs_person() && it.condition().sentence.contains("DANGER")
            });
            it.fault(Fault::Shutdown { reboots: true });
            it.within(130, |it| !it.is_warned());
            it.during(200, |it| !it.is_warned());
        },
    );
}

#[test]
fn an_instance_that_was_moved_and_not_started_is_part_of_the_finding() {
    play(
        |_| {},
        |it| {
            let own = || it.0.guests.all.iter().enumerate().filter(|(_, guest)| guest.location == VICTIM);
            let (first, second) = (own().next().unwrap().0, own().nth(1).unwrap().0);
            for (g, priority) in [(first, 10), (second, 1)] {
                let guest = &mut it.0.guests.all[g];
                (guest.runs_on, guest.is_wanted, guest.edit().was_running) = (vec![VICTIM], true, true);
                guest.edit().priority = priority;
            }
            it.0.guests.all[first].edit().delay = std::time::Duration::from_secs(600);
            it.wait(10);
            it.run_twice();
            let waiting = &it.0.guests.all[second];
            assert!(waiting.location != VICTIM && waiting.runs_on == [VICTIM]);
            assert!(it.finding().unwrap().instances.contains(&format!("default/{}", waiting.settings.name)));
        },
    );
}

#[test]
fn a_late_uptime_confirms_the_finding() {
    play(
        |_| {},
        |it| {
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            false_proof(it, FENCED_IN);
            it.wait(90);
            (it.victim_mut().bmc, it.victim_mut().off_at) = (BmcBehaviour::Good(1_000), None);
            it.fault(Fault::Instances(InstanceFault::NoUptime(120_000)));
            it.fault(Fault::Reconnect);
            it.within(80, |it| it.finding().is_some_and(|finding| !finding.has_kept_running));
            it.within(160, |it| it.finding().is_some_and(|finding| finding.has_kept_running));
        },
    );
}

#[test]
fn a_proof_ends_the_finding_and_a_second_false_one_brings_it_back() {
    play(
        |_| {},
        |it| {
            it.run_twice();
            it.wait(30);
            it.victim_mut().bmc = BmcBehaviour::Early(9 * crate::night::END);
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            it.within(FENCED_IN + 10, |it| !it.is_warned());
            it.wait(60);
            it.fault(Fault::Reconnect);
            it.within(40, Incident::is_warned);
        },
    );
}

#[test]
fn a_dismissed_finding_stays_dismissed_under_a_new_leader() {
    play(
        |_| {},
        |it| {
            it.run_twice();
            let name = it.victim().name.clone();
            it.0.store.members.get_mut(&name).unwrap().double_run = None;
            it.fault(Fault::Kill);
            it.during(300, |it| !it.is_warned());
        },
    );
}

#[test]
fn a_server_that_has_booted_is_suspected_only_while_its_uptime_is_unknown() {
    for has_uptime in [true, false] {
        play(
            |site| site.servers[VICTIM].boot_duration = 40_000,
            |it| {
                it.fault(Fault::Hang);
                it.within(FENCED_IN + 60, Incident::is_recovered);
                it.wait(30);
                it.fault(Fault::Return);
                if !has_uptime {
                    it.fault(Fault::Instances(InstanceFault::NoUptime(200_000)));
                    it.within(150, |it| it.finding().is_some_and(|finding| !finding.has_kept_running));
                    it.within(200, |it| !it.is_warned());
                }
                it.during(300, |it| !it.is_warned());
            },
        );
    }
}
