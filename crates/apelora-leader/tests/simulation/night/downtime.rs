//! Compares the downtime that Apelora reports with the true one.
//!
//! An instance is truly down unless it runs on a server that the cluster reaches.

use std::collections::BTreeMap;
use std::ops::Range;

use apelora_fencing::MemberName;
use apelora_fencing::outage::{Gap, InstanceDowntime, InstanceEnd, Outage, OutageEvent, OutageTracker};
use apelora_incidents::AvailabilityInput;

use super::instances::Workload;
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

/// What really happened, and what Apelora has made of it.
#[derive(Default)]
struct Comparison {
    /// For each instance, the times in which it was down. The latest may still grow.
    truth: BTreeMap<String, Vec<Range<u64>>>,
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
            if guest.runs_on.iter().any(|n| night.site.is_connected(*n)) {
                continue;
            }
            let times = self.truth.entry(guest.id.name.to_string()).or_default();
            match times.last_mut().filter(|last| last.end == before) {
                Some(last) => last.end = night.now,
                None => times.push(night.now..night.now),
            }
        }
        let leader = night.leader().filter(|w| night.workers[*w].away_until <= night.now);
        let sample = leader.and_then(|w| {
            night.workers[w].recovery.sample(night.boot(w), night.workers[w].supervisor.as_ref()?)
        });
        for event in sample.map(|sample| self.tracker.advance(night.db_now(), &sample)).unwrap_or_default() {
            match event {
                OutageEvent::Ended(outage) => self.ended.push(outage),
                OutageEvent::Resumed(gap) => self.gaps.push(gap),
                OutageEvent::Silent(_) | OutageEvent::Returned(_) => {}
            }
        }
    }
}

fn play(seed: u64) -> Comparison {
    let (mut night, mut comparison) = (prepare(seed), Comparison::default());
    for now in (TICK..=END).step_by(TICK as usize) {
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
        let Comparison { truth, tracker, ended, gaps, away } = play(seed);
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
