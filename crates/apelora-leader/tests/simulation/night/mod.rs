//! Simulates random incidents with realistic timings. Each simulation run is called a night.
//!
//! The incidents involve slow or misreporting BMCs, outages, suspended workers, wrong clocks, members that
//! come back, and operator actions. A night lasts up to about 200 passes and is fully determined by its seed.
//! To print a night's events, run
//! `APELORA_NIGHT=<seed> cargo simulate night::one -- --ignored --nocapture`.

mod chassis;
mod claims;
mod downtime;
mod excuses;
mod full_server;
mod honest;
mod instance_rules;
mod instances;
mod invariants;
mod leases;
mod messages;
mod network_lease;
mod power_rules;
mod promises;
mod recovery_effects;
mod rng;
mod scenarios;
mod script;
mod server;
mod site;
mod stories;
mod timing;
mod variations;
mod verdict;
mod workers;

use std::collections::BTreeMap;
use std::ops::Range;

use apelora_fencing::MemberName;
use apelora_fencing::proof_kind::ProofKind;
use instances::Workload;
use rng::Rng;
use script::{Fault, ScriptEvent, apply_event, random_script};
use server::{BmcBehaviour, Partition, Server};
use site::Site;
use stories::{InstanceFault, random_story};
use workers::{Action, Night};

/// The length of a simulation run in milliseconds, enough for 200 passes.
const END: u64 = 1_000_000;
/// A time that no run reaches.
const NEVER: u64 = u64::MAX / 2;
/// How long a run may go on after [`END`] until every instance runs or a person is asked.
///
/// It covers the longest boot time, during which a silent server is left alone, and the recovery after it.
const SETTLE_TIME: u64 = 2_000_000;
/// The maximum time that a power-off record may stay open under one leader, in milliseconds.
const LONGEST_RECORD: u64 = 200_000;

/// Creates a night and its script from a seed. The flag says whether the events are logged.
type Generator = fn(u64, bool) -> (Night, Vec<(u64, ScriptEvent)>);

/// Creates a night in which hardware and people may lie.
fn prepare(seed: u64, verbose: bool) -> (Night, Vec<(u64, ScriptEvent)>) {
    let mut rng = Rng::new(seed);
    let clean = rng.once_in(5);
    // Prefer small clusters: faults overlap more often there, and the simulation is faster.
    let max_members = if rng.once_in(20) { 50 } else { 10 };
    let members = rng.range(if clean { 3..12 } else { 5..max_members }) as usize;
    let own_hosts = !clean && rng.once_in(4);
    let mut site = Site::new(members, &mut rng, clean);
    site.updated = rng.once_in(6).then(|| rng.index(members));
    let is_story = !clean && rng.once_in(4);
    let workload = match (clean, is_story) {
        (true, _) => rng.pick(&[Workload::Plain, Workload::Rough]),
        (false, true) => Workload::Delayed,
        (false, false) => rng.pick(&[Workload::Rough, Workload::Hard]),
    };
    let mut script = if clean {
        let fault = rng.pick(&[
            Fault::PowerLoss { with_bmc: false },
            Fault::Hang,
            Fault::Partition(Partition::Cluster),
            Fault::Partition(Partition::ClusterAndWorkers),
        ]);
        let (at, victim) = (rng.range(60_000..90_000), rng.index(members));
        let change = Fault::Instances(rng.pick(&[InstanceFault::Create, InstanceFault::Toggle]));
        vec![(at - 10_000, ScriptEvent::Fault(change, victim)), (at, ScriptEvent::Fault(fault, victim))]
    } else if is_story {
        let mut script = random_story(&mut rng, members);
        if rng.once_in(3) {
            script.extend(random_script(&mut rng, members));
        }
        script
    } else {
        random_script(&mut rng, members)
    };
    let mut night = Night::new(rng, site, workload, own_hosts, clean, verbose);
    variations::vary(seed, &mut night, &mut script);
    let mut rng = Rng::new(seed.rotate_left(32) ^ 1);
    if !clean && members < 12 && rng.once_in(6) {
        variations::add_watchdogs(&mut rng, &mut night, &mut script);
    }
    night.log(|| format!("{members} members, own hosts: {own_hosts}"));
    let (capabilities, rotated) = (night.site.capabilities, night.site.rotated.clone());
    night.log(|| format!("{capabilities:?}, exchanged {rotated:?}"));
    (night, script)
}

/// Runs one simulation ("night") with the given random seed.
///
/// Returns the final state. If `verbose` is set, the events are logged.
fn night(generator: Generator, seed: u64, verbose: bool) -> Night {
    let (mut night, script) = generator(seed, verbose);
    play(&mut night, script);
    let store = night.store.clone();
    night.invariants.check_at_end(&store);
    if night.is_single_fault && night.network_lease.is_some() {
        check_liveness_with_lease(&mut night);
    } else if night.is_single_fault {
        check_liveness(&mut night);
    }
    let quiet_since = night.now.saturating_sub(LONGEST_RECORD);
    if night.db_away_until < quiet_since
        && night.has_stale_record(quiet_since)
        && has_led_since(&night, quiet_since)
    {
        // A reading takes two answers of the BMC. One reading may be under way, and a proof needs two more.
        let end = night.now + 6 * night.site.servers.iter().map(|server| server.bmc_delay).max().unwrap_or(0);
        while let Some(action) = night.step(end) {
            perform(&mut night, action);
        }
        let is_closed = !night.has_stale_record(quiet_since);
        night.invariants.check("CLOSED", is_closed, || "a record stayed open under a leader".to_owned());
    }
    check_instances_at_end(&mut night);
    night
}

/// Runs the simulation to its end, with the events of `script` at their times.
fn play(night: &mut Night, script: Vec<(u64, ScriptEvent)>) {
    for (at, event) in script {
        night.schedule(at, Action::Script(event));
    }
    play_until(night, END);
}

fn play_until(night: &mut Night, end: u64) {
    while let Some(action) = night.step(end) {
        perform(night, action);
    }
}

fn perform(night: &mut Night, action: Action) {
    night.publish_before(&action);
    match action {
        Action::Operation(operation) => night.finish_operation(*operation),
        Action::Agents => night.tick_agents(),
        Action::Script(event) => {
            night.log(|| format!("*** {event:?}"));
            for (at, follow_up) in apply_event(night, event) {
                night.schedule(at, Action::Script(follow_up));
            }
        }
        Action::Lease(w) => {
            if night.defer_if_away(w, Action::Lease(w)).is_some() {
                night.renew_or_campaign(w);
            }
        }
        Action::Wake(w, term, number) => {
            if night.defer_if_away(w, Action::Wake(w, term, number)).is_some() {
                night.on_timer(w, term, number);
            }
        }
        Action::Answer(w, term, answer) => {
            if let Some(Action::Answer(w, term, answer)) =
                night.defer_if_away(w, Action::Answer(w, term, answer))
            {
                night.on_answer(w, term, answer);
            }
        }
    }
}

/// Checks the rule DOWN. The run goes on without new faults for as long as the rule does not hold yet.
fn check_instances_at_end(night: &mut Night) {
    night.calm = true;
    let mut end = END;
    let is_settled = |night: &Night| {
        night.instances_down_in_silence().is_some_and(|down| down.is_empty())
            && night.untold_second_copies().is_empty()
    };
    while end < END + SETTLE_TIME && !is_settled(night) {
        end += 50_000;
        play_until(night, end);
    }
    let untold = night.untold_second_copies();
    night.invariants.check("TWICE-TOLD", untold.is_empty(), || format!("servers {untold:?}"));
    let down = night.instances_down();
    for limit in down.iter().filter_map(|g| night.looks_stopped(*g)).collect::<Vec<_>>() {
        night.invariants.count(limit);
    }
    match night.instances_down_in_silence() {
        _ if down.is_empty() => night.invariants.count("every instance runs at the end"),
        _ if night.is_single_fault => {
            night.invariants.check("DOWN", false, || format!("after one fault: {down:?}"));
        }
        None if night.has_no_worker() => {
            night.invariants.count("limit: instances are down and no worker is left");
        }
        None => night.invariants.check("DOWN", false, || "no worker leads, although one could".to_owned()),
        Some(silent) if silent.is_empty() => night.invariants.count("a person is asked at the end"),
        Some(silent) => night.invariants.check("DOWN", false, || silent.join("; ")),
    }
}

fn has_led_since(night: &Night, time: u64) -> bool {
    night.leader().is_some_and(|w| night.workers[w].elected_at.max(night.workers[w].away_until) < time)
}

/// Checks the liveness property LIVE-POSSIBLE: without other faults, a failed member is proven off in time.
///
/// This assumes a healthy leader, a working BMC, and a cluster of at least three members with one Offline.
/// The proof must come at most 60 s after the grace period ends, and at most 5 s after the power goes off.
/// If Incus' operations work, the first start must be requested at most 15 s after the proof.
fn check_liveness(night: &mut Night) {
    let grace = night.limits.fence_after.as_millis() as u64;
    let away = |server: &&Server| server.beats_since.is_none();
    let victims: Vec<_> = night.site.servers.iter().filter(away).cloned().collect();
    for Server { name, bmc, .. } in victims {
        let invariants = &mut night.invariants;
        let BmcBehaviour::Good(switches) = bmc else { unreachable!("the BMCs of a clean night are good") };
        let within = |from: &BTreeMap<MemberName, u64>, to: &BTreeMap<MemberName, u64>, limit: u64| {
            from.get(&name).zip(to.get(&name)).is_some_and(|(from, to)| *to <= from + limit)
        };
        let in_time = [
            within(&invariants.first_offline, &invariants.proven, grace + 60_000),
            within(&invariants.sent, &invariants.proven, switches + 5_000),
            night.guests.workload != Workload::Plain
                || within(&invariants.proven, &invariants.restarted, 15_000),
        ];
        match in_time {
            [true, true, true] => invariants.count("fenced and restarted in time"),
            _ => invariants.violations.push(format!(
                "LIVE-POSSIBLE: {name}: shown {:?}, sent {:?}, proven {:?}, restarted {:?}",
                invariants.first_offline, invariants.sent, invariants.proven, invariants.restarted
            )),
        }
    }
}

/// Checks LIVE-POSSIBLE for a site with the network lease, whose members may have no BMC.
///
/// A member that renews until it is barred is proven at most 70 s after the grace period, and restarted 15 s later.
fn check_liveness_with_lease(night: &mut Night) {
    let proven_in = night.limits.fence_after.as_millis() as u64 + 70_000;
    for (name, offline_at) in night.invariants.first_offline.clone() {
        let invariants = &mut night.invariants;
        let Some(&proven_at) = invariants.proven.get(&name) else { continue };
        let restarted_at = invariants.restarted.get(&name).copied();
        let is_in_time = proven_at <= offline_at + proven_in
            && (night.guests.workload != Workload::Plain
                || restarted_at.is_some_and(|at| at <= offline_at + proven_in + 15_000));
        invariants.check("LIVE-POSSIBLE", is_in_time, || {
            format!("{name}: shown {offline_at}, proven {proven_at}, restarted {restarted_at:?}")
        });
        invariants.count("cut off and restarted in time");
    }
    let is_proven = night.invariants.proven.len() == 1;
    night.invariants.check("LIVE-POSSIBLE", is_proven, || "not one member was proven off".to_owned());
}

/// The kinds of proof that a site without the network lease can give.
fn proofs_without_lease() -> impl Iterator<Item = ProofKind> {
    ProofKind::ALL.iter().copied().filter(|kind| *kind != ProofKind::CutOff)
}

#[derive(Default)]
struct Tally {
    counts: BTreeMap<&'static str, u64>,
    passes: u64,
    violations: Vec<(u64, String)>,
}

fn nights(play: fn(u64) -> Night, seeds: impl Iterator<Item = u64>) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        let night = play(seed);
        tally.passes += night.passes;

        for (situation, n) in &night.invariants.counts {
            *tally.counts.entry(situation).or_default() += n;
        }
        tally.violations.extend(night.invariants.violations.into_iter().map(|broken| (seed, broken)));
    }
    tally
}

impl Tally {
    fn add(&mut self, other: Self) {
        self.passes += other.passes;
        self.violations.extend(other.violations);
        for (situation, n) in other.counts {
            *self.counts.entry(situation).or_default() += n;
        }
    }
}

/// The number of simulation runs between two progress reports of a long test.
const CHUNK: u64 = 10_000;

/// Simulates `seeds` on two threads.
fn run(play: fn(u64) -> Night, seeds: Range<u64>) -> Tally {
    let start = std::time::Instant::now();
    let mut tally = Tally::default();
    for first in seeds.clone().step_by(CHUNK as usize) {
        let (end, known) = (seeds.end.min(first + CHUNK), tally.violations.len());
        std::thread::scope(|s| {
            let other = s.spawn(|| nights(play, (first + 1..end).step_by(2)));
            tally.add(nights(play, (first..end).step_by(2)));
            tally.add(other.join().expect("the nights of the other thread"));
        });
        tally.violations[known..].iter().for_each(|(seed, violation)| println!("seed {seed}: {violation}"));
        println!("{} nights, {} broken rules", end - seeds.start, tally.violations.len());
    }
    println!("nights {seeds:?}: {} passes in {:.1} s", tally.passes, start.elapsed().as_secs_f64());
    println!("{:#?}", tally.counts);
    tally
}

impl Tally {
    /// Like [`check_rules`](Self::check_rules), and every proof that needs no network lease is a goal.
    fn check(&self, goals: &[&str]) {
        let proofs: Vec<_> = proofs_without_lease().map(ProofKind::as_str).collect();
        self.check_rules(&proofs);
        self.check_rules(goals);
    }

    /// Checks that no rule was broken, and that each situation of `goals` has occurred.
    fn check_rules(&self, goals: &[&str]) {
        assert!(
            self.violations.is_empty(),
            "broken: {:#?}",
            &self.violations[..self.violations.len().min(20)]
        );
        for situation in goals {
            assert!(
                self.counts.contains_key(situation),
                "`{situation}` never happened: the nights prove nothing about it"
            );
        }
    }
}

/// Returns `count` seeds from `first`, unless `APELORA_NIGHTS` or `APELORA_NIGHT` say otherwise.
fn chosen_seeds(first: u64, count: u64) -> Range<u64> {
    let number = |name, default| crate::data::setting(name).map_or(default, |n| n.parse().expect(name));
    let first = number("APELORA_NIGHT", first);
    first..first + number("APELORA_NIGHTS", count)
}

/// Prints the events of a night.
fn tell(night: &Night) {
    night.event_log.iter().flatten().for_each(|line| println!("{line}"));
    println!("{:#?}", night.invariants.counts);
    assert!(night.invariants.violations.is_empty(), "{:#?}", night.invariants.violations);
}

/// Situations that must occur in at least one run. Without this check, a supervisor that does nothing would
/// pass.
const COVERAGE_GOALS: [&str; 43] = [
    "a lease was dead during a boot",
    "an Off came before the power went",
    "may run twice was stored",
    "nothing_to_restart",
    "no_new_connection",
    "cluster_certificate",
    "hardware_unread",
    "still_runs",
    "reset_rejected",
    "disable_power_off",
    "a shutdown lock ended",
    "restarted",
    "started on a later target",
    "started after its old server came back",
    "the answer of an operation was lost",
    "a proven-off member answered",
    "every instance runs at the end",
    "a person is asked at the end",
    "sent",
    "fenced and restarted in time",
    "recovered",
    "returned",
    "adopted",
    "withdrawn",
    "proven by watching",
    "locks were taken over",
    "a person confirmed",
    "a deposed leader's write was refused",
    "stepped down",
    "powered_off",
    "already_off",
    "never_off",
    "bmc_unreachable",
    "http_auth",
    "uuid_mismatch",
    "back_online",
    "leader_changed",
    "commit_unknown",
    "not_minority",
    "view_disagrees",
    "powered_off_recently",
    "held",
    "readback_timeout",
];

#[test]
fn nights_of_the_suite() {
    let tally = run(|seed| night(prepare, seed, false), 0..5_000);
    tally.check(&COVERAGE_GOALS);
    excuses::compare_with_file("nights", &tally.counts);
}

#[test]
fn the_same_seed_gives_the_same_night() {
    for seed in 0..20 {
        assert_eq!(night(prepare, seed, true).event_log, night(prepare, seed, true).event_log, "seed {seed}");
    }
}

/// Simulates planned work during which a BMC falsely reads Off for minutes.
///
/// The member has a power lock and is cut off from the cluster. Its only sign of life is that it answers the
/// worker's direct requests.
#[test]
fn nights_with_a_long_false_off() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let site = Site::new(5, &mut rng, true);
        let victim = rng.index(5);
        let script = [
            (30_000, Fault::Lock(END)),
            (rng.range(60_000..200_000), Fault::Partition(Partition::Cluster)),
            (rng.range(60_000..300_000), Fault::BmcRestarts(rng.range(70_000..400_000))),
        ];
        let mut night = Night::new(rng, site, Workload::Rough, false, false, false);
        play(&mut night, script.map(|(at, fault)| (at, ScriptEvent::Fault(fault, victim))).into());
        assert!(night.invariants.violations.is_empty(), "seed {seed}: {:#?}", night.invariants.violations);
    }
}

/// Simulates `apelora disable` at any moment of the random nights' first failure, and `apelora enable` later.
#[test]
fn nights_in_which_a_person_disables_protection() {
    let mut tally = Tally::default();
    for seed in 0..1_000 {
        let (mut night, mut script) = prepare(seed, false);
        let first = script.iter().map(|(at, _)| *at).min().unwrap_or_default();
        let (at, duration) = (first + night.rng.range(30_000..100_000), night.rng.range(1_000..300_000));
        script.push((at, ScriptEvent::Fault(Fault::Disable(duration), 0)));
        night.is_single_fault = false;
        play(&mut night, script);
        let store = night.store.clone();
        night.invariants.check_at_end(&store);
        check_instances_at_end(&mut night);
        tally.violations.extend(night.invariants.violations.iter().map(|broken| (seed, broken.clone())));
        tally.counts.extend(night.invariants.counts);
    }
    assert!(tally.violations.is_empty(), "broken: {:#?}", tally.violations);
    for situation in ["a permit was refused after disable", "a step was refused after disable", "restarted"] {
        assert!(tally.counts.contains_key(situation), "`{situation}` never happened");
    }
}

/// Simulates a short power cut during a database outage, in a cluster that reports no heartbeats.
#[test]
fn nights_with_an_off_that_cannot_be_stored() {
    for seed in 0..500 {
        let mut rng = Rng::new(seed);
        let mut site = Site::new(5, &mut rng, true);
        site.capabilities.reports_heartbeats = false;
        let (victim, at) = (rng.index(5), rng.range(20_000..100_000));
        let script = [
            (at, Fault::Reboot(rng.range(20_000..55_000))),
            (at + rng.range(10_000..25_000), Fault::Database(rng.range(5_000..20_000))),
        ];
        let mut night = Night::new(rng, site, Workload::Rough, false, false, false);
        play(&mut night, script.map(|(at, fault)| (at, ScriptEvent::Fault(fault, victim))).into());
        assert!(night.invariants.violations.is_empty(), "seed {seed}: {:#?}", night.invariants.violations);
    }
}

#[test]
#[ignore = "a million nights, or APELORA_NIGHTS of them from the seed APELORA_NIGHT: on demand"]
fn nights_of_a_lifetime() {
    run(|seed| night(prepare, seed, false), chosen_seeds(1_000_000, 1_000_000)).check(&COVERAGE_GOALS);
}

#[test]
#[ignore = "tells the story of the night that APELORA_NIGHT names"]
fn one() {
    tell(&night(prepare, chosen_seeds(0, 1).start, true));
}
