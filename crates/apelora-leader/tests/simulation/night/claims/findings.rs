//! Checks the rule FINDING: what a finding [asserts](super::checks) has been so a moment ago, or is about to be.
//!
//! To print a night's events, run `APELORA_NIGHT=<seed> cargo simulate findings::one -- --ignored --nocapture`. The odd
//! seeds have the network lease.

use std::collections::BTreeMap;
use std::ops::Range;

use apelora_api::{Finding, Status};

use super::Said;
use super::checks::{self, Check};
use super::world::{History, World};
use crate::night::promises::TIME_TO_NOTICE;
use crate::night::recovery_effects::SLOWEST_LIST;
use crate::night::workers::{Action, Night};
use crate::night::{END, chosen_seeds, honest, network_lease, play_until, tell};

/// The time between two looks at the world. All times are in milliseconds.
const TICK: u64 = 1_000;
/// How long a finding may precede its fact, because the leader has only just ordered that.
const TIME_TO_ACT: u64 = 10_000;

/// A finding's code, and the index of a server or an instance. The site has the index 0.
type Assertion = (&'static str, usize);

/// A night whose findings are compared with its world.
pub(super) struct CheckedNight {
    pub(super) night: Night,
    checks: BTreeMap<&'static str, Check>,
    history: History,
    /// When each assertion last held, whether or not a finding made it.
    true_at: BTreeMap<Assertion, u64>,
    /// The assertions that were made and have not come true yet, each with its time and sentence.
    unconfirmed: BTreeMap<Assertion, (u64, String)>,
}

impl CheckedNight {
    pub(super) fn new(night: Night) -> Self {
        Self {
            night,
            checks: checks::all().collect(),
            history: History::default(),
            true_at: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
        }
    }

    /// Lets `seconds` pass. Then checks the verdict, and returns it.
    pub(super) fn advance(&mut self, seconds: u64) -> Option<Status> {
        for _ in 0..seconds {
            let next = self.night.now + TICK;
            play_until(&mut self.night, next);
            self.night.advance_to(next);
            self.observe();
        }
        let status = self.night.verdict()?;
        status.findings.iter().for_each(|finding| self.check(finding));
        Some(status)
    }

    fn observe(&mut self) {
        self.history.record(&self.night);
        let (world, now) = (World::new(&self.night, &self.history), self.night.now);
        for (code, check) in &self.checks {
            let confirm = |subject| {
                self.true_at.insert((*code, subject), now);
                self.unconfirmed.remove(&(*code, subject));
            };
            match check {
                Check::Site(holds) => holds(&world).then_some(0).into_iter().for_each(confirm),
                Check::Members(holds) => world.servers().filter(|n| holds(&world, *n)).for_each(confirm),
                Check::Instances(holds) => world.guests().filter(|g| holds(&world, *g)).for_each(confirm),
                Check::Impossible(_) => {}
            }
        }
        let refuted: Vec<_> =
            self.unconfirmed.extract_if(.., |_, (at, _)| now >= *at + TIME_TO_ACT).collect();
        for ((code, subject), (at, sentence)) in refuted {
            let true_at = self.true_at.get(&(code, subject)).copied();
            self.fail(code, &format!("is false of {subject} at {at}, last true at {true_at:?}: {sentence}"));
        }
    }

    pub(super) fn check(&mut self, finding: &Finding) {
        let (now, sentence) = (self.night.now, &finding.sentence);
        let Some((&code, &check)) = self.checks.get_key_value(finding.code.as_str()) else {
            return self.fail(&finding.code, &format!("at {now} is in no table: {sentence}"));
        };
        let first = sentence.split(". ").next().unwrap_or_default();
        let said = Said::new(&self.night, first, &finding.members);
        let (subjects, lag) = match check {
            Check::Site(_) => (vec![0], TIME_TO_NOTICE),
            Check::Members(_) => (said.servers, TIME_TO_NOTICE),
            Check::Instances(_) => (said.instances, TIME_TO_NOTICE + SLOWEST_LIST),
            Check::Impossible(reason) => {
                return self.fail(code, &format!("at {now}, but {reason}: {sentence}"));
            }
        };
        if subjects.is_empty() {
            self.fail(code, &format!("names nothing at {now}: {sentence}"));
        }
        for subject in subjects {
            if self.true_at.get(&(code, subject)).is_some_and(|at| now <= at + lag) {
                self.night.invariants.count("FINDING kept");
            } else {
                self.unconfirmed.entry((code, subject)).or_insert_with(|| (now, sentence.clone()));
            }
        }
    }

    /// Reports the night's first false finding with this code.
    fn fail(&mut self, code: &str, detail: &str) {
        let (violations, rule) = (&mut self.night.invariants.violations, format!("FINDING: {code} "));
        if !violations.iter().any(|violation| violation.starts_with(&rule)) {
            violations.push(rule + detail);
        }
    }
}

fn night(seed: u64, verbose: bool) -> Night {
    let generator = if seed.is_multiple_of(2) { honest::prepare } else { network_lease::honest };
    let (mut night, script) = generator(seed, verbose);
    // Datagrams that are lost at random would make any finding about a silent agent true all night.
    night.calm = night.network_lease.is_some();
    for (at, event) in script {
        night.schedule(at, Action::Script(event));
    }
    let mut checked = CheckedNight::new(night);
    while checked.night.now < END {
        checked.advance(5);
    }
    checked.night
}

fn run(seeds: Range<u64>) {
    crate::night::run(|seed| night(seed, false), seeds).check_rules(&["FINDING kept"]);
}

#[test]
fn nights_of_the_suite() {
    run(0..60);
}

/// The seeds that have once shown a false finding.
#[test]
fn rare_nights() {
    for seed in [56, 104, 152, 166, 312, 324] {
        assert_eq!(night(seed, false).invariants.violations, [""; 0], "seed {seed}");
    }
}

#[test]
#[ignore = "10,000 nights, or APELORA_NIGHTS of them from the seed APELORA_NIGHT: on demand"]
fn nights_of_a_lifetime() {
    run(chosen_seeds(0, 10_000));
}

#[test]
#[ignore = "tells the story of the night that APELORA_NIGHT names"]
fn one() {
    tell(&night(chosen_seeds(0, 1).start, true));
}
