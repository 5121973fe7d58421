//! A recovery waits only for as long as a rule needs.

use apelora_fencing::Limits;

use super::{FENCED_IN, Incident, VICTIM, play};
use crate::night::script::Fault;
use crate::night::server::{Daemon, Partition};
use crate::night::timing::Delays;

#[test]
fn the_first_start_follows_the_five_seconds_of_off() {
    play(
        |_| {},
        |it| {
            // A pass waits a second for the probe of a silent member, and the next Off is read meanwhile.
            it.0.delays = Delays { pass: 1_000..1_100, ..Delays::LAB };
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            it.within(FENCED_IN + 5, |it| !it.victim().powered);
            it.within(20, |it| !it.nothing_started());
            let waited = it.0.now - it.victim().off_since;
            assert!((5_000..7_000).contains(&waited), "{waited} ms");
        },
    );
}

#[test]
fn a_member_that_fails_with_the_leader_gets_its_grace_period_once() {
    play(
        |_| {},
        |it| {
            it.0.delays = Delays::LAB;
            it.fault(Fault::Kill);
            it.fault(Fault::Hang);
            it.within(25, |it| it.0.site.is_silent(VICTIM, it.0.now));
            it.during(29, Incident::is_spared);
            // The member is Offline after 10 s at the earliest, and the election comes after 30 s at the latest.
            it.within(12, |it| !it.is_spared());
            let leader = &it.0.workers[it.0.leader().unwrap()];
            assert!(it.0.now >= leader.elected_at + 20_000);
        },
    );
}

#[test]
fn routine_events_switch_nothing_off_with_a_short_grace_period_or_a_new_leader() {
    let events =
        [Fault::Daemon(Daemon::Away, 90_000), Fault::Shutdown { reboots: true }, Fault::Database(40_000)];
    for (grace, loses_leader) in [(20, false), (20, true), (30, true)] {
        for event in events {
            play(
                |_| {},
                |it| {
                    // The next leader gets these limits.
                    it.0.limits = Limits::configured(grace, 5, 1_200).unwrap();
                    it.fault(Fault::Kill);
                    it.wait(60);
                    it.fault(event);
                    if loses_leader {
                        it.fault(Fault::Kill);
                    }
                    it.during(360, |it| {
                        it.0.site.servers.iter().all(|server| server.power_off_requests == 0)
                    });
                },
            );
        }
    }
}
