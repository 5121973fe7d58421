//! Tests long delays: a suspended worker, a cluster that hangs, a slow database, a database server that
//! restarts. The workers must not send a power-off during the delay, and must recover without help.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use apelora_fencing::stored_rows::RecordStatus;
use apelora_lab::incus::ApiFault;
use apelora_lab::proxy::Mode;
use apelora_lab::site::BmcKind;
use apelora_store::Engine;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::database::Database;
use super::fixture::{Fixture, VICTIM};
use super::outcome::{assert_invariants, heal_victim, wait_for_any_outcome};
use super::process::until;
use super::scenario::{Step, StepMissed, reach_step_as_leader};

/// The minimum grace period: how long the member must be Offline without interruption.
const GRACE: Duration = Duration::from_secs(20);

/// The response delay of the slow database.
const RESPONSE_DELAY: Duration = Duration::from_secs(10);
/// How long the database stays slow.
const SLOW_PERIOD: Duration = Duration::from_secs(60);

/// Asserts that the power-off eventually succeeds and all invariants hold.
async fn expect_fenced(fixture: Fixture, incarnation: u64) -> String {
    let summary = wait_for_any_outcome(&fixture).await;
    let records = fixture.records().await;
    assert_eq!(records.last().map(|record| record.status), Some(RecordStatus::Fenced), "{summary}");
    assert_eq!(fixture.power_off_requests(), 1, "{summary}");
    heal_victim(&fixture, incarnation).await;
    assert_invariants(&fixture, false).await;
    fixture.remove().await;
    summary
}

/// Suspends the only worker during the grace period, and checks that the period starts over.
pub(super) async fn sole_worker_pauses(
    engine: Engine,
    pause: Duration,
    loses_its_lease: bool,
) -> Result<String, StepMissed> {
    let fixture = Fixture::start(engine, BmcKind::Redfish).await;
    let [only, other] = &fixture.workers;
    assert_eq!(other.terminate().await, Some(0));
    let incarnation = fixture.victim().await.row.incarnation.0;
    fixture.site.cluster().crash(VICTIM).unwrap();
    reach_step_as_leader(&fixture, Step::Grace).await?;
    fixture.stop_between_writes(only).await;
    sleep(pause).await;
    let woken = (only.log_len(), Instant::now());
    only.signal(Signal::CONT);
    if loses_its_lease {
        only.wait_for_log_after(woken.0, "This worker no longer leads").await;
        only.wait_for_log_after(woken.0, "This worker leads (epoch ").await;
    }
    only.wait_for_log_after(woken.0, "the decision to power off s3 is stored").await;
    // Seven seconds of the grace period had already passed. Had it not restarted, the power-off would have
    // begun immediately.
    assert!(woken.1.elapsed() > GRACE, "only {:?} after it went on", woken.1.elapsed());
    assert!(fixture.records().await[0].offline_for < woken.1.elapsed());
    if !loses_its_lease && only.lines_with("This worker leads (epoch ").len() > 1 {
        // The worker was suspended during a lease renewal, or the machine is overloaded.
        return Err(StepMissed);
    }
    let summary = wait_for_any_outcome(&fixture).await;
    assert_eq!(fixture.power_off_requests(), 1, "{summary}");
    heal_victim(&fixture, incarnation).await;
    assert!(fixture.site.cluster().ran_twice().is_empty());
    assert_eq!(only.terminate().await, Some(0));
    fixture.remove().await;
    Ok(summary)
}

/// Makes the cluster's API hang during the grace period. The grace period must then restart.
pub(super) async fn cluster_hangs(engine: Engine, fault: &ApiFault) -> Result<String, StepMissed> {
    let fixture = Fixture::start(engine, BmcKind::Ipmi).await;
    let incarnation = fixture.victim().await.row.incarnation.0;
    fixture.site.cluster().crash(VICTIM).unwrap();
    reach_step_as_leader(&fixture, Step::Grace).await?;
    fixture.set_api_fault(Some(fault));
    let leader = &fixture.workers[0];
    leader.wait_for_log("The cluster's answer cannot be used, so nothing is decided").await;
    sleep(Duration::from_secs(40)).await;
    assert!(fixture.records().await.is_empty(), "something was decided");
    // The leader must not change.
    assert_eq!(leader.lines_with("This worker no longer leads"), Vec::<String>::new());
    let since = Instant::now();
    fixture.set_api_fault(None);
    leader.wait_for_log("the decision to power off s3 is stored").await;
    assert!(since.elapsed() > GRACE - Duration::from_secs(1), "only {:?}", since.elapsed());
    Ok(expect_fenced(fixture, incarnation).await)
}

/// Runs a scenario in which the database delays each response by ten seconds, starting at `step`.
pub(super) async fn database_is_slow(engine: Engine, step: Step) -> Result<String, StepMissed> {
    let fixture = Fixture::start(engine, BmcKind::Redfish).await;
    let incarnation = fixture.victim().await.row.incarnation.0;
    fixture.site.cluster().crash(VICTIM).unwrap();
    let step_lock = reach_step_as_leader(&fixture, step).await?;
    assert!(step_lock.is_none());
    // With SQLite, hold the write lock throughout. A worker would make progress in any gap between locks.
    let write_lock = if engine == Engine::Sqlite { Some(fixture.database.lock_writes().await) } else { None };
    fixture.proxies.iter().for_each(|proxy| proxy.set(Mode::Late(RESPONSE_DELAY)));
    let before = fixture.power_off_requests();
    sleep(SLOW_PERIOD).await;
    assert_eq!(fixture.power_off_requests(), before, "sent while the database crawled");
    if let Some(write_lock) = write_lock {
        write_lock.release().await;
    }
    fixture.proxies.iter().for_each(|proxy| proxy.set(Mode::Forward));
    assert!(fixture.workers.iter().all(super::process::Process::is_running));
    Ok(expect_fenced(fixture, incarnation).await)
}

/// Runs a scenario in which the database server restarts when the power-off reaches `step`.
pub(super) async fn server_restarts(engine: Engine, step: Step) -> Result<String, StepMissed> {
    // The server's folder outlives everything else here, so that it can be stopped.
    let server_dir = tempfile::tempdir().unwrap();
    let lab = server_dir.path().join("server");
    let _stopped_at_the_end = ServerGuard(engine, lab.clone());
    let url = lab_server(engine, "start", &lab).await;
    let folder = tempfile::tempdir().unwrap();
    let database = Database::on_server(engine, folder.path(), Some(url)).await;
    let fixture = Fixture::with_database(database, folder, BmcKind::Ipmi).await;
    let incarnation = fixture.victim().await.row.incarnation.0;
    fixture.site.cluster().crash(VICTIM).unwrap();
    let step_lock = reach_step_as_leader(&fixture, step).await?;
    lab_server(engine, "stop", &lab).await;
    drop(step_lock);
    fixture.repair_bmc();
    sleep(Duration::from_secs(3)).await;
    lab_server(engine, "start", &lab).await;
    let summary = wait_for_any_outcome(&fixture).await;
    assert!(fixture.power_off_requests() <= 1);
    let proven = fixture.is_proven_off().await;
    assert_eq!(proven, fixture.power_off_requests() == 1);
    assert!(proven || step == Step::Permit);
    heal_victim(&fixture, incarnation).await;
    assert_invariants(&fixture, false).await;
    Ok(summary)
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

fn lab_command(engine: Engine, action: &str, folder: &Path) -> Command {
    let script = match engine {
        Engine::Postgres => "postgres.sh",
        _ => "mariadb.sh",
    };
    let mut command = Command::new(format!("{}/../../tests/labs/{script}", env!("CARGO_MANIFEST_DIR")));
    command.arg(action).arg(folder).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::inherit());
    command
}

/// Starts or stops a dedicated database server and returns its URL.
async fn lab_server(engine: Engine, action: &str, folder: &Path) -> String {
    // The server runs as a different user, who needs access to the directory.
    if let Some(parent) = folder.parent() {
        open_to_all(parent);
    }
    let mut command = lab_command(engine, action, folder);
    let mut running = command.spawn().unwrap();
    let ended = until(&format!("{action} of the server"), async || running.try_wait().unwrap()).await;
    assert!(ended.success(), "{action}: {ended}");
    let url = std::fs::read_to_string(folder.join("url")).unwrap_or_default();
    url.trim().to_owned()
}
