//! Runs MariaDB on this host's data, on a socket that no Apelora service uses and without the other nodes.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::Duration;

use apelora_galera::Status;
use rustix::process::{Pid, Signal, kill_process};

use super::data_directory::DataDirectory;
use super::{node, read_or_empty};
use crate::command_error::CommandError;
use crate::local::programs::command;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A running server. Dropping it kills the process.
pub(super) struct PrivateServer {
    child: Child,
    pub(super) socket: PathBuf,
    log: PathBuf,
}

fn file(data: &DataDirectory, extension: &str) -> PathBuf {
    data.socket.with_file_name("apelora-galera").with_extension(extension)
}

impl PrivateServer {
    /// Starts MariaDB without replication, which leaves the position unchanged.
    pub(super) fn without_replication(data: &DataDirectory) -> Result<Self, CommandError> {
        Self::start(data, &["--wsrep-on=OFF"], |_| true)
    }

    /// Starts MariaDB as a new cluster with a new id. Its name keeps the other nodes from joining.
    pub(super) fn as_new_cluster(data: &DataDirectory) -> Result<Self, CommandError> {
        data.forget_cluster_id()?;
        let options = [
            "--wsrep-new-cluster",
            "--wsrep-start-position=00000000-0000-0000-0000-000000000000:-1",
            "--wsrep-cluster-address=gcomm://",
            "--wsrep-cluster-name=apelora-recovery",
        ];
        Self::start(data, &options, |status| status.get("wsrep_ready") == "ON")
    }

    /// There is no time limit, because InnoDB's crash recovery has none.
    fn start(
        data: &DataDirectory,
        options: &[&str],
        is_ready: fn(&Status) -> bool,
    ) -> Result<Self, CommandError> {
        end_leftover(data)?;
        let (socket, log) = (file(data, "sock"), file(data, "log"));
        drop(fs::remove_file(&log));
        let child = command(&["mariadbd", "--user=mysql", "--skip-networking"])
            .arg(format!("--socket={}", socket.display()))
            .arg(format!("--pid-file={}", file(data, "pid").display()))
            .arg(format!("--log-error={}", log.display()))
            .args(options)
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| CommandError::escaped(format_args!("`mariadbd` cannot be run: {error}")))?;
        let mut server = Self { child, socket, log };
        loop {
            match node::status_after(&server.socket, "") {
                Ok(status) if is_ready(&status) => return Ok(server),
                Err(error) if error.to_string().contains("Access denied") => return Err(error),
                _ if server.child.try_wait()?.is_some() => return Err(server.failure("start")),
                _ => sleep(POLL_INTERVAL),
            }
        }
    }

    /// Shuts the server down cleanly.
    pub(super) fn stop(mut self) -> Result<(), CommandError> {
        kill_process(Pid::from_child(&self.child), Signal::TERM).map_err(std::io::Error::from)?;
        if self.child.wait()?.success() { Ok(()) } else { Err(self.failure("stop cleanly")) }
    }

    fn failure(&self, verb: &str) -> CommandError {
        CommandError::escaped(format_args!("MariaDB did not {verb}; see {}", self.log.display()))
    }
}

impl Drop for PrivateServer {
    fn drop(&mut self) {
        // Both do nothing after `stop`.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Kills the private server of a command that was itself killed. It would keep the data directory locked.
pub(super) fn end_leftover(data: &DataDirectory) -> Result<(), CommandError> {
    let pid = read_or_empty(&file(data, "pid"))?.trim().parse().ok().and_then(Pid::from_raw);
    let Some(pid) = pid else { return Ok(()) };
    let argument = format!("--socket={}", file(data, "sock").display());
    let is_ours = || {
        let arguments = fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero()));
        arguments.is_ok_and(|arguments| arguments.split('\0').any(|word| word == argument))
    };
    while is_ours() && kill_process(pid, Signal::KILL).is_ok() {
        sleep(POLL_INTERVAL);
    }
    Ok(())
}
