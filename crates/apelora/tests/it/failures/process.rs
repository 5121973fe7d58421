//! Helpers that read the log of a child process and send it signals.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep, timeout};

use crate::running::address;

/// The time after which a scenario is considered hung and fails. Passing tests never wait this long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(420);

/// Calls `poll` until it returns `Some`.
pub(crate) async fn until<T>(description: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let end = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = poll().await {
            return found;
        }
        assert!(Instant::now() < end, "waited in vain for {description}");
        sleep(Duration::from_millis(200)).await;
    }
}

/// A process that is killed when it is dropped.
pub(crate) struct Process {
    pub(crate) name: &'static str,
    child: Mutex<Child>,
    log: Arc<Mutex<Vec<String>>>,
}

impl Process {
    pub(crate) fn start(name: &'static str, command: &mut Command) -> Self {
        let mut child = command.stdout(std::process::Stdio::null()).spawn().unwrap();
        let log: Arc<Mutex<Vec<String>>> = Arc::default();
        let (to, from) = (Arc::clone(&log), child.stderr.take().unwrap());
        std::thread::spawn(move || {
            for line in BufReader::new(from).lines().map_while(Result::ok) {
                to.lock().unwrap().push(line);
            }
        });
        Self { name, child: Mutex::new(child), log }
    }

    /// The number of log lines so far.
    pub(crate) fn log_len(&self) -> usize {
        self.log.lock().unwrap().len()
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }

    /// The log lines that contain `needle`.
    pub(crate) fn lines_with(&self, needle: &str) -> Vec<String> {
        self.log.lock().unwrap().iter().filter(|line| line.contains(needle)).cloned().collect()
    }

    /// Waits for a log line that contains `needle`, skipping the first `from` lines.
    pub(crate) async fn wait_for_log_after(&self, from: usize, needle: &str) -> String {
        let mut next = from;
        let found = timeout(TIMEOUT, async {
            loop {
                {
                    let log = self.log.lock().unwrap();
                    if let Some(line) = log.iter().skip(next).find(|line| line.contains(needle)) {
                        return line.clone();
                    }
                    next = log.len();
                }
                sleep(Duration::from_millis(5)).await;
            }
        });
        found.await.unwrap_or_else(|_| panic!("{} never said {needle:?}", self.name))
    }

    pub(crate) async fn wait_for_log(&self, needle: &str) -> String {
        self.wait_for_log_after(0, needle).await
    }

    /// The address of the process's health endpoint.
    pub(crate) async fn address(&self) -> String {
        address(&self.wait_for_log("http://127.0.0.1").await)
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.lock().unwrap().id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    pub(crate) fn is_running(&self) -> bool {
        self.child.lock().unwrap().try_wait().unwrap().is_none()
    }

    /// Asks the process to stop and returns its exit code.
    pub(crate) async fn terminate(&self) -> Option<i32> {
        self.signal(Signal::TERM);
        let ended = async || self.child.lock().unwrap().try_wait().unwrap();
        until(&format!("the end of {}", self.name), ended).await.code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut child = self.child.lock().unwrap();
        // This also kills a suspended process. Ignore errors, because it may have exited already.
        drop((child.kill(), child.wait()));
        if std::thread::panicking() {
            let log = self.log.lock().unwrap();
            let from = log.len().saturating_sub(120);
            eprintln!("--- {} (the last of {} lines)\n{}", self.name, log.len(), log[from..].join("\n"));
        }
    }
}
