//! Runs one failure scenario: a server fails, and a second fault is injected at a chosen step of its
//! power-off.

use std::time::Duration;

use apelora_fencing::record::RecordStatus;
use apelora_lab::incus::ApiFault;
use apelora_lab::site::BmcKind;
use apelora_store::Engine;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::database::DatabaseLock;
use super::ends::{check, come_back, settle};
use super::ground::{Fixture, VICTIM};
use super::wire::Mode;

/// A step of a power-off at which a fault can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// The member is Offline, and the grace period is running.
    Grace,
    /// The intent to power off is committed, and the BMC session is being opened.
    Intent,
    /// The BMC session is open, and the cluster is being checked again.
    Open,
    /// The worker has committed the permit to power off, and is reading the BMC's identity and power state.
    Permit,
    /// The BMC has answered the power-off request but still reports On.
    Sent,
    /// The BMC has reported Off once.
    Off,
    /// The BMC has reported Off twice, but the result is not committed yet.
    Final,
    /// The result is committed, and instances are being restarted.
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
const AWAY: Duration = Duration::from_secs(12);
/// How long the test holds SQLite's write lock, chosen so that the leader lease expires.
///
/// The lock stands in for a network fault, because SQLite has no connection to cut.
const HELD: Duration = Duration::from_secs(40);
/// Maximum number of attempts to inject a fault at the targeted step.
const TRIES: u32 = 3;

/// Runs a scenario, retrying if the fault missed its step.
pub(crate) async fn run(engine: Engine, fault: Fault, step: Step, number: u32) {
    // Alternate between Redfish and IPMI, so that every step is tested with both.
    let turn = number + fault as u32 + step as u32 + engine as u32;
    let bmc = if turn.is_multiple_of(2) { BmcKind::Redfish } else { BmcKind::Ipmi };
    let name = format!("{engine} {fault:?} at {step:?} over {bmc:?}");
    retry_until_hit(&name, async || once(engine, fault, step, bmc).await).await;
}

/// Repeats a scenario until its fault is injected at the targeted step.
pub(super) async fn retry_until_hit(name: &str, course: impl AsyncFn() -> Result<String, StepMissed>) {
    for _ in 0..TRIES {
        let began = Instant::now();
        if let Ok(told) = course().await {
            println!("{name}, {} s: {told}", began.elapsed().as_secs());
            return;
        }
        println!("{name}: the step was missed");
    }
    panic!("{name}: the step was missed {TRIES} times");
}

/// Like [`reach`], but fails if the worker loses leadership first, as can happen on an overloaded machine.
pub(super) async fn reached(ground: &Fixture, step: Step) -> Result<Option<DatabaseLock>, StepMissed> {
    tokio::select! {
        held = reach(ground, step) => Ok(held),
        _ = ground.workers[0].says("This worker no longer leads") => Err(StepMissed),
    }
}

async fn once(engine: Engine, fault: Fault, step: Step, bmc: BmcKind) -> Result<String, StepMissed> {
    let ground = Fixture::start(engine, bmc).await;
    let [first, second] = &ground.workers;
    let life = ground.victim().await.row.incarnation;
    ground.site.cluster().crash(VICTIM).unwrap();
    let held = reached(&ground, step).await?;
    match fault {
        Fault::Kill => {
            first.signal(Signal::KILL);
            let hit = hit(&ground, step).await;
            let_go(&ground, held).await;
            hit?;
        }
        Fault::Stop => {
            if held.is_none() {
                ground.stop_between_writes(first).await;
            } else {
                first.signal(Signal::STOP);
            }
            let hit = hit(&ground, step).await;
            let_go(&ground, held).await;
            hit?;
            second.says("This worker leads").await;
            let woken = first.now();
            first.signal(Signal::CONT);
            first.says_after(woken, "This worker no longer leads").await;
        }
        Fault::Cut => {
            let (held, locked) = lock_out(&ground, held).await;
            ground.wires.iter().for_each(|wire| wire.set(Mode::Cut));
            let hit = hit(&ground, step).await;
            let_go(&ground, held).await;
            hit?;
            sleep(AWAY).await;
            ground.wires.iter().for_each(|wire| wire.set(Mode::Forward));
            let_go(&ground, locked).await;
        }
        Fault::HoldResponses | Fault::HoldRequests => {
            let mode = if fault == Fault::HoldResponses { Mode::HoldResponses } else { Mode::HoldRequests };
            let (held, locked) = lock_out(&ground, held).await;
            ground.wires.iter().take(1).for_each(|wire| wire.set(mode));
            let hit = hit(&ground, step).await;
            let_go(&ground, held).await;
            hit?;
            if engine == Engine::Sqlite {
                sleep(HELD).await;
            } else {
                second.says("This worker leads").await;
            }
            first.says("This worker no longer leads").await;
            ground.wires.iter().for_each(|wire| wire.set(Mode::Forward));
            let_go(&ground, locked).await;
        }
    }
    let told = settle(&ground, fault, step).await;
    come_back(&ground, life.0).await;
    check(&ground, fault == Fault::Kill).await;
    ground.remove().await;
    Ok(told)
}

/// Waits until the power-off reaches `step`. If a database lock is needed to pause the worker at that step,
/// returns the lock.
async fn reach(ground: &Fixture, step: Step) -> Option<DatabaseLock> {
    let leader = &ground.workers[0];
    leader.says("s3: silent for").await;
    match step {
        Step::Grace => {
            sleep(Duration::from_secs(7)).await;
            return None;
        }
        Step::Intent => drop(leader.says("the decision to switch s3 off is stored").await),
        Step::Open => {
            leader.says("the decision to switch s3 off is stored").await;
            ground.cluster_answers(Some(&ApiFault::Slow(Duration::from_millis(1_500))));
            let bmc = ground.site.bmc(VICTIM).unwrap();
            let (mut before, mut since) = (0, Instant::now());
            // The session is open once the BMC stops receiving requests.
            while before == 0 || since.elapsed() < Duration::from_millis(900) {
                if bmc.requests() != before {
                    (before, since) = (bmc.requests(), Instant::now());
                }
                sleep(Duration::from_millis(10)).await;
            }
        }
        Step::Permit => drop(leader.says("The power-off of s3 is permitted").await),
        Step::Sent => drop(leader.says("s3's BMC accepted the power-off").await),
        Step::Off => drop(leader.says("s3's BMC reads Off").await),
        Step::Final => {
            leader.says("s3's BMC reads Off").await;
            let held = ground.database.hold_record().await;
            sleep(Duration::from_millis(3_500)).await;
            return Some(held);
        }
        Step::Recovery => drop(leader.says("s3 is proven off by its power").await),
    }
    None
}

/// Checks the database and the BMC to verify that the power-off is at `step`.
async fn hit(ground: &Fixture, step: Step) -> Result<(), StepMissed> {
    // Let requests in flight reach the BMC.
    sleep(Duration::from_millis(300)).await;
    let records = ground.records().await;
    let status = records.last().map(|record| record.status);
    let is_hit = match step {
        Step::Grace => status.is_none(),
        Step::Intent | Step::Open => status == Some(RecordStatus::Intent),
        Step::Permit => status == Some(RecordStatus::Sent) && ground.asked() == 0,
        Step::Sent => {
            status == Some(RecordStatus::Sent)
                && ground.asked() == 1
                && ground.site.cluster().has_power(VICTIM).unwrap()
        }
        Step::Off | Step::Final => {
            status == Some(RecordStatus::Sent) && !ground.site.cluster().has_power(VICTIM).unwrap()
        }
        Step::Recovery => status == Some(RecordStatus::Fenced),
    };
    if is_hit { Ok(()) } else { Err(StepMissed) }
}

/// Keeps the workers from writing to SQLite by holding its write lock. Reuses the lock `held` if there is
/// one.
///
/// The lock stands in for a cut connection. With other engines, this function takes no lock.
async fn lock_out(
    ground: &Fixture,
    held: Option<DatabaseLock>,
) -> (Option<DatabaseLock>, Option<DatabaseLock>) {
    if ground.database.engine != Engine::Sqlite {
        return (held, None);
    }
    match held {
        Some(held) => (None, Some(held)),
        None => (None, Some(ground.database.hold_writes().await)),
    }
}

async fn let_go(ground: &Fixture, held: Option<DatabaseLock>) {
    if let Some(held) = held {
        held.release().await;
    }
    ground.cluster_answers(None);
}
