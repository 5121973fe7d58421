//! Tests with real sanlock daemons, one for each simulated host (tests/labs/sanlock.sh).
//!
//! Run them with `scripts/test sanlock`; they need root and loop devices. They set the I/O timeout to 1 s, so
//! a host counts as dead after 68 s.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use apelora_fencing::storage_lease::{LeaseHost, LeaseWatch, RecordedLease};
use apelora_fencing::{BootTime, MemberName};
use apelora_status::storage_lease::{ProofProgress, report_rows};

use super::*;

const LOCKSPACE: &str = "lvm_lab";
/// Time until a host is dead, in seconds: 8 I/O timeouts plus the watchdog timeout.
const DEAD_AFTER: u64 = 68;
/// Timeout of each wait, shorter than the test runner's own timeout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(150);

struct SanlockLab {
    folder: tempfile::TempDir,
}

impl SanlockLab {
    fn start(names: &[&str]) -> Self {
        let lab = Self { folder: tempfile::tempdir().unwrap() };
        lab.run_script("start", names);
        lab
    }

    /// Runs the command `verb` of `sanlock.sh` for the hosts in `names`.
    fn run_script(&self, verb: &str, names: &[&str]) {
        let script = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/labs/sanlock.sh");
        let output = Command::new(script)
            .arg(verb)
            .arg(self.folder.path())
            .args(names)
            .output()
            .expect("the lab's script");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "sanlock.sh {verb} {names:?}: {stderr}");
    }

    /// Returns an observer that reads leases from the sanlock daemon of `host`.
    fn observer(&self, host: &str) -> LeaseObserver {
        LeaseObserver {
            source: LeaseSource::Sanlock(self.folder.path().join(host).join("sanlock.sock")),
            watch: LeaseWatch::default(),
            clock: TestClock(Instant::now()),
            stored: BTreeMap::new(),
        }
    }
}

impl Drop for SanlockLab {
    fn drop(&mut self) {
        let script = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/labs/sanlock.sh");
        let _ = Command::new(script).arg("stop").arg(self.folder.path()).status();
    }
}

/// A clock that starts with the test.
struct TestClock(Instant);

impl Clock for TestClock {
    fn boot(&self) -> BootTime {
        BootTime::new(self.0.elapsed())
    }
}

/// Polls storage leases from one sanlock daemon, as the leader does.
struct LeaseObserver {
    source: LeaseSource,
    watch: LeaseWatch,
    clock: TestClock,
    stored: BTreeMap<MemberName, Vec<RecordedLease>>,
}

/// Configures three hosts, with or without watchdogs.
fn config(watchdog: bool) -> LeaseConfig {
    let member = |(name, id): (&str, u64)| {
        let host = LeaseHost { host_ids: [(LOCKSPACE.to_owned(), id)].into(), watchdog };
        (MemberName::from(name), host)
    };
    LeaseConfig {
        lockspaces: vec![LOCKSPACE.into()],
        members: [("s1", 1), ("s2", 2), ("s3", 3)].map(member).into_iter().collect(),
    }
}

impl LeaseObserver {
    async fn poll(&mut self) -> LeaseReadings {
        let leases = self.source.read(&self.clock, Instant::now() + Duration::from_secs(3)).await;
        self.watch.observe(leases.readings.clone());
        leases
    }

    /// Waits until all hosts are alive, and records their leases as a worker would.
    async fn wait_for_all(&mut self) {
        let config = config(false);
        let start = Instant::now();
        while self.stored.len() < 3 {
            assert!(start.elapsed() < WAIT_TIMEOUT, "not everybody is alive: {:?}", self.watch);
            self.poll().await;
            for name in config.members.keys() {
                let alive = self.watch.live_leases(&config, name);
                if !alive.is_empty() {
                    self.stored.insert(name.clone(), alive);
                }
            }
            pause().await;
        }
    }

    /// Returns the hosts whose storage leases prove them dead. `watchdog` is whether the hosts are configured
    /// with watchdogs.
    fn dead(&self, watchdog: bool) -> Vec<String> {
        let config = config(watchdog);
        let dead = |name: &&MemberName| self.watch.dead_proof(&config, name, &self.stored[*name]).is_some();
        config.members.keys().filter(dead).map(ToString::to_string).collect()
    }

    fn state(leases: &LeaseReadings, host_id: u64) -> Option<(HostState, u64)> {
        let row = leases.readings.first()?.host(host_id)?;
        Some((row.state?, row.generation))
    }
}

async fn pause() {
    tokio::time::sleep(Duration::from_millis(500)).await;
}

#[tokio::test]
#[ignore = "needs root, sanlock and loop devices; run by scripts/test sanlock"]
async fn a_killed_host_proves_with_an_attested_watchdog_and_no_more_once_it_returned() {
    let lab = SanlockLab::start(&["s1", "s2", "s3"]);
    let mut observer = lab.observer("s1");
    observer.wait_for_all().await;
    assert!(observer.dead(true).is_empty());

    lab.run_script("kill", &["s2"]);
    let start = Instant::now();
    let mut states = Vec::new();
    while observer.dead(true).is_empty() {
        assert!(start.elapsed() < WAIT_TIMEOUT, "never proven; states {states:?}");
        let leases = observer.poll().await;
        if let Some((state, _)) = LeaseObserver::state(&leases, 2)
            && states.last() != Some(&state)
        {
            states.push(state);
        }
        assert!(observer.dead(false).is_empty(), "nothing is proven without watchdogs");
        pause().await;
    }
    let took = start.elapsed().as_secs();
    assert_eq!(states, [HostState::Live, HostState::Fail, HostState::Dead]);
    assert_eq!(observer.dead(true), ["s2"]);
    let proof =
        observer.watch.dead_proof(&config(true), &"s2".into(), &observer.stored[&"s2".into()]).unwrap();
    let [evidence] = proof.evidence() else { panic!("{proof:?}") };
    assert!(evidence.unchanged_s > DEAD_AFTER, "{evidence:?}");
    assert_eq!(vec![evidence.lease.clone()], observer.stored[&"s2".into()]);
    println!("proven {took} s after the kill: {evidence:?}");

    let verdict = |watchdog| {
        let rows = report_rows(&observer.watch, &config(watchdog), Some(&observer.stored), &BTreeMap::new());
        let row = rows.into_iter().find(|r| r.host_id == Some(2)).unwrap();
        (row.proves, row.reasons.iter().map(|r| r.code.as_str()).collect::<Vec<_>>())
    };
    assert_eq!(verdict(true), (ProofProgress::Dead, vec![]));
    assert_eq!(verdict(false), (ProofProgress::Nothing, vec!["no_watchdog"]));

    lab.run_script("join", &["s2"]);
    let start = Instant::now();
    let mut returned = 0;
    while returned < 10 {
        assert!(start.elapsed() < WAIT_TIMEOUT, "it never returned");
        let leases = observer.poll().await;
        if LeaseObserver::state(&leases, 2) == Some((HostState::Live, 2)) {
            returned += 1;
            assert!(observer.dead(true).is_empty(), "a host that returned is not dead");
        }
        pause().await;
    }
}

#[tokio::test]
#[ignore = "needs root, sanlock and loop devices; run by scripts/test sanlock"]
async fn a_host_that_lost_its_storage_proves_nothing_as_observer_and_is_not_dead_once_it_is_back() {
    let lab = SanlockLab::start(&["s1", "s2", "s3"]);
    let (mut healthy, mut cut_off) = (lab.observer("s1"), lab.observer("s2"));
    healthy.wait_for_all().await;
    cut_off.wait_for_all().await;

    lab.run_script("cut", &["s2"]);
    let start = Instant::now();
    let mut others_called_dead = 0;
    // The processes of `s2` keep running, yet it is proven dead: the result of attesting a watchdog that does
    // not exist.
    while healthy.dead(true).is_empty() || others_called_dead < 5 {
        assert!(
            start.elapsed() < WAIT_TIMEOUT,
            "dead for s1: {:?}; s2: {:?}",
            healthy.dead(true),
            cut_off.watch
        );
        healthy.poll().await;
        let leases = cut_off.poll().await;
        let dead = |id| LeaseObserver::state(&leases, id).is_some_and(|(state, _)| state == HostState::Dead);
        others_called_dead += usize::from(dead(1) && dead(3));
        assert!(cut_off.dead(true).is_empty(), "an observer without storage proves nothing");
        pause().await;
    }
    assert_eq!(healthy.dead(true), ["s2"]);

    lab.run_script("mend", &["s2"]);
    let start = Instant::now();
    let mut back = 0;
    while back < 10 {
        assert!(start.elapsed() < WAIT_TIMEOUT, "it never came back");
        let leases = healthy.poll().await;
        if LeaseObserver::state(&leases, 2) == Some((HostState::Live, 1)) {
            back += 1;
            assert!(healthy.dead(true).is_empty(), "it was never dead: the generation is the same");
        }
        cut_off.poll().await;
        assert!(cut_off.dead(true).is_empty(), "storage that is back makes no old look fresh");
        pause().await;
    }
}

#[tokio::test]
#[ignore = "needs root, sanlock and loop devices; run by scripts/test sanlock"]
async fn an_observer_that_was_stopped_proves_nothing_when_it_goes_on() {
    let lab = SanlockLab::start(&["s1", "s2", "s3"]);
    let (mut healthy, mut stopped) = (lab.observer("s1"), lab.observer("s3"));
    healthy.wait_for_all().await;
    stopped.wait_for_all().await;

    lab.run_script("pause", &["s3"]);
    let leases = stopped.poll().await;
    assert!(leases.readings.is_empty());
    assert!(matches!(leases.problems[0].error, SanlockError::Deadline { .. }), "{:?}", leases.problems);

    let start = Instant::now();
    while healthy.dead(true).is_empty() {
        assert!(start.elapsed() < WAIT_TIMEOUT, "s3 is never dead for s1");
        healthy.poll().await;
        pause().await;
    }
    assert_eq!(healthy.dead(true), ["s3"]);

    let start = Instant::now();
    let mut others_called_dead = 0;
    // Query the stopped daemon before resuming it, so that it answers before it has reread any lease.
    let resume = async {
        pause().await;
        lab.run_script("resume", &["s3"]);
    };
    let mut first = Some(tokio::join!(stopped.poll(), resume).0);
    while start.elapsed() < Duration::from_secs(12) {
        let leases = match first.take() {
            Some(leases) => leases,
            None => stopped.poll().await,
        };
        let dead = |id| LeaseObserver::state(&leases, id).is_some_and(|(state, _)| state == HostState::Dead);
        others_called_dead += usize::from(dead(1) && dead(2));
        assert!(stopped.dead(true).is_empty(), "an observer that was stopped proves nothing");
        pause().await;
    }
    assert!(others_called_dead > 0, "it called the living dead, as it is known to do");
}
