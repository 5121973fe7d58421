//! Messages about the network lease.

use super::*;

fn with(code: &str, level: Level) -> Status {
    status("healthy", &[finding(code, level, true, &["s3"])], &[])
}

#[test]
fn each_finding_is_announced_only_after_its_usual_time() {
    for (code, level, usual, severity) in [
        ("valve_closed", Level::Down, 5, Severity::Critical),
        ("incus_waits", Level::Down, 5, Severity::Critical),
        ("lease_agent_silent", Level::AtRisk, 25, Severity::Warning),
        ("peers_unheard", Level::AtRisk, 55, Severity::Warning),
        ("not_armed", Level::AtRisk, 55, Severity::Warning),
        ("successor_lacks_agents", Level::AtRisk, 55, Severity::Warning),
        ("successor_lacks_bmc", Level::AtRisk, 55, Severity::Warning),
        ("roster_changing", Level::AtRisk, 295, Severity::Warning),
        ("roster_outdated", Level::AtRisk, 295, Severity::Warning),
    ] {
        let mut rig = Rig::new();
        rig.play(&with(code, level), usual);
        rig.play(&protected(), 60);
        assert_eq!(rig.topics("all"), [], "{code}");
        rig.play(&with(code, level), usual + 10);
        let [content] = rig.contents("pager")[..] else { panic!("{code}: {:?}", rig.sent) };
        assert_eq!(content.severity, severity, "{code}");
    }
}

#[test]
fn closed_valves_do_not_wait_for_the_cluster_that_they_silence() {
    let findings = [
        finding("valve_closed", Level::Down, true, &["s1", "s2"]),
        finding("cluster_unreadable", Level::Down, false, &[]),
    ];
    let mut rig = Rig::new();
    rig.play(&status("unknown", &findings, &[]), 10);
    let [content] = rig.contents("pager")[..] else { panic!("{:?}", rig.sent) };
    assert_eq!(content.title, "Action required: s1 and s2");
}
