//! Plays courses of verdicts and holds, one round a second, and checks the messages.

use std::time::Duration;

use apelora_api::{Finding, Level, OpenEnum, ServerStatus, Status};
use apelora_fencing::condition::MemberState;
use apelora_fencing::status::Health;
use apelora_maintenance::HoldEvent;

use crate::Topic::{AllClear, HealthChanged, HoldsChanged, RecoveryFinished, Reminder, VerdictChanged};
use crate::{Content, Input, Listener, Memory, Severity, Topic, announce, may_beat};

const HOUR: u64 = 3_600;

fn finding(code: &str, level: Level, needs_person: bool, members: &[&str]) -> Finding {
    Finding {
        code: code.to_owned(),
        level: OpenEnum::Known(level),
        needs_person,
        members: members.iter().map(ToString::to_string).collect(),
        sentence: format!("{code}."),
        command: None,
    }
}

/// A cluster of s1 to s3 in which s3 has the state `s3`.
fn status(s3: MemberState, findings: &[Finding], down: &[&str]) -> Status {
    let server = |name: &str| ServerStatus {
        name: name.to_owned(),
        state: if name == "s3" { s3 } else { MemberState::Healthy },
        protected: findings.is_empty(),
        cause: None,
        planned_work: false,
        instances: 2,
        immovable: Vec::new(),
        health: None,
    };
    Status {
        level: OpenEnum::Known(
            findings.iter().filter_map(|f| f.level.known()).max().unwrap_or(Level::Protected),
        ),
        needs_person: findings.iter().any(|finding| finding.needs_person),
        headline: "The headline.".to_owned(),
        protected: 0,
        servers: ["s1", "s2", "s3"].map(server).into(),
        findings: findings.to_vec(),
        instances: 6,
        down: down.iter().map(ToString::to_string).collect(),
    }
}

fn protected() -> Status {
    status(MemberState::Healthy, &[finding("a_note", Level::Protected, false, &[])], &[])
}

fn handling(state: MemberState, down: &[&str]) -> Status {
    let others = finding("second_failure", Level::AtRisk, true, &["s1", "s2"]);
    status(state, &[finding(state.as_str(), Level::Down, false, &["s3"]), others], down)
}

fn silent() -> Status {
    status(MemberState::Silent, &[finding("silent", Level::Down, false, &["s3"])], &["a", "b"])
}

fn off() -> Status {
    status(MemberState::ProvenOff, &[finding("off", Level::Down, true, &["s3"])], &["b"])
}

fn no_leader() -> Status {
    status(MemberState::Unknown, &[finding("no_leader", Level::Down, true, &[])], &[])
}

/// An announcer with two targets: `all` gets everything, and `pager` only what needs a person.
struct Rig {
    now: u64,
    memory: String,
    writes: usize,
    listeners: Vec<Listener>,
    events: Vec<(Duration, HoldEvent)>,
    /// The second, the target and the content of each message.
    sent: Vec<(u64, String, Content)>,
}

impl Rig {
    fn new() -> Self {
        let listener = |id: &str| Listener { id: id.to_owned(), everything: id == "all" };
        let mut rig = Self {
            now: 1_800_000_000,
            memory: String::new(),
            writes: 0,
            listeners: vec![listener("all"), listener("pager")],
            events: Vec::new(),
            sent: Vec::new(),
        };
        rig.play(&protected(), 1);
        assert_eq!(
            (rig.topics("all"), rig.topics("pager")),
            (vec![Topic::TargetAdded], vec![Topic::TargetAdded])
        );
        rig.sent.clear();
        rig
    }

    fn play(&mut self, status: &Status, seconds: u64) {
        let mut memory = Memory::from_json(&self.memory);
        let mut status = status.clone();
        for _ in 0..seconds {
            status.headline = format!("It is {}.", self.now);
            let input = Input {
                now: Duration::from_secs(self.now),
                status: &status,
                hold_events: &self.events,
                listeners: &self.listeners,
            };
            let announced = announce(&memory, &input);
            if announced.covers_hold_events {
                self.events.clear();
            }
            for message in announced.messages {
                self.sent.extend(message.to.into_iter().map(|to| (self.now, to, message.content.clone())));
            }
            self.writes += usize::from(announced.memory != memory);
            memory = announced.memory;
            self.now += 1;
        }
        self.memory = memory.to_json();
    }

    fn contents(&self, target: &str) -> Vec<&Content> {
        self.sent.iter().filter(|(_, to, _)| to == target).map(|(_, _, content)| content).collect()
    }

    fn topics(&self, target: &str) -> Vec<Topic> {
        self.contents(target).iter().map(|content| content.topic).collect()
    }

    fn hold(&mut self, node: &str, released: bool, reason: &str) {
        let event = HoldEvent {
            released,
            node: node.to_owned(),
            entry_type: "operator_hold".to_owned(),
            user: "alice".to_owned(),
            reason: Some(reason.to_owned()),
            note: None,
        };
        self.events.push((Duration::from_secs(self.now), event));
    }
}

#[test]
fn a_quiet_cluster_causes_no_message_and_no_write() {
    let mut rig = Rig::new();
    rig.writes = 0;
    rig.play(&protected(), 5 * HOUR);
    assert_eq!((rig.sent.len(), rig.writes), (0, 0));
}

#[test]
fn a_recovery_is_one_alarm_one_summary_and_the_all_clear() {
    let mut rig = Rig::new();
    let began = rig.now;
    rig.play(&silent(), 30);
    rig.play(&handling(MemberState::BeingSwitchedOff, &["a", "b"]), 15);
    rig.play(&off(), 1);
    rig.play(&handling(MemberState::RestartingElsewhere, &["a", "b"]), 20);
    rig.play(&handling(MemberState::RestartingElsewhere, &["b"]), 20);
    rig.play(&off(), 600);
    rig.play(&protected(), 60);
    assert_eq!(rig.topics("all"), [VerdictChanged, RecoveryFinished, AllClear]);
    assert_eq!(rig.topics("pager"), [RecoveryFinished, AllClear]);
    assert_eq!(rig.sent[0].0 - began, 2);
    let titles: Vec<_> = rig.contents("all").iter().map(|c| (c.title.as_str(), c.severity)).collect();
    assert_eq!(
        titles,
        [
            ("Handling a failure: s3", Severity::Warning),
            ("Recovery of s3 has ended. You are needed", Severity::Critical),
            ("All clear", Severity::Info)
        ]
    );
}

#[test]
fn a_failure_that_needs_nobody_does_not_reach_the_pager() {
    let mut rig = Rig::new();
    rig.play(&silent(), 20);
    rig.play(&protected(), 60);
    assert_eq!((rig.topics("all"), rig.topics("pager")), (vec![VerdictChanged, AllClear], vec![]));
}

#[test]
fn a_recovery_holds_back_neither_another_emergency_nor_its_own_for_long() {
    let mut rig = Rig::new();
    rig.play(&silent(), 20);
    let mut both = silent();
    both.findings.push(finding("not_proven_off", Level::Down, true, &["s1"]));
    rig.play(&both, 3);
    assert_eq!(rig.topics("pager"), [VerdictChanged]);

    let mut rig = Rig::new();
    rig.play(&silent(), 20);
    let stuck =
        status(MemberState::RestartingElsewhere, &[finding("no_room", Level::Down, true, &["s3"])], &["b"]);
    rig.play(&stuck, 121);
    assert_eq!(rig.topics("pager"), [VerdictChanged]);
}

#[test]
fn a_person_is_reminded_every_four_hours_until_the_all_clear() {
    let mut rig = Rig::new();
    rig.play(&no_leader(), 9 * HOUR);
    rig.play(&protected(), 5 * HOUR);
    for target in ["all", "pager"] {
        assert_eq!(rig.topics(target), [VerdictChanged, Reminder, Reminder, AllClear]);
    }
    let times: Vec<u64> = rig.sent.iter().filter(|(_, to, _)| to == "pager").map(|sent| sent.0).collect();
    assert_eq!([times[1] - times[0], times[2] - times[1]], [4 * HOUR; 2]);
}

#[test]
fn the_short_steps_of_a_repair_do_not_call_the_person_again() {
    let mut rig = Rig::new();
    rig.play(&off(), 600);
    rig.play(&status(MemberState::Booting, &[finding("booting", Level::Down, true, &["s3"])], &["b"]), 9);
    rig.play(&status(MemberState::Unprotected, &[finding("guard", Level::AtRisk, true, &["s3"])], &[]), 9);
    rig.play(&protected(), 11);
    assert_eq!(rig.topics("pager"), [RecoveryFinished, AllClear]);
}

#[test]
fn a_new_leader_causes_no_second_summary() {
    let mut rig = Rig::new();
    for status in [off(), no_leader(), off()] {
        rig.play(&status, 60);
    }
    assert_eq!(rig.topics("pager"), [RecoveryFinished, VerdictChanged, VerdictChanged]);
}

#[test]
fn planned_work_causes_no_reminder() {
    let mut rig = Rig::new();
    rig.play(
        &status(MemberState::Locked, &[finding("locked", Level::AtRisk, false, &["s3"])], &[]),
        9 * HOUR,
    );
    assert_eq!((rig.topics("all"), rig.topics("pager")), (vec![VerdictChanged], vec![]));
}

#[test]
fn a_moment_between_two_leaders_wakes_nobody() {
    let mut rig = Rig::new();
    rig.play(&no_leader(), 2);
    rig.play(&protected(), 60);
    assert_eq!(rig.sent, []);
}

#[test]
fn a_flapping_server_does_not_flood_and_still_gets_its_all_clear() {
    for (down, up) in [(3, 3), (20, 20), (20, 100), (60, 400), (30, 1_500)] {
        let mut rig = Rig::new();
        for _ in 0..3 * HOUR / (down + up) {
            rig.play(&silent(), down);
            rig.play(&protected(), up);
        }
        let topics = rig.topics("all");
        assert!(topics.len() <= 7 && topics.last() == Some(&VerdictChanged), "{down}/{up}: {topics:?}");
        rig.play(&protected(), HOUR);
        assert_eq!(rig.topics("all")[topics.len()..], [AllClear], "{down}/{up}");

        // Much later, the server starts with a clean record.
        rig.play(&protected(), HOUR);
        rig.sent.clear();
        rig.play(&silent(), 5);
        rig.play(&protected(), 11);
        assert_eq!(rig.topics("all"), [VerdictChanged, AllClear], "{down}/{up}");
    }
}

#[test]
fn flapping_hides_no_real_failure() {
    let mut rig = Rig::new();
    for _ in 0..20 {
        rig.play(&silent(), 20);
        rig.play(&protected(), 100);
    }
    rig.sent.clear();
    rig.play(&silent(), 40);
    rig.play(&off(), 3);
    assert_eq!(rig.topics("pager"), [RecoveryFinished]);
}

#[test]
fn two_causes_that_take_turns_do_not_flood() {
    let cause = |code| status(MemberState::Unprotected, &[finding(code, Level::AtRisk, true, &["s3"])], &[]);
    let mut rig = Rig::new();
    for _ in 0..100 {
        rig.play(&cause("bmc_slow"), 30);
        rig.play(&cause("bmc_unreachable"), 30);
    }
    assert!(rig.topics("pager").len() <= 6, "{:?}", rig.topics("pager"));
}

#[test]
fn a_clock_that_is_set_back_delays_nothing() {
    let mut rig = Rig::new();
    rig.play(&no_leader(), 1);
    rig.now -= 10 * HOUR;
    rig.play(&no_leader(), 3);
    assert_eq!(rig.topics("pager"), [VerdictChanged]);
}

#[test]
fn a_new_target_is_told_the_present_state_and_the_others_nothing() {
    let mut rig = Rig::new();
    rig.play(&off(), 10);
    rig.sent.clear();
    rig.listeners.push(Listener { id: "new".to_owned(), everything: false });
    rig.play(&off(), 10);
    let [(_, to, content)] = &rig.sent[..] else { panic!("{:?}", rig.sent) };
    assert_eq!((to.as_str(), content.needs_person), ("new", true));
    assert_eq!(content.title, "Messages are set up. You are needed: s3");
}

#[test]
fn a_message_names_the_next_command_once() {
    let with_command = |code, command: &str, sentence: &str| Finding {
        command: Some(command.to_owned()),
        sentence: sentence.to_owned(),
        ..finding(code, Level::AtRisk, true, &["s3"])
    };
    let findings = [
        with_command("a", "apelora bmc check", "Run `apelora bmc check`."),
        with_command("b", "apelora x", "B."),
    ];
    let mut rig = Rig::new();
    rig.play(&status(MemberState::Unprotected, &findings, &[]), 3);
    assert_eq!(rig.contents("all")[0].lines[1..], ["Run `apelora bmc check`.", "B. Next: `apelora x`"]);
}

#[test]
fn a_bulk_hold_is_one_message() {
    let mut rig = Rig::new();
    for node in 0..200 {
        rig.hold(&format!("n{node}"), false, "rack move");
        rig.play(&protected(), u64::from(node % 20 == 0));
    }
    rig.play(&protected(), 5);
    let [content] = rig.contents("all")[..] else { panic!("{:?}", rig.sent) };
    assert_eq!(content.title, "200 holds placed");
    let line = "Placed by alice: operator_hold on n0, n1, n2, n3, n4, n5, n6, n7, n8, n9 and 190 more. Reason: \"rack move\"";
    assert_eq!(content.lines, [line]);
    assert_eq!(rig.topics("pager"), []);
}

#[test]
fn a_slow_script_over_200_nodes_is_a_few_messages_that_count_them_all() {
    let mut rig = Rig::new();
    for node in 0..200 {
        rig.hold(&format!("n{node}"), true, &format!("reason {node}"));
        rig.play(&protected(), 4);
    }
    rig.play(&protected(), 300);
    let count = |content: &&Content| content.title.split(' ').next().unwrap().parse().unwrap_or(1);
    assert_eq!(rig.contents("all").iter().map(count).sum::<usize>(), 200);
    assert!(rig.sent.len() <= 8 && rig.sent.iter().all(|(_, _, content)| content.lines.len() <= 9));

    rig.play(&protected(), 60);
    rig.sent.clear();
    rig.hold("n1", false, "fan");
    rig.play(&protected(), 3);
    assert_eq!(rig.topics("all"), [HoldsChanged]);
}

#[test]
fn a_reason_stays_on_its_line() {
    let mut rig = Rig::new();
    rig.hold("n1", false, "a\r\nBcc: x\u{2028}\u{1b}[2J\u{202e}b");
    rig.play(&protected(), 3);
    assert_eq!(
        rig.contents("all")[0].lines,
        ["Placed by alice: operator_hold on n1. Reason: \"a  Bcc: x  [2Jb\""]
    );
}

#[test]
fn a_change_of_health_is_told_and_its_flapping_is_not() {
    let with_health = |health: Option<Health>| {
        let mut status = protected();
        status.servers[1].health = health.map(OpenEnum::Known);
        status
    };
    let mut rig = Rig::new();
    for health in [
        Some(Health::Ok),
        Some(Health::Critical),
        None,
        Some(Health::Critical),
        Some(Health::Warning),
        Some(Health::Ok),
    ] {
        rig.play(&with_health(health), 5);
    }
    assert_eq!(rig.topics("all"), [HealthChanged; 3]);
    assert_eq!(
        rig.contents("all")[0].lines[0],
        "The BMC of s2 reports the health critical. Before, it was ok."
    );
    rig.sent.clear();
    for _ in 0..10 {
        rig.play(&with_health(Some(Health::Warning)), 600);
        rig.play(&with_health(Some(Health::Ok)), 600);
    }
    assert_eq!(rig.sent.len(), 1);
    rig.play(&with_health(Some(Health::Ok)), 6 * HOUR);
    assert_eq!(rig.sent.len(), 2);
}

#[test]
fn the_heartbeat_stops_if_nobody_watches_or_nobody_would_hear() {
    assert!(may_beat(&protected(), &[]) && may_beat(&off(), &[true, false]));
    assert!(!may_beat(&no_leader(), &[false]) && !may_beat(&protected(), &[true, true]));
}
