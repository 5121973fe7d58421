//! Simulates nights with many faults at once, in which nothing lies. Nothing excuses a double start in them.
//!
//! BMCs fail in every way but a false Off that the worker cannot see through. People confirm only what they have
//! seen, every attested watchdog works, and the workers reach the members' addresses. To print a night's events, run
//! `APELORA_NIGHT=<seed> cargo simulate honest::one -- --ignored --nocapture`.

use std::ops::Range;

use apelora_fencing::proof_kind::ProofKind;

use super::instance_rules::LOOKS_STOPPED;
use super::instances::Workload;
use super::rng::Rng;
use super::script::{ScriptEvent, random_script};
use super::server::BmcBehaviour;
use super::site::Site;
use super::stories::random_story;
use super::workers::Night;
use super::{Tally, chosen_seeds, excuses, night, tell, variations};

pub(super) fn prepare(seed: u64, verbose: bool) -> (Night, Vec<(u64, ScriptEvent)>) {
    let mut rng = Rng::new(seed);
    let members = rng.range(3..9) as usize;
    let mut site = Site::new(members, &mut rng, false);
    // A swap in the map is a person's false word, unless the members' own UUIDs show it.
    site.rotated.retain(|_| site.capabilities.reports_hardware);
    site.edit_map();
    // An address that the workers cannot reach says that its server is off.
    site.capabilities.probes_members = true;
    let mut script =
        if rng.once_in(3) { random_story(&mut rng, members) } else { random_script(&mut rng, members) };
    script.extend(random_script(&mut rng, members));
    script.extend(random_script(&mut rng, members));
    script.retain(|(_, event)| !matches!(event, ScriptEvent::Fault(fault, _) if fault.is_lie()));
    let (workload, own_hosts) =
        (rng.pick(&[Workload::Rough, Workload::Hard, Workload::Delayed]), rng.once_in(4));
    let mut own_rng = Rng::new(rng.next());
    let mut night = Night::new(rng, site, workload, own_hosts, false, verbose);
    night.is_honest = true;
    variations::vary(seed, &mut night, &mut script);
    if own_rng.once_in(2) {
        variations::add_watchdogs(&mut own_rng, &mut night, &mut script);
    }
    for server in night.site.servers.iter_mut().filter(|server| server.has_lying_bmc()) {
        server.bmc = BmcBehaviour::Good(2_000);
    }
    let capabilities = night.site.capabilities;
    night.log(|| format!("{members} members, own hosts: {own_hosts}, {capabilities:?}"));
    (night, script)
}

/// Prints the result of a run in one line. `what` names its incidents.
pub(super) fn summarize(tally: &Tally, seeds: &Range<u64>, what: &str) {
    let broken =
        |rule: &str| tally.violations.iter().filter(|(_, violation)| violation.starts_with(rule)).count();
    let count = |situation: &str| tally.counts.get(situation).copied().unwrap_or(0);
    let proofs: Vec<_> =
        ProofKind::ALL.iter().map(|kind| format!("{} {}", count(kind.as_str()), kind.as_str())).collect();
    println!(
        "{} {what}, {} restarts: {} double starts, {} down in silence, {} taken for stopped; proofs: {}",
        seeds.end - seeds.start,
        count("restarted"),
        broken("TWICE:"),
        broken("DOWN:"),
        LOOKS_STOPPED.map(count).iter().sum::<u64>(),
        proofs.join(", ")
    );
}

fn run(seeds: Range<u64>) -> Tally {
    let tally = super::run(|seed| night(prepare, seed, false), seeds.clone());
    summarize(&tally, &seeds, "honest incidents");
    tally.check(&["a lease was dead during a boot", "locks were taken over", "a proven-off member answered"]);
    tally
}

#[test]
fn nights_of_the_suite() {
    excuses::compare_with_file("honest", &run(0..3_000).counts);
}

#[test]
fn the_record_of_a_very_slow_bmc_is_closed_too() {
    assert_eq!(night(prepare, 4_334, false).invariants.violations, [""; 0]);
}

#[test]
#[ignore = "200,000 nights, or APELORA_NIGHTS of them from the seed APELORA_NIGHT: on demand"]
fn nights_of_a_lifetime() {
    run(chosen_seeds(0, 200_000));
}

#[test]
#[ignore = "tells the story of the night that APELORA_NIGHT names"]
fn one() {
    tell(&night(prepare, chosen_seeds(0, 1).start, true));
}
