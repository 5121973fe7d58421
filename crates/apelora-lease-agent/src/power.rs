//! Ends the host's boot at once. A shutdown would send the writes that are queued for the shared storage.

use std::fs::File;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::system::{RebootCommand, reboot};
use rustix::thread::{CapabilitySet, capabilities};

use crate::paths::Paths;
use crate::process::systemctl;
use crate::{Result, notice};

const PATIENCE: Duration = Duration::from_secs(1);

pub fn may_reboot() -> bool {
    capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SYS_BOOT))
}

/// How the shutdown that is under way would end; `None` if there is none.
pub fn shutdown_under_way(paths: &Paths) -> Option<RebootCommand> {
    let jobs =
        paths.has_systemd().then(|| systemctl(&["list-jobs", "--no-legend", "--full"], PATIENCE))??;
    jobs.lines().find_map(|job| match job.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "poweroff.target" | "halt.target", "start", ..] => Some(RebootCommand::PowerOff),
        [_, "reboot.target" | "kexec.target" | "soft-reboot.target", "start", ..] => {
            Some(RebootCommand::Restart)
        }
        _ => None,
    })
}

/// Whether systemd is known to restart the unit that has just ended. After a timeout, it may have been stopping it.
#[expect(clippy::disallowed_methods, reason = "systemd passes the result in the environment")]
pub fn restarts_units(paths: &Paths) -> bool {
    let is_running = || systemctl(&["is-system-running"], PATIENCE).is_some_and(|it| it.trim() != "stopping");
    std::env::var("SERVICE_RESULT").as_deref() != Ok("timeout") && (!paths.has_systemd() || is_running())
}

/// Restarts the host, or powers it off if it was about to. `why` is a clause. Returns only if the kernel refuses.
pub fn end_boot(paths: &Paths, why: &str) -> Result<()> {
    let command = shutdown_under_way(paths).unwrap_or(RebootCommand::Restart);
    let action = if command == RebootCommand::PowerOff { "powers off" } else { "restarts" };
    notice::announce(paths, &format!("This host {action} at once, because {why}."));
    save_logs(paths);
    reboot(command).map_err(|error| {
        format!("Cannot restart this host: {error}. Power it off, because its instances may run twice.")
    })
}

/// Gives the file system of the logs a second. `sync` would wait for the shared storage.
fn save_logs(paths: &Paths) {
    let (logs, (done, wait)) = (paths.of("/var/log"), mpsc::channel());
    let _ = thread::Builder::new().stack_size(64 << 10).spawn(move || {
        // The journal has to get the last line first.
        thread::sleep(Duration::from_millis(100));
        let _ = done.send(File::open(logs).map(rustix::fs::syncfs).is_ok());
    });
    let _ = wait.recv_timeout(PATIENCE);
}
