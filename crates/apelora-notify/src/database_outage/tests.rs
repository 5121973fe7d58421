//! Plays outages with one check every 5 s. The memory passes through JSON each time, as if the server restarted.

use super::*;
use crate::{Severity, Topic};

const HOUR: u64 = 3_600;
const RECOVER: &str = "apelora-galera recover --force --lost 10.0.0.13";
const ACTION: &str = "Database unavailable on s1: action required";
const WAITING: &str = "Database unavailable on s1: waiting for automatic recovery";
const AVAILABLE: &str = "Database available again on s1";

/// A host with two targets: `all` gets everything, and `pager` only what requires action.
struct Host {
    /// Seconds since the start of the test.
    elapsed: u64,
    uptime: u64,
    memory: OutageMemory,
    listeners: Vec<Listener>,
    /// How attempts at `all` fail.
    failure: Option<FailureKind>,
    /// The time, target and message of each attempt.
    attempts: Vec<(u64, String, Message)>,
}

impl Host {
    fn new() -> Self {
        let listeners =
            ["all", "pager"].map(|id| Listener { id: id.to_owned(), everything: id == "all" }).into();
        let memory = OutageMemory::default();
        Self { elapsed: 0, uptime: 1_000, memory, listeners, failure: None, attempts: Vec::new() }
    }

    /// The database works if `diagnosis` is `None`.
    fn play(&mut self, diagnosis: Option<&Diagnosis>, seconds: u64) {
        for _ in 0..seconds / 5 {
            let (now, id) = (BootTime::new(Duration::from_secs(self.uptime)), self.elapsed.to_string());
            let stamp = |content| Message::new(id, 0, content);
            let report =
                diagnosis.and_then(|it| if let Diagnosis::Reported(it) = it { Some(it) } else { None });
            match diagnosis {
                None => self.memory.check_succeeded(now, "s1", stamp),
                Some(diagnosis) if self.memory.check_failed(now, report) => {
                    self.memory.notify("s1", diagnosis, &self.listeners, stamp);
                }
                Some(_) => {}
            }
            for (target, message) in self.memory.begin_attempts(now, &self.listeners) {
                self.memory.end_attempt(now, &target, self.failure.filter(|_| target == "all"));
                self.attempts.push((self.elapsed, target, message));
            }
            self.memory = serde_json::from_str(&serde_json::to_string(&self.memory).unwrap()).unwrap();
            (self.elapsed, self.uptime) = (self.elapsed + 5, self.uptime + 5);
        }
    }

    fn titles(&self, target: &str) -> Vec<(u64, &str)> {
        let attempts = self.attempts.iter().filter(|(_, to, _)| to == target);
        attempts.map(|(at, _, message)| (*at, message.content.title.as_str())).collect()
    }

    fn last(&self) -> &Content {
        &self.attempts.last().unwrap().2.content
    }
}

fn down() -> Diagnosis {
    Diagnosis::Other("the database does not answer".to_owned())
}

fn reported(is_automatic: bool, command: Option<&str>) -> Diagnosis {
    Diagnosis::Reported(DatabaseOutage {
        missing: vec!["s3 (10.0.0.13)".to_owned()],
        cause: "The cause.".to_owned(),
        command: command.map(str::to_owned),
        is_automatic,
    })
}

#[test]
fn outage_is_notified_after_two_minutes_reminded_and_resolved() {
    let mut host = Host::new();
    host.play(Some(&down()), 125);
    assert_eq!(
        host.last().lines,
        [
            "The database has been unavailable on s1 for 2 min. Failover is not working, unless another host can \
             still use the database.",
            "Cause: the database does not answer.",
            "Run this on s1:",
            "`apelora db status`"
        ]
    );
    assert_eq!((host.last().severity, host.last().needs_person), (Severity::Critical, true));
    host.play(Some(&down()), 5 * HOUR - 125);
    host.play(None, 60);
    let reminder = format!("Reminder. {ACTION}");
    assert_eq!(host.titles("all"), [(120, ACTION), (4 * HOUR + 120, &reminder), (5 * HOUR + 10, AVAILABLE)]);
    assert_eq!(host.titles("pager"), host.titles("all"));
    assert_eq!(host.last().topic, Topic::DatabaseAvailable);
    assert_eq!(host.memory, OutageMemory::default());
}

#[test]
fn short_outages_are_not_notified() {
    let mut host = Host::new();
    for _ in 0..3 {
        host.play(Some(&down()), 120);
        host.play(None, 15);
    }
    assert_eq!((host.attempts.len(), host.memory), (0, OutageMemory::default()));
}

#[test]
fn flapping_database_is_one_outage() {
    let mut host = Host::new();
    for _ in 0..10 {
        host.play(Some(&down()), 50);
        host.play(None, 5);
    }
    assert_eq!(host.titles("all"), [(120, ACTION)]);
}

#[test]
fn reboot_or_long_stop_restarts_the_wait_but_repeats_no_notification() {
    for uptime in [20, 5_000] {
        let mut host = Host::new();
        host.play(Some(&down()), 100);
        host.uptime = uptime;
        host.play(Some(&down()), 200);
        host.uptime = uptime;
        host.play(Some(&down()), 200);
        assert_eq!(host.titles("all"), [(220, ACTION)]);
    }
}

#[test]
fn end_of_automatic_recovery_and_each_new_command_are_notified_once() {
    let mut host = Host::new();
    host.play(Some(&reported(true, None)), 200);
    assert_eq!(
        host.last().lines[1..],
        ["Missing database hosts: s3 (10.0.0.13).", "No action required yet.", "The cause."]
    );
    for _ in 0..2 {
        host.play(Some(&reported(false, None)), 50);
        host.play(Some(&reported(false, Some(RECOVER))), 50);
        host.play(Some(&reported(true, None)), 50);
    }
    assert_eq!(host.titles("all"), [(120, WAITING), (200, ACTION), (250, ACTION)]);
    assert_eq!(host.titles("pager"), host.titles("all")[1..]);
    assert_eq!(host.last().lines[2..], ["The cause.".to_owned(), format!("`{RECOVER}`")]);
    assert_eq!(host.last().commands, [RECOVER]);
}

#[test]
fn successful_automatic_recovery_requires_no_action() {
    let mut host = Host::new();
    host.play(Some(&reported(true, None)), 300);
    // The agent deletes its report before the database accepts connections.
    host.play(Some(&down()), 40);
    host.play(None, 60);
    assert_eq!(host.titles("all"), [(120, WAITING), (350, AVAILABLE)]);
    assert_eq!(host.titles("pager"), []);
}

#[test]
fn stuck_or_dead_agent_requires_action() {
    for (then, at) in [(reported(true, None), 900), (down(), 355)] {
        let mut host = Host::new();
        host.play(Some(&reported(true, None)), 300);
        host.play(Some(&then), HOUR);
        assert_eq!(host.titles("pager"), [(at, ACTION)]);
    }
}

#[test]
fn failed_delivery_is_retried_with_the_same_id() {
    let mut host = Host::new();
    host.failure = Some(FailureKind::Invalid);
    host.play(Some(&down()), 600);
    host.failure = None;
    host.play(Some(&down()), HOUR);
    assert_eq!(host.titles("all"), [120, 125, 155, 275, 575, 875].map(|at| (at, ACTION)));
    assert_eq!(host.titles("pager"), [(120, ACTION)]);
    assert!(host.attempts.iter().all(|(_, _, message)| message.id == "120"));
}

#[test]
fn alert_without_a_response_is_resolved_and_not_repeated_when_the_outage_ends() {
    let mut host = Host::new();
    host.failure = Some(FailureKind::Transient(None));
    host.play(Some(&down()), 125);
    host.failure = None;
    host.play(None, HOUR);
    for target in ["all", "pager"] {
        assert_eq!(host.titles(target), [(120, ACTION), (135, AVAILABLE)]);
    }
}

#[test]
fn removed_target_gets_nothing_more() {
    let mut host = Host::new();
    host.play(Some(&down()), 125);
    host.listeners.pop();
    host.play(None, 60);
    assert_eq!(host.titles("pager"), [(120, ACTION)]);
    assert_eq!(host.memory, OutageMemory::default());
}

#[test]
fn a_host_that_stands_by_notifies_if_no_worker_can_run() {
    let mut host = Host::new();
    host.play(Some(&Diagnosis::NoWorker { problem: Some("the disk is full".to_owned()) }), 150);
    assert!(matches!(host.titles("pager")[..], [(120..=130, _)]), "{:?}", host.titles("pager"));
    let alert = host.last();
    assert!(alert.needs_person && alert.severity == Severity::Critical);
    assert!(alert.lines.concat().contains("the disk is full"), "{alert:?}");
    host.play(None, 120);
    assert!(host.titles("pager").len() == 2 && !host.last().needs_person);
}
