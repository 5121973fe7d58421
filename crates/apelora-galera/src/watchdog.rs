//! When MariaDB is killed.
//!
//! A returning host catches up by an incremental state transfer (IST). If the transfer fails, Galera leaves the
//! cluster. If only the sender notices a broken connection, Galera waits forever. In both cases MariaDB keeps running,
//! so systemd does not restart it.

use std::time::Duration;

use crate::Status;
use crate::start::bootstrap_position;

/// The time between two polls.
pub const INTERVAL: Duration = Duration::from_secs(5);
/// How long the database may be outside the cluster.
const DISCONNECTED_MAX: Duration = Duration::from_secs(10);
/// How long it may make no progress, or give no answer.
const NO_PROGRESS_MAX: Duration = Duration::from_secs(60);

/// The state of MariaDB in one poll.
#[derive(Default, PartialEq, Eq)]
enum State {
    /// It works, repairs itself, or needs a person.
    #[default]
    LeftAlone,
    Silent,
    Disconnected,
    /// It catches up. Any progress changes the counters.
    Joining([String; 2]),
}

/// What the watchdog does after a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Log that MariaDB does not answer.
    Warn,
    /// Kill MariaDB, for this reason.
    Kill(&'static str),
}

const KILL_DISCONNECTED: Action = Action::Kill("it has left the cluster");
const KILL_STALLED: Action = Action::Kill("it has made no progress in catching up for 60 s");

/// What the watchdog keeps from one poll to the next.
#[derive(Default)]
pub struct Watchdog {
    state: State,
    unchanged: Duration,
}

impl Watchdog {
    /// Decides about one poll.
    pub fn poll(&mut self, status: &Status, grastate: &str) -> Option<Action> {
        let state = State::of(status, grastate);
        self.unchanged = if state == self.state { self.unchanged + INTERVAL } else { Duration::ZERO };
        self.state = state;
        let kill = match self.state {
            State::Silent if self.unchanged == NO_PROGRESS_MAX => return Some(Action::Warn),
            State::Disconnected if self.unchanged >= DISCONNECTED_MAX => KILL_DISCONNECTED,
            State::Joining(_) if self.unchanged >= NO_PROGRESS_MAX => KILL_STALLED,
            _ => return None,
        };
        self.unchanged = Duration::ZERO;
        Some(kill)
    }
}

impl State {
    fn of(status: &Status, grastate: &str) -> Self {
        // A restart would overwrite this host's data, or start a cluster without the other hosts.
        let needs_person = status.state() == "Inconsistent" || bootstrap_position(grastate).is_some();
        if status.0.is_empty() {
            Self::Silent
        } else if status.is_unreplicated() || needs_person {
            Self::LeftAlone
        } else if !status.is_connected() {
            Self::Disconnected
        } else if status.state().starts_with("Joining") {
            // wsrep_last_committed stands still during a long transaction; InnoDB's log sequence number does not.
            Self::Joining(
                ["wsrep_last_committed", "Innodb_lsn_current"].map(|name| status.get(name).to_owned()),
            )
        } else {
            Self::LeftAlone
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Action::Warn;
    use super::*;
    use crate::tests::status;

    const RUNNING: &str = "uuid: 0f6b\nseqno: -1\nsafe_to_bootstrap: 0\n";
    const RECEIVING: &str = "Joining: receiving State Transfer";

    fn answer(state: &str, seqno: u32, lsn: u32) -> String {
        format!(
            "Innodb_lsn_current\t{lsn}\nwsrep_last_committed\t{seqno}\nwsrep_local_state_comment\t{state}\n\
             wsrep_gcomm_uuid\te6f9\nwsrep_cluster_address\tgcomm://10.0.0.11\n"
        )
    }

    fn outside(state: &str) -> String {
        answer(state, 7, 100).replace("wsrep_gcomm_uuid\te6f9\n", "")
    }

    /// The polls that lead to an action, counted from 1.
    fn actions(answers: &[String], grastate: &str) -> Vec<(usize, Action)> {
        let mut watchdog = Watchdog::default();
        (1..)
            .zip(answers)
            .filter_map(|(poll, rows)| Some((poll, watchdog.poll(&status(rows), grastate)?)))
            .collect()
    }

    #[test]
    fn when_mariadb_is_killed() {
        let left = || outside("Initialized");
        let plain = "wsrep_ready\tOFF\nwsrep_cluster_address\tgcomm://10.0.0.11\n".to_owned();
        for (name, answers, wanted) in [
            ("healthy and idle", vec![answer("Synced", 7, 100); 15], vec![]),
            ("cut off", vec![answer("Initialized", 7, 100); 15], vec![]),
            ("left the cluster", vec![left(); 4], vec![(3, KILL_DISCONNECTED)]),
            ("stays outside", vec![left(); 6], vec![(3, KILL_DISCONNECTED), (5, KILL_DISCONNECTED)]),
            ("left while joining", vec![outside(RECEIVING); 4], vec![(3, KILL_DISCONNECTED)]),
            ("left twice, briefly", vec![left(), left(), String::new(), left(), left()], vec![]),
            ("disconnected on purpose", vec![left().replace("gcomm://10.0.0.11", ""); 15], vec![]),
            ("inconsistent", vec![outside("Inconsistent"); 15], vec![]),
            ("started without Galera", vec![plain; 15], vec![]),
            ("stalled transfer", vec![answer(RECEIVING, 7, 100); 15], vec![(13, KILL_STALLED)]),
            ("slow transfer", (0..24).map(|poll| answer(RECEIVING, poll / 12, 100)).collect(), vec![]),
            ("one long transaction", (0..15).map(|poll| answer(RECEIVING, 7, poll)).collect(), vec![]),
            ("no answer", vec![String::new(); 30], vec![(13, Warn)]),
        ] {
            assert_eq!(actions(&answers, RUNNING), wanted, "{name}");
        }
    }

    #[test]
    fn a_host_that_would_start_a_cluster_of_its_own_is_not_killed() {
        let marked = "uuid: 0f6b\nseqno: 7\nsafe_to_bootstrap: 1\n";
        assert_eq!(actions(&vec![outside("Initialized"); 15], marked), []);
    }
}
