//! Notifications about recoveries of the replicated database.

use super::*;

fn recovery(id: &str, missing: &[&str]) -> Recovery {
    Recovery {
        id: id.to_owned(),
        host: "10.0.0.11".to_owned(),
        is_manual: id == "manual",
        missing: missing.iter().map(ToString::to_string).collect(),
        may_have_lost_commits: !missing.is_empty(),
    }
}

#[test]
fn each_recovery_is_notified_once_without_a_status_change() {
    let mut rig = Rig::new();
    rig.recoveries = vec![recovery("manual", &["10.0.0.13"]), recovery("first", &[])];
    rig.play(&protected(), 30);
    rig.play(&protected(), 30);
    let all = rig.contents("all");
    let titles: Vec<_> = all.iter().map(|content| content.title.as_str()).collect();
    assert_eq!(titles, ["Database recovered automatically", "Database recovered manually"]);
    assert_eq!(all[0].lines[1..], ["No host was missing.", "No commits were lost. No action required."]);
    assert_eq!(all[1].lines[1], "Missing database hosts: 10.0.0.13.");
    assert!(all[1].lines[2].ends_with("may have been lost, so stored proofs of fencing were discarded."));
    assert_eq!(rig.contents("pager"), all[1..]);
}

#[test]
fn automatic_recovery_without_a_host_pages_nobody() {
    let mut rig = Rig::new();
    rig.recoveries = vec![recovery("automatic", &["10.0.0.13"])];
    rig.play(&protected(), 30);
    assert_eq!(rig.contents("all")[0].lines[2], "No confirmed change was lost. No action required.");
    assert!(rig.contents("pager").is_empty());
}

#[test]
fn first_target_is_not_notified_of_earlier_recoveries() {
    let mut rig = Rig::new();
    rig.memory.clear();
    rig.recoveries = vec![recovery("old", &["10.0.0.13"])];
    rig.play(&protected(), 30);
    assert_eq!(rig.topics("all"), [TargetAdded]);
}

#[test]
fn notified_recoveries_are_kept_in_a_released_field_while_they_are_listed() {
    let mut rig = Rig::new();
    for id in ["a", "b"] {
        rig.recoveries = vec![recovery(id, &[])];
        rig.play(&protected(), 1);
    }
    let memory: serde_json::Value = serde_json::from_str(&rig.memory).unwrap();
    assert_eq!(memory["proofs"], serde_json::json!({"database/b": 0}));
}
