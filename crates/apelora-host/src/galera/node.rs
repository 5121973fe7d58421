//! Observes this host's MariaDB, for the report to the other hosts.

use std::fs::{self, File};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use apelora_galera::{Node, Order, Report};

use super::data_directory::DataDirectory;
use super::{Galera, SOCKET};
use crate::command_error::CommandError;
use crate::config::truth;
use crate::local::files::{at, optional};
use crate::local::mariadb;
use crate::local::programs::{self, MARIADB, command};
use crate::local::settings::Settings;

/// The file that `apelora-galera` locks while it changes this host's membership, below `/`.
const CHANGE_LOCK: &str = "run/apelora-galera.lock";
/// The file with the order of `apelora-galera recover --force`. It counts only while that command locks it.
pub(super) const ORDER: &str = "order.json";
const STATUS_QUERY: &str =
    "SHOW GLOBAL STATUS LIKE 'wsrep%'; SHOW GLOBAL VARIABLES LIKE 'wsrep_cluster_address'";
/// The programs that must not lose their MariaDB, by the names that the kernel shows.
const TRANSFER_PROGRAMS: [&str; 2] = ["mariadb-backup", "mariabackup"];
const UPGRADE_PROGRAMS: [&str; 2] = ["mariadb-upgrade", "mysql_upgrade"];

/// Returns Galera's status as rows of name and value. The time limit is shorter than that of a peer's request.
pub(super) fn query_status(socket: &Path) -> Result<String, CommandError> {
    let mut client = command(&["timeout", "4", "mariadb", "--no-defaults", "--batch", "--skip-column-names"]);
    programs::output(client.arg("--socket").arg(socket).args(["--execute", STATUS_QUERY]), "")
}

/// The state of MariaDB, if it answers.
pub(crate) fn query_node() -> Option<Node> {
    query_status(Path::new(SOCKET)).ok().map(|rows| Node::of_status(&rows))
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
    /// Caches the answer for a minute. During an outage, every host requests a report each second.
    fn read() -> Result<Self, CommandError> {
        static CACHE: Mutex<Option<(Instant, Installed)>> = Mutex::new(None);
        let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = match cache.take().filter(|(read_at, _)| read_at.elapsed() < Duration::from_secs(60)) {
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
        let node = query_node().unwrap_or_else(unit_state);
        let Installed { directory, series } = Installed::read()?;
        let mut report = Report {
            hosts: self.hosts.clone(),
            node,
            view: directory.view()?,
            series,
            allows_missing_host: false,
            order: self.order(),
            record,
        };
        if report.node != Node::Down {
            return Ok(report);
        }
        if let Some(reason) = self.busy_reason(is_in_setup) {
            report.node = Node::Busy(reason.to_owned());
        }
        report.allows_missing_host = Settings::read(&self.installation).is_ok_and(|settings| {
            settings
                .get("database_recover_without_host")
                .is_none_or(|value| truth(value.trim()) == Some(true))
        });
        Ok(report)
    }

    /// Deletes the order once the database works. A suspended command must not force a second recovery.
    pub(crate) fn end_order(&self) -> Result<(), CommandError> {
        let path = self.path(ORDER);
        optional(fs::remove_file(&path)).map(drop).map_err(at(&path))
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
