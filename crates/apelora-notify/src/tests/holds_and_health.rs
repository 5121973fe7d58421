//! Messages about holds and about the health that BMCs report.

use super::*;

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
fn a_change_of_health_is_announced_and_its_flapping_is_not() {
    let with_health = |health: Option<Health>| {
        let mut status = protected();
        status.servers[1].health = health;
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
