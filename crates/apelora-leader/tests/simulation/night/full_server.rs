//! Simulates the failover of a full server to several targets, with a change of leader in the middle.
//!
//! To print the events of one run: `APELORA_NIGHT=<seed> cargo simulate full_server::one -- --ignored --nocapture`.

use std::collections::BTreeSet;

use super::instances::{Guest, Guests, Workload};
use super::rng::Rng;
use super::script::{Fault, ScriptEvent, apply_event};
use super::site::Site;
use super::workers::{Action, Night};
use super::{END, check_instances_at_end, chosen_seeds, perform, play_until, tell};

/// The index of the server that fails.
const FAILED: usize = 2;

/// Plays one failover. Returns it, and whether the leader changed before the last start.
fn play(seed: u64, verbose: bool) -> (Night, bool) {
    let mut rng = Rng::new(seed);
    let (members, count) = (rng.range(3..11) as usize, rng.range(40..101) as usize);
    let site = Site::new(members, &mut rng, true);
    let guest = |number: usize| Guest::new(&format!("i{number:03}"), FAILED, &site);
    let mut guests = Guests::plain(&site, (0..count).map(guest).collect(), 1_000);
    guests.workload = Workload::Rough;
    guests.all.iter_mut().for_each(|guest| guest.faults_left = rng.once_in(10).into());
    let failure = rng.pick(&[Fault::Hang, Fault::PowerLoss { with_bmc: false }]);
    let pause = rng.range(30_000..90_000);
    let interruption = rng.pick(&[Fault::Kill, Fault::Suspend(pause), Fault::Database(pause)]);
    let starts_before = rng.range(1..count as u64 / 2) as usize;
    let mut night = Night::new(rng, site, Workload::Rough, false, true, verbose);
    night.guests = guests;

    night.schedule(70_000, Action::Script(ScriptEvent::Fault(failure, FAILED)));
    while night.guests.starts.len() < starts_before
        && let Some(action) = night.step(END)
    {
        perform(&mut night, action);
    }
    for (at, event) in apply_event(&mut night, ScriptEvent::Fault(interruption, 0)) {
        night.schedule(at, Action::Script(event));
    }
    let interrupted_at = night.now;
    play_until(&mut night, END);
    check_instances_at_end(&mut night);
    let last_start = night.guests.starts.last().map_or(0, |(_, at)| *at);
    let has_new_leader =
        night.workers.iter().any(|worker| (interrupted_at..last_start).contains(&worker.elected_at));
    (night, has_new_leader)
}

#[test]
fn every_instance_starts_exactly_once() {
    let (seeds, mut with_new_leader) = (0..40, 0);
    for seed in seeds.clone() {
        let (night, has_new_leader) = play(seed, false);
        assert_eq!(night.invariants.violations, [""; 0], "seed {seed}");
        assert_eq!(night.guests.starts.len(), night.guests.all.len(), "seed {seed}");
        assert!(night.guests.all.iter().all(|guest| guest.runs_on == [guest.location]), "seed {seed}");
        let targets: BTreeSet<_> = night.guests.all.iter().map(|guest| guest.location).collect();
        assert_eq!(targets.len(), night.site.servers.len() - 1, "seed {seed}");
        with_new_leader += usize::from(has_new_leader);
    }
    assert!(
        with_new_leader > seeds.count() / 2,
        "only {with_new_leader} failovers were continued by a new leader"
    );
}

#[test]
#[ignore = "prints the events of the run that APELORA_NIGHT names: on demand"]
fn one() {
    tell(&play(chosen_seeds(0, 1).start, true).0);
}
