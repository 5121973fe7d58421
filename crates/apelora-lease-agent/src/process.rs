//! What the two long-running processes have in common, and how they run other programs.

use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{Flock, FlockType, Pid, fcntl_getlk};
use sd_notify::NotifyState;
use signal_hook::consts::{FORBIDDEN, SIGBUS, SIGCHLD, SIGINT, SIGTERM};

use crate::Result;
use crate::paths::Paths;

/// One of the two processes.
#[derive(Clone, Copy, Debug)]
pub enum Daemon {
    Agent,
    Holder,
}

/// What a running daemon keeps.
pub struct Running {
    _lock: File,
    /// Set by a signal that asks it to end.
    pub must_end: Arc<AtomicBool>,
    /// Why its memory is not locked, as a hindrance.
    pub unlocked: Option<String>,
}

impl Daemon {
    const fn name(self) -> &'static str {
        match self {
            Self::Agent => "agent",
            Self::Holder => "valve",
        }
    }

    /// Makes this process the only one of its kind, and locks it in memory.
    pub fn begin(self, paths: &Paths) -> Result<Running> {
        paths.make_run_directory()?;
        let path = paths.run(&format!("{}.lock", self.name()));
        let lock = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
        let lock =
            lock.map_err(|error| format!("Cannot open {}: {error}. Run this as root.", path.display()))?;
        fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| format!("`apelora-lease {}` is running already.", self.name()))?;
        let must_end = Arc::default();
        for signal in caught_signals() {
            let flag =
                if [SIGTERM, SIGINT].contains(&signal) { Arc::clone(&must_end) } else { Arc::default() };
            signal_hook::flag::register(signal, flag)
                .map_err(|error| format!("Cannot handle signals: {error}."))?;
        }
        let unlocked = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE).err().map(|error| {
            format!("its {} cannot be locked in memory ({error}); give the unit CAP_IPC_LOCK", self.name())
        });
        Ok(Running { _lock: lock, must_end, unlocked })
    }

    /// The lock that the daemon has while it runs. It must not ask this about itself, which would drop the lock.
    fn lock(self, paths: &Paths) -> io::Result<Option<Flock>> {
        match File::open(paths.run(&format!("{}.lock", self.name()))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => Ok(fcntl_getlk(file?, &Flock::from(FlockType::WriteLock))?),
        }
    }

    /// Whether it is known to run.
    pub fn is_running(self, paths: &Paths) -> bool {
        matches!(self.lock(paths), Ok(Some(_)))
    }

    /// Whether it is known not to run.
    pub fn has_ended(self, paths: &Paths) -> bool {
        matches!(self.lock(paths), Ok(None))
    }

    pub fn pid(self, paths: &Paths) -> Option<Pid> {
        self.lock(paths).ok()??.pid
    }
}

/// Whether an upgrade has replaced the program of a process, which is a number or `self`.
pub fn is_program_replaced(process: impl Display) -> bool {
    fs::metadata(format!("/proc/{process}/exe")).is_ok_and(|program| program.nlink() == 0)
}

/// All signals that would end or stop the process, but for those that report its own faults.
fn caught_signals() -> impl Iterator<Item = i32> {
    // The C library keeps the numbers in between for its threads.
    (1..32).chain(34..=64).filter(|signal| !FORBIDDEN.contains(signal) && ![SIGBUS, SIGCHLD].contains(signal))
}

/// Starts a thread with a small stack, because all of a stack is locked in memory.
pub fn start_thread(work: impl FnOnce() + Send + 'static) -> Result<()> {
    let started = std::thread::Builder::new().stack_size(256 << 10).spawn(work);
    started.map(drop).map_err(|error| format!("Cannot start a thread: {error}."))
}

/// Tells systemd that this process is ready, and then that it lives for each value that is sent.
///
/// That blocks once systemd has stopped reading, so a thread does it.
pub fn notify_systemd() -> Result<SyncSender<()>> {
    let (alive, signs) = sync_channel(1);
    start_thread(move || {
        let _ = sd_notify::notify(&[NotifyState::Ready]);
        signs.iter().for_each(|()| drop(sd_notify::notify(&[NotifyState::Watchdog])));
    })?;
    Ok(alive)
}

/// Sleeps until one of `sources` can be read, a signal arrives, or `limit` has passed.
pub fn wait_for<'a>(sources: impl IntoIterator<Item = BorrowedFd<'a>>, limit: Duration) {
    let mut sources: Vec<_> =
        sources.into_iter().map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
    let _ = poll(&mut sources, Some(&limit.try_into().unwrap_or_default()));
}

/// Starts a program whose input and both outputs are the returned socket. Using that waits for at most `patience`.
pub fn spawn(mut command: Command, patience: Duration) -> io::Result<(Child, UnixStream)> {
    let (ours, theirs) = UnixStream::pair()?;
    ours.set_read_timeout(Some(patience))?;
    ours.set_write_timeout(Some(patience))?;
    let theirs = OwnedFd::from(theirs);
    command.env("LC_ALL", "C").env_remove("NOTIFY_SOCKET");
    let child = command.stdin(theirs.try_clone()?).stdout(theirs.try_clone()?).stderr(theirs).spawn()?;
    Ok((child, ours))
}

/// What `systemctl` prints; `None` if it cannot be run, or is silent for `patience`.
pub fn systemctl(arguments: &[&str], patience: Duration) -> Option<String> {
    let mut command = Command::new("systemctl");
    command.args(["--no-pager", "--no-ask-password"]).args(arguments);
    let (mut child, mut stream) = spawn(command, patience).ok()?;
    let mut output = Vec::new();
    let read = stream.read_to_end(&mut output);
    let _ = (child.kill(), child.wait());
    read.ok().map(|_| String::from_utf8_lossy(&output).into_owned())
}

/// Whether Incus' daemon runs on this host.
pub fn is_incus_running() -> Result<bool> {
    let unreadable = |error| format!("Cannot list this host's processes: {error}. Mount /proc.");
    for entry in fs::read_dir("/proc").map_err(unreadable)? {
        let process = entry.map_err(unreadable)?.path();
        let read = |file| match fs::read(process.join(file)) {
            // The process has ended, or the entry is none.
            Err(error)
                if matches!(
                    Errno::from_io_error(&error),
                    Some(Errno::NOENT | Errno::SRCH | Errno::NOTDIR)
                ) =>
            {
                Ok(Vec::new())
            }
            read => read.map_err(unreadable),
        };
        if read("comm")? == b"incusd\n" && !is_client_of_incus(&read("cmdline")?) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether an `incusd` with this command line only talks to the daemon. At a boot, one waits for it behind the gate.
fn is_client_of_incus(command_line: &[u8]) -> bool {
    let mut arguments = command_line.split(|byte| *byte == 0).skip(1);
    arguments.any(|argument| matches!(argument, b"activateifneeded" | b"waitready" | b"shutdown"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_cannot_be_looked_up_says_nothing_about_its_daemon() {
        let root = tempfile::tempdir().unwrap();
        let paths = Paths::under(root.path());
        paths.make_run_directory().unwrap();
        assert!(Daemon::Holder.has_ended(&paths));
        std::os::unix::fs::symlink("valve.lock", paths.run("valve.lock")).unwrap();
        assert!(!Daemon::Holder.has_ended(&paths) && !Daemon::Holder.is_running(&paths));
    }

    #[test]
    fn a_client_that_waits_for_incus_is_not_its_daemon() {
        assert!(is_client_of_incus(b"/usr/libexec/incus/incusd\0activateifneeded\0"));
        assert!(is_client_of_incus(b"incusd\0waitready\0--timeout=600\0"));
        assert!(!is_client_of_incus(b"incusd\0--group\0incus-admin\0--logfile=/var/log/incus/incus.log\0"));
    }
}
