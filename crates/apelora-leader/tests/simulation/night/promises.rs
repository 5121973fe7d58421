//! Checks at random moments that the verdict keeps its promises.
//!
//! * PROTECTED: if a member is called protected and then crashes alone, its movable instances run again without a
//!   person.
//! * RED: if an instance that should run has been down for longer than a recovery takes, the level is `down`.
//! * GREEN: a healthy cluster is called protected.
//!
//! An exception that a known limit explains is counted. To print a night's events, run
//! `APELORA_NIGHT=<seed> cargo simulate promises::one -- --ignored --nocapture`.

mod cases;

use std::collections::BTreeMap;

use apelora_api::Level;
use apelora_fencing::ProofKind;
use apelora_fencing::cluster_view::Healing;
use apelora_fencing::restart_plan::Instance;
use apelora_fencing::stored_rows::MemberColumns;
use apelora_status::forecast::Doubt;

use super::excuses::{self, Excuse};
use super::instances::Workload;
use super::rng::Rng;
use super::script::{Fault, ScriptEvent};
use super::server::{BmcBehaviour, Partition};
use super::site::Site;
use super::stories::InstanceFault;
use super::workers::{Action, Night};
use super::{END, Generator, chosen_seeds, network_lease, perform, prepare, tell};

/// The time between two looks at the instances. All times are in milliseconds.
const TICK: u64 = 5_000;
/// Longer than a recovery takes on storage with locks.
const RECOVERY_TIME: u64 = 240_000;
/// How long a locked server may be away before that is more than planned work.
const PLANNED_REBOOT: u64 = 600_000;
/// How long a server that is back may take for its starts, and what each instance adds besides its delay.
const START_TIME: u64 = 120_000;
const TIME_PER_START: u64 = 5_000;
/// How long the cluster and the leader may need to notice that something has changed.
pub(super) const TIME_TO_NOTICE: u64 = 60_000;
/// How long the instances of a protected member get. It covers slow BMCs, refusals and start delays.
const PATIENCE: u64 = 1_500_000;
/// The first fault of a script that is not a story comes after this time.
const FIRST_FAULT: u64 = 50_000;

/// A night, and what the promises need to remember.
struct Watched {
    night: Night,
    /// Since when each instance that should run has been down.
    down_since: BTreeMap<usize, u64>,
    /// When the latest scripted event happened.
    event_at: u64,
    /// When each server was last seen with a power lock while it was away, and since when it had been away.
    locked_away: BTreeMap<usize, (u64, u64)>,
}

impl Watched {
    /// Lets time pass until `end`, and checks RED. Scripted events happen only if `is_scripted` is set.
    fn play_until(&mut self, end: u64, is_scripted: bool) {
        while self.night.now < end {
            let tick = end.min(self.night.now + TICK);
            while let Some(action) = self.night.step(tick) {
                if matches!(action, Action::Script(_)) {
                    if !is_scripted {
                        continue;
                    }
                    self.event_at = self.night.now;
                }
                perform(&mut self.night, action);
            }
            self.night.advance_to(tick);
            self.check_red();
        }
    }

    fn check_red(&mut self) {
        let (night, now) = (&self.night, self.night.now);
        let down = night.instances_down();
        self.down_since.retain(|g, _| down.contains(g));
        for g in down {
            self.down_since.entry(g).or_insert(now);
        }
        for (n, server) in night.site.servers.iter().enumerate() {
            if !night.site.is_connected(n)
                && night.store.members.get(&server.name).is_some_and(MemberColumns::is_locked)
            {
                self.locked_away.insert(n, (now, server.heartbeat));
            }
        }
        let overdue: Vec<_> = self
            .down_since
            .iter()
            .filter(|(_, since)| now > **since + RECOVERY_TIME)
            .map(|(g, _)| *g)
            .collect();
        if overdue.is_empty() || !self.night.rng.once_in(12) {
            return;
        }
        let Some(status) = self.night.verdict() else {
            return self.night.invariants.count("RED limit: the database is away");
        };
        if status.level == Level::Down {
            return self.night.invariants.count("RED kept");
        }
        for g in overdue {
            match self.red_excuse(g) {
                Some(limit) => self.night.invariants.count(limit),
                None => {
                    let guest = &self.night.guests.all[g];
                    let detail = || {
                        format!(
                            "{} on s{:02} at {now}: {} {:?}",
                            guest.id, guest.location, status.headline, status.findings
                        )
                    };
                    self.night.invariants.check("RED", false, detail);
                }
            }
        }
    }

    /// Returns the known limit that explains why instance `g` does not make the verdict red.
    fn red_excuse(&self, g: usize) -> Excuse {
        let (night, now) = (&self.night, self.night.now);
        let n = night.guests.all[g].location;
        let is_planned = self
            .locked_away
            .get(&n)
            .is_some_and(|(at, since)| *at == now && now < since + PLANNED_REBOOT + TIME_TO_NOTICE);
        let own = night.guests.all.iter().filter(|guest| guest.location == n);
        let start_time = own
            .fold(START_TIME, |time, guest| time + TIME_PER_START + guest.settings.delay.as_millis() as u64);
        let elected_at = night.leader().map(|w| night.workers[w].elected_at);
        let back_at = night.site.servers[n].beats_since.filter(|since| *since > self.down_since[&g]);
        let is_starting = back_at
            .zip(elected_at)
            .is_some_and(|(back, elected)| now < back.max(elected) + start_time + TIME_TO_NOTICE);
        match () {
            () if night.looks_stopped(g).is_some() => {
                Some("RED limit: it looks as if its owner had stopped it")
            }
            () if is_planned => Some("RED limit: a locked server has been away for less than ten minutes"),
            () if is_starting => {
                Some("RED limit: a server that is back gets time for its starts, anew from each leader")
            }
            () => None,
        }
    }

    fn check_green(&mut self) {
        let status = self.night.verdict().expect("a healthy database");
        let is_green = status.level == Level::Protected && status.protected == self.night.site.servers.len();
        self.night.invariants.check("GREEN", is_green, || format!("{status:#?}"));
        self.night.invariants.count("GREEN kept");
    }

    /// Crashes a member that is called protected, if there is one, and checks PROTECTED.
    fn check_protected(&mut self) {
        let Some(status) = self.night.verdict() else { return };
        let protected: Vec<_> = status.servers.iter().filter(|server| server.protected).collect();
        if protected.is_empty() {
            return self.night.invariants.count("no member is called protected");
        }
        let victim = &protected[self.night.rng.index(protected.len())];
        let n = self.night.site.index(&victim.name.as_str().into());
        let is_by = |kind: ProofKind| victim.protected_by.contains(&kind);
        // A member that is protected by its network lease must survive the death of its BMC.
        let is_dark = is_by(ProofKind::CutOff) && self.night.rng.once_in(2);
        let is_cut_off = is_dark || (is_by(ProofKind::CutOff) && !is_by(ProofKind::PowerOff));
        let guests = &self.night.guests.all;
        let is_promised = |instance: &Instance| {
            let is_named = |name: &String| name.rsplit('/').next() == Some(&*instance.name);
            instance.shared_storage && !(is_cut_off && victim.past_valve.iter().any(is_named))
        };
        let is_movable = |g: &usize| {
            let own = &guests[*g].settings;
            is_promised(own)
                && guests
                    .iter()
                    .all(|other| is_promised(&other.settings) || !other.settings.shares_volume_with(own))
        };
        let movable: Vec<_> = (0..guests.len())
            .filter(|g| guests[*g].is_wanted && guests[*g].runs_on.contains(&n))
            .filter(is_movable)
            .collect();
        let (crashed_at, excuse) = (self.night.now, self.protected_excuse(n, is_cut_off));
        let fault = self.night.rng.pick(&[
            Fault::PowerLoss { with_bmc: false },
            Fault::Hang,
            Fault::Partition(Partition::Cluster),
            Fault::Partition(Partition::ClusterAndWorkers),
        ]);
        if is_dark {
            perform(&mut self.night, Action::Script(ScriptEvent::Fault(Fault::BmcAway(9 * END), n)));
        }
        self.night.calm = true;
        perform(&mut self.night, Action::Script(ScriptEvent::Fault(fault, n)));
        let left = |night: &Night| -> Vec<usize> {
            let runs_elsewhere = |g: &usize| night.guests.all[*g].runs_on.iter().any(|other| *other != n);
            movable.iter().copied().filter(|g| !runs_elsewhere(g)).collect()
        };
        while !left(&self.night).is_empty() && self.night.now < crashed_at + PATIENCE {
            self.play_until(self.night.now + TICK, false);
        }
        let left = left(&self.night);
        let is_refused = |g: &usize| {
            let guests = &self.night.guests.all;
            let mut group = guests.iter().filter(|other| {
                other.id == guests[*g].id || other.settings.shares_volume_with(&guests[*g].settings)
            });
            group.any(|guest| guest.refused_by.or(guest.fails_on).is_some())
        };
        let refusal = left
            .iter()
            .all(is_refused)
            .then_some("PROTECTED limit: the only targets refuse or fail the start");
        let is_barred = self.night.lease_rules.bars.iter().any(|bar| bar.server == n && bar.at > crashed_at);
        // The boot ends the proof. That strands instances if the server cannot rejoin, or if their moves have waited
        // for a storage lease until then.
        let site = &self.night.site;
        let has_booted = is_barred && site.servers[n].on_at > crashed_at;
        let early_boot = (has_booted && (!site.is_connected(n) || site.has_leases))
            .then_some("PROTECTED limit: the barred server booted before its restarts had ended");
        match excuse.or(refusal).or(early_boot) {
            _ if left.is_empty() => {
                self.night.invariants.count("PROTECTED kept");
                if is_cut_off {
                    self.night.invariants.count("PROTECTED kept without a BMC");
                }
            }
            Some(limit) => self.night.invariants.count(limit),
            None => {
                let now =
                    self.night.verdict().map(|status| (status.headline, status.findings.into_iter().next()));
                let detail = || {
                    format!(
                        "{} had {fault:?} at {crashed_at}, and instances {left:?} are down: {now:?}",
                        victim.name
                    )
                };
                self.night.invariants.check("PROTECTED", false, detail);
            }
        }
    }

    /// Returns the known limit that may keep member `n` from being recovered if it crashes now.
    ///
    /// `is_cut_off` says that its BMC plays no part.
    fn protected_excuse(&self, n: usize, is_cut_off: bool) -> Excuse {
        let (site, now) = (&self.night.site, self.night.now);
        let server = &site.servers[n];
        let stored = self.night.store.read(self.night.db_now());
        let proven_off = || site.servers.iter().filter(|other| stored.members[&other.name].is_proven_off());
        let checked_at = self.night.invariants.testimonies.get(&n).and_then(|it| it.read_at);
        let has_bmc_fault = now < server.bmc_away_until.max(server.wrong_password_until)
            && checked_at <= Some(server.bmc_failed_at);
        // Another server is off, and sent a heartbeat in the last minute. `event_at` misses this if a slow BMC
        // switched it off.
        let has_just_gone_dark = site.servers.iter().any(|other| {
            other.name != server.name && !other.powered && now < other.heartbeat + TIME_TO_NOTICE
        });
        match () {
            () if !is_cut_off && site.controlled_server(n) != n && !site.capabilities.reports_hardware => {
                Some("PROTECTED limit: exchanged entries, and members that do not tell their hardware")
            }
            () if !is_cut_off && server.bmc == BmcBehaviour::Ignores => {
                Some("PROTECTED limit: the BMC passes its check and ignores the power-off")
            }
            () if !is_cut_off && server.has_lying_bmc() => {
                Some("PROTECTED limit: the BMC passes its check and reads Off while the server runs")
            }
            () if proven_off().any(|other| other.reads_off_until > 0 && other.powered) => {
                Some("PROTECTED limit: another BMC reads Off while its server runs")
            }
            () if !site.capabilities.reports_heartbeats
                && (site.outage_at.is_some() || proven_off().count() > 0) =>
            {
                Some("PROTECTED limit: the cluster tells no heartbeats, so an earlier failure counts again")
            }
            () if !is_cut_off && has_bmc_fault => {
                Some("PROTECTED limit: the BMC failed after its latest check")
            }
            () if now < self.event_at + TIME_TO_NOTICE || has_just_gone_dark => {
                Some("PROTECTED limit: another fault began in the last minute")
            }
            () => None,
        }
    }
}

fn night(generator: Generator, seed: u64, verbose: bool) -> Night {
    let (mut night, script) = generator(seed, verbose);
    night.start_publishing();
    // The rules about single faults do not expect a second one.
    let clean = std::mem::take(&mut night.is_single_fault);
    if clean && night.rng.once_in(2) {
        for (worker, server) in night.workers.iter_mut().zip(&night.site.servers) {
            worker.host = Some(server.name.clone());
        }
    }
    for (at, event) in script {
        night.schedule(at, Action::Script(event));
    }
    let (healthy_at, crash_at) = (night.rng.range(30_000..FIRST_FAULT), night.rng.range(FIRST_FAULT..END));
    let mut watched =
        Watched { night, down_since: BTreeMap::new(), event_at: 0, locked_away: BTreeMap::new() };
    watched.play_until(healthy_at, true);
    if clean {
        watched.check_green();
    }
    watched.play_until(crash_at, true);
    watched.check_protected();
    watched.night
}

/// Simulates `seeds` on two threads.
fn run(generator: Generator, seeds: std::ops::Range<u64>) -> BTreeMap<&'static str, u64> {
    let half = |parity: u64| {
        let (mut counts, mut violations) = (Vec::new(), Vec::new());
        for seed in seeds.clone().filter(|seed| seed % 2 == parity) {
            let invariants = night(generator, seed, false).invariants;
            counts.extend(
                invariants.counts.into_iter().filter(|(name, _)| name.starts_with(char::is_uppercase)),
            );
            violations.extend(invariants.violations.into_iter().take(1).map(|violation| (seed, violation)));
        }
        (counts, violations)
    };
    let halves = std::thread::scope(|scope| {
        let other = scope.spawn(|| half(1));
        [half(0), other.join().expect("the nights of the other thread")]
    });
    let mut counts = BTreeMap::new();
    for (name, count) in halves.iter().flat_map(|(counts, _)| counts) {
        *counts.entry(*name).or_insert(0) += count;
    }
    println!("nights {seeds:?}: {counts:#?}");
    let violations: Vec<_> = halves.iter().flat_map(|(_, violations)| violations).collect();
    violations.iter().for_each(|(seed, violation)| println!("seed {seed}: {violation}"));
    assert_eq!(violations.len(), 0, "broken promises");
    for promise in ["PROTECTED kept", "RED kept", "GREEN kept"] {
        assert!(
            counts.get(promise) > Some(&((seeds.end - seeds.start) / 10)),
            "{promise}: too rarely checked"
        );
    }
    counts
}

#[test]
fn the_verdict_keeps_its_promises() {
    excuses::compare_with_file("promises", &run(prepare, 0..2_000));
}

#[test]
fn the_verdict_keeps_its_promises_with_the_network_lease() {
    let counts = run(network_lease::with_lies, 0..300);
    assert!(counts.get("PROTECTED kept without a BMC") > Some(&50), "too rarely checked");
    excuses::compare_with_file("lease-promises", &counts);
}

#[test]
#[ignore = "100,000 nights, or APELORA_NIGHTS of them from the seed APELORA_NIGHT: on demand"]
fn the_verdict_keeps_its_promises_for_long() {
    run(prepare, chosen_seeds(0, 100_000));
}

#[test]
#[ignore = "50,000 nights, or APELORA_NIGHTS of them from the seed APELORA_NIGHT: on demand"]
fn the_verdict_keeps_its_promises_with_the_network_lease_for_long() {
    run(network_lease::with_lies, chosen_seeds(0, 50_000));
}

#[test]
#[ignore = "tells the story of the night that APELORA_NIGHT names"]
fn one() {
    tell(&night(prepare, chosen_seeds(0, 1).start, true));
}

#[test]
#[ignore = "tells the story of the night that APELORA_NIGHT names"]
fn one_with_the_network_lease() {
    tell(&night(network_lease::with_lies, chosen_seeds(0, 1).start, true));
}
