//! Plays courses of verdicts and holds, one round a second, and checks the messages.

mod database_recoveries;
mod holds_and_health;
mod network_lease;
mod outages;

use std::time::Duration;

use apelora_api::{Finding, Level, ServerState, ServerStatus, Status};
use apelora_fencing::restart_plan::Health;
use apelora_maintenance::json::{format_iso, parse_iso};
use apelora_maintenance::{Entry, HoldChange, HoldEvent, Scope, WindowChange};

use crate::Topic::{
    AllClear, HealthChanged, HoldsChanged, RecoveryFinished, RecoveryMissed, Reminder, TargetAdded,
    VerdictChanged,
};
use crate::{
    Content, Input, Listener, Memory, Proof, Recovery, RunningWindow, Severity, Topic, announce, may_beat,
};

const HOUR: u64 = 3_600;

fn finding(code: &str, level: Level, needs_person: bool, members: &[&str]) -> Finding {
    Finding {
        code: code.to_owned(),
        level,
        needs_person,
        members: members.iter().map(ToString::to_string).collect(),
        sentence: format!("{code}."),
        command: None,
        advice: None,
    }
}

/// A cluster of s1 to s3 in which s3 has the state `s3`.
fn status(s3: &str, findings: &[Finding], down: &[&str]) -> Status {
    let state = match s3 {
        "healthy" | "unprotected" => ServerState::Online,
        "silent" => ServerState::Offline,
        "being_switched_off" => ServerState::BeingFenced,
        "not_proven_off" => ServerState::NotFenced,
        "proven_off" | "restarting_elsewhere" => ServerState::Fenced,
        same => serde_json::from_value(same.into()).unwrap(),
    };
    let server = |name: &str| ServerStatus {
        name: name.to_owned(),
        code: if name == "s3" { s3 } else { "healthy" }.to_owned(),
        state: if name == "s3" { state } else { ServerState::Online },
        sentence: String::new(),
        protected: findings.is_empty(),
        why_unprotected: None,
        planned_work: false,
        instances: 2,
        immovable: Vec::new(),
        left_stopped: Vec::new(),
        stalled: false,
        health: None,
        protected_by: Vec::new(),
        network_lease: None,
        past_valve: Vec::new(),
        cut_off: false,
        away: Vec::new(),
        stays_away: Vec::new(),
    };
    Status {
        level: findings.iter().map(|f| f.level).max().unwrap_or(Level::Protected),
        needs_person: findings.iter().any(|finding| finding.needs_person),
        headline: "The headline.".to_owned(),
        brief: apelora_api::Brief::default(),
        summary: None,
        protected: 0,
        servers: ["s1", "s2", "s3"].map(server).into(),
        findings: findings.to_vec(),
        instances: 6,
        down: down.iter().map(ToString::to_string).collect(),
        holds: None,
        product: apelora_status::Product::Incus,
    }
}

fn protected() -> Status {
    status("healthy", &[finding("a_note", Level::Protected, false, &[])], &[])
}

fn handling(state: &str, down: &[&str]) -> Status {
    let others = finding("second_failure", Level::AtRisk, true, &["s1", "s2"]);
    status(state, &[finding(state, Level::Down, false, &["s3"]), others], down)
}

fn silent() -> Status {
    status("silent", &[finding("silent", Level::Down, false, &["s3"])], &["a", "b"])
}

fn off() -> Status {
    status("proven_off", &[finding("proven_off", Level::Down, true, &["s3"])], &["b"])
}

fn no_leader() -> Status {
    status("unknown", &[finding("no_leader", Level::Down, true, &[])], &[])
}

fn without_view(code: &str, level: Level, needs_person: bool) -> Status {
    status("unknown", &[finding(code, level, needs_person, &[])], &[])
}

fn cannot_tell() -> Status {
    without_view("cannot_tell", Level::Unknown, true)
}

/// No other server has room for the instances of s1. That needs a person, unless s3 is in planned work.
fn no_room(has_planned_work: bool) -> Status {
    let mut findings = vec![finding("no_room", Level::AtRisk, !has_planned_work, &["s1"])];
    findings.extend(has_planned_work.then(|| finding("planned_work", Level::AtRisk, false, &["s3"])));
    status("healthy", &findings, &[])
}

/// An announcer with two targets: `all` gets everything, and `pager` only what needs a person.
struct Rig {
    now: u64,
    /// For the next round.
    stalled_for: Duration,
    memory: String,
    writes: usize,
    listeners: Vec<Listener>,
    events: Vec<(Duration, HoldEvent)>,
    windows: Vec<RunningWindow>,
    proofs: Vec<Proof>,
    recoveries: Vec<Recovery>,
    /// The second, the target and the content of each message.
    sent: Vec<(u64, String, Content)>,
}

impl Rig {
    fn new() -> Self {
        let listener = |id: &str| Listener { id: id.to_owned(), everything: id == "all" };
        let mut rig = Self {
            now: 1_800_000_000,
            stalled_for: Duration::ZERO,
            memory: String::new(),
            writes: 0,
            listeners: vec![listener("all"), listener("pager")],
            events: Vec::new(),
            windows: Vec::new(),
            proofs: Vec::new(),
            recoveries: Vec::new(),
            sent: Vec::new(),
        };
        rig.play(&protected(), 1);
        assert_eq!((rig.topics("all"), rig.topics("pager")), (vec![TargetAdded], vec![TargetAdded]));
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
                stalled_for: std::mem::take(&mut self.stalled_for),
                status: &status,
                hold_events: &self.events,
                ending_windows: &self.windows,
                is_beside_ironic: true,
                proofs: &self.proofs,
                recoveries: &self.recoveries,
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

    fn add_target(&mut self, everything: bool) {
        self.listeners.push(Listener { id: "new".to_owned(), everything });
    }

    fn prove_off(&mut self, member: &str, age: u64) {
        let seq = self.proofs.first().map_or(1, |newest| newest.seq + 1);
        self.proofs.insert(0, Proof { seq, member: member.to_owned(), age: Duration::from_secs(age) });
    }

    fn hold(&mut self, node: &str, released: bool, reason: &str) {
        let event = HoldEvent {
            change: HoldChange::Entry { released },
            node: node.to_owned(),
            entry_type: "operator_hold".to_owned(),
            user: "alice".to_owned(),
            reason: Some(reason.to_owned()),
            note: None,
            times: None,
            uuid: node.to_owned(),
            reference: None,
            is_automatic: false,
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
    rig.play(&handling("being_switched_off", &["a", "b"]), 15);
    rig.play(&off(), 1);
    rig.play(&handling("restarting_elsewhere", &["a", "b"]), 20);
    rig.play(&handling("restarting_elsewhere", &["b"]), 20);
    rig.play(&off(), 600);
    rig.play(&protected(), 60);
    assert_eq!(rig.topics("all"), [VerdictChanged, RecoveryFinished, AllClear]);
    assert_eq!(rig.topics("pager"), [RecoveryFinished, AllClear]);
    assert_eq!(rig.sent[0].0 - began, 2);
    let is_about = |member| rig.contents("pager")[0].is_about_incident(member, false);
    assert!(is_about("s3") && !is_about("s1"));
    let titles: Vec<_> = rig.contents("all").iter().map(|c| (c.title.as_str(), c.severity)).collect();
    assert_eq!(
        titles,
        [
            ("Failure detected: s3", Severity::Warning),
            ("Failover of s3 has ended. Action required", Severity::Critical),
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
    let stuck = status("restarting_elsewhere", &[finding("no_room", Level::Down, true, &["s3"])], &["b"]);
    rig.play(&stuck, 121);
    assert_eq!(rig.topics("pager"), [VerdictChanged]);
}

#[test]
fn only_a_failure_of_another_server_is_a_further_problem() {
    let call = |code, member| finding(code, Level::Down, true, &[member]);
    let mut rig = Rig::new();
    rig.play(&status("not_proven_off", &[call("not_proven_off", "s3")], &[]), 60);
    rig.play(&status("proven_off", &[call("proven_off", "s3")], &[]), 60);
    assert!(rig.contents("pager").iter().all(|content| !content.is_second_alert));
    rig.play(&status("proven_off", &[call("not_proven_off", "s2"), call("proven_off", "s3")], &[]), 60);
    let latest = *rig.contents("pager").last().unwrap();
    assert!(latest.is_second_alert);
    assert_eq!(latest.runbook.as_deref(), Some("runbooks/night#a-member-is-silent-and-not-proven-off"));
}

#[test]
fn each_urgency_alternates_between_its_own_alerts() {
    let risk = finding("bmc_unreachable", Level::AtRisk, true, &["s1"]);
    let call = |member| finding("not_proven_off", Level::Down, true, &[member]);
    let mut rig = Rig::new();
    for calls in [vec![], vec![call("s3")], vec![call("s2"), call("s3")], vec![]] {
        let state = if calls.is_empty() { "healthy" } else { "not_proven_off" };
        rig.play(&status(state, &[calls, vec![risk.clone()]].concat(), &[]), 600);
    }
    let flags: Vec<_> = rig.contents("pager").iter().map(|content| content.is_second_alert).collect();
    assert_eq!(flags, [false, false, true, false], "the alert of the lasting risk is still open");
    assert!(rig.contents("pager")[3].has_had_second_alert && !rig.contents("pager")[1].has_had_second_alert);
}

#[test]
fn a_second_risk_is_a_further_problem() {
    let risks = |members| [finding("bmc_unreachable", Level::AtRisk, true, members)];
    let mut rig = Rig::new();
    rig.play(&status("healthy", &risks(&["s3"]), &[]), 600);
    rig.play(&status("healthy", &risks(&["s2", "s3"]), &[]), 600);
    rig.play(&status("healthy", &risks(&["s1", "s2", "s3"]), &[]), 600);
    let flags: Vec<_> = rig.contents("pager").iter().map(|content| content.is_second_alert).collect();
    assert_eq!(flags, [false, true, false]);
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
    rig.play(&status("booting", &[finding("booting", Level::Down, true, &["s3"])], &["b"]), 9);
    rig.play(&status("unprotected", &[finding("guard", Level::AtRisk, true, &["s3"])], &[]), 9);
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
    rig.play(&status("locked", &[finding("locked", Level::AtRisk, false, &["s3"])], &[]), 9 * HOUR);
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
fn the_failure_of_one_server_does_not_delay_the_all_clear_of_the_next() {
    let mut rig = Rig::new();
    for (failed, others) in [("s3", ["s1", "s2"]), ("s1", ["s2", "s3"]), ("s2", ["s1", "s3"])] {
        let findings = [
            finding("silent", Level::Down, false, &[failed]),
            finding("not_minority", Level::AtRisk, false, &others),
        ];
        rig.sent.clear();
        rig.play(&status("healthy", &findings, &[]), 20);
        rig.play(&protected(), 11);
        assert_eq!(rig.topics("all"), [VerdictChanged, AllClear], "{failed}");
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
    let cause = |code| status("unprotected", &[finding(code, Level::AtRisk, true, &["s3"])], &[]);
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
fn a_new_target_gets_the_present_state_and_the_others_nothing() {
    let mut rig = Rig::new();
    rig.play(&off(), 10);
    rig.sent.clear();
    rig.add_target(false);
    rig.play(&off(), 10);
    let [(_, to, content)] = &rig.sent[..] else { panic!("{:?}", rig.sent) };
    assert_eq!((to.as_str(), content.needs_person), ("new", true));
    assert_eq!(content.title, "Notifications are set up. Action required: s3");
}

#[test]
fn a_target_that_is_added_while_a_server_flaps_gets_no_false_all_clear() {
    let mut rig = Rig::new();
    rig.play(&off(), 60);
    rig.play(&protected(), 5);
    rig.add_target(false);
    rig.play(&protected(), 1);
    rig.play(&off(), 60);
    let [greeting] = rig.contents("new")[..] else { panic!("{:?}", rig.sent) };
    assert_eq!(
        (greeting.title.as_str(), greeting.needs_person),
        ("Notifications are set up. Action required: s3", true)
    );
    rig.play(&protected(), 11);
    assert_eq!(rig.topics("new"), [TargetAdded, AllClear]);
}

#[test]
fn a_target_that_is_added_during_a_blip_is_called_only_if_it_lasts() {
    for (seconds, expected) in [(1, &[false][..]), (3, &[false, true, false])] {
        let mut rig = Rig::new();
        rig.add_target(false);
        rig.play(&no_leader(), seconds);
        rig.play(&protected(), 60);
        let calls: Vec<bool> = rig.contents("new").iter().map(|content| content.needs_person).collect();
        assert_eq!(calls, expected);
    }
}

#[test]
fn a_call_stands_while_the_verdict_has_no_view() {
    for code in ["leader_changes", "cluster_unreadable"] {
        for call in [off(), no_room(false), no_leader()] {
            let mut rig = Rig::new();
            rig.play(&call, 60);
            rig.play(&without_view(code, Level::Down, false), 30);
            rig.play(&call, 60);
            assert_eq!(rig.topics("pager").len(), 1, "{code}: {:?}", rig.sent);
            assert!(rig.contents("all").iter().all(|content| content.needs_person), "{:?}", rig.sent);
            rig.play(&protected(), 11);
            assert_eq!(rig.topics("pager")[1..], [AllClear]);
        }
    }

    let mut rig = Rig::new();
    rig.play(&no_room(false), 60);
    rig.play(&cannot_tell(), 60);
    assert_eq!(
        rig.contents("pager")[1].lines.last().unwrap(),
        "Action is still required for s1, as notified before."
    );
    rig.play(&no_room(false), 5);
    assert_eq!(rig.topics("pager").len(), 2, "the lack of room is no news");
}

#[test]
fn a_call_stands_during_planned_work_on_another_server() {
    let mut rig = Rig::new();
    for has_planned_work in [false, true, false] {
        rig.play(&no_room(has_planned_work), 600);
    }
    assert_eq!(rig.topics("pager"), [VerdictChanged]);
    rig.play(&no_room(true), 4 * HOUR);
    let reminder = rig.contents("pager")[1];
    assert_eq!(
        (reminder.title.as_str(), reminder.needs_person),
        ("Reminder. At risk, action required: s1", true)
    );

    let mut only_work = no_room(true);
    only_work.findings.remove(0);
    rig.play(&only_work, 11);
    assert!(!rig.contents("pager")[2].needs_person);
}

#[test]
fn changes_that_are_no_news_do_not_flood() {
    let urgent = |state: &str| status(state, &[finding(state, Level::Down, true, &["s3"])], &[]);
    let turns = [urgent("not_proven_off"), urgent("booting")];
    for statuses in [turns, [no_room(false), no_room(true)]] {
        for seconds in [15, 100, 400] {
            let mut rig = Rig::new();
            for status in statuses.iter().cycle().take(usize::try_from(3 * HOUR / seconds).unwrap()) {
                rig.play(status, seconds);
            }
            assert!(rig.topics("all").len() <= 8, "{seconds}: {:?}", rig.topics("all"));
            rig.play(&protected(), HOUR);
            assert_eq!(rig.topics("pager").last(), Some(&AllClear));
        }
    }
}

#[test]
fn the_long_steps_of_a_repair_do_not_delay_the_all_clear() {
    let mut rig = Rig::new();
    rig.play(&off(), 600);
    rig.play(&status("booting", &[finding("booting", Level::Down, true, &["s3"])], &["b"]), 60);
    rig.play(&status("healthy", &[finding("starting", Level::AtRisk, false, &["s3"])], &["b"]), 60);
    rig.play(&protected(), 11);
    assert_eq!(rig.topics("pager").last(), Some(&AllClear));
}

#[test]
fn different_troubles_of_the_cluster_are_no_relapse() {
    let mut rig = Rig::new();
    for code in ["no_leader", "target_failing", "cluster_unreadable"] {
        rig.play(&without_view(code, Level::Down, true), 5);
        rig.play(&protected(), 11);
    }
    assert_eq!(rig.topics("pager"), [VerdictChanged, AllClear].repeat(3));
}

#[test]
fn the_crash_of_a_server_with_a_stuck_instance_is_bad_news() {
    let mut rig = Rig::new();
    let stuck = status("healthy", &[finding("instances_down", Level::Down, true, &["s3"])], &["a"]);
    rig.play(&stuck, 60);
    rig.play(&silent(), 3);
    assert_eq!(rig.contents("all").last().unwrap().title, "Failure detected: s3");
}

#[test]
fn a_recovery_that_no_server_saw_is_announced_once() {
    let mut rig = Rig::new();
    for (member, age) in [("s3", 7_200), ("s2", 900), ("s3", 600)] {
        rig.prove_off(member, age);
    }
    rig.play(&no_leader(), 1);
    assert_eq!(rig.sent, []);
    rig.play(&protected(), 60);
    rig.play(&protected(), 60);
    assert_eq!((rig.topics("all"), rig.topics("pager")), (vec![RecoveryMissed], vec![]));
    let content = rig.contents("all")[0];
    assert_eq!(content.title, "Fenced in the meantime: s2 and s3");
    assert_eq!(content.lines[1], "s3 was fenced 10 min ago, and is no longer fenced.");
}

#[test]
fn a_proof_with_a_summary_or_from_before_the_first_target_causes_no_message() {
    let mut rig = Rig::new();
    rig.memory.clear();
    rig.prove_off("s2", 7_200);
    rig.play(&protected(), 5);
    // The verdict shows a proof a moment after it is stored.
    rig.prove_off("s3", 0);
    rig.play(&silent(), 5);
    rig.proofs[0].age = Duration::from_secs(60);
    rig.play(&handling("restarting_elsewhere", &["b"]), 60);
    rig.play(&off(), 60);
    rig.play(&protected(), 60);
    assert_eq!(rig.topics("all"), [TargetAdded, VerdictChanged, RecoveryFinished, AllClear]);
}

#[test]
fn a_server_that_cannot_tell_leaves_the_messages_to_one_that_can() {
    let mut rig = Rig::new();
    for status in [off(), protected()] {
        for _ in 0..15 {
            rig.play(&status, 1);
            rig.play(&cannot_tell(), 1);
        }
    }
    assert_eq!(rig.topics("pager"), [RecoveryFinished, AllClear]);
    rig.play(&cannot_tell(), 12);
    assert_eq!(rig.topics("pager")[2..], [VerdictChanged]);
}

#[test]
fn the_commands_in_a_sentence_stay_fit_to_be_copied() {
    let sentence =
        "A ` and `rm x`. If it is off: `apelora member confirm-off s3.lan`, or `apelora bmc check`.";
    let finding = Finding { sentence: sentence.to_owned(), ..finding("a", Level::Down, true, &["s3"]) };
    let mut rig = Rig::new();
    rig.play(&status("not_proven_off", &[finding], &[]), 3);
    // The first is that of the finding's advice.
    let commands = ["apelora member show s3", "apelora member confirm-off s3.lan", "apelora bmc check"];
    assert_eq!(rig.contents("all")[0].commands, commands);
}

#[test]
fn a_message_names_the_next_command_once() {
    let with_command = |code, command: &str, sentence: &str| Finding {
        command: Some(command.to_owned()),
        sentence: sentence.to_owned(),
        ..finding(code, Level::AtRisk, true, &["s3"])
    };
    let command = Some("apelora bmc check".to_owned());
    let advice = apelora_api::Advice { text: "Run:".to_owned(), command, runbook: None };
    let findings = [
        Finding {
            advice: Some(advice),
            ..with_command("a", "apelora bmc check", "Run `apelora bmc check`.")
        },
        with_command("b", "apelora x", "B."),
    ];
    let mut rig = Rig::new();
    rig.play(&status("unprotected", &findings, &[]), 3);
    assert_eq!(rig.contents("all")[0].lines[1..], ["Run:", "`apelora bmc check`", "B.", "`apelora x`"]);
}

#[test]
fn the_heartbeat_stops_if_nobody_watches_or_nobody_would_hear() {
    assert!(may_beat(&protected(), &[]) && may_beat(&off(), &[true, false]));
    assert!(!may_beat(&no_leader(), &[false]) && !may_beat(&protected(), &[true, true]));
}

#[test]
fn a_double_run_reaches_every_target_at_once_even_during_a_recovery() {
    for before in [protected(), silent(), off()] {
        let mut rig = Rig::new();
        rig.play(&before, 60);
        rig.sent.clear();
        let mut danger = before.clone();
        danger.findings.insert(0, finding("may_run_twice", Level::Down, true, &["s3"]));
        (danger.level, danger.needs_person) = (Level::Down, true);
        rig.play(&danger, 1);
        for target in ["all", "pager"] {
            let severities: Vec<_> = rig.contents(target).iter().map(|content| content.severity).collect();
            assert_eq!(severities, [Severity::Critical], "{target}");
        }
        rig.play(&danger, 60);
        assert_eq!(rig.sent.len(), 2);
    }
}

#[test]
fn a_finding_that_often_passes_calls_only_after_a_minute() {
    let only_database = status("healthy", &[finding("only_database", Level::AtRisk, true, &["s1"])], &[]);
    let mut rig = Rig::new();
    rig.play(&only_database, 55);
    rig.play(&protected(), 60);
    assert_eq!(rig.sent, []);
    rig.play(&only_database, 65);
    assert_eq!(rig.topics("pager"), [VerdictChanged]);
}

#[test]
fn the_first_message_of_a_failure_is_about_that_failure() {
    let mut rig = Rig::new();
    rig.play(&status("healthy", &[finding("only_database", Level::AtRisk, true, &["s1"])], &[]), 15);
    rig.play(&silent(), 5);
    let titles: Vec<_> = rig.sent.iter().map(|(_, _, content)| content.title.as_str()).collect();
    assert_eq!(titles, ["Failure detected: s3"]);
}

#[test]
fn a_call_during_a_recovery_waits_for_its_summary_only_while_the_restarts_go_on() {
    for (stalled, seconds) in [(true, 3), (false, 21)] {
        let mut rig = Rig::new();
        rig.play(&silent(), 30);
        let call = finding("restarting_elsewhere", Level::Down, true, &["s3"]);
        let mut status = status("restarting_elsewhere", &[call], &["a"]);
        status.servers[2].stalled = stalled;
        rig.play(&status, seconds - 1);
        assert_eq!(rig.topics("pager"), []);
        rig.play(&status, 1);
        assert_eq!(rig.topics("pager"), [VerdictChanged]);
    }
}

#[test]
fn the_end_of_a_piece_of_work_is_announced_once_and_again_after_a_move() {
    let mut rig = Rig::new();
    let began = rig.now;
    let at = |second: u64| parse_iso("2027-01-15T08:00:00Z").unwrap() + Duration::from_secs(second);
    let window = |node: &str, end: u64| RunningWindow {
        node: node.to_owned(),
        entry: Entry {
            uuid: uuid::Uuid::nil(),
            entry_type: "scheduled_window".to_owned(),
            reason: None,
            scope: Scope::System,
            asserted_by: "a65da79b".to_owned(),
            asserted_by_name: Some("anna".to_owned()),
            asserted_by_project: String::new(),
            asserted_at: at(0),
            extra: Some(format!(
                r#"{{"from": "{}", "until": "{}"}}"#,
                format_iso(at(0)),
                format_iso(at(end))
            )),
            reference: "CHG-1".to_owned(),
        },
    };
    rig.windows = vec![window("n1", HOUR), window("n2", HOUR)];
    rig.play(&protected(), HOUR - 60);
    rig.windows = vec![window("n1", 2 * HOUR)];
    rig.play(&protected(), 2 * HOUR);
    let sent: Vec<_> = rig
        .sent
        .iter()
        .map(|(at, to, content)| (at + 1 - began, to.as_str(), content.title.as_str()))
        .collect();
    let titles = ["The windows on 2 nodes end soon", "The window on n1 ends soon"];
    assert_eq!(sent, [(HOUR - 900, "all", titles[0]), (2 * HOUR - 900, "all", titles[1])]);
    let lines = rig.sent[0].2.lines.clone();
    assert_eq!(lines[0], "The window CHG-1 of anna on n1 and n2 ends at 2027-01-15 09:00 UTC.");
    assert!(lines[1].contains("Ironic then powers on") && lines[1].contains("power lock"), "{lines:?}");

    rig.windows = vec![window("n1", 4 * HOUR)];
    rig.play(&protected(), HOUR - 600);
    let mut late = window("n2", 4 * HOUR);
    late.entry.asserted_at = at(4 * HOUR - 660);
    rig.windows.push(late);
    rig.play(&protected(), HOUR);
    assert_eq!(
        rig.sent[2..].iter().map(|(.., content)| &content.title).collect::<Vec<_>>(),
        [titles[1], titles[0]]
    );
}

#[test]
fn a_message_has_a_windows_last_move_and_blames_nobody_for_its_end() {
    let mut rig = Rig::new();
    let moved = HoldChange::Window { window: WindowChange::Moved };
    for (change, times) in
        [(moved, Some("first")), (moved, Some("last")), (HoldChange::Entry { released: true }, None)]
    {
        rig.hold("n1", false, "r");
        let (_, event) = rig.events.last_mut().unwrap();
        (event.change, event.is_automatic, event.times) = (change, change != moved, times.map(str::to_owned));
        (event.entry_type, event.reference, event.reason) =
            ("window".to_owned(), Some("CHG-1".to_owned()), None);
    }
    rig.play(&protected(), 10);
    let lines =
        ["Moved by alice: window CHG-1 on n1, last.", "Ended, as planned by alice: window CHG-1 on n1."];
    assert_eq!(rig.contents("all")[0].lines, lines);
}
