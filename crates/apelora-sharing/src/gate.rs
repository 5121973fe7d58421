//! Decides whether a host's server may accept logins, and its worker may lead.

use std::time::Duration;

/// How long a host may take to follow a change without counting as away.
const FOLLOWING_TIME: Duration = Duration::from_secs(10);
/// How long a host waits for a version that no living host reports to have.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long the services take to read files that have changed.
const RELOAD_TIME: Duration = Duration::from_secs(2);

/// How this host's version compares with the one that the database names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// It is that version or a newer one, or the host shares nothing.
    Current,
    /// It is older, and a living host has a newer one.
    Behind,
    /// It is older, and no living host has a newer one.
    Unsupplied,
    /// The database does not answer.
    Unknown,
}

/// Is closed while a host that was away catches up. It begins closed.
#[derive(Clone, Debug, Default)]
pub struct Gate {
    is_open: bool,
    is_for_worker: bool,
    current_at: Option<Duration>,
    /// When the host was last found to lack a version.
    lacked_at: Option<Duration>,
    waiting_since: Option<Duration>,
}

impl Gate {
    /// A gate that also closes while the database is away. A server still shows the last known state then, but a
    /// worker must not take the lead in the moment in which the database is back.
    pub fn for_worker() -> Self {
        Self { is_for_worker: true, ..Self::default() }
    }

    /// Takes the reading at the time `now`, and returns whether the gate is open.
    pub fn update(&mut self, now: Duration, reading: Reading) -> bool {
        let is_within = |at: Option<Duration>, time| at.is_some_and(|at| now.saturating_sub(at) < time);
        self.is_open = match reading {
            Reading::Current => {
                (self.current_at, self.waiting_since) = (Some(now), None);
                self.is_open || !is_within(self.lacked_at, RELOAD_TIME)
            }
            Reading::Unknown if self.is_for_worker => {
                self.is_open && is_within(self.current_at, FOLLOWING_TIME)
            }
            Reading::Unknown if self.is_open => true,
            _ if self.is_open && is_within(self.current_at, FOLLOWING_TIME) => true,
            _ => {
                self.lacked_at = Some(now);
                self.waiting_since.get_or_insert(now);
                reading != Reading::Behind && !is_within(self.waiting_since, PATIENCE)
            }
        };
        self.is_open
    }
}

#[cfg(test)]
mod tests {
    use super::Reading::{Behind, Current, Unknown, Unsupplied};
    use super::*;

    #[test]
    fn a_host_that_was_away_waits_for_what_a_living_host_has() {
        for (name, steps) in [
            ("an ordinary start", &[(0, Current, true)][..]),
            (
                "an ordinary change",
                &[(0, Current, true), (1, Unsupplied, true), (3, Behind, true), (4, Current, true)],
            ),
            ("a start after a change", &[(0, Behind, false), (1, Current, false), (2, Current, true)]),
            (
                "a full disk",
                &[(0, Current, true), (9, Behind, true), (10, Behind, false), (999, Behind, false)],
            ),
            ("cut off", &[(0, Current, true), (50, Unknown, true), (60, Behind, false), (63, Current, true)]),
            ("a lost version", &[(0, Unsupplied, false), (14, Unsupplied, false), (15, Unsupplied, true)]),
            ("the others die", &[(0, Behind, false), (40, Unsupplied, true), (50, Behind, false)]),
            ("no database", &[(0, Unknown, false), (15, Unknown, true)]),
        ] {
            let mut gate = Gate::default();
            for (now, reading, is_open) in steps {
                assert_eq!(gate.update(Duration::from_secs(*now), *reading), *is_open, "{name} at {now}");
            }
        }
    }

    #[test]
    fn a_worker_that_was_cut_off_looks_before_it_leads() {
        let mut gate = Gate::for_worker();
        for (now, reading, is_open) in [
            (0, Current, true),
            (9, Unknown, true),
            (10, Unknown, false),
            (99, Unknown, false),
            (100, Current, true),
        ] {
            assert_eq!(gate.update(Duration::from_secs(now), reading), is_open, "at {now}");
        }
    }
}
