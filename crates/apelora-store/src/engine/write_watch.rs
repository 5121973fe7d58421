//! What the outcomes of statements say about the database: whether it takes writes, and which connections
//! lead to a server that refuses.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::{DbError, ErrorClass};
use crate::error::Outage;

/// How long a committed write shows that the database takes writes.
const WORKS_FOR: Duration = Duration::from_secs(2);
/// How long a failed write shows that the database takes none.
const FAILS_FOR: Duration = Duration::from_secs(1);
/// Like [`FAILS_FOR`], after a failure of the disk. On a nearly full disk, some writes succeed and others fail.
const DISK_FAILS_FOR: Duration = Duration::from_secs(5);

/// Whether the database takes writes, as far as recent statements show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteState {
    Works,
    Fails(Outage),
    /// Only a new write can tell.
    Unknown {
        /// Whether the disk has failed, and no large write has succeeded since.
        doubts_disk: bool,
    },
}

/// Collects the outcomes of the statements on all connections to one database.
#[derive(Debug, Default)]
pub(crate) struct WriteWatch(Mutex<Outcomes>);

#[derive(Debug, Default)]
struct Outcomes {
    last_commit: Option<Instant>,
    /// The latest outage, until it is over.
    outage: Option<(Outage, Instant)>,
    /// Connections that were in use at this time do not return to their pool.
    retired_at: Option<Instant>,
    /// Whether the idle connections are retired and still in their pool.
    has_retired_idle: bool,
}

impl WriteWatch {
    fn outcomes(&self) -> MutexGuard<'_, Outcomes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a failed statement.
    pub(crate) fn failed(&self, error: &DbError) {
        if error.class == ErrorClass::Refusing {
            self.retire_connections();
        }
        let Some(outage) = error.outage else { return };
        let before = self.outcomes().outage.replace((outage, Instant::now()));
        if before.is_none_or(|(before, _)| before != outage) {
            tracing::warn!(cause = %error.cause(), "the database takes no writes: {outage}; {}", outage.remedy());
        }
    }

    /// Notes a committed write. That ends every outage but one of the disk.
    pub(super) fn committed(&self) {
        self.outcomes().last_commit = Some(Instant::now());
        self.end_outage(|outage| !outage.is_of_disk());
    }

    /// Notes that the disk had room for a large write.
    pub(crate) fn disk_has_room(&self) {
        self.end_outage(Outage::is_of_disk);
    }

    fn end_outage(&self, is_over: impl FnOnce(Outage) -> bool) {
        let ended = self.outcomes().outage.take_if(|(outage, _)| is_over(*outage));
        if ended.is_some() {
            tracing::info!("the database takes writes again");
        }
    }

    /// Ends the use of all connections that are open now.
    ///
    /// After a failover, a proxy sends only new connections to the new server.
    pub(super) fn retire_connections(&self) {
        let mut outcomes = self.outcomes();
        outcomes.retired_at = Some(Instant::now());
        outcomes.has_retired_idle = true;
    }

    /// Whether a connection that left its pool at `taken_at` must be closed.
    pub(super) fn is_retired(&self, taken_at: Instant) -> bool {
        self.outcomes().retired_at.is_some_and(|at| taken_at <= at)
    }

    /// Whether the caller must drop the idle connections. True once after they were retired.
    pub(super) fn take_retirement(&self) -> bool {
        std::mem::take(&mut self.outcomes().has_retired_idle)
    }

    pub(crate) fn state(&self, now: Instant) -> WriteState {
        let outcomes = self.outcomes();
        match outcomes.outage {
            Some((outage, at)) => {
                let doubts_disk = outage.is_of_disk();
                let lasts = if doubts_disk { DISK_FAILS_FOR } else { FAILS_FOR };
                if now < at + lasts { WriteState::Fails(outage) } else { WriteState::Unknown { doubts_disk } }
            }
            None if outcomes.last_commit.is_some_and(|at| now < at + WORKS_FOR) => WriteState::Works,
            None => WriteState::Unknown { doubts_disk: false },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn a_refusal_retires_older_connections_and_ends_with_the_next_commit() {
        let (watch, start) = (WriteWatch::default(), Instant::now());
        watch.failed(&DbError::new(ErrorClass::Deadlock, ""));
        assert!(!watch.is_retired(start) && !watch.take_retirement());
        assert_eq!(watch.state(start), WriteState::Unknown { doubts_disk: false });
        watch.failed(&DbError::new(ErrorClass::Refusing, "").with_outage(Some(Outage::ReadOnly)));
        assert_eq!(watch.state(start), WriteState::Fails(Outage::ReadOnly));
        assert_eq!(watch.state(start + HOUR), WriteState::Unknown { doubts_disk: false });
        watch.committed();
        assert!(watch.is_retired(start) && !watch.is_retired(start + HOUR));
        assert!(watch.take_retirement() && !watch.take_retirement());
        assert_eq!(watch.state(start), WriteState::Works);
        assert_eq!(watch.state(start + HOUR), WriteState::Unknown { doubts_disk: false });
    }

    #[test]
    fn a_small_write_does_not_show_that_a_full_disk_has_room() {
        let (watch, start) = (WriteWatch::default(), Instant::now());
        watch.failed(&DbError::new(ErrorClass::Unavailable, "").with_outage(Some(Outage::DiskFull)));
        watch.committed();
        assert!(!watch.is_retired(start) && !watch.take_retirement());
        assert_eq!(watch.state(start), WriteState::Fails(Outage::DiskFull));
        assert_eq!(watch.state(start + HOUR), WriteState::Unknown { doubts_disk: true });
        watch.disk_has_room();
        assert_eq!(watch.state(start), WriteState::Works);
    }
}
