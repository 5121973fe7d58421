//! Reads what a pass needs to know about the network lease: the roster, and whether all programs know its proof.

use std::time::Duration;

use apelora_fencing::BootTime;
use apelora_lease::{Phase, Roster};
use apelora_status::worker_report::REPORT_LIFETIME;
use tracing::warn;

use super::context::WorkerContext;
use super::database::timed_read;

/// Time limit for reading the reports of the workers and the hosts.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(3);

/// What a pass has read about the network lease.
pub(crate) struct LeaseReading {
    /// From [`active_roster`].
    pub(crate) roster: Result<Option<Roster>, String>,
    /// Whether all workers and servers know the proof `cut-off`; `None` if that was not read.
    pub(crate) is_known_to_all: Option<bool>,
}

/// Reads the roster. Returns `None` while the network lease is off.
pub(crate) async fn active_roster(context: &WorkerContext) -> Result<Option<Roster>, String> {
    let Some(agents) = &context.config.agents else { return Ok(None) };
    let roster = agents.roster().await?.filter(|roster| roster.phase != Phase::Off);
    Ok(roster)
}

pub(super) async fn read_lease(context: &WorkerContext) -> LeaseReading {
    let roster = active_roster(context).await;
    let mut is_known_to_all = None;
    if roster != Ok(None) {
        let read = timed_read(REPORTS_TIMEOUT, context.database.is_cut_off_known()).await;
        let log = |problem: &String| warn!(problem, "the reports of the workers and hosts could not be read");
        is_known_to_all = read.inspect_err(log).ok();
    }
    LeaseReading { roster, is_known_to_all }
}

/// When the reports last showed that all programs know the proof.
#[derive(Default)]
pub(super) struct KnownToAll(Option<BootTime>);

impl KnownToAll {
    /// Takes a pass's reading, and returns what counts.
    ///
    /// An answer lasts as long as a report does, so that one failed query does not release all members.
    pub(super) fn update(&mut self, now: BootTime, read: Option<bool>) -> bool {
        if let Some(is_known) = read {
            self.0 = is_known.then_some(now);
        }
        self.0.is_some_and(|at| now.since(at) <= REPORT_LIFETIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_yes_counts() {
        let mut known = KnownToAll::default();
        let steps = [
            (0, None, false),
            (5, Some(true), true),
            (40, None, true),
            (41, None, false),
            (45, Some(true), true),
            (46, Some(false), false),
            (47, None, false),
        ];
        for (secs, read, expected) in steps {
            assert_eq!(known.update(BootTime::new(Duration::from_secs(secs)), read), expected, "{secs}");
        }
    }
}
