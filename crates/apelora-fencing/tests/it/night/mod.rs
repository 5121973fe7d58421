//! Simulates random incidents with realistic timings. Each simulation run is called a night.
//!
//! The incidents involve slow or misreporting BMCs, outages, suspended workers, wrong clocks, members that
//! come back, and operator actions. A night lasts up to about 200 passes and is fully determined by its seed.
//! To print a night's events, run `APELORA_NIGHT=<seed> cargo test -p apelora-fencing --test it night::one --
//! --ignored --nocapture`.

mod ghosts;
mod recovery;
mod rng;
mod script;
mod server;
mod shell;
mod site;

use std::collections::BTreeMap;

use apelora_fencing::MemberName;
use rng::Rng;
use script::{Fault, ScriptEvent, faults, happens};
use server::{BmcBehaviour, Cut, Server};
use shell::{Act, Night};
use site::Site;

/// The length of a simulation run in milliseconds, enough for 200 passes.
const END: u64 = 1_000_000;
/// The maximum time that a power-off record may stay open under one leader, in milliseconds.
const LONGEST_RECORD: u64 = 200_000;

/// Runs one simulation ("night") with the given random seed.
///
/// Returns the final state, and whether exactly one fault was simulated. If `tell` is set, the events are
/// logged.
fn night(seed: u64, tell: bool) -> (Night, bool) {
    let mut rng = Rng::new(seed);
    let clean = rng.once_in(5);
    // Faults meet more often in small clusters, and these nights take less time.
    let most = if rng.once_in(20) { 50 } else { 10 };
    let members = rng.range(if clean { 3..12 } else { 5..most }) as usize;
    let own_hosts = !clean && rng.once_in(4);
    let site = Site::new(members, &mut rng, clean);
    let script = if clean {
        let fault = rng.pick(&[
            Fault::PowerLoss { with_bmc: false },
            Fault::Hang,
            Fault::Cut(Cut::Cluster),
            Fault::Cut(Cut::ClusterAndWorkers),
        ]);
        vec![(rng.range(60_000..90_000), ScriptEvent::Fault(fault, rng.index(members)))]
    } else {
        faults(&mut rng, members)
    };
    let mut night = Night::new(rng, site, own_hosts, clean, tell);
    night.tell(|| format!("{members} members, own hosts: {own_hosts}"));
    let (traits, exchanged) = (night.site.traits, night.site.exchanged);
    night.tell(|| format!("{traits:?}, exchanged {exchanged:?}"));
    play(&mut night, script);
    let store = night.store.clone();
    night.ghosts.ends(&store);
    if clean {
        liveness(&mut night);
    }
    let quiet_since = night.now.saturating_sub(LONGEST_RECORD);
    if night.db_away_until < quiet_since && night.forgot_a_record(quiet_since) && !long_ago_led(&night) {
        night.ghosts.count("open at the end");
    }
    (night, clean)
}

/// Runs the simulation to its end, with the events of `script` at their times.
fn play(night: &mut Night, mut script: Vec<(u64, ScriptEvent)>) {
    for (i, (at, _)) in script.iter().enumerate() {
        night.at(*at, Act::Script(i));
    }
    while let Some(act) = night.step(END) {
        match act {
            Act::Script(i) => {
                let later = script[i].1;
                night.tell(|| format!("*** {later:?}"));
                for (at, what) in happens(night, later) {
                    script.push((at, what));
                    night.at(at, Act::Script(script.len() - 1));
                }
            }
            Act::Lease(w) => {
                if night.put_off(w, Act::Lease(w)).is_some() {
                    night.lease(w);
                }
            }
            Act::Wake(w, term, number) => {
                if night.put_off(w, Act::Wake(w, term, number)).is_some() {
                    night.woken(w, term, number);
                }
            }
            Act::Answer(w, term, answer) => {
                if let Some(Act::Answer(w, term, answer)) = night.put_off(w, Act::Answer(w, term, answer)) {
                    night.arrives(w, term, answer);
                }
            }
        }
    }
}

fn long_ago_led(night: &Night) -> bool {
    night.workers.iter().all(|w| w.away_until + LONGEST_RECORD < night.now)
}

/// Checks the liveness property LIVE-POSSIBLE: without other faults, a failed member is proven off in time.
///
/// This assumes a healthy leader, a working BMC, and a cluster of at least three members with one Offline.
/// The proof must come at most 60 s after the grace period ends, and at most 5 s after the power goes off.
/// The first instance must restart at most 15 s after the proof.
fn liveness(night: &mut Night) {
    let grace = night.limits.fence_after.as_millis() as u64;
    let away = |server: &&Server| server.beats_since.is_none();
    let victims: Vec<_> = night.site.servers.iter().filter(away).cloned().collect();
    for Server { name, bmc, .. } in victims {
        let ghosts = &mut night.ghosts;
        let BmcBehaviour::Good(switches) = bmc else { unreachable!("the BMCs of a clean night are good") };
        let within = |from: &BTreeMap<MemberName, u64>, to: &BTreeMap<MemberName, u64>, limit: u64| {
            from.get(&name).zip(to.get(&name)).is_some_and(|(from, to)| *to <= from + limit)
        };
        let in_time = [
            within(&ghosts.shown, &ghosts.proven, grace + 60_000),
            within(&ghosts.sent, &ghosts.proven, switches + 5_000),
            within(&ghosts.proven, &ghosts.restarted, 15_000),
        ];
        match in_time {
            [true, true, true] => ghosts.count("fenced and restarted in time"),
            _ => ghosts.broken.push(format!(
                "LIVE-POSSIBLE: {name}: shown {:?}, sent {:?}, proven {:?}, restarted {:?}",
                ghosts.shown, ghosts.sent, ghosts.proven, ghosts.restarted
            )),
        }
    }
}

#[derive(Default)]
struct Tally {
    counts: BTreeMap<&'static str, u64>,
    passes: u64,
    broken: Vec<(u64, String)>,
}

fn nights(seeds: std::ops::Range<u64>) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        let (night, clean) = night(seed, false);
        tally.passes += night.passes;
        *tally.counts.entry(if clean { "clean nights" } else { "bad nights" }).or_default() += 1;
        for (what, n) in &night.ghosts.counts {
            *tally.counts.entry(what).or_default() += n;
        }
        tally.broken.extend(night.ghosts.broken.iter().map(|b| (seed, b.clone())));
        assert!(tally.broken.len() < 20, "broken: {:#?}", tally.broken);
    }
    tally
}

impl Tally {
    fn add(&mut self, other: Self) {
        self.passes += other.passes;
        self.broken.extend(other.broken);
        for (what, n) in other.counts {
            *self.counts.entry(what).or_default() += n;
        }
    }
}

/// The number of simulation runs between two progress reports of a long test.
const CHUNK: u64 = 50_000;

/// Simulates `many` consecutive seeds, starting at `from`, on two threads.
fn run(from: u64, many: u64) {
    let start = std::time::Instant::now();
    let (mut tally, end) = (Tally::default(), from + many);
    for chunk in (from..end).step_by(CHUNK as usize) {
        let chunk_end = end.min(chunk + CHUNK);
        let middle = chunk.midpoint(chunk_end);
        std::thread::scope(|s| {
            let other = s.spawn(|| nights(chunk..middle));
            tally.add(nights(middle..chunk_end));
            tally.add(other.join().expect("the nights of the other thread"));
        });
        println!("{} nights, {} broken rules {:?}", chunk_end - from, tally.broken.len(), tally.broken);
    }
    println!("nights {from}..{end}: {} passes in {:.1} s", tally.passes, start.elapsed().as_secs_f64());
    println!("{:#?}", tally.counts);
    assert!(tally.broken.is_empty(), "broken: {:#?}", tally.broken);
    for what in SOMETIMES {
        assert!(
            tally.counts.contains_key(what),
            "`{what}` never happened: the nights prove nothing about it"
        );
    }
    assert!(!tally.counts.contains_key("open at the end"), "a record stayed open under a leader");
}

/// Situations that must occur in at least one run. Without this check, a supervisor that does nothing would
/// pass.
const SOMETIMES: [&str; 24] = [
    "sent",
    "fenced and restarted in time",
    "recovered",
    "returned",
    "adopted",
    "withdrawn",
    "proven by watching",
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
    run(0, 5_000);
}

/// Replays the seeds with which longer runs have found bugs.
#[test]
fn nights_that_once_broke_a_rule() {
    for seed in [1_262_499, 1_368_574, 1_380_563, 1_388_381, 1_678_904] {
        assert_eq!(nights(seed..seed + 1).broken, []);
    }
}

/// Simulates planned work during which a BMC falsely reads Off for minutes.
///
/// The member is locked and cut off from the cluster. Only its answers to the worker show that it is running.
#[test]
fn nights_with_a_long_false_off() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let site = Site::new(5, &mut rng, true);
        let victim = rng.index(5);
        let script = [
            (30_000, Fault::Lock(END)),
            (rng.range(60_000..200_000), Fault::Cut(Cut::Cluster)),
            (rng.range(60_000..300_000), Fault::BmcRestarts(rng.range(70_000..400_000))),
        ];
        let mut night = Night::new(rng, site, false, false, false);
        play(&mut night, script.map(|(at, fault)| (at, ScriptEvent::Fault(fault, victim))).into());
        assert!(night.ghosts.broken.is_empty(), "seed {seed}: {:#?}", night.ghosts.broken);
    }
}

/// Simulates a short power cut during a database outage, in a cluster that reports no heartbeats.
#[test]
fn nights_with_an_off_that_cannot_be_stored() {
    for seed in 0..500 {
        let mut rng = Rng::new(seed);
        let mut site = Site::new(5, &mut rng, true);
        site.traits.tells_heartbeats = false;
        let (victim, at) = (rng.index(5), rng.range(20_000..100_000));
        let script = [
            (at, Fault::Reboot(rng.range(20_000..55_000))),
            (at + rng.range(10_000..25_000), Fault::Database(rng.range(5_000..20_000))),
        ];
        let mut night = Night::new(rng, site, false, false, false);
        play(&mut night, script.map(|(at, fault)| (at, ScriptEvent::Fault(fault, victim))).into());
        assert!(night.ghosts.broken.is_empty(), "seed {seed}: {:#?}", night.ghosts.broken);
    }
}

#[test]
#[ignore = "a million nights, or APELORA_NIGHTS of them from the seed APELORA_NIGHT: on demand"]
fn nights_of_a_lifetime() {
    let number = |name| crate::data::setting(name).and_then(|n| n.parse().ok()).unwrap_or(1_000_000);
    run(number("APELORA_NIGHT"), number("APELORA_NIGHTS"));
}

#[test]
#[ignore = "tells the story of the night that APELORA_NIGHT names"]
fn one() {
    let seed = crate::data::setting("APELORA_NIGHT").and_then(|s| s.parse().ok()).unwrap_or(0);
    let (night, _) = night(seed, true);
    night.story.iter().flatten().for_each(|line| println!("{line}"));
    println!("{:#?}", night.ghosts.counts);
    assert!(night.ghosts.broken.is_empty(), "{:#?}", night.ghosts.broken);
}
