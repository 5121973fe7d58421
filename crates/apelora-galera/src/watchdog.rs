//! When MariaDB is killed.
//!
//! A returning host catches up by an incremental state transfer (IST). If the transfer fails, Galera leaves the
//! cluster. If only the sender notices a broken connection, Galera waits forever. In both cases MariaDB keeps running,
//! so systemd does not restart it.

use std::fmt;

use super::start::bootstrap_position;

/// For how many seconds the database may be outside the cluster.
const DISCONNECTED_SECS: u64 = 10;
/// For how many seconds it may make no progress, or give no answer.
const NO_PROGRESS_SECS: u64 = 60;

/// The state of MariaDB in one poll.
#[derive(Debug)]
pub enum State {
    /// It works, repairs itself, or needs a person.
    LeftAlone,
    /// It does not answer.
    Silent,
    /// It has left the cluster.
    Disconnected,
    /// It catches up. Any progress changes the text.
    Joining(String),
}

/// What the watchdog keeps from one poll to the next.
#[derive(Debug, Default)]
pub struct Memory {
    unchanged_secs: u64,
    state: String,
}

/// What the watchdog does after a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Nothing.
    Wait,
    /// Log that MariaDB does not answer.
    Warn,
    /// Kill MariaDB, because it has left the cluster.
    KillDisconnected,
    /// Kill MariaDB, because its state transfer has stalled.
    KillStalled,
}

/// Interprets MariaDB's rows of name and value. `status` is empty if it did not answer.
pub fn state(status: &str, grastate: &str) -> State {
    if status.trim().is_empty() {
        return State::Silent;
    }
    let rows = || status.lines().filter_map(|row| row.split_once('\t'));
    let value = |name| rows().find(|(known, _)| *known == name).map_or("", |(_, value)| value.trim());
    let comment = value("wsrep_local_state_comment");
    // An administrator has started MariaDB without Galera, or has cleared wsrep_cluster_address.
    let is_on_purpose = comment.is_empty() || value("wsrep_cluster_address").is_empty();
    // A restart would overwrite this host's data, or start a cluster without the other hosts.
    let needs_person = comment == "Inconsistent" || bootstrap_position(grastate).is_some();
    if is_on_purpose || needs_person {
        State::LeftAlone
    } else if value("wsrep_gcomm_uuid").is_empty() {
        // A host that is only cut off keeps this id, and reconnects by itself.
        State::Disconnected
    } else if comment.starts_with("Joining") {
        // wsrep_last_committed stands still during a long transaction; InnoDB's log sequence number does not.
        State::Joining(format!("{}/{}", value("wsrep_last_committed"), value("Innodb_lsn_current")))
    } else {
        State::LeftAlone
    }
}

/// Decides about one poll. The next one follows in `interval` seconds.
pub fn decide(memory: &Memory, state: State, interval: u64) -> (Action, Memory) {
    let (text, limit, due) = match state {
        State::LeftAlone => ("left-alone".to_owned(), 0, Action::Wait),
        State::Silent => ("silent".to_owned(), NO_PROGRESS_SECS, Action::Warn),
        State::Disconnected => ("disconnected".to_owned(), DISCONNECTED_SECS, Action::KillDisconnected),
        State::Joining(progress) => (format!("joining {progress}"), NO_PROGRESS_SECS, Action::KillStalled),
    };
    let unchanged = if text == memory.state { memory.unchanged_secs } else { 0 };
    let (action, unchanged) = match due {
        _ if unchanged < limit => (Action::Wait, unchanged),
        Action::Warn if unchanged - limit < interval => (Action::Warn, unchanged),
        Action::Warn | Action::Wait => (Action::Wait, unchanged),
        kill => (kill, 0),
    };
    (action, Memory { unchanged_secs: unchanged.saturating_add(interval), state: text })
}

impl Memory {
    /// Reads what `Display` has written. Anything else starts the count again.
    pub fn parse(text: &str) -> Self {
        let parsed = text.split_once(' ').and_then(|(secs, state)| Some((secs.parse().ok()?, state)));
        parsed.map_or_else(Self::default, |(unchanged_secs, state)| Self {
            unchanged_secs,
            state: state.into(),
        })
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.unchanged_secs, self.state)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wait => f.write_str("wait"),
            Self::Warn => f.write_str("warn"),
            Self::KillDisconnected => f.write_str("kill it has left the cluster"),
            Self::KillStalled => {
                write!(f, "kill it has made no progress in catching up for {NO_PROGRESS_SECS} s")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Action::{KillDisconnected, KillStalled, Warn};
    use super::*;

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
        let mut memory = String::new();
        let polls = (1..).zip(answers).map(|(poll, status)| {
            let (action, next) = decide(&Memory::parse(&memory), state(status, grastate), 5);
            memory = next.to_string();
            (poll, action)
        });
        polls.filter(|(_, action)| *action != Action::Wait).collect()
    }

    #[test]
    fn when_mariadb_is_killed() {
        let left = || outside("Initialized");
        let plain = "wsrep_ready\tOFF\nwsrep_cluster_address\tgcomm://10.0.0.11\n".to_owned();
        for (name, answers, wanted) in [
            ("healthy and idle", vec![answer("Synced", 7, 100); 15], vec![]),
            ("cut off", vec![answer("Initialized", 7, 100); 15], vec![]),
            ("left the cluster", vec![left(); 4], vec![(3, KillDisconnected)]),
            ("stays outside", vec![left(); 6], vec![(3, KillDisconnected), (5, KillDisconnected)]),
            ("left while joining", vec![outside(RECEIVING); 4], vec![(3, KillDisconnected)]),
            ("left twice, briefly", vec![left(), left(), String::new(), left(), left()], vec![]),
            ("disconnected on purpose", vec![left().replace("gcomm://10.0.0.11", ""); 15], vec![]),
            ("inconsistent", vec![outside("Inconsistent"); 15], vec![]),
            ("started without Galera", vec![plain; 15], vec![]),
            ("stalled transfer", vec![answer(RECEIVING, 7, 100); 15], vec![(13, KillStalled)]),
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
