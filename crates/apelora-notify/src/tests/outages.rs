//! Messages during and after an outage of the whole cluster or the database.

use super::*;

fn unreadable() -> Status {
    without_view("cluster_unreadable", Level::Down, true)
}

impl Rig {
    fn stall(&mut self, seconds: u64) {
        self.now += seconds;
        self.stalled_for = Duration::from_secs(seconds);
    }
}

#[test]
fn a_second_outage_calls_although_the_first_has_had_no_all_clear() {
    for between in [silent(), no_room(false), off()] {
        let mut rig = Rig::new();
        rig.play(&unreadable(), 30);
        rig.play(&between, 5);
        rig.sent.clear();
        rig.play(&unreadable(), 3);
        let severities: Vec<_> = rig.contents("pager").iter().map(|it| it.severity).collect();
        assert_eq!(severities, [Severity::Critical], "{:?}", between.findings);
    }
}

#[test]
fn outages_in_a_row_do_not_flood() {
    let mut rig = Rig::new();
    for _ in 0..50 {
        for status in [unreadable(), no_leader(), silent(), no_room(false), off()] {
            rig.play(&status, 5);
        }
    }
    assert!(rig.topics("all").len() <= 8, "{:?}", rig.topics("all"));
}

#[test]
fn valves_that_open_with_the_repair_cause_no_second_call() {
    let mut repaired = unreadable();
    repaired.findings.push(finding("valve_closed", Level::Down, true, &["s1"]));
    for (seconds, calls) in [(5, 1), (9, 2)] {
        let mut rig = Rig::new();
        rig.play(&unreadable(), 30);
        rig.play(&repaired, seconds);
        assert_eq!(rig.topics("pager").len(), calls);
        assert!(rig.contents("pager")[0].is_about_incident(apelora_status::outage::CLUSTER, false));
    }
}

#[test]
fn an_outage_of_the_database_is_told_once_and_its_old_reports_call_nobody() {
    let lacking = finding("agent_silent", Level::AtRisk, true, &[]);
    let (before, mut after) = (status("healthy", std::slice::from_ref(&lacking), &[]), no_leader());
    after.findings.push(lacking);
    let mut rig = Rig::new();
    rig.play(&before, 5);
    rig.stall(180);
    rig.play(&after, 3);
    // A second server gets its database back.
    rig.stalled_for = Duration::from_secs(183);
    rig.play(&after, 30);
    rig.play(&before, 10);
    rig.play(&protected(), 60);
    assert_eq!((rig.topics("all"), rig.topics("pager")), (vec![RecoveryMissed], vec![]));
    assert_eq!(rig.contents("all")[0].title, "Not monitored for 3 min");
}

#[test]
fn a_fault_that_outlasts_the_outage_of_the_database_calls_after_a_minute() {
    for fault in [no_leader(), unreadable()] {
        let mut rig = Rig::new();
        rig.stall(180);
        rig.play(&fault, 63);
        assert_eq!(rig.topics("pager"), [VerdictChanged]);
    }
}

#[test]
fn a_server_that_was_cut_off_alone_reports_no_outage_and_delays_no_call() {
    let mut rig = Rig::new();
    rig.stall(180);
    rig.play(&protected(), 1);
    rig.play(&no_leader(), 3);
    assert_eq!(rig.topics("all"), [VerdictChanged]);
}
