//! Queries this host's MariaDB, and makes the report to the other hosts.

use std::fs::{self, File};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use apelora_galera::{Node, Order, Report, Status};
use apelora_store::administer;

use super::data_directory::DataDirectory;
use super::{Galera, SOCKET, remove};
use crate::command_error::CommandError;
use crate::local::files::at;
use crate::local::mariadb;
use crate::local::programs::{self, MARIADB};

/// The file that `apelora-galera` locks while it changes this host's membership, below `/`.
pub(super) const CHANGE_LOCK: &str = "run/apelora-galera.lock";
/// The file with the order of `apelora-galera recover --force`. It counts only while that command locks it.
pub(super) const ORDER: &str = "order.json";
const STATUS_QUERY: &str = "SHOW GLOBAL STATUS LIKE 'wsrep%'; SHOW GLOBAL STATUS LIKE 'Innodb_lsn_current'; \
                            SHOW GLOBAL VARIABLES LIKE 'wsrep_cluster_address'";
/// Galera's position advances before InnoDB flushes the commit, and a crash rolls back a transaction that is only prepared.
const FLUSH_LOG: &str = "FLUSH LOCAL ENGINE LOGS";
/// The time limit of a query for the status. It is shorter than that of a peer's request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
/// The programs that must not lose their MariaDB, by the names that the kernel shows.
const TRANSFER_PROGRAMS: [&str; 2] = ["mariadb-backup", "mariabackup"];
const UPGRADE_PROGRAMS: [&str; 2] = ["mariadb-upgrade", "mysql_upgrade"];

/// Runs statements as root, without a time limit. Returns the first column of their rows.
pub(super) fn sql(statements: &str) -> Result<Vec<String>, CommandError> {
    let rows = administer(Path::new(SOCKET), statements, Duration::MAX).map_err(at(Path::new(SOCKET)))?;
    Ok(rows.into_iter().filter_map(|row| row.into_iter().next()).collect())
}

/// Runs `statements`, which must be empty or end with a semicolon, and then reads the status.
pub(super) fn status_after(socket: &Path, statements: &str) -> Result<Status, CommandError> {
    let rows =
        administer(socket, &format!("{statements}{STATUS_QUERY}"), STATUS_TIMEOUT).map_err(at(socket))?;
    Ok(Status(rows.into_iter().filter_map(|row| <[String; 2]>::try_from(row).ok()).map(Into::into).collect()))
}

/// The status of MariaDB, if it answers.
pub(super) fn status() -> Option<Status> {
    status_after(Path::new(SOCKET), "").ok()
}

/// The state of MariaDB, if it answers.
pub(crate) fn query_node() -> Option<Node> {
    status().as_ref().map(Node::of_status)
}

/// Polls until `is_done`, and returns whether that was within `limit`.
pub(super) fn wait_until(limit: Duration, is_done: impl Fn() -> bool) -> bool {
    let began = Instant::now();
    while !is_done() {
        if began.elapsed() > limit {
            return false;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    true
}

/// The state of a MariaDB that does not answer.
fn unit_state() -> Node {
    // A booting host's unit is inactive while its start job waits for other units.
    let has_job = || !programs::property(MARIADB, "Job").is_empty();
    match Node::of_unit(&programs::property(MARIADB, "ActiveState")) {
        Node::Stopped if has_job() => Node::Down,
        node => node,
    }
}

/// Kills the server process, so that systemd starts the unit again. The start gate is not affected.
pub(crate) fn kill() {
    // Fails if there is no such process.
    drop(programs::systemctl(&["kill", "--kill-who=main", "--signal=KILL", MARIADB]));
}

/// What the installed `mariadbd` says about itself.
#[derive(Clone)]
struct Installed {
    directory: DataDirectory,
    series: Option<mariadb::Series>,
}

impl Installed {
    /// Caches the answer for a minute, and while MariaDB serves. Each change and each second of an outage needs a report.
    fn read(is_serving: bool) -> Result<Self, CommandError> {
        static CACHE: Mutex<Option<(Instant, Installed)>> = Mutex::new(None);
        let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = match cache
            .take()
            .filter(|(read_at, _)| is_serving || read_at.elapsed() < Duration::from_secs(60))
        {
            Some(cached) => cached,
            None => {
                (Instant::now(), Self { directory: DataDirectory::find()?, series: mariadb::installed() })
            }
        };
        Ok(cache.insert(cached).1.clone())
    }
}

impl Galera {
    /// Reads this host's state. `is_in_setup` says that `apelora setup` is running, which includes a restore.
    pub(crate) fn report(&self, is_in_setup: bool) -> Result<Report, CommandError> {
        let record = self.record()?;
        let mut node = query_node().unwrap_or_else(unit_state);
        let Installed { directory, series } = Installed::read(matches!(node, Node::Serving(_)))?;
        // The position confirms changes, so the data must be on disk. The watchdog flushes the files when it ends the join.
        if matches!(node, Node::Serving(_)) {
            if administer(Path::new(SOCKET), FLUSH_LOG, STATUS_TIMEOUT).is_err() {
                node = Node::Busy("MariaDB cannot flush its log".to_owned());
            } else if record.is_joining {
                directory.flush()?;
            }
        }
        if node == Node::Down
            && let Some(reason) = self.busy_reason(is_in_setup)
        {
            node = Node::Busy(reason.to_owned());
        }
        let (hosts, view, order) = (self.hosts.clone(), directory.view()?, self.order());
        Ok(Report { hosts, node, view, series, allows_missing_host: true, order, record })
    }

    /// Deletes the order once the database works. A suspended command must not force a second recovery.
    pub(crate) fn end_order(&self) -> Result<(), CommandError> {
        remove(&self.path(ORDER))
    }

    fn order(&self) -> Option<Order> {
        let file = File::open(self.path(ORDER)).ok().filter(is_locked)?;
        serde_json::from_reader(file).ok()
    }

    fn busy_reason(&self, is_in_setup: bool) -> Option<&'static str> {
        if is_in_setup {
            Some("`apelora setup` is running")
        } else if File::open(self.installation.root().join(CHANGE_LOCK)).is_ok_and(|file| is_locked(&file)) {
            Some("`apelora-galera` is changing the database's hosts")
        } else if is_running(&TRANSFER_PROGRAMS) {
            Some("a state transfer is running")
        } else if is_running(&UPGRADE_PROGRAMS) {
            Some("MariaDB is being upgraded")
        } else {
            None
        }
    }
}

fn is_locked(file: &File) -> bool {
    file.try_lock_shared().is_err()
}

/// Whether one of these programs runs on the host itself. A process in a container has more than one id in `NSpid`.
fn is_running(names: &[&str]) -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.filter_map(|process| fs::read_to_string(process.path().join("status")).ok()).any(|status| {
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();
        names.contains(&field("Name:")) && field("NSpid:").split_whitespace().count() <= 1
    })
}
