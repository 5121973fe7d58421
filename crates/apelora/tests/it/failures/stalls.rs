//! Tests long delays: a suspended worker, a cluster that hangs, a slow database, a database server that
//! restarts. The workers must not send a power-off during the delay, and must recover without help.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use apelora_fencing::record::RecordStatus;
use apelora_lab::incus::ApiFault;
use apelora_lab::site::BmcKind;
use apelora_store::Engine;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::course::{Step, StepMissed, reached};
use super::database::Database;
use super::ends::{check, come_back, settle_whatever};
use super::ground::{Fixture, VICTIM};
use super::process::until;
use super::wire::Mode;

/// The minimum grace period: how long the member must be Offline without interruption.
const GRACE: Duration = Duration::from_secs(20);

/// The response delay of the slow database.
const LATE: Duration = Duration::from_secs(10);
/// How long the database stays slow.
const CRAWLS: Duration = Duration::from_secs(60);

/// Asserts that the power-off eventually succeeds and all invariants hold.
async fn ends_well(ground: Fixture, life: u64) -> String {
    let told = settle_whatever(&ground).await;
    let records = ground.records().await;
    assert_eq!(records.last().map(|record| record.status), Some(RecordStatus::Fenced), "{told}");
    assert_eq!(ground.asked(), 1, "{told}");
    come_back(&ground, life).await;
    check(&ground, false).await;
    ground.remove().await;
    told
}

/// Suspends the only worker for the duration `still`, in the middle of the grace period. The grace period
/// must then restart.
pub(super) async fn alone(
    engine: Engine,
    still: Duration,
    loses_its_lease: bool,
) -> Result<String, StepMissed> {
    let ground = Fixture::start(engine, BmcKind::Redfish).await;
    let [only, other] = &ground.workers;
    assert_eq!(other.end().await, Some(0));
    let life = ground.victim().await.row.incarnation.0;
    ground.site.cluster().crash(VICTIM).unwrap();
    reached(&ground, Step::Grace).await?;
    ground.stop_between_writes(only).await;
    sleep(still).await;
    let woken = (only.now(), Instant::now());
    only.signal(Signal::CONT);
    if loses_its_lease {
        only.says_after(woken.0, "This worker no longer leads").await;
        only.says_after(woken.0, "This worker leads (epoch ").await;
    }
    only.says_after(woken.0, "the decision to switch s3 off is stored").await;
    // Seven seconds of the grace period had already passed. Had it not restarted, the power-off would have
    // begun immediately.
    assert!(woken.1.elapsed() > GRACE, "only {:?} after it went on", woken.1.elapsed());
    assert!(ground.records().await[0].offline_for < woken.1.elapsed());
    if !loses_its_lease && only.with("This worker leads (epoch ").len() > 1 {
        // The worker was suspended during a lease renewal, or the machine is overloaded.
        return Err(StepMissed);
    }
    let told = settle_whatever(&ground).await;
    assert_eq!(ground.asked(), 1, "{told}");
    come_back(&ground, life).await;
    assert!(ground.site.cluster().ran_twice().is_empty());
    assert_eq!(only.end().await, Some(0));
    ground.remove().await;
    Ok(told)
}

/// Makes the cluster's API hang during the grace period. The grace period must then restart.
pub(super) async fn cluster_hangs(engine: Engine, fault: &ApiFault) -> Result<String, StepMissed> {
    let ground = Fixture::start(engine, BmcKind::Ipmi).await;
    let life = ground.victim().await.row.incarnation.0;
    ground.site.cluster().crash(VICTIM).unwrap();
    reached(&ground, Step::Grace).await?;
    ground.cluster_answers(Some(fault));
    let leader = &ground.workers[0];
    leader.says("The cluster's answer cannot be used, so nothing is decided").await;
    sleep(Duration::from_secs(40)).await;
    assert!(ground.records().await.is_empty(), "something was decided");
    // The leader must not change.
    assert_eq!(leader.with("This worker no longer leads"), Vec::<String>::new());
    let since = Instant::now();
    ground.cluster_answers(None);
    leader.says("the decision to switch s3 off is stored").await;
    assert!(since.elapsed() > GRACE - Duration::from_secs(1), "only {:?}", since.elapsed());
    Ok(ends_well(ground, life).await)
}

/// Runs a scenario in which the database delays each response by ten seconds, starting at `step`.
pub(super) async fn database_crawls(engine: Engine, step: Step) -> Result<String, StepMissed> {
    let ground = Fixture::start(engine, BmcKind::Redfish).await;
    let life = ground.victim().await.row.incarnation.0;
    ground.site.cluster().crash(VICTIM).unwrap();
    let held = reached(&ground, step).await?;
    assert!(held.is_none());
    // With SQLite, hold the write lock throughout. A worker would make progress in any gap between locks.
    let locked = if engine == Engine::Sqlite { Some(ground.database.hold_writes().await) } else { None };
    ground.wires.iter().for_each(|wire| wire.set(Mode::Late(LATE)));
    let before = ground.asked();
    sleep(CRAWLS).await;
    assert_eq!(ground.asked(), before, "sent while the database crawled");
    if let Some(locked) = locked {
        locked.release().await;
    }
    ground.wires.iter().for_each(|wire| wire.set(Mode::Forward));
    assert!(ground.workers.iter().all(super::process::Process::runs));
    Ok(ends_well(ground, life).await)
}

/// Runs a scenario in which the database server restarts when the power-off reaches `step`.
pub(super) async fn server_restarts(engine: Engine, step: Step) -> Result<String, StepMissed> {
    // The server's folder outlives everything else here, so that it can be stopped.
    let of_server = tempfile::tempdir().unwrap();
    let lab = of_server.path().join("server");
    let _stopped_at_the_end = ServerGuard(engine, lab.clone());
    let url = lab_server(engine, "start", &lab).await;
    let folder = tempfile::tempdir().unwrap();
    let database = Database::on(engine, folder.path(), Some(url)).await;
    let ground = Fixture::over(database, folder, BmcKind::Ipmi).await;
    let life = ground.victim().await.row.incarnation.0;
    ground.site.cluster().crash(VICTIM).unwrap();
    let held = reached(&ground, step).await?;
    lab_server(engine, "stop", &lab).await;
    drop(held);
    sleep(Duration::from_secs(3)).await;
    lab_server(engine, "start", &lab).await;
    let told = settle_whatever(&ground).await;
    assert!(ground.asked() <= 1);
    let proven = ground.is_proven_off().await;
    assert_eq!(proven, ground.asked() == 1);
    assert!(proven || step == Step::Permit);
    come_back(&ground, life).await;
    check(&ground, false).await;
    Ok(told)
}

fn open_to_all(folder: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// Stops the database server when dropped, even if the test panics.
struct ServerGuard(Engine, PathBuf);

impl Drop for ServerGuard {
    fn drop(&mut self) {
        // Ignore errors: the server may never have started.
        drop(lab_command(self.0, "stop", &self.1).status());
    }
}

fn lab_command(engine: Engine, verb: &str, folder: &Path) -> Command {
    let script = match engine {
        Engine::Postgres => "postgres.sh",
        _ => "mariadb.sh",
    };
    let mut command = Command::new(format!("{}/../../tests/labs/{script}", env!("CARGO_MANIFEST_DIR")));
    command.arg(verb).arg(folder).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::inherit());
    command
}

/// Starts or stops a dedicated database server and returns its URL.
async fn lab_server(engine: Engine, verb: &str, folder: &Path) -> String {
    // The server runs as a different user, who needs access to the directory.
    if let Some(parent) = folder.parent() {
        open_to_all(parent);
    }
    let mut command = lab_command(engine, verb, folder);
    let mut running = command.spawn().unwrap();
    let ended = until(&format!("{verb} of the server"), async || running.try_wait().unwrap()).await;
    assert!(ended.success(), "{verb}: {ended}");
    let url = std::fs::read_to_string(folder.join("url")).unwrap_or_default();
    url.trim().to_owned()
}
