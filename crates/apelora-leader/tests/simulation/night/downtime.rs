//! Compares the downtime that Apelora reports with the true one.
//!
//! An instance is truly down unless it runs on a server that the cluster reaches, and whose valve is not closed.

use std::collections::BTreeMap;
use std::ops::Range;

use apelora_fencing::MemberName;
use apelora_incidents::AvailabilityInput;
use apelora_status::outage::{
    ClusterOutage, Gap, InstanceDowntime, InstanceEnd, Outage, OutageEvent, OutageTracker,
};

use super::instances::Workload;
use super::network_lease::LeaseFault;
use super::rng::Rng;
use super::script::{Fault, ScriptEvent};
use super::server::Partition;
use super::site::Site;
use super::workers::{Action, Night};
use super::{chosen_seeds, perform};

/// The resolution of the true times, in milliseconds.
const TICK: u64 = 250;
const END: u64 = 1_500_000;
/// A heartbeat interval and two passes, in milliseconds.
const EXCESS_MAX: u64 = 20_000;
/// How long after a failure an outage begins at the latest, in milliseconds.
const NOTICE_TIME: u64 = 35_000;

/// A night in which one or two servers fail and are repaired. In some, the leader dies with its server.
fn prepare(seed: u64) -> Night {
    let mut rng = Rng::new(seed);
    let members = rng.range(5..9) as usize;
    let site = Site::new(members, &mut rng, true);
    let (workload, own_hosts) =
        (rng.pick(&[Workload::Plain, Workload::Rough, Workload::Hard]), rng.once_in(3));
    let (first, failures) = (rng.index(members), rng.range(1..3) as usize);
    let mut script = Vec::new();
    for victim in (first..first + failures).map(|n| n % members) {
        let at = rng.range(60_000..200_000);
        let faults = [
            Fault::PowerLoss { with_bmc: false },
            Fault::Hang,
            Fault::Partition(Partition::Cluster),
            Fault::Partition(Partition::ClusterAndWorkers),
            Fault::Reboot(rng.range(40_000..120_000)),
        ];
        script.push((at, ScriptEvent::Fault(rng.pick(&faults), victim)));
        script.push((at + rng.range(400_000..700_000), ScriptEvent::Fault(Fault::Return, victim)));
    }
    let mut night = Night::new(rng, site, workload, own_hosts, true, false);
    script.into_iter().for_each(|(at, event)| night.schedule(at, Action::Script(event)));
    night
}

/// A night in which one valve or all of them close twice. In some, the workers are on the servers, or the leader changes.
fn prepare_valves(seed: u64) -> Night {
    let mut rng = Rng::new(seed);
    let members = rng.range(3..7) as usize;
    let site = Site::new(members, &mut rng, true);
    let (own_hosts, mut at, mut script) = (rng.once_in(2), rng.range(100_000..140_000), Vec::new());
    for _ in 0..2 {
        let (long, short) = (rng.range(50_000..120_000), rng.range(43_000..52_000));
        let (fault, duration) = rng.pick(&[
            (LeaseFault::NetworkDown(long), long),
            (LeaseFault::AllPortsBlocked(long), long),
            (LeaseFault::PortBlocked(short), short),
            (LeaseFault::Killed(short), short),
        ]);
        script.push((at, ScriptEvent::Fault(Fault::Lease(fault), rng.index(members))));
        if rng.once_in(3) {
            script.push((at + duration + rng.range(0..20_000), ScriptEvent::Fault(Fault::Kill, 0)));
        }
        at += duration + rng.range(5_000..150_000);
    }
    let mut night = Night::new(rng, site, Workload::Plain, own_hosts, true, false);
    night.enable_network_lease(seed);
    script.into_iter().for_each(|(at, event)| night.schedule(at, Action::Script(event)));
    night
}

/// Adds the time from `before` to `now` to the last of `times`, or begins another.
fn extend(times: &mut Vec<Range<u64>>, before: u64, now: u64) {
    match times.last_mut().filter(|last| last.end == before) {
        Some(last) => last.end = now,
        None => times.push(now..now),
    }
}

/// What really happened, and what Apelora has made of it.
#[derive(Default)]
struct Comparison {
    /// For each instance, the times in which it was down. The latest may still grow.
    truth: BTreeMap<String, Vec<Range<u64>>>,
    /// The same for the times in which it ran only behind closed valves.
    behind_valve: BTreeMap<String, Vec<Range<u64>>>,
    clusters: Vec<ClusterOutage>,
    tracker: OutageTracker,
    ended: Vec<Outage>,
    /// The times that are reported as not watched.
    gaps: Vec<Gap>,
    /// The servers that the cluster does not reach at the end.
    away: Vec<MemberName>,
}

impl Comparison {
    fn observe(&mut self, night: &Night, before: u64) {
        for guest in night.guests.all.iter().filter(|guest| guest.is_wanted) {
            let is_shut = |n: &usize| night.site.servers[*n].is_shut(night.now);
            if guest.runs_on.iter().any(|n| night.site.is_connected(*n) && !is_shut(n)) {
                continue;
            }
            extend(self.truth.entry(guest.id.name.to_string()).or_default(), before, night.now);
            if guest.runs_on.iter().any(is_shut) {
                extend(self.behind_valve.entry(guest.id.name.to_string()).or_default(), before, night.now);
            }
        }
        let leader = night.leader().filter(|w| night.workers[*w].away_until <= night.now);
        let sample = leader.and_then(|w| {
            apelora_explain::sample(
                night.boot(w),
                night.workers[w].supervisor.as_ref()?,
                &night.workers[w].recovery,
            )
        });
        for event in sample.map(|sample| self.tracker.advance(night.db_now(), &sample)).unwrap_or_default() {
            match event {
                OutageEvent::Ended(outage) => self.ended.push(outage),
                OutageEvent::Resumed(gap) => self.gaps.push(gap),
                OutageEvent::Cluster(outage) => self.clusters.extend(outage.until.and(Some(outage))),
                OutageEvent::Silent(_) | OutageEvent::Returned(_) => {}
            }
        }
    }
}

fn play(mut night: Night, end: u64) -> Comparison {
    let mut comparison = Comparison::default();
    for now in (TICK..=end).step_by(TICK as usize) {
        while let Some(action) = night.step(now) {
            perform(&mut night, action);
        }
        night.advance_to(now);
        comparison.observe(&night, now - TICK);
    }
    let away = (0..night.site.servers.len()).filter(|n| !night.site.is_connected(*n));
    Comparison { away: away.map(|n| night.site.servers[n].name.clone()).collect(), ..comparison }
}

#[test]
fn the_reported_downtime_contains_the_true_one_and_little_more() {
    let mut excesses: BTreeMap<&str, Vec<(u64, u64)>> = BTreeMap::new();
    for seed in chosen_seeds(0, 300) {
        let Comparison { truth, tracker, ended, gaps, away, .. } = play(prepare(seed), END);
        for outage in &tracker.open {
            let is_down = |it: &InstanceDowntime| truth[&it.name].last().is_some_and(|time| time.end == END);
            let lasts = away.contains(&outage.member) || outage.instances.iter().any(is_down);
            assert!(lasts, "seed {seed}: {outage:#?} has not ended");
        }
        let outages = [ended, tracker.open].concat();
        let input = AvailabilityInput {
            now: END / 1_000,
            known_since: Some(0),
            outages: &outages.iter().cloned().collect(),
            gaps: &[],
            members: &[],
            instances: &[],
            interrupted: &[],
        };
        let availability = apelora_incidents::availability(&input);
        let reported =
            || outages.iter().flat_map(|outage| outage.instances.iter().map(move |it| (outage, it)));
        for (_, instance) in reported() {
            assert!(truth.contains_key(&instance.name), "seed {seed}: {instance:?} was never down");
        }
        let is_near_gap = |at: u64| {
            gaps.iter()
                .any(|gap| (gap.from * 1_000..=gap.until * 1_000 + NOTICE_TIME).contains(&(at + NOTICE_TIME)))
        };
        for (name, times) in &truth {
            let own: Vec<_> = reported().filter(|(_, it)| it.name == *name).collect();
            for time in times {
                let contains = |it: &InstanceDowntime| {
                    it.from * 1_000 <= time.start && it.until().is_none_or(|until| until * 1_000 >= time.end)
                };
                let is_told = own.iter().any(|(_, it)| contains(it)) || is_near_gap(time.start);
                assert!(is_told, "seed {seed}: {name} was down {time:?}, reported {own:#?}");
            }
            if times.iter().any(|time| is_near_gap(time.end)) || own.is_empty() {
                continue;
            }
            let total =
                availability.instances.iter().find(|it| it.name == *name).unwrap().within(30).unplanned_secs;
            let excess =
                (total * 1_000).saturating_sub(times.iter().map(|time| time.end - time.start).sum::<u64>());
            let kind = match own.last().map(|(outage, it)| (&outage.member, &it.end)) {
                Some((home, Some((_, InstanceEnd::Runs(member))))) if member == home => {
                    "back with its server"
                }
                _ => "restarted",
            };
            excesses.entry(kind).or_default().push((excess / times.len() as u64, seed));
        }
    }
    assert_eq!(excesses.len(), 2);
    for (kind, excesses) in &mut excesses {
        excesses.sort_unstable();
        let ((median, _), (worst, seed)) = (excesses[excesses.len() / 2], excesses[excesses.len() - 1]);
        println!(
            "{kind}: {} instances, too long by {median} ms in the median and {worst} ms at worst",
            excesses.len()
        );
        assert!(worst <= EXCESS_MAX, "seed {seed}");
    }
}

#[test]
fn each_closed_valve_is_downtime_even_if_nobody_watched() {
    let (mut closures, mut found_later, mut unobserved) = (0, 0, 0);
    for seed in chosen_seeds(0, 100) {
        let Comparison { truth, behind_valve, clusters, tracker, ended, gaps, .. } =
            play(prepare_valves(seed), END / 2);
        let outages = [ended, tracker.open].concat();
        let reported =
            || outages.iter().flat_map(|outage| outage.instances.iter().map(move |it| (outage, it)));
        for (name, time) in
            behind_valve.iter().flat_map(|(name, times)| times.iter().map(move |it| (name, it)))
        {
            let contains = |(outage, it): (&Outage, &InstanceDowntime)| {
                // The agents' clocks are wrong by up to a twentieth.
                let drift = |at: u64| (outage.noticed_at * 1_000).saturating_sub(at) / 20;
                it.name == *name
                    && it.from * 1_000 <= time.start + drift(time.start)
                    && it.until().is_none_or(|until| until * 1_000 + drift(time.end) >= time.end)
            };
            assert!(
                reported().any(contains),
                "seed {seed}: {name} was cut off {time:?}, reported {outages:?}"
            );
            closures += 1;
        }
        for (_, it) in
            reported().filter(|(outage, _)| outage.server.as_ref().is_some_and(|it| it.is_found_later))
        {
            let unwatched = gaps.iter().map(|gap| gap.from * 1_000..gap.until * 1_000);
            let possible: Vec<_> =
                truth.get(&it.name).into_iter().flatten().cloned().chain(unwatched).collect();
            let is_near = |at: u64| {
                possible.iter().any(|time| time.start <= at + NOTICE_TIME && at <= time.end + EXCESS_MAX)
            };
            let is_tight = (it.from..it.until().unwrap()).all(|second| is_near(second * 1_000));
            // An agent tells only its latest closure, so two without a report between them count from the report before.
            let is_inside =
                |time: &&Range<u64>| (it.from..it.until().unwrap()).contains(&(time.start / 1_000));
            let is_merged = behind_valve.get(&it.name).into_iter().flatten().filter(is_inside).count() > 1;
            assert!(is_tight || is_merged, "seed {seed}: {it:?} is far more than {possible:?}");
            found_later += 1;
        }
        unobserved += clusters.iter().filter(|it| !it.is_observed).count();
    }
    println!(
        "{closures} times behind a valve, {found_later} found later, {unobserved} outages without a leader"
    );
    assert!(found_later > 0 && unobserved > 0);
}
