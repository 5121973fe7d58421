//! Runs one failure scenario: a server fails, and a second fault is injected at a chosen step of its
//! power-off.

use std::time::Duration;

use apelora_fencing::stored_rows::RecordStatus;
use apelora_lab::incus::ApiFault;
use apelora_lab::proxy::Mode;
use apelora_lab::site::{BmcFault, BmcKind};
use apelora_store::Engine;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::database::DatabaseLock;
use super::fixture::{Fixture, VICTIM};
use super::outcome::{assert_invariants, expect_outcome, heal_victim};

/// A step of a power-off at which a fault can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// The member is Offline, and the grace period is running.
    Grace,
    /// The intent to power off is committed, and the BMC session is being opened.
    Intent,
    /// The BMC has been read, and the cluster is being checked again.
    Open,
    /// The worker has committed the permit to power off, and its request has not reached the BMC.
    Permit,
    /// The BMC has answered the power-off request but still reports On.
    Sent,
    /// The BMC has reported Off once.
    Off,
    /// The BMC has reported Off twice, but the result is not committed yet.
    Final,
    /// The proof is committed, and instances are being restarted.
    Recovery,
}

/// The fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The leader is killed.
    Kill,
    /// The leader is suspended until another worker takes over, and then resumed.
    Stop,
    /// The database is temporarily unreachable for both workers.
    Cut,
    /// The database receives the leading worker's requests, but the test withholds the responses until
    /// another worker leads.
    HoldResponses,
    /// The leader's requests reach the database only after another worker has taken over.
    HoldRequests,
}

/// The targeted step ended before the fault could be injected.
pub(crate) struct StepMissed;

/// How long the database is unreachable.
const OUTAGE: Duration = Duration::from_secs(12);
/// How long the test holds SQLite's write lock, chosen so that the leader lease expires.
///
/// The lock stands in for a network fault, because SQLite has no connection to cut.
const SQLITE_LOCK_TIME: Duration = Duration::from_secs(40);
/// Maximum number of attempts to inject a fault at the targeted step.
const TRIES: u32 = 3;

/// Runs a scenario. Retries if the fault could not be injected during `step`.
pub(crate) async fn run(engine: Engine, fault: Fault, step: Step, number: u32) {
    // Alternate between Redfish and IPMI, so that every step is tested with both.
    let turn = number + fault as u32 + step as u32 + engine as u32;
    let bmc = if turn.is_multiple_of(2) { BmcKind::Redfish } else { BmcKind::Ipmi };
    let name = format!("{engine} {fault:?} at {step:?} over {bmc:?}");
    retry_until_hit(&name, async || run_once(engine, fault, step, bmc).await).await;
}

/// Runs a scenario, and retries it if its fault injection missed the intended step.
pub(super) async fn retry_until_hit(name: &str, scenario: impl AsyncFn() -> Result<String, StepMissed>) {
    for _ in 0..TRIES {
        let began = Instant::now();
        if let Ok(summary) = scenario().await {
            println!("{name}, {} s: {summary}", began.elapsed().as_secs());
            return;
        }
        println!("{name}: the step was missed");
    }
    panic!("{name}: the step was missed {TRIES} times");
}

/// Like [`reach_step`], but fails if the worker loses leadership first, as can happen on an overloaded
/// machine.
pub(super) async fn reach_step_as_leader(
    fixture: &Fixture,
    step: Step,
) -> Result<Option<DatabaseLock>, StepMissed> {
    tokio::select! {
        reached = reach_step(fixture, step) => reached,
        _ = fixture.workers[0].wait_for_log("This worker no longer leads") => Err(StepMissed),
    }
}

async fn run_once(engine: Engine, fault: Fault, step: Step, bmc: BmcKind) -> Result<String, StepMissed> {
    let fixture = Fixture::start(engine, bmc).await;
    let [first, second] = &fixture.workers;
    let incarnation = fixture.victim().await.row.incarnation;
    fixture.site.cluster().crash(VICTIM).unwrap();
    let step_lock = reach_step_as_leader(&fixture, step).await?;
    match fault {
        Fault::Kill => {
            first.signal(Signal::KILL);
            let hit = verify_step(&fixture, step).await;
            unblock(&fixture, step_lock).await;
            hit?;
        }
        Fault::Stop => {
            if step_lock.is_none() {
                fixture.stop_between_writes(first).await;
            } else {
                first.signal(Signal::STOP);
            }
            let hit = verify_step(&fixture, step).await;
            unblock(&fixture, step_lock).await;
            hit?;
            second.wait_for_log("This worker leads").await;
            let woken = first.log_len();
            first.signal(Signal::CONT);
            first.wait_for_log_after(woken, "This worker no longer leads").await;
        }
        Fault::Cut => {
            let (step_lock, write_lock) = block_sqlite_writes(&fixture, step_lock).await;
            fixture.proxies.iter().for_each(|proxy| proxy.set(Mode::Cut));
            let hit = verify_step(&fixture, step).await;
            unblock(&fixture, step_lock).await;
            hit?;
            sleep(OUTAGE).await;
            fixture.proxies.iter().for_each(|proxy| proxy.set(Mode::Forward));
            unblock(&fixture, write_lock).await;
        }
        Fault::HoldResponses | Fault::HoldRequests => {
            let mode = if fault == Fault::HoldResponses { Mode::HoldResponses } else { Mode::HoldRequests };
            let (step_lock, write_lock) = block_sqlite_writes(&fixture, step_lock).await;
            fixture.proxies.iter().take(1).for_each(|proxy| proxy.set(mode));
            let hit = verify_step(&fixture, step).await;
            unblock(&fixture, step_lock).await;
            hit?;
            if engine == Engine::Sqlite {
                sleep(SQLITE_LOCK_TIME).await;
            } else {
                second.wait_for_log("This worker leads").await;
            }
            first.wait_for_log("This worker no longer leads").await;
            fixture.proxies.iter().for_each(|proxy| proxy.set(Mode::Forward));
            unblock(&fixture, write_lock).await;
        }
    }
    let summary = expect_outcome(&fixture, fault, step).await;
    heal_victim(&fixture, incarnation.0).await;
    assert_invariants(&fixture, fault == Fault::Kill).await;
    fixture.remove().await;
    Ok(summary)
}

/// Waits until the power-off reaches `step`. If a database lock is needed to pause the worker at that step,
/// returns the lock.
async fn reach_step(fixture: &Fixture, step: Step) -> Result<Option<DatabaseLock>, StepMissed> {
    let leader = &fixture.workers[0];
    leader.wait_for_log("s3: offline for").await;
    match step {
        Step::Grace => {
            sleep(Duration::from_secs(7)).await;
            return Ok(None);
        }
        Step::Intent => drop(leader.wait_for_log("the decision to power off s3 is stored").await),
        Step::Open | Step::Permit => {
            leader.wait_for_log("the decision to power off s3 is stored").await;
            fixture.set_api_fault(Some(&ApiFault::Slow(Duration::from_millis(1_500))));
            let bmc = fixture.site.bmc(VICTIM).unwrap();
            let (mut before, mut since) = (0, Instant::now());
            // The session is open once the BMC stops receiving requests.
            while before == 0 || since.elapsed() < Duration::from_millis(900) {
                if bmc.requests() != before {
                    (before, since) = (bmc.requests(), Instant::now());
                }
                sleep(Duration::from_millis(10)).await;
            }
            if step == Step::Permit {
                // The request follows the permit at once, so the network to the BMC has to lose it.
                bmc.set_fault(Some(&BmcFault::Unreachable));
                fixture.set_api_fault(None);
                tokio::select! {
                    biased;
                    _ = leader.wait_for_log("The power-off of s3 is permitted") => {}
                    // Under load, the requests can pause before the session is open.
                    _ = leader.wait_for_log("ended: refused. The BMC could not be reached") => return Err(StepMissed),
                }
            }
        }
        Step::Sent => drop(leader.wait_for_log("s3's BMC accepted the power-off").await),
        Step::Off => drop(leader.wait_for_log("s3's BMC reads Off").await),
        Step::Final => {
            leader.wait_for_log("s3's BMC reads Off").await;
            let step_lock = fixture.database.lock_open_record().await;
            sleep(Duration::from_millis(3_500)).await;
            return Ok(Some(step_lock));
        }
        Step::Recovery => drop(leader.wait_for_log("s3 is fenced by its BMC").await),
    }
    Ok(None)
}

/// Checks the database and the BMC to verify that the power-off is at `step`.
async fn verify_step(fixture: &Fixture, step: Step) -> Result<(), StepMissed> {
    // Let requests in flight reach the BMC.
    sleep(Duration::from_millis(300)).await;
    let records = fixture.records().await;
    let status = records.last().map(|record| record.status);
    let is_hit = match step {
        Step::Grace => status.is_none(),
        Step::Intent | Step::Open => status == Some(RecordStatus::Intent),
        Step::Permit => status == Some(RecordStatus::Sent) && fixture.power_off_requests() == 0,
        Step::Sent => {
            status == Some(RecordStatus::Sent)
                && fixture.power_off_requests() == 1
                && fixture.site.cluster().has_power(VICTIM).unwrap()
        }
        Step::Off | Step::Final => {
            status == Some(RecordStatus::Sent) && !fixture.site.cluster().has_power(VICTIM).unwrap()
        }
        Step::Recovery => status == Some(RecordStatus::Fenced),
    };
    if is_hit { Ok(()) } else { Err(StepMissed) }
}

/// Simulates a lost connection to SQLite by holding its write lock.
///
/// Returns `(None, Some(write_lock))`, reusing `step_lock` as the write lock if there is one. With other
/// database engines, does nothing and returns `(step_lock, None)`.
async fn block_sqlite_writes(
    fixture: &Fixture,
    step_lock: Option<DatabaseLock>,
) -> (Option<DatabaseLock>, Option<DatabaseLock>) {
    if fixture.database.engine != Engine::Sqlite {
        return (step_lock, None);
    }
    match step_lock {
        Some(step_lock) => (None, Some(step_lock)),
        None => (None, Some(fixture.database.lock_writes().await)),
    }
}

async fn unblock(fixture: &Fixture, step_lock: Option<DatabaseLock>) {
    if let Some(step_lock) = step_lock {
        step_lock.release().await;
    }
    fixture.set_api_fault(None);
    fixture.repair_bmc();
}
