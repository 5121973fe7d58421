//! Tests with random faults of members, networks, APIs, the database and workers.
//!
//! No instance may run twice. After all faults are repaired, each instance must be running, unless the worker
//! reported that it gave up on the instance.

use std::time::Duration;

use apelora_lab::incus::{ApiFault, InstancePlan, VolumeLocking};

use super::harness::RecoveryHarness;
use crate::leadership::tests::harness::{MEMBERS, wait_secs};
use crate::notice::Notice;

/// Number of random sequences in each test run.
const SEQUENCES: u64 = 3;

/// A random number generator with a seed (splitmix64).
struct SeededRng(u64);

impl SeededRng {
    fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % n
    }
}

async fn run_sequence(seed: u64) {
    let mut rng = SeededRng(seed);
    let plans: Vec<_> = (0..15)
        .map(|n| InstancePlan::new(["default", "team"][n % 2], &format!("i{n}"), MEMBERS[n % 5]).memory(64))
        .collect();
    let lease = if rng.below(2) == 0 {
        VolumeLocking::Shared
    } else {
        VolumeLocking::Exclusive(Duration::from_secs(rng.below(60)))
    };
    let lab = RecoveryHarness::with_plan(&plans, |plan| {
        plan.volume_locking = lease;
        plan.boot_time = Duration::from_secs(1 + rng.below(20));
    })
    .await;
    let mut workers = vec![lab.start_settled_worker().await];
    let mut history = Vec::new();
    for _ in 0..14 {
        let member = MEMBERS[usize::try_from(rng.below(5)).unwrap()];
        let action = rng.below(13);
        history.push((action, member));
        match action {
            0 | 1 => lab.cluster.crash(member).unwrap(),
            2 => lab.cluster.cut(member).unwrap(),
            3 => lab.cluster.cut_off(member).unwrap(),
            4 => lab.cluster.kill_daemon(member).unwrap(),
            5 => lab.cluster.hang(member).unwrap(),
            6..=8 => lab.heal(member),
            9 => {
                let faults =
                    [ApiFault::Silent, ApiFault::Slow(Duration::from_secs(4)), ApiFault::Garbage(200)];
                let fault = faults[usize::try_from(rng.below(3)).unwrap()].clone();
                lab.cluster.set_api_fault(member, Some(fault)).unwrap();
            }
            10 => lab.cluster.set_healing_threshold(Some(60).filter(|_| rng.below(2) == 0)),
            11 => {
                let next = lab.start_worker();
                workers.pop().unwrap().kill().await;
                workers.push(next);
            }
            _ => lab.harness.database.faults.lock().unwrap().is_down ^= true,
        }
        let millis = [300, 3_000, 30_000, 60_000][usize::try_from(rng.below(4)).unwrap()];
        tokio::time::sleep(Duration::from_millis(1 + rng.below(millis))).await;
        assert_eq!(lab.cluster.ran_twice(), [], "seed {seed}: {history:?}");
    }
    lab.harness.database.faults.lock().unwrap().is_down = false;
    lab.cluster.set_healing_threshold(None);
    for member in MEMBERS {
        lab.heal(member);
    }
    wait_secs(900).await;
    assert_eq!(lab.cluster.ran_twice(), [], "seed {seed}: {history:?}");
    let rows = lab.rows();
    assert!(rows.iter().all(|row| row.step.is_final()), "seed {seed}: {history:?}: {rows:?}");
    for plan in &plans {
        let runs = lab.running_on(&plan.project, &plan.name);
        let gave_up = rows.iter().any(|row| row.instance == plan.name && row.step.is_failure());
        assert!(
            runs.len() == 1 || (runs.is_empty() && gave_up),
            "seed {seed}: {} runs on {runs:?}: {history:?}: {rows:?}",
            plan.name
        );
    }
    for worker in &mut workers {
        let twice = worker.notices().iter().any(|n| matches!(n, Notice::MayRunTwice { .. }));
        assert!(!twice, "seed {seed}: a false alarm");
    }
}

#[tokio::test(start_paused = true)]
async fn random_nights() {
    for seed in 1..=SEQUENCES {
        run_sequence(seed).await;
    }
}
