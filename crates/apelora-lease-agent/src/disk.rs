//! Reads the roster and writes the state on threads of their own, so that a slow disk holds up no renewal.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, TryRecvError};
use std::time::Duration;

use apelora_lease::agent::Stored;
use apelora_lease::{Roster, Time};

use crate::paths::{Flag, Paths};
use crate::{Result, clock, process, roster_file, state};

/// How long the agent waits for a write. A later one counts as failed, which the protocol allows for.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a write that has landed late is kept for whoever wanted it. Each change is tried again in that time.
const CLAIM_TIME: Duration = Duration::from_secs(5);
const ROSTER_INTERVAL: Duration = Duration::from_millis(250);

/// A write that has taken longer than [`PATIENCE`].
enum Late {
    UnderWay(Stored),
    Landed(Stored, Time),
}

/// Writes the state, one version after the other.
pub struct StateWriter {
    jobs: Sender<Stored>,
    results: Receiver<Result<()>>,
    late: Option<Late>,
}

impl StateWriter {
    pub fn start(paths: &Paths) -> Result<Self> {
        let paths = paths.clone();
        Self::with(move |stored| {
            let path = paths.state();
            paths.set(Flag::Synced, false)?;
            state::write(&path, stored).map_err(|error| {
                format!(
                    "Cannot write {}: {error}. Free some space there, or repair the disk.",
                    path.display()
                )
            })?;
            let _ = paths.set(Flag::Synced, true);
            Ok(())
        })
    }

    fn with(write: impl Fn(&Stored) -> Result<()> + Send + 'static) -> Result<Self> {
        let ((jobs, queue), (answers, results)) = (mpsc::channel(), mpsc::channel());
        process::start_thread(move || {
            drop(queue.iter().try_for_each(|stored| answers.send(write(&stored))));
        })?;
        Ok(Self { jobs, results, late: None })
    }

    /// Whether a write is under way, so that what can be read may not be on the disk yet.
    pub fn is_busy(&mut self) -> bool {
        if let Some(Late::UnderWay(stored)) = &self.late {
            self.late = match self.results.try_recv() {
                Err(TryRecvError::Empty) => return true,
                Ok(Ok(())) => Some(Late::Landed(stored.clone(), clock::now())),
                Ok(Err(_)) | Err(TryRecvError::Disconnected) => None,
            };
        }
        false
    }

    /// Succeeds only once `stored` is synced, and no other version has been written after it.
    pub fn store(&mut self, stored: &Stored) -> Result<()> {
        let slow =
            || Err("The disk is too slow to store the agent's state in time. Renewals go on.".to_owned());
        if self.is_busy() {
            return slow();
        }
        match &self.late {
            Some(Late::Landed(landed, _)) if landed == stored => {
                self.late = None;
                return Ok(());
            }
            Some(Late::Landed(_, at)) if clock::now() < *at + CLAIM_TIME => return slow(),
            _ => self.late = None,
        }
        let _ = self.jobs.send(stored.clone());
        match self.results.recv_timeout(PATIENCE) {
            Ok(result) => result,
            Err(RecvTimeoutError::Timeout) => {
                self.late = Some(Late::UnderWay(stored.clone()));
                slow()
            }
            Err(RecvTimeoutError::Disconnected) => {
                Err("The agent cannot write any more. Restart it.".to_owned())
            }
        }
    }
}

/// Follows the roster's file.
pub struct RosterReader {
    readings: Receiver<Result<Option<Roster>>>,
    latest: Result<Option<Roster>>,
}

impl RosterReader {
    pub fn start(paths: &Paths) -> Result<Self> {
        let (paths, (sender, readings)) = (paths.clone(), mpsc::channel());
        let latest = roster_file::read(&paths);
        process::start_thread(move || {
            while sender.send(roster_file::read(&paths)).is_ok() {
                std::thread::sleep(ROSTER_INTERVAL);
            }
        })?;
        Ok(Self { readings, latest })
    }

    pub fn latest(&mut self) -> Result<Option<Roster>> {
        if let Some(reading) = self.readings.try_iter().last() {
            self.latest = reading;
        }
        self.latest.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::stored;

    #[test]
    fn a_late_write_counts_only_once_it_has_landed_and_only_for_its_own_content() {
        let ((finish, finished), (begin, begun)) = (mpsc::channel(), mpsc::channel());
        let mut writer = StateWriter::with(move |stored| {
            begin.send(stored.turn).unwrap();
            finished.recv().unwrap()
        })
        .unwrap();
        assert!(writer.store(&stored(1)).is_err() && writer.store(&stored(1)).is_err());
        finish.send(Ok(())).unwrap();
        while writer.is_busy() {
            std::thread::yield_now();
        }
        assert!(writer.store(&stored(2)).is_err() && writer.store(&stored(1)).is_ok());
        finish.send(Err("full".to_owned())).unwrap();
        assert_eq!(writer.store(&stored(2)), Err("full".to_owned()));
        assert_eq!(Vec::from_iter(begun.try_iter()), [1, 2]);
    }
}
